//! Scans of a whole service: of more than there is memory for (field fault 24), and over the orderly end of
//! the server that is asked (field fault 36).
//!
//! Invariants under test: what is held of a scan does not grow with it; a server that is told to end does,
//! whoever still reads, and nobody who reads sees more of that than a pause.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::TryStreamExt as _;
use vmemkv_client::{Client, Operation};
use vmemkv_proto::v1;
use vmemkv_tests::{Dev, Pair, turn};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(60);

/// Writes so many values of so many bytes; the keys, in order.
pub(crate) async fn fill(client: &Client, count: usize, bytes: usize) -> Result<Vec<Bytes>> {
    let keys: Vec<Bytes> = (0..count).map(|number| format!("k{number:05}").into()).collect();
    let value = Bytes::from(vec![7; bytes]);
    let puts = keys.iter().map(|key| Operation::put(key.clone(), value.clone()));
    for result in client.batch_put(puts).await {
        result?;
    }
    Ok(keys)
}

/// What a process holds in memory of its own, without the files that it reads.
pub(crate) fn own_memory(pid: u32) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")).context(status.clone())?;
    Ok(kib.parse::<u64>()? << 10)
}

/// Where a server answers.
pub(crate) fn address_of(pair: &Pair, at: usize) -> Result<String> {
    let list = pair.command(&["node", "list"])?;
    let mut nodes = list["nodes"].as_array().into_iter().flatten();
    let node = nodes.find(|node| node["node_id"] == pair.nodes[at]);
    let address = node.and_then(|node| node["address"].as_str());
    Ok(format!("http://{}", address.with_context(|| format!("{list}"))?))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ff24_a_scan_of_more_than_the_memory_comes_in_parts() -> Result<()> {
    const VALUES: usize = 160;
    const LIMIT: u64 = 64 << 20;
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let data = folder.path().join("data");
    let dev = Dev::start(VMEMKV, &data)?;
    fill(&dev.client().await?, VALUES, 1 << 20).await?;
    dev.kill()?;
    // So that nothing is left of the writes.
    let dev = Dev::start(VMEMKV, &data)?;
    let before = own_memory(dev.pid())?;
    let mut proxy = v1::kv_client::KvClient::connect(format!("http://{}", dev.router)).await?;
    for reverse in [false, true] {
        let scan = v1::ScanRequest { reverse, ..v1::ScanRequest::default() };
        let mut parts = proxy.scan(scan).await?.into_inner();
        let mut count = 0;
        while let Some(part) = parts.message().await? {
            if count == 0 {
                // Time to read ahead, for whoever does that without an end.
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            count += part.entries.len();
            let grown = own_memory(dev.pid())?.saturating_sub(before);
            ensure!(grown < LIMIT, "{grown} bytes more after {count} entries, reverse {reverse}");
        }
        ensure!(count == VALUES, "{count} entries");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ff36_a_server_ends_under_an_open_scan_which_goes_on() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
    let client = Client::builder().address(pair.address()).deadline(PATIENCE).connect().await?;
    let keys = fill(&client, 200, 256 << 10).await?;
    let mut scan = client.scan(..).stream();
    let first = scan.try_next().await?.context("there is no entry")?;
    let mut direct = v1::kv_client::KvClient::connect(address_of(&pair, 0)?).await?;
    pair.servers[0].signal(libc::SIGTERM);
    let told = Instant::now();
    while direct.get_info(v1::GetInfoRequest {}).await.is_ok() {
        ensure!(told.elapsed() < PATIENCE, "the server goes on");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // It takes no more calls, and nobody has read on in the scan so far.
    let rest = tokio::spawn(async move { scan.try_collect::<Vec<_>>().await });
    ensure!(pair.servers[0].ended(PATIENCE)?, "the server has ended as a failure");
    ensure!(!rest.is_finished(), "the scan was over before the server was");
    pair.restart_server(0)?;
    let rest = rest.await??;
    let found: Vec<Bytes> = [first].into_iter().chain(rest).map(|entry| entry.key).collect();
    ensure!(found == keys, "{} entries of {}", found.len(), keys.len());
    Ok(())
}
