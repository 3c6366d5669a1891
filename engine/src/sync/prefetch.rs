//! Hints to the processor about memory that is read soon.
//!
//! Invariant: a hint accesses nothing, so any address will do, and nothing is different without it but the
//! time that it takes.

/// Bytes that a processor fetches at once.
const LINE: usize = 64;

/// Has the processor fetch `bytes` from `at` on into its cache; what is not in memory stays where it is.
#[inline]
pub(crate) fn prefetch<T>(at: *const T, bytes: usize) {
    lines::<true>(at.cast(), bytes);
}

/// The same as far as the second level of the cache, which has room for more requests at once than the first.
#[inline]
pub(crate) fn prefetch_far<T>(at: *const T, bytes: usize) {
    lines::<false>(at.cast(), bytes);
}

#[inline]
fn lines<const IS_NEAR: bool>(at: *const i8, bytes: usize) {
    for offset in (0..bytes).step_by(LINE) {
        let line = at.wrapping_add(offset);
        #[cfg(target_arch = "x86_64")]
        // SAFETY: it accesses no memory, whatever the address.
        unsafe {
            use std::arch::x86_64::{_MM_HINT_T0, _MM_HINT_T1, _mm_prefetch};
            if IS_NEAR {
                _mm_prefetch::<_MM_HINT_T0>(line);
            } else {
                _mm_prefetch::<_MM_HINT_T1>(line);
            }
        }
        // No stable way for others yet.
        #[cfg(not(target_arch = "x86_64"))]
        let _ = line;
    }
}
