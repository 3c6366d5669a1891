//! Which loads split a shard, and which do not.

use super::*;
use crate::operations::cluster_test::{begin_split, run, three_shards};
use crate::state::{Action, Node};

const S: Duration = Duration::from_secs(1);
const LIMIT: LoadLimit = LoadLimit { requests_per_second: 1000, lasts: Duration::from_secs(30) };

fn takers(healthy: &[u64]) -> Vec<Taker> {
    let taker = |node_id: &u64| Taker {
        node_id: *node_id,
        healthy: true,
        used_bytes: 0,
        capacity_bytes: 0,
        ..Taker::default()
    };
    healthy.iter().map(taker).collect()
}

fn busy(shard_id: u64, requests_per_second: f64, key: &'static str) -> Busy {
    let key = Some(Bytes::from(key)).filter(|key| !key.is_empty());
    Busy { shard_id, requests_per_second, key }
}

/// The policy with a clock and a cluster of its own.
struct Watch {
    policy: ByLoad,
    state: ClusterState,
    takers: Vec<Taker>,
    now: Duration,
}

impl Watch {
    fn new() -> Self {
        let (policy, takers) = (ByLoad::new(LIMIT), takers(&[1, 2]));
        Self { policy, state: three_shards(), takers, now: S }
    }

    /// What is chosen while these loads last for some seconds, with the second.
    fn during(&mut self, seconds: u64, loads: &[Busy]) -> Vec<(u64, u64)> {
        let mut all = Vec::new();
        for second in 1..=seconds {
            self.now += S;
            let reported = |above: f64| {
                loads.iter().filter(|one| one.requests_per_second >= above).cloned().collect()
            };
            let Self { policy, state, takers, now } = self;
            let chosen = policy.choose(state, takers, reported, *now);
            all.extend(chosen.into_iter().map(|chosen| (second, chosen.shard_id)));
        }
        all
    }
}

#[test]
fn a_load_that_lasts_splits_the_shard_where_it_is_balanced() {
    let mut watch = Watch::new();
    assert_eq!(watch.during(30, &[busy(12, 5000.0, "x")]), []);
    let reported = |_| vec![busy(12, 5000.0, "x")];
    watch.now += 5 * S;
    let chosen = watch.policy.choose(&watch.state, &watch.takers, reported, watch.now);
    assert_eq!(chosen, [Chosen { shard_id: 12, epoch: 1, key: "x".into() }]);
}

#[test]
fn a_peak_splits_nothing_and_a_dip_does_not_matter() {
    let mut watch = Watch::new();
    let (high, dip, low) = (busy(12, 1000.0, "x"), busy(12, 760.0, "x"), busy(12, 740.0, "x"));
    for _ in 0..10 {
        assert_eq!(watch.during(25, std::slice::from_ref(&high)), []);
        assert_eq!(watch.during(5, std::slice::from_ref(&low)), []);
    }
    // A load that was never above the limit is none, however close to it.
    assert_eq!(watch.during(100, &[busy(12, 999.0, "x")]), []);
    assert_eq!(watch.during(20, &[high]), []);
    assert_eq!(watch.during(20, &[dip]).len(), 1);
}

#[test]
fn without_another_server_nothing_is_split() {
    let loads = [busy(12, 5000.0, "x")];
    let mut watch = Watch::new();
    for alone in [takers(&[2]), takers(&[1])] {
        watch.takers = alone;
        assert_eq!(watch.during(100, &loads), []);
    }
    watch.takers = takers(&[1, 2]);
    watch.takers[0].healthy = false;
    assert_eq!(watch.during(100, &loads), []);
    for node_state in [NodeState::Draining, NodeState::Removing, NodeState::Removed] {
        let mut watch = Watch::new();
        let node = Node { state: node_state, ..Node::clone(watch.state.nodes.get(1).unwrap()) };
        watch.state.nodes.put(node);
        assert_eq!(watch.during(100, &loads), [], "{node_state:?}");
    }
}

#[test]
fn a_load_that_no_key_balances_is_reported_and_left_alone() {
    let mut watch = Watch::new();
    assert_eq!(watch.during(20, &[busy(12, 5000.0, "")]), []);
    assert_eq!(watch.policy.note(12, watch.now), "", "it may pass");
    assert_eq!(watch.during(1000, &[busy(12, 5000.4, "")]), []);
    let note = watch.policy.note(12, watch.now);
    assert_eq!(note, "busy (5000 requests/s), and no key balances that");
    // A key that would leave a half empty is none either.
    assert_eq!(watch.during(100, &[busy(12, 5000.0, "m")]), []);
    assert_eq!(watch.during(10, &[busy(12, 5000.0, "x")]).len(), 1);
    watch.during(10, &[]);
    assert!(!watch.policy.note(12, watch.now).contains("no key"));
}

#[test]
fn a_shard_whose_split_failed_rests() {
    let mut watch = Watch::new();
    let loads = [busy(12, 5000.0, "x")];
    let chosen = watch.during(40, &loads);
    assert_eq!(chosen.len(), 1);
    assert!(watch.policy.note(12, watch.now).starts_with("busy; "));
    let chosen = watch.during(200, &loads);
    let apart: Vec<u64> = chosen.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
    assert!(!apart.is_empty() && apart.iter().all(|seconds| *seconds >= 60), "{chosen:?}");
}

#[test]
fn a_node_splits_one_shard_at_a_time_the_busiest_first() {
    let mut watch = Watch::new();
    let loads = [busy(10, 2000.0, "b"), busy(11, 3000.0, "d"), busy(12, 1500.0, "x")];
    watch.during(30, &loads);
    let ids: Vec<u64> = watch.during(5, &loads).into_iter().map(|(_, id)| id).collect();
    assert_eq!(ids, [11, 12]);
    let chosen = Chosen { shard_id: 11, epoch: 1, key: "d".into() };
    let operation_id = begin_split(&mut watch.state, &chosen);
    assert_eq!(watch.during(50, &loads), []);
    // Its halves are others, and what was reported of it counts for nothing.
    run(&mut watch.state, Action::FinishSplit { operation_id, attempt: 1 });
    let ids: Vec<u64> = watch.during(5, &loads).into_iter().map(|(_, id)| id).collect();
    assert_eq!(ids, [10]);
    let [left, _] = watch.state.operations.get(operation_id).unwrap().new_shards[..] else {
        panic!("no halves");
    };
    assert_eq!(watch.during(30, &[busy(left, 1500.0, "cc")]), []);
    assert_eq!(watch.during(10, &[busy(left, 1500.0, "cc")]).len(), 1);
}

#[test]
fn no_limit_splits_nothing() {
    let mut watch = Watch::new();
    watch.policy = ByLoad::new(LoadLimit { requests_per_second: 0, ..LIMIT });
    assert_eq!(watch.during(100, &[busy(12, 1e9, "x")]), []);
}
