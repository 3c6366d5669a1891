//! Reading, filling and writing a results file.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::{Environment, FORMAT, MeasuredCell, OtherResult, Results};
use crate::workload::{Cell, name};

impl Results {
    /// Without any result.
    pub(crate) fn empty() -> Self {
        Self { format: FORMAT, ..Self::default() }
    }

    /// Reads a file; one of another format is an error.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let text = fs::read(path).with_context(|| format!("read {}", path.display()))?;
        let results: Self = serde_json::from_slice(&text)
            .with_context(|| format!("{} is no results file of `matrix`", path.display()))?;
        ensure!(
            results.format == FORMAT,
            "{} has format {}, this program reads {FORMAT}: use the program that wrote it, or another \
             --out",
            path.display(),
            results.format
        );
        let known = 0..results.environments.len();
        let origins = results.cells.iter().map(|cell| &cell.origin);
        let mut origins = origins.chain(results.others.iter().map(|other| &other.origin));
        ensure!(
            origins.all(|origin| known.contains(&origin.environment)),
            "{} names an environment that is not in it",
            path.display()
        );
        Ok(results)
    }

    /// Reads a file, or begins a new one where there is none.
    pub(crate) fn read_or_empty(path: &Path) -> Result<Self> {
        if path.exists() { Self::read(path) } else { Ok(Self::empty()) }
    }

    /// Replaces the file; a run that is killed meanwhile leaves the one that was there.
    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let context = || format!("write {}", path.display());
        let mut name = path.file_name().with_context(context)?.to_owned();
        name.push(".new");
        let new = path.with_file_name(name);
        let mut file = File::create(&new).with_context(context)?;
        // A line for each entry: versions of a file that is kept can be compared.
        file.write_all(&self.to_lines()?).with_context(context)?;
        file.sync_all().with_context(context)?;
        fs::rename(&new, path).with_context(context)
    }

    /// JSON with one line for each entry.
    fn to_lines(&self) -> Result<Vec<u8>> {
        fn list<T: serde::Serialize>(name: &str, entries: &[T], text: &mut Vec<u8>) -> Result<()> {
            write!(text, ",\n\"{name}\": [")?;
            for (position, entry) in entries.iter().enumerate() {
                text.extend_from_slice(if position == 0 { b"\n" } else { b",\n" });
                serde_json::to_writer(&mut *text, entry)?;
            }
            text.extend_from_slice(b"\n]");
            Ok(())
        }
        let mut text = format!("{{\"format\": {}", self.format).into_bytes();
        if let Some(after) = &self.after {
            write!(text, ", \"after\": {}", serde_json::to_string(after)?)?;
        }
        list("environments", &self.environments, &mut text)?;
        list("cells", &self.cells, &mut text)?;
        list("others", &self.others, &mut text)?;
        text.extend_from_slice(b"\n}\n");
        Ok(text)
    }

    /// The position of an environment, which is added unless it is there.
    pub(crate) fn position_of(&mut self, environment: Environment) -> usize {
        let found = self.environments.iter().position(|known| *known == environment);
        found.unwrap_or_else(|| {
            self.environments.push(environment);
            self.environments.len() - 1
        })
    }

    /// What was measured at the place of `cell` in the matrix.
    pub(crate) fn cell(&self, cell: &Cell) -> Option<&MeasuredCell> {
        let [flavour, scenario, workload] =
            [name(cell.flavour), name(cell.scenario), name(cell.workload)];
        self.cells
            .iter()
            .find(|known| known.key() == (&*flavour, &*scenario, &*workload, cell.threads))
    }

    /// Adds a cell, in place of what was measured of it before.
    pub(crate) fn put(&mut self, cell: MeasuredCell) {
        match self.cells.iter_mut().find(|known| known.key() == cell.key()) {
            Some(known) => *known = cell,
            None => self.cells.push(cell),
        }
    }

    /// Adds the result of another subcommand, in place of the one that was there.
    pub(crate) fn put_other(&mut self, other: OtherResult) {
        self.others.retain(|known| known.name != other.name);
        self.others.push(other);
    }

    /// Takes over what another file has and this one lacks: whole cells, stores of a cell that were not
    /// measured here, and results of other subcommands. How many entries.
    pub(crate) fn merge(&mut self, foreign: Self) -> usize {
        let Self { environments, cells, others, .. } = foreign;
        let positions: Vec<usize> =
            environments.into_iter().map(|environment| self.position_of(environment)).collect();
        let mut taken = 0;
        for mut cell in cells {
            cell.origin.environment = positions[cell.origin.environment];
            let Some(known) = self.cells.iter_mut().find(|known| known.key() == cell.key()) else {
                taken += cell.stores.len();
                self.cells.push(cell);
                continue;
            };
            if known.records != cell.records {
                let (flavour, scenario, workload, threads) = cell.key();
                eprintln!(
                    "vmemkv-bench: not taken over: {flavour} {scenario} {workload}, {threads} threads, has {} \
                     records instead of {}",
                    cell.records, known.records
                );
                continue;
            }
            for store in cell.stores {
                let same = |one: &super::MeasuredStore| {
                    (&one.store, &one.config) == (&store.store, &store.config)
                };
                if !known.stores.iter().any(same) {
                    taken += 1;
                    known.stores.push(store);
                }
            }
        }
        for mut other in others {
            other.origin.environment = positions[other.origin.environment];
            if !self.others.iter().any(|known| known.name == other.name) {
                taken += 1;
                self.others.push(other);
            }
        }
        taken
    }
}

#[cfg(test)]
#[path = "file_test.rs"]
mod tests;
