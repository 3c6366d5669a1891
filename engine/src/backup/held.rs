//! What a backup that is under way keeps from being removed or used anew.
//!
//! Invariants: one backup at a time; everything is taken hold of while no checkpoint runs, so that it is what
//! the committed manifest names; all is let go when [`Held`] is dropped, however the backup ends. What is held
//! and needed by nobody else is freed by the next checkpoint.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use super::state::BackupShard;
use crate::checkpoint::manifest::{Manifest, ManifestShard};
use crate::core::Core;
use crate::error::{Error, ErrorKind, Result};
use crate::recovery::load_manifest;
use crate::sync::primitives::Mutex;
use crate::sync::primitives::atomic::{AtomicBool, Ordering};
use crate::types::Lsn;

/// Whether a backup runs, and the index files that it needs.
#[derive(Default)]
pub(crate) struct Backups {
    runs: AtomicBool,
    index_files: Mutex<HashSet<PathBuf>>,
}

impl Backups {
    /// Whether one is under way.
    pub(crate) fn is_running(&self) -> bool {
        self.runs.load(Ordering::Relaxed)
    }

    /// Whether this index file must stay.
    pub(crate) fn holds(&self, path: &Path) -> bool {
        self.index_files.lock().contains(path)
    }
}

/// The end of the log at a moment, and the shards that were served then.
pub(super) type Position = (Lsn, Vec<BackupShard>);

/// Holds the files of a checkpoint.
pub(super) struct Held<'a>(&'a Core);

impl<'a> Held<'a> {
    /// Makes a checkpoint and holds what it consists of, and the log behind it up to a position, with all that
    /// this refers to; the shards that are served then.
    pub(super) fn begin(core: &'a Core) -> Result<(Self, Manifest, Position)> {
        // Acquire and Release: one after the other.
        if core.backups.runs.swap(true, Ordering::Acquire) {
            let what = "a backup of this directory runs already; wait for its end";
            return Err(Error::new(ErrorKind::Unavailable, what));
        }
        let held = Self(core);
        // So that there is little log to copy.
        core.checkpoint()?;
        let _committed = core.checkpointing.lock();
        // Another checkpoint may have come between and failed: a crash could take its manifest back.
        core.check_writable()?;
        let manifest = load_manifest(&*core.disk)?;
        let files = manifest.shards.iter().flat_map(ManifestShard::file_paths);
        core.backups.index_files.lock().extend(files);
        core.wal.hold(manifest.checkpoint_lsn);
        let position = core.position();
        // Behind it: the log up to there refers to no other segments.
        core.store.value_log.hold_all();
        Ok((held, manifest, position))
    }

    /// The log has been copied.
    pub(super) fn let_log_go(&self) {
        self.0.wal.let_go();
    }

    /// The index files have been copied.
    pub(super) fn let_index_go(&self) {
        self.0.backups.index_files.lock().clear();
    }

    /// This value segment has been copied.
    pub(super) fn let_segment_go(&self, segment: u32) {
        self.0.store.value_log.let_go(Some(segment));
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.let_log_go();
        self.let_index_go();
        self.0.store.value_log.let_go(None);
        self.0.space.note_leftovers();
        self.0.backups.runs.store(false, Ordering::Release);
    }
}
