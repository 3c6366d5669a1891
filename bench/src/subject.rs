//! A store with the data that a cell starts from, measured as often as asked for.
//!
//! Invariants: the corpus is loaded once, in a process of its own, and stays as it was loaded; a window
//! that changes it begins with a fresh synced copy; each window has a process of its own, which finds
//! the data in the page cache if it fits in memory, and not at all if it is larger.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::cell_task::CellTask;
use crate::command::prepare;
use crate::corpus::{Corpus, Scratch};
use crate::output::CellResult;
use crate::runner::{Limit, page_cache};
use crate::store::StoreName;
use crate::system;
use crate::turns::{self, Checked, Player};
use crate::workload::{After, Cell, name};

/// A store that is measured in a cell.
pub(crate) struct Subject<'a> {
    cell: Cell,
    /// The one that is measured; another may have loaded the corpus.
    store: StoreName,
    corpus: Corpus,
    /// The directory of all data.
    dir: &'a Path,
    scratch: &'a Scratch,
    /// Its place in the scratch directory.
    name: String,
    has_copy: bool,
    shares_corpus: bool,
    /// Whether a copy that was written to stays until the next one overwrites it.
    keeps_copy: bool,
    /// The most that its copy has taken at the end of a window.
    largest_copy_bytes: u64,
    after: Option<After>,
    batch: u16,
    /// Those measured so far.
    windows: u32,
}

impl<'a> Subject<'a> {
    /// Loads the corpus unless it is there. `number` is the subject's own in `scratch`.
    pub(crate) fn new(
        cell: Cell,
        store: StoreName,
        dir: &'a Path,
        scratch: &'a Scratch,
        number: usize,
    ) -> Result<Self> {
        Ok(Self {
            store,
            ..Self::with_corpus(cell, Corpus::of(&cell, store), dir, scratch, number)?
        })
    }

    /// The same with another corpus than the cell's usual one.
    pub(crate) fn with_corpus(
        cell: Cell,
        corpus: Corpus,
        dir: &'a Path,
        scratch: &'a Scratch,
        number: usize,
    ) -> Result<Self> {
        if cell.loaded_records() > 0 && !corpus.is_complete(dir) {
            eprintln!("{}:", corpus.store.name());
            prepare(&corpus, dir, None)?;
        }
        let name = number.to_string();
        Ok(Self {
            cell,
            store: corpus.store,
            corpus,
            dir,
            scratch,
            name,
            has_copy: false,
            shares_corpus: false,
            keeps_copy: true,
            largest_copy_bytes: 0,
            after: None,
            batch: 1,
            windows: 0,
        })
    }

    /// Lets the store do a job before each window.
    pub(crate) fn after(&mut self, after: Option<After>) {
        self.after = after;
    }

    /// Reads so many keys by one call.
    pub(crate) fn batch(&mut self, keys: u16) {
        self.batch = keys;
    }

    /// Places and sizes in bytes of its corpus, and of its own from earlier cells if it copies another's now.
    pub(crate) fn corpora(&self) -> Result<BTreeMap<PathBuf, u64>> {
        let corpora = self.corpus.with_that_of(self.store);
        let loaded = corpora.iter().filter(|corpus| corpus.is_complete(self.dir));
        let places = loaded.map(|corpus| corpus.data(self.dir));
        places.map(|data| system::disk_bytes(&data).map(|bytes| (data, bytes))).collect()
    }

    /// The size of the corpus on disk.
    pub(crate) fn corpus_bytes(&self) -> Result<u64> {
        if self.cell.loaded_records() == 0 {
            return Ok(0);
        }
        system::disk_bytes(&self.corpus.data(self.dir))
    }

    /// What its copy takes on disk, with as much as a window has added so far; 0 if it needs none.
    pub(crate) fn copy_bytes(&self) -> Result<u64> {
        if !self.needs_copy() {
            return Ok(0);
        }
        Ok(self.corpus_bytes()?.max(self.largest_copy_bytes))
    }

    /// Whether the copy for a window that writes stays until the next one: that is better for the
    /// device, which is slow for a while after gigabytes were freed, and takes space. If not, it goes now.
    pub(crate) fn keep_copy(&mut self, keeps: bool) -> Result<()> {
        self.keeps_copy = keeps;
        self.drop_copy_unless_kept()
    }

    /// Even a window that only reads gets a copy: another subject has the same corpus, which only one may open.
    pub(crate) fn share_corpus(&mut self) {
        self.shares_corpus = true;
    }

    /// Whether a window has data of its own.
    pub(crate) fn needs_copy(&self) -> bool {
        self.cell.changes_data() || self.after.is_some() || self.shares_corpus
    }

    /// The directory that its windows work in.
    pub(crate) fn place(&self) -> PathBuf {
        if self.needs_copy() || self.cell.loaded_records() == 0 {
            self.scratch.path(&self.name)
        } else {
            self.corpus.data(self.dir)
        }
    }

    /// Measures one window of `seconds`, in one piece.
    pub(crate) fn measure(&mut self, seconds: f64, limit: Option<&Limit>) -> Result<Checked> {
        let played = turns::play(vec![self.begin(seconds, limit)]).remove(0);
        self.end(played)
    }

    /// Makes all ready for a window of `seconds`.
    pub(crate) fn begin(&mut self, seconds: f64, limit: Option<&Limit>) -> Result<Player> {
        let data = self.data()?;
        if self.cell.loaded_records() > 0 {
            let left = match limit {
                Some(_) => page_cache::drop_below(&data)?,
                None => page_cache::fill_below(&data).map(|()| 0)?,
            };
            if left > 0 {
                eprintln!("vmemkv-bench: {left} bytes of the data stay in the page cache");
            }
        }
        let task = CellTask {
            cell: Cell { seconds, ..self.cell },
            store: self.store.name(),
            data,
            batch: self.batch,
            round: self.windows,
            is_in_memory: limit.is_none(),
        };
        self.windows += 1;
        Player::start(task, limit)
    }

    /// Tidies up after that window, and completes what it found.
    pub(crate) fn end(&mut self, played: Result<Checked>) -> Result<Checked> {
        let copy = self.scratch.path(&self.name);
        if copy.exists() {
            self.largest_copy_bytes = self.largest_copy_bytes.max(system::disk_bytes(&copy)?);
        }
        self.drop_copy_unless_kept()?;
        let (result, problems) = played?;
        let batch = Some(self.batch).filter(|keys| *keys > 1);
        Ok((CellResult { after: self.after.map(name), batch, ..result }, problems))
    }

    fn drop_copy_unless_kept(&self) -> Result<()> {
        if !self.keeps_copy && self.cell.changes_data() {
            self.scratch.clear(&self.name)?;
        }
        Ok(())
    }

    /// The data for the next window.
    fn data(&mut self) -> Result<PathBuf> {
        if self.cell.loaded_records() == 0 {
            return self.scratch.clear(&self.name);
        }
        let is_as_it_was = self.has_copy && !self.cell.changes_data();
        if self.needs_copy() && !is_as_it_was {
            eprintln!("copying the corpus");
            self.scratch.copy(&self.name, &self.corpus.data(self.dir))?;
            if self.after == Some(After::Defragment) {
                prepare(&self.corpus, self.dir, Some(&self.place()))?;
            }
            self.has_copy = true;
        }
        Ok(self.place())
    }
}
