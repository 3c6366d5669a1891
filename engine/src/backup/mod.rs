//! Backups: a consistent copy of a directory in use, a folder that keeps such copies, and a directory made
//! from one.
//!
//! `source` reads the directory and hands out parts; `held` keeps what it reads; `state` says what a
//! copy is of, `ledger` on which copies the next may build. `folder` stores parts, `listing` says which belong to
//! which copy, `restore` makes a directory of them.
//! Source and folder may be on two machines: a part is plain bytes. Why so:
//! `docs/decisions/0018-a-backup-is-a-checkpoint-and-its-log.md`.
//!
//! Invariants: a copy is whole or not there; the one before it stays until then; every byte that is restored
//! has the checksum that it had when it was stored.

mod folder;
mod held;
mod ledger;
mod listing;
mod restore;
mod source;
mod state;

pub use folder::{BackupFolder, BackupWriter, Stored};
pub(crate) use held::Backups;
pub(crate) use ledger::COPIES;
pub use restore::Restored;
pub use state::{BackupShard, BackupState};

use crate::engine::Engine;
use crate::error::Result;

/// What to copy, and how.
#[derive(Clone, Debug, Default)]
pub struct BackupOptions {
    /// What the receiver has already, from an earlier copy: it is not sent again. One that the
    /// directory does not know to be of its own past is not looked at.
    pub older: Option<BackupState>,
    /// Read at most so many bytes a second; 0: as fast as readers and writers allow.
    pub bytes_per_second: u64,
}

/// A part of a copy. The parts of a file follow each other; together they are runs of bytes, and what lies
/// between the runs is zero.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BackupPart<'a> {
    /// The file, relative to the data directory.
    pub file: &'a str,
    /// Where in it the part begins.
    pub offset: u64,
    /// Its bytes.
    pub data: &'a [u8],
    /// Instead of `data`: so many bytes are as in the older copy.
    pub kept_bytes: u64,
    /// A run of bytes ends here.
    pub ends: bool,
    /// How long the file is.
    pub file_bytes: u64,
}

impl Engine {
    /// Hands a consistent copy of the directory to `take`, part by part, while it is read and written: a
    /// [`BackupWriter`] stores it. Makes a checkpoint first, and rests while others work. What is copied
    /// cannot be reclaimed until then. The copy is whole when this has returned.
    ///
    /// # Errors
    /// `Unavailable` while another backup runs, `DiskFull` when the disk fills up meanwhile,
    /// `ReadOnly` when no checkpoint can be made, `Corrupt` for a damaged index file, and what `take` answers.
    pub fn backup(
        &self,
        options: &BackupOptions,
        take: &mut dyn FnMut(&BackupPart<'_>) -> Result<()>,
    ) -> Result<BackupState> {
        self.core.backup(options, take)
    }
}
