//! Which shards move so that no server has much more than its part of the work.
//!
//! Invariants: the part of a server is measured by live bytes, [requests](MeanRates) and shards, and grows with its
//! capacity; a move never gives its target much more than it leaves its source ([`SLACK`]), so that nothing
//! goes to and fro while loads are steady; of a server at most one shard moves for this reason, and none while a server is
//! drained; a shard that was chosen is left alone for [`REST`], whatever became of it, and so are two servers between which
//! a move has failed; no target ends [`CROWDED`], unless its source is left fuller still. No clock of its own.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use super::drains::{CROWDED, Leaves, Taker};
use super::mean_rates::MeanRates;
use crate::monitor::Load;
use crate::state::{ClusterState, Node, NodeState, OperationKind, Shard, check_free};

/// How often it looks, and how much longer that takes for each shard: a look visits all.
const LOOK_EVERY: Duration = Duration::from_secs(5);
const LOOK_EVERY_PER_SHARD: Duration = Duration::from_micros(50);
/// How long a shard stays where it is.
const REST: Duration = Duration::from_secs(60);
/// Servers whose fullness differs by less are left alone: 1 is exactly the part that a server should have.
const UNEVEN: f64 = 0.2;
/// How much more than what makes two servers even may move: disks of the same size never differ by nothing,
/// and two shards are for two servers.
const SLACK: f64 = 0.05;
/// Below so much in all, bytes or requests are no reason to move anything.
const FEW_BYTES: u64 = 64 << 20;
const FEW_REQUESTS_PER_SECOND: f64 = 1000.0;
/// What counts for how much.
const BYTES_COUNT: f64 = 0.5;
const REQUESTS_COUNT: f64 = 0.3;
const SHARDS_COUNT: f64 = 0.2;

/// When it looks next, and what is left alone.
#[derive(Debug, Default)]
pub(super) struct Balance {
    next_look: Duration,
    rates: MeanRates,
    resting: HashMap<u64, Duration>,
    /// Moves whose end has not been seen.
    chosen: Vec<Leaves>,
    /// Source and target of moves that have failed, and until when they are not paired: either may be to blame.
    apart: HashMap<(u64, u64), Duration>,
}

/// A server with its part of everything.
struct Part {
    taker: Taker,
    /// What it has, of 1 in all.
    has: f64,
    /// What it should have, of 1 in all.
    due: f64,
    keys: u64,
}

impl Part {
    fn fullness(&self) -> f64 {
        self.has / self.due
    }

    /// Whether it has disk and memory for a shard of `source`.
    fn has_room(&self, source: &Self, shard: &Load) -> bool {
        let (to, from) = (&self.taker, &source.taker);
        let disk_bytes = shard.live_bytes as f64;
        let index_bytes = from.index_bytes as f64 * shard.keys as f64 / source.keys.max(1) as f64;
        to.disk_with(disk_bytes) <= from.disk_with(-disk_bytes).max(CROWDED)
            && to.memory_with(index_bytes) <= from.memory_with(-index_bytes).max(CROWDED)
    }
}

/// A shard with its part of everything.
struct Weighed<'a> {
    shard: &'a Shard,
    load: Load,
    weight: f64,
}

/// The shards of each server.
type Owned<'a> = HashMap<u64, Vec<Weighed<'a>>>;

/// What everything in all comes to, to weigh a shard by.
struct Scale {
    bytes: f64,
    requests: f64,
    shards: f64,
}

impl Scale {
    fn new(loads: &[(&Shard, Load)]) -> Self {
        let bytes: u64 = loads.iter().map(|(_, load)| load.live_bytes).sum();
        let requests: f64 = loads.iter().map(|(_, load)| load.requests_per_second).sum();
        let bytes_count = if bytes >= FEW_BYTES { BYTES_COUNT } else { 0.0 };
        let requests_count = if requests >= FEW_REQUESTS_PER_SECOND { REQUESTS_COUNT } else { 0.0 };
        let all = bytes_count + requests_count + SHARDS_COUNT;
        Self {
            bytes: bytes_count / all / bytes.max(1) as f64,
            requests: requests_count / all / requests.max(1.0),
            shards: SHARDS_COUNT / all / loads.len().max(1) as f64,
        }
    }

    /// A shard's part of everything.
    fn weight(&self, load: &Load) -> f64 {
        let Load { live_bytes, requests_per_second, .. } = load;
        self.bytes * *live_bytes as f64 + self.requests * requests_per_second + self.shards
    }
}

impl Balance {
    /// Chooses moves, if it is time for a look.
    pub(super) fn choose(
        &mut self,
        state: &ClusterState,
        takers: &[Taker],
        load: impl Fn(u64) -> Load,
        now: Duration,
    ) -> Vec<Leaves> {
        if now < self.next_look {
            return Vec::new();
        }
        let shards = u32::try_from(state.shards.len()).unwrap_or(u32::MAX);
        let period = LOOK_EVERY + LOOK_EVERY_PER_SHARD.saturating_mul(shards);
        self.next_look = now + period;
        let loads = self.mean_loads(state, load, period);
        self.resting.retain(|_, until| *until > now);
        self.note_failures(state, now);
        let leaves = |node: &Node| {
            node.state == NodeState::Draining && state.shards.count_of_owner(node.node_id) > 0
        };
        if state.nodes.iter().any(|node| leaves(node)) {
            return Vec::new();
        }
        let scale = Scale::new(&loads);
        let mut owned: Owned<'_> = HashMap::new();
        for (shard, load) in loads {
            let weight = scale.weight(&load);
            owned.entry(shard.owner).or_default().push(Weighed { shard, load, weight });
        }
        let mut parts = parts(state, takers, &owned);
        let mut chosen = Vec::new();
        // The emptiest takes from the fullest that has something for it; then the next one takes.
        while let Some(at) = parts.iter().position(|part| part.taker.healthy) {
            let emptiest = parts.remove(at);
            let find = |fullest: &Part| self.find(state, &owned, fullest, &emptiest);
            let found =
                parts.iter().enumerate().rev().find_map(|(at, part)| Some((at, find(part)?)));
            if let Some((at, leaves)) = found {
                parts.remove(at);
                self.resting.insert(leaves.shard_id, now + REST);
                chosen.push(leaves);
            }
        }
        self.chosen.extend(&chosen);
        chosen
    }

    /// All shards with their loads, of which the requests are those of the last minutes.
    fn mean_loads<'a>(
        &mut self,
        state: &'a ClusterState,
        load: impl Fn(u64) -> Load,
        period: Duration,
    ) -> Vec<(&'a Shard, Load)> {
        self.rates.retain(|shard_id| state.shards.get(shard_id).is_some());
        let mut mean = |shard_id| {
            let now = load(shard_id);
            let requests_per_second = self.rates.add(shard_id, now.requests_per_second, period);
            Load { requests_per_second, ..now }
        };
        state.shards.iter().map(|shard| (&**shard, mean(shard.shard_id))).collect()
    }

    /// A shard that nobody holds, and that is as it was when it was chosen, has failed to move.
    fn note_failures(&mut self, state: &ClusterState, now: Duration) {
        self.apart.retain(|_, until| *until > now);
        for ended in self.chosen.extract_if(.., |it| state.operations.holder(it.shard_id) == 0) {
            if let Some(shard) =
                state.shards.get(ended.shard_id).filter(|it| it.epoch == ended.epoch)
            {
                self.apart.insert((shard.owner, ended.node_id), now + REST);
            }
        }
    }

    /// The largest shard of one server that makes another one no fuller than the first is left.
    fn find(
        &self,
        state: &ClusterState,
        owned: &Owned<'_>,
        fullest: &Part,
        emptiest: &Part,
    ) -> Option<Leaves> {
        let (source, target) = (fullest.taker.node_id, emptiest.taker.node_id);
        if fullest.fullness() - emptiest.fullness() < UNEVEN
            || self.apart.contains_key(&(source, target))
        {
            return None;
        }
        // As much as makes them even.
        let most = (fullest.has * emptiest.due - emptiest.has * fullest.due)
            / (fullest.due + emptiest.due);
        let is_free = |shard: &Shard| {
            let rests = self.resting.contains_key(&shard.shard_id);
            !rests && check_free(state, shard.shard_id).is_ok()
        };
        let fits = |it: &Weighed<'_>| {
            it.weight <= most * (1.0 + SLACK) && emptiest.has_room(fullest, &it.load)
        };
        let fitting = owned.get(&source)?.iter().filter(|it| fits(it) && is_free(it.shard));
        let shard = fitting.max_by(|a, b| a.weight.total_cmp(&b.weight))?.shard;
        Some(Leaves { shard_id: shard.shard_id, epoch: shard.epoch, node_id: target })
    }
}

/// The servers that may give and take, the emptiest first.
fn parts(state: &ClusterState, takers: &[Taker], owned: &Owned<'_>) -> Vec<Part> {
    let active = state.operations.active().filter_map(|id| state.operations.get(id));
    let moves = active.filter(|operation| operation.stage() == OperationKind::Move);
    let busy: HashSet<u64> = moves.flat_map(|it| [it.source, it.target]).collect();
    let shards = |node_id| owned.get(&node_id).into_iter().flatten();
    let is_up = |taker: &&Taker| {
        state.nodes.get(taker.node_id).is_some_and(|node| node.state == NodeState::Up)
    };
    let up: Vec<&Taker> = takers.iter().filter(is_up).collect();
    let is_known = up.iter().all(|taker| taker.capacity_bytes > 0);
    let size = |taker: &Taker| if is_known { taker.capacity_bytes as f64 } else { 1.0 };
    let all: f64 = up.iter().map(|taker| size(taker)).sum();
    let part = |taker: &&Taker| Part {
        taker: **taker,
        has: shards(taker.node_id).map(|it| it.weight).sum(),
        due: size(taker) / all,
        keys: shards(taker.node_id).map(|it| it.load.keys).sum(),
    };
    let free = up.iter().filter(|taker| !busy.contains(&taker.node_id));
    let mut parts: Vec<Part> = free.map(part).collect();
    parts.sort_by(|a, b| {
        a.fullness().total_cmp(&b.fullness()).then(a.taker.node_id.cmp(&b.taker.node_id))
    });
    parts
}

#[cfg(test)]
#[path = "balance_test.rs"]
mod tests;
