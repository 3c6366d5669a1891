//! From a key to its shard.
//!
//! Invariants: a table never changes, a change is a new table; shards are in key order and do not
//! overlap; there may be gaps between them.
//!
//! Each request looks for its shard, so that is done over some bytes of each start that lie together, not over the
//! shards, of which each look would wait for three lines of memory.

use std::sync::Arc;

use arc_swap::Guard;

use super::bundle::Bundle;
use super::heads::Heads;
use super::shard::Shard;
use crate::error::{Error, Result};
use crate::stats::IndexStats;
use crate::types::{InstanceId, KeyRange, ShardId};

/// The shards of an engine.
#[derive(Clone, Default)]
pub(crate) struct ShardTable {
    shards: Vec<Arc<Shard>>,
    /// Where all but the first begin: that one mostly begins before all keys, and has nothing in common with them.
    starts: Heads,
    /// Every key has a shard.
    is_whole: bool,
}

impl ShardTable {
    /// A table of these shards, which must not overlap.
    pub(crate) fn new(mut shards: Vec<Arc<Shard>>) -> Result<Self> {
        shards.sort_by(|a, b| a.range.start.cmp(&b.range.start));
        if let Some(shard) = shards.iter().find(|shard| shard.range.is_empty()) {
            return Err(Error::invalid(format!("the range of shard {} is empty", shard.id)));
        }
        for pair in shards.windows(2) {
            if pair[0].range.is_before_end(&pair[1].range.start) {
                return Err(Error::invalid(format!(
                    "the range of shard {} overlaps that of shard {}",
                    pair[1].id, pair[0].id
                )));
            }
        }
        let starts = Heads::new(shards.len().saturating_sub(1), |number, key| {
            key.clone_from(&shards[number + 1].range.start);
        });
        let is_whole = shards.first().is_some_and(|shard| shard.range.start.is_empty())
            && shards.last().is_some_and(|shard| shard.range.end.is_empty())
            && shards.windows(2).all(|pair| pair[0].range.end == pair[1].range.start);
        Ok(Self { shards, starts, is_whole })
    }

    /// The shard that holds a key.
    #[inline]
    pub(crate) fn find(&self, key: &[u8]) -> Option<&Arc<Shard>> {
        let shard = &self.shards[self.last_begun(key)?];
        (self.is_whole || shard.range.is_before_end(key)).then_some(shard)
    }

    /// The last shard that does not begin behind `key`.
    #[inline]
    fn last_begun(&self, key: &[u8]) -> Option<usize> {
        let start = |number: usize| self.shards[number + 1].range.start.as_slice().cmp(key);
        match self.starts.last_not_greater(key, start) {
            Some(number) => Some(number + 1),
            // Not compared if it is empty: `memcmp` takes long over an address at which nothing is.
            None => {
                (self.is_whole || self.shards.first()?.range.start.as_slice() <= key).then_some(0)
            }
        }
    }

    /// The shards that have keys in common with `range`, in key order.
    pub(crate) fn covering(&self, range: &KeyRange) -> &[Arc<Shard>] {
        if range.is_empty() {
            return &[];
        }
        let start = self.last_begun(&range.start).map_or(0, |number| {
            number + usize::from(!self.shards[number].range.is_before_end(&range.start))
        });
        let end = match range.end.is_empty() {
            true => self.shards.len(),
            false => self.last_begun(&range.end).map_or(0, |number| {
                number + usize::from(self.shards[number].range.start != range.end)
            }),
        };
        &self.shards[start..end.max(start)]
    }

    /// The shard with this id.
    pub(crate) fn get(&self, id: ShardId) -> Option<&Arc<Shard>> {
        self.shards.iter().find(|shard| shard.id == id)
    }

    /// All shards, in key order.
    pub(crate) fn shards(&self) -> &[Arc<Shard>] {
        &self.shards
    }

    /// The table with one more shard.
    pub(crate) fn insert(&self, shard: Arc<Shard>) -> Result<Self> {
        self.replace(&[], [shard])
    }

    /// The table without the instances `gone` and with the shards `come`: one swap for a split.
    pub(crate) fn replace(
        &self,
        gone: &[InstanceId],
        come: impl IntoIterator<Item = Arc<Shard>>,
    ) -> Result<Self> {
        let stay = self.shards.iter().filter(|shard| !gone.contains(&shard.instance)).cloned();
        Self::new(stay.chain(come).collect())
    }

    /// The statistics of all indexes.
    pub(crate) fn stats(&self) -> IndexStats {
        let mut stats = IndexStats { shards: self.shards.len() as u64, ..IndexStats::default() };
        let mut before: Option<Guard<Arc<Bundle>>> = None;
        for shard in &self.shards {
            let bundle = shard.load();
            // The halves of a split are neighbours and share regions until each is merged.
            bundle.count(&mut stats, before.as_deref().map(|before| &**before));
            before = Some(bundle);
        }
        stats.memory_bytes = stats.sorted_bytes + stats.append_bytes + stats.filter_bytes;
        stats
    }
}
