//! The mappings of the segments, and all `unsafe` of the value log.
//!
//! Every segment has its place in two reserved address ranges, so an offset in the value log is an
//! offset from a base address: one readable and writable with random-access advice, one read-only
//! with sequential advice.
//!
//! Invariants: the ranges stay reserved for as long as the value lives; a place, once mapped, stays
//! mapped to the same file; files are allocated in full before they are mapped, and again before they
//! are used after they were cut.
//! An address handed out lies in a mapped segment: callers pass offsets within one.

use crate::sync::primitives::atomic::AtomicU64;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::ptr;

use super::bus_error::{self, Registration};
use super::placement::PAGE;
use crate::io::File;
use crate::sync::{prefetch, prefetch_far};

/// One reserved range of addresses.
struct Range {
    start: *mut u8,
    len: usize,
}

// SAFETY: the pointer is to memory that belongs to the process, not to a thread; what is done with
// it is subject to the rules of the functions below.
unsafe impl Send for Range {}
// SAFETY: as above; the fields are never changed.
unsafe impl Sync for Range {}

impl Range {
    fn reserve(len: usize) -> io::Result<Self> {
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
        // SAFETY: a new range at an address that the kernel chooses; nothing else is touched.
        let start = unsafe { libc::mmap(ptr::null_mut(), len, libc::PROT_NONE, flags, -1, 0) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { start: start.cast(), len })
    }

    /// Maps a whole file of `len` bytes at `offset`.
    fn map(
        &self,
        offset: usize,
        len: usize,
        file: &dyn File,
        protection: i32,
        advice: i32,
    ) -> io::Result<()> {
        assert!(offset.checked_add(len).is_some_and(|end| end <= self.len), "beyond the range");
        let flags = libc::MAP_SHARED | libc::MAP_FIXED;
        // SAFETY: the assertion keeps the address inside the range, which is ours; the caller maps
        // each place once, so nothing that is in use is replaced.
        let mapped = unsafe {
            let fd = file.as_fd().as_raw_fd();
            libc::mmap(self.start.add(offset).cast(), len, protection, flags, fd, 0)
        };
        if mapped == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the range that was just mapped. A refusal costs speed only.
        unsafe { libc::madvise(mapped, len, advice) };
        Ok(())
    }

    fn address(&self, offset: u64, len: u64) -> *mut u8 {
        assert!(
            offset.checked_add(len).is_some_and(|end| end <= self.len as u64),
            "beyond the mapping"
        );
        // SAFETY: inside the range by the assertion.
        unsafe { self.start.add(offset as usize) }
    }
}

impl Drop for Range {
    fn drop(&mut self) {
        // SAFETY: the range is ours, and whoever borrowed from it is gone with `self`.
        unsafe { libc::munmap(self.start.cast(), self.len) };
    }
}

/// The two mappings of the whole value log.
pub(super) struct Mapping {
    // Dropped first: no fault comes from a range that is given back.
    _registered: [Registration; 2],
    random: Range,
    sequential: Range,
    /// Whether the files' own reads are as large as they should be: no read-ahead.
    exact: bool,
}

impl Mapping {
    /// Reserves addresses for `max_bytes`; takes no memory. The files will lie in `folder`, for
    /// messages. `exact`: reads of the files get what they ask for, and the kernel adds nothing.
    pub(super) fn reserve(
        max_bytes: u64,
        segment_bytes: u64,
        folder: &Path,
        exact: bool,
    ) -> io::Result<Self> {
        let len = usize::try_from(max_bytes).map_err(io::Error::other)?;
        let (random, sequential) = (Range::reserve(len)?, Range::reserve(len)?);
        let register = |range: &Range| {
            bus_error::register(range.start.addr(), range.len, segment_bytes, folder)
        };
        let _registered = [register(&random), register(&sequential)];
        Ok(Self { _registered, random, sequential, exact })
    }

    /// Maps a file of `len` allocated bytes at `offset`; once for each place.
    pub(super) fn map(&self, offset: u64, len: u64, file: &dyn File) -> io::Result<()> {
        let (offset, len) = (offset as usize, len as usize);
        let write = libc::PROT_READ | libc::PROT_WRITE;
        if self.exact {
            // SAFETY: an open file, and no memory. A refusal costs speed only.
            unsafe { libc::posix_fadvise(file.as_fd().as_raw_fd(), 0, 0, libc::POSIX_FADV_RANDOM) };
        }
        self.random.map(offset, len, file, write, libc::MADV_RANDOM)?;
        self.sequential.map(offset, len, file, libc::PROT_READ, libc::MADV_SEQUENTIAL)
    }

    /// A record as atomic words: for published records that may change.
    ///
    /// # Safety
    /// `offset` and `len` are multiples of 8 within a mapped segment, and until the answer is gone
    /// nobody writes there but through such words.
    pub(super) unsafe fn words(&self, offset: u64, len: u64) -> &[AtomicU64] {
        let start = self.random.address(offset, len);
        debug_assert!(start.cast::<AtomicU64>().is_aligned() && len.is_multiple_of(8));
        // SAFETY: mapped and aligned by the caller's promise; any bits are a valid AtomicU64, and
        // all writes meanwhile are atomic ones of the same size.
        unsafe { std::slice::from_raw_parts(start.cast(), (len / 8) as usize) }
    }

    /// A record as plain bytes, from the mapping for scans or the one for random access.
    ///
    /// # Safety
    /// `offset` and `len` lie in a mapped segment, and until the answer is gone nobody writes
    /// there.
    pub(super) unsafe fn bytes(&self, offset: u64, len: u64, sequential: bool) -> &[u8] {
        let range = if sequential { &self.sequential } else { &self.random };
        // SAFETY: mapped and unchanging by the caller's promise.
        unsafe { std::slice::from_raw_parts(range.address(offset, len), len as usize) }
    }

    /// Has the processor fetch `bytes` at `offset` into its cache, if they are in memory.
    #[inline]
    pub(super) fn prefetch(&self, offset: u64, bytes: usize) {
        prefetch(self.random.start.wrapping_add(offset as usize), bytes);
    }

    /// The same into the second level of its cache only.
    #[inline]
    pub(super) fn prefetch_far(&self, offset: u64, bytes: usize) {
        prefetch_far(self.random.start.wrapping_add(offset as usize), bytes);
    }

    /// Stores bytes.
    ///
    /// # Safety
    /// The place lies in a mapped segment, and nobody else accesses it until it is published.
    pub(super) unsafe fn copy_in(&self, offset: u64, bytes: &[u8]) {
        let to = self.random.address(offset, bytes.len() as u64);
        // SAFETY: mapped and exclusively the caller's by its promise.
        unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), to, bytes.len()) };
    }

    /// Takes pages out of this process's page tables, so that the page cache can drop them.
    #[cfg(all(test, not(shuttle)))]
    pub(super) fn unmap_pages(&self, offset: u64, len: u64) {
        let start = self.random.address(offset, len);
        // SAFETY: in a shared mapping of a file this changes no byte.
        unsafe { libc::madvise(start.cast(), len as usize, libc::MADV_DONTNEED) };
    }

    /// Whether every page of `[offset, offset + len)` is in the page cache. `false` when the
    /// kernel does not say.
    pub(super) fn is_resident(&self, offset: u64, len: u64) -> bool {
        self.resident_end(offset..offset + len) == offset + len
    }

    /// How far `bytes` are in the page cache, from their start on.
    pub(super) fn resident_end(&self, bytes: std::ops::Range<u64>) -> u64 {
        // A MiB that begins within a page, too.
        const PAGES_AT_ONCE: u64 = 257;
        let (offset, end) = (bytes.start, bytes.end);
        let mut at = offset / PAGE * PAGE;
        let mut pages = [0u8; PAGES_AT_ONCE as usize];
        while at < end {
            let count = (end - at).div_ceil(PAGE).min(PAGES_AT_ONCE);
            if let Some(page) = self.are_missing(at, &mut pages[..count as usize]).position(|is| is)
            {
                return (at + page as u64 * PAGE).max(offset);
            }
            at += count * PAGE;
        }
        end
    }

    /// Which of so many pages from `offset` on are not in the page cache, a bit each; at most 64.
    pub(super) fn missing_pages(&self, offset: u64, count: u64) -> u64 {
        let mut pages = [0; u64::BITS as usize];
        let are_missing = self.are_missing(offset, &mut pages[..count as usize]);
        are_missing.rev().fold(0, |bits, is_missing| bits << 1 | u64::from(is_missing))
    }

    /// Asks the kernel about a page for each byte of `room`. All are missing when it does not say.
    fn are_missing(&self, offset: u64, room: &mut [u8]) -> impl DoubleEndedIterator<Item = bool> {
        let len = room.len() as u64 * PAGE;
        let start = self.random.address(offset, len);
        // SAFETY: mincore reads no memory of the range (an unmapped one is an error) and writes one byte for each page.
        let failed = unsafe { libc::mincore(start.cast(), len as usize, room.as_mut_ptr()) != 0 };
        room.iter().map(move |page| failed || page & 1 == 0)
    }
}
