//! `vmemkv engine backup|restore`: copies of a closed data directory.
//!
//! Invariant: what is printed has happened, durably.

use std::path::Path;

use serde_json::{Value, json};
use vmemkv_engine::{
    BackupFolder, BackupOptions, BackupState, Engine, Options, Restored, Sharding, Stored,
};

use super::backup_guard::BackupGuard;
use super::engine::failure;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::bytes_text;
use crate::transfer::Progress;

/// Opens a closed data directory as it is: nothing is split, merged or moved in it.
pub(super) fn open_closed(dir: &Path) -> Result<Engine> {
    let options = Options {
        create: false,
        background: false,
        sharding: Sharding::Managed,
        ..Options::default()
    };
    Engine::open(dir, options).map_err(|error| failure(&error, dir))
}

/// Opens a folder of backups; makes it if it is missing.
pub(super) fn open_folder(dest: &Path) -> Result<BackupFolder> {
    BackupFolder::open(dest).map_err(|error| Failure::failed(error.message()))
}

/// The same for the next copy of a node, which will replace what is there: refuses that of another node.
pub(super) fn open_folder_of(node_id: u64, dest: &Path) -> Result<BackupFolder> {
    let folder = open_folder(dest)?;
    // A copy that cannot say whose it is cannot be restored either.
    match folder.copies().last().and_then(|copy| folder.state(*copy).ok()) {
        Some(BackupState { node_id: other, .. }) if other != node_id => {
            let dest = dest.display();
            Err(Failure::usage(format!(
                "{dest} has the backup of node {other}, not of node {node_id}"
            ))
            .with_hint("give each node a folder of its own; a server on a new drive is a new node"))
        }
        _ => Ok(folder),
    }
}

/// The newest copy in a folder that must have one.
pub(super) fn newest(folder: &BackupFolder, dest: &Path) -> Result<u64> {
    folder.copies().last().copied().ok_or_else(|| {
        Failure::failed(format!("{} has no complete backup", dest.display()))
            .with_hint("run the backup again, or name the folder that was its DEST")
    })
}

/// `vmemkv engine backup`.
pub(super) fn backup(dir: &Path, dest: &Path, context: &Context) -> Result {
    let engine = open_closed(dir)?;
    let mut folder = open_folder_of(engine.identity().node_id, dest)?;
    let mut progress = Progress::start("backup", context.output, None);
    let copied = (|| {
        let options = BackupOptions { older: folder.older(), bytes_per_second: 0 };
        let mut guard = BackupGuard::of(&folder);
        let mut writer = folder.begin()?;
        let state = engine.backup(&options, &mut |part| {
            guard.see(part)?;
            writer.take(part)?;
            let stored = writer.stored();
            progress.update(stored.new_bytes, stored.files);
            Ok(())
        })?;
        Ok((state, writer.finish(true)?))
    })();
    progress.finish();
    let (state, stored) = copied.map_err(|error: vmemkv_engine::Error| stopped(&error, dest))?;
    engine.close().map_err(|error| failure(&error, dir))?;
    context
        .output
        .either(|| stored_json(&state, &stored, dest), || stored_text(&state, &stored, dest))
}

/// `vmemkv engine restore`.
pub(super) fn restore(backup: &Path, dir: &Path, context: &Context) -> Result {
    if !backup.is_dir() {
        return Err(Failure::failed(format!("there is no folder {}", backup.display())));
    }
    let folder = open_folder(backup)?;
    let copy = newest(&folder, backup)?;
    let mut progress = Progress::start("restore", context.output, None);
    let restored = folder.restore(copy, dir, &mut |files, bytes| progress.update(bytes, files));
    progress.finish();
    let Restored { node_id, of, files, bytes } =
        restored.map_err(|error| Failure::failed(error.message()))?;
    context.output.either(
        || {
            json!({
                "dir": dir, "copy": copy, "node_id": node_id, "of_node_id": of.node_id,
                "lsn": of.lsn.0, "files": files, "bytes": bytes, "shards": shards_json(&of),
            })
        },
        || {
            format!(
                "{}: {files} files, {}, as of LSN {} of node {}; it is node {node_id} now",
                dir.display(),
                bytes_text(bytes),
                of.lsn,
                of.node_id
            )
        },
    )
}

/// Why a backup has not come to its end.
pub(super) fn stopped(error: &vmemkv_engine::Error, dest: &Path) -> Failure {
    let what = format!("the backup is not complete: {}", error.message());
    Failure::failed(what).with_hint(format!("the one before it in {} is as it was", dest.display()))
}

/// A copy for scripts.
pub(super) fn stored_json(state: &BackupState, stored: &Stored, dest: &Path) -> Value {
    json!({
        "node_id": state.node_id,
        "dest": dest,
        "copy": stored.copy,
        "files": stored.files,
        "new_bytes": stored.new_bytes,
        "kept_bytes": stored.kept_bytes,
        "checkpoint": state.checkpoint,
        "lsn": state.lsn.0,
        "shards": shards_json(state),
    })
}

/// A copy for people.
pub(super) fn stored_text(state: &BackupState, stored: &Stored, dest: &Path) -> String {
    format!(
        "node {} as of LSN {}: {} files in {}, {} copied, {} were there",
        state.node_id,
        state.lsn,
        stored.files,
        dest.display(),
        bytes_text(stored.new_bytes),
        bytes_text(stored.kept_bytes)
    )
}

fn shards_json(state: &BackupState) -> Value {
    let shard = |shard: &vmemkv_engine::BackupShard| {
        json!({
            "shard_id": shard.id.0,
            "epoch": shard.epoch,
            "revision": shard.revision.0,
            "start_hex": hex::encode(&shard.range.start),
            "end_hex": hex::encode(&shard.range.end),
        })
    };
    state.shards.iter().map(shard).collect()
}
