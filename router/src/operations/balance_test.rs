//! Where a cluster comes to rest, and that it does.

use super::*;
use crate::operations::cluster_test::cluster_of;

const MIB: u64 = 1 << 20;
/// What a key takes of an index.
const KEY_BYTES: u64 = 25;

/// Shards 10 and up, each with its owner; nodes 1 to `nodes`.
fn state(nodes: u64, owners: &[u64]) -> ClusterState {
    let start = |at: usize| if at == 0 { String::new() } else { format!("{at:04}") };
    cluster_of(nodes, owners.iter().enumerate().map(|(at, owner)| (start(at), *owner)))
}

fn takers(capacities: &[u64]) -> Vec<Taker> {
    let taker = |(at, capacity): (usize, &u64)| Taker {
        node_id: at as u64 + 1,
        healthy: true,
        used_bytes: 0,
        capacity_bytes: capacity * MIB,
        ..Taker::default()
    };
    capacities.iter().enumerate().map(taker).collect()
}

fn load(mib: u64) -> Load {
    Load { keys: mib, live_bytes: mib * MIB, requests_per_second: 0.0 }
}

fn make(state: &mut ClusterState, Leaves { shard_id, node_id, .. }: Leaves) {
    let shard = Shard::clone(state.shards.get(shard_id).unwrap());
    assert_ne!(shard.owner, node_id);
    let moved = Shard { owner: node_id, replicas: vec![node_id], epoch: shard.epoch + 1, ..shard };
    state.shards.replace(&[shard_id], vec![moved]).unwrap();
}

/// Moves what is chosen until nothing is; how many moves that took.
fn settle(state: &mut ClusterState, takers: &[Taker], load: impl Fn(u64) -> Load) -> usize {
    let mut takers = takers.to_vec();
    let mut balance = Balance::default();
    let mut now = Duration::ZERO;
    let mut moves = 0;
    let mut quiet = 0;
    while quiet < 2 {
        for taker in &mut takers {
            let loads = || state.shards.of_owner(taker.node_id).map(&load);
            taker.used_bytes = loads().map(|load| load.live_bytes).sum();
            taker.index_bytes = loads().map(|load| load.keys * KEY_BYTES).sum();
        }
        let chosen = balance.choose(state, &takers, &load, now);
        quiet = if chosen.is_empty() { quiet + 1 } else { 0 };
        moves += chosen.len();
        for leaves in chosen {
            make(state, leaves);
        }
        assert!(moves < 1000, "it does not come to rest");
        now += REST + LOOK_EVERY;
    }
    moves
}

fn counts(state: &ClusterState, nodes: u64) -> Vec<usize> {
    (1..=nodes).map(|node_id| state.shards.count_of_owner(node_id)).collect()
}

#[test]
fn a_new_server_gets_its_part() {
    let mut cluster = state(2, &[1; 8]);
    assert_eq!(settle(&mut cluster, &takers(&[0, 0]), |_| Load::default()), 4);
    assert_eq!(counts(&cluster, 2), [4, 4]);
    // The only shard is as good here as there.
    assert_eq!(settle(&mut state(2, &[1]), &takers(&[0, 0]), |_| load(5000)), 0);
    // Three times the disk, three times the part.
    let mut cluster = state(2, &[1; 8]);
    settle(&mut cluster, &takers(&[1000, 3000]), |_| load(10));
    assert_eq!(counts(&cluster, 2), [2, 6]);
}

#[test]
fn disks_that_are_almost_equal_count_as_equal() {
    for disks in [[10_000, 9_990], [9_990, 10_000], [10_000, 9_700]] {
        for shards in [2, 6] {
            let mut cluster = state(2, &vec![1; shards]);
            assert_eq!(settle(&mut cluster, &takers(&disks), |_| load(1)), shards / 2, "{disks:?}");
            assert_eq!(counts(&cluster, 2), [shards / 2; 2], "{disks:?}");
        }
    }
}

#[test]
fn bytes_and_requests_count() {
    // One large shard, and seven small ones.
    let mut cluster = state(2, &[1; 8]);
    settle(&mut cluster, &takers(&[0, 0]), |id| load(if id == 10 { 700 } else { 100 }));
    let with_large = cluster.shards.get(10).unwrap().owner;
    assert!(cluster.shards.count_of_owner(with_large) <= 3, "{:?}", counts(&cluster, 2));
    // A server with two hot shards gives its cold one away.
    let mut cluster = state(2, &[1, 1, 1, 2, 2, 2]);
    let hot =
        |id: u64| Load { requests_per_second: if id < 12 { 9000.0 } else { 10.0 }, ..load(50) };
    assert_eq!(settle(&mut cluster, &takers(&[0, 0]), hot), 1);
    assert_eq!(counts(&cluster, 2), [2, 4]);
}

#[test]
fn an_empty_server_gets_from_those_that_can_give() {
    // The fullest has one shard, which is too large to move; the last server is full and takes nothing.
    let mut cluster = state(4, &[1, 2, 2, 2, 2, 2, 2, 4, 4, 4, 4]);
    let mut takers = takers(&[0; 4]);
    takers[3].healthy = false;
    settle(&mut cluster, &takers, |id| load(if id == 10 { 1000 } else { 100 }));
    let counts = counts(&cluster, 4);
    assert!(counts[0] == 1 && counts[2] >= 3 && counts[3] < 4, "{counts:?}");
}

#[test]
fn any_cluster_comes_to_rest_and_is_even_then() {
    for seed in 0..200_u64 {
        let mut random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut next = |below: u64| {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            random % below
        };
        let nodes = 2 + next(6);
        let owners: Vec<u64> = (0..40 + next(60)).map(|_| 1 + next(nodes)).collect();
        let mib: Vec<u64> = owners.iter().map(|_| 20 + next(45)).collect();
        let mut cluster = state(nodes, &owners);
        let takers = takers(&vec![0; nodes as usize]);
        settle(&mut cluster, &takers, |id| load(mib[id as usize - 10]));
        let sum = |node_id| cluster.shards.of_owner(node_id).map(|id| mib[id as usize - 10]).sum();
        let bytes: Vec<u64> = (1..=nodes).map(sum).collect();
        let (least, most) = (*bytes.iter().min().unwrap(), *bytes.iter().max().unwrap());
        let mean = bytes.iter().sum::<u64>() / nodes;
        assert!(most - least <= mean / 2, "seed {seed}: {bytes:?}");
    }
}

#[test]
fn nothing_moves_while_a_server_is_drained_or_busy_or_too_early() {
    let (mut cluster, two) = (state(2, &[1; 8]), takers(&[0, 0]));
    let mut balance = Balance::default();
    let choose = |balance: &mut Balance, cluster: &mut ClusterState, now| {
        let chosen = balance.choose(cluster, &two, |_| Load::default(), Duration::from_secs(now));
        for leaves in &chosen {
            make(cluster, *leaves);
        }
        chosen.len()
    };
    assert_eq!(choose(&mut balance, &mut cluster, 0), 1);
    assert_eq!(choose(&mut balance, &mut cluster, 1), 0);
    assert_eq!(choose(&mut balance, &mut cluster, 10), 1);
    let leaving = Node::clone(cluster.nodes.get(2).unwrap());
    let first = Node::clone(cluster.nodes.get(1).unwrap());
    cluster.nodes.put(Node { state: NodeState::Draining, ..first.clone() });
    assert_eq!(choose(&mut balance, &mut cluster, 20), 0);
    cluster.nodes.put(first);
    cluster.nodes.put(Node { state: NodeState::Removed, ..leaving });
    assert_eq!(choose(&mut balance, &mut cluster, 30), 0);
}

#[test]
fn a_hot_shard_does_not_fill_the_disk_of_another_server() {
    let hot = |id| Load { requests_per_second: if id == 10 { 1000.0 } else { 0.0 }, ..load(10) };
    // Disks that are 78 % full, and 63.
    for (disk_mib, expected) in [(1280, [100, 100]), (1590, [89, 111])] {
        let mut cluster = state(2, &[[1; 100], [2; 100]].concat());
        settle(&mut cluster, &takers(&[disk_mib; 2]), hot);
        assert_eq!(counts(&cluster, 2), expected);
    }
    // Who is fuller still is relieved all the same.
    let mut cluster = state(2, &[&[1; 96][..], &[2; 72]].concat());
    assert!(settle(&mut cluster, &takers(&[1000; 2]), |_| load(10)) > 0);
}

#[test]
fn a_server_with_little_memory_gets_what_fits() {
    let (mut cluster, mut takers) = (state(2, &[1; 40]), takers(&[1000; 2]));
    takers[1].index_budget_bytes = 105 * KEY_BYTES;
    settle(&mut cluster, &takers, |_| load(10));
    assert_eq!(counts(&cluster, 2), [33, 7]);
}

#[test]
fn a_target_that_takes_nothing_keeps_nothing_from_others() {
    let (mut cluster, mut balance) = (state(3, &[1; 60]), Balance::default());
    for look in 0..40 {
        let chosen =
            balance.choose(&cluster, &takers(&[0; 3]), |_| load(10), 2 * look * LOOK_EVERY);
        for leaves in chosen.into_iter().filter(|leaves| leaves.node_id != 2) {
            make(&mut cluster, leaves);
        }
    }
    assert!(counts(&cluster, 3)[2] >= 20, "{:?}", counts(&cluster, 3));
}

#[test]
fn a_load_that_comes_and_goes_moves_nothing_and_one_that_stays_does() {
    let (mut cluster, mut balance) = (state(2, &[[1; 10], [2; 10]].concat()), Balance::default());
    // How many shards move in these minutes; in each one shard is hot.
    let mut moves = |minutes: std::ops::Range<u64>, hot: fn(u64) -> u64| {
        let mut count = 0;
        for second in minutes.start * 60..minutes.end * 60 {
            let rate = |id| if id == hot(second / 60) { 50_000.0 } else { 0.0 };
            let loads = |id| Load { requests_per_second: rate(id), ..load(50) };
            let now = Duration::from_secs(second);
            for leaves in balance.choose(&cluster, &takers(&[0; 2]), loads, now) {
                make(&mut cluster, leaves);
                count += 1;
            }
        }
        count
    };
    let in_turns = |minute| if minute % 4 < 2 { 10 } else { 20 };
    // It has to see some turns to know them.
    moves(0..20, in_turns);
    assert_eq!(moves(20..140, in_turns), 0);
    assert!(moves(140..155, |_| 10) > 0);
}
