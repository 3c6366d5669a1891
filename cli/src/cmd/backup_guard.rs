//! Keeps a backup from being replaced by one of a data directory that was set back.
//!
//! Invariant: it objects while the parts come, so the new copy never becomes the folder's newest.

use std::collections::HashMap;

use vmemkv_engine::{BackupFolder, BackupPart, BackupState, Error, ErrorKind};

/// The file of a copy that says what it is of.
const STATE: &str = "BACKUP";

/// Looks at the parts of a new copy. The default one lets all pass.
#[derive(Default)]
pub(super) struct BackupGuard {
    guarded: Option<BackupState>,
    /// What has come of the new copy's [`STATE`].
    state: Vec<u8>,
}

impl BackupGuard {
    /// Of the newest copy in a folder.
    pub(super) fn of(folder: &BackupFolder) -> Self {
        let guarded = folder.copies().last().and_then(|copy| folder.state(*copy).ok());
        Self { guarded, state: Vec::new() }
    }

    /// An error if this part shows that the new copy lacks changes which the guarded one has.
    pub(super) fn see(&mut self, part: &BackupPart<'_>) -> Result<(), Error> {
        let (Some(guarded), STATE) = (&self.guarded, part.file) else { return Ok(()) };
        self.state.extend(part.data);
        if part.ends
            && let Some(new) = str::from_utf8(&self.state).ok().and_then(BackupState::decode)
            && is_older(&new, guarded)
        {
            let what = "the data directory is older than its last backup, which may be the only copy of \
                        later writes; back up to another folder (docs/operations.md, A server that was set back)";
            return Err(Error::new(ErrorKind::InvalidArgument, what));
        }
        Ok(())
    }
}

/// The log alone does not tell: it grows by other things than writes, and by those to other shards.
fn is_older(new: &BackupState, before: &BackupState) -> bool {
    let had: HashMap<_, _> = before.shards.iter().map(|shard| (shard.id, shard.revision)).collect();
    new.lsn < before.lsn
        || new
            .shards
            .iter()
            .any(|shard| had.get(&shard.id).is_some_and(|had| shard.revision < *had))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_or_any_shard_shows_that_a_copy_is_older() {
        let state = |(lsn, shard, revision): (u64, u64, u64)| {
            let text = format!("vmemkv-backup 1\nlsn {lsn}\nshard {shard} 1 {revision} - -\n");
            BackupState::decode(&text).unwrap()
        };
        let is_refused = |new| is_older(&state(new), &state((100, 1, 10)));
        assert_eq!([(99, 2, 10), (200, 1, 9)].map(is_refused), [true; 2]);
        assert_eq!([(100, 1, 10), (200, 1, 11), (200, 2, 1)].map(is_refused), [false; 3]);
    }
}
