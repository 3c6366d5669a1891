//! Who shares a connection with whom.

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
    assert_eq!(get().await.generation, first.generation);
    tokio::time::sleep(Duration::from_secs(1)).await;
    first.silent();
    assert_eq!(get().await.generation, first.generation + 1);
}

#[tokio::test]
async fn scans_that_nobody_reads_leave_room_for_calls() {
    let address = mute_server().await;
    let pool = ChannelPool::new(&Config { connections_per_node: 1, ..Config::default() });
    let get = async || pool.get(&address, Deadline::within(CONNECT_TIMEOUT)).await.unwrap();
    let first = get().await;
    let mut open: Vec<_> = (1..STREAMS).map(|_| first.scans()).collect();
    assert_eq!(get().await.generation, first.generation);
    // One that has ended does not count.
    open.pop();
    open.push(first.scans());
    assert_eq!(get().await.generation, first.generation);
    open.push(first.scans());
    let second = get().await;
    assert_eq!(second.generation, first.generation + 1);
    // Of another connection.
    drop(open);
    assert_eq!(second.node.slots[0].state.lock().scans, 0);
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
    while !old.channel.has_ended() {
        tokio::task::yield_now().await;
    }
    let status = KvClient::new(old.channel()).put(v1::PutRequest::default()).await.unwrap_err();
    let failure = Failure::of_status(&status, true);
    assert!(failure.may_retry(true) && !failure.error().is_unknown(), "{failure:?}");
    let (new, _far) = tokio::join!(pool.get(&address, Deadline::none()), accept());
    assert_eq!(new.unwrap().generation, old.generation + 1);
}
