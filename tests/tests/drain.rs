//! A server leaves the cluster under load, with and without `kill -9`.
//!
//! Invariants under test: a drain ends with the node owning nothing, without an error for a client and
//! without a loss; whoever is killed meanwhile, it goes on by itself; a node that was removed stays away.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use vmemkv_proto::v1::GetClusterStatusResponse;
use vmemkv_tests::load::{Load, check_all, joined, partition};
use vmemkv_tests::{Pair, turn};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(180);

/// Cuts the key space in eight.
fn cut(pair: &Pair) -> Result<()> {
    for key in ["8", "4", "2", "6", "c", "a", "e"] {
        let shards = pair.command(&["shard", "list"])?;
        let shards = shards["shards"].as_array().context("no shards")?;
        let key_hex = hex(key);
        let holds = |shard: &&serde_json::Value| {
            let bound = |name: &str| shard[name].as_str().unwrap_or_default().to_owned();
            bound("start_hex") < key_hex
                && (bound("end_hex").is_empty() || key_hex < bound("end_hex"))
        };
        let shard = shards.iter().find(holds).context("no such shard")?;
        let shard_id = shard["shard_id"].to_string();
        let split = || pair.command(&["shard", "split", &shard_id, "--key", key]);
        let began = Instant::now();
        // It may just be on its way to another server.
        while let Err(error) = split() {
            let waits = error.to_string().contains("holds shard") && began.elapsed() < PATIENCE;
            ensure!(waits, "{error}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(())
}

fn hex(text: &str) -> String {
    text.bytes().map(|byte| format!("{byte:02x}")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drained_node_has_nothing_and_can_be_removed() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
    cut(&pair)?;
    let (client, load) = (pair.client().await?, Load::default());
    let writers = load.start(&client);
    let scanner = load.start_scanner(&client);
    let (first, second) = (pair.nodes[0].to_string(), pair.nodes[1].to_string());
    let refused = pair.command(&["node", "remove", &first]).unwrap_err().to_string();
    ensure!(refused.contains("drain it first"), "{refused}");

    let drained = pair.command(&["node", "drain", &first])?;
    // On a busy machine it may be silent for a moment.
    let state = drained["state"].as_str();
    ensure!(drained["shards"] == 0 && matches!(state, Some("draining" | "down")), "{drained}");
    let shards = partition(&client).await?;
    ensure!(shards.len() == 8 && shards.iter().all(|it| it.node_id == pair.nodes[1]), "{shards:?}");
    // Nobody could take what the other one has.
    let refused = pair.command(&["node", "drain", &second]).unwrap_err().to_string();
    ensure!(refused.contains("no other node is up"), "{refused}");

    // There and back.
    pair.command(&["node", "undrain", &first])?;
    pair.command(&["node", "drain", &second])?;
    load.killing.store(true, Ordering::SeqCst);
    joined(writers).await?;
    scanner.await??;
    let entries = check_all(&client, &load).await?;
    println!("{entries} entries");
    let removed = pair.command(&["node", "remove", &second])?;
    ensure!(removed["state"] == "removed", "{removed}");
    // It starts, and is not let in.
    pair.restart_server(1)?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let nodes = pair.command(&["node", "list"])?;
    let nodes = nodes["nodes"].as_array().context("no nodes")?;
    let gone = nodes.iter().find(|node| node["node_id"] == pair.nodes[1]).context("no node")?;
    ensure!(gone["state"] == "removed" && gone["shards"] == 0, "{gone}");
    check_all(&client, &load).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_survives_kill_9_of_any_process() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
    cut(&pair)?;
    let (client, load) = (pair.client().await?, Load::default());
    let writers = load.start_stubborn(&client);
    for (round, node_id) in [pair.nodes[0], pair.nodes[1], pair.nodes[0]].into_iter().enumerate() {
        pair.command(&["node", "drain", &node_id.to_string(), "--no-wait"])?;
        tokio::time::sleep(Duration::from_millis(150)).await;
        match round {
            0 => pair.restart_server(0)?,
            1 => pair.restart_server(0)?,
            _ => pair.restart_router()?,
        }
        let began = Instant::now();
        loop {
            // Whoever has just started may not answer yet.
            let left = partition(&client).await.map(|shards| {
                shards
                    .iter()
                    .filter(|shard| shard.node_id == node_id || shard.operation_id != 0)
                    .count()
            });
            if matches!(left, Ok(0)) {
                break;
            }
            ensure!(began.elapsed() < PATIENCE, "round {round}: {left:?} shards are left");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        println!("round {round}: drained in {:?}", began.elapsed());
        pair.command(&["node", "undrain", &node_id.to_string()])?;
    }
    load.killing.store(true, Ordering::SeqCst);
    joined(writers).await?;
    let entries = check_all(&client, &load).await?;
    println!("{entries} entries");
    Ok(())
}

#[test]
fn who_stops_waiting_is_told_what_goes_on() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
    let shard = pair.command(&["shard", "list"])?["shards"][0]["shard_id"].to_string();
    pair.command(&["put", "key", "value"])?;
    pair.servers[0].end()?;
    let node = pair.nodes[0].to_string();
    for order in [&["shard", "split", &shard, "--at", "m"][..], &["node", "drain", &node]] {
        let told = pair.command(&[order, &["--timeout", "3s"]].concat()).unwrap_err().to_string();
        ensure!(told.contains("TIMEOUT") && told.contains("goes on"), "{told}");
    }
    let told = pair.command(&["count", "--timeout", "15s"]).unwrap_err().to_string();
    ensure!(told.contains("waited_s") && told.contains("no heartbeat"), "{told}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_without_room_says_so_and_ends_once_there_is_some() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let small = [("VMEMKV_SERVER__ENGINE__CAPACITY_BYTES", "67108864")];
    let pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &small])?;
    let (client, node) = (pair.client().await?, pair.nodes[0].to_string());
    // Random, for the servers may compress.
    let mut value = vec![0_u8; 1 << 20];
    StdRng::seed_from_u64(1).fill(&mut value[..]);
    for number in 0..60 {
        client.put(format!("k{number:05}"), value.clone()).await?;
    }
    let began = Instant::now();
    let until = async |is_so: fn(GetClusterStatusResponse) -> bool| loop {
        let status = client.cluster_status().await?;
        ensure!(began.elapsed() < PATIENCE, "{status:?}");
        if is_so(status) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    until(|status| status.keys == 60).await?;
    pair.command(&["node", "drain", &node, "--no-wait"])?;
    until(|status| status.problems.concat().contains("does not get on")).await?;
    let told = pair.command(&["node", "drain", &node, "--timeout", "3s"]).unwrap_err().to_string();
    ensure!(told.contains("has room for"), "{told}");
    client.delete_range("k00001"..).await?;
    pair.command(&["node", "drain", &node, "--timeout", "2m"])?;
    until(|status| status.healthy).await
}

/// A node is lost with what it had: the rest of the keys is served all the time, its own begin empty, and
/// the lost one, found again, is not let in.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_node_can_be_given_up() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let lease = [("VMEMKV_ROUTER__LEASE_MS", "2000")];
    let mut pair = Pair::start(VMEMKV, folder.path(), &lease, [&[], &[]])?;
    cut(&pair)?;
    let (client, lost) = (pair.client().await?, pair.nodes[1].to_string());
    let shards = partition(&client).await?;
    let moved: Vec<_> = shards.iter().filter(|shard| shard.start >= "a").collect();
    for shard in &moved {
        pair.command(&["shard", "move", &shard.shard_id.to_string(), &lost])?;
    }
    for key in ["1", "5", "b", "f"] {
        client.put(key, "before").await?;
    }
    let force = ["node", "remove", &lost, "--force", "--accept-data-loss"];
    let refused = pair.command(&force).unwrap_err().to_string();
    ensure!(refused.contains("answers: drain it"), "{refused}");
    pair.servers[1].end()?;
    let began = Instant::now();
    loop {
        let refused = pair.command(&force[..4]).unwrap_err().to_string();
        if refused.contains("all that they hold would be lost") {
            break;
        }
        ensure!(began.elapsed() < PATIENCE, "{refused}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let shards = pair.command(&["shard", "list", "--node", &lost])?;
    ensure!(shards["shards"][0]["note"] == "its node is down", "{shards}");
    let removed = pair.command(&force)?;
    ensure!(removed["state"] == "removed" && removed["shards"] == 0, "{removed}");
    let began = Instant::now();
    while let Err(error) = client.put("b", "after").await {
        ensure!(began.elapsed() < PATIENCE, "{error}");
    }
    let shards = partition(&client).await?;
    ensure!(shards.len() == 8 && shards.iter().all(|it| it.node_id == pair.nodes[0]), "{shards:?}");
    let mut found = Vec::new();
    for key in ["1", "5", "b", "f"] {
        found
            .push(client.get(key).await?.map(|value| String::from_utf8_lossy(&value).into_owned()));
    }
    let before = Some("before".to_owned());
    ensure!(found == [before.clone(), before, Some("after".to_owned()), None], "{found:?}");
    // What it had is history.
    pair.restart_server(1)?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    ensure!(client.get("f").await?.is_none(), "a value is back from the dead");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_server_gets_its_part_by_itself() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let balance = [("VMEMKV_ROUTER__BALANCE", "true")];
    let pair = Pair::start(VMEMKV, folder.path(), &balance, [&[], &[]])?;
    let (client, load) = (pair.client().await?, Load::default());
    let writers = load.start(&client);
    cut(&pair)?;
    let began = Instant::now();
    loop {
        let shards = partition(&client).await?;
        let there = shards.iter().filter(|shard| shard.node_id == pair.nodes[1]).count();
        if (3..=5).contains(&there) {
            println!("{there} of {} shards after {:?}", shards.len(), began.elapsed());
            break;
        }
        ensure!(began.elapsed() < 2 * PATIENCE, "{there} of {} shards", shards.len());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    load.killing.store(true, Ordering::SeqCst);
    joined(writers).await?;
    check_all(&client, &load).await?;
    Ok(())
}
