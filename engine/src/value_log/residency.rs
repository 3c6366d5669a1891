//! Which pages were seen in the page cache, so that a read of a hot record asks the kernel nothing, and which were found
//! missing, so that a [fetch](super::fetch) of a cold one does not. (Of large records there are only [sightings](super::sightings).)
//!
//! Invariant: a hint only. A bit says that its page was in memory when somebody looked, after the
//! last time that any page of the segment was found missing: while nothing is evicted, all bits
//! become right and stay so; under memory pressure they are soon dropped, and the kernel is asked. A page that
//! has come to memory without a get or a scan counts as missing until one of them reads it through the page cache.

use crate::sync::primitives::atomic::{AtomicU64, Ordering};

use super::placement::PAGE;

/// So many pages are asked about together: hardly more work for the kernel than one.
pub(super) const ASKED_PAGES: u64 = u64::BITS as u64;

/// One bit for each page of a segment. All accesses are relaxed: nothing is ordered by a hint.
pub(super) struct Residency {
    bits: Box<[AtomicU64]>,
    /// A record that begins there was [admitted](super::admission), and not found cold since.
    admitted: Box<[AtomicU64]>,
    /// It was found missing, and no get or scan has brought it in since.
    missing: Box<[AtomicU64]>,
}

impl Residency {
    pub(super) fn new(segment_bytes: u64) -> Self {
        let words = segment_bytes.div_ceil(PAGE).div_ceil(64);
        let none = || (0..words).map(|_| AtomicU64::new(0)).collect();
        Self { bits: none(), admitted: none(), missing: none() }
    }

    /// Whether all of `[start, start + len)` of the segment was seen in memory.
    #[inline]
    pub(super) fn has_seen(&self, start: u64, len: u64) -> bool {
        pages(start, len).all(|page| {
            let (word, bit) = bit(&self.bits, page);
            word.load(Ordering::Relaxed) & bit != 0
        })
    }

    /// Whether it is in memory; asks `kernel` when in doubt.
    pub(super) fn check(&self, start: u64, len: u64, kernel: impl FnOnce() -> bool) -> bool {
        if self.has_seen(start, len) {
            return true;
        }
        let resident = kernel();
        if resident {
            for page in pages(start, len) {
                let (word, bit) = bit(&self.bits, page);
                word.fetch_or(bit, Ordering::Relaxed);
            }
        } else {
            self.clear();
        }
        resident
    }

    /// Notes whether the record at `start` is admitted; whether it was until now.
    pub(super) fn swap_admitted(&self, start: u64, is_admitted: bool) -> bool {
        let (word, bit) = bit(&self.admitted, start / PAGE);
        let before = if is_admitted {
            word.fetch_or(bit, Ordering::Relaxed)
        } else {
            word.fetch_and(!bit, Ordering::Relaxed)
        };
        before & bit != 0
    }

    /// Whether some of `[start, start + len)` counts as missing.
    pub(super) fn is_missing(&self, start: u64, len: u64) -> bool {
        pages(start, len).any(|page| {
            let (word, bit) = bit(&self.missing, page);
            word.load(Ordering::Relaxed) & bit != 0
        })
    }

    /// Some of it was found missing. Unless something is known of the pages around it, `kernel` is asked which of the
    /// [`ASKED_PAGES`] from an offset on are missing, a bit each.
    pub(super) fn note_missing(&self, start: u64, len: u64, kernel: impl FnOnce(u64) -> u64) {
        let page = start / PAGE;
        let (word, bit) = bit(&self.missing, page);
        if word.load(Ordering::Relaxed) == 0 {
            word.store(kernel(page / ASKED_PAGES * ASKED_PAGES * PAGE), Ordering::Relaxed);
        } else if pages(start, len).end == page + 1 {
            // Of two pages it may have been either.
            word.fetch_or(bit, Ordering::Relaxed);
        }
    }

    /// It is on its way into memory.
    pub(super) fn forget_missing(&self, start: u64, len: u64) {
        for page in pages(start, len) {
            let (word, bit) = bit(&self.missing, page);
            if word.load(Ordering::Relaxed) & bit != 0 {
                word.fetch_and(!bit, Ordering::Relaxed);
            }
        }
    }

    /// Forgets all.
    pub(super) fn reset(&self) {
        self.admitted.iter().chain(&self.missing).for_each(|word| word.store(0, Ordering::Relaxed));
        self.clear();
    }

    fn clear(&self) {
        for word in &self.bits {
            if word.load(Ordering::Relaxed) != 0 {
                word.store(0, Ordering::Relaxed);
            }
        }
    }
}

#[inline]
fn bit(words: &[AtomicU64], page: u64) -> (&AtomicU64, u64) {
    (&words[(page / 64) as usize], 1 << (page % 64))
}

#[inline]
fn pages(start: u64, len: u64) -> std::ops::Range<u64> {
    start / PAGE..(start + len).div_ceil(PAGE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asks_once_and_again_after_a_miss() {
        let hints = Residency::new(1 << 20);
        assert!(hints.check(5000, 10_000, || true));
        assert!(hints.check(4096, 8192, || unreachable!()));
        assert!(!hints.check(0, 5000, || false));
        assert!(!hints.check(5000, 10, || false));
        assert!(hints.check((1 << 20) - 1, 1, || true));
    }

    #[test]
    fn one_question_tells_of_many_missing_pages() {
        let hints = Residency::new(1 << 20);
        let missing = || Vec::from_iter((0..256).filter(|page| hints.is_missing(page * PAGE, 1)));
        hints.note_missing(66 * PAGE, 10, |from| if from == 64 * PAGE { 0b1101 } else { 0 });
        assert_eq!(missing(), [64, 66, 67]);
        assert!(hints.is_missing(66 * PAGE - 1, 2), "its end is");
        hints.note_missing(70 * PAGE, 10, |_| unreachable!());
        hints.note_missing(80 * PAGE - 1, 2, |_| unreachable!());
        hints.forget_missing(67 * PAGE - 1, 2);
        assert_eq!(missing(), [64, 70]);
        hints.reset();
        assert_eq!(missing(), []);
    }
}
