//! Reading many records that are in memory: they are asked of the processor ahead, and shown without a decision.
//!
//! Invariants: those of [a read](super::read); a short way answers what [`view`](ValueLog::view) would, or nothing;
//! only `view` says what is wrong with a record.

use std::ops::Range;

use crate::sync::primitives::atomic::Ordering;

use super::ValueLog;
use super::location::Location;
use super::read::is_base;
use super::read_policy::is_large;
use super::record::{FORM_WORD, Record, plain_len};
use super::scan_reader::ScanReader;
use super::segment::Segment;
use super::seqlock;
use crate::options::ReadPolicy;
use crate::sync::epoch::Guard;

/// Of the processor's cache.
const LINE: usize = 64;
/// The beginning of a record, which is fetched before it is read.
const PREFETCHED: usize = 2 * LINE;
/// At most so much more of it is fetched: the processor sees by itself that the rest follows.
const PREFETCHED_LATER: usize = 1024;

/// A part of what is fetched of a record, between [its ends](ValueLog::prefetch_ends).
#[derive(Clone, Copy)]
pub(crate) enum Half {
    First,
    Second,
}

impl ValueLog {
    /// What [`view`](Self::view) would answer a scan, if that takes no decision: the record is small, plain, right, and
    /// known to be in memory. For a scan in memory those decisions are a fifth of the time.
    #[inline]
    pub(crate) fn view_at_once<'a>(
        &'a self,
        location: Location,
        key: &[u8],
        reader: &mut ScanReader,
        guard: &'a Guard,
    ) -> Option<(&'a [u8], u64)> {
        let segment = self.segment(self.segment_of(location))?;
        let (within, len) = (u64::from(segment.within(location)), location.allocated());
        // Acquire: as in `view`.
        let is_trusted = within + len <= u64::from(segment.base.load(Ordering::Acquire))
            && self.is_hot(segment, within, location)
            && !reader.verifies()
            && reader.shown(location).is_none();
        if !is_trusted {
            return None;
        }
        let found = self.plain_base(location, key, guard)?;
        reader.arrive(location);
        Some(found)
    }

    /// What `view` would answer for a key of a batch, on the same conditions. A value in the tail is copied into `out`.
    #[inline]
    pub(crate) fn view_hot<'a>(
        &'a self,
        location: Location,
        key: &[u8],
        out: &'a mut Vec<u8>,
        guard: &'a Guard,
    ) -> Option<(&'a [u8], u64)> {
        let segment = self.segment(self.segment_of(location))?;
        let (within, len) = (u64::from(segment.within(location)), location.allocated());
        if !self.can_hold(within, len) || !self.is_hot(segment, within, location) {
            return None;
        }
        if !is_base(segment, within, location) {
            let words = self.words(location, guard);
            // Relaxed: a guess, which spares a copy that `view` would make again.
            if plain_len(u64::from_le(words[FORM_WORD].load(Ordering::Relaxed))) > 0 {
                return None;
            }
            let (packed, expiry_ms) = seqlock::read(words, key, out).ok()?;
            return packed.is_none().then_some((out, expiry_ms));
        }
        if self.is_buffered(segment, location) {
            return None;
        }
        let found = self.plain_base(location, key, guard)?;
        // Acquire: as in `view`.
        if within + len > u64::from(segment.base.load(Ordering::Acquire)) {
            self.write_policy.note_read();
        }
        Some(found)
    }

    /// Whether a record would be read from the mapping, unverified, without a question to the kernel.
    #[inline(always)]
    fn is_hot(&self, segment: &Segment, within: u64, location: Location) -> bool {
        // Relaxed: see the field.
        !is_large(location)
            && segment.residency.has_seen(within, location.allocated())
            && !segment.is_doubtful.load(Ordering::Relaxed)
            && self.read_policy == ReadPolicy::Adaptive
            && !self.is_all_cold()
    }

    /// Value and expiry of a record that does not change, if it is of `key` and not packed.
    #[inline(always)]
    fn plain_base<'a>(
        &'a self,
        location: Location,
        key: &[u8],
        guard: &'a Guard,
    ) -> Option<(&'a [u8], u64)> {
        let Record { key: its_key, value, .. } =
            Record::decode(self.bytes(location, false, guard)).ok()?;
        (its_key == key && value.packed.is_none()).then_some((value.bytes, value.expiry_ms))
    }

    /// Asks the processor for the beginning of a record, if it is in memory. For what is read soon.
    #[inline]
    pub(crate) fn prefetch(&self, location: Location) {
        self.mapping.prefetch(location.offset(), PREFETCHED);
    }

    /// Asks for what follows [the beginning](Self::prefetch), of a record that is read next, or next but one.
    #[inline]
    pub(crate) fn prefetch_rest(&self, location: Location) {
        self.mapping.prefetch(location.offset() + PREFETCHED as u64, prefetched_rest(location));
    }

    /// Both at once.
    #[inline]
    pub(super) fn prefetch_whole(&self, location: Location) {
        self.mapping.prefetch(location.offset(), PREFETCHED + prefetched_rest(location));
    }

    /// Asks for the first and the last line of all that: their pages may be two, and each misses the TLB.
    #[inline]
    pub(crate) fn prefetch_ends(&self, location: Location) {
        self.mapping.prefetch(location.offset(), 1);
        self.mapping.prefetch(location.offset() + (last_line(location) * LINE) as u64, 1);
    }

    /// Asks for the ends and the lines between at once, into the second level of the cache.
    #[inline]
    pub(crate) fn prefetch_far(&self, location: Location) {
        self.mapping.prefetch_far(location.offset(), (last_line(location) + 1) * LINE);
    }

    /// Asks for half of the lines between. The processor has room for some ten requests, and stands still at the next.
    #[inline]
    pub(crate) fn prefetch_half(&self, location: Location, half: Half) {
        let lines = lines_of(half, last_line(location));
        self.mapping.prefetch(location.offset() + (lines.start * LINE) as u64, lines.len() * LINE);
    }
}

/// Bytes of a record that are fetched ahead, behind its beginning.
#[inline]
fn prefetched_rest(location: Location) -> usize {
    // Records do not begin with a line of the cache.
    let bytes = location.allocated() as usize + location.offset() as usize % LINE;
    bytes.saturating_sub(PREFETCHED).min(PREFETCHED_LATER)
}

/// The number of the last line that is fetched of a record.
#[inline]
fn last_line(location: Location) -> usize {
    let bytes = location.allocated() as usize + location.offset() as usize % LINE;
    bytes.clamp(1, PREFETCHED + PREFETCHED_LATER).div_ceil(LINE) - 1
}

#[inline]
fn lines_of(half: Half, last_line: usize) -> Range<usize> {
    let middle = last_line.div_ceil(2).max(1);
    match half {
        Half::First => 1..middle,
        Half::Second => middle..last_line,
    }
}

#[cfg(all(test, not(shuttle)))]
mod tests {
    use super::super::value_log_test::{Bench, make_base, open, put, put_packed};
    use super::*;
    use crate::options::Compression;
    use crate::sync::epoch;

    fn hot(log: &ValueLog, location: Location, key: &[u8]) -> Option<Vec<u8>> {
        let (mut out, guard) = (Vec::new(), epoch::pin());
        log.view_hot(location, key, &mut out, &guard).map(|(value, _)| value.to_vec())
    }

    #[test]
    fn only_a_plain_record_that_was_seen_in_memory_is_hot() {
        for is_made_base in [false, true] {
            let bench = Bench::new();
            let (log, value) = (open(&bench.disk, &[]), vec![7; 1000]);
            let plain = put(&log, b"key", &value);
            let packed = put_packed(&log, b"key", &value, Compression::Lz4);
            if is_made_base {
                make_base(&log, &[]);
            }
            assert_eq!(hot(&log, plain, b"key"), None);
            assert!([plain, packed].iter().all(|at| log.is_at_hand(*at, &epoch::pin())));
            assert_eq!(hot(&log, plain, b"key"), Some(value));
            assert_eq!((hot(&log, plain, b"kez"), hot(&log, packed, b"key")), (None, None));
            log.doubt(plain);
            assert_eq!(hot(&log, plain, b"key"), None, "its checksum is due");
        }
    }

    #[test]
    fn each_line_between_the_ends_is_in_one_half() {
        let last = |offset, len| last_line(Location::new(offset, len));
        assert_eq!([last(4096, 64), last(4112, 64), last(4144, 1072)], [0, 1, 17]);
        assert_eq!(last(4096, 1 << 20), 17);
        for last in 0..20 {
            let (first, second) = (lines_of(Half::First, last), lines_of(Half::Second, last));
            assert!(first.len().abs_diff(second.len()) <= 1);
            assert!(first.chain(second).eq(1..last));
        }
    }
}
