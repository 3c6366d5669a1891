//! A service that asks for tokens, by a router and at a server: nobody gets more than its token is good for.
//!
//! Invariants under test: each rule is tried with what just breaks it; what is refused changes nothing; routers and
//! servers know each other by a token of their own, which counts for nobody else.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::TryStreamExt as _;
use futures::future::{BoxFuture, ok};
use futures::stream::{iter, pending};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status, Streaming};
use vmemkv_client::Client;
use vmemkv_proto::internal::v1::MapChangedRequest;
use vmemkv_proto::internal::v1::node_client::NodeClient;
use vmemkv_proto::v1;
use vmemkv_proto::v1::batch_operation::Operation;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_proto::v1::{batch_get_result, batch_put_result};
use vmemkv_tests::{Dev, Process, RouterPlace, Tokens, turn, vmemkv};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(60);

fn asks<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        let header = format!("Bearer {token}").parse().expect("a header");
        request.metadata_mut().insert("authorization", header);
    }
    // A client may say so; it does not help.
    request.metadata_mut().insert("vmemkv-forwarded", "1".parse().expect("a header"));
    request
}

async fn channel(address: &str) -> Result<Channel> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?.connect().await?)
}

fn code<T>(answer: Result<T, Status>) -> Option<Code> {
    answer.err().map(|status| status.code())
}

fn get(key: &str) -> v1::GetRequest {
    v1::GetRequest { key: key.to_owned().into(), route: None }
}

fn put(key: &str) -> v1::BatchOperation {
    let put =
        v1::PutOperation { key: key.to_owned().into(), value: "v".into(), ..Default::default() };
    v1::BatchOperation { operation: Some(Operation::Put(put)) }
}

fn scan(start: &str, end: &str) -> v1::ScanRequest {
    let (start, end) = (start.to_owned().into(), end.to_owned().into());
    v1::ScanRequest { start, end, ..Default::default() }
}

/// The [`codes`] of puts of these keys.
async fn written(
    kv: &mut KvClient<Channel>,
    token: &str,
    keys: &[&str],
    atomic: bool,
) -> Result<Vec<Option<Code>>> {
    codes(kv, token, keys.iter().map(|key| put(key)).collect(), atomic).await
}

/// Codes of the results of a frame; `None`: done.
async fn codes(
    kv: &mut KvClient<Channel>,
    token: &str,
    operations: Vec<v1::BatchOperation>,
    atomic: bool,
) -> Result<Vec<Option<Code>>> {
    let frame = v1::BatchPutRequest { id: 1, operations, atomic, ..Default::default() };
    let mut answers = kv.batch_put(asks(token, iter([frame]))).await?.into_inner();
    let mut codes = Vec::new();
    while let Some(answer) = answers.message().await? {
        codes.extend(answer.results.into_iter().map(|result| match result.result {
            Some(batch_put_result::Result::Error(error)) => Some(Code::from_i32(error.code)),
            _ => None,
        }));
    }
    Ok(codes)
}

/// The head of the answer to a request by HTTP.
fn page(address: &str, path: &str, header: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address)?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{header}\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Every rule of the data service, at one address.
async fn keys_are_guarded(address: &str, shop: &str, reader: &str, admin: &str) -> Result<()> {
    let denied = Some(Code::PermissionDenied);
    let mut kv = KvClient::new(channel(address).await?);
    for (token, key, expected) in [
        ("", "shop:1", Some(Code::Unauthenticated)),
        ("vmemkv_wrong", "shop:1", Some(Code::Unauthenticated)),
        (shop, "shop:1", None),
        (shop, "shop;", denied),
        (shop, "shop", denied),
        (reader, "shop;", None),
    ] {
        let found = code(kv.get(asks(token, get(key))).await);
        ensure!(found == expected, "get {key}: {found:?}");
    }
    let one = |key: &str| v1::PutRequest {
        key: key.to_owned().into(),
        value: "v".into(),
        ..Default::default()
    };
    ensure!(code(kv.put(asks(reader, one("shop:1"))).await) == denied);
    ensure!(code(kv.put(asks(shop, one("shop:1"))).await).is_none());
    for (token, key) in [(shop, "n"), (reader, "shop:1")] {
        let add = v1::IncrementRequest { key: key.into(), delta: 1, ..Default::default() };
        ensure!(code(kv.increment(asks(token, add)).await) == denied);
        let delete = v1::DeleteRequest { key: key.into(), ..Default::default() };
        ensure!(code(kv.delete(asks(token, delete)).await) == denied);
        for atomic in [false, true] {
            let delete = v1::DeleteOperation { key: key.into(), ..Default::default() };
            let delete = v1::BatchOperation { operation: Some(Operation::Delete(delete)) };
            ensure!(codes(&mut kv, token, vec![delete], atomic).await? == [denied]);
        }
    }

    // Ranges, and those that are a bit too large.
    for (start, end, expected) in [
        ("shop:", "shop;", None),
        ("shop:", "shop;\0", denied),
        ("shop", "shop;", denied),
        ("", "", denied),
    ] {
        let (from, to) = (bytes::Bytes::from(start.to_owned()), bytes::Bytes::from(end.to_owned()));
        let found = code(kv.scan(asks(shop, scan(start, end))).await);
        ensure!(found == expected, "scan {start:?} {end:?}: {found:?}");
        let sum = v1::ChecksumRequest { start: from.clone(), end: to.clone(), route: None };
        ensure!(code(kv.checksum(asks(shop, sum)).await) == expected);
        let watch = v1::WatchRequest { start: from.clone(), end: to.clone(), ..Default::default() };
        ensure!((code(kv.watch(asks(shop, watch)).await) == denied) == expected.is_some());
        if expected.is_some() {
            let delete = v1::DeleteRangeRequest { start: from, end: to, ..Default::default() };
            ensure!(code(kv.delete_range(asks(shop, delete)).await) == denied);
        }
    }
    let delete =
        v1::DeleteRangeRequest { start: "shop:".into(), end: "shop;".into(), ..Default::default() };
    ensure!(code(kv.delete_range(asks(reader, delete)).await) == denied);

    // Frames: a forbidden key fails itself only, unless the frame is atomic.
    ensure!(
        written(&mut kv, shop, &["shop:2", "other", "shop:3"], false).await?
            == [None, denied, None]
    );
    ensure!(written(&mut kv, shop, &["shop:4", "other"], true).await? == [denied, denied]);
    ensure!(written(&mut kv, reader, &["shop:4"], true).await? == [denied]);
    ensure!(written(&mut kv, shop, &["shop:5", "shop:6"], true).await? == [None, None]);
    let keys = ["shop:2", "other", "shop:4", "shop:3"].map(bytes::Bytes::from).to_vec();
    let frame = v1::BatchGetRequest { id: 1, keys, routes: Vec::new() };
    let told = |result: &v1::BatchGetResult| match &result.result {
        Some(batch_get_result::Result::Value(_)) => "value",
        Some(batch_get_result::Result::Missing(_)) => "missing",
        Some(batch_get_result::Result::Error(error))
            if error.code == Code::PermissionDenied as i32 =>
        {
            "denied"
        }
        _ => "else",
    };
    for (token, expected) in [
        (shop, ["value", "denied", "missing", "value"]),
        (admin, ["value", "missing", "missing", "value"]),
    ] {
        let mut answers = kv.batch_get(asks(token, iter([frame.clone()]))).await?.into_inner();
        let answer = answers.message().await?.context("no answer")?;
        let found: Vec<_> = answer.results.iter().map(told).collect();
        ensure!(found == expected, "{found:?}");
    }
    let scans = [(1, "shop", ""), (2, "shop:", "shop;")]
        .map(|(id, start, end)| v1::BatchScanRequest { id, scan: Some(scan(start, end)) });
    let mut answers = kv.batch_scan(asks(shop, iter(scans))).await?.into_inner();
    let (mut refused, mut entries) = (Vec::new(), 0);
    while let Some(answer) = answers.message().await? {
        entries += answer.entries.len();
        refused.extend(answer.error.map(|error| (answer.id, Code::from_i32(error.code))));
    }
    ensure!(refused == [(1, Code::PermissionDenied)] && entries == 5, "{refused:?} {entries}");
    let all = v1::DeleteRangeRequest::default();
    ensure!(code(kv.delete_range(asks(admin, all)).await).is_none());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_gets_more_than_its_token_is_good_for() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut tokens = Tokens::new(VMEMKV, folder.path())?;
    let admin = tokens.make(&["admin", "--role", "admin"])?;
    let reader = tokens.make(&["reader"])?;
    let shop = tokens.make(&["shop", "--role", "write", "--prefix", "shop:"])?;
    tokens.write()?;
    let files = ["--tokens", &tokens.file("tokens.toml"), "--own-token", &tokens.file("own")];
    let dev = Dev::start_with(VMEMKV, &folder.path().join("data"), &files, &[])?;
    keys_are_guarded(&dev.router, &shop, &reader, &admin).await?;
    keys_are_guarded(&dev.server, &shop, &reader, &admin).await?;

    // What only the cluster's own processes may call is closed to its administrators.
    let mut node = NodeClient::new(channel(&dev.server).await?);
    for (token, expected) in [("", Code::Unauthenticated), (admin.as_str(), Code::PermissionDenied)]
    {
        let order = asks(token, MapChangedRequest { map_version: 1 });
        ensure!(code(node.map_changed(order).await) == Some(expected));
    }

    // The command line and the Rust client.
    let run = |token: &str, arguments: &[&str]| -> Result<(Option<i32>, String)> {
        let output = dev.command(arguments).env("VMEMKV_TOKEN", token).output()?;
        let text = [output.stdout, output.stderr].concat();
        Ok((output.status.code(), String::from_utf8(text)?))
    };
    ensure!(run(&shop, &["put", "shop:1", "pen"])?.0 == Some(0));
    ensure!(run(&shop, &["get", "shop:1"])? == (Some(0), "pen\n".to_owned()));
    let (exit, told) = run(&shop, &["get", "s3cret"])?;
    ensure!(exit == Some(1) && told.contains("no role read") && !told.contains("s3cret"), "{told}");
    let (exit, told) = run("", &["get", "shop:1"])?;
    ensure!(exit == Some(1) && told.contains("VMEMKV_TOKEN"), "{told}");
    for (arguments, token, expected) in [
        (&["status"][..], &admin, Some(0)),
        (&["node", "stats"], &admin, Some(0)),
        (&["status"], &reader, Some(1)),
        (&["node", "checkpoint"], &shop, Some(1)),
    ] {
        let (exit, told) = run(token, arguments)?;
        ensure!(exit == expected, "{arguments:?}: {told}");
        ensure!(!told.contains(token.as_str()));
    }
    let (_, settings) = run(&shop, &["config"])?;
    ensure!(settings.contains("auth.own_token") && !settings.contains(&shop), "{settings}");
    let client = Client::builder().address(&dev.router).token(shop.as_str()).connect().await?;
    ensure!(client.get("shop:1").await?.as_deref() == Some(&b"pen"[..]));
    let refused = client.put("else", "v").await.unwrap_err();
    ensure!(refused.kind() == vmemkv_client::ErrorKind::PermissionDenied, "{refused}");

    // Figures are open, what shows keys is not.
    for path in ["/livez", "/readyz", "/metrics"] {
        ensure!(page(&dev.router_http, path, "")?.starts_with("HTTP/1.1 200"), "{path}");
    }
    for (token, expected) in [("", "401"), (shop.as_str(), "401"), (reader.as_str(), "200")] {
        for path in ["/", "/status.json", "/locate.json?key=a"] {
            let header = format!("Authorization: Bearer {token}\r\n");
            let answer = page(&dev.router_http, path, &header)?;
            ensure!(answer.starts_with(&format!("HTTP/1.1 {expected}")), "{path}: {answer}");
        }
    }

    // A token that is taken away ends what it has begun.
    let streams = open_streams(&dev, &shop).await?;
    tokens.entries.pop();
    tokens.write()?;
    for (name, end) in streams {
        let ended = tokio::time::timeout(PATIENCE, end).await.map(code);
        ensure!(ended == Ok(Some(Code::Unauthenticated)), "{name}: {ended:?}");
    }
    ensure!(run(&shop, &["get", "shop:1"])?.0 == Some(1));
    ensure!(run(&reader, &["get", "shop:1"])?.0 == Some(0));
    Ok(())
}

/// Reads a stream to its end.
type End = BoxFuture<'static, Result<(), Status>>;

/// Opens each stream that does not end by itself, at each port that has it.
async fn open_streams(dev: &Dev, token: &str) -> Result<Vec<(String, End)>> {
    fn end<T: 'static>(answers: Response<Streaming<T>>) -> End {
        Box::pin(answers.into_inner().try_for_each(|_| ok(())))
    }
    let mut router = v1::router_client::RouterClient::new(channel(&dev.router).await?);
    let map = router.watch_shard_map(asks(token, v1::WatchShardMapRequest::default())).await?;
    let mut streams = vec![("WatchShardMap".to_owned(), end(map))];
    for (port, address) in [("router", &dev.router), ("server", &dev.server)] {
        let mut kv = KvClient::new(channel(address).await?);
        let shop =
            v1::WatchRequest { start: "shop:".into(), end: "shop;".into(), ..Default::default() };
        let opened = [
            ("Watch", end(kv.watch(asks(token, shop)).await?)),
            ("BatchGet", end(kv.batch_get(asks(token, pending())).await?)),
            ("BatchPut", end(kv.batch_put(asks(token, pending())).await?)),
            ("BatchScan", end(kv.batch_scan(asks(token, pending())).await?)),
        ];
        streams.extend(opened.map(|(method, end)| (format!("{method} at the {port}"), end)));
    }
    Ok(streams)
}

/// A second's worth at once, then no more than the rate: frames wait, and calls that would wait for long are refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_good_for_so_many_operations_a_second() -> Result<()> {
    const PER_S: usize = 100;
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut tokens = Tokens::new(VMEMKV, folder.path())?;
    let rate = PER_S.to_string();
    let slow = [(); 2].map(|()| tokens.make(&["slow", "--operations-per-s", &rate]));
    let [at_router, at_server] = slow;
    let (at_router, at_server) = (at_router?, at_server?);
    // Names are unique.
    if let Some(last) = tokens.entries.last_mut() {
        *last = last.replace("\"slow\"", "\"slow, too\"");
    }
    tokens.write()?;
    let files = ["--tokens", &tokens.file("tokens.toml"), "--own-token", &tokens.file("own")];
    let dev = Dev::start_with(VMEMKV, &folder.path().join("data"), &files, &[])?;
    for (address, token) in [(&dev.router, &at_router), (&dev.server, &at_server)] {
        let mut kv = KvClient::new(channel(address).await?);
        let keys = vec![bytes::Bytes::from_static(b"k"); PER_S];
        let frames = (0..4).map(move |id| v1::BatchGetRequest {
            id,
            keys: keys.clone(),
            ..Default::default()
        });
        let began = Instant::now();
        let mut answers = kv.batch_get(asks(token, iter(frames))).await?.into_inner();
        let mut answered = 0;
        while let Some(answer) = answers.message().await? {
            answered += answer.results.len();
        }
        ensure!(
            answered == 4 * PER_S && began.elapsed() > Duration::from_secs(2),
            "{:?}",
            began.elapsed()
        );

        let calls = (0..4 * PER_S).map(|_| {
            let mut kv = kv.clone();
            async move { code(kv.get(asks(token, get("k"))).await) }
        });
        let codes = futures::future::join_all(calls).await;
        let passed = codes.iter().filter(|code| code.is_none()).count();
        let earned = PER_S + PER_S * began.elapsed().as_millis() as usize / 1000;
        ensure!(passed > 0 && answered + passed <= earned + 1, "{passed} more, of {earned} in all");
        ensure!(codes.iter().all(|code| code.is_none() || *code == Some(Code::ResourceExhausted)));

        // An atomic frame passes whole; this one is worth forty seconds.
        written(&mut kv, token, &vec!["k"; 40 * PER_S], true).await?;
        ensure!(code(kv.get(asks(token, get("k"))).await) == Some(Code::ResourceExhausted));
    }
    Ok(())
}

/// By the rate of a token and by that of a prefix, each at a server and through a router.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_that_is_worth_more_time_than_its_client_waits_is_slowed_and_done() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut tokens = Tokens::new(VMEMKV, folder.path())?;
    let slow = tokens.make(&["slow", "--role", "write", "--operations-per-s", "100"])?;
    let slowest = tokens.make(&["slowest", "--role", "write", "--operations-per-s", "1"])?;
    let free = tokens.make(&["free", "--role", "write"])?;
    let raised = tokens.make(&["raised", "--role", "write", "--operations-per-s", "2"])?;
    tokens.write()?;
    let rate = |prefix| {
        format!("[[server.limits.prefixes]]\nprefix = '{prefix}'\noperations_per_s = 100\n")
    };
    let [config, known, own] = ["rates.toml", "tokens.toml", "own"].map(|name| tokens.file(name));
    std::fs::write(&config, rate('c') + &rate('d'))?;
    let files = ["--config", &config, "--tokens", &known, "--own-token", &own];
    let dev = Dev::start_with(VMEMKV, &folder.path().join("data"), &files, &[])?;
    let check = async |(prefix, token, by_proxy): (char, &String, bool)| {
        let client =
            Client::builder().address(&dev.router).token(token).deadline(Duration::from_secs(5));
        let client = if by_proxy { client.through_proxy() } else { client }.connect().await?;
        let (key, began) = (|n: usize| format!("{prefix}{}", n % 100), Instant::now());
        let puts = (0..900).map(|n| vmemkv_client::Operation::put(key(n), n.to_string()));
        // It learns that the writes of a key may share a frame.
        client.batch_put(puts.clone().take(1)).await;
        for written in client.batch_put(puts).await {
            written.context(prefix)?;
        }
        for (last, read) in (800..).zip(client.batch_get((0..100).map(key)).await) {
            ensure!(read.context(prefix)? == Some(last.to_string().into()), "{}", key(last));
        }
        ensure!(began.elapsed() > Duration::from_secs(8), "{prefix}: {:?}", began.elapsed());
        Ok(())
    };
    let ways = [('a', &slow, false), ('b', &slow, true), ('c', &free, false), ('d', &free, true)];
    futures::future::try_join_all(ways.map(&check)).await?;

    // A higher rate holds for a frame that is under way.
    let frame = v1::BatchPutRequest { operations: vec![put("e"); 4000], ..Default::default() };
    let mut kv = KvClient::new(channel(&dev.router).await?);
    let mut answers = kv.batch_put(asks(&raised, iter([frame.clone()]))).await?.into_inner();
    for entry in &mut tokens.entries {
        *entry = entry.replace("operations_per_s = 2\n", "operations_per_s = 9000\n");
    }
    tokens.write()?;
    let began = Instant::now();
    while !answers.message().await?.context("no last answer")?.done {
        ensure!(began.elapsed() < PATIENCE, "it has the old rate");
    }

    // A router that stops does not wait for the rate, and says what it has left undone.
    let mut answers = kv.batch_put(asks(&slowest, iter([frame]))).await?.into_inner();
    let mut last = answers.message().await?.context("no answer")?;
    dev.signal(libc::SIGTERM);
    while !last.done {
        last = answers.message().await?.context("no last answer")?;
    }
    let last = last.results.pop().and_then(|result| result.result);
    ensure!(
        matches!(&last, Some(batch_put_result::Result::Error(error)) if error.not_applied),
        "{last:?}"
    );
    Ok(())
}

#[test]
fn a_group_of_routers_knows_its_own_by_their_token() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut tokens = Tokens::new(VMEMKV, folder.path())?;
    let admin = tokens.make(&["admin", "--role", "admin"])?;
    tokens.write()?;
    let files = |section: &str| {
        [("TOKENS", "tokens.toml"), ("OWN_TOKEN", "own")]
            .map(|(name, file)| (format!("VMEMKV_{section}__AUTH__{name}"), tokens.file(file)))
    };
    let places: Vec<RouterPlace> = (0..3)
        .map(|at| RouterPlace::new(folder.path(), &format!("router-{at}")))
        .collect::<Result<_>>()?;
    let raft: Vec<String> = places.iter().map(|place| place.raft.clone()).collect();
    let of_router = files("ROUTER");
    let environment = of_router.each_ref().map(|(name, file)| (name.as_str(), file.as_str()));
    let routers: Vec<Process> = places
        .iter()
        .map(|place| place.start_with(VMEMKV, &raft, &environment))
        .collect::<Result<_>>()?;
    for router in &routers {
        router.ready(PATIENCE)?;
    }
    let addresses = places.iter().map(|place| place.grpc.as_str()).collect::<Vec<_>>().join(",");
    let of_server = files("SERVER");
    let environment = of_server.each_ref().map(|(name, file)| (name.as_str(), file.as_str()));
    let data = folder.path().join("server");
    let server = Process::server(VMEMKV, &data, &addresses, &environment)?;
    server.ready(PATIENCE)?;

    // Each router passes on what only one can answer.
    for place in &places {
        let began = Instant::now();
        loop {
            let mut command = vmemkv(VMEMKV);
            command.args(["--addr", &place.grpc, "node", "checkpoint"]).env("VMEMKV_TOKEN", &admin);
            let output = command.output()?;
            if output.status.success() {
                break;
            }
            let told = String::from_utf8_lossy(&output.stderr);
            ensure!(began.elapsed() < PATIENCE, "{told}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(())
}
