//! Which copy of which node has which keys of the cluster.
//!
//! Invariants: of a key the copy with the highest epoch counts, as among servers; a map has every key, once;
//! the file is replaced as a whole.

use std::collections::{BTreeSet, BinaryHeap};
use std::path::Path;

use serde::{Deserialize, Serialize};
use vmemkv_engine::io::{ASIDE_SUFFIX, OsDisk, read_file, replace_file};
use vmemkv_engine::{BackupShard, BackupState, KeyRange};
use vmemkv_proto::limits::EPOCH_GENERATION_SHIFT;

use crate::failure::{Failure, Result};

/// The file, in the folder of a cluster's backup.
const FILE: &str = "CLUSTER.json";
/// Where the shards begin, for `vmemkv router --initial-boundaries`.
const CUTS: &str = "boundaries";
const FORMAT: u32 = 1;

/// The backup of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BackupMap {
    format: u32,
    /// The cluster.
    pub(super) cluster_id: u64,
    /// The copy of each node that counts.
    pub(super) nodes: Vec<NodeCopy>,
    /// Who has which keys, in key order.
    pub(super) shards: Vec<ShardCopy>,
    /// Nodes that had left the cluster when it began.
    #[serde(default)]
    pub(super) removed_nodes: BTreeSet<u64>,
}

/// A copy of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeCopy {
    pub(super) node_id: u64,
    /// Its number in the node's folder.
    pub(super) copy: u64,
}

/// A range of keys as of a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShardCopy {
    pub(super) shard_id: u64,
    pub(super) node_id: u64,
    pub(super) epoch: u64,
    /// All changes of the shard up to this one are there, and none behind it.
    pub(super) revision: u64,
    start_hex: String,
    end_hex: String,
}

impl ShardCopy {
    /// Its keys.
    pub(super) fn range(&self) -> Option<KeyRange> {
        Some(KeyRange::new(hex::decode(&self.start_hex).ok()?, hex::decode(&self.end_hex).ok()?))
    }
}

impl BackupMap {
    /// The map of these copies; `None` when no copy has some key: its shard was moving.
    pub(super) fn of(copies: &[(NodeCopy, BackupState)]) -> Option<Self> {
        let mut all: Vec<(u64, &BackupShard)> = Vec::new();
        for (node, state) in copies {
            all.extend(state.shards.iter().map(|shard| (node.node_id, shard)));
        }
        all.sort_by(|(_, one), (_, other)| one.range.start.cmp(&other.range.start));
        // The empty key is the least one, and an end that is open.
        let bounds = all.iter().flat_map(|(_, shard)| [&shard.range.start, &shard.range.end]);
        let cuts: BTreeSet<&[u8]> = bounds.map(Vec::as_slice).chain([&[][..]]).collect();
        let mut ends = cuts.iter().skip(1);
        let (mut begun, mut begins) = (BinaryHeap::new(), all.iter().enumerate().peekable());
        let mut shards: Vec<ShardCopy> = Vec::new();
        for cut in &cuts {
            while let Some((at, (_, shard))) = begins.next_if(|(_, (_, s))| s.range.start == *cut) {
                begun.push((shard.epoch, at));
            }
            while begun.peek().is_some_and(|(_, at)| !all[*at].1.range.is_before_end(cut)) {
                begun.pop();
            }
            let &(epoch, at) = begun.peek()?;
            let end_hex = ends.next().map(hex::encode).unwrap_or_default();
            let (node_id, shard) = all[at];
            let (shard_id, revision) = (shard.id.0, shard.revision.0);
            match shards.last_mut() {
                Some(last) if (last.node_id, last.shard_id) == (node_id, shard_id) => {
                    last.end_hex = end_hex;
                }
                _ => {
                    let start_hex = hex::encode(cut);
                    shards.push(ShardCopy {
                        shard_id,
                        node_id,
                        epoch,
                        revision,
                        start_hex,
                        end_hex,
                    });
                }
            }
        }
        let cluster_id = copies.first().map_or(0, |(_, state)| state.cluster_id);
        let nodes = copies.iter().map(|(node, _)| *node).collect();
        Some(Self { format: FORMAT, cluster_id, nodes, shards, removed_nodes: BTreeSet::new() })
    }

    /// Whether some of its keys have begun empty by the time of a `later` backup, when these nodes are `removed`.
    pub(super) fn has_keys_lost_in(&self, later: &Self, removed: &BTreeSet<u64>) -> bool {
        let mut cuts = self.shards.iter().chain(&later.shards).map(|shard| &shard.start_hex);
        // Routers that were recovered have forgotten who was removed.
        let stays = |node: &NodeCopy| later.nodes.iter().any(|it| it.node_id == node.node_id);
        // A merge with a range that was lost long ago raises the generation too, but removes no node.
        (!removed.is_subset(&self.removed_nodes) || !self.nodes.iter().all(stays))
            && cuts.any(|cut| later.generation_at(cut) > self.generation_at(cut))
    }

    /// The generation of a key's data, which each loss raises. Keys in hex have the order of keys.
    fn generation_at(&self, key_hex: &str) -> Option<u64> {
        let begun = self.shards.partition_point(|shard| shard.start_hex.as_str() <= key_hex);
        self.shards[..begun].last().map(|shard| shard.epoch >> EPOCH_GENERATION_SHIFT)
    }

    /// Whether a map may have left a file of this name.
    pub(super) fn has_file(name: &str) -> bool {
        [FILE, CUTS].contains(&name.strip_suffix(ASIDE_SUFFIX).unwrap_or(name))
    }

    /// Reads the map of a folder; `None` when there is none.
    pub(super) fn load(dir: &Path) -> Result<Option<Self>> {
        let failed =
            |what: String| Failure::failed(format!("{}: {what}", dir.join(FILE).display()));
        let content = read_file(&OsDisk::new(dir), Path::new(FILE));
        let Some(content) = content.map_err(|error| failed(error.to_string()))? else {
            return Ok(None);
        };
        let map: Self =
            serde_json::from_slice(&content).map_err(|error| failed(error.to_string()))?;
        if map.format != FORMAT {
            return Err(failed(format!("format {} is not known to this release", map.format)));
        }
        Ok(Some(map))
    }

    /// Puts it in the place of the one before, durably: from then on the backup is this one.
    pub(super) fn store(&self, dir: &Path) -> Result {
        let content = serde_json::to_vec_pretty(self);
        let content = content.map_err(|error| Failure::failed(error.to_string()))?;
        let cuts = self.shards.iter().skip(1).map(|shard| format!("{}\n", shard.start_hex));
        let cuts: String = cuts.collect();
        let disk = OsDisk::new(dir);
        replace_file(&disk, Path::new(CUTS), cuts.as_bytes())
            .and_then(|()| replace_file(&disk, Path::new(FILE), &content))
            .map_err(|error| Failure::failed(error.message()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vmemkv_engine::{Revision, ShardId};

    fn copy(node_id: u64, shards: &[(u64, u64, &str, &str)]) -> (NodeCopy, BackupState) {
        let shard = |&(id, epoch, start, end): &(u64, u64, &str, &str)| BackupShard {
            id: ShardId(id),
            epoch,
            revision: Revision(epoch * 10),
            range: KeyRange::new(start, end),
        };
        let shards = shards.iter().map(shard).collect();
        (NodeCopy { node_id, copy: 1 }, BackupState { node_id, shards, ..Default::default() })
    }

    fn picked(copies: &[(NodeCopy, BackupState)]) -> Option<Vec<(u64, u64, String, String)>> {
        let text = |hex: &str| String::from_utf8(hex::decode(hex).unwrap()).unwrap();
        let pick = |s: &ShardCopy| (s.node_id, s.shard_id, text(&s.start_hex), text(&s.end_hex));
        Some(BackupMap::of(copies)?.shards.iter().map(pick).collect())
    }

    fn expect(copies: &[(NodeCopy, BackupState)], expected: &[(u64, u64, &str, &str)]) {
        let own = |&(node, shard, start, end): &(u64, u64, &str, &str)| {
            (node, shard, start.to_owned(), end.to_owned())
        };
        assert_eq!(picked(copies), Some(expected.iter().map(own).collect()));
    }

    #[test]
    fn every_key_is_of_the_highest_epoch_that_has_it() {
        let still = [copy(1, &[(1, 1, "", "m")]), copy(2, &[(2, 1, "m", "")])];
        expect(&still, &[(1, 1, "", "m"), (2, 2, "m", "")]);
        // Split and moved between the two copies: the first one has all of it, too.
        let moved = [copy(1, &[(1, 1, "", "")]), copy(2, &[(3, 3, "c", "m")])];
        expect(&moved, &[(1, 1, "", "c"), (2, 3, "c", "m"), (1, 1, "m", "")]);
        let again = [copy(1, &[(1, 4, "", "")]), copy(2, &[(1, 3, "", "")])];
        expect(&again, &[(1, 1, "", "")]);
    }

    #[test]
    fn a_key_that_no_copy_has_is_found() {
        for shards in [[("", "c"), ("d", "")], [("a", "b"), ("b", "")], [("", "b"), ("b", "x")]] {
            let [first, second] = shards;
            let copies =
                [copy(1, &[(1, 1, first.0, first.1)]), copy(2, &[(2, 1, second.0, second.1)])];
            assert_eq!(picked(&copies), None, "{shards:?}");
        }
        assert_eq!(picked(&[]), None);
    }

    #[test]
    fn a_loss_is_told_from_a_drain_and_from_a_merge() {
        let anew = 1 << EPOCH_GENERATION_SHIFT;
        let map = |shards: &[_]| BackupMap::of(&[copy(1, shards)]).unwrap();
        let first = map(&[(1, 1, "", "")]);
        let drained = map(&[(2, 2, "", "m"), (3, 3, "m", "")]);
        assert!(!first.has_keys_lost_in(&drained, &[7].into()));
        let mut lost = map(&[(2, anew, "", "c"), (3, 2, "c", "m"), (4, anew, "m", "")]);
        assert!(first.has_keys_lost_in(&lost, &[7].into()));
        let recovered = BackupMap::of(&[copy(2, &[(2, anew, "", "")])]).unwrap();
        assert!(first.has_keys_lost_in(&recovered, &[].into()));
        lost.removed_nodes.insert(7);
        let merged = map(&[(5, anew + 2, "", "")]);
        assert!(!lost.has_keys_lost_in(&merged, &[7].into()));
        assert!(lost.has_keys_lost_in(&merged, &[7, 8].into()), "the middle may be lost too");
    }

    #[test]
    fn it_is_read_as_it_was_written() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(BackupMap::load(dir.path()).unwrap(), None);
        let map = BackupMap::of(&[copy(1, &[(1, 1, "", "")])]).unwrap();
        map.store(dir.path()).unwrap();
        assert_eq!(BackupMap::load(dir.path()).unwrap().unwrap(), map);
        assert_eq!(map.shards[0].range(), Some(KeyRange::all()));
    }
}
