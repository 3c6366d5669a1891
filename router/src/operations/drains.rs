//! Which shards leave the nodes that are drained, and where they go.
//!
//! Invariants: only what nobody holds is moved, from a node that is heard to one that is up, heard and can
//! write; of one node at most [`AT_ONCE`] moves are begun ahead; a shard whose move has failed rests for
//! [`REST`], and its target is the last choice for [`AVOID`]; of the nodes that could take a shard, the one
//! that is the least full gets it, with what is on its way there counted, unless it is short of memory; a drain whose moves
//! keep failing tries its shards in turn, one in each [`REST`], and says why. No clock of its own.

use std::collections::HashMap;
use std::time::Duration;

use crate::state::{ClusterState, NodeState, Phase, check_move};

/// The most moves of one node that have begun: the next ones are chosen when more is known.
const AT_ONCE: usize = 4;
/// How long a shard is left alone after a move that failed.
const REST: Duration = Duration::from_secs(5);
/// How long others are preferred to a target after that.
const AVOID: Duration = Duration::from_secs(60);
/// After so many failures in a row a drain is stuck: one mishap may end all moves that are under way.
const STUCK_AFTER: usize = AT_ONCE + 1;
/// Beyond this part of its disk, or of its memory, a node needs the rest for the shards that it has.
pub(super) const CROWDED: f64 = 0.7;

/// A node that is heard, as last reported.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Taker {
    pub(crate) node_id: u64,
    /// Its engine is in order, so that it may be given shards.
    pub(crate) healthy: bool,
    pub(crate) used_bytes: u64,
    /// 0: not known.
    pub(crate) capacity_bytes: u64,
    /// Memory of its index.
    pub(crate) index_bytes: u64,
    /// What that may take; 0: not known.
    pub(crate) index_budget_bytes: u64,
}

impl Taker {
    /// The part of its disk that is in use with so many bytes more; 0 if that is not known.
    pub(super) fn disk_with(&self, bytes: f64) -> f64 {
        part_of(self.used_bytes as f64 + bytes, self.capacity_bytes)
    }

    /// The same of the memory for its index.
    pub(super) fn memory_with(&self, bytes: f64) -> f64 {
        part_of(self.index_bytes as f64 + bytes, self.index_budget_bytes)
    }
}

fn part_of(bytes: f64, limit_bytes: u64) -> f64 {
    if limit_bytes == 0 { 0.0 } else { bytes / limit_bytes as f64 }
}

/// A move to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leaves {
    pub(super) shard_id: u64,
    /// Of the shard, when it was chosen.
    pub(super) epoch: u64,
    pub(super) node_id: u64,
}

/// What became of the moves that were chosen.
#[derive(Debug, Default)]
pub(super) struct Drains {
    /// Those whose end has not been noted: the operation of each, or why there is none.
    begun: Vec<(Leaves, Result<u64, String>)>,
    /// Shards that are left alone until then.
    resting: HashMap<u64, Duration>,
    /// Targets that others are preferred to until then.
    avoided: HashMap<u64, Duration>,
    /// By the node that gives, since its last move that went well.
    failures: HashMap<u64, Failures>,
    /// At the last look nobody could have taken anything.
    lacks_takers: bool,
}

/// Moves of one node that have failed in a row.
#[derive(Debug, Default)]
struct Failures {
    count: usize,
    /// Of the last one: its shard, and why.
    shard_id: u64,
    reason: String,
    /// When the next one may begin, if the drain is stuck.
    next_try: Duration,
}

impl Drains {
    /// Chooses the next shards that leave. `bytes`: what a shard has, as last reported.
    pub(super) fn choose(
        &mut self,
        state: &ClusterState,
        takers: &[Taker],
        bytes: impl Fn(u64) -> u64,
        now: Duration,
    ) -> Vec<Leaves> {
        let leaving: Vec<u64> = state
            .nodes
            .iter()
            .filter(|node| node.state == NodeState::Draining)
            .map(|node| node.node_id)
            .collect();
        if leaving.is_empty() {
            *self = Self::default();
            return Vec::new();
        }
        self.note_ends(state, now);
        self.failures.retain(|node_id, _| leaving.contains(node_id));
        self.resting.retain(|_, until| *until > now);
        self.avoided.retain(|_, until| *until > now);
        // One that is silent cannot give anything away yet.
        let leaving = leaving.into_iter().filter(|id| takers.iter().any(|it| it.node_id == *id));
        let mut moving: HashMap<u64, usize> = HashMap::new();
        let mut expected: HashMap<u64, u64> = HashMap::new();
        let active = state.operations.active().filter_map(|id| state.operations.get(id));
        for operation in active {
            let Some(shard_id) = operation.moved() else { continue };
            *moving.entry(operation.source).or_default() += 1;
            *expected.entry(operation.target).or_default() += bytes(shard_id);
        }
        let is_up = |taker: &&Taker| {
            let node = state.nodes.get(taker.node_id);
            taker.healthy && node.is_some_and(|node| node.state == NodeState::Up)
        };
        let takers: Vec<Taker> = takers.iter().filter(is_up).copied().collect();
        self.lacks_takers = takers.is_empty();
        let mut chosen = Vec::new();
        for node_id in leaving {
            let mut room = AT_ONCE.saturating_sub(moving.get(&node_id).copied().unwrap_or(0));
            let mut behind = 0;
            if let Some(stuck) =
                self.failures.get_mut(&node_id).filter(|it| it.count >= STUCK_AFTER)
            {
                if now < stuck.next_try {
                    continue;
                }
                stuck.next_try = now + REST;
                // The next one may be smaller, or not damaged.
                (room, behind) = (room.min(1), stuck.shard_id);
            }
            let later = state.shards.of_owner(node_id).filter(|id| *id > behind);
            for shard_id in later.chain(state.shards.of_owner(node_id).filter(|id| *id <= behind)) {
                if room == 0 {
                    break;
                }
                if state.operations.holder(shard_id) != 0 || self.resting.contains_key(&shard_id) {
                    continue;
                }
                let Some(target) = self.least_full(&takers, &expected, bytes(shard_id)) else {
                    break;
                };
                let Ok((shard, _)) = check_move(state, shard_id, target) else { continue };
                room -= 1;
                *expected.entry(target).or_default() += bytes(shard_id);
                chosen.push(Leaves { shard_id, epoch: shard.epoch, node_id: target });
            }
        }
        chosen
    }

    /// A move that was chosen has begun as an operation, or could not for a reason.
    pub(super) fn begun(&mut self, leaves: Leaves, operation: Result<u64, String>) {
        self.begun.push((leaves, operation));
    }

    /// Why the drain of a node does not get on; none: it does.
    pub(super) fn hindrance(&self, node_id: u64) -> Option<&str> {
        if self.lacks_takers {
            return Some("no other node is up and healthy");
        }
        let stuck = self.failures.get(&node_id).filter(|it| it.count >= STUCK_AFTER);
        stuck.map(|stuck| stuck.reason.as_str())
    }

    fn note_ends(&mut self, state: &ClusterState, now: Duration) {
        for (leaves, begun) in std::mem::take(&mut self.begun) {
            match begun.map(|id| state.operations.get(id)) {
                Ok(Some(operation)) => match operation.phase {
                    Phase::Begin | Phase::Fenced => self.begun(leaves, Ok(operation.operation_id)),
                    Phase::Done => drop(self.failures.remove(&operation.source)),
                    Phase::Failed => self.failed(state, leaves, &operation.reason, now),
                    Phase::Cancelled => self.failed(state, leaves, "its moves are cancelled", now),
                },
                Ok(None) => {}
                Err(reason) => self.failed(state, leaves, &reason, now),
            }
        }
    }

    fn failed(&mut self, state: &ClusterState, leaves: Leaves, reason: &str, now: Duration) {
        let Leaves { shard_id, node_id, .. } = leaves;
        self.resting.insert(shard_id, now + REST);
        self.avoided.insert(node_id, now + AVOID);
        let Some(shard) = state.shards.get(shard_id) else { return };
        let failures = self.failures.entry(shard.owner).or_default();
        let count = failures.count.saturating_add(1);
        *failures = Failures { count, shard_id, reason: reason.to_owned(), next_try: now + REST };
    }

    /// The node with the smallest part of its disk in use once it has taken so much more; of nodes that do
    /// not say how much they have, the one that uses the least.
    fn least_full(
        &self,
        takers: &[Taker],
        expected: &HashMap<u64, u64>,
        bytes: u64,
    ) -> Option<u64> {
        let fullness = |taker: &Taker| {
            let coming = expected.get(&taker.node_id).copied().unwrap_or(0);
            let used = taker.used_bytes.saturating_add(coming).saturating_add(bytes);
            (used as f64 / taker.capacity_bytes.max(1) as f64, coming)
        };
        let least = takers.iter().min_by(|a, b| {
            let ((full_a, coming_a), (full_b, coming_b)) = (fullness(a), fullness(b));
            let avoided = |taker: &Taker| {
                (self.avoided.contains_key(&taker.node_id), taker.memory_with(0.0) > CROWDED)
            };
            avoided(a)
                .cmp(&avoided(b))
                .then(full_a.total_cmp(&full_b))
                .then(coming_a.cmp(&coming_b))
                .then(a.node_id.cmp(&b.node_id))
        });
        least.map(|taker| taker.node_id)
    }
}

#[cfg(test)]
#[path = "drains_test.rs"]
mod tests;
