//! What the bench asks of a store; the stores behind it, ours and the rivals.
//!
//! Invariants: `insert`, `update` and `delete` return only once the write is durable; values are
//! handed to a callback, so that each store reads them in its cheapest way.

#[cfg(test)]
mod contract_test;
#[cfg(rivals)]
mod lmdb;
#[cfg(test)]
pub(crate) mod memory;
mod name;
mod rival;
#[cfg(rivals)]
mod rocksdb;
mod vmemkv;

use anyhow::Result;

pub(crate) use name::{StoreChoice, StoreName};

/// How many background jobs a store has done.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct JobsDone {
    /// Merges of recent keys.
    pub(crate) reorganizes: u64,
    /// Checkpoints.
    pub(crate) checkpoints: u64,
    /// Splits of shards.
    pub(crate) splits: u64,
}
pub(crate) use vmemkv::Variant;

/// A key and its value.
pub(crate) type Pair = (Vec<u8>, Vec<u8>);

/// A store under test.
pub(crate) trait Store: Sync {
    /// Adds pairs, in any order, not durable before [`settle`](Self::settle).
    fn load(&self, pairs: Vec<Pair>) -> Result<()>;
    /// Removes keys, not durable before [`settle`](Self::settle).
    fn unload(&self, keys: Vec<Vec<u8>>) -> Result<()>;
    /// Makes everything durable and brings the store into its resting shape.
    fn settle(&self) -> Result<()>;
    /// Makes a store that was just opened like one that has taken writes for long, where that is faster.
    fn warm_up_writes(&self) -> Result<()> {
        Ok(())
    }
    /// Hands the value to `read`; whether the key is there.
    fn get(&self, key: &[u8], read: &mut dyn FnMut(&[u8])) -> Result<bool>;
    /// Hands the values of several keys to `read`, in any order; how many are there. One by one, if the store has no
    /// other way.
    fn get_each(&self, keys: &[&[u8]], read: &mut dyn FnMut(&[u8])) -> Result<usize> {
        keys.iter().try_fold(0, |found, key| Ok(found + usize::from(self.get(key, read)?)))
    }
    /// Sets a key that is absent; false, and nothing done, if it is there. Durable.
    fn insert(&self, key: &[u8], value: &[u8]) -> Result<bool>;
    /// Sets a key that is there; false, and nothing done, if it is absent. Durable.
    fn update(&self, key: &[u8], value: &[u8]) -> Result<bool>;
    /// Removes a key; false if it is absent. Durable.
    fn delete(&self, key: &[u8]) -> Result<bool>;
    /// Hands at most `limit` entries from `start` on to `read`, in key order; how many.
    fn scan(&self, start: &[u8], limit: usize, read: &mut dyn FnMut(&[u8], &[u8]))
    -> Result<usize>;
    /// The exact number of keys.
    fn count(&self) -> Result<u64>;
    /// Forces the store to reorganize; nothing for a store that has no such thing.
    fn reorganize(&self) -> Result<()>;
    /// Forces a checkpoint; nothing for a store that has no such thing.
    fn checkpoint(&self) -> Result<()>;
    /// Background jobs since it was opened; none of a store that does not say.
    fn jobs_done(&self) -> JobsDone {
        JobsDone::default()
    }
    /// Puts together what is scanned together, durably; nothing for a store that cannot.
    fn defragment(&self) -> Result<()>;
    /// Closes the store in order.
    fn close(self: Box<Self>) -> Result<()>;
}
