//! [`Turns`]: how many keys of a stream are read together, and whether any of its frames waits.
//!
//! Invariant: a turn has from one to [`KEYS_PER_TURN`] keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::answer::BATCH_GET_MESSAGE_BYTES;

/// After so many keys other tasks get a turn.
pub(super) const KEYS_PER_TURN: usize = 256;

/// What the frames of a stream know of each other.
pub(super) struct Turns {
    /// Keys of the next turn, of any frame: their values tend to be alike, and more than there is room for would be read again.
    /// Relaxed: a guess.
    keys: AtomicUsize,
    waiters: Arc<()>,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self { keys: KEYS_PER_TURN.into(), waiters: Arc::default() }
    }

    /// A frame waits for the disk, the log or a rate; it counts until this is dropped.
    pub(super) fn waiter(&self) -> Arc<()> {
        Arc::clone(&self.waiters)
    }

    pub(super) fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1
    }

    /// So many keys of the last turn had so many bytes; the next may have `most_bytes`.
    pub(super) fn note(&self, keys: usize, bytes: usize, most_bytes: usize) {
        self.keys
            .store((most_bytes * keys / bytes.max(1)).clamp(1, KEYS_PER_TURN), Ordering::Relaxed);
    }

    /// Keys of a whole turn.
    pub(super) fn keys(&self) -> usize {
        self.keys.load(Ordering::Relaxed)
    }

    /// Keys of a turn that fills up a piece.
    pub(super) fn keys_for(&self, room_bytes: usize) -> usize {
        (self.keys() * room_bytes / BATCH_GET_MESSAGE_BYTES).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_has_the_keys_that_there_is_room_for() {
        let (turns, most) = (Turns::new(), BATCH_GET_MESSAGE_BYTES);
        let after = |keys, bytes| {
            turns.note(keys, bytes, most);
            (turns.keys(), turns.keys_for(most.div_ceil(2)))
        };
        assert_eq!(after(64, 6400), (KEYS_PER_TURN, KEYS_PER_TURN / 2));
        assert_eq!(after(16, most), (16, 8));
        assert_eq!(after(1, 8 * most), (1, 1));
        assert_eq!(after(64, 0).0, KEYS_PER_TURN);
    }
}
