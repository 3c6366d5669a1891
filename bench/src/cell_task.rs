//! [`CellTask`]: one window of one store in a process of its own, with warm-up and verification.
//!
//! Invariants: the process that measures has loaded nothing, so its memory is the store's and the
//! plan's; a memory limit holds until the figures are taken; a store that is not checked is not
//! reported as verified.

use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};

use crate::operations::{Bench, Ran};
use crate::output::CellResult;
use crate::plan::Plan;
use crate::random::Stream;
use crate::runner;
use crate::store::StoreName;
use crate::system::{self, Device};
use crate::turns::Clock;
use crate::values::Values;
use crate::verify::verify;
use crate::workload::{Cell, Workload, name};

/// The longest warm-up by the workload itself, of data in memory.
const WARM_UP_SECONDS: f64 = 1.0;
/// The same where it has to fill the memory from the device.
const COLD_WARM_UP_SECONDS: f64 = 10.0;

/// A cell to measure in a process of its own.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CellTask {
    pub(crate) cell: Cell,
    pub(crate) store: String,
    pub(crate) data: PathBuf,
    /// Keys of one call of a get.
    pub(crate) batch: u16,
    /// From 0 on. All stores get the same draws in a round, and others in the next.
    pub(crate) round: u32,
    /// Whether there is memory for all of the data.
    pub(crate) is_in_memory: bool,
}

impl CellTask {
    /// What the process of a [`Player`](crate::turns::Player) does. It answers when it is ready, with the figures, and
    /// with the problems, and waits to be let go on in between.
    pub(crate) fn measure(&self, clock: &Path) -> Result<()> {
        runner::end_with_the_starter()?;
        let clock = Clock::open(clock).context("open the clock")?;
        let Self { cell, data, .. } = self;
        let name: StoreName = self.store.parse().map_err(|error| anyhow!("{error}"))?;
        let values = Values::new(cell.scenario, cell.flavour);
        let window = plans(cell, Stream::Round(self.round))?;
        let store = name
            .open(data)
            .context("open the store; data of another version goes with `vmemkv-bench clean`")?;
        let device = Device::of(data)?;
        let bench = Bench {
            cell: *cell,
            store: store.as_ref(),
            values: &values,
            device: &device,
            clock: &clock,
            batch: usize::from(self.batch),
        };
        eprintln!("warming up");
        self.warm_up(&bench)?;
        runner::reply_and_wait(&())?;
        eprintln!("measuring for {} s", cell.seconds);
        let ran = bench.run(&window, Duration::from_secs_f64(cell.seconds))?;
        runner::reply_and_wait(&report(cell, name, &device, &ran)?)?;
        eprintln!("verifying");
        let problems = verify(&bench, &window, &ran)?;
        store.close()?;
        runner::reply(&problems)
    }

    fn warm_up(&self, bench: &Bench<'_>) -> Result<()> {
        let cell = &self.cell;
        if self.is_in_memory {
            // Draws alone would leave the window to fill a store's own cache, or its page tables.
            bench.store.scan(&[0], cell.records as usize, &mut |_, value| {
                black_box(value.last().copied());
            })?;
        }
        if !cell.workload.only_reads() {
            return bench.store.warm_up_writes();
        }
        let seconds = match cell.workload {
            _ if self.is_in_memory => WARM_UP_SECONDS.min(cell.seconds),
            // A cache of single values fills by one value a read.
            Workload::GetHitZipf | Workload::GetHitUniform => {
                COLD_WARM_UP_SECONDS.min(5.0 * cell.seconds)
            }
            _ => COLD_WARM_UP_SECONDS.min(2.0 * cell.seconds),
        };
        bench.run(&plans(cell, Stream::WarmUp)?, Duration::from_secs_f64(seconds)).map(drop)
    }
}

fn plans(cell: &Cell, stream: Stream) -> Result<Vec<Plan>> {
    (0..cell.threads).map(|thread| Plan::new(cell, stream, thread)).collect()
}

fn report(cell: &Cell, store: StoreName, device: &Device, ran: &Ran) -> Result<CellResult> {
    let outcome = &ran.outcome;
    let latencies = outcome.latencies()?;
    let elapsed: f64 = outcome.tallies.iter().map(|tally| tally.elapsed.as_secs_f64()).sum();
    let is_timed = cell.workload == Workload::YcsbE;
    Ok(CellResult {
        scenario: name(cell.scenario),
        workload: name(cell.workload),
        flavour: name(cell.flavour),
        store: store.name(),
        store_version: store.version(),
        threads: cell.threads,
        records: cell.records,
        ops_per_s: outcome.ops_per_s(),
        p50_us: latencies.quantile_us(0.5),
        p99_us: latencies.quantile_us(0.99),
        p999_us: latencies.quantile_us(0.999),
        cpu_s: outcome.usage.cpu_s,
        device_reads: outcome.usage.device_reads,
        peak_rss_bytes: system::peak_rss_bytes()?,
        verified: false,
        operations: outcome.counted(),
        seconds: elapsed / outcome.tallies.len().max(1) as f64,
        loaded_records: cell.loaded_records(),
        touch: name(cell.touch),
        after: None,
        batch: None,
        latency_samples: latencies.count(),
        device_read_bytes: outcome.usage.device_read_bytes,
        device_reads_source: device.source().into(),
        reads_in_flight: None,
        syncs: outcome.usage.syncs,
        timeline: if is_timed { outcome.timeline() } else { Vec::new() },
        events: ran.events.clone(),
        limit: None,
    })
}
