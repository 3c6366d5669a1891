//! What leaves a node that is drained, and where it goes.

use super::*;
use crate::operations::cluster_test::{begun, cluster_of, run};
use crate::state::{Action, BeginMove, Operation, Outcome};

const S: Duration = Duration::from_secs(1);
const MIB: u64 = 1 << 20;

/// Node 1 owns shards 10 to 19, nodes 2 and 3 nothing.
fn state() -> ClusterState {
    cluster_of(3, ["", "1", "2", "3", "4", "5", "6", "7", "8", "9"].map(|start| (start, 1)))
}

fn draining() -> ClusterState {
    let mut state = state();
    assert!(matches!(run(&mut state, Action::DrainNode { node_id: 1 }), Outcome::Done { .. }));
    state
}

fn taker(node_id: u64, used_mib: u64) -> Taker {
    Taker {
        node_id,
        healthy: true,
        used_bytes: used_mib * MIB,
        capacity_bytes: 1000 * MIB,
        ..Taker::default()
    }
}

/// Node 1 is heard, and full.
fn choose(
    drains: &mut Drains,
    state: &ClusterState,
    takers: &[Taker],
    now: Duration,
) -> Vec<Leaves> {
    let heard = [&[Taker { healthy: false, ..taker(1, 0) }], takers].concat();
    drains.choose(state, &heard, |_| 10 * MIB, now)
}

fn begin(state: &mut ClusterState, leaves: Leaves) -> u64 {
    let Leaves { shard_id, epoch, node_id } = leaves;
    begun(state, Action::BeginMove(BeginMove { shard_id, epoch, node_id, started_unix_ms: 0 }))
}

#[test]
fn nothing_leaves_a_node_that_stays() {
    assert_eq!(choose(&mut Drains::default(), &state(), &[taker(2, 0)], S), []);
}

#[test]
fn some_leave_at_a_time_for_the_least_full() {
    let (mut drains, state) = (Drains::default(), draining());
    // What is on its way counts: the fuller node gets the third.
    let chosen = choose(&mut drains, &state, &[taker(2, 115), taker(3, 100)], S);
    let targets: Vec<_> = chosen.iter().map(|leaves| leaves.node_id).collect();
    assert_eq!(targets, [3, 3, 2, 3]);
    let ids: Vec<_> = chosen.iter().map(|leaves| leaves.shard_id).collect();
    assert_eq!(ids, [10, 11, 12, 13]);
    // Of a large disk a smaller part is used.
    let large = Taker { capacity_bytes: 10_000 * MIB, ..taker(2, 500) };
    let chosen = choose(&mut drains, &state, &[large, taker(3, 100)], S);
    assert!(chosen.iter().all(|leaves| leaves.node_id == 2), "{chosen:?}");
}

#[test]
fn nobody_gets_what_it_has_or_cannot_take() {
    let (mut drains, mut state) = (Drains::default(), draining());
    assert_eq!(choose(&mut drains, &state, &[], S), []);
    assert_eq!(choose(&mut drains, &state, &[Taker { healthy: false, ..taker(2, 0) }], S), []);
    assert_eq!(drains.hindrance(1), Some("no other node is up and healthy"));
    // One that is silent gives nothing.
    assert_eq!(drains.choose(&state, &[taker(2, 0)], |_| 1, S), []);
    run(&mut state, Action::DrainNode { node_id: 2 });
    assert_eq!(choose(&mut drains, &state, &[taker(2, 0)], S), []);
    // Another one that leaves too is the emptiest, and no reason to wait.
    assert_eq!(choose(&mut drains, &state, &[taker(2, 0), taker(3, 9)], S)[0].node_id, 3);
}

#[test]
fn what_moves_takes_a_place_and_what_has_failed_rests() {
    let (mut drains, mut state) = (Drains::default(), draining());
    let takers = [taker(2, 0)];
    let chosen = choose(&mut drains, &state, &takers, S);
    let operations: Vec<_> = chosen.iter().map(|leaves| begin(&mut state, *leaves)).collect();
    chosen.iter().zip(&operations).for_each(|(leaves, id)| drains.begun(*leaves, Ok(*id)));
    assert_eq!(choose(&mut drains, &state, &takers, S), []);

    run(&mut state, Action::CancelMove { operation_id: operations[1] });
    let next = choose(&mut drains, &state, &takers, S);
    assert_eq!(next, [Leaves { shard_id: 14, epoch: 1, node_id: 2 }]);
    drains.begun(next[0], Err("no answer".into()));
    // Shard 11 has failed, and 14 could not begin.
    assert_eq!(choose(&mut drains, &state, &takers, S)[0].shard_id, 15);
    assert_eq!(choose(&mut drains, &state, &takers, S + REST)[0].shard_id, 11);
    // Somebody else may do better, for a while.
    let both = [taker(2, 0), taker(3, 500)];
    assert_eq!(choose(&mut drains, &state, &both, S + REST)[0].node_id, 3);
    assert_eq!(choose(&mut drains, &state, &both, S + AVOID)[0].node_id, 2);
}

#[test]
fn who_is_short_of_memory_is_the_last_choice() {
    let short = Taker { index_bytes: 8, index_budget_bytes: 10, ..taker(2, 0) };
    let first = |takers| choose(&mut Drains::default(), &draining(), takers, S)[0].node_id;
    let both = [short, taker(3, 500)];
    assert_eq!((first(&both[..]), first(&both[..1])), (3, 2));
}

#[test]
fn a_stuck_drain_says_why_and_tries_one_shard_after_the_other_until_one_leaves() {
    let (mut drains, mut state, takers) = (Drains::default(), draining(), [taker(2, 0)]);
    let mut tried = Vec::new();
    for second in 0..45 {
        for leaves in choose(&mut drains, &state, &takers, second * S) {
            drains.begun(leaves, Err("no room".into()));
            tried.push(leaves.shard_id);
        }
    }
    assert_eq!(tried, [10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 10, 11, 12, 13, 14]);
    assert_eq!(drains.hindrance(1), Some("no room"));

    let leaves = choose(&mut drains, &state, &takers, 50 * S)[0];
    let id = begin(&mut state, leaves);
    drains.begun(leaves, Ok(id));
    let operation = Operation::clone(state.operations.get(id).unwrap());
    state.operations.put(Operation { phase: Phase::Done, ..operation });
    assert_eq!(choose(&mut drains, &state, &takers, 50 * S).len(), AT_ONCE);
    assert_eq!(drains.hindrance(1), None);
}
