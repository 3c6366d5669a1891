//! [`Admission`]: which cold records of single keys are read into the page cache, and which past it.
//!
//! Where memory is short, a record that comes in pushes another out, which costs the kernel more than the read, and
//! most cold records are not asked for again in time. So only one read in several is admitted then: what is asked for
//! often soon has its turn. (q-LRU: Martina, Garetto and Leonardi, "A unified approach to the performance analysis of
//! caching systems", 2014.) Memory counts as short when a record that was admitted is found cold again.
//!
//! Invariants: while nothing is evicted every read is admitted, and so again [`SELECTIVE_READS`] after the last sign of it.

use super::placement::PAGE;
use crate::sync::primitives::atomic::{AtomicU64, Ordering};

/// While memory is short one read is admitted of as many as the record has pages, within these bounds.
const ONE_IN: (u64, u64) = (4, 24);
/// For so many cold reads an eviction is remembered.
const SELECTIVE_READS: u64 = 4096;

/// What is known of evictions. Relaxed: a hint.
#[derive(Default)]
pub(super) struct Admission {
    /// The number of the first cold read for which memory does not count as short.
    selective_until: AtomicU64,
}

impl Admission {
    /// Whether the cold read of this number goes into the page cache. `was_evicted`: its record has been there.
    pub(super) fn admits(&self, read: u64, bytes: u64, was_evicted: bool) -> bool {
        if was_evicted {
            self.selective_until.store(read + SELECTIVE_READS, Ordering::Relaxed);
        }
        let one_in = (bytes / PAGE).clamp(ONE_IN.0, ONE_IN.1);
        // Not at even distances: a key that is read so might never have its turn.
        let draw = read.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        read >= self.selective_until.load(Ordering::Relaxed) || draw < u64::MAX / one_in
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_are_admitted_for_a_while_after_an_eviction() {
        let admission = Admission::default();
        let admits = |read: &u64| admission.admits(*read, 16 * PAGE, false);
        assert_eq!((0..100).filter(admits).count(), 100);
        admission.admits(100, PAGE, true);
        let end = 100 + SELECTIVE_READS;
        let admitted = (100..end).filter(admits).count() as u64;
        assert!(admitted.abs_diff(SELECTIVE_READS / 16) <= 4, "{admitted}");
        for first in 100..116 {
            assert!((first..end).step_by(16).any(|read| admits(&read)), "{first}");
        }
        assert_eq!((end..end + 100).filter(admits).count(), 100);
    }
}
