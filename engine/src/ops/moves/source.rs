//! The source's part: the copy, and the pause at its end.
//!
//! A copy is a scan while the shard is written, chunk by chunk, with nothing held in between. It is
//! not of one moment; with the changes after the revision at which it began, in their order, it is:
//! each of them sets a key to what it was then, whatever the scan has met.
//!
//! Invariants: only what is durable is shown, so that nobody has what a crash of this node takes
//! back; the revision of a copy is durable too.

use std::sync::Arc;
use std::time::Duration;

use crate::api::{CopyChunk, FrozenShard, ScanOptions};
use crate::core::Core;
use crate::error::{Error, ErrorKind, Result};
use crate::index::Shard;
use crate::options::{Durability, Visibility};
use crate::space::LogHold;
use crate::types::{KeyRange, Revision, ShardId};
use crate::value_log::Checksums;

impl Core {
    /// See [`Engine::hold_log`](crate::Engine::hold_log).
    pub(crate) fn hold_log(&self) -> LogHold {
        let hold = self.space.hold_log();
        self.look_at_disk();
        hold
    }

    /// See [`Engine::begin_copy`](crate::Engine::begin_copy).
    pub(crate) fn begin_copy(&self, id: ShardId, epoch: u64) -> Result<Revision> {
        let shard = self.served(id, epoch)?;
        // Whoever has a revision has applied: a scan from here on sees it, or something newer.
        let revision = shard.revision.last();
        self.wait_for_log()?;
        Ok(revision)
    }

    /// See [`Engine::copy_chunk`](crate::Engine::copy_chunk).
    pub(crate) fn copy_chunk(
        &self,
        id: ShardId,
        epoch: u64,
        from: &[u8],
        max_bytes: usize,
    ) -> Result<CopyChunk> {
        let shard = self.served(id, epoch)?;
        if from < shard.range.start.as_slice() || !shard.range.is_before_end(from) {
            return Err(Error::invalid(format!("the copy of shard {id} cannot begin there")));
        }
        let range = KeyRange::new(from, shard.range.end.clone());
        let options = ScanOptions { range, max_bytes, ..ScanOptions::default() };
        let mut expiries = Vec::new();
        let chunk = self.scan_noting(&options, Checksums::All, Some(&mut expiries))?;
        if expiries.iter().all(|expiry_ms| *expiry_ms == 0) {
            expiries.clear();
        }
        let options = &self.store.options;
        if options.visibility == Visibility::Applied || options.durability != Durability::Sync {
            self.wait_for_log()?;
        }
        let again = self.served(id, epoch)?;
        if again.instance != shard.instance {
            return Err(not_served(id, epoch));
        }
        let (entries, covered_to, done) = (chunk.entries, chunk.covered_to, chunk.done);
        Ok(CopyChunk { from: from.to_vec(), entries, covered_to, done, expiries })
    }

    /// See [`Engine::freeze_shard`](crate::Engine::freeze_shard).
    pub(crate) fn freeze_shard(
        &self,
        id: ShardId,
        epoch: u64,
        time: Duration,
    ) -> Result<FrozenShard> {
        let shard = {
            // So that it is not split or merged meanwhile, nor is after.
            let _state = self.table_lock.lock();
            self.check_writable()?;
            let shard = self.served(id, epoch)?;
            if !shard.gate.freeze(time) {
                return Err(not_served(id, epoch));
            }
            shard
        };
        self.stripes.pass();
        let revision = shard.revision.last();
        self.wait_for_log()?;
        Ok(FrozenShard { revision, thaws_in: shard.gate.thaws_in() })
    }

    /// See [`Engine::thaw_shard`](crate::Engine::thaw_shard).
    pub(crate) fn thaw_shard(&self, id: ShardId, epoch: u64) -> Result<()> {
        self.served(id, epoch)?.gate.thaw();
        Ok(())
    }

    /// The shard, if it is served here under this epoch.
    fn served(&self, id: ShardId, epoch: u64) -> Result<Arc<Shard>> {
        let shard = self.store.table.load().get(id).cloned();
        let served = shard.filter(|shard| shard.epoch() == epoch && shard.gate.serves());
        served.ok_or_else(|| not_served(id, epoch))
    }
}

fn not_served(id: ShardId, epoch: u64) -> Error {
    let what = format!("shard {id} is not served here under epoch {epoch}");
    Error::new(ErrorKind::NotServed, what)
}
