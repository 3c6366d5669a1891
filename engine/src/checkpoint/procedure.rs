//! The checkpoint, step by step. A crash before step 7 leaves the last checkpoint and a log that
//! reaches back to it; files that no manifest names are removed by the next open.
//!
//! 1. Note the value segments that are empty; `checkpoint_lsn :=` the reserved end of the log. In
//!    this order: what the log from there on refers to lies in none of them.
//! 2. Freeze every dirty shard, pass the stripes; copy the results of requests and the list of shards;
//!    `freeze_lsn :=` the reserved end; take the outcomes of operations. The table lock is held from 1 to here.
//! 3. Base lengths := tail, rounded up to a page; pass the stripes; show them to readers.
//! 4. Wait until `freeze_lsn` is durable. Readers take what 5 files for durable.
//! 5. Merge each frozen shard, write a T1 file, of what changed in it or of all, and let the shard go
//!    on with the merged region.
//! 6. Sync the value log from where it was last synced, the T1 files and `t1/`. Most of the time goes
//!    here, so nothing is frozen any more.
//! 7. Write MANIFEST aside, sync it, rename it, sync the root: the commit.
//! 8. Recycle the log before `checkpoint_lsn`; free the segments noted in 1; remove old T1 files.
//!
//! Invariants: a shard that was frozen is merged and published also when a later step fails, and
//! is dirty again then; after a failed sync the log is poisoned; only frozen shards are kept alive, for one that is
//! split meanwhile would keep all of its index in memory, uncounted, until the commit.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Instant;

use crate::sync::primitives::MutexGuard;

use super::Committed;
use super::manifest::{MANIFEST, Manifest, ManifestShard, index_path};
use super::manifest_rules;
use super::write_index::Unsynced;
use crate::api::CheckpointReport;
use crate::core::Core;
use crate::error::{Error, ErrorKind, Result};
use crate::index::Shard;
use crate::io::replace_file;
use crate::jobs::pace::Pace;
use crate::jobs::triggers;
use crate::stats::Counters;
use crate::types::CheckpointId;
use crate::value_log::ValueLog;

/// Shards that are looked at before a rest.
const MOST_LOOKED_AT: usize = 64;

/// A shard between its freeze and its publication.
struct Frozen<'a> {
    shard: Arc<Shard>,
    _structural: MutexGuard<'a, ()>,
}

impl Core {
    /// Makes a checkpoint.
    pub(crate) fn checkpoint(&self) -> Result<CheckpointReport> {
        self.checkpoint_with(&|| ())
    }

    /// The same; `control` is asked between the pieces of step 6, and may sleep.
    pub(crate) fn checkpoint_with(&self, control: &dyn Fn()) -> Result<CheckpointReport> {
        let mut committed = self.checkpointing.lock();
        self.check_writable()?;
        let _whole = self.whole();
        // Blocks that wait to be used again for values may be what the new files lack.
        self.look_at_disk();
        let attempt = committed.next_attempt;
        committed.next_attempt = CheckpointId(attempt.0 + 1);
        let had_leftovers = self.space.take_leftovers();
        let result = self.attempt(attempt, &mut committed, control);
        if result.is_err() && had_leftovers {
            self.space.note_leftovers();
        }
        if result.is_err() && self.wal.poisoned().is_none() {
            // Nothing was renamed: the files of this attempt are nobody's, and on a full disk they
            // are what the next attempt lacks. Poisoned, the new manifest may be there: keep all.
            remove_unnamed(self, &mut committed);
        }
        self.space.index_settled();
        self.recount_memory();
        let counters = &self.store.counters;
        Counters::add(
            if result.is_ok() { &counters.checkpoints } else { &counters.checkpoints_failed },
            1,
        );
        result
    }

    fn attempt(
        &self,
        attempt: CheckpointId,
        committed: &mut Committed,
        control: &dyn Fn(),
    ) -> Result<CheckpointReport> {
        let mut clock = Clock::start();
        let mut report = CheckpointReport { id: attempt, ..CheckpointReport::default() };
        // So that 2 seldom has to.
        self.settle_all()?;
        // 1.
        let state = self.table_lock.lock();
        let log_bytes = self.wal.bytes_since_checkpoint();
        let empty_segments = self.store.value_log.empty_segments();
        let checkpoint_lsn = self.wal.appended_lsn();
        report.lsn = checkpoint_lsn;
        // 2.
        let table = self.store.table.load_full();
        let locks: Vec<_> =
            table.shards().iter().map(|shard| Arc::clone(&shard.structural)).collect();
        let mut frozen = Vec::new();
        let mut freeze = || {
            for (shard, lock) in table.shards().iter().zip(&locks) {
                // Waits for one that is busy: its running merge does not count, it began earlier. So
                // it is with what a split or merge has left frozen since.
                let structural = lock.lock();
                self.settle_frozen(shard)?;
                if shard.is_dirty() || !committed.files.contains_key(&shard.instance) {
                    shard.freeze()?;
                    frozen.push(Frozen { shard: Arc::clone(shard), _structural: structural });
                }
            }
            Ok(())
        };
        let hurry = self.requests.hurry();
        let all_frozen = freeze();
        drop(hurry);
        // Also after a failure: who finds a shard frozen may merge it at once.
        self.end_freeze();
        all_frozen?;
        // Behind the pass: it has the results of all records before `checkpoint_lsn`. Before
        // `freeze_lsn`: it has none of a record that may get lost.
        let (results, _) = self.store.results.encode();
        // Nor a revision of such a record, behind which a move would go on.
        let mut shards: Vec<_> = table.shards().iter().map(|shard| describe(shard)).collect();
        let freeze_lsn = self.wal.appended_lsn();
        let (next_instance, next_shard) = (state.next_instance, state.next_shard);
        let operations = state.operations.list();
        drop((state, table));
        report.freeze_us = clock.lap_us();
        // 3.
        let mark = self.store.value_log.begin_base(&empty_segments);
        self.stripes.pass();
        self.store.value_log.publish_base(&mark).map_err(|error| self.poisoned_by(error))?;
        report.base_us = clock.lap_us();
        // 4. If it fails the shards stay frozen: a published merge has dropped its tombstones.
        self.wal.wait(freeze_lsn)?;
        // A write that the freeze has waited for may have panicked half-way.
        self.check_writable()?;
        report.wait_durable_us = clock.lap_us();
        // 5.
        let mut outcome = Ok(());
        let waiting: Vec<_> = frozen.iter().map(|frozen| Arc::downgrade(&frozen.shard)).collect();
        let finished = Cell::new(0);
        let duty = || self.checkpoint_duty(&waiting[finished.get()..]);
        let pace = Pace::of_holder(self, &duty).on_schedule();
        let between = |handed| pace.step(handed);
        let mut chains = BTreeMap::new();
        let mut written_shards = Vec::with_capacity(frozen.len());
        let mut unsynced = Unsynced::new(&between);
        let parts =
            self.choose_parts(frozen.iter().map(|frozen| &*frozen.shard), committed, log_bytes);
        for (Frozen { shard, _structural }, part) in frozen.into_iter().zip(parts) {
            let _merging = self.memory.begin_merge(shard.load().merge_bytes());
            let mut chain = committed.files.get(&shard.instance).cloned().unwrap_or_default();
            let written =
                self.finish_shard(&shard, part, attempt, &mut chain, &mut unsynced, &mut outcome);
            if outcome.is_ok() {
                report.index_bytes += chain.files.last().map_or(0, |file| file.bytes);
            }
            // Its lock goes here: a full append region need not wait for the other shards.
            written_shards.push(written);
            chains.insert(shard.instance, chain);
            finished.set(finished.get() + 1);
        }
        report.write_index_us = clock.lap_us();
        // 6.
        let duty = || self.checkpoint_duty(&[]);
        let pace = Pace::new(self, &duty).on_schedule();
        let between = |handed| {
            pace.step(handed);
            pace.ask(control);
        };
        outcome = outcome.and_then(|()| {
            let synced = self.store.value_log.sync_base(&mark, &between);
            synced.map_err(|error| self.poisoned_by(error))
        });
        report.sync_values_us = clock.lap_us();
        outcome = outcome.and_then(|()| self.sync_index(&mut unsynced, &between));
        outcome = outcome.and_then(|()| self.sync_dir("t1"));
        report.write_index_us += clock.lap_us();
        // 7.
        let segments = ValueLog::bases(&mark);
        let births = committed.births_of(&segments, attempt);
        let instances: Vec<_> = shards.iter().map(|shard| shard.instance).collect();
        for shard in &mut shards {
            let chain =
                chains.get(&shard.instance).or_else(|| committed.files.get(&shard.instance));
            shard.files = chain.map(|chain| chain.files.clone()).unwrap_or_default();
        }
        outcome = outcome.and_then(|()| {
            let manifest = Manifest {
                checkpoint: attempt,
                checkpoint_lsn,
                freeze_lsn,
                next_instance,
                next_shard,
                value_segment_bytes: self.store.options.value_segment_bytes,
                revision_floor: self.feed.floor(),
                segments,
                shards,
                operations,
                results,
                births: births.values().copied().collect(),
                expiries: ValueLog::expiries(&mark),
            };
            self.commit(&manifest)
        });
        report.manifest_us = clock.lap_us();
        if let Err(error) = outcome {
            written_shards.iter().for_each(|written| self.undo_index(written, committed));
            return Err(error);
        }
        // 8.
        self.store.value_log.commit_base(&mark);
        committed.births = births;
        let unnamed = committed.replace(chains, instances.into_iter());
        let (index_bytes, whole_index_bytes) = committed.index_bytes();
        self.space.set_index_files(index_bytes, whole_index_bytes);
        self.wal.retire(checkpoint_lsn);
        let counters = &self.store.counters;
        Counters::add(&counters.value_segments_freed, empty_segments.len() as u64);
        self.store.value_log.free(&empty_segments);
        remove_old(self, committed, &unnamed);
        report.recycle_us = clock.lap_us();
        report.duration_us = clock.total_us();
        Counters::add(&counters.checkpoint_us, report.duration_us);
        self.last_checkpoint.lock().clone_from(&report);
        Ok(report)
    }

    /// The part of the time that a checkpoint may take beside others, while it holds these shards
    /// frozen.
    fn checkpoint_duty(&self, frozen: &[Weak<Shard>]) -> f64 {
        let duty = triggers::checkpoint_duty(
            self.wal.bytes_since_checkpoint(),
            self.space.checkpoint_bytes(),
            self.space.holds_up_writers(),
        );
        // Of very many shards, some: whoever comes to wait for one says so.
        let looked_at = frozen.iter().step_by(1 + frozen.len() / MOST_LOOKED_AT);
        looked_at
            .filter_map(Weak::upgrade)
            .map(|shard| self.merge_duty(&shard))
            .fold(duty, f64::max)
    }

    /// Gives every shard that a split or merge has left frozen regions of its own.
    fn settle_all(&self) -> Result<()> {
        for shard in self.store.shards_in_turn() {
            if shard.load().frozen.is_some() {
                let hurry = self.requests.hurry();
                let _structural = shard.structural.lock();
                drop(hurry);
                self.settle_frozen(&shard)?;
            }
        }
        Ok(())
    }

    fn sync_dir(&self, folder: &str) -> Result<()> {
        self.disk
            .sync_dir(Path::new(folder))
            .map_err(|error| self.poisoned_by(Error::sync(self.disk.root().join(folder), &error)))
    }

    fn commit(&self, manifest: &Manifest) -> Result<()> {
        manifest_rules::check(manifest).map_err(|rule| {
            let what = format!("the checkpoint is given up: {rule}; please report this");
            self.poisoned_by(Error::new(ErrorKind::Corrupt, what))
        })?;
        replace_file(&*self.disk, Path::new(MANIFEST), &manifest.encode()).map_err(|error| {
            // A full disk fails before the rename; after anything else nobody knows what a crash
            // would leave, so nothing may be written on top.
            if error.kind() == ErrorKind::DiskFull { error } else { self.poisoned_by(error) }
        })
    }

    /// After a failed sync the kernel may have dropped the pages and call them clean: stop.
    pub(super) fn poisoned_by(&self, error: Error) -> Error {
        self.wal.poison(&format!("a checkpoint failed: {error}; reopen the engine"));
        error
    }
}

/// A shard as it is now, but for its files.
fn describe(shard: &Shard) -> ManifestShard {
    ManifestShard {
        id: shard.id,
        instance: shard.instance,
        epoch: shard.epoch(),
        revision: shard.revision.last(),
        files: Vec::new(),
        range: shard.range.clone(),
        life: shard.life(),
    }
}

/// Removes files that the committed manifest does not name any more. A failure is left for the next
/// time, which looks for itself.
fn remove_old(core: &Core, committed: &mut Committed, unnamed: &[PathBuf]) {
    if committed.strays {
        remove_unnamed(core, committed);
    } else {
        committed.strays = unnamed.iter().filter(|path| !remove(core, path)).count() > 0;
    }
}

/// Removes all T1 files that the committed manifest does not name. A failure is left for the next
/// time.
pub(crate) fn remove_unnamed(core: &Core, committed: &mut Committed) {
    let named: std::collections::HashSet<String> = committed
        .files
        .iter()
        .flat_map(|(instance, chain)| {
            chain.files.iter().map(|file| index_path(*instance, file.attempt))
        })
        .filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned()))
        .collect();
    let names = core.disk.list(Path::new("t1"));
    committed.strays = names.is_err();
    for name in names.unwrap_or_default() {
        if name.ends_with(".t1") && !named.contains(&name) {
            committed.strays |= !remove(core, &Path::new("t1").join(name));
        }
    }
}

fn remove(core: &Core, path: &Path) -> bool {
    if core.backups.holds(path) {
        return false;
    }
    let result = core.disk.remove(path);
    if let Err(error) = &result {
        tracing::warn!(file = %path.display(), %error, "cannot remove an old index file");
    }
    result.is_ok()
}

/// Times the phases.
struct Clock {
    started: Instant,
    lap: Instant,
}

impl Clock {
    fn start() -> Self {
        let now = Instant::now();
        Self { started: now, lap: now }
    }

    /// Microseconds since the last lap.
    fn lap_us(&mut self) -> u64 {
        let now = Instant::now();
        let lap = now.duration_since(std::mem::replace(&mut self.lap, now));
        lap.as_micros() as u64
    }

    /// Microseconds since the start.
    fn total_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }
}

/// The highest attempt among the files of `t1/`, so that no name is used twice.
pub(crate) fn highest_attempt(names: &[String]) -> CheckpointId {
    let attempt = |name: &String| name.strip_suffix(".t1")?.split_once('-')?.1.parse().ok();
    CheckpointId(names.iter().filter_map(attempt).max().unwrap_or(0))
}
