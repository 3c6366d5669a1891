//! A data directory made from a copy.
//!
//! Whose it is: a new node's, for the old one may still be there, of the same cluster. Its routers know no
//! such node and refuse it, so nobody meets two servers with one past; new routers can be made from what it
//! has. Its lineage is new as well: revisions go on above all that may have been handed out since the copy,
//! so that readers of changes are told to begin anew, and a later copy takes nothing for known.
//!
//! Invariants: nothing is written to a directory with something in it; IDENTITY is written last, so a restore
//! that was interrupted leaves no directory that opens; every byte is checked on its way.

use std::path::Path;

use super::folder::BackupFolder;
use super::listing::ListedFile;
use super::state::{BackupState, STATE};
use crate::api::Identity;
use crate::checkpoint::manifest::{MANIFEST, Manifest};
use crate::directory::FOLDERS;
use crate::error::{Error, Result};
use crate::identity::{self, IDENTITY};
use crate::io::{Disk, LockFile, OsDisk, replace_file};
use crate::offline::floor;
use crate::types::Revision;

/// Revisions that a lineage begins apart from others of the same copy, at most.
const APART: u64 = (1 << 39) - 1;

/// What was restored.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Restored {
    /// Whose directory it is now.
    pub node_id: u64,
    /// What the copy was of.
    pub of: BackupState,
    /// Files that were written.
    pub files: u64,
    /// Bytes that were written.
    pub bytes: u64,
}

impl BackupFolder {
    /// Makes a data directory from a copy. `progress` hears of the files and bytes that were written.
    ///
    /// # Errors
    /// `InvalidArgument` when there is no such copy, or something in the directory; `Corrupt` when a part
    /// of the copy is damaged: the message names its file, and nothing is left in the directory.
    pub fn restore(
        &self,
        copy: u64,
        dir: impl AsRef<Path>,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Restored> {
        let dir = dir.as_ref();
        let restored = self.restore_on(copy, &OsDisk::new(dir), progress)?;
        // The directory's own name is durable only with its parent.
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        let parent = OsDisk::new(parent.unwrap_or(Path::new(".")));
        let synced = parent.sync_dir(Path::new(""));
        synced.map_err(|error| Error::sync(parent.root(), &error))?;
        Ok(restored)
    }

    /// The same on any [`Disk`].
    pub fn restore_on(
        &self,
        copy: u64,
        disk: &dyn Disk,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Restored> {
        let of = self.state(copy)?;
        let wrong = |error| Error::io("make", disk.root(), &error);
        disk.create_dir(Path::new("")).map_err(wrong)?;
        refuse_content(disk)?;
        let _lock = LockFile::acquire(disk)?;
        let mut restored = Restored { of, ..Restored::default() };
        let written = self.write(copy, disk, &mut restored, progress);
        if written.is_err() {
            // Best effort: it is refused with a name of ours in it, and does not open.
            for folder in FOLDERS.map(Path::new) {
                let names = disk.list(folder).unwrap_or_default();
                names.iter().for_each(|name| drop(disk.remove(&folder.join(name))));
            }
            let _ = disk.remove(Path::new(MANIFEST));
        }
        written.map(|()| restored)
    }

    fn write(
        &self,
        copy: u64,
        disk: &dyn Disk,
        restored: &mut Restored,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<()> {
        for folder in FOLDERS {
            let made = disk.create_dir(Path::new(folder));
            made.map_err(|error| Error::io("make", disk.root().join(folder), &error))?;
        }
        let listing = self.listing(copy)?;
        for (name, file) in &listing.0 {
            if ![MANIFEST, IDENTITY, STATE].contains(&name.as_str()) {
                self.write_file(disk, name, file, &mut |bytes| {
                    restored.bytes += bytes;
                    progress(restored.files, restored.bytes);
                })?;
                restored.files += 1;
            }
        }
        for folder in FOLDERS.iter().chain(&[""]) {
            let synced = disk.sync_dir(Path::new(folder));
            synced.map_err(|error| Error::sync(disk.root().join(folder), &error))?;
        }
        let path = self.disk.root().join(MANIFEST);
        let manifest = Manifest::decode(&path, &self.content(listing, MANIFEST)?)?;
        let apart = Revision(floor(&manifest).0.saturating_add(identity::new_id()? & APART));
        let manifest = Manifest { revision_floor: apart, ..manifest };
        replace_file(disk, Path::new(MANIFEST), &manifest.encode())?;
        let path = self.disk.root().join(IDENTITY);
        let old = identity::decode(&path, &self.content(listing, IDENTITY)?)?;
        let node_id = identity::new_id()?;
        identity::store(disk, &Identity { node_id, boot: 0, ..old })?;
        restored.node_id = node_id;
        restored.files += 2;
        Ok(())
    }

    fn write_file(
        &self,
        disk: &dyn Disk,
        name: &str,
        listed: &ListedFile,
        wrote: &mut dyn FnMut(u64),
    ) -> Result<()> {
        let full = disk.root().join(name);
        let wrong = |error| Error::io("write", &full, &error);
        let file = disk.create(Path::new(name)).map_err(wrong)?;
        for run in &listed.runs {
            self.read(run, name, &mut |offset, bytes| {
                file.write_at(offset, bytes).map_err(wrong)?;
                file.begin_write_back(offset, bytes.len() as u64).map_err(wrong)?;
                wrote(bytes.len() as u64);
                Ok(())
            })?;
        }
        file.set_len(listed.bytes).map_err(wrong)?;
        file.sync().map_err(|error| Error::sync(&full, &error))
    }
}

/// Refuses a directory that holds anything but what an empty one of ours does.
fn refuse_content(disk: &dyn Disk) -> Result<()> {
    let root = disk.root();
    let list = |folder: &str| {
        let names = disk.list(Path::new(folder));
        names.map_err(|error| Error::io("list", root.join(folder), &error))
    };
    for name in list("")? {
        if name == "LOCK" || (FOLDERS.contains(&name.as_str()) && list(&name)?.is_empty()) {
            continue;
        }
        let root = root.display();
        let what =
            format!("{root} holds \"{name}\": a backup is restored to an empty or a new directory");
        return Err(Error::invalid(what));
    }
    Ok(())
}
