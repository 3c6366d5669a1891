//! The time that decides what has expired.
//!
//! Invariant: milliseconds since 1970, as the machine says; it may be set, and go back. Else only hints go by it.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::sync::primitives::atomic::{AtomicU64, Ordering};

/// A clock: that of the machine by default, or one that is set by hand.
#[derive(Clone, Debug, Default)]
pub struct Clock(Option<Arc<AtomicU64>>);

impl Clock {
    /// A clock for tests, which stands still until it is [set](Self::set). Its clones are the same clock.
    pub fn by_hand(now_ms: u64) -> Self {
        Self(Some(Arc::new(now_ms.into())))
    }

    /// Sets a clock that is set by hand; of the machine's, nothing happens.
    pub fn set(&self, now_ms: u64) {
        if let Some(by_hand) = &self.0 {
            by_hand.store(now_ms, Ordering::Relaxed);
        }
    }

    /// Milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        match &self.0 {
            Some(by_hand) => by_hand.load(Ordering::Relaxed),
            // Before 1970 nothing has expired.
            None => SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX)),
        }
    }
}

/// The same clock, not the same time.
impl PartialEq for Clock {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (None, None) => true,
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }
}

impl Eq for Clock {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_by_hand_stands_still_until_it_is_set() {
        let clock = Clock::by_hand(7);
        let same = clock.clone();
        same.set(3);
        assert_eq!((clock.now_ms(), &clock), (3, &same));
        assert_ne!(clock, Clock::by_hand(3));
        let machine = Clock::default();
        machine.set(1);
        // Some day in 2020.
        assert!(machine.now_ms() > 1_577_836_800_000);
    }
}
