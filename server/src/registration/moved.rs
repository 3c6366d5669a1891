//! What committed maps decide about moves: a sealed shard goes on here or is dropped, what has been
//! copied here is served or wiped.
//!
//! Invariants: only a committed map decides, and only once the attempt is over by the same answer
//! of a router (M3), whatever other operations do; a shard that is not assigned is dropped only if it was sealed by an operation
//! that has ended, and then that epoch and older ones of it (M7); it is looked at with every
//! heartbeat, so that what came late is decided too (M21).

use std::collections::{HashMap, HashSet};

use vmemkv_engine::{Engine, InstanceInfo, InstanceState, KeyRange, MoveId};
use vmemkv_failpoint::reach;
use vmemkv_proto::internal::v1::OpenMove;
use vmemkv_proto::v1::Shard;

use super::routers::Failure;
use crate::node::Node;
use crate::ownership::{ShardState, ShardTable};

/// Which moves are over, as one answer of a router says.
pub(super) struct Moves {
    /// Of the routers that gave it.
    generation: u64,
    ended_below: u64,
    known_below: u64,
    /// Those that run, with their attempts.
    open: HashMap<u64, u64>,
}

impl Moves {
    /// From the fields of an answer.
    pub(super) fn new(
        generation: u64,
        ended_below: u64,
        open: &[OpenMove],
        known_below: u64,
    ) -> Self {
        let open = open.iter().map(|open| (open.operation_id, open.attempt)).collect();
        Self { generation, ended_below, known_below, open }
    }

    /// Whether an attempt is over. One that has begun since the answer was given is not.
    fn is_over(&self, by: MoveId) -> bool {
        let is_known_to_be = match self.open.get(&by.operation) {
            Some(attempt) => by.attempt < *attempt,
            None => by.operation < self.known_below,
        };
        by.operation != 0 && (by.operation < self.ended_below || is_known_to_be)
    }
}

/// Has the routers told again of shards that have moved here, if they wait for that: this run of the
/// server does not know whether an earlier one has told them.
pub(super) fn tell_again(node: &Node, moves: &Moves) {
    let Ok(engine) = node.engine() else { return };
    for copy in engine.instances() {
        let came = copy.state == InstanceState::Own && copy.by.operation != 0;
        if came && !moves.is_over(copy.by) {
            node.orders.moves.has_come(copy.shard.0, copy.epoch);
        }
    }
}

/// The copies of shards that are here and are not served.
pub(super) struct Copies(HashMap<u64, InstanceInfo>);

impl Copies {
    pub(super) fn new(unserved: Vec<InstanceInfo>) -> Self {
        Self(unserved.into_iter().map(|instance| (instance.shard.0, instance)).collect())
    }

    /// How an assigned shard is here, if it is a copy: sealed; or complete, and owned from now on.
    pub(super) fn settle(
        &self,
        node: &Node,
        engine: &Engine,
        shard: &Shard,
    ) -> Result<Option<ShardState>, Failure> {
        let range = KeyRange::new(shard.start.to_vec(), shard.end.to_vec());
        let Some(copy) = self.0.get(&shard.shard_id).filter(|copy| copy.range == range) else {
            return Ok(None);
        };
        match copy.state {
            InstanceState::Sealed if copy.epoch == shard.epoch => Ok(Some(ShardState::Sealed)),
            // The fence was for the attempt that is here: a later one would have taken its place, and
            // an earlier one could not be fenced any more.
            InstanceState::Ready if copy.epoch + 1 == shard.epoch => {
                reach("move.own");
                engine
                    .own_shard(copy.shard, copy.by, shard.epoch)
                    .map_err(|error| Failure::disk(&error))?;
                reach("move.owned");
                node.orders.moves.has_come(shard.shard_id, shard.epoch);
                // So that the routers are told now, not with the next heartbeat.
                node.orders.map_has_changed();
                let (shard_id, epoch) = (shard.shard_id, shard.epoch);
                tracing::info!(shard_id, epoch, "a shard has moved here");
                Ok(Some(ShardState::Serving))
            }
            _ => Ok(None),
        }
    }

    /// Where shards have gone that a new map gives to this node no more: it was sealed here, so the
    /// map has it where the copy went, with the next epoch. Not known after a restart.
    pub(super) fn gone(
        &self,
        node: &Node,
        before: &ShardTable,
        owned: &HashSet<u64>,
    ) -> Vec<Shard> {
        let left = before.shards().iter().filter(|old| !owned.contains(&old.shard.shard_id));
        let to = |old: &Shard| {
            let copy = self.0.get(&old.shard_id)?;
            let is_sealed = copy.state == InstanceState::Sealed && copy.epoch == old.epoch;
            let (node_id, address) =
                node.orders.moves.target_of(old.shard_id, copy.by).filter(|_| is_sealed)?;
            Some(Shard { node_id, address, epoch: old.epoch + 1, ..old.clone() })
        };
        let gone: Vec<Shard> = left.filter_map(|old| to(&old.shard)).collect();
        let remembered = before.moved().iter().filter(|old| !owned.contains(&old.shard_id));
        gone.into_iter().chain(remembered.cloned()).collect()
    }

    /// Drops what moves have left of a range that begins anew: whoever had it is lost, and with it what it
    /// was to become.
    pub(super) fn clear(&self, engine: &Engine, range: &KeyRange) -> Result<(), Failure> {
        // The first server makes very many shards, one by one, and has no copy: do not look through what
        // it has for each of them.
        if self.0.is_empty() {
            return Ok(());
        }
        let is_left = |copy: &InstanceInfo| {
            copy.state != InstanceState::Own && !copy.range.intersect(range).is_empty()
        };
        for copy in engine.instances().into_iter().filter(is_left) {
            let (shard_id, epoch) = (copy.shard.0, copy.epoch);
            tracing::warn!(shard_id, epoch, "its range begins anew: the copy here is dropped");
            let dropped = match copy.state {
                InstanceState::Sealed => engine.drop_shard(copy.shard, epoch).map(drop),
                _ => engine.drop_import(copy.shard, copy.by),
            };
            dropped.map_err(|error| Failure::disk(&error))?;
        }
        Ok(())
    }
}

/// Decides about copies whose attempt is over; the table is of the same answer of a router as
/// `moves`, or of a later one: what is over stays over. What fails is tried again with the next answer: the lease goes on.
/// Ends when an operator makes new routers: they are told what there is, and it stays. May block.
pub(super) fn decide(node: &Node, moves: &Moves) {
    let Ok(engine) = node.engine() else { return };
    let over = |copy: &InstanceInfo| copy.state != InstanceState::Own && moves.is_over(copy.by);
    let over: Vec<InstanceInfo> = engine.instances().into_iter().filter(over).collect();
    node.orders.moves.end(|by| moves.is_over(by));
    for copy in over {
        let _deciding = node.orders.moves.deciding();
        if engine.identity().generation != moves.generation {
            return;
        }
        // Let go before anything is dropped, which takes as long as the shard is large.
        let change = node.ownership.change();
        let table = node.ownership.table();
        let owned = table.get(copy.shard.0);
        let (shard_id, epoch) = (copy.shard.0, copy.epoch);
        let decided = match (copy.state, owned) {
            (InstanceState::Sealed, Some(owned)) if owned.shard.epoch == epoch => {
                reach("move.unseal");
                let unsealed = engine.unseal_shard(copy.shard, copy.by);
                if unsealed.is_ok() {
                    let serving = table.with_state(shard_id, epoch, ShardState::Serving);
                    node.ownership.set_table(serving);
                    tracing::info!(shard_id, epoch, "a move was given up: the shard is served on");
                }
                unsealed
            }
            (InstanceState::Sealed, None) => {
                drop(change);
                reach("move.drop");
                tracing::info!(shard_id, epoch, "the shard has moved: its copy here is dropped");
                engine.drop_shard(copy.shard, epoch).map(drop)
            }
            (InstanceState::Import | InstanceState::Ready, None) => {
                drop(change);
                tracing::info!(shard_id, epoch, "a move was given up: its copy here is wiped");
                engine.drop_import(copy.shard, copy.by)
            }
            // The map says something else than the data: nothing is taken away.
            _ => Ok(()),
        };
        if let Err(error) = decided {
            tracing::warn!(shard_id, epoch, %error, "what a move has left is kept for now");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use vmemkv_engine::{Identity, Options, ShardEnd, ShardId, Sharding};

    use super::*;
    use crate::clock::ManualClock;
    use crate::config::Config;

    #[test]
    fn routers_that_are_not_obeyed_any_more_decide_about_no_copy() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { sharding: Sharding::Managed, ..Options::for_tests() };
        let engine = Engine::open(dir.path(), options).unwrap();
        let (shard, by) = (ShardId(1), MoveId { operation: 5, attempt: 1 });
        engine.create_shard(shard, &KeyRange::all(), 1).unwrap();
        let frozen = engine.freeze_shard(shard, 1, Duration::from_secs(60)).unwrap();
        let end = ShardEnd { revision: frozen.revision, ..ShardEnd::default() };
        engine.seal_shard(shard, 1, by, &end).unwrap();
        let new = Identity { generation: 2, ..engine.identity() };
        engine.set_identity(new).unwrap();
        let clock = Arc::new(ManualClock::default());
        let node = Node::new(Config::default(), "here:1".to_owned(), String::new(), clock, None);
        node.set_engine(engine);
        for (generation, left) in [(1, 1), (2, 0)] {
            decide(&node, &Moves::new(generation, 6, &[], 6));
            assert_eq!(node.engine().unwrap().instances().len(), left, "generation {generation}");
        }
    }

    #[test]
    fn m03_only_what_a_router_knows_to_be_over_is_over() {
        let by = |operation, attempt| MoveId { operation, attempt };
        let open = [OpenMove { operation_id: 5, attempt: 2 }];
        let moves = Moves::new(1, 5, &open, 9);
        for (over, attempt) in [
            (true, by(4, 1)),
            (true, by(5, 1)),
            (false, by(5, 2)),
            // Begun since the answer was given.
            (false, by(5, 3)),
            (true, by(7, 1)),
            (false, by(9, 1)),
            // Nobody's: a shard that never moved.
            (false, by(0, 0)),
        ] {
            assert_eq!(moves.is_over(attempt), over, "{attempt:?}");
        }
        // A router of an earlier version says less.
        let less = Moves::new(1, 5, &[], 0);
        assert!(less.is_over(by(4, 1)) && !less.is_over(by(5, 1)) && !less.is_over(by(7, 1)));
    }
}
