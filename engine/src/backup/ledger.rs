//! The copies that were begun of this directory: the file `COPIES`, their ids as little-endian u64, the newest last.
//!
//! A directory that is set back to a snapshot of its volume uses numbers of checkpoints and places in the value log
//! once more, for other bytes. This file is set back with it, and so tells which copies are of its own past.
//!
//! Invariants: a copy is entered behind the commit of its checkpoint, so a snapshot that has the id has the checkpoint;
//! an id that is lost or damaged costs a whole copy and nothing else. So the file has no checksum, is never synced,
//! and fails no backup: a full or failing drive is no time to refuse one.

use std::io::ErrorKind::NotFound;
use std::path::Path;

use crate::error::{Error, Result};
use crate::io::{Disk, read_file};

/// The name of the file.
pub(crate) const COPIES: &str = "COPIES";
/// So many are remembered: enough for a monthly folder beside one that is filled every quarter of an hour.
const MOST_COPIES: usize = 4096;

/// Enters a copy. Returns those that are known to be of the directory's past.
pub(super) fn enter(disk: &dyn Disk, id: u64) -> Vec<u64> {
    let warn = |error| tracing::warn!(%error, "the next backup cannot build on this one");
    let Ok(known) = load(disk).map_err(warn) else { return Vec::new() };
    let last = &known[known.len().saturating_sub(MOST_COPIES - 1)..];
    store(disk, &[last, &[id]].concat()).unwrap_or_else(warn);
    known
}

fn load(disk: &dyn Disk) -> Result<Vec<u64>> {
    let content = read_file(disk, Path::new(COPIES))?.unwrap_or_default();
    let ids = content.as_chunks().0.iter().copied().map(u64::from_le_bytes);
    // Zeros are what a crash leaves, and the id of copies that have none.
    Ok(ids.filter(|id| *id != 0).collect())
}

fn store(disk: &dyn Disk, ids: &[u64]) -> Result<()> {
    let path = Path::new(COPIES);
    let content: Vec<u8> = ids.iter().flat_map(|id| id.to_le_bytes()).collect();
    let file = match disk.open(path) {
        Err(error) if error.kind() == NotFound => disk.create(path),
        other => other,
    };
    file.and_then(|file| file.write_at(0, &content))
        .map_err(|error| Error::io("write", disk.root().join(path), &error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::OsDisk;

    #[test]
    fn the_oldest_copy_makes_room() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, most) = (OsDisk::new(dir.path()), MOST_COPIES as u64);
        store(&disk, &Vec::from_iter(1..=most)).unwrap();
        enter(&disk, most + 1);
        assert_eq!(enter(&disk, most + 2), Vec::from_iter(2..=most + 1));
    }

    #[test]
    fn a_torn_file_vouches_for_nothing_and_is_used_again() {
        let dir = tempfile::tempdir().unwrap();
        let disk = OsDisk::new(dir.path());
        std::fs::write(dir.path().join(COPIES), [0; 19]).unwrap();
        assert!(enter(&disk, 7).is_empty());
        assert_eq!(enter(&disk, 8), [7]);
    }
}
