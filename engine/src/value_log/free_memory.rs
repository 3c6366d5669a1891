//! [`FreeMemory`]: whether the system has memory to spare, as it said a moment ago.
//!
//! Pages are also evicted while there is: by a host that takes back what seems idle, or by whoever drops the caches. That is no
//! reason to [admit](super::admission) fewer.
//!
//! Invariants: a hint only; the system is asked about once in a period, and nobody waits for another's question.

use crate::sync::primitives::atomic::{AtomicBool, AtomicU64, Ordering};

/// An answer is good until the next multiple of this. To ask is to read up to a dozen files of the kernel.
const PERIOD_MS: u64 = 100;

/// See the module. All accesses are relaxed: nothing is ordered by a hint.
pub(super) struct FreeMemory {
    /// The number of the period in which the system was last asked.
    asked_in: AtomicU64,
    is_there: AtomicBool,
    /// What tests answer in the place of the system.
    #[cfg(test)]
    pub(super) pretended: crate::sync::primitives::Mutex<Option<bool>>,
}

impl FreeMemory {
    pub(super) fn new() -> Self {
        Self {
            asked_in: u64::MAX.into(),
            is_there: false.into(),
            #[cfg(test)]
            pretended: crate::sync::primitives::Mutex::new(None),
        }
    }

    /// Whether there is some; asks `system` if its last answer is too old.
    pub(super) fn is_there(&self, now_ms: u64, system: impl FnOnce() -> bool) -> bool {
        #[cfg(test)]
        if let Some(is_there) = *self.pretended.lock() {
            return is_there;
        }
        let period = now_ms / PERIOD_MS;
        if self.asked_in.load(Ordering::Relaxed) != period {
            self.asked_in.store(period, Ordering::Relaxed);
            self.is_there.store(system(), Ordering::Relaxed);
        }
        self.is_there.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_is_asked_once_in_a_period_and_when_the_clock_goes_back() {
        let free = FreeMemory::new();
        assert!(free.is_there(0, || true));
        assert!(free.is_there(PERIOD_MS - 1, || unreachable!()));
        assert!(!free.is_there(PERIOD_MS, || false));
        assert!(!free.is_there(PERIOD_MS, || unreachable!()));
        assert!(free.is_there(0, || true));
    }
}
