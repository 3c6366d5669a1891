//! [`Admission`]: which cold records are read into the page cache, and which past it.
//!
//! Where memory is short, a record that comes in pushes another out, which costs the kernel more than the read, and
//! most cold records are not asked for again in time. So only one read in several is admitted then: what is asked for
//! often soon has its turn. (q-LRU: Martina, Garetto and Leonardi, "A unified approach to the performance analysis of
//! caching systems", 2014.) Memory counts as short when a record that was admitted is found cold again.
//!
//! Invariants: while nothing is evicted every read is admitted, and so again [`SELECTIVE_READS`] after the last sign of it.

use super::ValueLog;
use super::location::Location;
use super::placement::PAGE;
use super::segment::Segment;
use crate::sync::primitives::atomic::{AtomicU64, Ordering};

/// While memory is short one read is admitted of as many as the record has pages, within these bounds.
const ONE_IN: (u64, u64) = (4, 24);
/// For so many cold reads an eviction is remembered.
const SELECTIVE_READS: u64 = 4096;

/// What is known of evictions. Relaxed: a hint.
#[derive(Default)]
pub(super) struct Admission {
    /// Cold reads so far.
    reads: AtomicU64,
    /// The number of the first cold read for which memory does not count as short.
    selective_until: AtomicU64,
}

impl Admission {
    /// Counts a cold read; whether it goes into the page cache. `was_evicted`: its record has been there.
    pub(super) fn admits(&self, bytes: u64, was_evicted: bool) -> bool {
        let read = self.reads.fetch_add(1, Ordering::Relaxed);
        if was_evicted {
            self.selective_until.store(read + SELECTIVE_READS, Ordering::Relaxed);
        }
        let one_in = (bytes / PAGE).clamp(ONE_IN.0, ONE_IN.1);
        // Not at even distances: a key that is read so might never have its turn.
        let draw = read.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        read >= self.selective_until.load(Ordering::Relaxed) || draw < u64::MAX / one_in
    }

    /// How many were counted.
    pub(super) fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }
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
        let is_admitted = admission.admits(bytes, was_evicted);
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
            (0..reads).map(|_| admission.admits(16 * PAGE, false)).collect()
        };
        assert_eq!(admitted(100), [true; 100]);
        admission.admits(PAGE, true);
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
}
