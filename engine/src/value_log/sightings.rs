//! [`Sightings`]: which large records of a segment were found in memory within this second, by somebody about to read them.
//!
//! To ask the kernel takes as long as to copy 16 KiB. The [hints](super::residency) of small records have no age, which will not do
//! here: a wrong one costs a read of the device for each page. What was read a moment ago is the last that the kernel evicts.
//!
//! Invariants: a hint only; it ends with the second in which the kernel was asked, and when a check finds any of them missing.

use super::read_policy::WINDOW_RECORD_BYTES;
use crate::sync::primitives::atomic::{AtomicU64, Ordering};

/// About larger records the kernel is always asked: that takes little beside their copy.
const MOST_BYTES: u64 = 40 << 10;
/// No two large records begin within so many bytes.
const PLACE_BYTES: u64 = WINDOW_RECORD_BYTES;
/// The lower half of a word has a bit for each of so many places; the upper half is the second.
const PLACES: u64 = 32;

/// See the module. All accesses are relaxed: nothing is ordered by a hint, and one that is lost costs a question.
pub(super) struct Sightings(Box<[AtomicU64]>);

impl Sightings {
    pub(super) fn new(segment_bytes: u64) -> Self {
        Self((0..segment_bytes.div_ceil(PLACES * PLACE_BYTES)).map(|_| AtomicU64::new(0)).collect())
    }

    /// Whether the large record at `[start, start + len)` is in memory; asks `kernel` when in doubt.
    pub(super) fn check(
        &self,
        start: u64,
        len: u64,
        now_ms: u64,
        kernel: impl FnOnce() -> bool,
    ) -> bool {
        let place = start / PLACE_BYTES;
        let (word, bit) = (&self.0[(place / PLACES) as usize], 1 << (place % PLACES));
        let (second, found) = ((now_ms / 1000) << PLACES, word.load(Ordering::Relaxed));
        let seen = if found >> PLACES == second >> PLACES { found } else { second };
        if seen & bit != 0 {
            return true;
        }
        let is_resident = kernel();
        if !is_resident {
            self.clear();
        } else if len <= MOST_BYTES {
            // Not a store, which could bring back what was cleared meanwhile.
            let _ = word.compare_exchange(found, seen | bit, Ordering::Relaxed, Ordering::Relaxed);
        }
        is_resident
    }

    /// Forgets all.
    pub(super) fn clear(&self) {
        for word in self.0.iter().filter(|word| word.load(Ordering::Relaxed) != 0) {
            word.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEN: u64 = PLACE_BYTES + 8;

    fn asks(sightings: &Sightings, start: u64, len: u64, now_ms: u64) -> bool {
        let mut has_asked = false;
        assert!(sightings.check(start, len, now_ms, || {
            has_asked = true;
            true
        }));
        has_asked
    }

    #[test]
    fn the_kernel_is_asked_about_each_record_once_a_second() {
        let sightings = Sightings::new(100 * LEN);
        let asked = |now_ms| (0..100).filter(|at| asks(&sightings, at * LEN, LEN, now_ms)).count();
        let times_ms = [0, 999, 1000, 1001, 500, u64::MAX, u64::MAX];
        assert_eq!(times_ms.map(asked), [100, 0, 100, 0, 100, 100, 0]);
    }

    #[test]
    fn and_again_once_any_is_missing() {
        let sightings = Sightings::new(100 * LEN);
        assert!(asks(&sightings, 0, LEN, 7));
        assert!(!sightings.check(99 * LEN, LEN, 7, || false));
        assert!(asks(&sightings, 0, LEN, 7) && asks(&sightings, 99 * LEN, LEN, 7));
    }

    #[test]
    fn and_always_about_the_largest() {
        let sightings = Sightings::new(100 * LEN);
        assert!((0..2).all(|_| asks(&sightings, 0, MOST_BYTES + 8, 7)));
    }
}
