//! `vmemkv backup restore`: writes the keys of a cluster's backup to an empty cluster.
//!
//! Each node's copy becomes a data directory beside the backup, whose keys are read in order and written through
//! the API: so the new cluster may have any size.
//!
//! Invariants: a cluster that has a key is left alone; the command succeeds if the cluster holds exactly the
//! keys and values of the backup, by their checksum; what expires has as long to live as it had; a value that was
//! damaged on its server is named, and keeps no other from being restored.

use std::path::{Path, PathBuf};

use clap::Args;
use futures::StreamExt as _;
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use vmemkv_client::{Client, Operation};
use vmemkv_engine::{ErrorKind, KeyRange};

use super::backup::node_folder;
use super::backup_map::{BackupMap, ShardCopy};
use super::backup_sum::{BackupSum, Seen};
use super::engine_backup::{open_closed, open_folder};
use crate::context::{Context, client_failure};
use crate::failure::{Failure, Result};
use crate::output::{Output, count_text};
use crate::transfer::{Progress, now_ms, put_options};

/// Entries that are read ahead.
const READ_AHEAD: usize = 1024;
/// Bytes that are read at once.
const PIECE_BYTES: usize = 1 << 20;

/// Flags of `vmemkv backup restore`.
#[derive(Args, Clone, Debug)]
pub struct RestoreArgs {
    /// The folder of the backup
    #[arg(value_name = "BACKUP")]
    pub backup: PathBuf,
    /// Where to unpack one node after the other; emptied afterwards [default: a folder in BACKUP]
    #[arg(long, value_name = "DIR")]
    pub work: Option<PathBuf>,
}

/// Runs the command.
pub(super) async fn run(args: &RestoreArgs, context: &Context) -> Result {
    let map = BackupMap::load(&args.backup)?.ok_or_else(|| {
        let message = format!("{} has no complete backup of a cluster", args.backup.display());
        Failure::failed(message).with_hint("a single node's is restored by `vmemkv engine restore`")
    })?;
    let client = context.client().await?;
    let mut first = client.scan(..).limit(1).stream();
    if first.next().await.transpose().map_err(client_failure)?.is_some() {
        return Err(Failure::failed("the cluster has keys: a backup is restored to an empty one"));
    }
    let mut progress = Progress::of_entries("restore", context.output);
    let (mut sum, mut damaged) = (BackupSum::default(), 0);
    for node in &map.nodes {
        let shards = map.shards.iter().filter(|shard| shard.node_id == node.node_id);
        let ranges: Option<Vec<KeyRange>> = shards.map(ShardCopy::range).collect();
        let ranges = ranges.ok_or_else(|| Failure::failed("the map of the backup is damaged"))?;
        if ranges.is_empty() {
            continue;
        }
        let name = format!("restoring-{}", node.node_id);
        let work = args.work.as_ref().unwrap_or(&args.backup).join(name);
        remove(&work)?;
        let folder = open_folder(&node_folder(&args.backup, node.node_id))?;
        let unpacked = folder.restore(node.copy, &work, &mut |_, _| ());
        unpacked.map_err(|error| Failure::failed(error.message()))?;
        // A server that is away for a while ends nothing.
        let patient = context.patient(&client);
        let written = write(&patient, &work, ranges, &mut sum, &mut progress, context.output).await;
        remove(&work)?;
        damaged += written.map_err(|failure| {
            failure.with_hint("begin again with an empty cluster: this one has a part of the keys")
        })?;
    }
    progress.finish();
    let found = super::checksum::sum_up(context, &client, ..).await?;
    let is_whole = sum.explains(found.checksum, found.count, now_ms())
        || sum.is_in(&look(&context.patient(&client)).await?, now_ms());
    let sum = sum.all();
    if !is_whole {
        let message = format!(
            "the cluster holds {} keys with checksum {:016x}, the backup {} with {:016x}",
            found.count, found.checksum, sum.count, sum.checksum
        );
        return Err(Failure::failed(message).with_hint("has somebody else written to it?"));
    }
    if damaged > 0 {
        let message = format!(
            "left out {} that a server had damaged; the other {} are restored",
            count_text(damaged, "value"),
            sum.count
        );
        return Err(Failure::failed(message).with_hint("write the keys that are named above again"));
    }
    let checksum = format!("{:016x}", sum.checksum);
    context.output.either(
        || json!({ "entries": sum.count, "bytes": sum.bytes, "checksum": checksum }),
        || format!("{} entries, checksum {checksum}, as in the backup", sum.count),
    )
}

/// Meets all that the cluster has.
async fn look(client: &Client) -> Result<Seen> {
    let mut seen = Seen::default();
    let mut entries = client.scan(..).stream();
    while let Some(entry) = entries.next().await.transpose().map_err(client_failure)? {
        seen.add(&entry.key, &entry.value, entry.expires.is_some());
    }
    Ok(seen)
}

/// Removes what an interrupted restore has left, or this one.
fn remove(work: &Path) -> Result {
    match std::fs::remove_dir_all(work) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(Failure::io(format!("remove {}", work.display()), &error))
        }
        _ => Ok(()),
    }
}

/// Writes these ranges of a closed data directory to the cluster; how many values were damaged.
async fn write(
    client: &Client,
    dir: &Path,
    ranges: Vec<KeyRange>,
    sum: &mut BackupSum,
    progress: &mut Progress,
    output: Output,
) -> Result<u64> {
    let (to, operations) = mpsc::channel(READ_AHEAD);
    let dir = dir.to_owned();
    let reader = tokio::task::spawn_blocking(move || read(&dir, &ranges, &to, output));
    let mut results = client.batch_put_stream(ReceiverStream::new(operations));
    let (mut entries, mut failed) = (0, None);
    while let Some(result) = results.next().await {
        failed = match result {
            Ok(written) if !written.applied => {
                let message =
                    "a key of the backup is there already: somebody else writes to the cluster";
                Some(Failure::failed(message))
            }
            Ok(_) => None,
            Err(error) => Some(client_failure(error)),
        };
        if failed.is_some() {
            break;
        }
        entries += 1;
        progress.update(0, sum.all().count + entries);
    }
    // Ends the reader, which has the directory open.
    drop(results);
    let read = reader.await.map_err(|error| Failure::failed(error.to_string()))?;
    if let Some(failure) = failed {
        return Err(failure);
    }
    let (read, damaged) = read?;
    sum.unite(read);
    Ok(damaged)
}

/// Hands on every entry of these ranges; their sum, and how many were damaged.
fn read(
    dir: &Path,
    ranges: &[KeyRange],
    to: &mpsc::Sender<Operation>,
    output: Output,
) -> Result<(BackupSum, u64)> {
    let engine = open_closed(dir)?;
    let (mut sum, mut damaged) = (BackupSum::default(), 0);
    let is_wanted = |key: &[u8]| ranges.iter().any(|range| range.contains(key));
    for shard in engine.shards() {
        let mut from = shard.range.start.clone();
        while shard.range.contains(&from) {
            // As a move reads it: with the times at which values expire.
            let chunk = engine.copy_chunk(shard.id, shard.epoch, &from, PIECE_BYTES);
            if let Err(error) = &chunk
                && let (ErrorKind::Corrupt, Some(key)) = (error.kind(), error.key())
            {
                if is_wanted(key) {
                    output.note(format!("damaged, left out: {}", key.escape_ascii()));
                    damaged += 1;
                }
                from = [key, &[0]].concat();
                continue;
            }
            let chunk = chunk.map_err(|error| Failure::failed(error.message()))?;
            let expiries = chunk.expiries.iter().copied().chain(std::iter::repeat(0));
            for ((key, value), expiry_ms) in chunk.entries.into_iter().zip(expiries) {
                if !is_wanted(&key) {
                    continue;
                }
                let Some(options) = put_options(expiry_ms, now_ms()) else { continue };
                sum.add(&key, &value, expiry_ms);
                let put = Operation::put_with(key, value, &options.if_absent());
                if to.blocking_send(put).is_err() {
                    // The writer has failed, and says why.
                    return Ok((sum, damaged));
                }
            }
            if chunk.done {
                break;
            }
            from = chunk.covered_to;
        }
    }
    Ok((sum, damaged))
}
