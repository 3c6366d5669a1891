//! From the shards that a router assigns to the shards that are served.
//!
//! Invariants: a shard whose data is not here is made only if it is `born`, otherwise it is never
//! served and an error says so; data of another range or epoch is not that shard's data, but for
//! the two halves that a split has made of it before the routers committed that (M11: the routers
//! go on with it, so the halves are the shard), and the one that a merge has made of two; what is
//! not assigned is not served, and kept.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use vmemkv_engine::{Engine, InstanceInfo, InstanceState as Held, KeyRange, ShardId};
use vmemkv_failpoint::breaks;
use vmemkv_proto::internal::v1::{AssignedShard, InstanceState, ShardInstance};
use vmemkv_proto::v1::Shard;

use super::moved::Copies;
use super::routers::Failure;
use crate::node::Node;
use crate::ownership::{OwnedShard, Ownership, Requests, ShardState, ShardTable};

/// Makes what has to be made and replaces the table. May block.
pub(super) fn apply(
    node: &Node,
    assigned: Vec<AssignedShard>,
    map_version: u64,
) -> Result<(), Failure> {
    let engine = node.engine().map_err(Failure::here)?;
    let node_id = engine.identity().node_id;
    let _change = node.ownership.change();
    let before = node.ownership.table();
    // One look for both: a shard that is being sealed is in one of them.
    let (own, copies) = engine.instances().into_iter().partition(|it| it.state == Held::Own);
    let (here, copies) = (Here::new(own), Copies::new(copies));
    let counters: HashMap<u64, &Arc<Requests>> =
        before.shards().iter().map(|old| (old.shard.shard_id, &old.requests)).collect();
    let mut owned = Vec::with_capacity(assigned.len());
    let merged = here.merged(
        assigned
            .iter()
            .filter(|one| !one.born)
            .filter_map(|one| one.shard.as_ref().filter(|shard| shard.node_id == node_id)),
    );
    for AssignedShard { shard, born } in assigned {
        let Some(mut shard) = shard else { continue };
        if shard.node_id != node_id {
            continue;
        }
        if shard.address.is_empty() {
            shard.address.clone_from(&node.address);
        }
        let merged = merged.get(&shard.shard_id).cloned();
        let copied = if born { None } else { copies.settle(node, &engine, &shard)? };
        let (state, halves) = match (copied, &merged) {
            (Some(state), _) => (state, Vec::new()),
            (None, Some(_)) => (ShardState::Serving, Vec::new()),
            (None, None) => settle(&engine, &here, &copies, &shard, born)?,
        };
        let known = counters.get(&shard.shard_id);
        let requests = known.map_or_else(Arc::default, |requests| Arc::clone(requests));
        owned.push(OwnedShard { shard, state, requests, halves, merged });
    }
    let ids: HashSet<u64> = owned.iter().map(|owned| owned.shard.shard_id).collect();
    let gone = copies.gone(node, &before, &ids);
    if breaks("epoch") {
        let over = before.shards().iter().filter(|old| !ids.contains(&old.shard.shard_id));
        owned.extend(over.cloned());
    }
    let table = ShardTable::new(node_id, map_version, owned).with_moved(gone);
    node.ownership.set_table(table);
    Ok(())
}

/// Serves no more what a map does not give to this node any more, for a map that cannot be stored or
/// applied. What is left stays as it is, of the old version.
pub(super) fn withdraw(node: &Node, assigned: &[AssignedShard]) {
    let _change = node.ownership.change();
    let before = node.ownership.table();
    let given = |old: &Shard| {
        assigned.iter().filter_map(|assigned| assigned.shard.as_ref()).any(|new| {
            (new.node_id, new.shard_id, new.epoch) == (before.node_id(), old.shard_id, old.epoch)
                && (&new.start, &new.end) == (&old.start, &old.end)
        })
    };
    // A shard that was split here lives on in its halves, one that was merged in the merged one.
    let stays = |owned: &&OwnedShard| {
        given(&owned.shard)
            || !owned.halves.is_empty() && owned.halves.iter().all(given)
            || owned.merged.as_ref().is_some_and(given)
    };
    let left: Vec<_> = before.shards().iter().filter(stays).cloned().collect();
    if left.len() < before.shards().len() {
        tracing::info!(from = before.shards().len(), to = left.len(), "fewer shards are served");
        let moved = before.moved().to_vec();
        let fewer = ShardTable::new(before.node_id(), before.map_version(), left);
        node.ownership.set_table(fewer.with_moved(moved));
    }
}

/// The data that is here, by the start of its range.
struct Here(BTreeMap<Vec<u8>, InstanceInfo>);

impl Here {
    fn new(infos: Vec<InstanceInfo>) -> Self {
        Self(infos.into_iter().map(|info| (info.range.start.clone(), info)).collect())
    }

    /// What a split has made of a shard that is not here any more: two parts that cover it exactly,
    /// of the next epoch.
    fn halves_of(&self, shard: &Shard) -> Option<[Shard; 2]> {
        let left = self.0.get(&shard.start[..])?;
        let right = self.0.get(&left.range.end).filter(|_| !left.range.end.is_empty())?;
        let fits = right.range.end == shard.end[..]
            && left.epoch == shard.epoch + 1
            && right.epoch == shard.epoch + 1;
        let half = |info: &InstanceInfo| Shard {
            shard_id: info.shard.0,
            start: info.range.start.clone().into(),
            end: info.range.end.clone().into(),
            epoch: info.epoch,
            ..shard.clone()
        };
        fits.then(|| [half(left), half(right)])
    }

    /// What merges have made of pairs of `assigned` shards that are not here any more, by the ids of
    /// both: one that covers them exactly, of the epoch after the greater of theirs.
    fn merged<'a>(&self, assigned: impl Iterator<Item = &'a Shard>) -> HashMap<u64, Shard> {
        let by_start: BTreeMap<&[u8], &Shard> =
            assigned.map(|shard| (&shard.start[..], shard)).collect();
        let mut merged = HashMap::new();
        for (start, info) in &self.0 {
            let Some(left) = by_start.get(&start[..]) else { continue };
            let right = by_start.get(&left.end[..]).filter(|_| !left.end.is_empty());
            let Some(right) = right.filter(|right| right.end == info.range.end[..]) else {
                continue;
            };
            if info.epoch != left.epoch.max(right.epoch) + 1 {
                continue;
            }
            let (left_id, right_id, id) = (left.shard_id, right.shard_id, info.shard.0);
            tracing::debug!(left_id, right_id, id, "merged here, and not yet in the map");
            let one = Shard {
                shard_id: id,
                end: right.end.clone(),
                epoch: info.epoch,
                ..Shard::clone(left)
            };
            merged.insert(left_id, one.clone());
            merged.insert(right_id, one);
        }
        merged
    }
}

/// Whether an assigned shard can be served, and the halves that it has here if it has been split;
/// makes it if it is new.
fn settle(
    engine: &Engine,
    here: &Here,
    copies: &Copies,
    shard: &Shard,
    born: bool,
) -> Result<(ShardState, Vec<Shard>), Failure> {
    let (id, epoch) = (shard.shard_id, shard.epoch);
    let range = KeyRange::new(shard.start.to_vec(), shard.end.to_vec());
    if let Some(halves) = here.halves_of(shard).filter(|_| !born) {
        tracing::debug!(shard_id = id, epoch, "split here, and not yet in the map");
        return Ok((ShardState::Serving, halves.into()));
    }
    let state = match here.0.get(&range.start) {
        Some(info) if info.shard.0 == id && info.range == range && info.epoch == epoch => {
            if born {
                ShardState::Unconfirmed
            } else {
                ShardState::Serving
            }
        }
        Some(info) => {
            tracing::error!(
                shard_id = id,
                epoch,
                local_shard_id = info.shard.0,
                local_epoch = info.epoch,
                "the data here is of another shard, epoch or range: it is not served"
            );
            ShardState::WithoutData
        }
        None if born => {
            copies.clear(engine, &range)?;
            engine
                .create_shard(ShardId(id), &range, epoch)
                .map_err(|error| Failure::disk(&error))?;
            tracing::info!(shard_id = id, epoch, "shard made");
            ShardState::Unconfirmed
        }
        None => {
            tracing::error!(
                shard_id = id,
                epoch,
                "this node owns the shard and has no data for it: it is not served; restore the \
                 data directory, or remove the node with consent to the loss"
            );
            ShardState::WithoutData
        }
    };
    Ok((state, Vec::new()))
}

/// The shards, with their epochs, that the routers do not know to be here.
pub(super) fn unconfirmed(table: &ShardTable) -> Vec<(u64, u64)> {
    let waiting = table.shards().iter().filter(|owned| owned.state == ShardState::Unconfirmed);
    waiting.map(|owned| (owned.shard.shard_id, owned.shard.epoch)).collect()
}

/// The routers know that these are here: serve them.
pub(super) fn mark_confirmed(ownership: &Ownership, confirmed: &[(u64, u64)]) {
    let confirmed: HashSet<(u64, u64)> = confirmed.iter().copied().collect();
    let _change = ownership.change();
    let table = ownership.table();
    let mut shards = table.shards().to_vec();
    for owned in &mut shards {
        let name = (owned.shard.shard_id, owned.shard.epoch);
        if owned.state == ShardState::Unconfirmed && confirmed.contains(&name) {
            owned.state = ShardState::Serving;
        }
    }
    let moved = table.moved().to_vec();
    let new = ShardTable::new(table.node_id(), table.map_version(), shards).with_moved(moved);
    ownership.set_table(new);
}

/// The data of a shard as registration reports it.
pub(super) fn instance(info: &InstanceInfo) -> ShardInstance {
    let state = match info.state {
        Held::Import => InstanceState::Import,
        Held::Ready => InstanceState::Ready,
        Held::Own => InstanceState::Own,
        Held::Sealed => InstanceState::Sealed,
    };
    ShardInstance {
        shard_id: info.shard.0,
        epoch: info.epoch,
        start: info.range.start.clone().into(),
        end: info.range.end.clone().into(),
        state: state as i32,
        operation_id: info.by.operation,
        attempt: info.by.attempt,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use vmemkv_engine::io::OsDisk;
    use vmemkv_engine::io::testing::Operation;
    use vmemkv_engine::{MoveId, Options, ShardEnd, Sharding};

    use super::*;
    use crate::clock::ManualClock;
    use crate::config::Config;
    use crate::gate::GateDisk;

    #[test]
    fn a_shard_that_is_being_sealed_is_not_taken_for_lost() {
        let dir = tempfile::tempdir().unwrap();
        let disk = GateDisk::new(Arc::new(OsDisk::new(dir.path())));
        let options = Options { sharding: Sharding::Managed, ..Options::for_tests() };
        let clock = Arc::new(ManualClock::default());
        let node = Node::new(Config::default(), "here:1".to_owned(), String::new(), clock, None);
        node.set_engine(Engine::open_on(disk.clone(), options).unwrap());
        let (engine, id) = (node.engine().unwrap(), ShardId(1));
        engine.create_shard(id, &KeyRange::all(), 1).unwrap();
        let frozen = engine.freeze_shard(id, 1, Duration::from_secs(60)).unwrap();
        let end = ShardEnd { revision: frozen.revision, ..ShardEnd::default() };
        let node_id = engine.identity().node_id;
        let shard = Some(Shard { shard_id: id.0, epoch: 1, node_id, ..Shard::default() });
        std::thread::scope(|threads| {
            let sync = disk.close(Operation::Sync, "wal/");
            threads.spawn(|| engine.seal_shard(id, 1, MoveId { operation: 5, attempt: 1 }, &end));
            sync.reached();
            apply(&node, vec![AssignedShard { shard, born: false }], 2).unwrap();
            assert_eq!(node.ownership.table().shards()[0].state, ShardState::Serving);
        });
    }
}
