//! Whether a shard answers: one word that every request looks at.
//!
//! Invariants: a writer looks at the word under its key's stripe, so whoever has shut a gate and
//! then passed every stripe knows that no write is under way, and that none comes before the gate
//! is open again; a frozen gate opens by itself, by the first writer that comes too late for it;
//! sealing competes with that by compare and swap, so that a gate is never sealed after a write came
//! through.

use std::time::{Duration, Instant};

use crate::error::{Error, ErrorKind, Result};
use crate::sync::primitives::atomic::{AtomicU64, Ordering};
use crate::types::ShardId;

/// Reads and writes are taken.
const OPEN: u64 = 0;
/// Nothing is taken: somebody else may serve the shard.
const SEALED: u64 = u64::MAX;
/// Nothing is taken: the shard is not served here yet.
const CLOSED: u64 = u64::MAX - 1;
// Anything else: frozen until that microsecond since `made`. Reads are taken.

/// Why a shard takes nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shut {
    /// Somebody else may serve it.
    Sealed,
    /// It is not served here yet.
    Closed,
}

/// The gate of a shard.
pub(crate) struct Gate {
    /// Acquire and release: what was made durable or loaded before it was opened is seen by who finds
    /// it open. That a shut gate is seen comes with the pass over the stripes.
    word: AtomicU64,
    made: Instant,
}

impl Gate {
    /// An open gate.
    pub(crate) fn new() -> Self {
        Self { word: AtomicU64::new(OPEN), made: Instant::now() }
    }

    /// Lets everything through.
    pub(crate) fn open(&self) {
        self.word.store(OPEN, Ordering::Release);
    }

    /// Lets nothing through: not served yet.
    pub(crate) fn close(&self) {
        self.word.store(CLOSED, Ordering::Release);
    }

    /// Lets nothing through: served elsewhere, perhaps.
    pub(crate) fn seal(&self) {
        self.word.store(SEALED, Ordering::Release);
    }

    /// Whether reads are taken.
    #[inline]
    pub(crate) fn serves(&self) -> bool {
        self.word.load(Ordering::Acquire) < CLOSED
    }

    /// Whether reads are refused because the shard was sealed.
    pub(crate) fn is_sealed(&self) -> bool {
        self.word.load(Ordering::Acquire) == SEALED
    }

    /// Why reads are refused, if they are: by one look, for a seal that fails opens the gate again.
    #[inline]
    pub(crate) fn shut(&self) -> Option<Shut> {
        match self.word.load(Ordering::Acquire) {
            SEALED => Some(Shut::Sealed),
            CLOSED => Some(Shut::Closed),
            _ => None,
        }
    }

    /// Whether reads and writes are taken.
    pub(crate) fn is_open(&self) -> bool {
        self.word.load(Ordering::Acquire) == OPEN
    }

    /// Refuses a read of a shard that is not served.
    #[inline]
    pub(crate) fn check_read(&self, shard: ShardId) -> Result<()> {
        if self.serves() { Ok(()) } else { Err(self.not_served(shard)) }
    }

    /// Refuses a write. Under the key's stripe.
    #[inline]
    pub(crate) fn check_write(&self, shard: ShardId) -> Result<()> {
        match self.word.load(Ordering::Acquire) {
            OPEN => Ok(()),
            word => self.check_shut(shard, word),
        }
    }

    #[cold]
    fn check_shut(&self, shard: ShardId, mut word: u64) -> Result<()> {
        loop {
            match word {
                OPEN => return Ok(()),
                SEALED | CLOSED => return Err(self.not_served(shard)),
                until if self.now() < until => {
                    let what = format!(
                        "shard {shard} takes no writes for some milliseconds, because it is about \
                         to move; nothing was changed; retry"
                    );
                    return Err(Error::new(ErrorKind::Frozen, what));
                }
                _ => match self.swap(word, OPEN) {
                    Ok(()) => return Ok(()),
                    Err(now) => word = now,
                },
            }
        }
    }

    /// The error for whoever has found it shut.
    pub(crate) fn not_served(&self, shard: ShardId) -> Error {
        let why = if self.is_sealed() { "was sealed here" } else { "is not served here yet" };
        Error::new(ErrorKind::NotServed, format!("shard {shard} {why}: route elsewhere"))
    }

    /// Refuses writes for so long, unless it is shut for good; whether it is frozen now.
    pub(crate) fn freeze(&self, time: Duration) -> bool {
        let until = self.now() + time.as_micros() as u64;
        let mut word = self.word.load(Ordering::Acquire);
        while word < CLOSED {
            match self.swap(word, until) {
                Ok(()) => return true,
                Err(now) => word = now,
            }
        }
        false
    }

    /// How long it stays frozen; zero when it is open, or any writer may open it.
    pub(crate) fn thaws_in(&self) -> Duration {
        match self.word.load(Ordering::Acquire) {
            SEALED | CLOSED => Duration::ZERO,
            until => Duration::from_micros(until.saturating_sub(self.now())),
        }
    }

    /// Ends a freeze.
    pub(crate) fn thaw(&self) {
        let word = self.word.load(Ordering::Acquire);
        if word < CLOSED {
            // Somebody else has thawed it, or it was sealed.
            let _ = self.swap(word, OPEN);
        }
    }

    /// Seals a frozen gate; whether it was one. The caller passes every stripe before it relies on
    /// that no write came through.
    pub(crate) fn seal_frozen(&self) -> bool {
        let word = self.word.load(Ordering::Acquire);
        word != OPEN && word < CLOSED && self.swap(word, SEALED).is_ok()
    }

    fn swap(&self, from: u64, to: u64) -> std::result::Result<(), u64> {
        self.word.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).map(drop)
    }

    /// Never 0, which means open.
    fn now(&self) -> u64 {
        1 + self.made.elapsed().as_micros() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(1);

    fn write(gate: &Gate) -> Option<ErrorKind> {
        gate.check_write(SHARD).err().map(|error| error.kind())
    }

    #[test]
    fn a_frozen_gate_opens_by_itself_unless_it_was_sealed() {
        let gate = Gate::new();
        assert_eq!((write(&gate), gate.seal_frozen()), (None, false));
        assert!(gate.freeze(Duration::from_secs(100)));
        assert_eq!(
            (write(&gate), gate.serves(), gate.is_open()),
            (Some(ErrorKind::Frozen), true, false)
        );
        assert!(gate.thaws_in() > Duration::from_secs(90));
        gate.thaw();
        assert_eq!(write(&gate), None);
        assert!(gate.freeze(Duration::ZERO));
        assert_eq!((write(&gate), gate.seal_frozen()), (None, false), "too late for it");
        assert!(gate.freeze(Duration::ZERO) && gate.seal_frozen(), "nobody came");
        gate.thaw();
        assert!(!gate.freeze(Duration::from_secs(1)) && gate.is_sealed());
        assert_eq!((write(&gate), gate.serves()), (Some(ErrorKind::NotServed), false));
        gate.open();
        assert_eq!(write(&gate), None);
        gate.close();
        assert_eq!(gate.check_read(SHARD).unwrap_err().kind(), ErrorKind::NotServed);
    }
}
