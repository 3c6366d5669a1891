//! [`Rounds`]: several forms of one cell, measured in turns.
//!
//! Invariant: a window whose store does not hold what it should is an error, not a figure.

use std::path::Path;

use anyhow::{Result, ensure};

use crate::corpus::{Corpus, Scratch};
use crate::output::CellResult;
use crate::runner::{self, Limit};
use crate::statistics::median;
use crate::store::{StoreName, Variant};
use crate::subject::Subject;
use crate::turns;
use crate::workload::{Cell, Flavour, Scenario, Touch, Workload};

/// The store that is measured.
pub(super) const OURS: StoreName = StoreName::Vmemkv(Variant::Inline);

/// Where and how often all is measured.
pub(super) struct Rounds<'a> {
    /// Of all data.
    pub(super) dir: &'a Path,
    pub(super) scratch: Scratch,
    /// Of each corpus [default: by scenario].
    pub(super) records: Option<u64>,
    pub(super) seconds: f64,
    pub(super) count: u32,
}

/// One way to do the work of a cell.
#[derive(Clone, Copy)]
pub(super) struct Form {
    pub(super) threads: usize,
    /// Keys of one call of a get.
    pub(super) batch: u16,
}

/// The windows of one form, a round each.
#[derive(Default)]
pub(super) struct Windows(Vec<CellResult>);

impl Windows {
    /// The median of one of their figures.
    pub(super) fn median(&self, figure: impl Fn(&CellResult) -> f64) -> f64 {
        median(&self.0.iter().map(figure).collect::<Vec<_>>()).unwrap_or(f64::NAN)
    }

    pub(super) fn ops_per_s(&self) -> f64 {
        self.median(|window| window.ops_per_s)
    }
}

impl Rounds<'_> {
    /// A cell of the seeds' flavour; its threads are those of each form.
    pub(super) fn cell(&self, scenario: Scenario, workload: Workload) -> Cell {
        let records = self.records.unwrap_or_else(|| scenario.default_records());
        let (flavour, touch) = (Flavour::Seed, Touch::Line);
        Cell { scenario, workload, flavour, threads: 1, records, seconds: self.seconds, touch }
    }

    /// The windows of each form, and the median of what `probe` finds after each round.
    pub(super) fn measure(
        &self,
        cell: Cell,
        forms: &[Form],
        limit: Option<&Limit>,
        probe: impl Fn() -> Result<f64>,
    ) -> Result<(Vec<Windows>, f64)> {
        let corpus = Corpus::of(&cell, OURS);
        let (windows, [found]) =
            self.measure_on(&corpus, cell, forms, limit, |_| Ok([probe()?]))?;
        Ok((windows, found))
    }

    /// The same with another corpus than the cell's usual one, and several probes. They are told the directory that the
    /// first form has worked in.
    pub(super) fn measure_on<const N: usize>(
        &self,
        corpus: &Corpus,
        cell: Cell,
        forms: &[Form],
        limit: Option<&Limit>,
        probes: impl Fn(&Path) -> Result<[f64; N]>,
    ) -> Result<(Vec<Windows>, [f64; N])> {
        let mut subjects = Vec::new();
        for (number, &Form { threads, batch }) in forms.iter().enumerate() {
            let cell = Cell { threads, ..cell };
            let mut subject =
                Subject::with_corpus(cell, corpus.clone(), self.dir, &self.scratch, number)?;
            subject.batch(batch);
            if number > 0 {
                subject.share_corpus();
            }
            subjects.push(subject);
        }
        let mut all: Vec<_> = forms.iter().map(|_| Windows::default()).collect();
        let mut found = [const { Vec::new() }; N];
        for round in 1..=self.count {
            eprintln!("round {round} of {}", self.count);
            let players = subjects.iter_mut().map(|subject| subject.begin(cell.seconds, limit));
            let played = turns::play(players.collect());
            runner::check_interrupt()?;
            for ((subject, played), windows) in subjects.iter_mut().zip(played).zip(&mut all) {
                let (result, problems) = subject.end(played)?;
                ensure!(problems.is_empty(), "{}", problems.join("; "));
                windows.0.push(result);
            }
            let of_round = probes(&subjects[0].place())?;
            found.iter_mut().zip(of_round).for_each(|(all, one)| all.push(one));
        }
        Ok((all, found.map(|all| median(&all).unwrap_or(f64::NAN))))
    }
}
