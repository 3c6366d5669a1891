//! Moves of a shard from one server to another, step by step as a router orders them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use tonic::{Code, Status};
use vmemkv_proto::internal::v1::get_move_response::Phase;
use vmemkv_proto::internal::v1::prepare_import_response::Outcome;
use vmemkv_proto::internal::v1::{
    Addressee, InstanceState, OpenMove, PrepareImportRequest, StartMoveRequest,
};
use vmemkv_proto::v1;
use vmemkv_proto::v1::routing_error::Kind;

use crate::cut_proxy::CutProxy;
use crate::harness::{error, eventually, fill, get, put, value};
use crate::pair::{AFTER, BEFORE, OPERATION, Pair, SHARD, read_at, write_at};

const KEYS: [&str; 3] = ["a", "k", "w"];

/// Two servers, and some data in the shard that moves and in the other one.
async fn with_data() -> Pair {
    let pair = Pair::start().await;
    let mut client = Pair::client(&pair.source).await;
    for key in KEYS.into_iter().chain(["y"]) {
        client.put(put(key, key)).await.unwrap();
    }
    fill(&mut client, "f", 300, 5000).await;
    pair
}

fn refusal(result: Result<impl std::fmt::Debug, Status>) -> (Kind, Vec<(u64, u64, u64)>) {
    let refused = error(result);
    assert!(refused.not_applied, "{refused:?}");
    let routing = refused.routing.unwrap_or_else(|| panic!("no routing"));
    let named = routing.shards.iter().map(|s| (s.shard_id, s.epoch, s.node_id)).collect();
    (routing.kind(), named)
}

/// The source answers neither reads nor writes, of this shard.
async fn answers_nothing(pair: &Pair) {
    let source = &pair.source;
    let named = vec![(SHARD, BEFORE, source.node_id())];
    for key in KEYS {
        let read = read_at(source, key, BEFORE).await;
        assert_eq!(refusal(read), (Kind::NotServing, named.clone()));
        let written = write_at(source, key, "lost", BEFORE).await;
        assert_eq!(refusal(written), (Kind::NotServing, named.clone()));
        let unrouted = Pair::client(source).await.get(get(key)).await;
        assert_eq!(refusal(unrouted), (Kind::NotServing, named.clone()));
    }
    let scan = Pair::client(source).await.scan(v1::ScanRequest::default()).await;
    let first = match scan {
        Ok(mut parts) => parts.get_mut().message().await.map(|_| ()),
        Err(status) => Err(status),
    };
    assert_eq!(refusal(first).0, Kind::NotServing);
    assert_eq!(value(&mut Pair::client(source).await, "y").await, Some("y".into()));
}

/// The target has all of it under the new epoch, and the source says so.
async fn has_moved(pair: &Pair) {
    eventually(async || read_at(&pair.target, "a", AFTER).await.is_ok()).await;
    for key in KEYS {
        assert_eq!(read_at(&pair.target, key, AFTER).await.unwrap(), Some(key.into()));
    }
    // Not under the source's epoch, nor the source's name.
    let target = pair.target.node_id();
    let stale = read_at(&pair.target, "a", BEFORE).await;
    assert_eq!(refusal(stale), (Kind::StaleEpoch, vec![(SHARD, AFTER, target)]));
    write_at(&pair.target, "new", "new", AFTER).await.unwrap();
    assert_eq!(read_at(&pair.target, "new", AFTER).await.unwrap(), Some("new".into()));
    let mut client = Pair::client(&pair.target).await;
    let sum = client.checksum(v1::ChecksumRequest { end: "x".into(), ..Default::default() });
    assert_eq!(sum.await.unwrap().into_inner().count, 300 + 3 + 1);
    eventually(async || refusal(read_at(&pair.source, "a", BEFORE).await).0 == Kind::WrongShard)
        .await;
}

/// The shards that a server's statistics list, and their states.
async fn listed(server: &vmemkv_server::Server) -> Vec<(u64, String)> {
    let mut admin =
        v1::node_admin_client::NodeAdminClient::new(crate::harness::channel(server).await);
    let stats = admin.get_stats(v1::GetStatsRequest::default()).await.unwrap().into_inner();
    stats.shards.into_iter().map(|shard| (shard.shard_id, shard.state)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn m01_m05_a_shard_moves_with_all_its_data() {
    let pair = with_data().await;
    let sealed = pair.sealed(1).await;
    assert!(sealed.sealed_revision > 0);
    answers_nothing(&pair).await;
    // An operator sees both copies.
    assert_eq!(listed(&pair.source).await, [(SHARD, "sealed".into()), (2, "own".into())]);
    assert_eq!(listed(&pair.target).await, [(SHARD, "ready".into())]);
    // The target answers nothing either, before the routers have decided.
    assert!(read_at(&pair.target, "a", AFTER).await.is_err());
    // Field fault 17: an answer was lost, and the router asks again.
    assert_eq!(pair.seal(1).await.unwrap().phase(), Phase::Sealed);
    assert_eq!(pair.status(1).await.sealed_revision, sealed.sealed_revision);
    pair.fence().await;
    has_moved(&pair).await;
    // Field fault 11: the source tells where it went.
    let (_, named) = refusal(read_at(&pair.source, "a", BEFORE).await);
    assert_eq!(named[0], (SHARD, AFTER, pair.target.node_id()));
    let (_, named) = refusal(Pair::client(&pair.source).await.get(get("k")).await);
    assert_eq!(named, [(SHARD, AFTER, pair.target.node_id())]);
    // The routers are told that it has come.
    eventually(async || pair.router.with(|script| script.confirmed.contains(&SHARD))).await;
    pair.finish();
    // Over restarts of both.
    let pair = pair.restart_target().await.restart_source().await;
    has_moved(&pair).await;
    let own = InstanceState::Own;
    assert_eq!(pair.reported(&pair.target), [(SHARD, AFTER, own)]);
    let pair = pair.restart_source().await;
    assert_eq!(pair.reported(&pair.source), [(2, 1, own)], "the copy is dropped");
}

#[tokio::test(flavor = "multi_thread")]
async fn m02_m03_a_sealed_shard_waits_for_a_committed_decision() {
    let pair = with_data().await;
    let sealed = pair.sealed(1).await;
    // Not even a restart, nor that the attempt is said to be over, nor a new map, unseals it.
    let pair = pair.restart_source().await;
    let reported = pair.reported(&pair.source);
    assert!(reported.contains(&(SHARD, BEFORE, InstanceState::Sealed)), "{reported:?}");
    answers_nothing(&pair).await;
    assert_eq!(pair.status(1).await.phase(), Phase::Sealed);
    assert_eq!(pair.status(1).await.sealed_revision, sealed.sealed_revision);
    pair.end(&pair.source, 1).await.unwrap();
    answers_nothing(&pair).await;
    let later = Pair::orders(&pair.source).await.start_move(pair.start_order(2)).await;
    assert_eq!(later.unwrap_err().code(), Code::Unavailable);
    pair.router.with(|script| {
        script.map_version += 1;
        script.ended_below = OPERATION;
        script.heartbeats.clear();
    });
    eventually(async || pair.router.with(|script| script.heartbeats.len() > 6)).await;
    answers_nothing(&pair).await;
    // The operation has ended, and the shard is still the source's.
    pair.finish();
    eventually(async || read_at(&pair.source, "a", BEFORE).await.is_ok()).await;
    write_at(&pair.source, "a", "again", BEFORE).await.unwrap();
    assert_eq!(read_at(&pair.source, "a", BEFORE).await.unwrap(), Some("again".into()));
    // The target's copy is wiped.
    let pair = pair.restart_target().await.restart_target().await;
    assert_eq!(pair.reported(&pair.target), []);
    let pair = pair.restart_source().await;
    assert_eq!(read_at(&pair.source, "a", BEFORE).await.unwrap(), Some("again".into()));
    // A late order for it does nothing.
    let late = pair.seal(1).await.unwrap_err();
    assert_eq!(late.code(), Code::FailedPrecondition);
}

#[tokio::test(flavor = "multi_thread")]
async fn m17_a_fence_that_the_target_hears_of_after_a_restart_is_taken() {
    let pair = with_data().await;
    pair.sealed(1).await;
    let pair = pair.restart_target().await;
    assert_eq!(pair.reported(&pair.target), [(SHARD, BEFORE, InstanceState::Ready)]);
    pair.fence().await;
    has_moved(&pair).await;
    let pair = pair.restart_source().await;
    // It knows not any more where it went, and serves it no more.
    let (kind, named) = refusal(read_at(&pair.source, "a", BEFORE).await);
    assert_eq!((kind, named.iter().any(|one| one.0 == SHARD)), (Kind::WrongShard, false));
    pair.finish();
    has_moved(&pair).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn m04_m06_nothing_acknowledged_is_lost_under_writes() {
    let pair = with_data().await;
    let stop = AtomicBool::new(false);
    let acknowledged = AtomicU64::new(0);
    let refused = AtomicU64::new(0);
    let longest_us = AtomicU64::new(0);
    let key = |number: u64| format!("n{number:06}");
    let write = async {
        let mut client = Pair::client(&pair.source).await;
        let mut last = Instant::now();
        while !stop.load(Ordering::SeqCst) {
            let number = acknowledged.load(Ordering::SeqCst);
            match client.put(put(&key(number), key(number))).await {
                Ok(_) => {
                    acknowledged.store(number + 1, Ordering::SeqCst);
                    let pause = last.elapsed().as_micros() as u64;
                    longest_us.fetch_max(pause, Ordering::SeqCst);
                    last = Instant::now();
                }
                // Refused, surely: it is neither here nor there.
                Err(status) => {
                    assert!(error::<()>(Err(status)).not_applied);
                    refused.fetch_add(1, Ordering::SeqCst);
                }
            }
        }
    };
    let refuses = async |more: u64| {
        let before = refused.load(Ordering::SeqCst);
        eventually(async || refused.load(Ordering::SeqCst) >= before + more).await;
    };
    let moved = async {
        eventually(async || acknowledged.load(Ordering::SeqCst) > 50).await;
        pair.begin(1).await;
        pair.caught_up(1).await;
        let before = acknowledged.load(Ordering::SeqCst);
        eventually(async || acknowledged.load(Ordering::SeqCst) > before + 50).await;
        let sealed = pair.seal(1).await.unwrap();
        assert_eq!(sealed.phase(), Phase::Sealed, "{sealed:?}");
        // The answer to a write from before the seal may still be on its way, before any refusal.
        refuses(1).await;
        let count = acknowledged.load(Ordering::SeqCst);
        refuses(10).await;
        assert_eq!(acknowledged.load(Ordering::SeqCst), count, "a sealed shard takes a write");
        stop.store(true, Ordering::SeqCst);
        pair.fence().await;
    };
    futures::join!(write, moved);
    eventually(async || read_at(&pair.target, "a", AFTER).await.is_ok()).await;
    let mut client = Pair::client(&pair.target).await;
    for number in 0..acknowledged.load(Ordering::SeqCst) {
        assert_eq!(value(&mut client, &key(number)).await, Some(key(number).into()));
    }
    // And nothing that was refused.
    let last = key(acknowledged.load(Ordering::SeqCst));
    assert_eq!(value(&mut client, &last).await, None);
    println!("longest time between two acknowledged writes before the seal: {longest_us:?} us");
}

#[tokio::test(flavor = "multi_thread")]
async fn m07_a_later_attempt_begins_with_nothing_of_an_earlier_one() {
    let pair = with_data().await;
    pair.begin(1).await;
    pair.caught_up(1).await;
    pair.end(&pair.source, 1).await.unwrap();
    assert_eq!(pair.status(1).await.phase(), Phase::Failed);
    Pair::client(&pair.source)
        .await
        .delete(v1::DeleteRequest { key: "f00000".into(), ..Default::default() })
        .await
        .unwrap();
    // The target has not heard that it is over.
    pair.sealed(2).await;
    // Nor do late orders of the first one do anything.
    let late = Pair::orders(&pair.source).await.start_move(pair.start_order(1)).await;
    assert!(late.is_err());
    assert_eq!(pair.prepare(1).await.unwrap_err().code(), Code::FailedPrecondition);
    pair.end(&pair.target, 1).await.unwrap();
    pair.fence().await;
    eventually(async || read_at(&pair.target, "a", AFTER).await.is_ok()).await;
    assert_eq!(read_at(&pair.target, "f00000", AFTER).await.unwrap(), None);
    assert!(read_at(&pair.target, "f00001", AFTER).await.unwrap().is_some());
    pair.finish();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_restarts_goes_on_and_a_source_that_restarts_knows_nothing() {
    let pair = with_data().await;
    pair.begin(1).await;
    pair.caught_up(1).await;
    // The orders name the run of the target: another run is another attempt's.
    let pair = pair.restart_target().await;
    write_at(&pair.source, "a", "later", BEFORE).await.unwrap();
    eventually(async || pair.status(1).await.phase() == Phase::Failed).await;
    assert!(!pair.status(1).await.reason.is_empty());
    assert_eq!(read_at(&pair.source, "a", BEFORE).await.unwrap(), Some("later".into()));
    pair.begin(2).await;
    pair.caught_up(2).await;
    let pair = pair.restart_source().await;
    assert_eq!(pair.status(2).await.phase(), Phase::Unknown);
    assert_eq!(pair.seal(2).await.unwrap().phase(), Phase::Unknown);
    pair.sealed(3).await;
    pair.fence().await;
    eventually(async || read_at(&pair.target, "a", AFTER).await.is_ok()).await;
    assert_eq!(read_at(&pair.target, "a", AFTER).await.unwrap(), Some("later".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn m09_requests_with_an_id_are_applied_once_over_a_move() {
    let pair = with_data().await;
    let is = v1::condition::Condition::IfAbsent(true);
    let if_absent = v1::Condition { condition: Some(is) };
    let request = |epoch, server: &vmemkv_server::Server| v1::PutRequest {
        request_id: Some(v1::RequestId { session: 77, serial: 1, ..Default::default() }),
        condition: Some(if_absent.clone()),
        route: Some(v1::RouteHint { shard_id: SHARD, epoch, node_id: server.node_id() }),
        ..put("once", "once")
    };
    let first = Pair::client(&pair.source).await.put(request(BEFORE, &pair.source)).await;
    assert!(first.unwrap().into_inner().applied);
    pair.sealed(1).await;
    pair.fence().await;
    eventually(async || read_at(&pair.target, "a", AFTER).await.is_ok()).await;
    let again = Pair::client(&pair.target).await.put(request(AFTER, &pair.target)).await;
    assert!(again.unwrap().into_inner().applied, "the answer of the first attempt");
}

#[tokio::test(flavor = "multi_thread")]
async fn m14_orders_come_late_and_early_and_to_the_wrong_place() {
    let pair = with_data().await;
    let right = pair.start_order(1);
    let to = right.to.unwrap();
    let start = async |order: StartMoveRequest| {
        let answer = Pair::orders(&pair.source).await.start_move(order).await;
        answer.map(drop).map_err(|status| status.code())
    };
    for wrong in [
        Addressee { node_id: 1, ..to },
        Addressee { incarnation: to.incarnation + 1, ..to },
        Addressee { cluster_id: 1, ..to },
        Addressee { generation: 2, ..to },
    ] {
        let wrong = StartMoveRequest { to: Some(wrong), ..right.clone() };
        assert_eq!(start(wrong).await, Err(Code::FailedPrecondition));
    }
    // Another epoch, or a shard that is not here.
    assert_eq!(start(StartMoveRequest { epoch: 2, ..right.clone() }).await, Err(Code::Unavailable));
    assert_eq!(
        start(StartMoveRequest { shard_id: 9, ..right.clone() }).await,
        Err(Code::Unavailable)
    );
    // A target without room for it refuses; then there is nothing to copy to.
    match pair.prepare_for(1, 1 << 60).await.unwrap() {
        Outcome::Refused(refused) => assert!(refused.reason.contains("room"), "{refused:?}"),
        outcome @ Outcome::Done(_) => panic!("{outcome:?}"),
    }
    assert_eq!(start(right.clone()).await, Ok(()));
    eventually(async || pair.status(1).await.phase() == Phase::Failed).await;
    assert_eq!(pair.seal(1).await.unwrap().phase(), Phase::Failed);
    // It is served as before.
    write_at(&pair.source, "a", "b", BEFORE).await.unwrap();
    pair.router.with(|script| script.ended_below = OPERATION + 1);
    eventually(async || start(right.clone()).await == Err(Code::FailedPrecondition)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ff17_a_copy_goes_on_after_its_connection_was_lost() {
    let pair = with_data().await;
    fill(&mut Pair::client(&pair.source).await, "g", 4000, 5000).await;
    let proxy = CutProxy::start(pair.target.grpc_addr(), CutProxy::IN_SECOND).await;
    assert!(matches!(pair.prepare(1).await.unwrap(), Outcome::Done(_)));
    let order =
        StartMoveRequest { target_address: proxy.address.to_string(), ..pair.start_order(1) };
    Pair::orders(&pair.source).await.start_move(order).await.unwrap();
    // While the bulk is copied, pieces are lost, or their answers.
    pair.caught_up(1).await;
    assert_eq!(proxy.broken(), CutProxy::BREAKS);
    // While changes follow.
    let mut cuts = 0;
    for number in 0..60 {
        write_at(&pair.source, &format!("h{number:02}"), "later", BEFORE).await.unwrap();
        if number % 20 == 10 {
            cuts += proxy.cut();
        }
    }
    assert!(cuts > 0, "nothing was cut");
    let sealed = pair.seal(1).await.unwrap();
    assert_eq!(sealed.phase(), Phase::Sealed, "{sealed:?}");
    pair.fence().await;
    eventually(async || read_at(&pair.target, "a", AFTER).await.is_ok()).await;
    let mut client = Pair::client(&pair.target).await;
    let sum = client.checksum(v1::ChecksumRequest { end: "x".into(), ..Default::default() });
    assert_eq!(sum.await.unwrap().into_inner().count, 3 + 300 + 4000 + 60);
    assert_eq!(read_at(&pair.target, "h59", AFTER).await.unwrap(), Some("later".into()));
}

/// The source has restarted amid an attempt, and a key has changed since: what the target has of the copy
/// before is never gone on with, also if the first piece of the next one, or its answer, is lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_begins_anew_does_not_go_on_with_the_one_before() {
    let pair = with_data().await;
    fill(&mut Pair::client(&pair.source).await, "g", 300, 5000).await;
    pair.begin(1).await;
    pair.caught_up(1).await;
    let pair = pair.restart_source().await;
    write_at(&pair.source, "a", "b", BEFORE).await.unwrap();
    let proxy = CutProxy::start(pair.target.grpc_addr(), CutProxy::IN_FIRST).await;
    let order =
        StartMoveRequest { target_address: proxy.address.to_string(), ..pair.start_order(1) };
    Pair::orders(&pair.source).await.start_move(order).await.unwrap();
    eventually(async || pair.status(1).await.phase() == Phase::Failed).await;
    assert!(proxy.broken() > 0, "the first piece was not lost");
    pair.sealed(2).await;
    pair.fence().await;
    eventually(async || read_at(&pair.target, "a", AFTER).await.is_ok()).await;
    assert_eq!(read_at(&pair.target, "a", AFTER).await.unwrap(), Some("b".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn m03_a_sealed_shard_waits_for_its_own_move_and_no_other_operation() {
    let pair = with_data().await;
    // An older operation runs on and on: nothing is said to have ended below this one.
    let open = |attempt| vec![OpenMove { operation_id: OPERATION, attempt }];
    pair.router.with(|script| {
        (script.open_moves, script.known_below) = (open(1), OPERATION + 1);
    });
    pair.sealed(1).await;
    pair.router.with(|script| script.heartbeats.clear());
    eventually(async || pair.router.with(|script| script.heartbeats.len() > 6)).await;
    answers_nothing(&pair).await;
    // Another attempt runs: the seal of the first one is over.
    pair.router.with(|script| script.open_moves = open(2));
    eventually(async || read_at(&pair.source, "a", BEFORE).await.is_ok()).await;
    pair.sealed(2).await;
    answers_nothing(&pair).await;
    pair.router.with(|script| script.open_moves.clear());
    eventually(async || write_at(&pair.source, "a", "again", BEFORE).await.is_ok()).await;
}

/// The target is lost with the shard, and its range begins anew where the sealed copy still lies.
#[tokio::test(flavor = "multi_thread")]
async fn a_range_that_begins_anew_takes_the_place_of_what_was_sealed() {
    let pair = with_data().await;
    pair.sealed(1).await;
    pair.router.with(|script| {
        script.shards[0].born = true;
        let shard = script.shards[0].shard.as_mut().unwrap();
        (shard.shard_id, shard.epoch) = (9, 1 << 48 | 1);
        script.map_version += 1;
    });
    pair.tell().await;
    let mut client = Pair::client(&pair.source).await;
    eventually(async || client.clone().get(get("a")).await.is_ok()).await;
    assert_eq!(value(&mut client, "a").await, None);
    client.put(put("a", "new")).await.unwrap();
    let pair = pair.restart_source().await;
    let mut client = Pair::client(&pair.source).await;
    eventually(async || client.clone().get(get("a")).await.is_ok()).await;
    assert_eq!(value(&mut client, "a").await, Some("new".into()));
    assert_eq!(value(&mut client, "y").await, Some("y".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_has_come_is_told_of_until_the_routers_know() {
    let pair = with_data().await;
    pair.router.with(|script| {
        let open = OpenMove { operation_id: OPERATION, attempt: 1 };
        (script.open_moves, script.known_below) = (vec![open], OPERATION + 1);
    });
    pair.sealed(1).await;
    pair.fence().await;
    let told = async || pair.router.with(|script| script.confirmed.contains(&SHARD));
    eventually(told).await;
    // That got lost, and the target has restarted.
    pair.router.with(|script| script.confirmed.clear());
    let pair = pair.restart_target().await;
    eventually(async || pair.router.with(|script| script.confirmed.contains(&SHARD))).await;
    // Once the move has ended nobody waits for it.
    pair.router.with(|script| {
        script.open_moves.clear();
        script.confirmed.clear();
    });
    let pair = pair.restart_target().await;
    pair.router.with(|script| script.heartbeats.clear());
    eventually(async || pair.router.with(|script| script.heartbeats.len() > 4)).await;
    assert!(pair.router.with(|script| !script.confirmed.contains(&SHARD)));
}

/// Routers keep the reason, log it and show it to whoever may see operations.
#[tokio::test(flavor = "multi_thread")]
async fn an_import_over_a_served_range_is_refused_without_its_keys() {
    let pair = Pair::start().await;
    let order = PrepareImportRequest {
        to: Some(pair.addressee(&pair.source)),
        map_version: 1,
        operation_id: OPERATION,
        attempt: 1,
        shard_id: 9,
        epoch: BEFORE,
        start: "s3cret".into(),
        end: "t".into(),
        bytes: 1000,
    };
    let answer = Pair::orders(&pair.source).await.prepare_import(order).await.unwrap();
    let Some(Outcome::Refused(refused)) = answer.into_inner().outcome else { panic!("done") };
    assert!(refused.reason.contains("ranges") && !refused.reason.contains("s3cret"), "{refused:?}");
}
