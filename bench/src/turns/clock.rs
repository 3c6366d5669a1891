//! [`Clock`]: the time of a measured process, which stands still while others have their turn.
//!
//! Invariant: only who started the process moves it, and only while the process is stopped.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use memmap2::MmapRaw;
use rustix::fs::{MemfdFlags, memfd_create};

/// The machine's time less what is left out, which is a word of memory that two processes share.
pub(crate) struct Clock {
    file: File,
    shared: MmapRaw,
    origin: Instant,
}

impl Clock {
    /// One that has left nothing out.
    pub(crate) fn new() -> io::Result<Self> {
        let file = File::from(memfd_create("clock", MemfdFlags::CLOEXEC)?);
        file.set_len(size_of::<AtomicU64>() as u64)?;
        Self::map(file)
    }

    /// The one that another process has at this [`path`](Self::path).
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Self::map(File::options().read(true).write(true).open(path)?)
    }

    /// Where other processes find it.
    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd()).into()
    }

    /// The time since it was made or opened.
    #[inline]
    pub(crate) fn now(&self) -> Duration {
        // Acquire: keeps the look at the machine's time between the two loads, since the process may be stopped
        // anywhere. The signal that lets it go on orders the store before them.
        loop {
            let left_out_ns = self.left_out_ns().load(Ordering::Acquire);
            let elapsed = self.origin.elapsed();
            if left_out_ns == self.left_out_ns().load(Ordering::Acquire) {
                return elapsed.saturating_sub(Duration::from_nanos(left_out_ns));
            }
        }
    }

    /// So much time has not passed.
    pub(super) fn leave_out(&self, time: Duration) {
        // Release: with the loads in `now`.
        self.left_out_ns().fetch_add(time.as_nanos() as u64, Ordering::Release);
    }

    fn map(file: File) -> io::Result<Self> {
        let shared = MmapRaw::map_raw(&file)?;
        if shared.len() != size_of::<AtomicU64>() {
            return Err(io::Error::other("not a clock"));
        }
        Ok(Self { file, shared, origin: Instant::now() })
    }

    fn left_out_ns(&self) -> &AtomicU64 {
        // SAFETY: a word at the start of a page, mapped as long as `self` lives; both processes use it as an atomic.
        unsafe { AtomicU64::from_ptr(self.shared.as_mut_ptr().cast()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_one_opening_leaves_out_has_not_passed_for_the_other() {
        let began = Instant::now();
        let outside = Clock::new().expect("make");
        let inside = Clock::open(&outside.path()).expect("open");
        let stop = Duration::from_millis(50);
        std::thread::sleep(2 * stop);
        outside.leave_out(stop);
        let now = inside.now();
        assert!(stop <= now && now <= began.elapsed() - stop, "{now:?}");
    }
}
