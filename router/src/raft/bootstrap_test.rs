//! Groups that begin, and routers that have been wiped, over real connections.

use std::time::Duration;

use tempfile::TempDir;

use super::test_member::{TestMember, confirmed_leader_of, free_address, group_of_three, until};

fn dirs() -> Vec<TempDir> {
    (0..3).map(|_| tempfile::tempdir().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn m18_a_group_begins_only_once_every_configured_router_is_there() {
    let dirs = dirs();
    let configured: Vec<_> = (0..3).map(|_| free_address()).collect();
    let mut members = Vec::new();
    for at in 0..2 {
        members.push(TestMember::start(dirs[at].path(), &configured[at]).await);
    }
    let mut entering: Vec<_> = members.iter().map(|member| member.enter(&configured)).collect();
    let waits = |at: usize| members[at].node.waits_for().unwrap_or_default();
    until("it says for whom it waits", || waits(0).contains(&configured[2])).await;
    tokio::time::sleep(Duration::from_millis(700)).await;
    assert!(members.iter().all(|member| member.node.members().is_empty()));

    let last = TestMember::start(dirs[2].path(), &configured[2]).await;
    entering.push(last.enter(&configured));
    for enters in entering {
        enters.await.unwrap().unwrap();
    }
    members.push(last);
    for member in &members {
        assert_eq!(member.node.members().len(), 3);
        let grpc = member.node.members().into_iter().map(|member| member.address.grpc);
        assert!(grpc.into_iter().all(|address| address.starts_with("grpc-of-")));
    }
    for member in members {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn m18_a_first_router_that_was_wiped_makes_no_second_cluster() {
    let (dirs, mut members) = group_of_three().await;
    let configured: Vec<_> = members.iter().map(|member| member.address.raft.clone()).collect();
    let first_id = members[0].node.id();
    for member in members.drain(..) {
        member.stop().await;
    }

    // The others are out of reach.
    let wiped = tempfile::tempdir().unwrap();
    let first = TestMember::start(wiped.path(), &configured[0]).await;
    assert_ne!(first.node.id(), first_id, "an id is never used again");
    let entering = first.enter(&configured);
    let waits = || first.node.waits_for().unwrap_or_default();
    until("it waits for them", || waits().contains("does not answer")).await;
    tokio::time::sleep(Duration::from_millis(700)).await;
    assert!(first.node.members().is_empty() && !entering.is_finished());

    // They are back, and go on without it.
    let mut others = Vec::new();
    for at in 1..3 {
        others.push(TestMember::start(dirs[at].path(), &configured[at]).await);
    }
    for other in &others {
        other.enter(&configured).await.unwrap().unwrap();
    }
    confirmed_leader_of(&others).await;
    until("it says what to do", || waits().contains("vmemkv router add")).await;
    tokio::time::sleep(Duration::from_millis(700)).await;
    assert!(first.node.members().is_empty() && !entering.is_finished());
    assert!(others.iter().all(|other| other.node.members().len() == 3));
    entering.abort();
    for member in others.into_iter().chain([first]) {
        member.stop().await;
    }
}
