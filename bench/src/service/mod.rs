//! `service`: how much one server answers over the network, ours or another: started by the command, on the
//! same machine, with the same durability.
//!
//! Invariants: every target gets the same keys, the same values and the same number of frames under way;
//! each answer is read and checked; targets take turns, so that all see the same hour of the machine.

mod calls;
mod cell;
mod client;
mod direct;
mod etcd;
mod goals;
mod isolation;
mod ours;
mod plain;
mod redis;
mod rest;
mod rival;
mod series;
mod target;
mod vmemkv;
mod work;

use std::path::PathBuf;

use anyhow::{Result, bail, ensure};
use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};
use vmemkv_proto::limits::MAX_BATCH_BYTES;

use crate::args::{Place, seconds};
use crate::{corpus, output, runner};
use cell::Cell;
use work::{KEY_BYTES, KEYS_PER_FRAME, Op};

pub(crate) use isolation::{IsolationArguments, run as run_isolation};
pub(crate) use plain::run_plain;

/// Bytes of values of a corpus, unless `--records` says otherwise.
const CORPUS_BYTES: u64 = 256 << 20;
const MOST_RECORDS: u64 = 100_000;
/// A server takes a frame with 64 of them.
const LONGEST_IN_FRAME_BYTES: u64 = MAX_BATCH_BYTES as u64 / KEYS_PER_FRAME - KEY_BYTES as u64;
/// Length of a window of one cell alone, and of those of a results file.
const SECONDS: f64 = 10.0;
const LONG_SECONDS: f64 = 30.0;

/// Operations per second of one server over gRPC, beside Redis and etcd.
///
/// Starts each target on this machine with every write synced before it is acknowledged (Redis with
/// `appendonly yes`, `appendfsync always`), loads it, and lets closed-loop connections send frames: one key
/// each, or 64 for batch-get, batch-put and scan. Redis gets the 64 commands of a frame pipelined, etcd has no
/// frames of several keys but for scans, and its reads are linearizable. `plain` is a server that answers the same
/// frames without an engine, `engine` the engine without a server. An operation is a key. Needs
/// `redis-server` or `etcd` on the path (Debian: redis-server, etcd-server) for those two.
///
/// With `--out FILE` all that has a goal is measured: get and put beside etcd, batch-get and batch-put beside Redis,
/// with values of 100 bytes, 1 KiB and 16 KiB, which takes 50 minutes. The file has each cell as soon as it is
/// measured, and the same command goes on with what it lacks. `--op`, `--value-bytes` and `--target` choose a
/// part. The status is 1 when a goal is missed.
#[derive(Args, Debug)]
pub(crate) struct ServiceArguments {
    /// The servers, in turns; the first is what the others are compared with [default: vmemkv; with --out, those
    /// of each goal]
    #[arg(long, value_enum, value_delimiter = ',')]
    target: Vec<TargetName>,
    /// What is asked of them; several with --out
    #[arg(long, value_enum, value_delimiter = ',', required_unless_present = "out")]
    op: Vec<Op>,
    /// Size of every value [default: 100; with --out 100,1024,16384]
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    value_bytes: Vec<u64>,
    /// Connections
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=1024))]
    connections: u16,
    /// Frames that each connection has under way
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1024))]
    in_flight: u16,
    /// Length of a window [default: 10; with --out 30]
    #[arg(long, value_parser = seconds)]
    seconds: Option<f64>,
    /// Windows of each target; the median counts
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Keys of 16 bytes [default: 100,000, or what 256 MiB of values make]
    #[arg(long, value_parser = clap::value_parser!(u64).range(KEYS_PER_FRAME..=1 << 32))]
    records: Option<u64>,
    /// Measure a server that runs already, at HOST:PORT; it is loaded with keys k000000000000000 and on
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "out")]
    addr: Option<String>,
    /// A results file: made, or filled up with what it lacks
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Measure again what another commit of vmemkv has measured
    #[arg(long, requires = "out")]
    anew: bool,
    /// With --anew: keep what the commits from this one (say, the server's last change) up to the program's own
    /// have measured, unless their sources were changed
    #[arg(long, value_name = "COMMIT", requires = "anew")]
    since: Option<String>,
    /// Begin nothing new after so many minutes
    #[arg(long, requires = "out", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    minutes: Option<u64>,
    #[command(flatten)]
    place: Place,
}

/// What can be measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TargetName {
    /// One server of ours, asked without a router between
    Vmemkv,
    /// The same through its router, as clients without the shard map ask it
    Proxy,
    /// The same by the Rust client, which has the shard map
    Client,
    /// Redis
    Redis,
    /// One etcd server
    Etcd,
    /// A server that answers batch-get without an engine
    Plain,
    /// Our engine without a server: so many threads as connections read from it
    Engine,
}

/// Runs the subcommand.
pub(crate) fn run(arguments: &ServiceArguments) -> Result<bool> {
    runner::note_interrupts();
    if let Some(out) = &arguments.out {
        return series::run(arguments, out);
    }
    let ServiceArguments { target, op, value_bytes, addr, .. } = arguments;
    let &[op] = op.as_slice() else { bail!("several of --op need --out, a file for the results") };
    ensure!(value_bytes.len() <= 1, "several of --value-bytes need --out, a file for the results");
    let targets = if target.is_empty() { vec![TargetName::Vmemkv] } else { target.clone() };
    targets.iter().try_for_each(|name| name.check(op))?;
    ensure!(addr.is_none() || targets.len() == 1, "--addr is the address of one --target");
    let value_bytes = value_bytes.first().copied().unwrap_or(100);
    let cell = arguments.cell(targets, op, value_bytes, SECONDS)?;
    let dir = corpus::open_directory(&arguments.place.dir)?;
    let result = cell.measure(&dir, addr.as_deref())?;
    output::write(&result, arguments.place.json.as_deref())?;
    Ok(true)
}

impl ServiceArguments {
    fn cell(
        &self,
        targets: Vec<TargetName>,
        op: Op,
        value_bytes: u64,
        seconds: f64,
    ) -> Result<Cell> {
        ensure!(
            op != Op::BatchPut || value_bytes <= LONGEST_IN_FRAME_BYTES,
            "a frame of batch-put has values of at most {LONGEST_IN_FRAME_BYTES} bytes: choose a smaller \
             --value-bytes, or --op put"
        );
        let usual = (CORPUS_BYTES / value_bytes).clamp(1000, MOST_RECORDS);
        Ok(Cell {
            targets,
            op,
            value_bytes,
            connections: self.connections,
            in_flight: self.in_flight,
            records: self.records.unwrap_or(usual),
            seconds: self.seconds.unwrap_or(seconds),
            rounds: self.rounds,
        })
    }
}

impl TargetName {
    fn text(self) -> &'static str {
        match self {
            Self::Vmemkv => "vmemkv",
            Self::Proxy => "proxy",
            Self::Client => "client",
            Self::Redis => "redis",
            Self::Etcd => "etcd",
            Self::Plain => "plain",
            Self::Engine => "engine",
        }
    }

    /// Refuses what a target does not have.
    fn check(self, op: Op) -> Result<()> {
        match (self, op) {
            (Self::Redis, Op::Scan) => {
                bail!("redis has no scans in key order: choose another --op")
            }
            (Self::Etcd, Op::BatchGet | Op::BatchPut) => {
                bail!("etcd takes one key a call: choose --op get, put or scan")
            }
            (Self::Plain | Self::Engine, Op::Get | Op::Put | Op::BatchPut | Op::Scan) => {
                bail!("{} has only --op batch-get", self.text())
            }
            _ => Ok(()),
        }
    }
}
