//! What a measured process can be told to do. Each task belongs to the module of its subcommand.
//!
//! Invariant: a task carries all that it needs; nothing is read from the environment.

use std::path::PathBuf;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::{
    amplification, cell_task, checkpoint, cluster, defragment, jobs, memory, recovery, service,
    splits,
};

/// One task.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Task {
    /// `engine` and `compare`: one window of a cell.
    Cell { task: cell_task::CellTask, clock: PathBuf },
    /// `recovery`, before a clean stop.
    RecoveryLoad(recovery::Load),
    /// `recovery`, after it.
    RecoveryOpen(recovery::Load),
    /// `recovery`, until it is killed.
    RecoveryWrite(recovery::Write),
    /// `recovery`, after the kill.
    RecoveryReplay(recovery::Write),
    /// `memory`, after a load.
    MemoryLoad(memory::Task),
    /// `memory`, after a reopen.
    MemoryReopen(memory::Task),
    /// `checkpoint`, with one number of keys.
    Checkpoint(checkpoint::Task),
    /// `splits`.
    Splits(splits::InsertTask),
    /// `jobs`, one job in one scenario.
    Jobs(jobs::MeasureTask),
    /// `amplification`, one phase.
    Overwrite(amplification::OverwriteTask),
    /// `defragment`, one corpus.
    Defragment(defragment::Task),
    /// `cluster`, a router.
    ClusterRouter(Box<vmemkv_router::Config>),
    /// `cluster`, a server.
    ClusterServer(Box<vmemkv_server::Config>),
    /// `service`: a server without an engine, with values of so many bytes.
    PlainServer(usize),
}

impl Task {
    /// Does it; the answers go to standard output.
    pub(crate) fn run(&self) -> Result<()> {
        match self {
            Self::Cell { task, clock } => task.measure(clock),
            Self::RecoveryLoad(task) => recovery::load(task),
            Self::RecoveryOpen(task) => recovery::open(task),
            Self::RecoveryWrite(task) => recovery::write(task),
            Self::RecoveryReplay(task) => recovery::replay(task),
            Self::MemoryLoad(task) => memory::load(task),
            Self::MemoryReopen(task) => memory::reopen(task),
            Self::Checkpoint(task) => checkpoint::measure(task),
            Self::Splits(task) => splits::insert(task),
            Self::Jobs(task) => jobs::measure(task),
            Self::Overwrite(task) => amplification::overwrite(task),
            Self::Defragment(task) => defragment::measure(task),
            Self::ClusterRouter(config) => cluster::run_router(config),
            Self::ClusterServer(config) => cluster::run_server(config),
            Self::PlainServer(value_bytes) => service::run_plain(*value_bytes),
        }
    }
}
