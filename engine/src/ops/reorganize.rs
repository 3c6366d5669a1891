//! Merging a shard's append region into its sorted region, and what makes that happen.
//!
//! Invariants: the freeze is the only pause that a writer sees; a merge is published only when the
//! log is durable up to the freeze, else a dropped tombstone could come undone (and a tombstone that
//! an index file still lacks stays; many of them bring a checkpoint); if that wait
//! fails the shard stays frozen, which is readable, and the engine is read-only anyway.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::core::Core;
use crate::error::{Error, Result};
use crate::index::{Bundle, Shard, Slot};
use crate::jobs::Wanted;
use crate::jobs::pace::Pace;
use crate::jobs::triggers::{self, Reorganize, ShardSizes};
use crate::stats::Counters;
use crate::sync::primitives::{MutexGuard, thread};
use crate::types::{Lsn, ShardId, Value};

/// While somebody else merges. It is the rest of a merge that is waited for, or its freeze.
const LOOK_FOR_ROOM_EVERY: Duration = Duration::from_millis(1);

impl Core {
    /// Merges the append regions of one shard, or of all.
    pub(crate) fn reorganize(&self, only: Option<ShardId>) -> Result<()> {
        let mut found = false;
        for shard in
            self.store.shards_in_turn().filter(|shard| only.is_none_or(|id| id == shard.id))
        {
            found = true;
            // Without recent entries it is still worth it for tombstones.
            let bundle = shard.load();
            let least = usize::from(bundle.sorted.live() == bundle.sorted.len());
            drop(bundle);
            self.reorganize_shard(&shard, least)?;
        }
        match only {
            Some(id) if !found => Err(Error::invalid(format!("shard_id {id} is not on this node"))),
            _ => Ok(()),
        }
    }

    /// Merges the append regions that are worth it, for as long as the log ends at `lsn` and no other job waits.
    /// Without writes nothing else would, nor ask for the checkpoint that many deletes wait for.
    pub(crate) fn reorganize_at_rest(&self, lsn: Lsn) -> Result<()> {
        let is_at_rest = || {
            self.wal.appended_lsn() == lsn
                && self.check_writable().is_ok()
                && !self.requests.any_waits()
                && !self.requests.is_closed()
        };
        // On a full disk they are the reclaimer's business.
        let may_checkpoint = || !self.checkpointing.is_locked() && !self.space.is_full();
        for shard in self.store.shards_in_turn().take_while(|_| is_at_rest()) {
            let is_due = self.is_merged_at_rest(&shard.load());
            if is_due && let Some(structural) = shard.structural.try_lock() {
                Counters::add(&self.store.counters.reorganizes_early, 1);
                self.reorganize_held(&shard, 1, structural)?;
            } else if shard.gate.is_open() && shard.load().is_dirty() && may_checkpoint() {
                self.checkpoint_for_deletes(&shard);
            }
        }
        Ok(())
    }

    /// Asks for the merges that free memory, if that is full. A refused insert asks only for its own shard's.
    pub(crate) fn ask_for_memory(&self) {
        if !self.memory.is_full() || self.check_writable().is_err() {
            return;
        }
        for shard in self.store.table.load_full().shards() {
            if shard.gate.serves() && self.reorganize_is_due(&shard.load()).is_some() {
                self.requests.reorganize(shard);
            }
        }
    }

    /// Asks for a checkpoint if many tombstones of a shard's sorted region wait for one.
    fn checkpoint_for_deletes(&self, shard: &Shard) {
        let ShardSizes { sorted_tombstones, sorted_entries, .. } = sizes(&shard.load());
        if self.store.options.background
            && triggers::deletes_want_checkpoint(
                sorted_tombstones,
                sorted_entries,
                self.memory.is_full(),
            )
        {
            self.requests.checkpoint(Wanted::Now);
        }
    }

    fn is_merged_at_rest(&self, bundle: &Bundle) -> bool {
        // New keys are not to be refused for a merge that nobody needs; it makes at most a copy.
        let most_bytes = self.memory.used_bytes() + bundle.memory_bytes() as u64;
        triggers::reorganize_pays_at_rest(&sizes(bundle)) && most_bytes < self.memory.budget_bytes()
    }

    /// Merges a shard whose append region has at least `min_entries`, or that was left frozen. A
    /// shard whose place others have taken is left alone.
    pub(crate) fn reorganize_shard(&self, shard: &Shard, min_entries: usize) -> Result<()> {
        let hurry = self.requests.hurry();
        let structural = shard.structural.lock();
        drop(hurry);
        self.reorganize_held(shard, min_entries, structural)
    }

    /// The same for who has the lock.
    fn reorganize_held(
        &self,
        shard: &Shard,
        min_entries: usize,
        _structural: MutexGuard<'_, ()>,
    ) -> Result<()> {
        if shard.is_retired() {
            return Ok(());
        }
        self.check_writable()?;
        self.settle_frozen(shard)?;
        if shard.load().active.len() < min_entries {
            return Ok(());
        }
        let started = Instant::now();
        shard.freeze()?;
        self.end_freeze();
        let freeze_lsn = self.wal.appended_lsn();
        self.wal.wait(freeze_lsn)?;
        // What was frozen is in no file yet: the shard stays dirty.
        let merging = self.memory.begin_merge(shard.load().merge_bytes());
        let duty = || self.merge_duty(shard);
        let pace = Pace::of_holder(self, &duty);
        let merged = shard.merge_frozen(self.store.options.bloom, &|| pace.step(0));
        shard.publish_merged(merged, true)?;
        self.recount_memory();
        drop(merging);
        self.checkpoint_for_deletes(shard);
        let (counters, took_us) = (&self.store.counters, started.elapsed().as_micros() as u64);
        Counters::add(&counters.reorganizes, 1);
        Counters::add(&counters.reorganize_us, took_us);
        self.last_reorganize_us.store(took_us, Ordering::Relaxed);
        Ok(())
    }

    /// The part of the time that a merge of this shard, which is frozen, may take beside others.
    pub(crate) fn merge_duty(&self, shard: &Shard) -> f64 {
        let bundle = shard.load();
        let (entries, capacity) = (bundle.active.len(), bundle.active.capacity());
        let others_wait = self.requests.any_waits();
        let short = self.memory.is_full() || self.space.holds_up_writers();
        triggers::merge_duty(entries, capacity, short, others_wait)
    }

    /// Waits until a full append region has room. The caller holds no stripe and no room in the
    /// log.
    pub(crate) fn make_room(&self, shard: &Shard) -> Result<()> {
        let started = Instant::now();
        // Also over its own merge.
        let _hurry = self.requests.hurry();
        let full = Arc::clone(&shard.load().active);
        let least = full.capacity() / 2;
        let result = loop {
            // Whoever comes first merges; the others have room as soon as the region is frozen.
            if full.len() < least || !Arc::ptr_eq(&shard.load().active, &full) {
                break Ok(());
            }
            if let Some(structural) = shard.structural.try_lock() {
                break self.reorganize_held(shard, least, structural);
            }
            thread::sleep(LOOK_FOR_ROOM_EVERY);
        };
        let counters = &self.store.counters;
        Counters::add(&counters.stalls_append, 1);
        Counters::add(&counters.stalls_append_us, started.elapsed().as_micros() as u64);
        result
    }

    /// Whether a shard's append region should be merged now.
    pub(crate) fn reorganize_is_due(&self, bundle: &Bundle) -> Option<Reorganize> {
        triggers::reorganize_is_due(&sizes(bundle), self.memory.is_full())
    }

    /// Refuses a change that makes a new key while there is no memory for one, and asks for what
    /// frees some. Under the key's stripe, and before the change is planned: a large value would have
    /// been written by then, in vain.
    pub(crate) fn check_memory(&self, key: &[u8], value: Option<Value<'_>>) -> Result<()> {
        if value.is_none() || !self.memory.is_full() {
            return Ok(());
        }
        let shard = self.store.shard_of(key)?;
        let found = shard.load().lookup(key).map(|found| found.cell.load().decode());
        if found.is_some_and(|slot| slot != Slot::Tombstone) {
            return Ok(());
        }
        Counters::add(&self.store.counters.memory_refusals, 1);
        if self.store.options.background && self.reorganize_is_due(&shard.load()).is_some() {
            self.requests.reorganize(&shard);
        }
        Err(self.memory.refusal())
    }

    /// A scan goes over these regions: it is cheaper when the recent keys are few.
    pub(crate) fn note_scan(&self, shard: &Arc<Shard>, bundle: &Bundle) {
        if bundle.active.len() == 0 {
            return;
        }
        bundle.active.mark_scanned();
        if self.store.options.background && self.reorganize_is_due(bundle).is_some() {
            self.requests.reorganize(shard);
        }
    }

    /// Whether the log, or what was written to the value log, is long enough for a checkpoint.
    pub(crate) fn checkpoint_is_due(&self) -> bool {
        let log_bytes = self.wal.bytes_since_checkpoint();
        let tail_bytes = self.store.value_log.tail_bytes_since_base();
        triggers::checkpoint_is_due(log_bytes, tail_bytes, self.space.checkpoint_bytes())
    }

    /// Asks for the jobs that a write has made due, and slows its caller when they do not keep up.
    /// The write made its append region grow by `grown` entries.
    pub(crate) fn trigger(&self, shard: &Arc<Shard>, grown: usize) {
        let options = &self.store.options;
        let bundle = shard.load();
        if grown > 0 {
            let shards = self.store.table.load().shards().len();
            if triggers::recount_is_due(bundle.active.len(), grown, shards) {
                self.recount_memory();
            }
        }
        if !options.background {
            return;
        }
        if self.reorganize_is_due(&bundle).is_some() {
            self.requests.reorganize(shard);
        }
        if self.split_is_due(shard) {
            self.requests.split(shard);
        }
        if self.checkpoint_is_due() {
            self.requests.checkpoint(Wanted::IfDue);
        }
        let pause_us = if grown == 0 { 0 } else { triggers::writer_pause_us(&sizes(&bundle)) };
        drop(bundle);
        if pause_us > 0 {
            thread::sleep(Duration::from_micros(pause_us));
            Counters::add(&self.store.counters.slowed_append, 1);
            Counters::add(&self.store.counters.slowed_append_us, pause_us);
        }
    }
}

fn sizes(bundle: &Bundle) -> ShardSizes {
    ShardSizes {
        append_entries: bundle.active.len(),
        append_capacity: bundle.active.capacity(),
        sorted_entries: bundle.sorted.len(),
        sorted_tombstones: bundle.sorted.len() - bundle.sorted.live(),
        scanned: bundle.active.was_scanned(),
        frozen: bundle.frozen.is_some(),
    }
}
