//! Routers that are added to a group and removed from it, over real connections.

use std::time::Duration;

use openraft::raft::{VoteRequest, VoteResponse};
use tempfile::TempDir;
use vmemkv_proto::{ApiError, ErrorKind};

use super::RouterAddress;
use super::test_member::{
    PATIENCE, TestMember, confirmed_leader_of, group_of_three, leader_of, until,
};
use super::types::Vote;

async fn add(leader: &TestMember, raft: &str) -> Result<u64, ApiError> {
    let address = RouterAddress { raft: raft.to_owned(), ..RouterAddress::default() };
    leader.node.add_member(address).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_router_is_replaced_by_adding_first_and_removing_after() {
    let (dirs, mut members) = group_of_three().await;
    let configured: Vec<_> = members.iter().map(|member| member.address.raft.clone()).collect();
    let leader = leader_of(&members).await;
    members.swap(0, leader);
    assert!(members[0].register(1).await);
    let lost = members.pop().unwrap();
    let lost_id = lost.node.id();
    lost.stop().await;

    // A new store, that knows the group by its configuration.
    let dir = TempDir::new().unwrap();
    let new = TestMember::start(dir.path(), "127.0.0.1:0").await;
    let entering = new.enter(&configured);
    let new_id = add(&members[0], &new.address.raft).await.unwrap();
    assert_eq!(new_id, new.node.id());
    assert_eq!(add(&members[0], &new.address.raft).await.unwrap(), new_id, "again: no change");
    entering.await.unwrap().unwrap();
    new.knows(1).await;
    let known = members[0].node.members();
    let known = known.iter().find(|member| member.id == new_id).unwrap();
    assert!(known.voter && known.address == new.address, "{known:?}");
    let refused = members[0].node.remove_member(members[0].node.id()).await.unwrap_err();
    assert!(refused.to_string().contains("only 2 others of the 4"), "{refused}");
    members[0].node.remove_member(lost_id).await.unwrap();
    let gone = members[0].node.remove_member(lost_id).await.unwrap_err();
    assert_eq!(gone.kind, ErrorKind::NotFound, "{gone}");

    // The new one carries the group together with one old one.
    members.remove(0).stop().await;
    members.push(new);
    let leader = confirmed_leader_of(&members).await;
    assert!(members[leader].register(2).await);
    for member in members {
        member.knows(2).await;
        member.stop().await;
    }
    drop(dirs);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_router_finds_out_and_is_not_added_again() {
    let (dirs, mut members) = group_of_three().await;
    let leader = leader_of(&members).await;
    members.swap(0, leader);
    let removed = members.pop().unwrap();
    let id = removed.node.id();
    members[0].node.remove_member(id).await.unwrap();
    assert_eq!(members[0].node.members().len(), 2);
    // What the router's keeper does once no leader calls it.
    let found = async {
        while !removed.node.is_left_alone() || !removed.node.is_removed().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, found).await.unwrap();
    removed.node.set_removed();
    assert!(removed.node.fatal().unwrap().contains("has been removed"));
    for member in &members {
        assert!(!member.node.is_left_alone() && !member.node.is_removed().await);
    }
    let error = add(&members[0], &removed.address.raft).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::FailedPrecondition, "{error}");
    assert!(error.to_string().contains("empty data directory"), "{error}");

    removed.stop().await;
    for member in members {
        member.stop().await;
    }
    drop(dirs);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_removes_itself_and_the_others_go_on() {
    let (dirs, mut members) = group_of_three().await;
    let leader = members.remove(leader_of(&members).await);
    let id = leader.node.id();
    leader.node.remove_member(id).await.unwrap();
    until("it leads no longer", || !leader.node.leads()).await;
    let next = confirmed_leader_of(&members).await;
    until("it is no member", || members[next].node.members().len() == 2).await;
    let found = async {
        while !leader.node.is_removed().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, found).await.unwrap();
    let last = members[next].node.members().iter().filter(|member| member.voter).count();
    assert_eq!(last, 2);
    for member in members.into_iter().chain([leader]) {
        member.stop().await;
    }
    drop(dirs);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_of_two_that_fails_while_it_removes_itself_lets_the_other_lead() {
    for restarts in [false, true] {
        let (mut dirs, mut members) = group_of_three().await;
        let at = leader_of(&members).await;
        let (mut leaver, dir) = (members.remove(at), dirs.remove(at));
        let (heir, third) = (members.remove(0), members.remove(0));
        leaver.node.remove_member(third.node.id()).await.unwrap();
        third.stop().await;
        assert!(leaver.register(1).await);

        let (node, id, term) = (leaver.node.clone(), leaver.node.id(), leaver.node.term());
        heir.ways.cut_before_it_votes_alone(heir.node.id());
        let removal = tokio::spawn(async move { node.remove_member(id).await });
        until("the other stands", || heir.ways.is_cut() && heir.node.term() > term).await;
        if restarts {
            let listen = leaver.address.raft.clone();
            leaver.stop().await;
            leaver = TestMember::start(dir.path(), &listen).await;
        }
        heir.ways.mend();

        until("the other leads", || heir.node.leads()).await;
        assert!(heir.register(2).await);
        heir.knows(1).await;
        assert_eq!(removal.await.unwrap().unwrap_err().kind, ErrorKind::Unavailable);
        heir.node.remove_member(id).await.unwrap();
        leaver.stop().await;
        assert!(heir.register(3).await);
        heir.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_several_voters_gets_no_vote_with_a_shorter_log() {
    let (_dirs, mut members) = group_of_three().await;
    let follower = members.remove((leader_of(&members).await + 1) % 3);
    let (node, candidate) = (&follower.node, members[0].node.id());
    let term = node.term();
    for member in members {
        member.stop().await;
    }
    until("its leader's lease has ended", || node.term() > term).await;
    let ask = async |last_log_id| {
        let request = VoteRequest::new(Vote::new(term + 1_000, candidate), last_log_id);
        let answer = node.vote(&serde_json::to_vec(&request).unwrap()).await.unwrap();
        serde_json::from_slice::<Result<VoteResponse<u64>, ()>>(&answer).unwrap().unwrap()
    };
    let refusal = ask(None).await;
    assert!(!refusal.vote_granted);
    assert!(ask(refusal.last_log_id).await.vote_granted);
    follower.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_leave_no_quorum_is_refused() {
    let (dirs, mut members) = group_of_three().await;
    let leader = leader_of(&members).await;
    members.swap(0, leader);
    let lost = members.pop().unwrap();
    let lost_id = lost.node.id();
    lost.stop().await;
    // Of the two that would be left one is gone.
    let there = members[1].node.id();
    let error = members[0].node.remove_member(there).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::FailedPrecondition, "{error}");
    assert!(error.to_string().contains("no quorum") && error.not_applied, "{error}");
    members[0].node.remove_member(lost_id).await.unwrap();
    members[0].node.remove_member(there).await.unwrap();
    let own = members[0].node.id();
    let error = members[0].node.remove_member(own).await.unwrap_err();
    assert!(error.to_string().contains("the last one"), "{error}");
    let error = add(&members[0], "127.0.0.1:1").await.unwrap_err();
    assert!(error.kind == ErrorKind::Unavailable && error.not_applied, "{error}");
    for member in members {
        member.stop().await;
    }
    drop(dirs);
}
