//! `service --out`: all cells that have a goal, into one results file that a later run goes on with.
//!
//! Invariants: the file has each cell as soon as it is measured; one that failed is not in it, and is measured again
//! by the next run; a cell takes the place only of those that had no target besides its own.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde::Serialize;

use super::cell::{Cell, CellResult};
use super::work::Op;
use super::{LONG_SECONDS, ServiceArguments, goals, rival};
use crate::output::{self, Report};
use crate::results::{Commits, Environment, Origin, OtherResult, Results};
use crate::{corpus, runner};

/// What the names of our entries in a results file begin with.
const PREFIX: &str = "service ";
/// The short ones first, and those last that leave much behind for the disk.
const OPS: [Op; 4] = [Op::Get, Op::BatchGet, Op::Put, Op::BatchPut];
const VALUE_BYTES: [u64; 3] = [100, 1 << 10, 16 << 10];

/// What the subcommand reports.
#[derive(Clone, Debug, Serialize)]
struct SeriesResult {
    /// Cells that were measured now.
    measured: usize,
    /// Those that are still missing, because the time was up.
    left: usize,
    /// What failed.
    problems: Vec<String>,
    /// The goals that were missed, by all that the file has.
    missed: Vec<String>,
    /// All that the file has.
    cells: Vec<CellResult>,
}

/// Runs the subcommand; false if a cell failed or a goal was missed.
pub(super) fn run(arguments: &ServiceArguments, out: &Path) -> Result<bool> {
    let mut results = Results::read_or_empty(out)?;
    let mut cells = wanted(arguments)?;
    let kept = Commits::of_flags(arguments.anew, arguments.since.as_deref())?;
    cells.retain(|cell| !results.others.iter().any(|known| cell.is_in(known, &kept)));
    // Before the first hour, not after it.
    cells
        .iter()
        .flat_map(|cell| &cell.targets)
        .try_for_each(|name| rival::check_installed(*name))?;
    let dir = corpus::open_directory(&arguments.place.dir)?;
    let environment = results.position_of(Environment::of(&dir));
    results.write(out)?;
    let began = Instant::now();
    let ends = arguments.minutes.map(|minutes| began + Duration::from_secs(60 * minutes));
    let (mut left, mut measured, mut problems) = (cells.len(), 0, Vec::new());
    for (number, cell) in cells.iter().enumerate() {
        if ends.is_some_and(|ends| Instant::now() >= ends) {
            break;
        }
        eprintln!("{}", heading(&cells, number, began.elapsed()));
        match cell.measure(&dir, None) {
            Ok(result) => {
                results.others.retain(|known| !cell.replaces(known));
                results.put_other(OtherResult {
                    name: cell.name(),
                    result: serde_json::to_value(&result)?,
                    origin: Origin::now(cell.command(), environment),
                });
                results.write(out)?;
                eprintln!("{}", result.text());
                measured += 1;
            }
            Err(error) => {
                runner::check_interrupt()?;
                eprintln!("vmemkv-bench: {}: {error:#}", cell.name());
                problems.push(format!("{}: {error:#}", cell.name()));
            }
        }
        left -= 1;
    }
    let cells: Vec<CellResult> = results.others.iter().filter_map(known).collect();
    let missed = cells.iter().flat_map(goals::missed).collect();
    let result = SeriesResult { measured, left, problems, missed, cells };
    output::write(&result, arguments.place.json.as_deref())?;
    Ok(result.problems.is_empty() && result.missed.is_empty())
}

/// The cells that the command line names.
fn wanted(arguments: &ServiceArguments) -> Result<Vec<Cell>> {
    let ops = if arguments.op.is_empty() { &OPS[..] } else { &arguments.op };
    let sizes = match arguments.value_bytes.as_slice() {
        [] => &VALUE_BYTES[..],
        sizes => sizes,
    };
    let chosen = &arguments.target;
    let mut cells = Vec::new();
    for &op in ops {
        let mut targets = goals::targets(op);
        targets.retain(|target| chosen.is_empty() || chosen.contains(target));
        // One alone says nothing, unless it was all that was asked for.
        if targets.len() < chosen.len().min(2) {
            continue;
        }
        for &value_bytes in sizes {
            cells.push(arguments.cell(targets.clone(), op, value_bytes, LONG_SECONDS)?);
        }
    }
    ensure!(
        !cells.is_empty(),
        "no --op has a goal for these of --target: leave out one of the two"
    );
    Ok(cells)
}

/// An entry of a results file, if it is one of ours.
fn known(entry: &OtherResult) -> Option<CellResult> {
    entry.name.strip_prefix(PREFIX)?;
    serde_json::from_value(entry.result.clone()).ok()
}

impl Cell {
    /// Of its entry in a results file.
    fn name(&self) -> String {
        let targets: Vec<_> = self.targets.iter().map(|target| target.text()).collect();
        format!("{PREFIX}{} {} {}", self.op.text(), self.value_bytes, targets.join("+"))
    }

    /// The command line that measures the same.
    fn command(&self) -> String {
        let targets: Vec<_> = self.targets.iter().map(|target| target.text()).collect();
        let Self { value_bytes, connections, in_flight, records, seconds, rounds, .. } = self;
        format!(
            "vmemkv-bench service --target {} --op {} --value-bytes {value_bytes} --connections \
             {connections} --in-flight {in_flight} --records {records} --seconds {seconds} --rounds {rounds}",
            targets.join(","),
            self.op.text()
        )
    }

    /// Whether an entry has all of it, measured for as long, by a commit whose results are kept.
    fn is_in(&self, entry: &OtherResult, kept: &Commits) -> bool {
        let Some(result) = known(entry) else { return false };
        let first = &result.first;
        let has = |target| result.targets().any(|measured| measured.target == target);
        (first.op, first.value_bytes, result.records) == (self.op, self.value_bytes, self.records)
            && (first.connections, first.in_flight) == (self.connections, self.in_flight)
            && result.seconds >= self.seconds
            && first.rounds.len() >= self.rounds as usize
            && self.targets.iter().all(|&target| has(target))
            && kept.include(&entry.origin)
    }

    /// Whether an entry says nothing that this cell does not say anew.
    fn replaces(&self, entry: &OtherResult) -> bool {
        known(entry).is_some_and(|result| {
            (result.first.op, result.first.value_bytes) == (self.op, self.value_bytes)
                && result.targets().all(|measured| self.targets.contains(&measured.target))
        })
    }

    /// Seconds of all its windows.
    fn window_seconds(&self) -> f64 {
        self.seconds * f64::from(self.rounds) * self.targets.len() as f64
    }
}

/// The line above a cell: where the run is, and how long the rest will take.
fn heading(cells: &[Cell], number: usize, took: Duration) -> String {
    let seconds = |cells: &[Cell]| cells.iter().map(Cell::window_seconds).sum::<f64>();
    let (done, left) = (seconds(&cells[..number]), seconds(&cells[number..]));
    // What is between the windows: as much as so far, and at first a tenth.
    let each = if done > 0.0 { took.as_secs_f64() / done } else { 1.1 };
    let minutes = |seconds: f64| (seconds / 60.0).ceil();
    format!(
        "cell {} of {}: {} ({} min so far, about {} left)",
        number + 1,
        cells.len(),
        cells[number].name(),
        minutes(took.as_secs_f64()),
        minutes(each * left)
    )
}

impl Report for SeriesResult {
    fn text(&self) -> String {
        let mut lines: Vec<String> = self.cells.iter().map(|cell| cell.text() + "\n").collect();
        lines.extend(self.missed.iter().map(|goal| format!("missed: {goal}")));
        lines.extend(self.problems.iter().map(|problem| format!("failed: {problem}")));
        if self.left > 0 {
            lines.push(format!("{} still to be measured: run the command again", self.left));
        }
        lines.push(format!("{} cells, {} of them new", self.cells.len(), self.measured));
        lines.join("\n")
    }
}

#[cfg(test)]
#[path = "series_test.rs"]
mod tests;
