//! What the figures of the matrix say: which cells are won, even or lost, against whom, and why.
//!
//! Invariants: pure functions of a results file; our best variant stands against the fastest rival
//! in any configuration; a store that failed or was not verified counts for nothing; a loss is
//! named as plainly as a win.

mod badge;
mod cell;
mod figures;
mod goal;
mod legend;
mod reasons;
mod table;
#[cfg(test)]
pub(crate) mod test_cells;

use serde::Serialize;

use crate::results::Results;

pub(crate) use cell::CellVerdict;
pub(crate) use goal::Standing;
pub(crate) use legend::legend;
pub(crate) use table::rival_title;

/// The judgement on every cell of the matrix.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Verdict {
    /// In the order of the results.
    pub(crate) cells: Vec<CellVerdict>,
}

impl Verdict {
    /// Judges each cell.
    pub(crate) fn of(results: &Results) -> Self {
        let cells = results.cells.iter().map(|cell| {
            let environment = results.environments.get(cell.origin.environment);
            CellVerdict::of(cell, &environment.cloned().unwrap_or_default())
        });
        Self { cells: cells.collect() }
    }

    /// The cells that a rival won, and those where any store failed or was not verified: a win without the
    /// fastest rival is none.
    pub(crate) fn losses(&self) -> Vec<&CellVerdict> {
        self.cells.iter().filter(|cell| cell.badge.is_loss() || !cell.problems.is_empty()).collect()
    }
}
