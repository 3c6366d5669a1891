//! [`Expirer`]: deletes the keys that have expired unread, when their memory is needed.
//!
//! Defragment does that too, but only when the disk asks for it, and puts that are refused take no disk.
//!
//! Invariants: a pass over the index begins only while memory is full; unless it is freeing memory that is
//! full, it takes at most one part in [`SHARE`] of the time.

use std::time::{Duration, Instant};

use crate::core::Core;
use crate::jobs::triggers::MEMORY_PART;
use crate::ops::expire::Passed;

/// See the module.
const SHARE: u32 = 10;
/// How long a step works: the thread may sleep [`SHARE`] times as long before it comes again.
const STEP: Duration = Duration::from_millis(10);
/// The least time from the end of a pass to the next one.
const BETWEEN_PASSES: Duration = Duration::from_secs(1);

/// What one background thread does about it.
pub(super) struct Expirer {
    /// The key at which a pass goes on; `None`: there is no pass.
    next_key: Option<Vec<u8>>,
    /// No step before.
    earliest: Instant,
}

impl Expirer {
    pub(super) fn new(now: Instant) -> Self {
        Self { next_key: None, earliest: now }
    }

    /// Looks at some keys, if that is due; whether it was.
    pub(super) fn step(&mut self, core: &Core, now: Instant) -> bool {
        let is_needed = core.memory.is_full() && core.store.tally.any_expires();
        if now < self.earliest || !is_needed && self.next_key.is_none() {
            return false;
        }
        let began = Instant::now();
        let (mut read, mut deleted) = (0, 0);
        loop {
            let start = self.next_key.take().unwrap_or_default();
            let passed = core.expire_from(start).unwrap_or_else(|error| {
                tracing::warn!(%error, "looking for expired keys failed");
                Passed::default()
            });
            (read, deleted) = (read + passed.read, deleted + passed.deleted);
            self.next_key = passed.next_key;
            if self.next_key.is_none() || began.elapsed() >= STEP {
                break;
            }
        }
        let is_urgent = is_needed && deleted > read / MEMORY_PART;
        let step = began.elapsed() * if is_urgent { 1 } else { SHARE };
        self.earliest = now + if self.next_key.is_some() { step } else { step + BETWEEN_PASSES };
        true
    }
}
