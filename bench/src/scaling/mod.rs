//! `scaling`: what more threads and batches of keys bring, beside what the machine does without a store.
//!
//! Invariants: a goal is a ratio of figures of this run; the forms of a cell take [turns](crate::turns) with each
//! other; a figure is the median of its rounds.

mod cold;
mod figure;
mod fio;
mod reads;
mod rounds;
mod writes;

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::args::{Place, seconds};
use crate::corpus::{self, Scratch};
use crate::output::{self, Report};
use crate::workload::MIN_RECORDS;

use figure::Figure;
use rounds::Rounds;

/// Keys of one call of a batch.
const BATCH: u16 = 64;

/// What more threads and batches of keys bring, beside what the machine does without a store.
///
/// Each figure is printed with its goal, if it has one. The status is 1 when a goal is missed.
#[derive(Args, Debug)]
pub(crate) struct ScalingArguments {
    /// Only these parts
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["reads", "writes", "cold"])]
    part: Vec<Part>,
    /// Records of each corpus [default: by scenario]
    #[arg(long, value_parser = clap::value_parser!(u64).range(MIN_RECORDS..=1 << 32))]
    records: Option<u64>,
    /// Length of a window
    #[arg(long, default_value_t = 2.0, value_parser = seconds)]
    seconds: f64,
    /// Windows of each figure; the median counts
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    #[command(flatten)]
    place: Place,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Part {
    /// Gets and scans in memory by 1 and 2 threads, and 64 keys a call
    Reads,
    /// Durable inserts by 1 to 32 threads, beside the disk's syncs
    Writes,
    /// Batches and scans under a memory limit, beside fio (needs root and `fio`)
    Cold,
}

/// What the subcommand reports.
#[derive(Clone, Debug, Serialize)]
struct ScalingResult {
    figures: Vec<Figure>,
    /// The names of those that miss their goal.
    missed: Vec<String>,
}

/// Runs the subcommand; false if a goal was missed.
pub(crate) fn run(arguments: &ScalingArguments) -> Result<bool> {
    let ScalingArguments { records, seconds, rounds: count, .. } = *arguments;
    let dir = corpus::open_directory(&arguments.place.dir)?;
    let mut figures = Vec::new();
    for part in &arguments.part {
        let rounds = Rounds { dir: &dir, scratch: Scratch::new(&dir)?, records, seconds, count };
        figures.extend(match part {
            Part::Reads => reads::measure(&rounds)?,
            Part::Writes => writes::measure(&rounds)?,
            Part::Cold => cold::measure(&rounds)?,
        });
    }
    let missed = figures.iter().filter(|figure| figure.is_missed());
    let missed = missed.map(|figure| figure.name.clone()).collect();
    let result = ScalingResult { figures, missed };
    output::write(&result, arguments.place.json.as_deref())?;
    Ok(result.missed.is_empty())
}

impl Report for ScalingResult {
    fn text(&self) -> String {
        self.figures.iter().map(Figure::text).collect::<Vec<_>>().join("\n")
    }
}
