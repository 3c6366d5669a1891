//! Three members over real connections: what is here for one router carries several.

use std::collections::BTreeSet;
use std::time::Duration;

use tempfile::TempDir;

use super::test_member::{
    PATIENCE, TestMember, confirmed_leader_of, free_address, group_of_three, leader_of,
};
use crate::state::{Action, Command, Outcome, Registration};

#[tokio::test(flavor = "multi_thread")]
async fn a_group_of_three_survives_its_leader_and_takes_it_back() {
    let dirs: Vec<TempDir> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let mut members = Vec::new();
    for dir in &dirs {
        members.push(TestMember::start(dir.path(), &free_address()).await);
    }
    let first = &members[0];
    first.enter(&[]).await.unwrap().unwrap();
    let create = Action::CreateCluster { cluster_id: 7, lease_ms: 1_000, boundaries: Vec::new() };
    first.node.propose(create, PATIENCE).await.unwrap();
    assert!(first.register(1).await);

    // The others can only get a snapshot: the log does not reach back.
    first.cut_log().await;
    let raft = first.node.raft();
    for member in &members[1..] {
        raft.add_learner(member.node.id(), member.address.clone(), true).await.unwrap();
    }
    let ids: BTreeSet<u64> = members.iter().map(|member| member.node.id()).collect();
    raft.change_membership(ids, false).await.unwrap();
    for member in &members {
        member.knows(1).await;
        assert_eq!(member.node.state().read(|state| state.cluster.cluster_id), 7);
    }
    assert!(first.register(2).await);
    members[1].knows(2).await;
    assert!(!members[1].register(9).await, "a follower has answered for the group");
    members[1].node.linearizable(PATIENCE).await.unwrap_err();
    // But it can know all that was committed before it was asked.
    for node_id in 20..50 {
        assert!(first.register(node_id).await);
        for member in &members[1..] {
            member.node.caught_up(PATIENCE).await.unwrap();
            assert!(member.node.state().read(|state| state.nodes.get(node_id).is_some()));
        }
    }

    // The leader goes; the others go on.
    let listen = first.address.raft.clone();
    members.remove(0).stop().await;
    let elect = async {
        loop {
            for member in &members {
                if member.node.leads() && member.register(3).await {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, elect).await.unwrap();

    // It comes back under its id, and learns what it has missed.
    let back = TestMember::start(dirs[0].path(), &listen).await;
    back.knows(3).await;

    members.push(back);

    // Field fault 33: a leader without a quorum answers nothing.
    let leader = leader_of(&members).await;
    let leader = members.remove(leader);
    for member in members {
        member.stop().await;
    }
    let begun = std::time::Instant::now();
    leader.node.linearizable(Duration::from_millis(500)).await.unwrap_err();
    leader.node.caught_up(Duration::from_millis(500)).await.unwrap_err();
    assert!(begun.elapsed() < Duration::from_secs(5));
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_that_comes_again_under_another_leader_is_answered_and_not_done() {
    let (dirs, mut members) = group_of_three().await;
    let leader = members.remove(leader_of(&members).await);
    let registration = Registration {
        node_id: 1,
        nonce: 1,
        boot_number: 1,
        address: "a:1".to_owned(),
        ..Registration::default()
    };
    let action = Action::RegisterNode(registration);
    let command = Command { client: 77, serial: 5, ack_below: 1, action };
    let first = leader.node.raft().client_write(command.clone()).await.unwrap().data;
    assert!(matches!(first, Outcome::Registered { .. }), "{first:?}");
    leader.stop().await;

    let leader = &members[confirmed_leader_of(&members).await];
    let commands = || leader.node.state().read(|state| state.cluster.commands);
    let before = commands();
    let again = leader.node.raft().client_write(command.clone()).await.unwrap().data;
    assert_eq!((again, commands()), (first, before));
    let next = Command { serial: 6, ..command };
    leader.node.raft().client_write(next).await.unwrap();
    assert_eq!(commands(), before + 1, "another serial is another command");
    for member in members {
        member.stop().await;
    }
    drop(dirs);
}
