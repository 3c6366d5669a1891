//! [`Direct`]: reads that go past the page cache (`O_DIRECT`); and [an opening for such writes](open_for_writes).
//!
//! Invariants: it is a short cut only, whoever gets no answer here reads as usual and hears of errors there; it sees all
//! that was written before, since the kernel writes dirty pages out first; it takes at most a quarter of the files that
//! the process may open.

use std::fs;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;

use rustix::fs::{AtFlags, StatxFlags, statx};
use rustix::process::{Resource, getrlimit};

use super::bounce_buffer::BOUNCE_BUFFERS;

/// Enough for drives with sectors of 512 and of 4,096 bytes.
const PAGE: usize = 4096;

/// Another opening of a file.
pub struct Direct {
    pub(super) file: fs::File,
    /// Of offset, length and memory: a power of two, at most a page.
    pub(super) align: usize,
}

impl Direct {
    /// None where the file system has no such reads, or descriptors are short.
    pub(super) fn open(file: &fs::File) -> Option<Self> {
        let file = reopen(file, fs::File::options().read(true))?;
        // A new descriptor is the lowest that is free.
        let in_use = u64::try_from(file.as_raw_fd()).ok()?;
        getrlimit(Resource::Nofile)
            .current
            .is_none_or(|most| in_use < most / 4)
            .then(|| Self { align: alignment(&file).unwrap_or(PAGE), file })
    }

    /// Fills `buffer` from `offset` on; neither need be aligned.
    pub(crate) fn read(&self, offset: u64, buffer: &mut [u8]) -> Option<()> {
        let before = (offset % self.align as u64) as usize;
        if (before | buffer.as_ptr().addr() | buffer.len()).is_multiple_of(self.align) {
            let read = rustix::io::pread(&self.file, &mut *buffer, offset).ok()?;
            return (read == buffer.len()).then_some(());
        }
        let len = (before + buffer.len()).next_multiple_of(self.align);
        let from = offset - before as u64;
        let wanted = before..before + buffer.len();
        let mut show =
            |read: &[u8]| read.get(wanted.clone()).map(|part| buffer.copy_from_slice(part));
        // A single page is one piece wherever it lies.
        if len > PAGE
            && let Some(mut bounce) = BOUNCE_BUFFERS.take(len)
        {
            let read = rustix::io::pread(&self.file, bounce.bytes_mut(), from).ok()?;
            return show(&bounce.bytes_mut()[..read]);
        }
        let mut memory = Box::<[u8]>::new_uninit_slice(len + PAGE);
        let start = memory.as_ptr().align_offset(PAGE);
        let aligned = memory.get_mut(start..)?.get_mut(..len)?;
        let (read, _) = rustix::io::pread(&self.file, aligned, from).ok()?;
        show(read)
    }
}

/// Another opening of a file, for writes of whole pages. Readers see what it has written, since the kernel drops those pages from
/// the cache before and after, or else fails the next sync. Only file systems that name their alignment, as ext4 and XFS do, are
/// relied on for that.
pub(super) fn open_for_writes(file: &fs::File) -> Option<fs::File> {
    reopen(file, fs::File::options().write(true)).filter(|file| alignment(file).is_some())
}

fn reopen(file: &fs::File, options: &mut fs::OpenOptions) -> Option<fs::File> {
    options.custom_flags(libc::O_DIRECT).open(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()
}

/// What the file system asks for, if it says (Linux 6.1). Of a small record most of a page would be read for nothing.
fn alignment(file: &fs::File) -> Option<usize> {
    let found = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN).ok()?;
    let align = found.stx_dio_offset_align.max(found.stx_dio_mem_align) as usize;
    (align.is_power_of_two() && align <= PAGE).then_some(align)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use crate::io::HugePage;

    #[test]
    fn a_read_of_any_size_shows_the_file_and_nothing_beyond_its_end() {
        let mut file = tempfile::tempfile_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let bytes: Vec<u8> = (0..3_000_001_u32).map(|number| (number % 251) as u8).collect();
        file.write_all(&bytes).unwrap();
        let direct = Direct::open(&file).expect("this folder's file system has O_DIRECT");
        for len in [100, PAGE + 1, 65_600, HugePage::BYTES + 1] {
            let (mut read, last) = (vec![0; len], bytes.len() - len);
            for offset in [0, 777, last] {
                direct.read(offset as u64, &mut read).unwrap();
                assert!(read == bytes[offset..offset + len], "{len} at {offset}");
            }
            assert_eq!(direct.read(last as u64 + 1, &mut read), None, "{len}");
        }
    }
}
