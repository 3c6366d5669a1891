//! The logs of a router and a server, as somebody searches them who has the id of a call.
//!
//! Invariants under test: a slow call is in both logs under the id that its caller gave it; what is not fit for a log
//! is replaced, and by the same in both; every line is an object, and none has a key or a value.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::stream::iter;
use serde_json::Value;
use tonic::Request;
use tonic::transport::{Channel, Endpoint};
use vmemkv_proto::v1;
use vmemkv_proto::v1::batch_operation::Operation;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_tests::{Process, RouterPlace, turn, vmemkv};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const ANY: &str = "127.0.0.1:0";
const PATIENCE: Duration = Duration::from_secs(60);
/// In a key and in values, and nowhere in a log.
const SECRET: &str = "nobody-else-reads-this";
/// It takes more than a millisecond to get there.
const VALUE_BYTES: usize = 4 << 20;
/// In a frame.
const OPERATIONS: usize = 2000;
const PUT: &str = "vmemkv.v1.Kv/Put";
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const SETTINGS: [(&str, &str); 3] = [
    ("VMEMKV_LOG__FORMAT", "json"),
    ("VMEMKV_ROUTER__SLOW_REQUEST_MS", "1"),
    ("VMEMKV_SERVER__LIMITS__SLOW_REQUEST_MS", "1"),
];

/// Starts a process that logs to a file.
fn start(name: &str, log: &Path, arguments: &[&str]) -> Result<Process> {
    let mut command = vmemkv(VMEMKV);
    command.args([name, "--json"]).args(arguments).envs(SETTINGS).stderr(File::create(log)?);
    let process = Process::spawn(command)?;
    process.ready(PATIENCE)?;
    Ok(process)
}

/// What a log says of slow calls of a method.
fn slow(log: &Path, method: &str) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(log)?;
    // The last line may not be whole yet.
    let lines = text.rsplit_once('\n').map_or("", |(lines, _)| lines).lines();
    let lines = lines.map(|line| serde_json::from_str(line).with_context(|| line.to_owned()));
    let lines = lines.collect::<Result<Vec<Value>>>()?;
    let is_it = |line: &Value| line["message"] == "a call was slow" && line["method"] == method;
    Ok(lines.into_iter().filter(is_it).collect())
}

fn asks<T>(message: T, header: &'static str, value: &str) -> Result<Request<T>> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(header, value.parse()?);
    Ok(request)
}

/// Calls until that was slow everywhere, and returns what the logs say of it.
async fn slow_call(
    logs: [&Path; 2],
    method: &str,
    mut call: impl AsyncFnMut() -> Result<()>,
) -> Result<[Value; 2]> {
    let began = Instant::now();
    loop {
        let before = [slow(logs[0], method)?.len(), slow(logs[1], method)?.len()];
        let answer = call().await;
        let [router, server] = [slow(logs[0], method)?, slow(logs[1], method)?];
        if answer.is_ok() && router.len() > before[0] && server.len() > before[1] {
            let last = |lines: Vec<Value>| lines.into_iter().next_back().unwrap_or_default();
            return Ok([last(router), last(server)]);
        }
        ensure!(began.elapsed() < PATIENCE, "not in both logs: {answer:?} {router:?} {server:?}");
        // The server may not serve yet, and a log has a bound for each second.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn value(bytes: usize) -> Bytes {
    [SECRET.as_bytes(), &vec![b'x'; bytes]].concat().into()
}

async fn put(client: &mut KvClient<Channel>, header: &'static str, id: &str) -> Result<()> {
    let (key, value) = (SECRET.into(), value(VALUE_BYTES));
    let put = v1::PutRequest { key, value, ..Default::default() };
    client.put(asks(put, header, id)?).await?;
    Ok(())
}

async fn put_frame(client: &mut KvClient<Channel>, id: &str) -> Result<()> {
    let put = |number: usize| v1::PutOperation {
        key: format!("{SECRET}{number}").into(),
        value: value(1000),
        ..Default::default()
    };
    let operation = |number| v1::BatchOperation { operation: Some(Operation::Put(put(number))) };
    let operations = (0..OPERATIONS).map(operation).collect();
    let frame = v1::BatchPutRequest { operations, ..Default::default() };
    let frames = asks(iter([frame]), "x-request-id", id)?;
    let mut answers = client.batch_put(frames).await?.into_inner();
    while answers.message().await?.is_some() {}
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_call_is_found_by_its_id_in_the_logs_of_router_and_server() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let logs = [folder.path().join("router.log"), folder.path().join("server.log")];
    let logs = [logs[0].as_path(), logs[1].as_path()];
    let place = RouterPlace::new(folder.path(), "router")?;
    let data = [place.data.to_string_lossy(), folder.path().join("server").to_string_lossy()]
        .map(std::borrow::Cow::into_owned);
    let (grpc, http, raft) = (&place.grpc, &place.http, &place.raft);
    let ports = ["--listen", grpc, "--http-listen", http, "--raft-listen", raft];
    let _router = start("router", logs[0], &[&ports[..], &["--data", &data[0]]].concat())?;
    let ports = ["--listen", ANY, "--http-listen", ANY, "--routers", grpc];
    let _server = start("server", logs[1], &[&ports[..], &["--data", &data[1]]].concat())?;
    let channel = Endpoint::from_shared(format!("http://{}", place.grpc))?.connect().await?;
    let mut client = KvClient::new(channel);

    let long = "x".repeat(200);
    let trace = format!("00-{TRACE}-00f067aa0ba902b7-00");
    for (header, sent, expected) in [
        ("x-request-id", "order-4711", Some("order-4711")),
        ("x-request-id", "\"},{\"", Some("\"},{\"")),
        ("traceparent", &trace, Some(TRACE)),
        ("x-request-id", &long, None),
        ("x-request-id", "order request_id=4711", None),
        ("x-request-id", "order\t4711", None),
    ] {
        let lines = slow_call(logs, PUT, async || put(&mut client, header, sent).await).await?;
        let ids = lines.each_ref().map(|line| line["request_id"].as_str().unwrap_or_default());
        let is_right = match expected {
            Some(expected) => ids[0] == expected,
            None => ids[0].len() == 16 && ids[0].bytes().all(|digit| digit.is_ascii_hexdigit()),
        };
        ensure!(is_right && ids[0] == ids[1], "{sent}: {ids:?}");
        for line in &lines {
            ensure!(line["duration_ms"].as_u64() >= Some(1) && line["status"] == "OK", "{line}");
            ensure!(line["peer"].as_str().is_some_and(|peer| peer.contains(':')), "{line}");
        }
    }

    // Of a stream each frame counts.
    let call = async || put_frame(&mut client, "order-4712").await;
    for line in slow_call(logs, "vmemkv.v1.Kv/BatchPut", call).await? {
        ensure!(line["request_id"] == "order-4712" && line["operations"] == OPERATIONS, "{line}");
    }

    // Whoever gets an error can quote it.
    let wrong = asks(v1::GetRequest::default(), "x-request-id", "order-4713")?;
    let error = client.get(wrong).await.err().context("there is no empty key")?;
    let id = error.metadata().get("x-request-id").context("the error has no id")?;
    ensure!(id == "order-4713", "{id:?}");
    for log in logs {
        ensure!(!std::fs::read_to_string(log)?.contains(SECRET), "{}", log.display());
    }
    Ok(())
}

#[test]
fn plaintext_beyond_this_machine_is_warned_of_for_each_port() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let (log, data) = (folder.path().join("server.log"), folder.path().join("server"));
    for (grpc, http) in [(ANY, ANY), ("0.0.0.0:0", ANY), (ANY, "0.0.0.0:0")] {
        let mut command = vmemkv(VMEMKV);
        command.args(["server", "--listen", grpc, "--http-listen", http, "--advertise", "a:1"]);
        command.args(["--routers", "127.0.0.1:1", "--data"]).arg(&data).stderr(File::create(&log)?);
        let _server = Process::spawn(command)?;
        let (began, mut text) = (Instant::now(), String::new());
        while !text.contains("serving") {
            ensure!(began.elapsed() < PATIENCE, "it does not start: {text}");
            std::thread::sleep(Duration::from_millis(20));
            text = std::fs::read_to_string(&log)?;
        }
        let warns_of =
            |setting| text.contains(&format!("server.{setting} is 0.0.0.0:0: plaintext"));
        ensure!(
            [warns_of("listen"), warns_of("http_listen")] == [grpc != ANY, http != ANY],
            "{text}"
        );
    }
    Ok(())
}

#[test]
fn a_router_warns_of_plaintext_too() -> Result<()> {
    let _turn = turn();
    let ports = ["--listen", "--http-listen", "--raft-listen"];
    for exposed in ports {
        let folder = vmemkv_tests::folder()?;
        let log = folder.path().join("router.log");
        let mut command = vmemkv(VMEMKV);
        command
            .args(["router", "--json", "--advertise", "a:1", "--data"])
            .arg(folder.path().join("data"));
        for port in ports {
            command.args([port, if port == exposed { "0.0.0.0:0" } else { ANY }]);
        }
        command.stderr(File::create(&log)?);
        Process::spawn(command)?.ready(PATIENCE)?;
        let text = std::fs::read_to_string(&log)?;
        ensure!(text.matches("neither encrypted nor checked").count() == 1, "{exposed}: {text}");
    }
    Ok(())
}

#[test]
fn no_token_key_or_value_is_in_the_most_talkative_log() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let file = |name: &str| folder.path().join(name).to_string_lossy().into_owned();
    let (log, own, tokens) = (file("dev.log"), file("own.token"), file("tokens.toml"));
    let new = ["token", "new", "cluster", "--role", "cluster", "--out", &own];
    std::fs::write(&tokens, vmemkv(VMEMKV).args(new).output()?.stdout)?;
    let token = std::fs::read_to_string(&own)?.trim().to_owned();
    let place = RouterPlace::new(folder.path(), "router")?;
    let start = |arguments: &[&str]| {
        let mut command = vmemkv(VMEMKV);
        command.args(arguments).args(["--json", "--tokens", &tokens, "--own-token", &own]);
        let log = File::options().create(true).append(true).open(&log)?;
        // Not the bare level, which leaves the libraries quiet.
        command.env("VMEMKV_LOG__LEVEL", "trace,h2=trace").stderr(log);
        let process = Process::spawn(command)?;
        process.ready(PATIENCE).map(|_| process)
    };
    let (grpc, http, raft) = (&place.grpc, &place.http, &place.raft);
    let ports = ["--listen", grpc, "--http-listen", http, "--raft-listen", raft];
    let _router = start(&[&["router", "--data", &file("router")], &ports[..]].concat())?;
    let ports = ["--listen", ANY, "--http-listen", ANY, "--routers", grpc];
    let _server = start(&[&["server", "--data", &file("server")], &ports[..]].concat())?;

    let wrong = format!("{token}-with-a-typo");
    for (token, is_right) in [(&token, true), (&wrong, false)] {
        for call in [&["put", SECRET, SECRET][..], &["get", SECRET], &["scan", "--prefix", SECRET]]
        {
            let mut command = vmemkv(VMEMKV);
            let done = command.args(["--addr", grpc, "--token", token]).args(call).output()?;
            ensure!(done.status.success() == is_right, "{call:?}: {done:?}");
        }
    }
    let text = std::fs::read_to_string(&log)?;
    ensure!(text.contains("TRACE"), "the level is not in force");
    let told = text.lines().find(|line| line.contains(SECRET) || line.contains(&token));
    ensure!(told.is_none(), "{told:?}");
    Ok(())
}
