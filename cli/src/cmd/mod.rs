//! The commands, one verb per file: its flags, and what it does.
//!
//! Invariant: `--timeout` bounds a command as a whole, processes excepted.

mod at_work;
mod auth;
pub mod backup;
mod backup_guard;
mod backup_map;
mod backup_restore;
mod backup_sum;
pub mod cert;
pub mod checksum;
pub mod completions;
pub mod config;
pub mod count;
pub mod delete;
pub mod dev;
pub mod engine;
mod engine_backup;
mod engine_repair;
pub mod export;
pub mod get;
pub mod import;
mod import_source;
pub mod increment;
pub mod man;
pub mod node;
mod node_backup;
mod node_drain;
mod node_jobs;
mod node_remove;
mod node_stats;
mod node_target;
pub mod operation;
mod operation_wait;
pub mod put;
pub mod router;
mod router_recover;
pub mod scan;
pub mod server;
pub mod shard;
pub mod status;
pub mod token;
pub mod watch;

use crate::args::Command;
use crate::config::{FlagSettings, Loaded, LogConfig};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::{logging, traces};

/// Runs a command to its end.
pub async fn run(command: Command, context: &Context) -> Result {
    if let Command::Dev(args) = &command {
        return dev::run(args, context).await;
    }
    if let Command::Server(args) = &command {
        return server::run(args, context).await;
    }
    if let Command::Router(args) = &command
        && args.command.is_none()
    {
        return router::run(args, context).await;
    }
    let level = context.globals.log_filter().unwrap_or_else(|| "warn".to_owned());
    logging::start(&LogConfig { level, ..LogConfig::default() })?;
    let mut flags = FlagSettings::default();
    flags.set_if("--traces", "traces.endpoint", context.globals.traces.clone());
    traces::start(&Loaded::traces_of_command(flags)?, "vmemkv-cli", None)?;
    let work = traces::command(&context.globals.command, run_client(&command, context));
    // For a watch the end of its time is no failure.
    let timeout = context.globals.timeout.filter(|_| !matches!(command, Command::Watch(_)));
    let Some(timeout) = timeout else { return work.await };
    tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| {
        let message = format!("not done within --timeout ({} ms)", timeout.as_millis());
        let hint = match &command {
            Command::Import(args) if args.file.is_file() => {
                "a part may be stored; go on with --resume and a longer --timeout"
            }
            Command::Put(_) | Command::Delete(_) | Command::Increment(_) | Command::Import(_) => {
                "what was stored is unknown, so read it back; or raise --timeout"
            }
            _ => {
                "the service may be busy, stopped or held to a rate; raise --timeout to wait longer"
            }
        };
        Err(context
            .said_at_timeout()
            .unwrap_or_else(|| Failure::timed_out(message).with_hint(hint)))
    })
}

async fn run_client(command: &Command, context: &Context) -> Result {
    match command {
        // These have their own way in: see above.
        Command::Dev(_) | Command::Server(_) => Ok(()),
        Command::Router(args) => router::run_list(args, context).await,
        Command::Get(args) => get::run(args, context).await,
        Command::Put(args) => put::run(args, context).await,
        Command::Delete(args) => delete::run(args, context).await,
        Command::Increment(args) => increment::run(args, context).await,
        Command::Scan(args) => scan::run(args, context).await,
        Command::Count(args) => count::run(args, context).await,
        Command::Checksum(args) => checksum::run(args, context).await,
        Command::Watch(args) => watch::run(args, context).await,
        Command::Import(args) => import::run(args, context).await,
        Command::Export(args) => export::run(args, context).await,
        Command::Status(args) => status::run(args, context).await,
        Command::Config(args) => config::run(args, context),
        Command::Node(args) => node::run(args, context).await,
        Command::Shard(args) => shard::run(args, context).await,
        Command::Operation(args) => operation::run(args, context).await,
        Command::Engine(args) => engine::run(args, context),
        Command::Backup(args) => backup::run(args, context).await,
        Command::Cert(args) => cert::run(args, context),
        Command::Token(args) => token::run(args, context),
        Command::Completions(args) => completions::run(args, context),
        Command::Man(args) => man::run(args, context),
    }
}
