//! The file of an export that is not complete yet: FILE.partial, and a state file that says what it is of.
//!
//! Invariants: one export at a time writes it; its records are of the [`Origin`] that the state file names; it takes
//! the place of FILE whole and synced, with its permissions.

use std::fs::{self, File, Metadata, OpenOptions, Permissions, TryLockError};
use std::io::{self, BufReader};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use vmemkv_client::KeyRange;

use super::resume::beside;
use super::{FormatArgs, Records, ResumeFile, Start, sync_parent};
use crate::failure::{Failure, Result};

/// Links that are followed in a row, as by Linux.
const MOST_LINKS: usize = 40;

/// What an export is of. Parts that differ in any of this make no whole.
#[derive(Debug, Serialize, Deserialize)]
pub struct Origin {
    cluster_id: u64,
    range_hex: [String; 2],
    format: String,
    encoding: String,
    header: bool,
}

impl Origin {
    /// These keys of this cluster, written in this way.
    pub fn new(cluster_id: u64, range: &KeyRange, format: FormatArgs) -> Self {
        let (start, end) = range.clone().into_wire();
        Self {
            cluster_id,
            range_hex: [start, end].map(hex::encode),
            format: format.format.name().to_owned(),
            encoding: format.encoding.name().to_owned(),
            header: format.header,
        }
    }

    fn difference(&self, other: &Self) -> Option<&'static str> {
        let differences = [
            (self.cluster_id != other.cluster_id, "cluster"),
            (self.format != other.format, "--format"),
            (self.encoding != other.encoding, "--encoding"),
            (self.header != other.header, "--header"),
            (self.range_hex != other.range_hex, "range"),
        ];
        differences.into_iter().find_map(|(differs, what)| differs.then_some(what))
    }
}

/// The whole records that an interrupted export has left.
#[derive(Debug)]
pub struct Left {
    /// The key of the last one.
    pub last_key: Bytes,
    /// How many they are.
    pub entries: u64,
    end: u64,
}

/// FILE.partial, locked.
#[derive(Debug)]
pub struct PartialFile {
    file: File,
    path: PathBuf,
    state: ResumeFile,
    target: PathBuf,
    /// The file that it is to replace.
    replaced: Option<Metadata>,
}

impl PartialFile {
    /// Opens that of `target`, or of the file that `target` links to; makes it if it is missing.
    pub fn open(target: &Path) -> Result<Self> {
        // The kernel refuses links in a circle, and those that a stranger has put into a shared folder.
        let replaced = match fs::metadata(target) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            found => Some(found.map_err(|error| write_failure(target, &error))?),
        };
        let target = behind_links(target);
        let path = beside(&target, ".partial");
        let failure = |error| write_failure(&path, &error);
        let mode = if replaced.is_some() { 0o600 } else { 0o666 };
        let file = OpenOptions::new().read(true).append(true).create(true).mode(mode).open(&path);
        let file = file.map_err(failure)?;
        if !lock(&file, &path).map_err(failure)? {
            return Err(Failure::failed(format!("another export writes {}", path.display()))
                .with_hint("wait for its end, or name another file"));
        }
        let state = ResumeFile::new(beside(&target, ".vmemkv-export"));
        Ok(Self { file, path, state, target, replaced })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// What is written to this is appended.
    pub fn output(&self) -> &File {
        &self.file
    }

    /// What it has of this export; refuses it if it is of another one. Without a state file only its last key can tell.
    pub fn left(
        &self,
        origin: &Origin,
        range: &KeyRange,
        format: FormatArgs,
    ) -> Result<Option<Left>> {
        if self.file.metadata().is_ok_and(|file| file.len() == 0) {
            return Ok(None);
        }
        let refused = |why| Failure::failed(why).with_hint("export without --resume to start over");
        let of_another =
            |what| refused(format!("{} is of an export with another {what}", self.path.display()));
        let before: Option<Origin> = self.state.load().map_err(refused)?;
        if let Some(what) = before.and_then(|before| before.difference(origin)) {
            return Err(of_another(what));
        }
        match left_in(&self.file, format) {
            Some(left) if !range.contains(&left.last_key) => Err(of_another("range")),
            left => Ok(left),
        }
    }

    /// Cuts it back to what is `left`, or to nothing. Only then is it declared to be of `origin`.
    pub fn begin(&self, origin: &Origin, left: Option<&Left>) -> Result {
        let cut = self.file.set_len(left.map_or(0, |left| left.end));
        cut.and_then(|()| self.file.sync_all())
            .map_err(|error| write_failure(&self.path, &error))?;
        self.state.save(origin).map_err(|error| write_failure(self.state.path(), &error))
    }

    /// Puts it in the place of FILE, durably.
    pub fn finish(self) -> Result {
        let failure = |error| write_failure(&self.path, &error);
        if let Some(replaced) = &self.replaced {
            inherit(&self.file, replaced).map_err(failure)?;
        }
        self.file.sync_all().map_err(failure)?;
        // First: once the name is free, the state file may be the next export's.
        self.state.remove().map_err(failure)?;
        fs::rename(&self.path, &self.target).map_err(failure)?;
        sync_parent(&self.target).map_err(failure)
    }

    /// Removes it: there is nothing to go on with.
    pub fn discard(self) -> Result {
        let removed = self.state.remove().and_then(|()| fs::remove_file(&self.path));
        removed.map_err(|error| Failure::io(format!("remove {}", self.path.display()), &error))
    }
}

/// A file cannot be written.
pub fn write_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::io(format!("write {}", path.display()), error)
}

/// Whether the file is ours alone now. A file system without locks is no reason not to export.
fn lock(file: &File, path: &Path) -> io::Result<bool> {
    if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        return Ok(false);
    }
    // Who had the lock a moment ago may have made FILE of it.
    let inode = file.metadata()?.ino();
    Ok(fs::metadata(path).is_ok_and(|named| named.ino() == inode))
}

/// Gives a file the owners and permissions of another, as far as we may.
fn inherit(file: &File, replaced: &Metadata) -> io::Result<()> {
    // Only members may give a file to a group, and only root to a user.
    let _ = fchown(file, None, Some(replaced.gid()));
    let _ = fchown(file, Some(replaced.uid()), None);
    let now = file.metadata()?;
    let mode = if now.gid() == replaced.gid() { replaced.mode() } else { replaced.mode() & !0o070 };
    // A file system with one mode for all files refuses the call.
    if now.mode() == mode { Ok(()) } else { file.set_permissions(Permissions::from_mode(mode)) }
}

/// Where the links from a path end, whether a file is there or not.
fn behind_links(path: &Path) -> PathBuf {
    let follow = |link: &PathBuf| Some(link.parent()?.join(fs::read_link(link).ok()?));
    std::iter::successors(Some(path.to_owned()), follow).take(MOST_LINKS).last().unwrap_or_default()
}

/// Reads up to the last whole record.
fn left_in(input: impl io::Read, format: FormatArgs) -> Option<Left> {
    let mut records = Records::new(BufReader::new(input), format, Start::default());
    let mut left = None;
    let mut entries = 0;
    // A record that cannot be read is where the interruption cut the file.
    while let Ok(Some(record)) = records.next_record()
        && record.terminated
    {
        entries += 1;
        left = Some(Left { last_key: record.key, end: record.end, entries });
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_file_is_cut_back_to_its_last_whole_record() {
        let left = |text: &str| left_in(text.as_bytes(), FormatArgs::default());
        let whole = "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"2\"}\n";
        for cut in ["", "{\"key\":\"c\",\"val", "{\"key\":\"c\",\"value\":\"3\"}", "\0\0\0"] {
            assert!(left(cut).is_none(), "{cut}");
            let left = left(&format!("{whole}{cut}")).unwrap();
            assert_eq!(left.last_key, "b", "{cut}");
            assert_eq!((left.end, left.entries), (whole.len() as u64, 2), "{cut}");
        }
    }

    #[test]
    fn one_export_at_a_time_writes_it() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("out");
        let first = PartialFile::open(&target).unwrap();
        assert!(PartialFile::open(&target).unwrap_err().to_text().contains("another export"));
        let (path, late) = (first.path().to_owned(), File::open(first.path()).unwrap());
        first.finish().unwrap();
        assert!(!lock(&late, &path).unwrap(), "it is the complete file now");
        PartialFile::open(&target).unwrap();
    }
}
