//! A server is killed or stopped, and started again: what is lost meanwhile, and for how long.
//!
//! Invariants under test: the shards of the other server are served without a failed request all the
//! while; its own ones are served again soon after its start, with all that was acknowledged. One that is stopped
//! fails no write, not even one without a request id.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use vmemkv_client::Client;
use vmemkv_proto::v1::PutRequest;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_tests::{Pair, turn};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
/// Keys of each server, with values of 1 KiB: what a start has to replay.
const KEYS: usize = 10_000;
/// Tasks that put them.
const TASKS: usize = 64;
/// From the start of the process to an answer for one of its keys.
const MOST_TIME: Duration = Duration::from_secs(5);
/// How long a call, or the end of a process, may take on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// How often a server is stopped under writes.
const STOPS: usize = 20;

/// Does something for each number of a key, by many tasks.
async fn for_each<Done>(work: impl Fn(usize) -> Done + Clone + Send + Sync + 'static) -> Result<()>
where
    Done: Future<Output = Result<()>> + Send + 'static,
{
    let tasks = (0..TASKS).map(|task| {
        let work = work.clone();
        tokio::spawn(async move {
            for number in (task..KEYS).step_by(TASKS) {
                work(number).await?;
            }
            anyhow::Ok(())
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await??;
    }
    Ok(())
}

async fn fill(client: Client, number: usize) -> Result<()> {
    for side in ["a", "z"] {
        client.put(format!("{side}/{number:06}"), vec![number as u8; 1024]).await?;
    }
    Ok(())
}

async fn check(client: Client, number: usize) -> Result<()> {
    let value = client.get(format!("z/{number:06}")).await?;
    ensure!(value.is_some_and(|value| value[..] == [number as u8; 1024]), "key {number}");
    Ok(())
}

/// Reads the keys of one side in turn until it is told to stop; how many, and the longest wait.
async fn read(client: Client, side: &str, stop: Arc<AtomicBool>) -> Result<(u64, Duration)> {
    let (mut reads, mut longest) = (0, Duration::ZERO);
    while !stop.load(Ordering::Relaxed) {
        let key = format!("{side}/{:06}", reads % KEYS as u64);
        let began = Instant::now();
        let value = client.get(key.clone()).await.with_context(|| key.clone())?;
        ensure!(value.is_some(), "{key} is missing");
        longest = longest.max(began.elapsed());
        reads += 1;
    }
    Ok((reads, longest))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_server_takes_only_its_own_shards_and_serves_them_again_soon() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
    let shards = pair.command(&["shard", "list"])?;
    let shard_id = shards["shards"][0]["shard_id"].to_string();
    pair.command(&["shard", "split", &shard_id, "--key", "m"])?;
    let shards = pair.command(&["shard", "list"])?;
    let last = shards["shards"].as_array().and_then(|shards| shards.last()).context("no shards")?;
    let second = pair.nodes[1].to_string();
    pair.command(&["shard", "move", &last["shard_id"].to_string(), &second])?;
    let client = pair.client().await?;
    let filled = client.clone();
    for_each(move |number| fill(filled.clone(), number)).await?;

    let stop = Arc::new(AtomicBool::new(false));
    let others = tokio::spawn(read(client.clone(), "a", Arc::clone(&stop)));
    pair.servers[1].end()?;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let own = client.clone();
    let answered = tokio::spawn(async move {
        let value = own.get("z/000001").await?;
        anyhow::Ok((value, Instant::now()))
    });
    let started = Instant::now();
    tokio::task::block_in_place(|| pair.restart_server(1))?;
    let (value, answered) = answered.await??;
    let took = answered.duration_since(started);
    stop.store(true, Ordering::Relaxed);
    let (reads, longest) = others.await??;
    println!("served again after {took:?}; {reads} reads of the other server, longest {longest:?}");
    ensure!(value.is_some(), "an acknowledged key is missing");
    ensure!(took <= MOST_TIME, "served again after {took:?}");
    ensure!(reads > 0);
    for_each(move |number| check(client.clone(), number)).await
}

/// Writes one key through a router, as a client in any language does, until it is told to stop; how often.
async fn write_plainly(router: String, key: String, stop: Arc<AtomicBool>) -> Result<u64> {
    let mut kv = KvClient::connect(format!("http://{router}")).await?;
    let mut writes = 0;
    while !stop.load(Ordering::Relaxed) {
        let put = PutRequest { key: key.clone().into(), ..PutRequest::default() };
        let mut request = tonic::Request::new(put);
        request.set_timeout(PATIENCE);
        kv.put(request).await.with_context(|| format!("write {writes} of {key}"))?;
        writes += 1;
    }
    Ok(writes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_stops_leaves_no_write_in_doubt() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    // Connections begin and end all the time, so some do when it stops.
    let young = [("VMEMKV_SERVER__LIMITS__CONNECTION_AGE_MS", "2")];
    let mut pair = Pair::start(VMEMKV, folder.path(), &[], [&young, &[]])?;
    for round in 0..STOPS {
        let stop = Arc::new(AtomicBool::new(false));
        let writer = |key| write_plainly(pair.address().into(), format!("{key}"), stop.clone());
        let writers: Vec<_> = (0..8).map(writer).map(tokio::spawn).collect();
        tokio::time::sleep(Duration::from_millis(100)).await;
        tokio::task::block_in_place(|| {
            pair.servers[0].signal(libc::SIGTERM);
            pair.servers[0].ended(PATIENCE)?;
            stop.store(true, Ordering::Relaxed);
            pair.restart_server_with(0, &young)
        })?;
        for writer in writers {
            writer.await?.with_context(|| format!("round {round}"))?;
        }
    }
    Ok(())
}
