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
pub(crate) use vmemkv::Variant;
#[cfg(test)]
pub(crate) use vmemkv::VmemkvStore;

/// Background jobs of one kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Done {
    pub(crate) count: u64,
    /// Of all of them.
    pub(crate) time_us: u64,
}

/// The background jobs that a store has done.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct JobsDone {
    /// Merges of recent keys.
    pub(crate) reorganizes: Done,
    /// Checkpoints.
    pub(crate) checkpoints: Done,
    /// Splits of shards.
    pub(crate) splits: Done,
}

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
    /// Leaves the store alone until it has ended the work that it takes up by itself. It is asked for none.
    fn rest(&self) -> Result<()> {
        Ok(())
    }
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
    /// Its background jobs; none of a store that has no such jobs to be forced.
    fn jobs(&self) -> Option<&dyn Jobs> {
        None
    }
    /// Puts together what is scanned together, durably, and closes the store.
    fn defragment(self: Box<Self>) -> Result<()>;
    /// Closes the store in order.
    fn close(self: Box<Self>) -> Result<()>;
}

/// The background jobs of a store.
pub(crate) trait Jobs {
    /// Merges the recent keys into the sorted ones.
    fn reorganize(&self) -> Result<()>;
    /// Makes all durable and drops the log.
    fn checkpoint(&self) -> Result<()>;
    /// Those since the store was opened.
    fn done(&self) -> JobsDone;
}
