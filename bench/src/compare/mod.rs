//! `compare`: several stores in one cell, in turn, in one run.
//!
//! Invariant: a store that failed has no figure and is no rival.

mod comparison;
mod contestant;
mod disk_budget;
mod heats;
mod limit;
mod pace;
mod ratio;
mod result;

use anyhow::Result;
use clap::Args;

use crate::args::CellArguments;
use crate::{corpus, output};

use result::CompareResult;

pub(crate) use comparison::{Compared, Comparison};
pub(crate) use contestant::{Contestant, NamedChoice};
pub(crate) use disk_budget::BUDGET_BYTES;
pub(crate) use limit::{Physical, Shares};
pub(crate) use ratio::Ratio;

/// Several stores in one cell, in turn, in one run: medians, and our ratio to the fastest rival.
///
/// Every round measures each store once, in turns of 0.2 s with those that fit the machine beside it.
/// The ratio is that of the medians; its 95 % interval comes from
/// the ratios of the rounds. A corpus is loaded once for each store and kept for later runs. Three rounds
/// take at most 4 minutes in memory, and 20 larger than memory or of ycsb-e: windows get shorter if they
/// must, unless `--seconds` says how long they are.
#[derive(Args, Debug)]
pub(crate) struct CompareArguments {
    /// The stores, ours first; a rival without a configuration is measured in both, and
    /// `a=vmemkv,b=vmemkv` names one store twice
    #[arg(long, value_delimiter = ',',
          default_values = ["vmemkv", "rocksdb", "rocksdb-blobdb", "lmdb"])]
    stores: Vec<NamedChoice>,
    /// How often each store is measured
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(2..=100))]
    rounds: u32,
    /// Disk for all data of a cell: fewer stores take turns where their copies would pass it
    #[arg(long, value_name = "BYTES", default_value_t = BUDGET_BYTES)]
    disk_bytes: u64,
    #[command(flatten)]
    cell: CellArguments,
}

/// Runs the subcommand.
pub(crate) fn run(arguments: &CompareArguments) -> Result<bool> {
    let CompareArguments { stores, rounds, disk_bytes, cell } = arguments;
    let contestants = Contestant::all(stores)?;
    let dir = corpus::open_directory(&cell.place.dir)?;
    let comparison = Comparison {
        cell: cell.to_cell(),
        after: cell.after,
        rounds: *rounds,
        seconds: cell.seconds,
        limit: cell.limit(&dir),
        disk_bytes: *disk_bytes,
        dir: &dir,
    };
    let compared = comparison.run(contestants)?;
    output::write(&CompareResult::new(&compared, cell.after)?, cell.place.json.as_deref())?;
    Ok(compared.is_sound)
}
