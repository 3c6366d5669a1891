//! LMDB as a store, through `heed`.
//!
//! Invariants: each write is a transaction of its own, whose commit syncs it; a condition is looked
//! at inside it, so it holds when the write is made.

use std::ops::Bound;
use std::path::Path;

use anyhow::Result;
use heed::types::Bytes;
use heed::{CompactionOption, Database, Env, EnvFlags, EnvOpenOptions, FlagSetMode, RwTxn};

use super::rival::Configuration;
use super::{Pair, Store};

/// Addresses for the file, which is as long with `WRITE_MAP`, but a hole where nothing is written.
const MAP_BYTES: usize = 1 << 40;
/// Threads that may read: as many as the command line allows, and those that verify.
const MAX_READERS: u32 = 1100;

/// Deletes of one transaction, each of which may change a page of its own.
const UNLOADED_TOGETHER: usize = 10_000;

/// The version of the library.
pub(super) fn version() -> String {
    let version = heed::lmdb_version();
    format!("{}.{}.{}", version.major, version.minor, version.patch)
}

/// An open environment and its one table.
pub(super) struct Lmdb {
    env: Env,
    table: Database<Bytes, Bytes>,
}

impl Lmdb {
    /// Opens `dir`, which is there. The reasons for the options are in `docs/benchmarks/rivals.md`.
    pub(super) fn open(dir: &Path, configuration: Configuration) -> Result<Self> {
        let mut options = EnvOpenOptions::new();
        options.map_size(MAP_BYTES).max_readers(MAX_READERS);
        let flags = match configuration {
            Configuration::Seed => EnvFlags::WRITE_MAP,
            Configuration::Tuned => EnvFlags::NO_READ_AHEAD | EnvFlags::NO_MEM_INIT,
        };
        // SAFETY: none of the flags gives up syncs or locks. The directory belongs to this run, so
        // nobody else changes the file under the map.
        let env = unsafe {
            options.flags(flags);
            options.open(dir)?
        };
        let mut transaction = env.write_txn()?;
        let table = env.create_database(&mut transaction, None)?;
        transaction.commit()?;
        Ok(Self { env, table })
    }

    /// Makes a change if the key is there, or is not, as `wanted`; whether it was made.
    fn change(
        &self,
        key: &[u8],
        wanted: bool,
        apply: impl FnOnce(&mut RwTxn<'_>) -> heed::Result<()>,
    ) -> Result<bool> {
        let mut transaction = self.env.write_txn()?;
        if self.table.get(&transaction, key)?.is_some() != wanted {
            return Ok(false);
        }
        apply(&mut transaction)?;
        transaction.commit()?;
        Ok(true)
    }

    /// Commits what `apply` does without a sync: keys in random order would have most pages written for each.
    fn unsynced(&self, apply: impl FnOnce(&mut RwTxn<'_>) -> heed::Result<()>) -> Result<()> {
        // SAFETY: a load has one thread, and a corpus whose load did not end is made anew.
        let set = |mode| unsafe { self.env.set_flags(EnvFlags::NO_SYNC, mode) };
        let mut transaction = self.env.write_txn()?;
        apply(&mut transaction)?;
        set(FlagSetMode::Enable)?;
        let committed = transaction.commit();
        set(FlagSetMode::Disable)?;
        Ok(committed?)
    }
}

impl Store for Lmdb {
    fn load(&self, pairs: Vec<Pair>) -> Result<()> {
        self.unsynced(|transaction| {
            pairs.iter().try_for_each(|(key, value)| self.table.put(transaction, key, value))
        })
    }

    fn unload(&self, keys: Vec<Vec<u8>>) -> Result<()> {
        keys.chunks(UNLOADED_TOGETHER).try_for_each(|keys| {
            self.unsynced(|transaction| {
                keys.iter().try_for_each(|key| self.table.delete(transaction, key).map(drop))
            })
        })
    }

    fn settle(&self) -> Result<()> {
        Ok(self.env.force_sync()?)
    }

    fn get(&self, key: &[u8], read: &mut dyn FnMut(&[u8])) -> Result<bool> {
        let transaction = self.env.read_txn()?;
        let found = self.table.get(&transaction, key)?;
        if let Some(value) = found {
            read(value);
        }
        Ok(found.is_some())
    }

    fn insert(&self, key: &[u8], value: &[u8]) -> Result<bool> {
        self.change(key, false, |transaction| self.table.put(transaction, key, value))
    }

    fn update(&self, key: &[u8], value: &[u8]) -> Result<bool> {
        self.change(key, true, |transaction| self.table.put(transaction, key, value))
    }

    fn delete(&self, key: &[u8]) -> Result<bool> {
        self.change(key, true, |transaction| self.table.delete(transaction, key).map(|_| ()))
    }

    fn scan(
        &self,
        start: &[u8],
        limit: usize,
        read: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<usize> {
        let transaction = self.env.read_txn()?;
        let range: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Included(start), Bound::Unbounded);
        let mut entries = 0;
        for entry in self.table.range(&transaction, &range)?.take(limit) {
            let (key, value) = entry?;
            read(key, value);
            entries += 1;
        }
        Ok(entries)
    }

    fn count(&self) -> Result<u64> {
        let transaction = self.env.read_txn()?;
        Ok(self.table.len(&transaction)?)
    }

    /// Pages stay where they were first written: only a copy, as by `mdb_copy -c`, has them in order.
    fn defragment(self: Box<Self>) -> Result<()> {
        let (data, copy) = (self.env.path().join("data.mdb"), self.env.path().join("copy.mdb"));
        self.env.copy_to_path(&copy, CompactionOption::Enabled)?.sync_all()?;
        self.close()?;
        Ok(std::fs::rename(copy, data)?)
    }

    fn close(self: Box<Self>) -> Result<()> {
        self.env.prepare_for_closing().wait();
        Ok(())
    }
}
