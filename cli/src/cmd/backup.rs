//! `vmemkv backup`: copies of a whole cluster.
//!
//! DEST has a folder of backups for each node, and a file that says which copy of which node has which keys.
//! A copy of a shard is of one revision; copies of two shards are of two moments.
//!
//! Invariants: the file is replaced once all that it names is there, and what the one before it names stays
//! until then; a shard that moves meanwhile is in one copy at least, or the nodes are copied again; a backup of
//! keys that the cluster has lost since is replaced only on request.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;
use vmemkv_engine::BackupState;
use vmemkv_proto::v1;

use super::backup_guard::BackupGuard;
use super::backup_map::{BackupMap, NodeCopy};
use super::engine_backup::open_folder;
use super::{backup_restore, node_backup, node_target};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::{bytes_text, count_text};
use crate::transfer::Progress;

const EXAMPLES: &str = "\
Each shard is copied as of one moment, different shards as of different ones. Again into the same DEST, only
what is new is copied. A backup can be restored to a cluster with more or fewer servers.
After a server was given up with its keys, DEST may have their last copy: it is not replaced
unless you say so.

Examples:
  vmemkv backup create /mnt/backup
  vmemkv backup restore /mnt/backup --addr new-router:7400";

/// Times that the nodes are copied when shards move meanwhile.
const MOST_ROUNDS: usize = 5;

/// Flags of `vmemkv backup`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct BackupArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: BackupCommand,
}

/// The commands on backups of a cluster.
#[derive(Subcommand, Clone, Debug)]
pub enum BackupCommand {
    /// Copy all nodes, one after the other, while they are in use
    Create(CreateArgs),
    /// Write all keys of a backup to a cluster that has none
    Restore(backup_restore::RestoreArgs),
}

/// Flags of `vmemkv backup create`.
#[derive(Args, Clone, Debug)]
pub struct CreateArgs {
    /// The folder, made if it is missing
    #[arg(value_name = "DEST")]
    pub dest: PathBuf,
    /// Read at most this many bytes a second of a node [default: as fast as its readers and writers allow]
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    pub bytes_per_second: u64,
    /// Replace the backup in DEST although it has keys of a server that was given up or set back since
    #[arg(long)]
    pub accept_data_loss: bool,
}

/// Runs the command.
pub async fn run(args: &BackupArgs, context: &Context) -> Result {
    match &args.command {
        BackupCommand::Create(args) => create(args, context).await,
        BackupCommand::Restore(args) => backup_restore::run(args, context).await,
    }
}

/// The folder of a node's copies.
pub(super) fn node_folder(dest: &Path, node_id: u64) -> PathBuf {
    dest.join(format!("node-{node_id}"))
}

/// The nodes of which something is in the folder. Refuses one that holds anything else.
fn nodes_in(dest: &Path) -> Result<Vec<u64>> {
    let failed = |error: &std::io::Error| Failure::io(format!("list {}", dest.display()), error);
    let mut nodes = Vec::new();
    let entries = match std::fs::read_dir(dest) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(nodes),
        entries => entries.map_err(|error| failed(&error))?,
    };
    for entry in entries {
        let name =
            entry.map_err(|error| failed(&error))?.file_name().to_string_lossy().into_owned();
        match name.strip_prefix("node-").map(str::parse) {
            Some(Ok(node_id)) => nodes.push(node_id),
            _ if BackupMap::has_file(&name) || name.starts_with("restoring-") => {}
            _ => {
                let message =
                    format!("{} holds \"{name}\" and is no backup of a cluster", dest.display());
                return Err(Failure::usage(message).with_hint("give an empty folder, or a new one"));
            }
        }
    }
    Ok(nodes)
}

fn removed(nodes: &[v1::Node]) -> BTreeSet<u64> {
    nodes
        .iter()
        .filter(|node| node.state() == v1::NodeState::Removed)
        .map(|node| node.node_id)
        .collect()
}

async fn create(args: &CreateArgs, context: &Context) -> Result {
    let dest = &args.dest;
    let there = nodes_in(dest)?;
    let before = BackupMap::load(dest)?;
    let known = before.as_ref().map(|map| map.cluster_id);
    let (mut new_bytes, mut kept_bytes) = (0, 0);
    let mut progress = Progress::start("backup", context.output, None);
    for _ in 0..MOST_ROUNDS {
        // Each round anew: a server may have come.
        let mut copies: Vec<(NodeCopy, BackupState)> = Vec::new();
        let nodes = node_target::list(context).await?;
        if nodes.is_empty() {
            return Err(Failure::failed(
                "no server has registered yet: there is nothing to back up",
            )
            .with_hint("if servers run, their logs say why they are not let in"));
        }
        for node in &nodes {
            // One that has nothing may be gone.
            let is_gone = matches!(node.state(), v1::NodeState::Removed)
                || (node.shards == 0 && !matches!(node.state(), v1::NodeState::Up));
            if is_gone {
                continue;
            }
            let node_id = node.node_id;
            let fetched = async {
                let mut target = node_target::reach(context, node).await?;
                let mut folder = open_folder(&node_folder(dest, node_id))?;
                let guard = if args.accept_data_loss {
                    BackupGuard::default()
                } else {
                    BackupGuard::of(&folder)
                };
                let limit = args.bytes_per_second;
                node_backup::fetch(&mut target, &mut folder, guard, limit, context, &mut progress)
                    .await
            };
            let (state, stored) = fetched.await.map_err(|failure| {
                let hint = format!("the backup before it in {} is as it was", dest.display());
                failure.while_doing(format!("node {node_id} at {}", node.address)).with_hint(hint)
            })?;
            if known.is_some_and(|known| known != state.cluster_id) {
                let message = format!("{} is a backup of another cluster", dest.display());
                return Err(Failure::usage(message).with_hint("give an empty folder"));
            }
            new_bytes += stored.new_bytes;
            kept_bytes += stored.kept_bytes;
            copies.push((NodeCopy { node_id, copy: stored.copy }, state));
        }
        let Some(mut map) = BackupMap::of(&copies) else { continue };
        // Only of those that had gone before the copies were made do they surely show the loss.
        map.removed_nodes = removed(&nodes);
        if let Some(before) = before.as_ref().filter(|_| !args.accept_data_loss)
            && before.has_keys_lost_in(&map, &removed(&node_target::list(context).await?))
        {
            let message = format!(
                "{} is not replaced: it may be the last copy of keys that were lost with a server",
                dest.display()
            );
            let hint = "put them back (docs/operations.md, Copies), then back up once with --accept-data-loss; \
                        until then use another folder";
            return Err(Failure::failed(message).with_hint(hint));
        }
        map.store(dest)?;
        for NodeCopy { node_id, copy } in &map.nodes {
            let removed = open_folder(&node_folder(dest, *node_id))?.remove_before(*copy);
            removed.map_err(|error| Failure::failed(error.message()))?;
        }
        // Of nodes that have left the cluster; nobody else's.
        let names = |map: &BackupMap, node_id| map.nodes.iter().any(|node| node.node_id == node_id);
        let was_ours = |node_id| before.as_ref().is_some_and(|before| names(before, node_id));
        let has_left = |node_id: &&u64| was_ours(**node_id) && !names(&map, **node_id);
        for node_id in there.iter().filter(has_left) {
            let folder = node_folder(dest, *node_id);
            std::fs::remove_dir_all(&folder)
                .map_err(|error| Failure::io(format!("remove {}", folder.display()), &error))?;
        }
        progress.finish();
        let (nodes, shards) =
            (count_text(map.nodes.len(), "node"), count_text(map.shards.len(), "shard"));
        return context.output.either(
            || {
                json!({
                    "dest": dest, "cluster_id": map.cluster_id, "nodes": map.nodes,
                    "shards": map.shards, "new_bytes": new_bytes, "kept_bytes": kept_bytes,
                })
            },
            || {
                let (new, kept) = (bytes_text(new_bytes), bytes_text(kept_bytes));
                let dest = dest.display();
                format!("{nodes} with {shards} in {dest}: {new} copied, {kept} were there")
            },
        );
    }
    let message = "shards moved or were being made during each attempt, and some were in no copy";
    Err(Failure::failed(message)
        .with_hint("try again when `vmemkv status` finds nothing wrong and no operation runs"))
}
