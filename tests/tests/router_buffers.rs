//! Callers who ask a router for much and read nothing.
//!
//! Invariants under test: the router's memory does not grow with their number; they are told why they get no more;
//! others are served meanwhile; what was held is free again; who reads gets any amount, and goes on
//! behind a refusal where it was.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use futures::stream::{self, BoxStream, FuturesUnordered, StreamExt as _, TryStreamExt as _};
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};
use vmemkv_client::Client;
use vmemkv_proto::v1::batch_operation::Operation;
use vmemkv_proto::v1::condition::Condition;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_proto::{ApiError, v1};
use vmemkv_tests::{Pair, turn};

use crate::scans::{fill, own_memory};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const MIB: usize = 1 << 20;
const VALUES: usize = 12;
/// Each would hold 5 MiB or more.
const STREAMS: usize = 200;
/// A third of the router's buffers, and what an allocator keeps of answers that were on their way to all watches at once.
const MOST_GROWTH_BYTES: u64 = 600 << 20;
/// The least buffers of a router, and the least that it has by default.
const LEAST: &str = "268435456";
const USUAL: &str = "536870912";
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Scan,
    BatchScan,
    BatchGet,
    /// Of conditions that meet the values.
    BatchPut,
    Watch,
}

/// How many values each answer has.
type Values = BoxStream<'static, Result<usize, Status>>;

/// A router with so many bytes of buffers, before servers that refuse nothing.
async fn start(folder: &std::path::Path, buffer_bytes: &str) -> Result<Pair> {
    let router = [("VMEMKV_ROUTER__BUFFER_BYTES", buffer_bytes)];
    let server = [("VMEMKV_SERVER__LIMITS__BUFFER_BYTES", "17179869184")];
    let pair = Pair::start(VMEMKV, folder, &router, [&server, &server])?;
    fill(&pair.client().await?, VALUES, MIB).await?;
    Ok(pair)
}

/// A caller who lets the router send next to nothing before it reads.
async fn narrow(pair: &Pair) -> Result<KvClient<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{}", pair.address()))?;
    let endpoint =
        endpoint.initial_stream_window_size(64 << 10).initial_connection_window_size(64 << 20);
    Ok(KvClient::new(endpoint.connect().await?))
}

/// The Rust client, with all its calls through the router.
async fn through(pair: &Pair) -> Result<Client> {
    let builder = Client::builder().address(pair.address()).through_proxy();
    Ok(builder.deadline(PATIENCE).connect().await?)
}

fn key(number: usize) -> Bytes {
    format!("k{:05}", number % VALUES).into()
}

fn if_absent(number: usize) -> v1::BatchOperation {
    let condition = Some(v1::Condition { condition: Some(Condition::IfAbsent(true)) });
    let put = v1::PutOperation { key: key(number), condition, ..Default::default() };
    v1::BatchOperation { operation: Some(Operation::Put(put)) }
}

/// Asks for all values, or watches for them.
async fn open(proxy: &mut KvClient<Channel>, kind: Kind) -> Result<Values> {
    let scan = v1::ScanRequest::default();
    Ok(match kind {
        Kind::Scan => {
            proxy.scan(scan).await?.into_inner().map_ok(|part| part.entries.len()).boxed()
        }
        Kind::BatchScan => {
            let scans = stream::iter([v1::BatchScanRequest { id: 1, scan: Some(scan) }]);
            let parts = proxy.batch_scan(scans).await?.into_inner();
            let values = |part: v1::BatchScanResponse| match part.error {
                Some(error) => Err(ApiError::from(error).to_status()),
                None => Ok(part.entries.len()),
            };
            parts.map(move |part| values(part?)).boxed()
        }
        Kind::BatchGet => {
            let keys = (0..VALUES).map(key).collect();
            let frames = stream::iter([v1::BatchGetRequest { keys, ..Default::default() }]);
            proxy.batch_get(frames).await?.into_inner().map_ok(|part| part.results.len()).boxed()
        }
        Kind::BatchPut => {
            let operations = (0..VALUES).map(if_absent).collect();
            let frames = stream::iter([v1::BatchPutRequest { operations, ..Default::default() }]);
            proxy.batch_put(frames).await?.into_inner().map_ok(|part| part.results.len()).boxed()
        }
        Kind::Watch => {
            let parts = proxy.watch(v1::WatchRequest::default()).await?.into_inner();
            parts.map_ok(|part| part.events.len()).boxed()
        }
    })
}

/// Reads until all values have come.
async fn read(mut values: Values) -> Result<(), Status> {
    let mut count = 0;
    while count < VALUES {
        count += values.try_next().await?.ok_or_else(|| Status::data_loss("it ends early"))?;
    }
    Ok(())
}

/// Waits until a figure of the router's buffers is as wanted.
async fn until(pair: &Pair, figure: &str, wanted: impl Fn(u64) -> bool) -> Result<()> {
    let (name, began) = (format!("vmemkv_router_buffer_{figure} "), std::time::Instant::now());
    loop {
        let page = pair.router_metrics()?;
        let value = page.lines().find_map(|line| line.strip_prefix(&name)).context(page.clone())?;
        if wanted(value.parse()?) {
            return Ok(());
        }
        ensure!(began.elapsed() < PATIENCE, "{name}{value}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_that_nobody_reads_get_a_share_of_a_router_and_no_more() -> Result<()> {
    let _turn = turn();
    for kind in [Kind::Scan, Kind::BatchScan, Kind::BatchGet, Kind::BatchPut, Kind::Watch] {
        let folder = vmemkv_tests::folder()?;
        let pair = start(folder.path(), LEAST).await?;
        let (mut proxy, before) = (narrow(&pair).await?, own_memory(pair.router.id())?);
        let mut unread = Vec::new();
        for _ in 0..STREAMS {
            unread.push(open(&mut proxy, kind).await?);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // Something to watch.
        fill(&pair.client().await?, VALUES, MIB).await?;
        until(&pair, "shed_total", |shed| shed >= STREAMS as u64 / 2).await?;
        until(&pair, "bytes", |held| held <= 128 << 20).await?;
        let grown = own_memory(pair.router.id())?.saturating_sub(before);
        println!("{kind:?}: the router has grown by {} MiB", grown >> 20);
        ensure!(grown < MOST_GROWTH_BYTES, "{kind:?}: {} MiB more", grown >> 20);
        read(open(&mut narrow(&pair).await?, Kind::Scan).await?).await.context("another caller")?;

        let ends = futures::future::join_all(unread.into_iter().map(read)).await;
        for status in ends.into_iter().filter_map(Result::err) {
            ensure!(status.code() == Code::ResourceExhausted, "{kind:?}: {status}");
            let error = ApiError::from(status);
            ensure!(error.retry_after_ms.is_some(), "{error}");
            ensure!(error.not_applied != matches!(kind, Kind::BatchPut), "{kind:?}: {error}");
            ensure!(error.message.contains("router.buffer_bytes"), "{error}");
        }
        until(&pair, "bytes", |held| held == 0).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_that_are_read_carry_more_than_their_share() -> Result<()> {
    const FRAMES: usize = 120;
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let pair = start(folder.path(), LEAST).await?;
    let mut proxy = narrow(&pair).await?;
    let get = |number| v1::BatchGetRequest { keys: vec![key(number)], ..Default::default() };
    let answers = proxy.batch_get(stream::iter((0..FRAMES).map(get))).await?.into_inner();
    ensure!(answers.try_fold(0, async |sum, part| Ok(sum + part.results.len())).await? == FRAMES);

    let through = through(&pair).await?;
    fill(&through, FRAMES, MIB).await?;
    ensure!(through.scan(..).stream().try_fold(0, async |sum, _| Ok(sum + 1)).await? == FRAMES);
    until(&pair, "shed_total", |shed| shed == 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_of_the_largest_values_wait_for_each_other_and_are_not_shed() -> Result<()> {
    const KEYS: usize = 3;
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let pair = start(folder.path(), USUAL).await?;
    let keys = fill(&pair.client().await?, KEYS, 8 * MIB).await?;
    let frame = v1::BatchGetRequest { keys, ..Default::default() };
    let mut proxy = narrow(&pair).await?.max_decoding_message_size(16 * MIB);
    // Many frames of one stream; then streams as the Rust client has them on a connection.
    for (streams, frames) in [(1, 10), (4, 1)] {
        let (mut open, mut values) = (Vec::new(), 0);
        for _ in 0..streams {
            let frames = stream::iter(vec![frame.clone(); frames]);
            open.push(proxy.batch_get(frames).await?.into_inner());
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        for mut answers in open {
            while let Some(answer) = answers.message().await? {
                values += answer.results.len();
            }
        }
        ensure!(values == streams * frames * KEYS, "{values}");
    }
    Ok(())
}

/// It reads its frames in their order, so those that wait have to leave room for the first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_client_has_room_for_conditions_that_meet_the_largest_values() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let router = [("VMEMKV_ROUTER__BUFFER_BYTES", USUAL)];
    let server = [("VMEMKV_SERVER__LIMITS__BUFFER_BYTES", LEAST)];
    let pair = Pair::start(VMEMKV, folder.path(), &router, [&server, &server])?;
    let direct = Client::builder().address(pair.address()).deadline(PATIENCE).connect().await?;
    let keys = fill(&direct, 24, 8 * MIB).await?;
    for (way, client) in [("direct", direct), ("through", through(&pair).await?)] {
        // One in each frame, two, and all in one.
        for bytes in [8 * MIB, 3 * MIB / 2, 1] {
            let value = Bytes::from(vec![1; bytes]);
            let put = |key| vmemkv_client::Operation::put_if_absent(key, value.clone());
            for written in client.batch_put(keys.iter().map(put)).await {
                let met = written.with_context(|| format!("{way}, {bytes} bytes"))?.current;
                ensure!(met.is_some_and(|met| met.len() == 8 * MIB));
            }
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scans_that_were_shed_go_on_where_they_were() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let pair = start(folder.path(), LEAST).await?;
    let through = through(&pair).await?;
    let scan = async || {
        let mut entries = through.scan(..).stream().map_ok(|entry| entry.key);
        let mut keys = Vec::from_iter(entries.try_next().await?);
        until(&pair, "shed_total", |shed| shed > 0).await?;
        keys.extend(entries.try_collect::<Vec<_>>().await?);
        ensure!(keys.iter().cloned().eq((0..VALUES).map(key)), "{keys:?}");
        Ok(())
    };
    try_join_all((0..60).map(|_| scan())).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_of_a_batch_that_was_shed_says_where_to_go_on() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let pair = start(folder.path(), LEAST).await?;
    let proxy = narrow(&pair).await?;
    let scan_from = async |start| {
        let scan = Some(v1::ScanRequest { start, ..Default::default() });
        let scans = stream::iter([v1::BatchScanRequest { id: 1, scan }]);
        proxy.clone().batch_scan(scans).await.map(tonic::Response::into_inner)
    };
    let unread = try_join_all((0..60).map(|_| scan_from(Bytes::new()))).await?;
    until(&pair, "shed_total", |shed| shed >= 30).await?;

    // All are read before any goes on: those that wait would leave it no room.
    let firsts = try_join_all(unread.into_iter().map(keys_and_rest)).await?;
    ensure!(firsts.iter().any(|(keys, rest)| !keys.is_empty() && rest.is_some()), "none halfway");
    for (mut keys, rest) in firsts {
        if let Some(start) = rest {
            keys.extend(keys_and_rest(scan_from(start).await?).await?.0);
        }
        ensure!(keys.iter().cloned().eq((0..VALUES).map(key)), "{keys:?}");
    }
    Ok(())
}

/// The keys of the one scan of a batch, and where to go on if it was shed.
async fn keys_and_rest(
    mut parts: Streaming<v1::BatchScanResponse>,
) -> Result<(Vec<Bytes>, Option<Bytes>)> {
    let mut keys = Vec::new();
    while let Some(part) = parts.message().await? {
        keys.extend(part.entries.iter().map(|entry| Bytes::copy_from_slice(&entry.key)));
        if let Some(error) = part.error.map(ApiError::from) {
            ensure!(error.to_status().code() == Code::ResourceExhausted, "{error}");
            return Ok((keys, Some(part.covered_to)));
        }
    }
    Ok((keys, None))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_that_were_shed_miss_nothing() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let pair = start(folder.path(), LEAST).await?;
    let through = through(&pair).await?;
    let watches = try_join_all((0..60).map(|_| through.watch(..))).await?;
    let written = fill(&pair.client().await?, VALUES, MIB).await?;
    until(&pair, "shed_total", |shed| shed > 0).await?;
    let read = watches.into_iter().map(async |changes| {
        let mut keys: Vec<_> =
            changes.map_ok(|change| change.key).take(VALUES).try_collect().await?;
        keys.sort();
        ensure!(keys == written, "{keys:?}");
        Ok(())
    });
    timeout(PATIENCE, try_join_all(read)).await?.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_gets_whose_values_are_not_taken_are_shed_too() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let pair = start(folder.path(), LEAST).await?;
    // It takes no byte of any value, but hears of a refusal.
    let endpoint = Endpoint::from_shared(format!("http://{}", pair.address()))?;
    let deaf = KvClient::new(endpoint.initial_stream_window_size(0).connect().await?);
    let get = async |number| {
        deaf.clone().get(v1::GetRequest { key: key(number), ..Default::default() }).await
    };
    let mut gets: FuturesUnordered<_> = (0..STREAMS).map(get).collect();
    let first = timeout(PATIENCE, gets.next()).await?.and_then(Result::err).context("a refusal")?;
    ensure!(first.code() == Code::ResourceExhausted, "{first}");
    ensure!(first.message().contains("router.buffer_bytes"), "{first}");
    drop(gets);
    until(&pair, "bytes", |held| held == 0).await
}
