//! [`SplitAllocator`]: small pieces from mimalloc, large ones from the system's allocator.
//!
//! A call of a service takes dozens of small pieces, and other threads give them back: glibc takes a lock for most of
//! those. Large pieces are where the memory is, and there glibc [gives back](super::allocator) what is free when asked.
//!
//! Invariant: the size of a piece alone says whose it is.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr;

use mimalloc::MiMalloc;

/// The largest piece that is mimalloc's.
const SMALL_BYTES: usize = 8 << 10;

/// For the `#[global_allocator]` of a program that serves many calls. The library works with any other, too.
#[derive(Debug)]
pub struct SplitAllocator;

fn is_small(bytes: usize) -> bool {
    bytes <= SMALL_BYTES
}

// SAFETY: each piece goes back to the allocator that it came from: the caller names the size that it has asked for, and
// a piece that grows or shrinks across the border is made anew on the other side.
unsafe impl GlobalAlloc for SplitAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are those that both ask for.
        unsafe {
            if is_small(layout.size()) { MiMalloc.alloc(layout) } else { System.alloc(layout) }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        unsafe {
            if is_small(layout.size()) {
                MiMalloc.alloc_zeroed(layout)
            } else {
                System.alloc_zeroed(layout)
            }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, piece: *mut u8, layout: Layout) {
        // SAFETY: by the invariant it is that allocator's.
        unsafe {
            if is_small(layout.size()) {
                MiMalloc.dealloc(piece, layout);
            } else {
                System.dealloc(piece, layout);
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, piece: *mut u8, layout: Layout, new_bytes: usize) -> *mut u8 {
        // SAFETY: as in `dealloc`. The caller promises that the new size makes a layout with the old alignment; both
        // pieces have the bytes that are copied, and the old one stays if there is no new one.
        unsafe {
            match (is_small(layout.size()), is_small(new_bytes)) {
                (true, true) => MiMalloc.realloc(piece, layout, new_bytes),
                (false, false) => System.realloc(piece, layout, new_bytes),
                _ => {
                    let new =
                        self.alloc(Layout::from_size_align_unchecked(new_bytes, layout.align()));
                    if !new.is_null() {
                        ptr::copy_nonoverlapping(piece, new, layout.size().min(new_bytes));
                        self.dealloc(piece, layout);
                    }
                    new
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_keeps_its_bytes_and_its_alignment_across_the_border() {
        let sizes =
            [1, SMALL_BYTES, SMALL_BYTES + 1, 1 << 20, SMALL_BYTES + 1, SMALL_BYTES, 9, 1 << 20];
        for align in [1, 16, 128, 4096] {
            let layout = |bytes| Layout::from_size_align(bytes, align).unwrap();
            for (step, pair) in sizes.windows(2).enumerate() {
                let (before, after, mark) = (pair[0], pair[1], step as u8 + 1);
                // SAFETY: the piece is used within the size that it has then, and given back with that.
                unsafe {
                    let piece = SplitAllocator.alloc_zeroed(layout(before));
                    let bytes = std::slice::from_raw_parts_mut(piece, before);
                    assert!(bytes.iter().all(|byte| *byte == 0));
                    bytes.fill(mark);
                    let piece = SplitAllocator.realloc(piece, layout(before), after);
                    assert!(piece.addr().is_multiple_of(align));
                    let kept = std::slice::from_raw_parts(piece, before.min(after));
                    assert!(kept.iter().all(|byte| *byte == mark), "{before} to {after}");
                    SplitAllocator.dealloc(piece, layout(after));
                }
            }
        }
    }
}
