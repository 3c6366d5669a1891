//! [`HugePage`]: memory that is one page to the processor and one piece to a device, where the system has such pages for
//! those who ask.
//!
//! Invariant: it is aligned to its length, and mapped for as long as the value lives.

use std::ptr::{NonNull, null_mut};

use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap};

/// A mapping of its own, zeros at first.
pub(crate) struct HugePage(NonNull<u8>);

// SAFETY: it owns the memory, which no thread has a claim to.
unsafe impl Send for HugePage {}

impl HugePage {
    /// Its length.
    pub(crate) const BYTES: usize = 2 << 20;

    /// None if the system gives no memory.
    pub(crate) fn new() -> Option<Self> {
        let (access, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE);
        // SAFETY: a new mapping, wherever the system likes; it touches no other.
        let mapped = unsafe { mmap_anonymous(null_mut(), 2 * Self::BYTES, access, flags) };
        let mapped = NonNull::new(mapped.ok()?.cast::<u8>())?;
        // The last one that is aligned: the system puts the next mapping before this one, and keeps one record of
        // those that touch. Of records a process may have 65,530.
        let before = match mapped.as_ptr().align_offset(Self::BYTES) {
            0 => Self::BYTES,
            before => before,
        };
        let behind = Self::BYTES - before;
        // SAFETY: both ends are ours and unused, what stays is between them. There is one of that length, as the
        // mapping is twice as long.
        let start = unsafe {
            let start = mapped.add(before);
            for (end, bytes) in [(mapped, before), (start.add(Self::BYTES), behind)] {
                if bytes > 0 {
                    let unmapped = munmap(end.as_ptr().cast(), bytes);
                    debug_assert!(unmapped.is_ok(), "{unmapped:?}");
                }
            }
            start
        };
        let page = Self(start);
        page.keep_whole(true);
        Some(page)
    }

    /// Its first byte. Nobody is to use the memory after the value is gone.
    pub(crate) fn start(&self) -> NonNull<u8> {
        self.0
    }

    /// All of it.
    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: mapped, never uninitialised, and `self` is borrowed uniquely.
        unsafe { std::slice::from_raw_parts_mut(self.0.as_ptr(), Self::BYTES) }
    }

    /// Says whether it is wanted as one page. Some systems have none such.
    pub(crate) fn keep_whole(&self, is_wanted: bool) {
        let advice = if is_wanted { Advice::LinuxHugepage } else { Advice::LinuxNoHugepage };
        // SAFETY: the mapping is ours, and this advice changes nothing but the time that it takes to use it.
        let _ = unsafe { madvise(self.0.as_ptr().cast(), Self::BYTES, advice) };
    }
}

impl Drop for HugePage {
    fn drop(&mut self) {
        // SAFETY: the mapping is ours, and nobody uses it any more.
        let unmapped = unsafe { munmap(self.0.as_ptr().cast(), Self::BYTES) };
        debug_assert!(unmapped.is_ok(), "{unmapped:?}");
    }
}
