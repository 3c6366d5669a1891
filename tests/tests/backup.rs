//! Backups of clusters of processes: under load, on top of each other, interrupted by `kill -9`.
//!
//! Invariants under test: a copy has all that was acknowledged before it began, and nothing that never was; one
//! that was interrupted leaves the one before; a cluster of another size is filled from it.

use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::TryStreamExt as _;
use serde_json::Value;
use vmemkv_tests::load::{Load, joined, partition, value};
use vmemkv_tests::{Pair, Process, turn, vmemkv};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(180);
/// A key that expires.
const SOON: &str = "~soon";

/// Waits for something that will be so.
async fn eventually(what: &str, mut is_so: impl FnMut() -> Result<bool>) -> Result<()> {
    let began = Instant::now();
    while !is_so()? {
        ensure!(began.elapsed() < PATIENCE, "{what}: not yet");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Starts one more server of the cluster; its node id.
async fn another_server(pair: &Pair, data: &Path) -> Result<(Process, u64)> {
    let server = Process::server(VMEMKV, data, pair.address(), &[])?;
    let node_id = server.ready(PATIENCE)?["node_id"].as_u64().context("a node")?;
    eventually("a third server", || {
        let nodes = pair.command(&["node", "list"])?;
        let nodes = nodes["nodes"].as_array().context("nodes")?;
        Ok(nodes.iter().any(|node| node["node_id"] == node_id && node["state"] == "up"))
    })
    .await?;
    Ok((server, node_id))
}

/// Fills a new cluster of two servers from a backup.
fn restored(folder: &Path, backup: &str) -> Result<(Pair, Value)> {
    std::fs::create_dir_all(folder)?;
    let pair = Pair::start(VMEMKV, folder, &[], [&[], &[]])?;
    let done = pair.command(&["backup", "restore", backup])?;
    let found = pair.command(&["checksum"])?;
    ensure!(found["checksum"] == done["checksum"] && found["count"] == done["entries"], "{done}");
    Ok((pair, found))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_servers_under_load_become_two() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let old = folder.path().join("old");
    std::fs::create_dir(&old)?;
    let pair = Pair::start(VMEMKV, &old, &[], [&[], &[]])?;
    let (third, third_id) = another_server(&pair, &old.join("server-2")).await?;
    let client = pair.client().await?;
    for key in ["5", "a"] {
        let last = partition(&client).await?.pop().context("no shards")?;
        pair.command(&["shard", "split", &last.shard_id.to_string(), "--key", key])?;
    }
    let shards = partition(&client).await?;
    for (shard, node_id) in shards.iter().zip([pair.nodes[0], pair.nodes[1], third_id]) {
        if shard.node_id != node_id {
            pair.command(&["shard", "move", &shard.shard_id.to_string(), &node_id.to_string()])?;
        }
    }
    let load = Load::default();
    let writers = load.start(&client);
    let backup = folder.path().join("backup");
    let backup = backup.to_str().context("a path")?;
    eventually("some keys", || Ok(load.keys().len() > 1000)).await?;
    pair.command(&["put", SOON, &value(SOON), "--ttl", "8s"])?;
    let first = pair.command(&["backup", "create", backup])?;
    ensure!(
        first["kept_bytes"] == 0 && first["nodes"].as_array().map(Vec::len) == Some(3),
        "{first}"
    );

    // On top of it, while a shard goes from one server to the other.
    pair.command(&["node", "checkpoint", &third_id.to_string()])?;
    let before = load.keys();
    let moving = shards[1].shard_id.to_string();
    let create = create(&pair, backup, &[])?;
    for node_id in [third_id, pair.nodes[1]] {
        pair.command(&["shard", "move", &moving, &node_id.to_string()])?;
    }
    let second = create.ready(PATIENCE)?;
    ensure!(second["kept_bytes"].as_u64() > Some(0), "{second}");
    let by_then = load.keys().len();
    load.killing.store(true, Ordering::SeqCst);
    joined(writers).await?;
    drop((client, third, pair));
    std::fs::remove_dir_all(&old)?;

    let (pair, _) = restored(&folder.path().join("new"), backup)?;
    let client = pair.client().await?;
    let entries: Vec<vmemkv_client::Entry> = client.scan(..).stream().try_collect().await?;
    let mut found = std::collections::HashSet::new();
    for entry in &entries {
        let key = std::str::from_utf8(&entry.key)?;
        ensure!(entry.value == value(key).as_bytes(), "{key} was never so");
        found.insert(key);
    }
    let lost = before.iter().find(|key| !found.contains(key.as_str()));
    ensure!(lost.is_none(), "{lost:?} was acknowledged before the backup");
    println!("{} keys before it, {} in it, {by_then} after it", before.len(), entries.len());
    let began = Instant::now();
    while client.get(SOON).await?.is_some() {
        ensure!(began.elapsed() < PATIENCE, "a key has lost its time to live");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Starts a backup.
fn create(pair: &Pair, backup: &str, more: &[&str]) -> Result<Process> {
    let mut command = vmemkv(VMEMKV);
    command.args(["--addr", pair.address(), "--json", "backup", "create", backup]).args(more);
    Process::spawn(command)
}

/// Starts a slow backup and returns once it stores something new.
async fn slow_backup(pair: &Pair, backup: &str) -> Result<Process> {
    let parts = || -> Result<Vec<String>> {
        let mut names = Vec::new();
        for node in std::fs::read_dir(backup)? {
            let parts = node?.path().join("parts");
            let parts = parts.is_dir().then(|| std::fs::read_dir(parts)).transpose()?;
            for part in parts.into_iter().flatten() {
                // The next backup uses the names of an interrupted one again.
                let part = part?;
                if let Ok(made) = part.metadata().and_then(|metadata| metadata.created()) {
                    names.push(format!("{} {made:?}", part.path().display()));
                }
            }
        }
        Ok(names)
    };
    let before = parts()?;
    let begin = || create(pair, backup, &["--bytes-per-second", "100000"]);
    let mut process = begin()?;
    eventually("a part of the backup", || {
        // The server may not have noticed yet that nobody wants the one before.
        if !process.runs()? {
            process = begin()?;
        }
        Ok(parts()?.iter().any(|part| !before.contains(part)))
    })
    .await?;
    Ok(process)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_9_of_either_side_leaves_the_backup_before() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let old = folder.path().join("old");
    std::fs::create_dir(&old)?;
    let mut pair = Pair::start(VMEMKV, &old, &[], [&[], &[]])?;
    let (client, load) = (pair.client().await?, Load::default());
    let write = async |keys: usize| -> Result<Value> {
        let writers = load.start(&client);
        let more = load.keys().len() + keys;
        eventually("more keys", || Ok(load.keys().len() > more)).await?;
        load.killing.store(true, Ordering::SeqCst);
        joined(writers).await?;
        pair.command(&["checksum"])
    };
    let backup = folder.path().join("backup");
    let backup = backup.to_str().context("a path")?;
    let first = write(500).await?;
    pair.command(&["backup", "create", backup])?;
    let second = write(1500).await?;
    ensure!(first["checksum"] != second["checksum"]);

    slow_backup(&pair, backup).await?.kill()?;
    let mut interrupted = slow_backup(&pair, backup).await?;
    pair.restart_server(0)?;
    ensure!(!interrupted.ended(PATIENCE)?, "a backup without its server is no success");
    let (after_kills, found) = restored(&folder.path().join("first"), backup)?;
    ensure!(found["checksum"] == first["checksum"], "{found} {first}");
    drop(after_kills);

    let done = pair.command(&["backup", "create", backup])?;
    ensure!(done["kept_bytes"].as_u64() > Some(0), "{done}");
    let (new, found) = restored(&folder.path().join("second"), backup)?;
    ensure!(found["checksum"] == second["checksum"], "{found} {second}");
    let refused = new.command(&["backup", "restore", backup]).unwrap_err().to_string();
    ensure!(refused.contains("has keys"), "{refused}");
    Ok(())
}

/// One server is lost with its router, and comes back from its own backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_comes_back_as_another_one() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
    let (client, load) = (pair.client().await?, Load::default());
    let writers = load.start(&client);
    eventually("some keys", || Ok(load.keys().len() > 300)).await?;
    load.killing.store(true, Ordering::SeqCst);
    joined(writers).await?;
    let before = pair.command(&["checksum"])?;
    let path = |name: &str| folder.path().join(name).display().to_string();
    let (backup, data, file) = (path("backup"), path("restored"), path("cluster.json"));
    pair.command(&["node", "backup", &pair.nodes[0].to_string(), &backup])?;
    let restored = pair.command(&["engine", "restore", &backup, &data])?;
    ensure!(
        restored["node_id"] != pair.nodes[0] && restored["of_node_id"] == pair.nodes[0],
        "{restored}"
    );

    // The cluster that it was of does not take it for the old one, nor for a new one.
    let server = Process::server(VMEMKV, Path::new(&data), pair.address(), &[])?;
    let ready = server.ready(PATIENCE)?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let nodes = pair.command(&["node", "list"])?;
    ensure!(nodes["nodes"].as_array().map(Vec::len) == Some(2), "{nodes}");

    pair.servers.iter_mut().try_for_each(Process::end)?;
    let address = ready["server"].as_str().context("an address")?;
    pair.router.end()?;
    pair.command(&["router", "recover", "--servers", address, "--out", &file])?;
    pair.replace_router(&[("VMEMKV_ROUTER__RECOVERED", &file)])?;
    let began = Instant::now();
    let after = loop {
        match pair.command(&["checksum"]) {
            Ok(after) => break after,
            Err(error) => ensure!(began.elapsed() < PATIENCE, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    ensure!(after["checksum"] == before["checksum"], "{after} {before}");
    Ok(())
}

/// A server comes back at its address with a new drive, while backups go on by their schedule.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_copy_of_lost_keys_is_not_replaced() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let lease = [("VMEMKV_ROUTER__LEASE_MS", "2000")];
    let mut pair = Pair::start(VMEMKV, folder.path(), &lease, [&[], &[]])?;
    let path = |name: &str| folder.path().join(name).display().to_string();
    let (of_cluster, of_node, lost) = (path("cluster"), path("node"), pair.nodes[0].to_string());
    let address = partition(&pair.client().await?).await?.remove(0).address;
    pair.command(&["put", "key", "value"])?;
    let create = ["backup", "create", &of_cluster];
    pair.command(&create)?;
    pair.command(&["node", "backup", &address, &of_node])?;

    pair.servers[0].end()?;
    let at = ["server", "--json", "--listen", &address, "--http-listen", "127.0.0.1:0"];
    let rest = ["--routers", pair.address(), "--data", &path("new-drive")];
    let mut server = Process::start(VMEMKV, &[&at[..], &rest].concat(), &[])?;
    server.ready(PATIENCE)?;
    let refuses = |command: &[&str], why: &str| {
        let told = pair.command(command).err().with_context(|| format!("{command:?} is done"))?;
        ensure!(told.to_string().contains(why), "{told}");
        Ok(())
    };
    eventually("three nodes", || Ok(pair.command(&["node", "list"])?["nodes"][2].is_object()))
        .await?;
    refuses(&["node", "backup", &address, &of_node], "say which by its id")?;
    refuses(&["node", "verify", &lost], "now, not node")?;
    refuses(&create, "now, not node")?;

    let give_up = ["node", "remove", &lost, "--force", "--accept-data-loss"];
    eventually("it is given up", || Ok(pair.command(&give_up).is_ok())).await?;
    eventually("its range begins empty", || Ok(pair.command(&["count"]).is_ok())).await?;
    refuses(&["node", "backup", &address, &of_node], "has the backup of node")?;
    refuses(&create, "were lost with a server")?;
    ensure!(restored(&folder.path().join("beside"), &of_cluster)?.1["count"] == 1);
    pair.command(&["backup", "create", &of_cluster, "--accept-data-loss"])?;
    pair.command(&create)?;
    server.end()?;
    refuses(&["engine", "backup", &path("new-drive"), &of_node], "has the backup of node")
}

/// A server comes back with a snapshot of its volume, while backups go on by their schedule.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_was_set_back_does_not_replace_its_newer_backups() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
    let [of_cluster, of_node, data, snapshot] = ["cluster", "node", "server-0", "snapshot"]
        .map(|name| folder.path().join(name).display().to_string());
    let address = partition(&pair.client().await?).await?.remove(0).address;
    pair.command(&["put", "before", "value"])?;
    pair.servers[0].end()?;
    ensure!(Command::new("cp").args(["-R", &data, &snapshot]).status()?.success());
    let start = |data: &str| {
        let at = ["server", "--json", "--listen", &address, "--http-listen", "127.0.0.1:0"];
        let rest = ["--routers", pair.address(), "--data", data];
        Process::start(VMEMKV, &[&at[..], &rest].concat(), &[])
    };
    let mut server = start(&data)?;
    eventually("it serves", || Ok(pair.command(&["put", "behind", "value"]).is_ok())).await?;
    let (create, node) =
        (["backup", "create", &of_cluster], ["node", "backup", &address, &of_node]);
    pair.command(&create)?;
    pair.command(&node)?;
    server.end()?;

    let is_refused = |command: &[&str]| {
        let told = pair.command(command).err().with_context(|| format!("{command:?} is done"))?;
        anyhow::Ok(told.to_string().contains("is older than its last backup"))
    };
    ensure!(is_refused(&["engine", "backup", &snapshot, &of_node])?);
    let _server = start(&snapshot)?;
    eventually("it answers", || is_refused(&create)).await?;
    ensure!(is_refused(&create)? && is_refused(&node)?);
    ensure!(restored(&folder.path().join("beside"), &of_cluster)?.1["count"] == 2);
    pair.command(&["backup", "create", &of_cluster, "--accept-data-loss"])?;
    pair.command(&create).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_that_was_damaged_on_its_server_keeps_no_other_from_being_restored() -> Result<()> {
    let _turn = turn();
    let (old, new) = (vmemkv_tests::folder()?, vmemkv_tests::folder()?);
    // The fixture takes the compressions in turn, and the value is to be found by its bytes.
    let plain = [("VMEMKV_SERVER__ENGINE__COMPRESSION", "none")];
    let pair = Pair::start(VMEMKV, old.path(), &[], [&plain, &[]])?;
    for key in ["first", "rotten", "third"] {
        pair.command(&["put", key, &key.repeat(20)])?;
    }
    pair.command(&["node", "checkpoint", &pair.nodes[0].to_string()])?;
    let path = old.path().join("server-0/t2/0.t2");
    let at = std::fs::read(&path)?.windows(18).position(|bytes| bytes == b"rottenrottenrotten");
    let file = std::fs::File::options().write(true).open(path)?;
    file.write_all_at(b"?", at.context("no value")? as u64 + 30)?;
    let backup = old.path().join("backup");
    let backup = backup.to_str().context("a path")?;
    pair.command(&["backup", "create", backup])?;

    let pair = Pair::start(VMEMKV, new.path(), &[], [&[], &[]])?;
    let said = pair.command(&["backup", "restore", backup]).unwrap_err().to_string();
    ensure!(said.contains("rotten") && said.contains("the other 2 are restored"), "{said}");
    ensure!(pair.command(&["checksum"])?["count"] == 2);
    Ok(())
}
