//! Where a scan jumps between places on the device, and whether it waits for the disk there.
//!
//! Invariants: a read is looked at before it is made, for it brings its pages to memory; of the
//! jumps a few are looked at and stand for the others, so a scan of records in memory pays little
//! for it and touches nothing shared. Who looks changes nothing.

use crate::api::ScanOptions;
use crate::core::Core;
use crate::index::Shard;
use crate::ops::look_ahead::{Left, LookAhead};
use crate::stats::Counters;
use crate::value_log::{Location, ScanReader};

/// One jump in so many is looked at: to ask the kernel takes about as long as a record in memory.
const SAMPLED: u64 = 64;
/// Records up to this size; a larger one costs about the same wherever it lies.
const SMALL_BYTES: u64 = 8 << 10;

/// The way of one scan over the value log.
#[derive(Default)]
pub(super) struct ScanPath {
    last: Option<Location>,
    /// What it has read and not used up.
    pub(super) reader: ScanReader,
    /// What it asks the disk for before it comes there.
    ahead: LookAhead,
}

impl ScanPath {
    /// Whether the scan need not be told that it goes on: it waits for nothing, and looks for nothing ahead.
    #[inline]
    pub(super) fn is_quiet(&self) -> bool {
        !self.reader.has_waited() && self.ahead.is_quiet()
    }

    /// The scan is about to read the record at `next`: whether that is a jump to look at.
    fn samples(&mut self, next: Location) -> bool {
        let Some(last) = self.last.replace(next) else { return false };
        !next.is_close_to(last) && next.allocated() <= SMALL_BYTES && is_chosen(next)
    }
}

/// By its place, evenly, so that no scan needs a state of its own for it.
fn is_chosen(location: Location) -> bool {
    location.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) < u64::MAX / SAMPLED
}

impl Core {
    /// A scan of `shard` is about to read the record at `next`: counts what it pays for the place of it.
    #[inline]
    pub(super) fn note_scan_read(&self, path: &mut ScanPath, shard: &Shard, next: Location) {
        let is_fetched = path.ahead.has_seen_next();
        path.reader.expect_fetched(is_fetched);
        // What was asked for ahead was counted then.
        let is_chosen = path.samples(next) && !is_fetched;
        if is_chosen && self.store.value_log.is_cold_base(next) {
            shard.cold_scans.add(SAMPLED);
            Counters::add(&self.store.counters.scan_cold_jumps, SAMPLED);
        }
    }

    /// A scan goes on behind `key`, and is to deliver `left`. Not needed while its path is quiet.
    pub(super) fn note_scan_passed(
        &self,
        path: &mut ScanPath,
        key: &[u8],
        left: Left,
        options: &ScanOptions,
    ) {
        let waited_at = path.last.filter(|_| path.reader.take_waited());
        path.ahead.passed(self, &mut path.reader, key, waited_at, left, options);
    }

    /// Counts jumps to small records that are not in memory, of a scan that has come to `key`.
    pub(super) fn count_cold_jumps(&self, key: &[u8], jumps: u64) {
        if let Some(shard) = self.store.table.load().find(key).filter(|_| jumps > 0) {
            shard.cold_scans.add(jumps);
            Counters::add(&self.store.counters.scan_cold_jumps, jumps);
        }
    }
}

#[cfg(test)]
#[path = "scan_path_test.rs"]
mod scan_path_test;
