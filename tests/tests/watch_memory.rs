//! What watches cost, by the memory of the processes and not by what those count.
//!
//! Invariant under test: a watch keeps no value that its watcher has taken, and others only within its share of the buffers.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;
use tonic::Streaming;
use tonic::transport::Endpoint;
use vmemkv_proto::v1;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_tests::{Pair, turn};

use crate::scans::{address_of, own_memory};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(30);
const WATCHES: usize = 60;
const VALUE_BYTES: usize = 6 << 20;
/// Half of a value for each.
const MOST_GROWTH_BYTES: u64 = (WATCHES * VALUE_BYTES / 2) as u64;

/// Waits until a process has given back what it needed for a moment.
async fn stays_small(pid: u32, before_bytes: u64) -> Result<()> {
    let began = Instant::now();
    while let grown @ MOST_GROWTH_BYTES.. = own_memory(pid)?.saturating_sub(before_bytes) {
        ensure!(began.elapsed() < PATIENCE, "it has grown by {} MiB", grown >> 20);
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn next_change(answers: &mut Streaming<v1::WatchResponse>) -> Result<v1::WatchEvent> {
    loop {
        let answer = answers.message().await?.context("the watch has ended")?;
        if let Some(change) = answer.events.into_iter().next() {
            return Ok(change);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_kept_of_a_value_that_was_taken() -> Result<()> {
    let _turn = turn();
    for way in ["server", "router"] {
        let folder = vmemkv_tests::folder()?;
        let pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
        let (address, pid) = match way {
            "server" => (address_of(&pair, 0)?, pair.servers[0].id()),
            _ => (format!("http://{}", pair.address()), pair.router.id()),
        };
        let client = pair.client().await?;
        client.put("before", "").await?;
        let mut kv = KvClient::connect(address).await?.max_decoding_message_size(2 * VALUE_BYTES);
        let first = kv.watch(v1::WatchRequest::default()).await?.into_inner().message().await?;
        let token = first.context("no position")?.token;
        client.put("large", vec![7; VALUE_BYTES]).await?;
        let (before, mut watches) = (own_memory(pid)?, Vec::new());
        for _ in 0..WATCHES {
            let request = v1::WatchRequest { token: token.clone(), ..Default::default() };
            let mut answers = kv.watch(request).await?.into_inner();
            ensure!(next_change(&mut answers).await?.value.len() == VALUE_BYTES);
            watches.push(answers);
        }
        stays_small(pid, before).await.context(way)?;
        client.put("after", "").await?;
        for answers in &mut watches {
            ensure!(next_change(answers).await?.key == "after");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_that_take_nothing_hold_no_more_than_a_share() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let least = [("VMEMKV_SERVER__LIMITS__BUFFER_BYTES", "268435456")];
    let pair = Pair::start(VMEMKV, folder.path(), &[], [&least, &[]])?;
    let client = pair.client().await?;
    client.put("before", "").await?;
    let endpoint = Endpoint::from_shared(address_of(&pair, 0)?)?.initial_stream_window_size(0);
    let (mut deaf, mut watches) = (KvClient::new(endpoint.connect().await?), Vec::new());
    let before = own_memory(pair.servers[0].id())?;
    // Each group hears of another number of small changes first: for one of them those fill all queues exactly.
    for small in (0..4).rev() {
        for _ in 0..WATCHES {
            watches.push(deaf.watch(v1::WatchRequest::default()).await?);
        }
        sleep(Duration::from_millis(200)).await;
        client.put("key", vec![7; if small == 0 { VALUE_BYTES } else { 1 }]).await?;
    }
    sleep(Duration::from_secs(3)).await;
    stays_small(pair.servers[0].id(), before).await
}
