//! [`BounceBuffer`]: aligned memory in one piece, for one direct read that is then copied to where it is wanted.
//!
//! Pages of the heap lie anywhere, and a virtual drive takes its time for each piece of a request. Many of these buffers
//! share a huge page, where a [`ReadBuffer`](super::ReadBuffer) takes a whole one.
//!
//! Invariants: no two buffers overlap; a process makes at most [`MOST_PAGES`] pages for them, when it needs them, and keeps them.

use std::ptr::NonNull;

use super::HugePage;
use crate::sync::primitives::PlainMutex;

/// Room for 84 records with values of 64 KiB.
const MOST_PAGES: usize = 4;
/// A page is given out in so large slots, each with a bit in a word.
const SLOT_BYTES: usize = HugePage::BYTES / u64::BITS as usize;

/// Those of the process.
pub(super) static BOUNCE_BUFFERS: BounceBuffers = BounceBuffers::new();

/// Where buffers come from.
pub(super) struct BounceBuffers(PlainMutex<Vec<Page>>);

struct Page {
    memory: HugePage,
    taken_slots: u64,
}

/// Slots that follow each other, until it is dropped. It holds what was read there before.
pub(super) struct BounceBuffer<'a> {
    pool: &'a BounceBuffers,
    page: usize,
    slots: u64,
    bytes: NonNull<[u8]>,
}

impl BounceBuffers {
    const fn new() -> Self {
        Self(PlainMutex::new(Vec::new()))
    }

    /// A buffer of `len` bytes, if there is room.
    pub(super) fn take(&self, len: usize) -> Option<BounceBuffer<'_>> {
        if !(1..=HugePage::BYTES).contains(&len) {
            return None;
        }
        let count = len.div_ceil(SLOT_BYTES) as u32;
        let mut pages = self.0.lock();
        for page in 0..MOST_PAGES {
            if page == pages.len() {
                pages.push(Page { memory: HugePage::new()?, taken_slots: 0 });
            }
            let Page { memory, taken_slots } = &mut pages[page];
            let Some(slots) = first_free(*taken_slots, count) else { continue };
            *taken_slots |= slots;
            // SAFETY: each bit stands for a slot within the page.
            let start = unsafe { memory.start().add(slots.trailing_zeros() as usize * SLOT_BYTES) };
            let bytes = NonNull::slice_from_raw_parts(start, len);
            return Some(BounceBuffer { pool: self, page, slots, bytes });
        }
        None
    }
}

/// The lowest `count` bits in a row, 1 to 64, of which none is `taken`.
fn first_free(taken: u64, count: u32) -> Option<u64> {
    let last_shift = u64::BITS - count;
    (0..=last_shift).map(|shift| (u64::MAX >> last_shift) << shift).find(|bits| bits & taken == 0)
}

impl BounceBuffer<'_> {
    /// All of it.
    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: never uninitialised, and mapped while the pool is borrowed. Nobody else has these slots, and the pool's
        // lock orders this behind whoever had them before.
        unsafe { self.bytes.as_mut() }
    }
}

impl Drop for BounceBuffer<'_> {
    fn drop(&mut self) {
        self.pool.0.lock()[self.page].taken_slots &= !self.slots;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_used_only_if_it_is_long_enough() {
        assert_eq!(first_free(0b1001, 2), Some(0b110));
        assert_eq!(first_free(0b1001, 3), Some(0b111_0000));
        assert_eq!(first_free(u64::MAX >> 1, 1), Some(1 << 63));
        assert_eq!(first_free(u64::MAX >> 1, 2), None);
    }

    #[test]
    fn buffers_are_apart_and_bounded_and_come_back() {
        let pool = BounceBuffers::new();
        assert!(pool.take(0).is_none() && pool.take(HugePage::BYTES + 1).is_none());
        for (len, in_a_page) in [(2 * SLOT_BYTES + 1, 21), (HugePage::BYTES, 1), (SLOT_BYTES, 64)] {
            let mut all: Vec<_> = (0..1000).map_while(|_| pool.take(len)).collect();
            assert_eq!(all.len(), MOST_PAGES * in_a_page);
            for (number, buffer) in all.iter_mut().enumerate() {
                buffer.bytes_mut().fill(number as u8);
            }
            for (number, buffer) in all.iter_mut().enumerate() {
                assert!(buffer.bytes_mut() == vec![number as u8; len], "{len}: {number}");
            }
        }
    }
}
