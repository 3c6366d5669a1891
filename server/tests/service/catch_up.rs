//! Moves to a target that is slow, late or short of memory.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::stream::iter;
use tokio::io::{AsyncReadExt as _, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tonic::transport::Channel;
use vmemkv_proto::internal::v1::get_move_response::Phase;
use vmemkv_proto::internal::v1::import_shard_request::{Change, Changes, Header, Piece};
use vmemkv_proto::internal::v1::import_shard_response::Answer;
use vmemkv_proto::internal::v1::prepare_import_response::Outcome;
use vmemkv_proto::internal::v1::{
    Addressee, ImportShardRequest, PrepareImportRequest, StartMoveRequest,
};
use vmemkv_proto::v1;
use vmemkv_proto::v1::batch_put_result::Result::Applied;
use vmemkv_proto::v1::kv_client::KvClient;

use crate::harness::{Fixture, eventually, fill, put, put_operation};
use crate::pair::{AFTER, BEFORE, OPERATION, Pair, SHARD, read_at, write_at};

/// Each writer sends so much a tick, and the way takes as much as three of them.
const VALUE_BYTES: usize = 32 << 10;
const WAY_BYTES: u64 = 3 * VALUE_BYTES as u64;
const TICK: Duration = Duration::from_millis(25);
/// One for each writer.
const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// A way to `to` that takes [`WAY_BYTES`] a tick.
async fn slow_way(to: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let far = TcpStream::connect(to).await.unwrap();
            let [(mut requests, mut back), (mut answers, mut on)] = [near, far].map(|socket| {
                socket.set_nodelay(true).unwrap();
                socket.into_split()
            });
            tokio::spawn(async move { copy(&mut answers, &mut back).await });
            tokio::spawn(async move {
                while let Ok(1..) = copy(&mut (&mut requests).take(WAY_BYTES), &mut on).await {
                    sleep(TICK).await;
                }
            });
        }
    });
    address
}

/// Orders what a router would, until the shard is sealed.
async fn seal_by_slow_way(pair: &Pair, attempts: u64) {
    let way = slow_way(pair.target.grpc_addr()).await;
    for attempt in 1..=attempts {
        pair.prepare(attempt).await.unwrap();
        let order =
            StartMoveRequest { target_address: way.to_string(), ..pair.start_order(attempt) };
        Pair::orders(&pair.source).await.start_move(order).await.unwrap();
        let phase = async || pair.status(attempt).await.phase();
        eventually(async || matches!(phase().await, Phase::CaughtUp | Phase::Failed)).await;
        println!("attempt {attempt}: {:?}", pair.status(attempt).await);
        if pair.seal(attempt).await.unwrap().phase() == Phase::Sealed {
            return;
        }
    }
    panic!("{attempts} attempts have failed");
}

/// Moves a shard of so many values, in at most so many attempts. `write` answers whether it was acknowledged; a frozen or
/// sealed shard refuses.
async fn moves_under(
    pair: &Pair,
    (values, attempts): (usize, u64),
    write: impl AsyncFn(&mut KvClient<Channel>, &str, Bytes) -> bool,
) {
    // While this is copied the writers get ahead.
    fill(&mut Pair::client(&pair.source).await, "old", values, VALUE_BYTES).await;
    let is_sealed = Cell::new(false);
    let writer = async |key: &str| {
        let (mut client, mut last) = (Pair::client(&pair.source).await, None);
        for number in (0..=u8::MAX).cycle() {
            let value = Bytes::from(vec![number; VALUE_BYTES]);
            if tokio::join!(write(&mut client, key, value.clone()), sleep(TICK)).0 {
                last = Some(value);
            } else if is_sealed.get() {
                break;
            }
        }
        last
    };
    let mover = async {
        seal_by_slow_way(pair, attempts).await;
        is_sealed.set(true);
    };
    let (acknowledged, ()) = tokio::join!(join_all(KEYS.map(writer)), mover);
    pair.fence().await;
    eventually(async || read_at(&pair.target, "a", AFTER).await.is_ok()).await;
    for (key, last) in KEYS.into_iter().zip(acknowledged) {
        let found = read_at(&pair.target, key, AFTER).await.unwrap();
        assert!(found.is_some() && found == last, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_catches_up_with_faster_puts() {
    let pair = Pair::start().await;
    // A server keeps as much log for a copy as it has data.
    fill(&mut Pair::client(&pair.source).await, "y", 2500, VALUE_BYTES).await;
    moves_under(&pair, (10, 1), async |client, key, value| {
        client.put(put(key, value)).await.is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_that_have_outrun_the_log_are_slowed_from_the_next_start() {
    moves_under(&Pair::start().await, (100, 4), async |client, key, value| {
        let operations = vec![put_operation(key, value)];
        let frame = v1::BatchPutRequest { operations, ..Default::default() };
        let mut answers = client.batch_put(iter([frame])).await.unwrap().into_inner();
        answers.message().await.unwrap().unwrap().results[0].result == Some(Applied(true))
    })
    .await;
}

/// Sends a piece to the target as another connection of the source would; answers where the target was.
async fn send_beside(pair: &Pair, piece: Option<Piece>) -> u64 {
    let to = Some(pair.addressee(&pair.target));
    let header = Header { to, operation_id: OPERATION, attempt: 1, shard_id: SHARD, epoch: BEFORE };
    let pieces = [Piece::Header(header)].into_iter().chain(piece);
    let pieces: Vec<_> = pieces.map(|piece| ImportShardRequest { piece: Some(piece) }).collect();
    let mut answers = Pair::orders(&pair.target).await.import_shard(iter(pieces)).await.unwrap();
    let first = answers.get_mut().message().await.unwrap().unwrap().answer;
    assert_eq!(answers.get_mut().message().await.unwrap(), None);
    let Some(Answer::DurableRevision(position)) = first else { panic!("{first:?}") };
    position
}

#[tokio::test(flavor = "multi_thread")]
async fn a_piece_that_the_target_takes_late_does_not_cost_the_copy() {
    let pair = Pair::start().await;
    write_at(&pair.source, "a", "early", BEFORE).await.unwrap();
    pair.begin(1).await;
    pair.caught_up(1).await;
    // The source's next change is there already, behind the position that its connection was told.
    let after = send_beside(&pair, None).await;
    let next = after + 1;
    let change = Change { revision: next, key: "b".into(), value: Some("b".into()), expiry_ms: 0 };
    send_beside(&pair, Some(Piece::Changes(Changes { changes: vec![change], after, next }))).await;
    for key in ["b", "c"] {
        write_at(&pair.source, key, key, BEFORE).await.unwrap();
    }
    let sealed = pair.seal(1).await.unwrap();
    assert_eq!(sealed.phase(), Phase::Sealed, "{sealed:?}");
    pair.fence().await;
    eventually(async || read_at(&pair.target, "a", AFTER).await.is_ok()).await;
    for key in ["b", "c"] {
        assert_eq!(read_at(&pair.target, key, AFTER).await.unwrap(), Some(key.into()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_short_of_memory_takes_no_shard() {
    let fixture = Fixture::configured(|config| config.engine.memory_budget_bytes = Some(1)).await;
    let node_id = fixture.server.node_id();
    let to = Some(Addressee { node_id, incarnation: 1, cluster_id: 42, generation: 1 });
    let order = PrepareImportRequest { to, operation_id: OPERATION, ..Default::default() };
    let answer = Pair::orders(&fixture.server).await.prepare_import(order).await.unwrap();
    let Some(Outcome::Refused(refused)) = answer.into_inner().outcome else { panic!("taken") };
    assert!(refused.reason.contains("memory_budget_bytes = 1"), "{refused:?}");
}
