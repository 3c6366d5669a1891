//! Which neighbours are merged, and which are left alone.

use super::*;
use crate::operations::by_size::Chosen;
use crate::operations::cluster_test::{begin_split, cluster_of};

const S: Duration = Duration::from_secs(1);
const SMALLNESS: Smallness = Smallness { bytes: 1 << 20, requests_per_second: 100.0 };

fn takers(nodes: &[u64]) -> Vec<Taker> {
    let taker = |node_id: &u64| Taker {
        node_id: *node_id,
        healthy: true,
        used_bytes: 0,
        capacity_bytes: 1 << 40,
        ..Taker::default()
    };
    nodes.iter().map(taker).collect()
}

/// Shards 10 and up of two nodes.
fn shards(owners: &[u64]) -> ClusterState {
    let start = |at: usize| if at == 0 { String::new() } else { format!("{at:04}") };
    cluster_of(2, owners.iter().enumerate().map(|(at, owner)| (start(at), *owner)))
}

fn of(live_bytes: u64) -> Option<Load> {
    Some(Load { live_bytes, ..Load::default() })
}

/// What is chosen within so many seconds, with the second.
fn during(
    policy: &mut TooSmall,
    state: &ClusterState,
    load: impl Fn(u64) -> Option<Load>,
    seconds: std::ops::Range<u32>,
) -> Vec<(u32, Pair)> {
    let takers = takers(&[1, 2]);
    let look = |second| {
        let chosen = policy.choose(state, &takers, &load, S * second);
        chosen.into_iter().map(move |pair| (second, pair))
    };
    seconds.flat_map(look).collect()
}

#[test]
fn neighbours_that_stay_small_are_merged_two_of_a_node_at_a_time() {
    let (mut policy, state) = (TooSmall::new(SMALLNESS), shards(&[1, 1, 1, 2, 2]));
    let chosen = during(&mut policy, &state, |_| of(1000), 0..3700);
    let pairs: Vec<Pair> = chosen.iter().map(|(_, pair)| *pair).collect();
    assert_eq!(pairs[..2], [(10, 11), (13, 14)], "{chosen:?}");
    assert!(chosen.iter().all(|(second, _)| *second >= 3600), "{chosen:?}");
    let again = pairs.iter().filter(|pair| **pair == (10, 11)).count();
    assert_eq!(again, 1, "a merge that did not begin is left alone");
}

#[test]
fn neighbours_on_two_nodes_are_merged_too() {
    let (mut policy, state) = (TooSmall::new(SMALLNESS), shards(&[1, 2]));
    let chosen = during(&mut policy, &state, |_| of(0), 0..3700);
    assert_eq!(chosen.len(), 1);
    assert_eq!(chosen[0].1, (10, 11));
}

#[test]
fn what_is_large_or_busy_or_unknown_stays() {
    let state = shards(&[1, 1]);
    let large = |shard| of(if shard == 10 { 1 << 20 } else { 0 });
    let busy = |_| Some(Load { requests_per_second: 50.0, ..Load::default() });
    let many = |_| Some(Load { keys: 2048, ..Load::default() });
    let unknown = |shard| of(0).filter(|_| shard == 10);
    let cases: [&dyn Fn(u64) -> Option<Load>; 4] = [&large, &busy, &many, &unknown];
    for (case, load) in cases.iter().enumerate() {
        let chosen = during(&mut TooSmall::new(SMALLNESS), &state, load, 0..8000);
        assert_eq!(chosen, [], "{case}");
    }
    let never = Smallness { bytes: 0, ..SMALLNESS };
    assert_eq!(during(&mut TooSmall::new(never), &state, |_| of(0), 0..8000), []);
}

#[test]
fn a_shard_that_was_filled_meanwhile_begins_anew() {
    let (mut policy, state) = (TooSmall::new(SMALLNESS), shards(&[1, 1]));
    assert_eq!(during(&mut policy, &state, |_| of(0), 0..3000), []);
    assert_eq!(during(&mut policy, &state, |_| of(1 << 20), 3000..3100), []);
    assert_eq!(during(&mut policy, &state, |_| of(0), 3100..6690), []);
    assert_eq!(during(&mut policy, &state, |_| of(0), 6690..6800).len(), 1);
}

#[test]
fn nothing_begins_on_a_node_that_is_occupied_or_silent() {
    let (mut policy, mut state) = (TooSmall::new(SMALLNESS), shards(&[1, 1, 1]));
    let load = |shard| of(if shard == 12 { 1 << 20 } else { 0 });
    assert_eq!(during(&mut policy, &state, load, 0..3590), []);
    assert_eq!(policy.choose(&state, &takers(&[2]), load, S * 3700), [], "node 1 is silent");
    begin_split(&mut state, &Chosen { shard_id: 12, epoch: 1, key: "0003".into() });
    assert_eq!(during(&mut policy, &state, load, 3710..3800), [], "it splits another shard");
}
