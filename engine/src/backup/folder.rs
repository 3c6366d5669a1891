//! A folder that keeps copies of one or several data directories.
//!
//! `<number>.copy` lists the files of a copy, `parts/<copy>-<n>` has bytes of them. A part never changes, and
//! later copies name it as well: so a copy costs what is new in it.
//!
//! Invariants: a copy is there once its list is, which is renamed into place when everything that it names
//! is durable; an interrupted one has left parts that nobody names, which the next one removes; nothing that
//! a listed copy needs is changed or removed; one process at a time.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3;

use super::BackupPart;
use super::listing::{ListedFile, Listing, Run, is_name, parse_part, part_name};
use super::state::{BackupState, STATE};
use crate::error::{Error, ErrorKind, Result};
use crate::io::{ASIDE_SUFFIX, Disk, File, LockFile, OsDisk, read_file, replace_file};

/// Where the parts are.
const PARTS: &str = "parts";
const LISTING_SUFFIX: &str = ".copy";
const LOCK: &str = "LOCK";

/// An open backup folder.
pub struct BackupFolder {
    pub(super) disk: Arc<dyn Disk>,
    copies: BTreeMap<u64, Listing>,
    _lock: LockFile,
}

/// A copy that was stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stored {
    /// Its number in the folder; later ones are greater.
    pub copy: u64,
    /// Files in it.
    pub files: u64,
    /// Bytes that were stored for it.
    pub new_bytes: u64,
    /// Bytes that an earlier copy had already.
    pub kept_bytes: u64,
}

impl BackupFolder {
    /// Opens a folder; makes it if there is none.
    ///
    /// # Errors
    /// `Foreign` for a folder with other things in it, `InUse` while another process has it open,
    /// `Corrupt` when the list of a copy is damaged: the message names the file.
    pub fn open(dir: impl AsRef<Path>) -> Result<Self> {
        Self::open_on(Arc::new(OsDisk::new(dir.as_ref())))
    }

    /// The same on any [`Disk`].
    pub fn open_on(disk: Arc<dyn Disk>) -> Result<Self> {
        let wrong = |error| Error::io("open", disk.root(), &error);
        disk.create_dir(Path::new("")).map_err(wrong)?;
        let names = disk.list(Path::new("")).map_err(wrong)?;
        let is_ours = |name: &String| {
            let listing = name.strip_suffix(ASIDE_SUFFIX).unwrap_or(name);
            [LOCK, PARTS].contains(&name.as_str()) || number_of(listing).is_some()
        };
        if let Some(other) = names.iter().find(|name| !is_ours(name)) {
            let what = format!(
                "holds \"{other}\" and is no folder of backups; give an empty or a new one"
            );
            return Err(Error::foreign(disk.root(), what));
        }
        let lock = LockFile::acquire(&*disk)?;
        disk.create_dir(Path::new(PARTS)).map_err(wrong)?;
        let mut copies = BTreeMap::new();
        // Again: another process may have been at work until the lock was free.
        for name in disk.list(Path::new("")).map_err(wrong)? {
            let Some(number) = number_of(&name) else { continue };
            let Some(content) = read_file(&*disk, Path::new(&name))? else { continue };
            copies.insert(number, Listing::decode(&disk.root().join(&name), &content)?);
        }
        Ok(Self { disk, copies, _lock: lock })
    }

    /// The copies that are there, the newest last.
    pub fn copies(&self) -> Vec<u64> {
        self.copies.keys().copied().collect()
    }

    /// What a copy is of.
    pub fn state(&self, copy: u64) -> Result<BackupState> {
        let path = self.disk.root().join(listing_path(copy));
        let content = self.content(self.listing(copy)?, STATE)?;
        let text = String::from_utf8(content).ok();
        text.and_then(|text| BackupState::decode(&text))
            .ok_or_else(|| Error::foreign(&path, "this release does not know what the copy is of"))
    }

    /// What the newest copy is of, for [`BackupOptions::older`](super::BackupOptions): `None` when there is
    /// none, or when parts of it are missing, so that the next copy has everything anew.
    pub fn older(&self) -> Option<BackupState> {
        let (&copy, listing) = self.copies.last_key_value()?;
        let is_there = |run: &Run| {
            let file = self.disk.open(&part_path(run.part));
            file.and_then(|file| file.len()).is_ok_and(|len| len == run.bytes)
        };
        let whole = listing.0.values().all(|file| file.runs.iter().all(is_there));
        if !whole {
            tracing::warn!(copy, "parts of the newest backup are missing: the next one has all");
            return None;
        }
        self.state(copy).ok()
    }

    /// Begins the next copy.
    pub fn begin(&mut self) -> Result<BackupWriter<'_>> {
        self.remove_unnamed()?;
        let number = self.copies.last_key_value().map_or(1, |(last, _)| last + 1);
        Ok(BackupWriter {
            folder: self,
            listing: Listing::default(),
            open: None,
            stored: Stored { copy: number, ..Stored::default() },
            parts: 0,
            finished: false,
        })
    }

    /// Removes all copies before this one, and what only they need.
    pub fn remove_before(&mut self, copy: u64) -> Result<()> {
        let old: Vec<u64> = self.copies.range(..copy).map(|(number, _)| *number).collect();
        if old.is_empty() {
            return Ok(());
        }
        for number in old {
            let path = listing_path(number);
            let removed = self.disk.remove(&path);
            removed.map_err(|error| Error::io("remove", self.disk.root().join(&path), &error))?;
            self.copies.remove(&number);
        }
        // Durable before the parts go: a list without its parts must not come back.
        self.sync("")?;
        self.remove_unnamed()
    }

    pub(super) fn listing(&self, copy: u64) -> Result<&Listing> {
        self.copies.get(&copy).ok_or_else(|| {
            let root = self.disk.root().display();
            Error::invalid(format!("there is no backup {copy} in {root}"))
        })
    }

    /// A small file of a copy.
    pub(super) fn content(&self, listing: &Listing, name: &str) -> Result<Vec<u8>> {
        let none = ListedFile::default();
        let mut content = Vec::new();
        for run in &listing.0.get(name).unwrap_or(&none).runs {
            self.read(run, name, &mut |_, bytes| {
                content.extend_from_slice(bytes);
                Ok(())
            })?;
        }
        Ok(content)
    }

    /// Shows the bytes of a run, piece by piece; an error at the end if they are not what was stored.
    pub(super) fn read(
        &self,
        run: &Run,
        name: &str,
        show: &mut dyn FnMut(u64, &[u8]) -> Result<()>,
    ) -> Result<()> {
        const PIECE_BYTES: u64 = 1 << 20;
        let path = part_path(run.part);
        let full = self.disk.root().join(&path);
        let damaged = |what: &str| {
            let end = run.end();
            let what = format!("{what}; it has bytes {} to {end} of {name}", run.offset);
            Error::corrupt(&full, 0, what)
        };
        let file = self.disk.open(&path).map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => damaged("the file is missing"),
            _ => Error::io("open", &full, &error),
        })?;
        let len = file.len().map_err(|error| Error::io("measure", &full, &error))?;
        if len != run.bytes {
            return Err(damaged("the file has another length than when it was stored"));
        }
        let mut buffer = vec![0; run.bytes.min(PIECE_BYTES) as usize];
        let (mut hasher, mut at) = (Xxh3::new(), 0);
        while at < run.bytes {
            let piece = &mut buffer[..(run.bytes - at).min(PIECE_BYTES) as usize];
            file.read_once(at, piece).map_err(|error| Error::io("read", &full, &error))?;
            hasher.update(piece);
            show(run.offset + at, piece)?;
            at += piece.len() as u64;
        }
        if hasher.digest() != run.sum {
            return Err(damaged(
                "the file is damaged (wrong checksum), and so are later backups until it is removed",
            ));
        }
        Ok(())
    }

    /// Removes the parts that no copy names.
    fn remove_unnamed(&self) -> Result<()> {
        let named: HashSet<(u64, u64)> = self.copies.values().flat_map(Listing::parts).collect();
        let folder = Path::new(PARTS);
        let wrong = |error| Error::io("clean up", self.disk.root().join(folder), &error);
        for name in self.disk.list(folder).map_err(wrong)? {
            if parse_part(&name).is_some_and(|part| !named.contains(&part)) {
                self.disk.remove(&folder.join(name)).map_err(wrong)?;
            }
        }
        Ok(())
    }

    fn sync(&self, folder: &str) -> Result<()> {
        let synced = self.disk.sync_dir(Path::new(folder));
        synced.map_err(|error| Error::sync(self.disk.root().join(folder), &error))
    }
}

/// Stores a copy. Dropped before [`finish`](Self::finish), it leaves nothing.
pub struct BackupWriter<'a> {
    folder: &'a mut BackupFolder,
    listing: Listing,
    open: Option<OpenRun>,
    stored: Stored,
    /// Parts made so far.
    parts: u64,
    finished: bool,
}

/// A run whose bytes are coming.
struct OpenRun {
    name: String,
    file: Arc<dyn File>,
    run: Run,
    hasher: Box<Xxh3>,
}

impl BackupWriter<'_> {
    /// What was stored so far.
    pub fn stored(&self) -> Stored {
        self.stored
    }

    /// Stores the next part.
    pub fn take(&mut self, part: &BackupPart<'_>) -> Result<()> {
        if !is_name(part.file) {
            return Err(Error::invalid(format!("{:?} is no file of a backup", part.file)));
        }
        let listed = self.listing.0.entry(part.file.to_owned()).or_default();
        listed.bytes = part.file_bytes;
        self.stored.files = self.listing.0.len() as u64;
        if part.kept_bytes > 0 {
            return self.keep(part);
        }
        let mut open = match self.open.take() {
            Some(open) => open,
            None => self.begin_run(part)?,
        };
        if open.name != part.file || open.run.end() != part.offset {
            return Err(Error::invalid("the parts of the backup do not follow each other"));
        }
        let path = || open.file.path();
        let (at, bytes) = (open.run.bytes, part.data.len() as u64);
        let written = open.file.write_at(at, part.data);
        written.map_err(|error| Error::io("write", path(), &error))?;
        // So that the sync at the end has little to do.
        let begun = open.file.begin_write_back(at, bytes);
        begun.map_err(|error| Error::io("write", path(), &error))?;
        open.hasher.update(part.data);
        open.run.bytes += bytes;
        self.stored.new_bytes += bytes;
        if !part.ends {
            self.open = Some(open);
            return Ok(());
        }
        open.file.sync().map_err(|error| Error::sync(path(), &error))?;
        let run = Run { sum: open.hasher.digest(), ..open.run };
        self.listing.0.entry(open.name).or_default().runs.push(run);
        Ok(())
    }

    fn begin_run(&mut self, part: &BackupPart<'_>) -> Result<OpenRun> {
        self.parts += 1;
        let number = (self.stored.copy, self.parts);
        let path = part_path(number);
        let disk = &self.folder.disk;
        let file = disk.create(&path);
        let file = file.map_err(|error| Error::io("create", disk.root().join(&path), &error))?;
        let run = Run { offset: part.offset, bytes: 0, sum: 0, part: number };
        Ok(OpenRun { name: part.file.to_owned(), file, run, hasher: Box::new(Xxh3::new()) })
    }

    /// Takes the front of a file from the copy before this one.
    fn keep(&mut self, part: &BackupPart<'_>) -> Result<()> {
        let older = self.folder.copies.last_key_value();
        let file = older.and_then(|(_, older)| older.0.get(part.file));
        let runs = file.map_or(&[][..], |file| &file.runs);
        let mut end = 0;
        let kept: Vec<Run> = runs
            .iter()
            .take_while(|run| {
                let goes_on = run.offset == end && run.end() <= part.kept_bytes;
                end = if goes_on { run.end() } else { end };
                goes_on
            })
            .cloned()
            .collect();
        if end != part.kept_bytes || part.offset != 0 || self.open.is_some() {
            let what = format!(
                "the backup before this one does not have the first {} bytes of {}; begin in an empty \
                 folder",
                part.kept_bytes, part.file
            );
            return Err(Error::invalid(what));
        }
        self.stored.kept_bytes += part.kept_bytes;
        self.listing.0.entry(part.file.to_owned()).or_default().runs = kept;
        Ok(())
    }

    /// Everything has come: from here on the copy is there. Copies before it go if `replace`.
    pub fn finish(mut self, replace: bool) -> Result<Stored> {
        if self.open.is_some() || !self.listing.is_sound() {
            return Err(Error::new(ErrorKind::Unavailable, "the backup has not come to its end"));
        }
        self.folder.sync(PARTS)?;
        let copy = self.stored.copy;
        let content = self.listing.encode();
        let (disk, path) = (Arc::clone(&self.folder.disk), listing_path(copy));
        let written = replace_file(&*disk, &path, content.as_bytes());
        // After an error the list may be there all the same, and then it needs its parts.
        if written.is_ok() || disk.exists(&path).unwrap_or(true) {
            self.folder.copies.insert(copy, std::mem::take(&mut self.listing));
        }
        written?;
        self.finished = true;
        if replace {
            self.folder.remove_before(copy)?;
        }
        Ok(self.stored)
    }
}

impl Drop for BackupWriter<'_> {
    fn drop(&mut self) {
        if !self.finished {
            // Best effort: the next copy removes them too.
            let _ = self.folder.remove_unnamed();
        }
    }
}

fn listing_path(copy: u64) -> PathBuf {
    format!("{copy}{LISTING_SUFFIX}").into()
}

fn number_of(name: &str) -> Option<u64> {
    let number = name.strip_suffix(LISTING_SUFFIX)?.parse().ok()?;
    (listing_path(number) == Path::new(name)).then_some(number)
}

fn part_path(part: (u64, u64)) -> PathBuf {
    Path::new(PARTS).join(part_name(part))
}
