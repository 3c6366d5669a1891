//! A server that is measured: started for the run, or there already.
//!
//! Invariants: one that was started ends with the run; it listens on the loopback interface only, and syncs
//! every write before it acknowledges it; all are asked the same.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use tonic::transport::{Channel, Endpoint};
use vmemkv_proto::limits::HTTP2_FRAME_BYTES;

use super::direct::Direct;
use super::ours::Ours;
use super::rival::Rival;
use super::work::{Op, Plan, Tally, Work};
use super::{TargetName, client, etcd, redis, vmemkv};
use crate::runner::Measured;
use crate::task::Task;

/// How long a target may take to start.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Bytes of an answer that may be on their way, and of all answers of a connection.
pub(super) const STREAM_WINDOW_BYTES: u32 = 8 << 20;
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Connections that load, and what each has under way.
const LOADERS: u64 = 4;
const LOAD_IN_FLIGHT: usize = 16;

/// A server that can be asked.
pub(super) struct Target {
    pub(super) name: TargetName,
    /// As it says itself; empty for one that was there already.
    pub(super) version: String,
    address: String,
    process: Process,
}

/// What ends with the target.
enum Process {
    None,
    Ours(Box<Ours>),
    Rival {
        _process: Rival,
    },
    Plain {
        _process: Measured,
    },
    /// In this process, where nobody is asked over the network.
    Engine(Arc<Direct>),
}

impl Target {
    /// One that runs already.
    pub(super) fn at(name: TargetName, address: String) -> Self {
        Self { name, version: String::new(), address, process: Process::None }
    }

    /// Starts one with its data in `dir`, and waits until it serves. Its values will have so many bytes.
    pub(super) async fn start(name: TargetName, dir: &Path, value_bytes: usize) -> Result<Self> {
        std::fs::create_dir_all(dir).with_context(|| format!("make {}", dir.display()))?;
        let version = env!("CARGO_PKG_VERSION").to_owned();
        match name {
            TargetName::Vmemkv | TargetName::Proxy | TargetName::Client => {
                let ours = Ours::start(dir).await?;
                let is_direct = name == TargetName::Vmemkv;
                let address =
                    if is_direct { ours.address() } else { ours.router_address() }.to_owned();
                Ok(Self { name, version, address, process: Process::Ours(Box::new(ours)) })
            }
            TargetName::Plain => {
                let mut process = Measured::start(&Task::PlainServer(value_bytes), None)?;
                let address = process.answer().context("start a server without an engine")?;
                Ok(Self { name, version, address, process: Process::Plain { _process: process } })
            }
            TargetName::Engine => {
                let process = Process::Engine(Arc::new(Direct::open(dir)?));
                Ok(Self { name, version, address: String::new(), process })
            }
            TargetName::Redis | TargetName::Etcd => Self::start_rival(name, dir).await,
        }
    }

    async fn start_rival(name: TargetName, dir: &Path) -> Result<Self> {
        let rival = Rival::start(name, dir)?;
        let (version, address) = (rival.version.clone(), rival.address.clone());
        let target = Self { name, version, address, process: Process::Rival { _process: rival } };
        let until = Instant::now() + PATIENCE;
        while let Err(error) = target.is_ready().await {
            ensure!(Instant::now() < until, "{} does not answer: {error:#}", name.text());
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(target)
    }

    /// Where it answers.
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// The process and its router, if it is one of ours.
    pub(super) fn ours(&self) -> Option<&Ours> {
        match &self.process {
            Process::Ours(ours) => Some(ours),
            _ => None,
        }
    }

    /// Starts one of ours again, with nothing of its data in memory.
    pub(super) async fn restart_cold(&mut self) -> Result<()> {
        if let Process::Ours(ours) = &mut self.process {
            ours.restart_cold().await?;
            ours.address().clone_into(&mut self.address);
        }
        Ok(())
    }

    async fn is_ready(&self) -> Result<()> {
        match self.name {
            TargetName::Redis => redis::is_ready(&self.address).await,
            TargetName::Etcd => etcd::is_ready(&self.address).await,
            _ => Ok(()),
        }
    }

    /// Writes every key.
    pub(super) async fn load(&self, plan: &Plan) -> Result<()> {
        match &self.process {
            Process::Engine(engine) => engine.load(plan),
            // It has them all.
            Process::Plain { .. } => Ok(()),
            _ if self.name == TargetName::Etcd => self.each_key(plan, Op::Put).await,
            _ => self.each_key(plan, Op::BatchPut).await,
        }
    }

    /// After the load: starts etcd again, on its data in `dir`, if it is to be read. The load would slow its reads down for good.
    pub(super) async fn settled(self, op: Op, dir: &Path) -> Result<Self> {
        let is_own_etcd = self.name == TargetName::Etcd && !matches!(self.process, Process::None);
        if !is_own_etcd || op.writes() {
            return Ok(self);
        }
        drop(self);
        Self::start_rival(TargetName::Etcd, dir).await
    }

    /// After a window: does what whoever runs such a server would let it do now and then.
    pub(super) async fn tidy(&self, op: Op) -> Result<()> {
        if self.name == TargetName::Etcd && op.writes() {
            etcd::forget_old_values(&self.address).await?;
        }
        Ok(())
    }

    /// Does the same with every key, once.
    pub(super) async fn each_key(&self, plan: &Plan, op: Op) -> Result<()> {
        let (plan, records) = (Arc::new(plan.with_op(op)), plan.records);
        let part = |number| records * number / LOADERS;
        let works = (0..LOADERS)
            .map(|number| Work::load(&plan, part(number)..part(number + 1), LOAD_IN_FLIGHT));
        self.work(works.collect::<Result<_>>()?).await.map(drop)
    }

    /// One window: so many connections, each with so many frames under way.
    pub(super) async fn measure(
        &self,
        plan: &Plan,
        (connections, in_flight): (usize, usize),
        round: u32,
        length: Duration,
    ) -> Result<Tally> {
        if let Process::Engine(engine) = &self.process {
            let (engine, plan) = (Arc::clone(engine), plan.clone());
            let read = move || engine.measure(&plan, connections, round, length);
            return tokio::task::spawn_blocking(read).await.context("the readers have panicked")?;
        }
        let plan = Arc::new(plan.clone());
        let works = (0..connections as u64).map(|connection| {
            let seed = u64::from(round) << 32 | connection;
            Work::window(&plan, in_flight, seed, length)
        });
        let works = works.collect::<Result<_>>()?;
        Tally::sum(self.work(works).await?, length)
    }

    /// Each work on a connection and a task of its own.
    async fn work(&self, works: Vec<Work>) -> Result<Vec<Tally>> {
        let tasks = works.into_iter().map(|mut work| {
            let (name, address) = (self.name, self.address.clone());
            let task = tokio::spawn(async move {
                match name {
                    TargetName::Redis => redis::run(&address, &mut work).await?,
                    TargetName::Etcd => etcd::run(&address, &mut work).await?,
                    TargetName::Client => client::run(&address, &mut work).await?,
                    _ => vmemkv::run(&address, &mut work).await?,
                }
                Ok::<_, anyhow::Error>(work.tally)
            });
            async { task.await.context("a connection has panicked")? }
        });
        try_join_all(tasks).await
    }
}

/// A connection for gRPC, with room for large frames.
pub(super) async fn connect(address: &str) -> Result<Channel> {
    connect_with(address, STREAM_WINDOW_BYTES).await
}

/// The same with room for so many bytes of an answer that nobody takes.
pub(super) async fn connect_with(address: &str, stream_window: u32) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .tcp_nodelay(true)
        .max_frame_size(HTTP2_FRAME_BYTES)
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    endpoint.connect().await.with_context(|| format!("connect to {address}"))
}
