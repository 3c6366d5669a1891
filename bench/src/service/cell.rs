//! One operation with values of one size, asked of several targets in turns.
//!
//! Invariants: every target is loaded before the first window; each round measures every target once, in the order
//! in which they are named, and none while another one still has something to do.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use super::target::Target;
use super::work::{Op, Plan, Tally};
use super::{TargetName, rest};
use crate::corpus::Scratch;
use crate::output::Report;
use crate::runner;
use crate::system::{Device, Usage};

/// Before a window of reads, every target is read for this part of its length, which does not count.
const WARM_UP_PART: u32 = 10;

/// What is measured.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Cell {
    /// The first is what the others are compared with.
    pub(super) targets: Vec<TargetName>,
    pub(super) op: Op,
    pub(super) value_bytes: u64,
    pub(super) connections: u16,
    pub(super) in_flight: u16,
    pub(super) records: u64,
    /// Length of a window.
    pub(super) seconds: f64,
    /// Windows of each target.
    pub(super) rounds: u32,
}

/// One target's figures: those of its median window.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Measured {
    pub(super) target: TargetName,
    pub(super) version: String,
    pub(super) op: Op,
    pub(super) value_bytes: u64,
    pub(super) connections: u16,
    pub(super) in_flight: u16,
    pub(super) ops_per_s: f64,
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    /// Operations per second of all windows, in order.
    pub(super) rounds: Vec<f64>,
    /// Processors that this program kept busy meanwhile: what the server did not have. Of `engine` it is all.
    pub(super) client_cpus: f64,
}

/// What was found.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct CellResult {
    #[serde(flatten)]
    pub(super) first: Measured,
    pub(super) records: u64,
    pub(super) seconds: f64,
    /// The other targets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) others: Vec<Measured>,
    /// Operations per second of the first target over those of each other.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) ratios: Vec<f64>,
}

/// What came of a window.
struct Window {
    tally: Tally,
    client_cpus: f64,
}

impl Cell {
    /// Measures, with data in `dir`; the only target may be a server that runs already, at `addr`.
    pub(super) fn measure(&self, dir: &Path, addr: Option<&str>) -> Result<CellResult> {
        let Self { op, records, value_bytes, rounds, .. } = *self;
        let plan = Plan::new(op, records, value_bytes as usize);
        let scratch = Scratch::new(dir)?;
        let runtime = Runtime::new()?;
        let mut targets = Vec::new();
        for &name in &self.targets {
            let target = match addr {
                Some(addr) => Target::at(name, addr.to_owned()),
                None => {
                    eprintln!("starting {}", name.text());
                    let data = scratch.path(name.text());
                    runtime.block_on(Target::start(name, &data, plan.value_bytes))?
                }
            };
            eprintln!("loading {}: {records} values of {value_bytes} bytes", name.text());
            let loaded = runtime.block_on(target.load(&plan));
            runner::check_interrupt()?;
            loaded.with_context(|| format!("load {}", name.text()))?;
            let target = runtime.block_on(target.settled(plan.op, &scratch.path(name.text())))?;
            targets.push((target, Vec::new()));
        }
        for round in 1..=rounds {
            for (target, windows) in &mut targets {
                eprintln!("round {round} of {rounds}: {}", target.name.text());
                let window = runtime.block_on(self.window(target, &plan, round));
                // Servers end with Ctrl-C, too: that is not what went wrong.
                runner::check_interrupt()?;
                windows.push(window.with_context(|| format!("measure {}", target.name.text()))?);
            }
        }
        let measured = targets.into_iter().map(|(target, windows)| self.figures(&target, windows));
        let mut others = measured.collect::<Result<Vec<Measured>>>()?;
        ensure!(!others.is_empty(), "no target is named");
        let first = others.remove(0);
        let ratios = others.iter().map(|other| first.ops_per_s / other.ops_per_s).collect();
        Ok(CellResult { first, records, seconds: self.seconds, others, ratios })
    }

    async fn window(&self, target: &Target, plan: &Plan, round: u32) -> Result<Window> {
        let length = Duration::from_secs_f64(self.seconds);
        rest::wait(length).await;
        let sizes = (usize::from(self.connections), usize::from(self.in_flight));
        if !self.op.writes() {
            // Some machines take back the page cache of a target while the others have their turns.
            target.measure(plan, sizes, round, length / WARM_UP_PART).await?;
        }
        let (before, began) = (Usage::now(&Device::default()), Instant::now());
        let tally = target.measure(plan, sizes, round, length).await?;
        let used = Usage::now(&Device::default()).since(&before);
        let client_cpus = used.cpu_s / began.elapsed().as_secs_f64();
        target.tidy(self.op).await?;
        Ok(Window { tally, client_cpus })
    }

    fn figures(&self, target: &Target, windows: Vec<Window>) -> Result<Measured> {
        let rounds = windows.iter().map(|window| window.tally.ops_per_s()).collect();
        let Window { tally, client_cpus } = median_of(windows)?;
        Ok(Measured {
            target: target.name,
            version: target.version.clone(),
            op: self.op,
            value_bytes: self.value_bytes,
            connections: self.connections,
            in_flight: self.in_flight,
            ops_per_s: tally.ops_per_s(),
            p50_us: tally.latencies.quantile_us(0.5),
            p99_us: tally.latencies.quantile_us(0.99),
            rounds,
            client_cpus,
        })
    }
}

/// The window in the middle; of an even number, the slower one there.
fn median_of(mut windows: Vec<Window>) -> Result<Window> {
    windows.sort_by(|a, b| a.tally.ops_per_s().total_cmp(&b.tally.ops_per_s()));
    ensure!(!windows.is_empty(), "nothing was measured");
    let middle = (windows.len() - 1) / 2;
    let window = windows.swap_remove(middle);
    ensure!(window.tally.operations > 0, "no frame was answered: raise --seconds");
    Ok(window)
}

impl CellResult {
    /// All targets, the first one first.
    pub(super) fn targets(&self) -> impl Iterator<Item = &Measured> {
        std::iter::once(&self.first).chain(&self.others)
    }
}

impl Report for CellResult {
    fn text(&self) -> String {
        let Measured { op, value_bytes, connections, in_flight, .. } = &self.first;
        let mut text = format!(
            "{}, {} keys of 16 bytes with values of {value_bytes}, {connections} connections with \
             {in_flight} frames under way",
            op.text(),
            self.records
        );
        let ratios = std::iter::once(None).chain(self.ratios.iter().map(Some));
        for (side, ratio) in self.targets().zip(ratios) {
            let Measured { target, ops_per_s, p50_us, p99_us, client_cpus, .. } = side;
            text += &format!(
                "\n{:<7} {ops_per_s:>10.0} ops/s   a frame: p50 {p50_us:.0} us, p99 {p99_us:.0} us   \
                 client: {client_cpus:.1} CPUs",
                target.text()
            );
            if let Some(ratio) = ratio {
                text += &format!("   {} is {ratio:.2} times as fast", self.first.target.text());
            }
        }
        text
    }
}
