//! [`Admission`]: which cold records are read into the page cache, and which past it.
//!
//! Where memory is short, a record that comes in pushes another out, which costs the kernel more than the read, and
//! most cold records are not asked for again in time. So only one read in several is admitted then, and a small one whose page
//! was missed a moment ago: what is asked for often soon has its turn. (q-LRU and 2-LRU: Martina, Garetto and Leonardi, "A unified
//! approach to the performance analysis of caching systems", 2014.) Memory counts as short when a record that was admitted is found cold again;
//! by a small read, only if the system has [none free](super::free_memory).
//!
//! Invariants: while nothing is evicted every read is admitted, and so again [`SELECTIVE_READS`] after the last sign of it.

use std::sync::OnceLock;

use super::ValueLog;
use super::location::Location;
use super::placement::PAGE;
use super::segment::Segment;
use crate::io::has_free_memory;
use crate::sync::primitives::atomic::{AtomicU16, AtomicU64, Ordering};

/// While memory is short one large read is admitted of as many as it has pages, within these bounds.
const LARGE_ONE_IN: (u64, u64) = (4, 24);
/// And one small read of so many, whatever was missed: for hot pages that are more than [`RECENT_PAGES`].
const SMALL_ONE_IN: u64 = 12;
const SMALL_BYTES: u64 = 2 * PAGE;
/// About so many missed pages are remembered.
const RECENT_PAGES: usize = 1 << 15;
/// For so many cold reads an eviction is remembered.
const SELECTIVE_READS: u64 = 4096;

/// What is known of evictions. Relaxed: a hint.
#[derive(Default)]
pub(super) struct Admission {
    /// Cold reads so far.
    reads: AtomicU64,
    /// The number of the first cold read for which memory does not count as short.
    selective_until: AtomicU64,
    /// Marks of pages that small reads have missed while it was short, each at a place that is drawn for the page.
    recent: OnceLock<Box<[AtomicU16]>>,
}

impl Admission {
    /// Counts a cold read at an offset of the log; whether it goes into the page cache. `was_evicted`: its record has
    /// been there, which counts as a sign that memory is short.
    pub(super) fn admits(&self, offset: u64, bytes: u64, was_evicted: bool) -> bool {
        let read = self.reads.fetch_add(1, Ordering::Relaxed);
        if was_evicted {
            self.selective_until.store(read + SELECTIVE_READS, Ordering::Relaxed);
        }
        if read >= self.selective_until.load(Ordering::Relaxed) {
            return true;
        }
        // Not at even distances: a key that is read so might never have its turn.
        let is_drawn = |one_in| scatter(read) < u64::MAX / one_in;
        if bytes <= SMALL_BYTES {
            self.is_missed_again(offset / PAGE) || is_drawn(SMALL_ONE_IN)
        } else {
            is_drawn((bytes / PAGE).clamp(LARGE_ONE_IN.0, LARGE_ONE_IN.1))
        }
    }

    /// Remembers a page, in the place of another one; whether it was remembered.
    fn is_missed_again(&self, page: u64) -> bool {
        let recent = self.recent.get_or_init(|| (0..RECENT_PAGES).map(|_| 0.into()).collect());
        let hash = scatter(page);
        let (place, mark) =
            (&recent[(hash >> (u64::BITS - RECENT_PAGES.ilog2())) as usize], (hash >> 32) as u16);
        place.swap(mark, Ordering::Relaxed) == mark
    }

    /// How many were counted.
    pub(super) fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }
}

/// Fibonacci hashing: the high bits are the good ones.
fn scatter(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl ValueLog {
    /// Whether a cold read of `bytes` that begins with this record goes into the page cache.
    pub(super) fn admits(
        &self,
        admission: &Admission,
        segment: &Segment,
        at: Location,
        bytes: u64,
    ) -> bool {
        let within = u64::from(segment.within(at));
        // The page may have been admitted for a neighbour, and only the rest of this record be missing.
        let was_evicted = segment.residency.swap_admitted(within, false)
            && !self.mapping.is_resident(at.offset(), 1);
        // Memory may only seem free, under a limit that cannot be seen from here. To admit all then costs small
        // reads a tenth of their rate, but large ones nearly half.
        let is_excused = || {
            bytes <= SMALL_BYTES && self.free_memory.is_there(self.clock.now_ms(), has_free_memory)
        };
        let is_admitted = admission.admits(at.offset(), bytes, was_evicted && !is_excused());
        if is_admitted {
            segment.residency.swap_admitted(within, true);
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_are_admitted_for_a_while_after_an_eviction() {
        let admission = Admission::default();
        let admitted = |reads| -> Vec<bool> {
            (0..reads).map(|_| admission.admits(PAGE, 16 * PAGE, false)).collect()
        };
        assert_eq!(admitted(100), [true; 100]);
        admission.admits(0, PAGE, true);
        let selected = admitted(SELECTIVE_READS - 1);
        let count = selected.iter().filter(|is_admitted| **is_admitted).count() as u64;
        assert!(count.abs_diff(SELECTIVE_READS / 16) <= 4, "{count}");
        for first in 0..16 {
            assert!(
                selected[first..].iter().step_by(16).any(|is_admitted| *is_admitted),
                "{first}"
            );
        }
        assert_eq!(admitted(100), [true; 100]);
    }

    #[test]
    fn a_small_read_is_admitted_when_its_page_was_missed_a_moment_ago() {
        let admission = Admission::default();
        let admitted = |pages: std::ops::Range<u64>| {
            pages.filter(|page| admission.admits(page * PAGE + 100, 1000, true)).count()
        };
        assert!(admitted(1..1201).abs_diff(100) <= 4, "by the draw");
        assert_eq!(admitted(1..1201), 1200);
        admitted(2000..2000 + 4 * RECENT_PAGES as u64);
        assert!(admitted(1..1201).abs_diff(100) <= 4, "they are forgotten");
    }
}
