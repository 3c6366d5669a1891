//! [`WritePolicy`]: whether large records are written into the page cache or [past it](super::write_buffer).
//!
//! Past it is faster, but the first read of each record then waits for the disk. So it is for values that do not fit in memory anyway, as
//! long as few are read soon after they were written.
//!
//! Invariant: a write that is acknowledged before its sync goes through the page cache, which outlives the process.

use crate::options::{DirectWrites, Durability, Options};
use crate::sync::primitives::atomic::{AtomicBool, AtomicU32, Ordering};

/// A read from the disk is taken to cost what so many writes gain.
const WRITES_PER_READ: u32 = 4;
/// Writes go past the cache from when they are so far ahead of the reads, until those have caught up.
const FULL_CREDIT: u32 = 256;

/// All is relaxed, and a count may get lost: either way to write is right.
pub(super) struct WritePolicy {
    setting: DirectWrites,
    exceeds_memory: AtomicBool,
    credit: AtomicU32,
    is_read_soon: AtomicBool,
}

impl WritePolicy {
    pub(super) fn new(options: &Options) -> Self {
        let waits_for_sync = options.durability == Durability::Sync;
        Self {
            setting: if waits_for_sync { options.direct_writes } else { DirectWrites::Never },
            exceeds_memory: false.into(),
            credit: FULL_CREDIT.into(),
            is_read_soon: false.into(),
        }
    }

    pub(super) fn set_exceeds_memory(&self, exceeds: bool) {
        self.exceeds_memory.store(exceeds, Ordering::Relaxed);
    }

    /// A record is written once.
    pub(super) fn note_write(&self) {
        let credit = self.credit.load(Ordering::Relaxed);
        if credit < FULL_CREDIT {
            self.credit.store(credit + 1, Ordering::Relaxed);
            if credit + 1 == FULL_CREDIT {
                self.is_read_soon.store(false, Ordering::Relaxed);
            }
        }
    }

    /// Such a record is read before the next checkpoint, from wherever.
    pub(super) fn note_read(&self) {
        let credit = self.credit.load(Ordering::Relaxed);
        if credit > 0 && self.exceeds_memory.load(Ordering::Relaxed) {
            self.credit.store(credit.saturating_sub(WRITES_PER_READ), Ordering::Relaxed);
            if credit <= WRITES_PER_READ {
                self.is_read_soon.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Whether a record goes past the page cache now. `suits`: it is large, and its file can do that.
    pub(super) fn is_direct(&self, suits: impl FnOnce() -> bool) -> bool {
        match self.setting {
            DirectWrites::Auto => {
                self.exceeds_memory.load(Ordering::Relaxed)
                    && !self.is_read_soon.load(Ordering::Relaxed)
                    && suits()
            }
            DirectWrites::Always => true,
            DirectWrites::Never => false,
        }
    }
}

#[cfg(all(test, not(shuttle)))]
mod tests {
    use super::*;

    fn policy(direct_writes: DirectWrites, durability: Durability, exceeds: bool) -> WritePolicy {
        let options = Options { direct_writes, durability, ..Options::default() };
        let policy = WritePolicy::new(&options);
        policy.set_exceeds_memory(exceeds);
        policy
    }

    #[test]
    fn what_fits_in_memory_or_is_not_synced_goes_through_the_cache() {
        let interval = Durability::Interval(std::time::Duration::from_secs(1));
        for (setting, durability, exceeds, is_direct) in [
            (DirectWrites::Auto, Durability::Sync, false, false),
            (DirectWrites::Auto, Durability::Sync, true, true),
            (DirectWrites::Never, Durability::Sync, true, false),
            (DirectWrites::Always, Durability::Sync, false, true),
            (DirectWrites::Always, Durability::Os, true, false),
            (DirectWrites::Auto, interval, true, false),
        ] {
            let found = policy(setting, durability, exceeds).is_direct(|| true);
            assert_eq!(found, is_direct, "{setting:?}, {durability:?}, {exceeds}");
        }
        assert!(!policy(DirectWrites::Auto, Durability::Sync, true).is_direct(|| false));
    }

    #[test]
    fn so_does_what_is_read_soon_until_that_ends() {
        let policy = policy(DirectWrites::Auto, Durability::Sync, true);
        let direct_rounds = |writes| {
            let round = |_: &u32| {
                policy.note_read();
                (0..writes).for_each(|_| policy.note_write());
                policy.is_direct(|| true)
            };
            (0..1000).filter(round).count()
        };
        assert_eq!(direct_rounds(10), 1000);
        assert!(direct_rounds(1) < 100);
        assert_eq!(direct_rounds(3), 0);
        assert!(direct_rounds(10) > 900);
    }
}
