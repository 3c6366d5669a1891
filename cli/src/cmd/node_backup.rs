//! `vmemkv node backup`: stores the copy that a server streams.
//!
//! Invariants: a copy is in DEST when it is complete and durable, and the one before it until then; a file
//! that the server names cannot leave DEST.

use std::path::PathBuf;

use clap::Args;
use vmemkv_engine::{BackupFolder, BackupPart, BackupState, Stored};
use vmemkv_proto::v1;

use super::backup_guard::BackupGuard;
use super::engine_backup::{open_folder_of, stopped, stored_json, stored_text};
use super::node_target::{NodeTarget, find};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::transfer::Progress;

/// Flags of `vmemkv node backup`.
#[derive(Args, Clone, Debug)]
#[command(allow_missing_positional = true)]
pub struct BackupArgs {
    /// Id or HOST:PORT of the node [default: the only one]
    #[arg(value_name = "NODE")]
    pub node: Option<String>,
    /// The folder of backups, made if it is missing
    #[arg(value_name = "DEST", required = true)]
    pub dest: PathBuf,
    /// Read at most this many bytes a second [default: as fast as readers and writers allow]
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    pub bytes_per_second: u64,
}

/// Runs the command.
pub(super) async fn run(args: &BackupArgs, context: &Context) -> Result {
    let mut node = find(context, args.node.as_deref()).await?;
    let mut folder = open_folder_of(node.node_id, &args.dest)?;
    let mut progress = Progress::start("backup", context.output, None);
    let guard = BackupGuard::of(&folder);
    let fetched =
        fetch(&mut node, &mut folder, guard, args.bytes_per_second, context, &mut progress).await;
    progress.finish();
    let hint = format!("the backup before it in {} is as it was", args.dest.display());
    let of_node = format!("node {} at {}", node.node_id, node.address);
    let (state, stored) =
        fetched.map_err(|failure| failure.while_doing(of_node).with_hint(hint))?;
    folder.remove_before(stored.copy).map_err(|error| stopped(&error, &args.dest))?;
    context.output.either(
        || stored_json(&state, &stored, &args.dest),
        || stored_text(&state, &stored, &args.dest),
    )
}

/// Stores a copy of a node behind those that are in the folder, which stay.
pub(super) async fn fetch(
    node: &mut NodeTarget,
    folder: &mut BackupFolder,
    mut guard: BackupGuard,
    bytes_per_second: u64,
    context: &Context,
    progress: &mut Progress,
) -> Result<(BackupState, Stored)> {
    let older = folder.older().map(|older| older.position()).unwrap_or_default();
    let request = v1::BackupRequest { bytes_per_second, older: older.into() };
    let mut parts = node.admin.backup(context.job(request)).await?.into_inner();
    let failed = |error: vmemkv_engine::Error| Failure::failed(error.message());
    let mut writer = folder.begin().map_err(failed)?;
    let mut done = false;
    while let Some(part) = parts.message().await? {
        done = part.done;
        if !done {
            let part = taken(&part);
            guard.see(&part).and_then(|()| writer.take(&part)).map_err(failed)?;
            let stored = writer.stored();
            progress.update(stored.new_bytes, stored.files);
        }
    }
    if !done {
        return Err(Failure::failed("the server has ended the backup before it was complete"));
    }
    let stored = writer.finish(false).map_err(failed)?;
    Ok((folder.state(stored.copy).map_err(failed)?, stored))
}

fn taken(part: &v1::BackupResponse) -> BackupPart<'_> {
    BackupPart {
        file: &part.file,
        offset: part.offset,
        data: &part.data,
        kept_bytes: part.kept_bytes,
        ends: part.file_done,
        file_bytes: part.file_bytes,
    }
}
