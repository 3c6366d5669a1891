//! [`Wait`]: how long a put waits for space before it is refused.
//!
//! Invariant: once a put has waited in vain, no other one waits until something is reclaimed or logged. Else a
//! caller that tries again would meet its deadline in a wait, and never hear that the disk is full.

use std::time::{Duration, Instant};

use crate::core::Core;
use crate::sync::primitives::atomic::Ordering;

/// Longest wait of a put for space while none is reclaimed.
const MOST_WAIT: Duration = Duration::from_secs(2);
/// The same when the last attempt to reclaim some has gained nothing.
const MOST_WAIT_IN_VAIN: Duration = Duration::from_millis(500);
/// Longest wait of a put for space.
const MOST_WAIT_IN_ALL: Duration = Duration::from_secs(5);

/// A put's wait for space.
pub(crate) struct Wait {
    began: Instant,
    /// What had been reclaimed when last some more was, and when that was.
    reclaimed: u64,
    progress: Instant,
}

impl Wait {
    pub(super) fn begin(core: &Core) -> Self {
        let now = Instant::now();
        Self { began: now, reclaimed: core.reclaimed(), progress: now }
    }

    /// Whether there is hope: space was reclaimed a short while ago.
    pub(super) fn goes_on(&mut self, core: &Core) -> bool {
        let reclaimed = core.reclaimed();
        if reclaimed != std::mem::replace(&mut self.reclaimed, reclaimed) {
            self.progress = Instant::now();
        }
        // Relaxed: hints, both.
        let in_vain = core.space.in_vain.load(Ordering::Relaxed);
        let most = if in_vain { MOST_WAIT_IN_VAIN } else { MOST_WAIT };
        let state = reclaimed.wrapping_add(core.wal.appended_lsn().0);
        if self.progress.elapsed() >= most {
            core.space.hopeless_at.store(state, Ordering::Relaxed);
            return false;
        }
        core.space.hopeless_at.load(Ordering::Relaxed) != state
            && self.began.elapsed() < MOST_WAIT_IN_ALL
    }
}
