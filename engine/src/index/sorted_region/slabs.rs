//! Memory for blocks, apart from all else that a process allocates.
//!
//! What one merge frees the next one takes, whichever thread it runs on. In the allocator's heaps, of
//! which each thread has one, it would lie between pieces that live on, and stay.
//!
//! Memory is handed out in steps of 64 bytes, and a piece is any run of them: blocks change their size
//! when keys come between theirs, so places that are kept for one size would soon wait in vain.
//!
//! Invariants: a step has one owner from [`allocate`] to [`free`]; a piece comes from the slab in which it
//! fits most tightly, the first such, so that others come to be empty; one that is goes back to its
//! [arena](super::arenas) at once.

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::collections::{BTreeMap, BTreeSet};
use std::ptr::NonNull;

use super::arenas::{Arenas, SLAB_BYTES};
use crate::sync::primitives::PlainMutex;

/// A cache line: pieces begin at a multiple of it, and take multiples of it.
const STEP: usize = 64;
const STEPS: usize = SLAB_BYTES / STEP;
/// Longer pieces, in steps, come from the process's allocator, which gives most of those back by itself.
const MOST: usize = 128;

static SLABS: PlainMutex<Slabs> = PlainMutex::new(Slabs::none());

/// What a piece takes, in bytes.
pub(super) fn place_bytes(bytes: usize) -> usize {
    bytes.next_multiple_of(STEP)
}

/// Memory for `bytes`, more than 0, aligned to 64.
pub(super) fn allocate(bytes: usize) -> NonNull<u8> {
    let size = place_bytes(bytes);
    if size / STEP <= MOST
        && let Some(piece) = SLABS.lock().take(size / STEP)
    {
        return piece;
    }
    let layout = layout(size);
    // SAFETY: the size is not 0.
    NonNull::new(unsafe { alloc(layout) }).unwrap_or_else(|| handle_alloc_error(layout))
}

/// Gives memory back.
///
/// # Safety
/// `at` is from [`allocate`] with the same `bytes`, and nobody uses it any more.
pub(super) unsafe fn free(at: NonNull<u8>, bytes: usize) {
    let size = place_bytes(bytes);
    if size / STEP > MOST || !SLABS.lock().give(at.addr().get(), size / STEP) {
        // SAFETY: as promised, it was allocated above; in no slab, so with this layout.
        unsafe { dealloc(at.as_ptr(), layout(size)) }
    }
}

fn layout(size: usize) -> Layout {
    // Never an error: a block is much smaller than the address space.
    Layout::from_size_align(size, STEP).unwrap_or(Layout::new::<u8>())
}

/// All slabs.
struct Slabs {
    arenas: Arenas,
    by_start: BTreeMap<usize, Slab>,
    /// The starts of those whose longest free run is of so many steps, [`MOST`] or more.
    by_run: [BTreeSet<usize>; MOST + 1],
}

impl Slabs {
    const fn none() -> Self {
        Self {
            arenas: Arenas::none(),
            by_start: BTreeMap::new(),
            by_run: [const { BTreeSet::new() }; MOST + 1],
        }
    }

    /// A run of so many steps; none if the system gives no memory like that.
    fn take(&mut self, steps: usize) -> Option<NonNull<u8>> {
        // Most are empty. To try to pop from each would follow the pointer to the node that it has kept.
        let tightest = self.by_run[steps..].iter_mut().find(|starts| !starts.is_empty());
        let start = match tightest.and_then(BTreeSet::pop_first) {
            Some(start) => start,
            None => {
                let slab = Slab::new(self.arenas.take()?);
                let start = slab.start.addr().get();
                self.by_start.insert(start, slab);
                start
            }
        };
        let slab = self.by_start.get_mut(&start)?;
        let taken = slab.take(steps);
        self.by_run[slab.longest].insert(start);
        Some(taken)
    }

    /// Takes a run back, if it is of a slab.
    fn give(&mut self, at: usize, steps: usize) -> bool {
        let before = self.by_start.range_mut(..=at).next_back();
        let Some((&start, slab)) = before.filter(|(start, _)| at - **start < SLAB_BYTES) else {
            return false;
        };
        let longest = slab.longest;
        slab.give((at - start) / STEP, steps);
        let is_empty = slab.taken == 0;
        if is_empty || slab.longest != longest {
            self.by_run[longest].remove(&start);
            self.by_run[slab.longest].insert(start);
        }
        if is_empty {
            self.by_run[slab.longest].remove(&start);
            if let Some(slab) = self.by_start.remove(&start) {
                // SAFETY: it was taken there, and no step of it has an owner.
                unsafe { self.arenas.give(slab.start) };
            }
        }
        true
    }
}

/// A run of steps.
struct Slab {
    start: NonNull<u8>,
    /// A bit for each step that is free.
    free: Box<[u64; STEPS / 64]>,
    /// Steps that are not.
    taken: usize,
    /// Length of the longest free run, or [`MOST`] if that is longer.
    longest: usize,
}

// SAFETY: it owns the memory, which no thread has a claim to.
unsafe impl Send for Slab {}

impl Slab {
    fn new(start: NonNull<u8>) -> Self {
        Self { start, free: Box::new([u64::MAX; STEPS / 64]), taken: 0, longest: MOST }
    }

    /// Takes the first free run of so many steps; there must be one.
    fn take(&mut self, steps: usize) -> NonNull<u8> {
        let fits = |(from, to): &(usize, usize)| to - from >= steps;
        let (at, _) = self.free_runs().find(fits).unwrap_or((0, 0));
        debug_assert!(self.free_runs().any(|run| fits(&run)), "{steps} of {}", self.longest);
        self.turn(at, steps);
        self.taken += steps;
        // SAFETY: the step lies within the slab.
        unsafe { self.start.add(at * STEP) }
    }

    fn give(&mut self, at: usize, steps: usize) {
        debug_assert!(self.next(at, true) >= at + steps, "given back twice");
        self.turn(at, steps);
        self.taken -= steps;
    }

    /// Frees what is taken, or takes what is free.
    fn turn(&mut self, at: usize, steps: usize) {
        (at..at + steps).for_each(|step| self.free[step / 64] ^= 1 << (step % 64));
        let mut longest = 0;
        for (from, to) in self.free_runs() {
            longest = (to - from).clamp(longest, MOST);
            if longest == MOST {
                break;
            }
        }
        self.longest = longest;
    }

    /// Where free runs begin and end, in order.
    fn free_runs(&self) -> impl Iterator<Item = (usize, usize)> {
        let mut end = 0;
        std::iter::from_fn(move || {
            let from = self.next(end, true);
            end = self.next(from, false);
            (from < STEPS).then_some((from, end))
        })
    }

    /// The first step from there on that is free, or that is not.
    fn next(&self, from: usize, is_free: bool) -> usize {
        let mut skipped = u64::MAX << (from % 64);
        for (word, bits) in self.free.iter().enumerate().skip(from / 64) {
            let found = if is_free { *bits } else { !bits } & skipped;
            if found != 0 {
                return word * 64 + found.trailing_zeros() as usize;
            }
            skipped = u64::MAX;
        }
        STEPS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::testing::SeededRandom;

    /// Pieces of all sizes that come and go: none overlaps another, and what is written stays.
    #[test]
    fn pieces_belong_to_one_owner() {
        let mut random = SeededRandom(7);
        let mut pieces: Vec<(NonNull<u8>, usize, u8)> = Vec::new();
        for round in 0..100_000u32 {
            if pieces.is_empty() || random.below(100) < 52 {
                let most = if round % 50 == 0 { 3 * MOST * STEP } else { 3000 };
                let bytes = 1 + random.below(most as u64) as usize;
                let at = allocate(bytes);
                assert_eq!(at.addr().get() % STEP, 0);
                // SAFETY: it has just been allocated with this length.
                unsafe { at.write_bytes(round as u8, bytes) };
                pieces.push((at, bytes, round as u8));
            } else {
                let chosen = random.below(pieces.len() as u64) as usize;
                let (at, bytes, fill) = pieces.swap_remove(chosen);
                // SAFETY: it is initialised, and freed only below.
                let content = unsafe { std::slice::from_raw_parts(at.as_ptr(), bytes) };
                assert!(content.iter().all(|byte| *byte == fill), "somebody else wrote there");
                // SAFETY: as allocated, and forgotten.
                unsafe { free(at, bytes) };
            }
        }
        for (at, bytes, _) in pieces {
            // SAFETY: as allocated, and forgotten.
            unsafe { free(at, bytes) };
        }
    }

    #[test]
    fn free_runs_are_used_first_and_empty_slabs_go_back() {
        for steps in [1, 23, MOST] {
            let mut slabs = Slabs::none();
            let each = STEPS / steps;
            let take = |slabs: &mut Slabs| slabs.take(steps).unwrap().addr().get();
            let taken: Vec<usize> = (0..10 * each).map(|_| take(&mut slabs)).collect();
            assert_eq!(slabs.by_start.len(), 10);
            let mut some: Vec<usize> = taken.iter().copied().step_by(2).collect();
            assert!(some.iter().all(|at| slabs.give(*at, steps)));
            assert_eq!(slabs.by_start.len(), 10);
            let mut again: Vec<usize> = some.iter().map(|_| take(&mut slabs)).collect();
            again.sort_unstable();
            some.sort_unstable();
            assert_eq!((slabs.by_start.len(), again), (10, some));
            assert!(taken.iter().all(|at| slabs.give(*at, steps)));
            assert_eq!(slabs.by_start.len(), 0);
            assert!(slabs.by_run.iter().all(BTreeSet::is_empty));
        }
    }

    /// Blocks that are full, as after a load in order, become two halves each, a few at a time: the slabs
    /// stay in proportion to what is in use.
    #[test]
    fn what_changes_its_size_takes_no_slabs_of_its_own() {
        const FULL: usize = 23;
        const HALF: usize = 13;
        let mut slabs = Slabs::none();
        let take = |slabs: &mut Slabs, steps| slabs.take(steps).unwrap().addr().get();
        let mut full: Vec<usize> = (0..20_000).map(|_| take(&mut slabs, FULL)).collect();
        let (mut random, mut used) = (SeededRandom(3), full.len() * FULL);
        while !full.is_empty() {
            // A merge makes the new blocks before it frees the old ones.
            let count = full.len().min(100);
            for _ in 0..2 * count {
                take(&mut slabs, HALF);
            }
            for _ in 0..count {
                let chosen = random.below(full.len() as u64) as usize;
                assert!(slabs.give(full.swap_remove(chosen), FULL));
            }
            used = used + 2 * count * HALF - count * FULL;
            let mapped = slabs.by_start.len() * STEPS;
            assert!(mapped * 3 < used * 4, "{mapped} steps for {used}");
        }
    }
}
