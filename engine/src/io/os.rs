//! The real disk: a folder of the operating system's file system.
//!
//! Invariant: every path stays below the root; nothing is cached here.

use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use super::{Direct, Disk, File};

/// Keys and values are for who runs the process, and perhaps its group.
const FILE_MODE: u32 = 0o660;
const FOLDER_MODE: u32 = 0o770;

/// [`Disk`] over a folder.
pub struct OsDisk {
    root: PathBuf,
}

impl OsDisk {
    /// The disk rooted at `root`, which need not exist yet.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    fn open_with(&self, path: &Path, options: &fs::OpenOptions) -> io::Result<Arc<dyn File>> {
        let path = self.root.join(path);
        Ok(Arc::new(OsFile {
            file: options.open(&path)?,
            path,
            direct: OnceLock::new(),
            direct_writer: OnceLock::new(),
        }))
    }
}

impl Disk for OsDisk {
    fn root(&self) -> &Path {
        &self.root
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open_with(
            path,
            fs::OpenOptions::new().read(true).write(true).create_new(true).mode(FILE_MODE),
        )
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.open_with(path, fs::OpenOptions::new().read(true).write(true))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.root.join(path).try_exists()
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.root.join(folder))? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort();
        Ok(names)
    }

    fn create_dir(&self, folder: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(self.root.join(folder))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(self.root.join(from), self.root.join(to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let path = self.root.join(path);
        // Open, a file outlives its name: what is cut off here was removed before.
        let file = fs::OpenOptions::new().write(true).open(&path);
        fs::remove_file(&path)?;
        let give_back = |file: fs::File| match file.metadata()?.nlink() {
            0 => shrink(&file, 0),
            // Somebody has linked it to another name, for a copy perhaps.
            _ => Ok(()),
        };
        file.and_then(give_back).unwrap_or_else(|error| {
            tracing::debug!(file = %path.display(), %error, "removed at once, not in pieces");
        });
        Ok(())
    }

    fn sync_dir(&self, folder: &Path) -> io::Result<()> {
        fs::File::open(self.root.join(folder))?.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(&self.root)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn total_bytes(&self) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(&self.root)?;
        Ok(stat.f_blocks.saturating_mul(stat.f_frsize))
    }
}

/// Most bytes of a file that are given back at once: a kernel that does not interrupt itself works for
/// milliseconds on a whole segment, and whoever needs that processor waits.
const GIVEN_BACK_AT_ONCE: u64 = 1 << 20;

/// Cuts a file to `len`, if it is longer, piece by piece.
fn shrink(file: &fs::File, len: u64) -> io::Result<()> {
    let mut left = file.metadata()?.len();
    while left > len {
        left = left.saturating_sub(GIVEN_BACK_AT_ONCE).max(len);
        file.set_len(left)?;
    }
    Ok(())
}

/// Reads through the page cache without leaving in it what was not there before (Linux 6.14).
fn read_uncached(file: &fs::File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    let into = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
    let offset = offset.try_into().map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    // SAFETY: `into` names the bytes of `buffer`, which is borrowed for the call.
    let read =
        unsafe { libc::preadv2(file.as_raw_fd(), &raw const into, 1, offset, libc::RWF_DONTCACHE) };
    usize::try_from(read).map_err(|_| io::Error::last_os_error())
}

/// Hands a part of a file to the device, as the flags say.
fn sync_file_range(file: &fs::File, offset: u64, len: u64, flags: libc::c_uint) -> io::Result<()> {
    let (Ok(offset), Ok(len)) = (offset.try_into(), len.try_into()) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    // SAFETY: a system call on an open descriptor; it touches no memory of ours.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), offset, len, flags) } {
        0 => Ok(()),
        _ => match io::Error::last_os_error() {
            // No such call here, or not for this file: the sync does all of it.
            error if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EOPNOTSUPP)) => {
                Ok(())
            }
            error => Err(error),
        },
    }
}

/// [`File`] over an open file of the operating system.
struct OsFile {
    file: fs::File,
    path: PathBuf,
    /// Opened when it is first needed.
    direct: OnceLock<Option<Direct>>,
    /// Likewise.
    direct_writer: OnceLock<Option<fs::File>>,
}

impl OsFile {
    fn direct_writer(&self) -> Option<&fs::File> {
        self.direct_writer.get_or_init(|| super::direct::open_for_writes(&self.file)).as_ref()
    }
}

impl File for OsFile {
    fn path(&self) -> PathBuf {
        self.path.clone()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn read_once(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut done = 0;
        while done < buffer.len() {
            match read_uncached(&self.file, offset + done as u64, &mut buffer[done..]) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // An older kernel, or a file system that cannot.
                Err(error)
                    if matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EINVAL)) =>
                {
                    return self.file.read_exact_at(&mut buffer[done..], offset + done as u64);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn read_direct(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let read = self.direct().and_then(|direct| direct.read(offset, buffer));
        read.map_or_else(|| self.read_at(offset, buffer), Ok)
    }

    fn direct(&self) -> Option<&Direct> {
        self.direct.get_or_init(|| Direct::open(&self.file)).as_ref()
    }

    fn fetch(&self, offset: u64, len: u64) {
        let len = std::num::NonZeroU64::new(len);
        // A refusal costs speed only.
        let _ = rustix::fs::fadvise(&self.file, offset, len, rustix::fs::Advice::WillNeed);
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn write_direct(&self, offset: u64, pages: &[u8]) -> io::Result<()> {
        self.direct_writer().unwrap_or(&self.file).write_all_at(pages, offset)
    }

    fn can_write_direct(&self) -> bool {
        self.direct_writer().is_some()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        if len == 0 {
            return Ok(());
        }
        Ok(rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::empty(), 0, len)?)
    }

    fn forget(&self, offset: u64, len: u64) -> io::Result<()> {
        // On ext4 the blocks stay; XFS gives them back and takes others.
        let flags = rustix::fs::FallocateFlags::ZERO_RANGE;
        match rustix::fs::fallocate(&self.file, flags, offset, len) {
            Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
            result => Ok(result?),
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        shrink(&self.file, len)?;
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// `fdatasync` of the whole file: Linux offers no durable sync of a part.
    fn sync_range(&self, _offset: u64, _len: u64) -> io::Result<()> {
        self.file.sync_data()
    }

    fn write_back(&self, offset: u64, len: u64) -> io::Result<()> {
        let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
            | libc::SYNC_FILE_RANGE_WRITE
            | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        sync_file_range(&self.file, offset, len, flags)
    }

    fn begin_write_back(&self, offset: u64, len: u64) -> io::Result<()> {
        sync_file_range(&self.file, offset, len, libc::SYNC_FILE_RANGE_WRITE)
    }

    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_once_is_reading() {
        let dir = tempfile::tempdir().unwrap();
        let file = OsDisk::new(dir.path()).create(Path::new("a")).unwrap();
        let bytes: Vec<u8> = (0..100_000u32).map(|number| number as u8).collect();
        file.write_at(0, &bytes).unwrap();
        let mut read = vec![0; 99_000];
        file.read_once(1000, &mut read).unwrap();
        assert_eq!(read, bytes[1000..]);
        let error = file.read_once(1001, &mut read).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn ff41_reading_directly_is_reading_wherever_the_file_is_and_however_it_is_aligned() {
        for dir in [tempfile::tempdir().unwrap(), tempfile::tempdir_in("/dev/shm").unwrap()] {
            let file = OsDisk::new(dir.path()).create(Path::new("a")).unwrap();
            let bytes: Vec<u8> = (0..100_000u32).map(|number| (number % 251) as u8).collect();
            file.write_at(0, &bytes).unwrap();
            for part in [0..0, 0..4096, 4095..4097, 5000..70_600, 99_000..100_000] {
                let mut read = vec![0; part.len()];
                file.read_direct(part.start as u64, &mut read).unwrap();
                assert_eq!(read, bytes[part]);
            }
            let error = file.read_direct(99_999, &mut [0; 2]).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        }
    }

    #[test]
    fn what_is_forgotten_keeps_its_place_and_its_neighbours() {
        let dir = tempfile::tempdir().unwrap();
        let file = OsDisk::new(dir.path()).create(Path::new("a")).unwrap();
        file.write_at(0, &[7; 3 << 16]).unwrap();
        file.forget(1 << 16, 1 << 16).unwrap();
        assert_eq!(file.len().unwrap(), 3 << 16);
        let mut read = vec![0; 3 << 16];
        file.read_at(0, &mut read).unwrap();
        // A file system that cannot forget keeps all.
        let forgotten = [0, 7].map(|byte| vec![byte; 1 << 16]);
        assert!(forgotten.contains(&read[1 << 16..][..1 << 16].to_vec()));
        assert!(read[..1 << 16].iter().chain(&read[2 << 16..]).all(|byte| *byte == 7));
    }
}
