//! Hints to the processor about memory that is read soon.
//!
//! Invariant: a hint accesses nothing, so any address will do, and nothing is different without it but the
//! time that it takes.

/// Bytes that a processor fetches at once.
pub(super) const LINE: usize = 64;

/// Has the processor fetch `bytes` from `at` on into its cache; what is not in memory stays where it is.
#[inline]
pub(crate) fn prefetch<T>(at: *const T, bytes: usize) {
    for offset in (0..bytes).step_by(LINE) {
        let line = at.cast::<i8>().wrapping_add(offset);
        #[cfg(target_arch = "x86_64")]
        // SAFETY: it accesses no memory, whatever the address.
        unsafe {
            use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
            _mm_prefetch::<_MM_HINT_T0>(line);
        }
        // No stable way for others yet.
        #[cfg(not(target_arch = "x86_64"))]
        let _ = line;
    }
}

/// The same into the second level of its cache only, which has room for more requests than the first.
#[inline(always)]
pub(crate) fn prefetch_far(at: *const u8, bytes: usize) {
    for offset in (0..bytes).step_by(LINE) {
        let line = at.wrapping_add(offset);
        #[cfg(target_arch = "x86_64")]
        // SAFETY: it accesses no memory, whatever the address.
        unsafe {
            use std::arch::x86_64::{_MM_HINT_T1, _mm_prefetch};
            _mm_prefetch::<_MM_HINT_T1>(line.cast());
        }
        #[cfg(not(target_arch = "x86_64"))]
        let _ = line;
    }
}

/// Whether this processor gains from [`prefetch_far`] of whole records: AMD's, as far as is known (decision 0090).
#[inline]
pub(crate) fn far_prefetch_pays() -> bool {
    // Intel's lack this extension, and the standard library remembers the answer.
    #[cfg(target_arch = "x86_64")]
    return is_x86_feature_detected!("sse4a");
    #[cfg(not(target_arch = "x86_64"))]
    false
}
