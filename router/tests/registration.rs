//! Servers register, keep their lease and confirm shards, over real gRPC.

use std::time::{Duration, Instant};

use tonic::Code;
use vmemkv_proto::limits::MAX_CONFIRMED_SHARDS;
use vmemkv_proto::v1::GetClusterStatusRequest;
use vmemkv_router::Config;

use crate::common::{TestRouter, TestServer, http, until};

/// A server counts as silent only after two seconds, so that a test may be held up; and a lease is
/// longer than any of them waits.
fn patient(config: Config) -> Config {
    Config { heartbeat_ms: 1_000, lease_ms: 60_000, ..config }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_server_gets_everything_the_second_nothing() {
    let router = TestRouter::start().await;
    let mut first = TestServer::new(1);
    let answer = first.register(&router).await.unwrap();
    assert_eq!(answer.cluster_id, router.router.cluster_id());
    assert!(answer.cluster_id != 0 && answer.generation == 1 && answer.incarnation != 0);
    assert_eq!((answer.lease_ms, answer.heartbeat_ms), (5_000, 100));
    assert_eq!(answer.shards.len(), 1);
    let shard = answer.shards[0].shard.clone().unwrap();
    assert!(answer.shards[0].born && shard.start.is_empty() && shard.end.is_empty());
    assert_eq!((shard.node_id, shard.address.as_str()), (1, "server-1:7410"));

    let mut second = TestServer::new(2);
    assert!(second.register(&router).await.unwrap().shards.is_empty());
    let heartbeat = second.heartbeat(&router).await.unwrap();
    assert_eq!(heartbeat.lease_ms, 5_000);
    assert!(!heartbeat.shards_included);
    assert_eq!(router.locate("k", 0).await.shard, Some(shard));
    router.router.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn boundaries_cut_the_first_shards() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "61\n6d\n").unwrap();
    let path = file.path().to_owned();
    let router =
        TestRouter::start_with(|config| Config { initial_boundaries: Some(path), ..config }).await;
    let answer = TestServer::new(1).register(&router).await.unwrap();
    let mut ranges: Vec<_> = answer
        .shards
        .into_iter()
        .map(|assigned| assigned.shard.unwrap())
        .map(|shard| (shard.start, shard.end))
        .collect();
    ranges.sort();
    let expected = [("", "a"), ("a", "m"), ("m", "")].map(|(a, b)| (a.into(), b.into()));
    assert_eq!(ranges, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmed_shard_is_not_born_any_more() {
    let router = TestRouter::start().await;
    let mut server = TestServer::new(1);
    let answer = server.register(&router).await.unwrap();
    let shard = answer.shards[0].shard.clone().unwrap();

    let stale = server.confirm(&router, &[(shard.shard_id, shard.epoch + 1)]).await;
    assert_eq!(stale.unwrap_err().code(), Code::FailedPrecondition);
    let unknown = server.confirm(&router, &[(999, 1)]).await;
    assert_eq!(unknown.unwrap_err().code(), Code::NotFound);

    let version = server.confirm(&router, &[(shard.shard_id, shard.epoch)]).await.unwrap();
    assert_eq!(version, answer.map_version + 1);
    // A retry changes nothing.
    assert_eq!(server.confirm(&router, &[(shard.shard_id, shard.epoch)]).await.unwrap(), version);
    let heartbeat = server.heartbeat(&router).await.unwrap();
    assert!(heartbeat.shards_included && !heartbeat.shards[0].born);
    assert_eq!(heartbeat.map_version, version);
}

/// Servers send [`MAX_CONFIRMED_SHARDS`] in a call, and what is left in the next one.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_confirms_as_many_shards_as_servers_send_and_no_more() {
    let router = TestRouter::start().await;
    let mut server = TestServer::new(1);
    let answer = server.register(&router).await.unwrap();
    let shard = answer.shards[0].shard.clone().unwrap();
    let mut shards = vec![(shard.shard_id, shard.epoch); MAX_CONFIRMED_SHARDS];
    server.confirm(&router, &shards).await.unwrap();
    shards.push((shard.shard_id, shard.epoch));
    let refused = server.confirm(&router, &shards).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("several calls"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_answer_is_repeated_and_a_restart_is_a_new_run() {
    let router = TestRouter::start().await;
    let mut server = TestServer::new(1);
    let first = server.register(&router).await.unwrap();
    let again = server.register(&router).await.unwrap();
    assert_eq!(again, first);

    let old = server.clone();
    server.reboot();
    let restarted = server.register(&router).await.unwrap();
    assert!(restarted.incarnation > first.incarnation);
    assert_eq!(restarted.shards, first.shards);
    server.heartbeat(&router).await.unwrap();
    let refused = old.heartbeat(&router).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("register again"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_whose_registration_never_arrived_breaks_no_chain() {
    let router = TestRouter::start().await;
    let mut server = TestServer::new(1);
    server.register(&router).await.unwrap();
    // The second start got no answer; the third keeps its nonce and the one before it.
    server.reboot();
    server.boot_number += 1;
    server.register(&router).await.unwrap();
    // The answer to the fourth start was lost, though it was registered.
    server.reboot();
    server.clone().register(&router).await.unwrap();
    server.boot_number += 1;
    server.register(&router).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn m20_an_old_copy_of_a_data_directory_gets_no_lease() {
    let router = TestRouter::start().await;
    let mut server = TestServer::new(1);
    server.register(&router).await.unwrap();
    let mut copy = server.clone();
    server.reboot();
    server.register(&router).await.unwrap();
    copy.reboot();
    copy.nonce += 77;
    copy.address = "elsewhere:7410".to_owned();
    let refused = copy.register(&router).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("copy"), "{refused}");
    server.heartbeat(&router).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn m20_a_copy_beside_the_running_original_gets_no_lease() {
    let router = TestRouter::start_with(patient).await;
    let mut server = TestServer::new(1);
    server.register(&router).await.unwrap();
    server.heartbeat(&router).await.unwrap();
    let mut copy = server.clone();
    copy.reboot();
    copy.address = "elsewhere:7410".to_owned();
    let beats = async {
        loop {
            server.heartbeat(&router).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let refused = tokio::select! {
        () = beats => unreachable!(),
        answer = copy.register(&router) => answer.unwrap_err(),
    };
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("copy"), "{refused}");
    server.heartbeat(&router).await.unwrap();

    // The original has ended: the same start is let in, after a silence shorter than a lease.
    let started = Instant::now();
    copy.register(&router).await.unwrap();
    assert!(started.elapsed() < Duration::from_secs(20), "{:?}", started.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn m20_a_copy_that_comes_first_to_a_restarted_router_gets_no_lease() {
    let router = TestRouter::start().await;
    let mut server = TestServer::new(1);
    server.register(&router).await.unwrap();
    server.heartbeat(&router).await.unwrap();
    let mut copy = server.clone();
    copy.reboot();
    copy.address = "elsewhere:7410".to_owned();
    let router = router.restart_with(patient).await;
    // The router has heard nobody yet; the original is a little late.
    let beats = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        loop {
            server.heartbeat(&router).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let refused = tokio::select! {
        () = beats => unreachable!(),
        answer = copy.register(&router) => answer.unwrap_err(),
    };
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("copy"), "{refused}");
    server.heartbeat(&router).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_of_other_clusters_are_refused() {
    let router = TestRouter::start().await;
    let mut server = TestServer::new(1);
    server.register(&router).await.unwrap();

    for change in [
        |server: &mut TestServer| server.cluster_id += 1,
        |server: &mut TestServer| server.generation += 1,
        |server: &mut TestServer| server.node_id = 9,
    ] {
        let mut other = server.clone();
        change(&mut other);
        let refused = other.register(&router).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
        let refused = other.heartbeat(&router).await.unwrap_err();
        // Only its own routers end a server's lease.
        let is_ours = other.cluster_id == server.cluster_id;
        let code = if is_ours { Code::FailedPrecondition } else { Code::Unavailable };
        assert_eq!(refused.code(), code, "{refused}");
    }
    let mut nobody = TestServer::new(0);
    assert_eq!(nobody.register(&router).await.unwrap_err().code(), Code::InvalidArgument);
}

async fn problems(router: &TestRouter) -> String {
    let status = router.admin().get_cluster_status(GetClusterStatusRequest {}).await.unwrap();
    status.into_inner().problems.join("\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_says_why_a_server_is_refused_until_it_is_let_in() {
    let router = TestRouter::start().await;
    let mut server = TestServer::new(1);
    server.register(&router).await.unwrap();
    let set_back = server.clone();
    server.reboot();
    server.register(&router).await.unwrap();
    until("the refusal shows", async || {
        set_back.clone().register(&router).await.unwrap_err();
        problems(&router).await.contains("refused: node 1 has an old copy")
    })
    .await;
    assert!(http(&router, "/").await.contains("mend what it is refused for"));

    server.register(&router).await.unwrap();
    until("it is silent", async || problems(&router).await.contains("no heartbeat")).await;
    let told = problems(&router).await;
    assert!(told.ends_with("it owns 1 shard"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stranger_shows_in_the_status_only_of_a_router_without_servers() {
    let (own, wiped) = (TestRouter::start().await, TestRouter::start().await);
    let mut stranger = TestServer::new(1);
    stranger.register(&own).await.unwrap();
    until("the refusal shows", async || {
        stranger.heartbeat(&wiped).await.unwrap_err();
        problems(&wiped).await.contains("vmemkv router recover")
    })
    .await;

    TestServer::new(2).register(&wiped).await.unwrap();
    until("it is silent", async || problems(&wiped).await.contains("no heartbeat")).await;
    let told = problems(&wiped).await;
    assert!(!told.contains("refused"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn routers_that_were_set_back_neither_hear_a_server_nor_let_it_in() {
    let router = TestRouter::start().await;
    let mut server = TestServer::new(1);
    server.register(&router).await.unwrap();
    server.map_version += 1;
    until("the refusal shows", async || {
        let refused = server.heartbeat(&router).await.unwrap_err();
        assert_eq!(refused.code(), Code::Unavailable, "its lease goes on");
        problems(&router).await.contains("the routers only")
    })
    .await;

    // The second start names a nonce that the routers have forgotten too.
    for _ in 0..2 {
        server.reboot();
        let refused = server.register(&router).await.unwrap_err();
        assert!(refused.message().contains("the routers only"), "{refused}");
    }
}
