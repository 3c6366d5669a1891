//! A group of three routers in one process: any of them answers, whichever leads.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use tokio::net::TcpSocket;
use tonic::Code;
use vmemkv_proto::{ApiError, v1};
use vmemkv_router::state::{Node, Restored, Shard};
use vmemkv_router::{Config, Router};

use crate::common::{TestRouter, TestServer, config, connect, http, http_json, until};

const PATIENCE: Duration = Duration::from_secs(20);
/// Shards of a map that is too large for an entry of the log.
const SHARDS: u64 = 250;

/// A port that nobody gets who asks for any.
fn hold_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    socket
}

/// Three routers of a new group.
async fn start_group() -> Vec<TestRouter> {
    start_group_with(|config| config).await
}

/// The same with other settings.
async fn start_group_with(change: impl Fn(Config) -> Config) -> Vec<TestRouter> {
    // Held until the routers have them. They do not listen, so that a router can bind them as well.
    let held: Vec<_> = (0..3).map(|_| hold_port()).collect();
    let raft: Vec<_> = held.iter().map(|port| port.local_addr().unwrap()).collect();
    let start = raft.iter().map(|own| {
        let routers = raft.iter().map(ToString::to_string).collect();
        let change = &change;
        async move {
            let dir = tempfile::tempdir().unwrap();
            let base = config(&dir.path().join("data"));
            let config = change(Config {
                raft_listen: *own,
                routers,
                raft_election_ms: 400,
                // A server that was heard counts as up for as long as a test takes.
                heartbeat_ms: 10_000,
                lease_ms: 60_000,
                ..base
            });
            let router = Router::start(config).await.unwrap();
            let channel = connect(&router).await;
            TestRouter { router, dir, channel }
        }
    });
    join_all(start).await
}

async fn status(at: &TestRouter) -> v1::GetClusterStatusResponse {
    let request = v1::GetClusterStatusRequest {};
    at.admin().get_cluster_status(request).await.unwrap().into_inner()
}

/// Puts the leader first.
async fn leader_first(routers: &mut [TestRouter]) {
    let begun = Instant::now();
    loop {
        let status = status(&routers[0]).await;
        let known = status.routers.iter().find(|router| router.leader);
        let leads = known.and_then(|known| {
            let at = |router: &TestRouter| router.router.addresses().grpc.to_string();
            routers.iter().position(|router| at(router) == known.address)
        });
        if let Some(at) = leads {
            routers.swap(0, at);
            return;
        }
        assert!(begun.elapsed() < PATIENCE, "no leader: {status:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_router_answers_whichever_leads() {
    let mut routers = start_group().await;
    leader_first(&mut routers).await;
    let mut server = TestServer::new(1);
    // By a follower, and by the other one.
    let registered = server.register(&routers[1]).await.unwrap();
    let shard = registered.shards[0].shard.clone().unwrap();
    server.confirm(&routers[2], &[(shard.shard_id, shard.epoch)]).await.unwrap();
    let beat = server.heartbeat(&routers[2]).await.unwrap();
    let mut pages = HashSet::new();
    for router in &routers {
        // A follower waits for the version that is asked for.
        assert!(router.locate("k", beat.map_version).await.map_version >= beat.map_version);
        let nodes = router.admin().list_nodes(v1::ListNodesRequest::default()).await.unwrap();
        let node = &nodes.into_inner().nodes[0];
        assert!(node.last_heartbeat_ms_ago.is_some() && node.state() == v1::NodeState::Up);
        let seen = status(router).await;
        assert!(seen.healthy && seen.nodes.unwrap().up == 1, "{seen:?}");
        // Counts are those of the router that was asked.
        let calls = |name: &str| seen.methods.iter().find(|m| m.method == name).map(|m| m.calls);
        assert_eq!(calls("vmemkv.v1.Router/Locate"), Some(1));
        // Its page shows what the leader knows, and whose it is.
        let page = http_json(router, "/status.json").await;
        let node = &page["nodes"]["first"][0];
        assert!(page["healthy"] == true && node["state"] == "up", "{page}");
        assert_eq!(node["engine"], "healthy");
        assert!(pages.insert(page["router_id"].to_string()), "{page}");
        // What the leader says of an error arrives as it is.
        let unknown = v1::SplitShardRequest { shard_id: 99, key: Some("k".into()) };
        let error = router.admin().split_shard(unknown).await.unwrap_err();
        assert_eq!(error.code(), Code::NotFound, "{error}");
        assert!(ApiError::from(error).not_applied);
    }
    let other_run = TestServer { incarnation: 77, ..server.clone() };
    let error = other_run.heartbeat(&routers[1]).await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition, "{error}");

    // A call goes on once at most: routers that disagree on who leads send none round a circle.
    let mut passed = tonic::Request::new(v1::ListNodesRequest::default());
    passed.metadata_mut().insert("vmemkv-forwarded", "1".parse().unwrap());
    let error = routers[1].admin().list_nodes(passed).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    assert!(ApiError::from(error).not_applied);

    // The leader stops: the run of the server goes on with the next one, and is not down there.
    routers.remove(0).router.shutdown().await.unwrap();
    let begun = Instant::now();
    while let Err(error) = server.heartbeat(&routers[0]).await {
        assert_eq!(error.code(), Code::Unavailable, "{error}");
        assert!(begun.elapsed() < PATIENCE, "{error}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for router in &routers {
        assert_eq!(status(router).await.nodes.unwrap().up, 1);
    }

    // Field fault 33: without a quorum nothing that may be old is said to be true, in bounded time.
    let left = routers.pop().unwrap();
    routers.pop().unwrap().router.shutdown().await.unwrap();
    tokio::time::sleep(Duration::from_millis(2_200)).await;
    let begun = Instant::now();
    let request = v1::LocateRequest { key: "k".into(), min_version: beat.map_version + 1 };
    let error = left.map().locate(request).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    let error = left.admin().list_nodes(v1::ListNodesRequest::default()).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable, "{error}");
    assert!(ApiError::from(error).not_applied);
    assert!(server.heartbeat(&left).await.is_err());
    assert!(begun.elapsed() < PATIENCE, "{:?}", begun.elapsed());
    let seen = status(&left).await;
    assert!(!seen.healthy && !seen.problems.is_empty(), "{seen:?}");
    let page = http_json(&left, "/status.json").await;
    assert!(page["healthy"] == false && page["problems"]["first"][0]["advice"] != "", "{page}");
    // The map is served on: a route that is old is found by its epoch.
    assert_eq!(left.locate("k", 0).await.shard.unwrap().shard_id, shard.shard_id);
    left.router.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_says_what_only_the_leader_knew() {
    // So long the others believe in a leader that is gone.
    let slow = |config| Config { raft_election_ms: 10_000, ..config };
    let mut routers = start_group_with(slow).await;
    leader_first(&mut routers).await;
    let mut server = TestServer::new(1);
    let version = server.register(&routers[0]).await.unwrap().map_version;
    let gone = routers.remove(0);
    routers[0].locate("k", version).await;
    gone.router.shutdown().await.unwrap();
    let page = http_json(&routers[0], "/status.json").await;
    let problem = page["problems"]["first"][0]["what"].as_str().unwrap();
    assert!(problem.starts_with("the router that leads has not told this one"), "{page}");
    let node = &page["nodes"]["first"][0];
    assert!(node["state"] == "unknown" && node["figures"].is_null(), "{page}");
    assert!(page["history"].as_array().unwrap().is_empty(), "{page}");
    let seen = status(&routers[0]).await;
    assert!(!seen.healthy, "{seen:?}");
    for router in routers {
        router.router.shutdown().await.unwrap();
    }
}

/// A cluster whose map reaches nobody between two heartbeats.
fn large_cluster() -> Restored {
    let key = |at: u64| Bytes::from(format!("{at:04}{}", "x".repeat(3_000)));
    let shard = |at: u64| Shard {
        shard_id: at + 1,
        start: if at == 0 { Bytes::new() } else { key(at) },
        end: if at + 1 == SHARDS { Bytes::new() } else { key(at + 1) },
        epoch: 1,
        owner: 1,
        replicas: vec![1],
        born: false,
    };
    let node = Node { node_id: 1, address: "server:7410".to_owned(), ..Node::default() };
    Restored {
        cluster_id: 7,
        generation: 1,
        map_version: 1,
        next_id: SHARDS + 1,
        nodes: vec![node],
        shards: (0..SHARDS).map(shard).collect(),
        ..Restored::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_begins_with_a_map_that_is_too_large_for_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cluster.json");
    let cluster = serde_json::to_vec(&large_cluster()).unwrap();
    assert!(cluster.len() > 2 << 20);
    std::fs::write(&file, cluster).unwrap();
    let recovered = |config| Config { recovered: Some(file.clone()), ..config };
    // They begin to serve once they are members, which only the first can be by itself.
    let routers = start_group_with(recovered).await;
    let begun = Instant::now();
    for router in &routers {
        let request = v1::GetShardMapRequest::default();
        let mut parts = router.map().get_shard_map(request).await.unwrap().into_inner();
        let mut shards = 0;
        while let Some(part) = parts.message().await.unwrap() {
            shards += part.shards.len() as u64;
        }
        assert_eq!(shards, SHARDS);
        while status(router).await.routers.iter().filter(|router| router.voter).count() < 3 {
            assert!(begun.elapsed() < 3 * PATIENCE, "{:?}", status(router).await.routers);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    for router in routers {
        router.router.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_is_none_for_alerts() {
    let mut routers = start_group().await;
    leader_first(&mut routers).await;
    assert!(http(&routers[1], "/metrics").await.contains("\nvmemkv_router_leads 0\n"));
    for leads in [1, 0] {
        routers.pop().unwrap().router.shutdown().await.unwrap();
        let line = format!("\nvmemkv_router_leads {leads}\n");
        until(&line, async || http(&routers[0], "/metrics").await.contains(&line)).await;
    }
}
