//! What the engine counts, and the snapshot that callers get.
//!
//! Invariant: counters only rise; a snapshot reads each of them once, without a common instant.

mod lanes;

pub(crate) use lanes::CounterLanes;

use crate::api::CheckpointReport;
use crate::types::Lsn;
use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        /// The live counters.
        #[derive(Default)]
        pub(crate) struct Counters { $($(#[$doc])* pub(crate) $name: Count),* }

        /// The counters at one moment, since the engine was opened.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct CounterValues { $($(#[$doc])* pub $name: u64),* }

        impl Counters {
            fn add_to(&self, all: &mut CounterValues) {
                $(all.$name += self.$name.0.load(Ordering::Relaxed);)*
            }
        }
    };
}

counters! {
    /// Keys set (applied), batches included.
    puts,
    /// Of those, keys that were not there before.
    inserts,
    /// Keys removed (applied), batches and ranges included.
    deletes,
    /// Of those, keys whose time had come.
    expired,
    /// Calls of `delete_range`, repeated ones not counted.
    range_deletes,
    /// Conditional writes whose condition did not hold.
    conditions_failed,
    /// Values overwritten where they are.
    updates_in_place,
    /// Keys set whose value was written to the value log only.
    puts_once,
    /// Keys set whose value was stored compressed.
    puts_compressed,
    /// Bytes of those values before.
    compressed_from_bytes,
    /// Bytes of those values as they are stored.
    compressed_to_bytes,
    /// Reads that found a key.
    gets_hit,
    /// Reads of a missing key.
    gets_miss,
    /// Reads that waited for the log.
    reads_waited,
    /// Scan chunks.
    scan_chunks,
    /// Entries delivered by scans.
    scan_entries,
    /// Jumps of scans between records that lie apart, at which they waited for the disk: an
    /// estimate from samples.
    scan_cold_jumps,
    /// Values that scans asked the disk for before they came to them.
    scan_fetched,
    /// Reorganizes done.
    reorganizes,
    /// Time in reorganizes, in microseconds.
    reorganize_us,
    /// The longest freeze, in microseconds: from the swap of the regions to the last stripe passed,
    /// which is what a writer may have felt. Of reorganizes, checkpoints, splits and merges.
    freeze_max_us,
    /// Shards split.
    shard_splits,
    /// Pairs of shards merged.
    shard_merges,
    /// Time in those splits and merges, in microseconds, until durable.
    shard_changes_us,
    /// Of that, time from the swap of the shards until the log has it, in microseconds: what a writer may
    /// have felt.
    shard_pauses_us,
    /// Checkpoints committed.
    checkpoints,
    /// Checkpoints that failed.
    checkpoints_failed,
    /// Time in checkpoints, in microseconds.
    checkpoint_us,
    /// Bytes of index files written.
    checkpoint_index_bytes,
    /// Writes that waited for room in an append region.
    stalls_append,
    /// Microseconds of those waits.
    stalls_append_us,
    /// Writers slowed because their append region fills up while the one before is being merged.
    slowed_append,
    /// Microseconds of those pauses.
    slowed_append_us,
    /// Inserts of new keys refused for want of memory.
    memory_refusals,
    /// Reorganizes that were asked for because the shard is being scanned, memory is short, or writes have ended.
    reorganizes_early,
    /// Value-log records read whose checksum was wrong.
    corrupt_reads,
    /// Segments of the value log freed.
    value_segments_freed,
    /// Puts that were slowed down because the disk was nearly full.
    stalls_disk,
    /// Microseconds of those, and of waits for space.
    stalls_disk_us,
    /// Puts that were slowed down because dead space was not reclaimed as fast as it came to be.
    stalls_debt,
    /// Microseconds of those.
    stalls_debt_us,
    /// Writes refused because the disk was down to its reserve.
    refused_disk,
    /// Defragment cycles done: calls and background ones.
    defragments,
    /// Time in them, in microseconds, pauses included.
    defragment_us,
    /// Bytes that they read from segments.
    defragment_read_bytes,
    /// Records that they moved.
    defragment_records,
    /// Bytes of those.
    defragment_copied_bytes,
    /// Records that changed while they were copied, or had to stay for the time being.
    defragment_skipped,
    /// Records that could not be read, and stay where they are.
    defragment_bad_records,
    /// Segments that they emptied.
    defragment_segments,
    /// Bytes that were dead in those.
    defragment_freed_bytes,
    /// Times that records were put in key order: calls, and shards in the background.
    order_runs,
    /// Time in those, in microseconds, pauses included.
    order_us,
    /// Of the records that defragments moved, those that were put in order.
    order_records,
    /// Bytes of those.
    order_bytes,
}

/// One thread's part of a count, or that of a few: nobody reads it alone, so it can only be added to. A
/// relaxed atomic: nothing is ordered by it.
#[derive(Default)]
pub(crate) struct Count(AtomicU64);

impl Counters {
    /// Adds to a count of this thread's lane.
    #[inline]
    pub(crate) fn add(counter: &Count, n: u64) {
        if lanes::is_own() {
            // Nobody else writes to it: no need to lock the line.
            counter.0.store(counter.0.load(Ordering::Relaxed).wrapping_add(n), Ordering::Relaxed);
        } else {
            counter.0.fetch_add(n, Ordering::Relaxed);
        }
    }

    /// For a counter that holds the highest number so far: one of [`CounterLanes::highest`].
    pub(crate) fn raise(counter: &Count, n: u64) {
        counter.0.fetch_max(n, Ordering::Relaxed);
    }
}

/// A number that rises and falls. Relaxed, as the counters.
#[derive(Default)]
pub(crate) struct Gauge(AtomicU64);

impl Gauge {
    /// `more` comes and `less` goes.
    #[inline]
    pub(crate) fn change(&self, more: u64, less: u64) {
        // Most changes come to nothing: then the line stays shared.
        if more != less {
            self.0.fetch_add(more.wrapping_sub(less), Ordering::Relaxed);
        }
    }

    /// The number now.
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Whether the engine takes writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// All is well.
    Healthy,
    /// No writes until it is reopened.
    ReadOnly {
        /// Why.
        reason: String,
    },
    /// Puts are refused until space returns.
    DiskFull,
    /// Inserts are refused until memory returns.
    MemoryFull,
}

/// The log, at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalStats {
    /// The log is needed from here.
    pub checkpoint_lsn: Lsn,
    /// Durable up to here.
    pub durable_lsn: Lsn,
    /// Reserved up to here.
    pub appended_lsn: Lsn,
    /// Records made durable.
    pub records: u64,
    /// Syncs of log segments; `records / fsyncs` is the group size.
    pub fsyncs: u64,
    /// Time in those, in microseconds.
    pub fsync_us: u64,
    /// The longest of them, in microseconds.
    pub fsync_max_us: u64,
    /// Bytes written.
    pub bytes: u64,
    /// Segments that hold the log.
    pub segments: u64,
    /// Segments kept behind the checkpoint for readers of changes.
    pub kept_segments: u64,
    /// Segments kept for reuse.
    pub recycled_segments: u64,
    /// Bytes of disk of all segments, those kept for reuse included.
    pub disk_bytes: u64,
    /// Writers that waited for room in the ring.
    pub stalls: u64,
    /// Microseconds of those waits.
    pub stall_us: u64,
}

/// The value log, at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueLogStats {
    /// Segments in use.
    pub segments: u64,
    /// Segments kept for reuse.
    pub free_segments: u64,
    /// Immutable bytes.
    pub base_bytes: u64,
    /// Bytes still rebuilt from the log after a crash.
    pub tail_bytes: u64,
    /// Bytes that the index points to.
    pub live_bytes: u64,
    /// Of those, bytes of records of at least [`write_once_bytes`](crate::Options::write_once_bytes).
    pub large_bytes: u64,
    /// Bytes that nothing points to, with what is lost between records.
    pub dead_bytes: u64,
    /// Bytes of disk of all segments, those kept for reuse included.
    pub disk_bytes: u64,
    /// Reads of a single key that went to the disk. With another read policy than the adaptive one
    /// the kernel reads, and nobody knows.
    pub cold_reads: u64,
}

/// The disk, when it was last looked at. All in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStats {
    /// Its size, or the capacity given in the options; the highest number when it does not say.
    pub total_bytes: u64,
    /// Used by the directory's files: value log, log and index files.
    pub used_bytes: u64,
    /// Free, as the file system says.
    pub free_bytes: u64,
    /// Free, and in files that wait to be used again.
    pub available_bytes: u64,
    /// Below this much available, puts are refused.
    pub soft_reserve_bytes: u64,
    /// Of that: what is kept for deletes, defragment, checkpoints and restart.
    pub hard_reserve_bytes: u64,
    /// Below this much available, puts are slowed down.
    pub slow_below_bytes: u64,
    /// Index files of the last checkpoint.
    pub index_file_bytes: u64,
}

/// The indexes of all shards, at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexStats {
    /// Shards.
    pub shards: u64,
    /// Entries of sorted regions, without tombstones.
    pub sorted_entries: u64,
    /// Entries of append regions, tombstones and frozen ones included.
    pub append_entries: u64,
    /// Of those, entries of frozen regions: they are being merged, or wait for it.
    pub frozen_entries: u64,
    /// Keys whose value is kept in the index.
    pub inline_entries: u64,
    /// Memory of the regions and filters in bytes: the sum of the next three.
    pub memory_bytes: u64,
    /// Memory of sorted regions, without their filters.
    pub sorted_bytes: u64,
    /// Memory of append regions, frozen ones included.
    pub append_bytes: u64,
    /// Memory of filters.
    pub filter_bytes: u64,
    /// What they may take, in bytes: beyond it inserts of new keys are refused.
    pub budget_bytes: u64,
}

/// The engine's statistics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stats {
    /// Whether writes are taken.
    pub state: State,
    /// What has been done since the open.
    pub counters: CounterValues,
    /// The log.
    pub wal: WalStats,
    /// The value log.
    pub value_log: ValueLogStats,
    /// The disk.
    pub disk: DiskStats,
    /// The indexes.
    pub index: IndexStats,
    /// How long the last reorganize took, in microseconds.
    pub last_reorganize_us: u64,
    /// The last checkpoint that was committed since the open.
    pub last_checkpoint: CheckpointReport,
    /// How long records were last put in order, in microseconds: a call, or a shard in the
    /// background.
    pub last_order_us: u64,
    /// Shards that wait for the engine to rest: their records are then looked at, and put in order if they
    /// lie scattered.
    pub shards_to_order: u64,
}
