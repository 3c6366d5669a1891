//! Who shares a connection with whom.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use vmemkv_proto::v1::{self, kv_client::KvClient};

use super::*;
use crate::dispatch::Failure;

/// A server's first frame.
const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

/// The address of one who takes connections and answers nothing.
async fn mute_server() -> String {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = port.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let mut connections = Vec::new();
        while let Ok((mut connection, _)) = port.accept().await {
            connection.write_all(&SETTINGS).await.unwrap();
            connections.push(connection);
        }
    });
    address
}

#[tokio::test]
async fn callers_with_little_time_do_not_cost_a_connection_each() {
    let address = mute_server().await;
    let pool = ChannelPool::new(&Config { connections_per_node: 1, ..Config::default() });
    let get = async || pool.get(&address, Deadline::none()).await.unwrap();
    let first = get().await;
    first.silent();
    assert_eq!(get().await.seat.generation, first.seat.generation);
    tokio::time::sleep(Duration::from_secs(1)).await;
    first.silent();
    assert_eq!(get().await.seat.generation, first.seat.generation + 1);
}

#[tokio::test]
async fn calls_that_find_a_connection_full_take_spares_which_stay() {
    let address = mute_server().await;
    let pool = ChannelPool::new(&Config { connections_per_node: 1, ..Config::default() });
    // All at once: they wait for the same connection to be made.
    let calls = async |count| {
        let calls = (0..count).map(|_| pool.get(&address, Deadline::none()));
        try_join_all(calls).await.unwrap()
    };
    let on = |calls: Vec<Connection>| {
        let mut counts = BTreeMap::new();
        for call in calls {
            *counts.entry((call.slot, call.seat.generation)).or_insert(0) += 1;
        }
        counts.into_iter().collect::<Vec<_>>()
    };
    for _ in 0..2 {
        let found = on(calls(STREAMS + 100).await);
        assert_eq!(found.iter().map(|(on, _)| *on).collect::<Vec<_>>(), [(0, 1), (1, 1)]);
        assert!(found.iter().all(|(_, count)| *count <= STREAMS), "{found:?}");
    }
    assert_eq!(on(calls(STREAMS).await), [((0, 1), STREAMS)]);

    let mut all = Vec::new();
    for _ in 0..(1 + SPARES) * STREAMS {
        all.extend(calls(1).await);
    }
    assert_eq!(on(calls(1).await), [((SPARES, 2), 1)]);
}

#[tokio::test]
async fn a_connection_with_many_watches_is_left_to_them() {
    let address = mute_server().await;
    let pool = ChannelPool::new(&Config { connections_per_node: 1, ..Config::default() });
    for watch in 0..=WATCHES {
        let connection = pool.get(&address, Deadline::none()).await.unwrap();
        assert_eq!(connection.seat.generation, if watch < WATCHES { 1 } else { 2 });
        connection.is_watched();
    }
}

#[tokio::test]
async fn callers_with_little_time_share_one_attempt() {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = port.local_addr().unwrap().to_string();
    let pool = ChannelPool::new(&Config { connections_per_node: 1, ..Config::default() });
    for _ in 0..3 {
        pool.get(&address, Deadline::within(Duration::from_millis(10))).await.unwrap_err();
    }
    let (mut first, _) = port.accept().await.unwrap();
    first.write_all(&SETTINGS).await.unwrap();
    pool.get(&address, Deadline::within(CONNECT_TIMEOUT)).await.unwrap();
}

#[tokio::test]
async fn a_call_on_a_connection_that_has_ended_may_be_made_again_on_another() {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = port.local_addr().unwrap().to_string();
    let pool = ChannelPool::new(&Config { connections_per_node: 1, ..Config::default() });
    let accept = async || {
        let (mut far, _) = port.accept().await.unwrap();
        far.write_all(&SETTINGS).await.unwrap();
        far
    };
    let (old, far) = tokio::join!(pool.get(&address, Deadline::none()), accept());
    let old = old.unwrap();
    drop(far);
    while !old.seat.channel.has_ended() {
        tokio::task::yield_now().await;
    }
    let status = KvClient::new(old.channel()).put(v1::PutRequest::default()).await.unwrap_err();
    let failure = Failure::of_status(&status, true);
    assert!(failure.may_retry(true) && !failure.error().is_unknown(), "{failure:?}");
    let (new, _far) = tokio::join!(pool.get(&address, Deadline::none()), accept());
    assert_eq!(new.unwrap().seat.generation, old.seat.generation + 1);
}
