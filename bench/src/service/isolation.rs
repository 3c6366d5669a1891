//! `isolation`: what readers of keys in memory notice of others: of scans whose answers nobody takes, and of a
//! storm of reads from the disk.
//!
//! Invariants: quiet windows and disturbed ones take turns; no value of the storm is read twice, so that each
//! comes from the disk; whoever is disturbed has connections and threads of its own, as another client has.

mod others;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde::Serialize;
use tokio::runtime::{Builder, Handle, Runtime};

use self::others::Others;
use super::TargetName;
use super::target::Target;
use super::work::{Op, Plan, Tally};
use crate::args::{Place, seconds};
use crate::corpus::{self, Scratch};
use crate::output::{self, Report};
use crate::statistics::median;
use crate::system::{Device, Usage};

/// Keys in memory, and their values.
const HOT_RECORDS: u64 = 100_000;
const HOT_VALUE_BYTES: usize = 100;
/// Values on the disk.
const COLD_VALUE_BYTES: usize = 16 << 10;
/// A reader may wait this long at the 99th percentile in any case.
const LIMIT_US: f64 = 2000.0;
/// And else so many times as long as without others.
const LIMIT_RATIO: f64 = 2.0;
/// What the server may hold for an open scan: a message that waits, one on its way, and the next.
const BYTES_PER_SCAN: u64 = 4 << 20;
/// And for everything else.
const BYTES_BESIDE: u64 = 256 << 20;

/// Latency of reads from memory while other clients stall scans and read from the disk.
///
/// Starts a router and a server, loads keys whose values stay in memory and others whose values are on the
/// disk, and starts the server again with nothing in memory. Then connections read keys in memory, one at a
/// time each: alone, and while scans are open that nobody reads and a storm of reads goes to the disk. Fails
/// when the 99th percentile is above 2 ms and above twice the quiet one, or the server's memory grows without
/// bound (`missed`).
#[derive(Args, Debug)]
pub(crate) struct IsolationArguments {
    /// Open scans whose answers nobody takes
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(0..=10_000))]
    stalled_scans: u16,
    /// Reads from the disk that are under way at a time
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(0..=10_000))]
    cold_reads: u16,
    /// Connections that read keys in memory
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1024))]
    connections: u16,
    /// Length of a window
    #[arg(long, default_value = "5", value_parser = seconds)]
    seconds: f64,
    /// Windows of each kind; the median counts
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Values of 16 KiB on the disk, each of which is read once
    #[arg(long, default_value_t = 262_144, value_parser = clap::value_parser!(u64).range(1000..=1 << 32))]
    cold_records: u64,
    #[command(flatten)]
    place: Place,
}

/// Medians of the windows of one kind.
#[derive(Clone, Copy, Debug, Serialize)]
struct Side {
    gets_per_s: f64,
    p50_us: f64,
    p99_us: f64,
}

/// What the subcommand reports.
#[derive(Clone, Debug, Serialize)]
struct IsolationResult {
    quiet: Side,
    disturbed: Side,
    /// What the disturbed 99th percentile may be.
    limit_p99_us: f64,
    stalled_scans: u16,
    cold_reads: u16,
    connections: u16,
    /// Windows of each kind.
    rounds: usize,
    cold_reads_per_s: f64,
    cold_read_p99_us: f64,
    /// Reads of the device in the disturbed windows, by all processes.
    device_reads: u64,
    /// Memory of the server that no file backs, before the first disturbance.
    server_bytes: u64,
    /// The most of it at the end of a disturbed window.
    disturbed_server_bytes: u64,
    /// What that may be.
    limit_server_bytes: u64,
    /// The goals that were missed.
    missed: Vec<String>,
}

/// Runs the subcommand.
pub(crate) fn run(arguments: &IsolationArguments) -> Result<bool> {
    let dir = corpus::open_directory(&arguments.place.dir)?;
    let scratch = Scratch::new(&dir)?;
    let device = Device::of(&dir)?;
    let data = scratch.path("isolation");
    std::fs::create_dir_all(&data).with_context(|| format!("make {}", data.display()))?;
    let of_others = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let result = Runtime::new()?.block_on(async {
        let mut server = Target::start(TargetName::Vmemkv, &data, COLD_VALUE_BYTES).await?;
        measure(arguments, &mut server, &device, of_others.handle()).await
    })?;
    output::write(&result, arguments.place.json.as_deref())?;
    Ok(result.missed.is_empty())
}

async fn measure(
    arguments: &IsolationArguments,
    server: &mut Target,
    device: &Device,
    of_others: &Handle,
) -> Result<IsolationResult> {
    let &IsolationArguments { stalled_scans, cold_reads, connections, .. } = arguments;
    let hot = Plan::new(Op::Get, HOT_RECORDS, HOT_VALUE_BYTES).with_letter(b'h');
    let cold = Plan::new(Op::Get, arguments.cold_records, COLD_VALUE_BYTES);
    eprintln!("loading {} values of {COLD_VALUE_BYTES} bytes", cold.records);
    server.load(&hot).await?;
    server.load(&cold).await?;
    eprintln!("starting the server again, with nothing in memory");
    server.restart_cold().await?;
    server.each_key(&hot, Op::BatchGet).await?;

    let length = Duration::from_secs_f64(arguments.seconds);
    let sizes = (usize::from(connections), 1);
    let bytes = |server: &Target| server.ours().context("not ours")?.anonymous_bytes();
    let server_bytes = bytes(server)?;
    let (mut quiet, mut disturbed) = (Vec::new(), Vec::new());
    let (mut cold_tallies, mut disturbed_server_bytes, mut device_reads) = (Vec::new(), 0, 0);
    let mut others = Others::new(server.address(), cold, of_others.clone());
    for round in 0..arguments.rounds {
        if others.values_last_for(round) < 1.2 {
            eprintln!("no more rounds: that takes more --cold-records, for each is read once");
            break;
        }
        eprintln!("round {} of {}", round + 1, arguments.rounds);
        quiet.push(server.measure(&hot, sizes, 2 * round, length).await?);
        others.begin(usize::from(stalled_scans), usize::from(cold_reads)).await?;
        let before = Usage::now(device);
        disturbed.push(server.measure(&hot, sizes, 2 * round + 1, length).await?);
        device_reads += Usage::now(device).since(&before).device_reads;
        disturbed_server_bytes = bytes(server)?.max(disturbed_server_bytes);
        cold_tallies.push(others.end().await?);
    }
    let storm_length = cold_tallies.iter().map(|tally| tally.length).sum();
    let storm = Tally::sum(cold_tallies, storm_length)?;
    let rounds = quiet.len();
    let (quiet, disturbed) = (Side::of(&quiet)?, Side::of(&disturbed)?);
    let mut result = IsolationResult {
        quiet,
        disturbed,
        limit_p99_us: LIMIT_US.max(LIMIT_RATIO * quiet.p99_us),
        stalled_scans,
        cold_reads,
        connections,
        rounds,
        cold_reads_per_s: storm.ops_per_s(),
        cold_read_p99_us: storm.latencies.quantile_us(0.99),
        device_reads,
        server_bytes,
        disturbed_server_bytes,
        limit_server_bytes: server_bytes + BYTES_BESIDE + u64::from(stalled_scans) * BYTES_PER_SCAN,
        missed: Vec::new(),
    };
    result.missed = result.judge();
    Ok(result)
}

impl Side {
    fn of(windows: &[Tally]) -> Result<Self> {
        ensure!(windows.iter().all(|window| window.operations > 0), "a window without a read");
        let of = |figure: fn(&Tally) -> f64| {
            median(&windows.iter().map(figure).collect::<Vec<_>>()).context("no window")
        };
        Ok(Self {
            gets_per_s: of(Tally::ops_per_s)?,
            p50_us: of(|window| window.latencies.quantile_us(0.5))?,
            p99_us: of(|window| window.latencies.quantile_us(0.99))?,
        })
    }
}

impl IsolationResult {
    fn judge(&self) -> Vec<String> {
        let mut missed = Vec::new();
        if self.disturbed.p99_us > self.limit_p99_us {
            missed.push("disturbed.p99_us".to_owned());
        }
        if self.disturbed_server_bytes > self.limit_server_bytes {
            missed.push("disturbed_server_bytes".to_owned());
        }
        missed
    }
}

impl Report for IsolationResult {
    fn text(&self) -> String {
        let side = |name: &str, side: &Side| {
            let Side { gets_per_s, p50_us, p99_us } = side;
            format!(
                "{name:<10} {gets_per_s:>8.0} gets/s   p50 {p50_us:.0} us, p99 {p99_us:.0} us\n"
            )
        };
        let mut text = format!("{} connections that read keys in memory\n", self.connections);
        text += &side("alone", &self.quiet);
        text += &side("disturbed", &self.disturbed);
        text += &format!(
            "disturbed by {} stalled scans and {} reads from the disk at a time ({:.0}/s, p99 {:.0} us)\n\
             memory of the server: {} MiB, then {} MiB",
            self.stalled_scans,
            self.cold_reads,
            self.cold_reads_per_s,
            self.cold_read_p99_us,
            self.server_bytes >> 20,
            self.disturbed_server_bytes >> 20
        );
        if !self.missed.is_empty() {
            text += &format!("\nmissed: {}", self.missed.join(", "));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_goal_that_is_missed_is_named() {
        let side = |p99_us| Side { gets_per_s: 1.0, p50_us: 1.0, p99_us };
        let result = |p99_us, limit_p99_us, disturbed_server_bytes| IsolationResult {
            quiet: side(100.0),
            disturbed: side(p99_us),
            limit_p99_us,
            stalled_scans: 1,
            cold_reads: 1,
            connections: 1,
            rounds: 1,
            cold_reads_per_s: 1.0,
            cold_read_p99_us: 1.0,
            device_reads: 1,
            server_bytes: 1,
            disturbed_server_bytes,
            limit_server_bytes: 10,
            missed: Vec::new(),
        };
        assert!(result(2000.0, 2000.0, 10).judge().is_empty());
        assert_eq!(result(2001.0, 2000.0, 10).judge(), ["disturbed.p99_us"]);
        assert_eq!(result(1.0, 2000.0, 11).judge(), ["disturbed_server_bytes"]);
    }
}
