//! Splits through a router, with a server that loses, repeats and refuses.

use std::time::Duration;

use tonic::Code;
use vmemkv_proto::internal::v1::SplitCandidate;
use vmemkv_proto::v1;
use vmemkv_router::Config;

use crate::common::fake_cluster::Cluster;
use crate::common::fake_node::{FakeNode, Meet};
use crate::common::{TestServer, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_split_by_hand_ends_with_both_halves_in_the_map() {
    let cluster = Cluster::start().await;
    let mut map = cluster.router.map();
    let watched = v1::WatchShardMapRequest::default();
    let mut map = map.watch_shard_map(watched).await.unwrap().into_inner();
    map.message().await.unwrap().unwrap();
    let parent = cluster.shards().await.remove(0);
    let operation = cluster.split(parent.shard_id, "m").await.unwrap();
    let ended = cluster.ended(operation).await;
    assert_eq!(
        (ended.phase.as_str(), ended.progress, ended.shard_id),
        ("done", 1.0, parent.shard_id)
    );
    assert_eq!((&ended.key[..], ended.source_node_id, ended.attempt), (&b"m"[..], 1, 1));
    let shards = cluster.shards().await;
    assert_eq!(shards.iter().map(|s| s.shard_id).collect::<Vec<_>>(), ended.new_shard_ids);
    assert!(shards.iter().all(|shard| shard.epoch == parent.epoch + 1 && !shard.born));
    assert_eq!(shards[0].end, "m");
    // Whoever watches sees both at once.
    let delta = map.message().await.unwrap().unwrap();
    assert_eq!(delta.shards.iter().map(|s| s.shard_id).collect::<Vec<_>>(), ended.new_shard_ids);
    // The server is told at once, and may forget the operation.
    cluster.orders(1).await;
    let order = cluster.node.with(|script| script.orders[0].clone());
    let to = order.to.unwrap();
    assert_eq!((to.node_id, to.incarnation), (1, cluster.server.incarnation));
    assert_eq!((order.shard_id, order.epoch), (parent.shard_id, parent.epoch));
    until("a hint", async || cluster.node.with(|script| !script.hints.is_empty())).await;
    assert_eq!(cluster.node.with(|script| script.hints.clone()), [delta.map_version]);
    assert!(
        cluster.server.heartbeat(&cluster.router).await.unwrap().operations_ended_below > operation
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn m11_whatever_is_lost_the_servers_decision_is_the_end() {
    use Meet::{Lose, Obey, ObeyAndLose, Refuse, RefuseAndLose};
    let cases: [(&[Meet], &str); 6] = [
        (&[Lose, Lose, Obey], "done"),
        (&[ObeyAndLose, Obey], "done"),
        // The server has decided; that it would now decide otherwise does not count.
        (&[ObeyAndLose, ObeyAndLose, Refuse], "done"),
        (&[Lose, Refuse], "failed"),
        (&[RefuseAndLose, Obey], "failed"),
        (&[RefuseAndLose, Lose, ObeyAndLose, Obey], "failed"),
    ];
    let cluster = Cluster::start().await;
    for (meet, phase) in cases {
        let before = cluster.shards().await;
        let shard = before.last().unwrap();
        let key = String::from_utf8(shard.start.to_vec()).unwrap() + "m";
        cluster.node.meets(meet);
        let operation = cluster.split(shard.shard_id, &key).await.unwrap();
        let ended = cluster.ended(operation).await;
        assert_eq!(ended.phase, phase, "{meet:?}");
        let after = cluster.shards().await;
        assert_eq!(after.len(), before.len() + usize::from(phase == "done"), "{meet:?}");
        if phase == "failed" {
            assert_eq!(ended.reason, "no room");
            assert_eq!(after.last().unwrap().shard_id, shard.shard_id);
            assert_eq!(after.last().unwrap().operation_id, 0);
        }
        // Every order of the operation was the same.
        let orders = cluster.node.with(|script| script.orders.clone());
        let orders: Vec<_> = orders.iter().filter(|o| o.operation_id == operation).collect();
        assert_eq!(orders.len(), meet.len(), "{meet:?}");
        assert!(orders.windows(2).all(|pair| pair[0] == pair[1]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn m11_a_restarted_router_goes_on_at_every_step() {
    // Before the order, after it, and after an answer that got lost; executed or refused.
    for first in [Meet::Lose, Meet::ObeyAndLose, Meet::RefuseAndLose] {
        let cluster = Cluster::start().await;
        let shard = cluster.shards().await.remove(0);
        cluster.node.meets(&[first; 100]);
        let operation = cluster.split(shard.shard_id, "m").await.unwrap();
        cluster.orders(1).await;
        let waiting = cluster.operation(operation).await;
        assert!(!waiting.finished && waiting.phase == "begin", "{waiting:?}");
        let cluster = cluster.restart().await;
        let listed = cluster.shards().await.remove(0);
        assert_eq!((listed.shard_id, listed.operation_id), (shard.shard_id, operation));
        cluster.orders(cluster.node.orders() + 1).await;
        cluster.waits(operation, "lost").await;
        assert!(!cluster.operation(operation).await.finished);
        cluster.node.meets(&[]);
        let ended = cluster.ended(operation).await;
        let done = first != Meet::RefuseAndLose;
        assert_eq!(ended.phase, if done { "done" } else { "failed" });
        assert_eq!(cluster.shards().await.len(), 1 + usize::from(done));
        // And once more, with nothing left to do.
        let orders = cluster.node.orders();
        let cluster = cluster.restart().await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        assert_eq!(cluster.node.orders(), orders);
        assert_eq!(cluster.operation(operation).await.phase, ended.phase);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_starts_anew_gets_the_order_under_its_new_name() {
    let mut cluster = Cluster::start().await;
    let shard = cluster.shards().await.remove(0);
    cluster.node.meets(&[Meet::ObeyAndLose; 100]);
    let operation = cluster.split(shard.shard_id, "m").await.unwrap();
    cluster.orders(1).await;
    // It comes back elsewhere.
    let decided = cluster.node.with(|script| script.decided.clone());
    let node = FakeNode::start().await;
    node.with(|script| script.decided = decided);
    cluster.server.address = node.address.to_string();
    cluster.server.reboot();
    let old = cluster.server.incarnation;
    cluster.server.register(&cluster.router).await.unwrap();
    cluster.node = node;
    assert_eq!(cluster.ended(operation).await.phase, "done");
    let order = cluster.node.with(|script| script.orders[0].clone());
    assert!(order.to.unwrap().incarnation > old);
}

#[tokio::test(flavor = "multi_thread")]
async fn m14_a_shard_that_is_held_gets_no_second_operation() {
    let cluster = Cluster::start().await;
    let shard = cluster.shards().await.remove(0);
    cluster.node.meets(&[Meet::Lose; 1000]);
    let operation = cluster.split(shard.shard_id, "m").await.unwrap();
    for key in ["c", ""] {
        let refused = cluster.split(shard.shard_id, key).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(refused.message().contains(&format!("operation {operation}")), "{refused}");
    }
    cluster.node.meets(&[]);
    cluster.ended(operation).await;
    let refused = cluster.split(shard.shard_id, "c").await.unwrap_err();
    assert_eq!(refused.code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_split_is_said_clearly() {
    let cluster = Cluster::start().await;
    let shard = cluster.shards().await.remove(0);
    let operation = cluster.split(shard.shard_id, "m").await.unwrap();
    cluster.ended(operation).await;
    let left = cluster.shards().await.remove(0);
    let refused = cluster.split(77, "m").await.unwrap_err();
    assert!(refused.code() == Code::NotFound && refused.message().contains("77"), "{refused}");
    for outside in ["m", "z"] {
        let refused = cluster.split(left.shard_id, outside).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().starts_with("key: "), "{refused}");
    }
    let empty = v1::SplitShardRequest { shard_id: left.shard_id, key: Some("".into()) };
    let refused = cluster.router.admin().split_shard(empty).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    // The server finds no key.
    let refused = cluster.split(left.shard_id, "").await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("no key splits"), "{refused}");
    // It finds one.
    cluster.node.with(|script| script.key = Some(b"g".to_vec()));
    let operation = cluster.split(left.shard_id, "").await.unwrap();
    assert_eq!(cluster.ended(operation).await.key, "g");
    // It proposes nonsense.
    let left = cluster.shards().await.remove(0);
    let refused = cluster.split(left.shard_id, "").await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    // Nobody is there.
    let mut lost = TestServer::new(1);
    lost.address = "127.0.0.1:1".to_owned();
    (lost.cluster_id, lost.generation) = (cluster.server.cluster_id, cluster.server.generation);
    lost.nonce = cluster.server.nonce;
    lost.register(&cluster.router).await.unwrap();
    let refused = cluster.split(left.shard_id, "").await.unwrap_err();
    assert!(refused.code() == Code::Unavailable && refused.message().contains("127.0.0.1:1"));
    assert_eq!(cluster.shards().await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_whose_map_lags_is_given_time_to_propose_a_key_but_not_for_ever() {
    let cluster = Cluster::start().await;
    let shard = cluster.shards().await.remove(0);
    cluster.node.with(|script| (script.key, script.lags) = (Some(b"g".to_vec()), usize::MAX));
    let refused = cluster.split(shard.shard_id, "").await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(refused.message().contains("no key was proposed"), "{refused}");
    cluster.node.with(|script| script.lags = 3);
    let operation = cluster.split(shard.shard_id, "").await.unwrap();
    assert_eq!(cluster.ended(operation).await.key, "g");
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_that_are_too_large_are_split() {
    let cluster = Cluster::start().await;
    let shard = cluster.shards().await.remove(0);
    let candidate = |shard: &v1::ShardStatus, key: Option<&'static str>| SplitCandidate {
        shard_id: shard.shard_id,
        epoch: shard.epoch,
        bytes: 1 << 30,
        entries: 9,
        key: key.map(Into::into),
    };
    // Reports come all the time: a node that is silent for a second counts as down.
    let noted = async |large: SplitCandidate, note: &str| {
        until(note, async || {
            cluster.report(vec![large.clone()]).await;
            cluster.shards().await[0].note.contains(note)
        })
        .await;
    };
    // One that no key splits is left alone, and an operator can see why.
    noted(candidate(&shard, None), "no key splits it").await;
    tokio::time::sleep(Duration::from_millis(600)).await;
    assert_eq!(cluster.node.orders(), 0);

    // A node gets one at a time.
    let operation = cluster.split(shard.shard_id, "m").await.unwrap();
    cluster.ended(operation).await;
    let shards = cluster.shards().await;
    cluster.node.meets(&[Meet::Lose; 1000]);
    let both = vec![candidate(&shards[0], Some("c")), candidate(&shards[1], Some("x"))];
    let active = async || {
        cluster.report(both.clone()).await;
        let active = v1::ListOperationsRequest { active_only: true, ..Default::default() };
        let list = cluster.router.admin().list_operations(active).await.unwrap();
        list.into_inner().operations.len()
    };
    until("a split begins", async || active().await > 0).await;
    for _ in 0..30 {
        assert_eq!(active().await, 1);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.node.meets(&[]);
    until("both are split", async || {
        assert!(active().await <= 1);
        cluster.shards().await.len() == 4
    })
    .await;

    // One whose split the server refuses is not tried again and again.
    let shards = cluster.shards().await;
    cluster.node.meets(&[Meet::Refuse; 100]);
    let orders = cluster.node.orders();
    noted(candidate(&shards[0], Some("b")), "its split has failed").await;
    for _ in 0..5 {
        cluster.report(vec![candidate(&shards[0], Some("b"))]).await;
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    assert_eq!(cluster.node.orders(), orders + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn splits_by_size_can_be_turned_off() {
    let cluster = Cluster::start_with(|config| Config { split_by_size: false, ..config }).await;
    let shard = cluster.shards().await.remove(0);
    let large = SplitCandidate {
        shard_id: shard.shard_id,
        epoch: shard.epoch,
        bytes: 1 << 40,
        entries: 9,
        key: Some("m".into()),
    };
    cluster.report(vec![large]).await;
    tokio::time::sleep(Duration::from_millis(700)).await;
    assert_eq!((cluster.shards().await.len(), cluster.node.orders()), (1, 0));
}
