//! Whether this run of the server knows of damage in its data directory.
//!
//! Invariant: damage that a read or a verification has met is known until a verification that began
//! afterwards ends without finding any.

use std::sync::{Mutex, PoisonError};

/// What is known of damage. `corrupt_reads` is the engine's counter of that name.
#[derive(Debug, Default)]
pub(crate) struct Damage(Mutex<LastVerification>);

#[derive(Debug, Default)]
struct LastVerification {
    corrupt_reads_before: u64,
    problems: usize,
}

impl Damage {
    /// A verification has read everything.
    pub(crate) fn verified(&self, corrupt_reads_before: u64, problems: usize) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) =
            LastVerification { corrupt_reads_before, problems };
    }

    /// Whether an operator has to look at it.
    pub(crate) fn is_known(&self, corrupt_reads: u64) -> bool {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.problems > 0 || corrupt_reads > last.corrupt_reads_before
    }
}
