//! [`Direct`]: reads that go past the page cache (`O_DIRECT`).
//!
//! Invariants: it is a short cut only, whoever gets no answer here reads as usual and hears of errors there; it sees all
//! that was written before, since the kernel writes dirty pages out first; it takes at most a quarter of the files that
//! the process may open.

use std::fs;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;

use rustix::process::{Resource, getrlimit};

/// Of offset, length and memory: enough for drives with sectors of 512 and of 4,096 bytes.
const ALIGN: usize = 4096;

/// Another opening of a file.
pub(super) struct Direct(fs::File);

impl Direct {
    /// None where the file system has no such reads, or descriptors are short.
    pub(super) fn open(file: &fs::File) -> Option<Self> {
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        let file = fs::File::options().read(true).custom_flags(libc::O_DIRECT).open(path).ok()?;
        // A new descriptor is the lowest that is free.
        let in_use = u64::try_from(file.as_raw_fd()).ok()?;
        getrlimit(Resource::Nofile)
            .current
            .is_none_or(|most| in_use < most / 4)
            .then_some(Self(file))
    }

    /// Fills `buffer` from `offset` on; neither need be aligned.
    pub(super) fn read(&self, offset: u64, buffer: &mut [u8]) -> Option<()> {
        let before = (offset % ALIGN as u64) as usize;
        let len = (before + buffer.len()).next_multiple_of(ALIGN);
        let mut memory = Box::<[u8]>::new_uninit_slice(len + ALIGN);
        let start = memory.as_ptr().align_offset(ALIGN);
        let aligned = memory.get_mut(start..)?.get_mut(..len)?;
        let (read, _) = rustix::io::pread(&self.0, aligned, offset - before as u64).ok()?;
        buffer.copy_from_slice(read.get(before..before + buffer.len())?);
        Some(())
    }
}
