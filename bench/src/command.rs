//! The subcommands.
//!
//! Invariant: this process neither loads nor measures a cell; it starts others for both.

use std::path::Path;
use std::process::{Command as Process, Stdio};

use anyhow::{Context, Result, ensure};

use crate::args::{Arguments, Command, EngineArguments, PrepareArguments};
use crate::corpus::{self, Corpus, Scratch};
use crate::output::{self, CellResult};
use crate::subject::Subject;
use crate::task::Task;
use crate::workload::name;
use crate::{
    amplification, apexstore, checkpoint, cluster, compare, compression, defragment, jobs, matrix,
    memory, recovery, report, router_scale, runner, scaling, service, splits,
};

/// Runs a subcommand; false if it ran but found a fault.
pub(crate) fn run(arguments: Arguments) -> Result<bool> {
    match arguments.command {
        Command::Engine(engine) => measure(&engine),
        Command::Compare(arguments) => compare::run(&arguments),
        Command::Prepare(prepare) => {
            let PrepareArguments { scenario, flavour, records, store, aged, rested, .. } = prepare;
            let corpus = Corpus { scenario, flavour, records, store, aged, rested };
            match prepare.defragment {
                Some(copy) => corpus.defragment(&copy)?,
                None => corpus.load(&prepare.dir)?,
            }
            Ok(true)
        }
        Command::Scaling(arguments) => scaling::run(&arguments),
        Command::Splits(arguments) => splits::run(&arguments),
        Command::Jobs(arguments) => jobs::run(&arguments),
        Command::Recovery(arguments) => recovery::run(&arguments),
        Command::Memory(arguments) => memory::run(&arguments),
        Command::Checkpoint(arguments) => checkpoint::run(&arguments),
        Command::Amplification(arguments) => amplification::run(&arguments),
        Command::RouterScale(arguments) => router_scale::run(&arguments),
        Command::Cluster(arguments) => cluster::run(&arguments),
        Command::Service(arguments) => service::run(&arguments),
        Command::Isolation(arguments) => service::run_isolation(&arguments),
        Command::Defragment(arguments) => defragment::run(&arguments),
        Command::Compression(arguments) => compression::run(&arguments),
        Command::Matrix(arguments) => matrix::run(&arguments),
        Command::Report(arguments) => report::run(&arguments),
        Command::Apexstore(arguments) => apexstore::run(&arguments),
        Command::Measured { task, cgroup } => {
            runner::enter(cgroup.as_deref())?;
            let task: Task = serde_json::from_str(&task).context("read the task")?;
            task.run().map(|()| true)
        }
        Command::Clean { dir } => {
            let removed = corpus::clean(&dir)?;
            let what = if removed { "removed" } else { "nothing at" };
            eprintln!("{what} {}", dir.display());
            Ok(true)
        }
    }
}

fn measure(arguments: &EngineArguments) -> Result<bool> {
    let cell = arguments.cell.to_cell();
    let is_batched = arguments.batch > 1;
    ensure!(!is_batched || cell.workload.is_get(), "--batch is for workloads that get");
    let stores = arguments.store.stores();
    stores.iter().try_for_each(|store| store.check_built())?;
    let dir = corpus::open_directory(&arguments.cell.place.dir)?;
    let (scratch, limit) = (Scratch::new(&dir)?, arguments.cell.limit(&dir));
    let (mut fastest, mut is_sound) = (None::<CellResult>, true);
    for (number, &store) in stores.iter().enumerate() {
        let mut subject = Subject::new(cell, store, &dir, &scratch, number)?;
        subject.after(arguments.cell.after);
        subject.batch(arguments.batch);
        let (result, problems) = subject.measure(cell.seconds, limit.as_ref())?;
        for problem in &problems {
            eprintln!("vmemkv-bench: {}: {problem}", store.name());
        }
        is_sound &= problems.is_empty();
        if fastest.as_ref().is_none_or(|fastest| fastest.ops_per_s < result.ops_per_s) {
            fastest = Some(result);
        }
    }
    let fastest = fastest.context("no store was measured")?;
    output::write(&fastest, arguments.cell.place.json.as_deref())?;
    Ok(is_sound)
}

/// Loads the corpus, or defragments a copy of it, in a process of its own.
pub(crate) fn prepare(corpus: &Corpus, dir: &Path, defragment: Option<&Path>) -> Result<()> {
    let program = std::env::current_exe().context("find the path of this program")?;
    let mut process = Process::new(program);
    process
        .args(["prepare", "--scenario", &name(corpus.scenario)])
        .args(["--flavour", &name(corpus.flavour)])
        .args(["--records", &corpus.records.to_string()])
        .args(["--store", &corpus.store.name()])
        .arg("--dir")
        .arg(dir)
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    if corpus.aged {
        process.arg("--aged");
    }
    if corpus.rested {
        process.arg("--rested");
    }
    if let Some(copy) = defragment {
        process.arg("--defragment").arg(copy);
    }
    let status = process.status().context("start the load in a process of its own")?;
    runner::note_interrupt(status);
    ensure!(status.success(), "the corpus could not be prepared ({status})");
    Ok(())
}
