//! Moves of shards between two servers under load, with and without `kill -9`.
//!
//! Invariants under test: a client sees a move neither as an error nor as a gap or a duplicate; whatever
//! was acknowledged is there, wherever its shard is; the map is a partition of the key space whenever
//! it is asked for; a move that had begun ends after any restart. The same for merges that begin with a move.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use vmemkv_client::{Client, Operation};
use vmemkv_proto::v1;
use vmemkv_tests::load::{Load, check_all, joined, operations, partition};
use vmemkv_tests::{Pair, turn};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
/// How many moves, and how many kills.
const MOVES: usize = 12;
const KILLS: usize = 6;
const PATIENCE: Duration = Duration::from_secs(180);

fn seed() -> u64 {
    let given = std::env::var("MOVE_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = given.unwrap_or_else(|| rand::random::<u64>() & 0xffff_ffff);
    println!("MOVE_SEED={seed}");
    seed
}

/// A shard, and the node that does not have it.
fn choose(pair: &Pair, shards: &[v1::ShardStatus], random: &mut StdRng) -> (u64, u64) {
    let shard = &shards[random.random_range(0..shards.len())];
    let other = if shard.node_id == pair.nodes[0] { pair.nodes[1] } else { pair.nodes[0] };
    (shard.shard_id, other)
}

/// Cuts the key space in four.
fn cut(pair: &Pair) -> Result<()> {
    for key in ["8000", "4000", "c000"] {
        let shards = pair.command(&["shard", "list"])?;
        let last = shards["shards"].as_array().and_then(|shards| match key {
            "4000" => shards.first(),
            _ => shards.last(),
        });
        let shard_id = last.context("no shards")?["shard_id"].to_string();
        pair.command(&["shard", "split", &shard_id, "--key", key])?;
    }
    Ok(())
}

/// Merges neighbours that are on two servers until one shard is left.
async fn merge_all(pair: &Pair, client: &Client) -> Result<()> {
    loop {
        let shards = partition(client).await?;
        let [left, right, ..] = &*shards else { return Ok(()) };
        let [left_id, right_id] = [left, right].map(|shard| shard.shard_id.to_string());
        if left.node_id == right.node_id {
            let other = pair.nodes.iter().find(|node_id| **node_id != left.node_id);
            let other = other.context("one server")?.to_string();
            pair.command(&["shard", "move", &right_id, &other])?;
        }
        let began = Instant::now();
        let merged = pair.command(&["shard", "merge", &left_id, &right_id])?;
        println!("shards {left_id} and {right_id} in {:?}: {merged}", began.elapsed());
        ensure!(partition(client).await?.len() + 1 == shards.len(), "{merged}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_follow_moves_without_an_error() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut random = StdRng::seed_from_u64(seed());
    let pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
    cut(&pair)?;
    let (client, load) = (pair.client().await?, Load::default());
    let writers = load.start(&client);
    let scanner = load.start_scanner(&client);
    for _ in 0..MOVES {
        let (shard_id, node_id) = choose(&pair, &partition(&client).await?, &mut random);
        let began = Instant::now();
        let moved =
            pair.command(&["shard", "move", &shard_id.to_string(), &node_id.to_string()])?;
        ensure!(moved["phase"] == "done" && moved["target_node_id"] == node_id, "{moved}");
        println!("shard {shard_id} to node {node_id} in {:?}: {moved}", began.elapsed());
        let shards = partition(&client).await?;
        let shard = shards.iter().find(|shard| shard.shard_id == shard_id);
        ensure!(shard.context("the shard is gone")?.node_id == node_id, "{shards:?}");
        tokio::time::sleep(Duration::from_millis(random.random_range(0..200))).await;
    }
    merge_all(&pair, &client).await?;
    load.killing.store(true, Ordering::SeqCst);
    joined(writers).await?;
    let scans = scanner.await??;
    let entries = check_all(&client, &load).await?;
    println!("{entries} entries, {scans} rounds of scans");
    // What cannot be moved is said, with the exit status of a failure.
    let refused = pair.command(&["shard", "move", "1", "2"]).unwrap_err().to_string();
    ensure!(refused.contains("no shard 1"), "{refused}");
    Ok(())
}

/// Puts and deletes a key in turns, in one batch: only in that order does each delete find it.
async fn put_and_delete(client: &Client, key: &str) -> Result<()> {
    let pairs = (0..100).flat_map(|_| [Operation::put(key, "1"), Operation::delete(key)]);
    for (at, written) in client.batch_put(pairs).await.into_iter().enumerate() {
        ensure!(written?.existed == (at % 2 == 1), "operation {at} on {key} is out of order");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn m23_writes_of_a_key_keep_their_order_while_it_moves() -> Result<()> {
    order_is_kept("").await
}

/// At this rate a frame takes seconds, so that its shard leaves between two of its portions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_under_a_rate_keep_their_order_while_their_key_moves() -> Result<()> {
    let rate =
        |key| format!("[[server.limits.prefixes]]\nprefix = '{key}'\noperations_per_s = 50\n");
    order_is_kept(&(rate("routed") + &rate("proxied"))).await
}

async fn order_is_kept(server_config: &str) -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut random = StdRng::seed_from_u64(seed());
    std::fs::write(folder.path().join(Pair::SERVER_CONFIG), server_config)?;
    let pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
    let client = pair.client().await?;
    let proxied = Client::builder().address(pair.address()).through_proxy().connect().await?;
    let ended = Arc::new(AtomicBool::new(false));
    let writers = [(&client, "routed"), (&proxied, "proxied")].map(|(client, key)| {
        let (client, ended) = (client.with_deadline(PATIENCE), Arc::clone(&ended));
        tokio::spawn(async move {
            while !ended.load(Ordering::SeqCst) {
                put_and_delete(&client, key).await?;
                // Or the move would never catch up on a busy machine.
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            put_and_delete(&client, key).await
        })
    });
    for _ in 0..MOVES / 3 {
        let (shard_id, node_id) = choose(&pair, &partition(&client).await?, &mut random);
        pair.command(&["shard", "move", &shard_id.to_string(), &node_id.to_string()])?;
    }
    ended.store(true, Ordering::SeqCst);
    for writer in writers {
        writer.await??;
    }
    Ok(())
}

/// Waits until nothing runs, with servers and routers that may just have started.
async fn settled(client: &Client) -> Result<()> {
    let began = Instant::now();
    loop {
        let active = operations(client, true).await;
        match &active {
            Ok(active) if active.is_empty() => return partition(client).await.map(drop),
            _ => ensure!(began.elapsed() < PATIENCE, "operations do not end: {active:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn m02_m03_m05_moves_survive_kill_9_of_any_process() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut random = StdRng::seed_from_u64(seed());
    let mut pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
    cut(&pair)?;
    let (client, load) = (pair.client().await?, Load::default());
    let writers = load.start_stubborn(&client);
    let (mut ended, mut interrupted) = (0, 0);
    for round in 0..KILLS {
        let (shard_id, node_id) = choose(&pair, &partition(&client).await?, &mut random);
        let request = v1::MoveShardRequest { shard_id, node_id };
        let begun = client.admin().await?.move_shard(request).await?.into_inner();
        // At once every other time: it has begun, so it is met.
        let pause = if round % 2 == 0 { 0 } else { random.random_range(0..150) };
        tokio::time::sleep(Duration::from_millis(pause)).await;
        interrupted += operations(&client, true).await?.len();
        let target = usize::from(node_id == pair.nodes[1]);
        match round % 3 {
            0 => pair.restart_server(1 - target)?,
            1 => pair.restart_server(target)?,
            _ => pair.restart_router()?,
        }
        settled(&client).await?;
        let known = operations(&client, false).await?;
        let operation = known.iter().find(|known| known.operation_id == begun.operation_id);
        let operation = operation.context("the move is forgotten")?;
        println!("round {round}: {} at attempt {}", operation.phase, operation.attempt);
        let shards = partition(&client).await?;
        let shard = shards.iter().find(|shard| shard.shard_id == shard_id).context("no shard")?;
        let is_moved = operation.phase == "done";
        ensure!((shard.node_id == node_id) == is_moved, "{operation:?} {shard:?}");
        ended += usize::from(is_moved);
        if round == KILLS / 2 {
            check_all(&client, &load).await?;
        }
    }
    load.killing.store(true, Ordering::SeqCst);
    joined(writers).await?;
    let entries = check_all(&client, &load).await?;
    println!("{ended} moves of {KILLS}, {interrupted} met by a kill, {entries} entries");
    ensure!(ended > 0, "no move has ended well");
    Ok(())
}
