//! [`ReadBuffer`]: memory for reads past the page cache, which is used again and again.
//!
//! A device fills one huge page faster than 512 small ones (here 1.6 times), and new memory costs as much as the read.
//!
//! Invariant: a process has at most [`MOST_IN_USE`] buffers, and keeps at most [`MOST_SPARE`] that nobody uses.

use std::ops::{Deref, DerefMut};
use std::slice;

use super::HugePage;
use crate::sync::primitives::PlainMutex;

const MOST_IN_USE: usize = 48;
const MOST_SPARE: usize = 16;

static POOL: PlainMutex<Pool> = PlainMutex::new(Pool { in_use: 0, spare: Vec::new() });

struct Pool {
    in_use: usize,
    spare: Vec<HugePage>,
}

/// [`Self::BYTES`] bytes that begin with a page, and hold what was read into them last.
pub(crate) struct ReadBuffer(Option<HugePage>);

impl ReadBuffer {
    /// Its length.
    pub(crate) const BYTES: usize = HugePage::BYTES;

    /// None if too many are in use, or the system gives no memory.
    pub(crate) fn take() -> Option<Self> {
        let mut pool = POOL.lock();
        if pool.in_use == MOST_IN_USE {
            return None;
        }
        let page = pool.spare.pop().or_else(HugePage::new)?;
        pool.in_use += 1;
        Some(Self(Some(page)))
    }

    /// Where it begins, for a device. Unlike a reference, this may be had while the device writes there.
    pub(super) fn address(&self) -> usize {
        self.0.as_ref().map_or(0, |page| page.start().as_ptr().expose_provenance())
    }
}

impl Deref for ReadBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        let Some(page) = &self.0 else { return &[] };
        // SAFETY: mapped, never uninitialised, and ours alone.
        unsafe { slice::from_raw_parts(page.start().as_ptr(), Self::BYTES) }
    }
}

impl DerefMut for ReadBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        self.0.as_mut().map_or(&mut [], HugePage::bytes_mut)
    }
}

impl Drop for ReadBuffer {
    fn drop(&mut self) {
        let mut pool = POOL.lock();
        pool.in_use -= 1;
        if pool.spare.len() < MOST_SPARE {
            pool.spare.extend(self.0.take());
        }
    }
}
