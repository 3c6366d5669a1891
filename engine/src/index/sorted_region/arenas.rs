//! [`Arenas`]: memory of the system for slabs, several at a time.
//!
//! A look-up follows pointers into all of an index, so with pages of 4 KiB nearly each finds that the processor has
//! forgotten where its page is. An arena is one huge page, where the system has them for those who ask.
//!
//! Invariants: a slab has one owner from [`Arenas::take`] to [`Arenas::give`]; slabs come from the first arena that
//! has one, so that others come to be empty; one that is goes back to the system at once, and so does the memory of
//! empty slabs, but for one in [`SPARED`] of those in use: a huge page is whole only while all of it is there, and the
//! system is not to make it whole again before all of it is used.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr::NonNull;

use rustix::mm::{Advice, madvise};

use crate::io::HugePage;

/// Length of a slab.
pub(super) const SLAB_BYTES: usize = 256 << 10;
const ARENA_BYTES: usize = HugePage::BYTES;

/// So many slabs are in use for each that is empty and keeps its memory.
const SPARED: usize = 32;
/// Slabs of an arena.
const SLABS: usize = ARENA_BYTES / SLAB_BYTES;

const _: () = assert!(SLABS == u8::BITS as usize);

/// All arenas.
pub(super) struct Arenas {
    /// By their starts.
    all: BTreeMap<usize, Arena>,
    /// The starts of those that have slabs left.
    roomy: BTreeSet<usize>,
    /// Slabs in use, of all arenas.
    used: usize,
}

impl Arenas {
    /// None yet.
    pub(super) const fn none() -> Self {
        Self { all: BTreeMap::new(), roomy: BTreeSet::new(), used: 0 }
    }

    /// A slab, aligned to its length; none if the system gives no memory like that.
    pub(super) fn take(&mut self) -> Option<NonNull<u8>> {
        let start = match self.roomy.first() {
            Some(start) => *start,
            None => {
                let arena = Arena { page: HugePage::new()?, taken: 0, is_thin: false };
                let start = arena.page.start().addr().get();
                self.all.insert(start, arena);
                self.roomy.insert(start);
                start
            }
        };
        let arena = self.all.get_mut(&start)?;
        self.used += 1;
        let slab = arena.taken.trailing_ones();
        arena.taken |= 1 << slab;
        if arena.taken == u8::MAX {
            self.roomy.remove(&start);
            if std::mem::take(&mut arena.is_thin) {
                arena.page.keep_whole(true);
            }
        }
        // SAFETY: one of its slabs is free, and this is the first.
        Some(unsafe { arena.page.start().add(slab as usize * SLAB_BYTES) })
    }

    /// Takes back a slab.
    ///
    /// # Safety
    /// It is from [`take`](Self::take) of the same arenas, and nobody uses it any more.
    pub(super) unsafe fn give(&mut self, slab: NonNull<u8>) {
        let at = slab.addr().get();
        let start = at - at % ARENA_BYTES;
        let empty = self.all.len() * SLABS - self.used;
        let Some(arena) = self.all.get_mut(&start) else { return };
        arena.taken &= !(1 << ((at - start) / SLAB_BYTES));
        self.used -= 1;
        if arena.taken == 0 {
            self.roomy.remove(&start);
            self.all.remove(&start);
            return;
        }
        self.roomy.insert(start);
        if empty + 1 > self.used / SPARED {
            if !std::mem::replace(&mut arena.is_thin, true) {
                // Or the system fills the gaps, sooner or later.
                arena.page.keep_whole(false);
            }
            // SAFETY: nobody uses it, and whoever takes it next expects nothing there. It stays mapped.
            let _ = unsafe { madvise(slab.as_ptr().cast(), SLAB_BYTES, Advice::LinuxDontNeed) };
        }
    }
}

/// A huge page, and who has its slabs.
struct Arena {
    page: HugePage,
    /// A bit for each slab that has an owner.
    taken: u8,
    /// Memory of empty slabs has gone back.
    is_thin: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slabs_come_from_the_first_arena_and_empty_ones_go_back() {
        let mut arenas = Arenas::none();
        let mut slabs: Vec<NonNull<u8>> = (0..20).map(|_| arenas.take().unwrap()).collect();
        slabs.sort_unstable();
        slabs.dedup();
        assert_eq!((slabs.len(), arenas.all.len()), (20, 3));
        for slab in &slabs {
            assert_eq!(slab.addr().get() % SLAB_BYTES, 0);
            // SAFETY: it is ours, and of that length.
            unsafe { slab.write_bytes(1, SLAB_BYTES) };
        }
        let first = slabs[0];
        // SAFETY: only its address is used from here on.
        unsafe { arenas.give(first) };
        assert_eq!(arenas.take(), Some(first));
        // SAFETY: as above.
        slabs.into_iter().for_each(|slab| unsafe { arenas.give(slab) });
        assert!(arenas.all.is_empty() && arenas.roomy.is_empty());
    }
}
