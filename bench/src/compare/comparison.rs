//! The rounds of a comparison.
//!
//! Invariants: each round measures every store once, in turns with the others of its heat, so what changes
//! on the machine meanwhile meets all of them; the data stays within its [budget](DiskBudget) between
//! windows, or the user is told.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use anyhow::Result;

use crate::corpus::Scratch;
use crate::runner::{self, Limit, swap};
use crate::subject::Subject;
use crate::workload::{After, Cell, Touch, Workload, name};
use crate::{system, turns};

use super::contestant::Contestant;
use super::disk_budget::{BUDGET_BYTES, DiskBudget, DiskWarning};
use super::heats::{Entry, Room, heats};
use super::limit::Physical;
use super::pace::Pace;

/// Memory of a measured process beside its corpus: plans, and what it writes.
const PROCESS_BYTES: u64 = 512 << 20;

/// By the numbers of their contestants.
type Subjects<'a> = BTreeMap<usize, Subject<'a>>;

/// One cell, to be measured on several stores.
pub(crate) struct Comparison<'a> {
    pub(crate) cell: Cell,
    /// A job that each store does before.
    pub(crate) after: Option<After>,
    /// How often each store is measured.
    pub(crate) rounds: u32,
    /// The length of a window, if it is not to follow from the time that there is.
    pub(crate) seconds: Option<f64>,
    /// Of each measured process.
    pub(crate) limit: Option<Limit>,
    /// What all data may take.
    pub(crate) disk_bytes: u64,
    /// Of all data.
    pub(crate) dir: &'a Path,
}

/// What was found.
pub(crate) struct Compared {
    /// As it was measured, with the length of the shortest window.
    pub(crate) cell: Cell,
    pub(crate) contestants: Vec<Contestant>,
    /// What the disk could do.
    pub(crate) physical: Option<Physical>,
    /// Whether no store failed and each held what it should.
    pub(crate) is_sound: bool,
}

impl Comparison<'_> {
    /// The command line that measures the same.
    pub(crate) fn command(&self, contestants: &[Contestant]) -> String {
        let Cell { scenario, workload, flavour, threads, records, seconds, touch } = self.cell;
        let stores: Vec<_> = contestants.iter().map(|one| one.store.name()).collect();
        let mut command = format!(
            "vmemkv-bench compare --scenario {} --workload {} --flavour {} --threads {threads} \
             --records {records} --seconds {seconds} --rounds {} --stores {}",
            name(scenario),
            name(workload),
            name(flavour),
            self.rounds,
            stores.join(",")
        );
        if touch != Touch::Line {
            command += &format!(" --touch {}", name(touch));
        }
        if let Some(after) = self.after {
            command += &format!(" --after {}", name(after));
        }
        if let Some(limit) = &self.limit {
            command += &format!(" --memory-limit {}", limit.memory_bytes);
        }
        if self.disk_bytes != BUDGET_BYTES {
            command += &format!(" --disk-bytes {}", self.disk_bytes);
        }
        command
    }

    /// Measures.
    pub(crate) fn run(&self, mut contestants: Vec<Contestant>) -> Result<Compared> {
        let Self { cell, dir, rounds, .. } = *self;
        let scratch = Scratch::new(dir)?;
        let mut is_sound = true;
        let mut subjects = Subjects::new();
        for (number, one) in contestants.iter_mut().enumerate() {
            let subject = Subject::new(cell, one.store, dir, &scratch, number);
            is_sound &= one.note(subject, |subject| subjects.extend([(number, subject)]));
            runner::check_interrupt()?;
        }
        for (&number, subject) in &mut subjects {
            subject.after(self.after);
            if contestants.iter().filter(|one| one.store == contestants[number].store).count() > 1 {
                subject.share_corpus();
            }
        }
        let mut budget = self.disk_budget(&subjects)?;
        let mut warning = DiskWarning::beyond(self.disk_bytes);
        let mut tell_of = |bytes| {
            if let Some(words) = warning.of(bytes) {
                eprintln!("vmemkv-bench: {words}");
            }
        };
        let mut pace = Pace::new(&cell, rounds, subjects.len() as u32);
        let mut shortest_s = cell.seconds;
        for round in 1..=rounds {
            let window_s = self.seconds.unwrap_or_else(|| pace.window_s());
            shortest_s = shortest_s.min(window_s);
            subjects.retain(|&number, _| contestants[number].failure.is_none());
            // Anew each round: what a window writes depends on the drive, and is known only afterwards.
            budget.copies_bytes = copies_bytes(&subjects)?;
            tell_of(budget.least_bytes());
            subjects.values_mut().try_for_each(|one| one.keep_copy(budget.keeps_copies()))?;
            let room = self.room(&budget)?;
            for heat in heats(self.entries(&subjects, &contestants)?, room) {
                let began = Instant::now();
                let mut heat: Vec<_> =
                    subjects.iter_mut().filter(|(number, _)| heat.contains(number)).collect();
                let players = heat.iter_mut().map(|(number, subject)| {
                    runner::check_interrupt()?;
                    eprintln!("round {round} of {rounds}: {}", contestants[**number].full_name());
                    subject.begin(window_s, self.limit.as_ref())
                });
                let played = turns::play(players.collect());
                runner::check_interrupt()?;
                let took_each = began.elapsed() / heat.len() as u32;
                tell_of(budget.total_bytes(scratch.bytes()?));
                for ((&number, subject), played) in heat.into_iter().zip(played) {
                    is_sound &= contestants[number].add(subject.end(played));
                    pace.add(took_each, window_s);
                }
            }
        }
        let physical = Physical::measure(&cell, &scratch)?;
        Ok(Compared { cell: Cell { seconds: shortest_s, ..cell }, contestants, physical, is_sound })
    }

    fn disk_budget(&self, subjects: &Subjects<'_>) -> Result<DiskBudget> {
        let mut corpora = BTreeMap::new();
        for subject in subjects.values() {
            corpora.extend(subject.corpora()?);
        }
        let with_swap_file = self.limit.as_ref().filter(|_| !swap::is_there());
        let swap_bytes = with_swap_file.map_or(0, |limit| limit.swap_bytes);
        let job_bytes = match self.after {
            // LMDB writes all its data anew, beside the old.
            Some(After::Defragment) => corpora.values().copied().max().unwrap_or(0),
            None => 0,
        };
        Ok(DiskBudget {
            budget_bytes: self.disk_bytes,
            corpora_bytes: corpora.values().sum(),
            swap_bytes,
            job_bytes,
            copies_bytes: copies_bytes(subjects)?,
            may_drop_copies: self.cell.changes_data(),
        })
    }

    /// What the stores of a heat may take.
    fn room(&self, budget: &DiskBudget) -> Result<Room> {
        // Its timeline shows jobs that go by the machine's clock: each store has its window in one piece.
        if self.cell.workload == Workload::YcsbE {
            return Ok(Room::default());
        }
        let memory_bytes = system::memory_bytes()? / 5 * 4;
        Ok(Room { memory_bytes, disk_bytes: budget.room_bytes() })
    }

    fn entries(&self, subjects: &Subjects<'_>, contestants: &[Contestant]) -> Result<Vec<Entry>> {
        let entries = subjects.iter().map(|(&number, subject)| {
            let corpus_bytes = subject.corpus_bytes()?;
            let memory_bytes = match &self.limit {
                Some(limit) => limit.memory_bytes,
                // In the page cache, and perhaps in a cache of the store's own.
                None => 2 * corpus_bytes + PROCESS_BYTES,
            };
            let disk_bytes = subject.copy_bytes()?;
            let ops_per_s = contestants[number].speed().unwrap_or(0.0);
            let is_rival = contestants[number].name != contestants[0].name;
            Ok(Entry { number, is_rival, ops_per_s, needs: Room { memory_bytes, disk_bytes } })
        });
        entries.collect()
    }
}

/// Of each subject that needs a copy.
fn copies_bytes(subjects: &Subjects<'_>) -> Result<Vec<u64>> {
    subjects.values().filter(|subject| subject.needs_copy()).map(Subject::copy_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::corpus::Corpus;
    use crate::workload::{Flavour, Scenario};

    const SWAP_BYTES: u64 = 3 << 30;

    fn cell(workload: Workload) -> Cell {
        let (scenario, flavour, touch) = (Scenario::Ltm1Kb, Flavour::Seed, Touch::Line);
        Cell { scenario, workload, flavour, threads: 1, records: 1000, seconds: 1.0, touch }
    }

    /// Loads the corpus of a cell, and gives its size in bytes.
    fn load(dir: &Path, workload: Workload, store: &str) -> u64 {
        let corpus = Corpus::of(&cell(workload), store.parse().expect("a store"));
        corpus.load(dir).expect("load");
        system::disk_bytes(&corpus.data(dir)).expect("size")
    }

    /// What is allocated to a file includes the file system's own blocks for it, which may come and go between two looks.
    #[track_caller]
    fn assert_sizes(found: &[u64], expected: &[u64]) {
        const SLACK_BYTES: u64 = 64 << 10;
        let is_near = |(found, expected): (&u64, &u64)| found.abs_diff(*expected) <= SLACK_BYTES;
        let are_near = found.len() == expected.len() && found.iter().zip(expected).all(is_near);
        assert!(are_near, "{found:?} bytes, not {expected:?}");
        assert!(expected.iter().all(|bytes| *bytes > 4 * SLACK_BYTES), "too small to tell");
    }

    /// Of a cell whose corpora are loaded.
    fn budget(dir: &Path, workload: Workload, stores: &[&str]) -> DiskBudget {
        budget_after(None, dir, workload, stores)
    }

    fn budget_after(
        after: Option<After>,
        dir: &Path,
        workload: Workload,
        stores: &[&str],
    ) -> DiskBudget {
        let (cell, scratch) = (cell(workload), Scratch::new(dir).expect("scratch"));
        let subjects = stores.iter().enumerate().map(|(number, store)| {
            let store = store.parse().expect("a store");
            (number, Subject::new(cell, store, dir, &scratch, number).expect("a subject"))
        });
        let limit = Some(Limit { memory_bytes: 1 << 30, swap_bytes: SWAP_BYTES, dir: dir.into() });
        let (seconds, disk_bytes) = (None, BUDGET_BYTES);
        let comparison = Comparison { cell, after, rounds: 1, seconds, limit, disk_bytes, dir };
        comparison.disk_budget(&subjects.collect()).expect("a budget")
    }

    #[test]
    fn the_budget_has_corpora_and_swap_and_the_copies_of_windows_that_write() {
        let dir = tempfile::tempdir().expect("dir");
        let stores = ["vmemkv", "vmemkv:bf"];
        let sizes = stores.map(|store| load(dir.path(), Workload::Delete, store));
        let writes = budget(dir.path(), Workload::Delete, &stores);
        assert_sizes(&[writes.corpora_bytes], &[sizes[0] + sizes[1]]);
        assert_sizes(&writes.copies_bytes, &sizes);
        assert!(writes.may_drop_copies);
        assert_eq!(writes.swap_bytes, if swap::is_there() { 0 } else { SWAP_BYTES });
        let reads = budget(dir.path(), Workload::GetMiss, &stores);
        assert!(reads.copies_bytes.is_empty() && !reads.may_drop_copies, "{reads:?}");
    }

    #[test]
    fn a_defragment_has_room_to_write_the_largest_corpus_anew() {
        let dir = tempfile::tempdir().expect("dir");
        let (dir, workload, stores) = (dir.path(), Workload::ScanZipf, ["vmemkv", "vmemkv:bf"]);
        let sizes = stores.map(|store| load(dir, workload, store));
        let second = Corpus::of(&cell(workload), stores[1].parse().expect("a store")).data(dir);
        std::fs::write(second.join("more"), vec![1; 1 << 20]).expect("a larger corpus");
        let budget_after = |after| budget_after(after, dir, workload, &stores);
        assert_eq!(budget_after(None).job_bytes, 0);
        assert_sizes(&[budget_after(Some(After::Defragment)).job_bytes], &[sizes[1] + (1 << 20)]);
    }

    #[test]
    fn the_most_that_a_window_left_counts_from_then_on_even_if_its_copy_is_gone() {
        let dir = tempfile::tempdir().expect("dir");
        let (dir, cell) = (dir.path(), cell(Workload::Delete));
        let corpus_bytes = load(dir, cell.workload, "vmemkv");
        let store = "vmemkv".parse().expect("a store");
        let scratch = Scratch::new(dir).expect("scratch");
        let mut subject = Subject::new(cell, store, dir, &scratch, 0).expect("a subject");

        let (copy, corpus) = (scratch.path("0"), Corpus::of(&cell, store).data(dir));
        scratch.copy("0", &corpus).expect("a copy");
        subject.keep_copy(false).expect("remove");
        assert!(!copy.exists(), "the copy that was kept so far is still there");

        let mut window = |names: &[&str]| {
            names.iter().try_for_each(|name| scratch.copy(name, &corpus)).expect("a copy");
            let bytes = scratch.bytes().expect("size");
            subject.end(Err(anyhow::anyhow!("no figure"))).expect_err("the window's own error");
            assert!(!copy.exists());
            bytes
        };
        let written_bytes = window(&["0", "0/written"]);
        assert!(written_bytes > window(&["0"]).max(corpus_bytes));
        let sizes = copies_bytes(&Subjects::from([(0, subject)])).expect("sizes");
        assert_sizes(&sizes, &[written_bytes]);
    }

    #[cfg(rivals)]
    #[test]
    fn a_shared_corpus_counts_once_and_one_that_gets_left_counts_too_on_lmdb() {
        let dir = tempfile::tempdir().expect("dir");
        let corpora_bytes =
            || budget(dir.path(), Workload::Delete, &["lmdb:seed", "lmdb:tuned"]).corpora_bytes;
        let shared_bytes = load(dir.path(), Workload::Delete, "lmdb:seed");
        assert_sizes(&[corpora_bytes()], &[shared_bytes]);
        let left_bytes = load(dir.path(), Workload::GetMiss, "lmdb:seed");
        assert_sizes(&[corpora_bytes()], &[shared_bytes + left_bytes]);
    }
}
