//! The keys of a prefix are served at its rate, by every method, and other keys as fast as ever.

use std::time::{Duration, Instant};

use tonic::transport::Channel;
use tonic::{Request, Status};
use vmemkv_proto::v1::batch_put_result::Result::{Applied, Error};
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_proto::{ErrorKind, v1};
use vmemkv_secure::{AuthSettings, sha256_of};
use vmemkv_server::{PrefixRate, Server};

use crate::fake_router::FakeRouter;
use crate::harness::{
    Fixture, config, error, eventually, fill, get, put, put_operation, use_up_rate,
};

fn hot(operations_per_s: u32) -> PrefixRate {
    PrefixRate { prefix: "hot".into(), operations_per_s: operations_per_s.try_into().unwrap() }
}

async fn limited_to(operations_per_s: u32) -> Fixture {
    Fixture::configured(|config| config.limits.prefixes = vec![hot(operations_per_s)]).await
}

/// Every single call about the keys that begin so.
async fn single_calls(
    client: &mut KvClient<Channel>,
    key: &'static str,
) -> [Result<(), Status>; 6] {
    let (start, end) = (key.into(), format!("{key}~").into());
    let range = v1::ChecksumRequest { start, end, route: None };
    let (start, end) = (range.start.clone(), range.end.clone());
    [
        client.get(get(key)).await.map(drop),
        client.put(put(key, "v")).await.map(drop),
        client.delete(v1::DeleteRequest { key: key.into(), ..Default::default() }).await.map(drop),
        client
            .increment(v1::IncrementRequest { key: key.into(), ..Default::default() })
            .await
            .map(drop),
        client.checksum(range).await.map(drop),
        client
            .delete_range(v1::DeleteRangeRequest { start, end, ..Default::default() })
            .await
            .map(drop),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn single_calls_beyond_the_rate_are_refused_with_a_time_and_others_go_on() {
    let fixture = limited_to(1).await;
    let mut client = fixture.client().await;
    use_up_rate(&mut client, "hot", 3600).await;
    for answer in single_calls(&mut client, "hot1").await {
        let refused = error(answer);
        assert_eq!(refused.kind, ErrorKind::ResourceExhausted);
        assert!(refused.not_applied && refused.retry_after_ms > Some(3_000_000), "{refused:?}");
        assert!(refused.message.contains("\"hot\" is good for 1 operations"), "{refused}");
    }
    for answer in single_calls(&mut client, "cold").await {
        answer.unwrap();
    }
    fill(&mut client, "cold", 10_000, 1).await;
    assert!(fixture.metric("vmemkv_rpc_throttled_total").await >= 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_are_slowed_to_the_rate() {
    let fixture = limited_to(1000).await;
    let mut client = fixture.client().await;
    let began = Instant::now();
    // A second's worth passes at once; each step waits for those before it.
    let is_behind = |keys: u64| began.elapsed() >= Duration::from_millis(keys - 1000);
    fill(&mut client, "hot", 1500, 1).await;
    let frame = v1::BatchGetRequest { keys: vec!["hot00001".into(); 500], ..Default::default() };
    let mut answers = client.batch_get(tokio_stream::iter([frame])).await.unwrap().into_inner();
    let mut read = 0;
    while let Some(answer) = answers.message().await.unwrap() {
        assert!(answer.first == read && is_behind(1500 + read));
        read += answer.results.len() as u64;
        assert_eq!(answer.done, read == 500);
    }
    assert_eq!(read, 500);
    let scan = v1::ScanRequest { limit: 500, ..Default::default() };
    let mut parts = client.scan(scan).await.unwrap().into_inner();
    let mut entries = 0;
    while let Some(part) = parts.message().await.unwrap() {
        entries += part.entries.len() as u64;
        assert!(is_behind(2000 + entries - 1));
    }
    assert_eq!(entries, 500);
    client.get(get("hot00001")).await.unwrap();
    assert!(is_behind(2500));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frame_whose_caller_leaves_is_neither_done_nor_counted() {
    let fixture = limited_to(1).await;
    let mut client = fixture.client().await;
    use_up_rate(&mut client, "hot", 1000).await;
    let asker = client.clone();
    let wait_s = async || error(asker.clone().get(get("hot")).await).retry_after_ms.unwrap() / 1000;
    let operations = vec![put_operation("hot", "late"); 1000];
    let frame = v1::BatchPutRequest { operations, atomic: true, ..Default::default() };
    let answers = client.batch_put(tokio_stream::iter([frame])).await.unwrap();
    eventually(async || wait_s().await > 1000).await;
    drop(answers);
    eventually(async || wait_s().await < 1000).await;
    assert_eq!(fixture.metric("vmemkv_rpc_stopped_by_caller_total").await, 1);
}

/// Minutes' worth of a rate of 20.
fn long_frame() -> v1::BatchPutRequest {
    let operations = (0..4000).map(|n| put_operation(&format!("hot{n:05}"), "v")).collect();
    v1::BatchPutRequest { operations, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_frames_take_turns_with_each_other_and_with_single_calls() {
    let fixture = limited_to(20).await;
    let mut client = fixture.client().await;
    let gets = v1::BatchGetRequest { keys: vec!["hot".into(); 4000], ..Default::default() };
    let mut read = client.batch_get(tokio_stream::once(gets)).await.unwrap().into_inner();
    let mut written =
        client.batch_put(tokio_stream::once(long_frame())).await.unwrap().into_inner();
    for _ in 0..5 {
        assert!((1..=20).contains(&read.message().await.unwrap().unwrap().results.len()));
        assert!((1..=20).contains(&written.message().await.unwrap().unwrap().results.len()));
        assert_eq!(client.get(get("hot03999")).await.unwrap().into_inner().value, None);
    }
    drop((read, written));
    eventually(async || fixture.metric("vmemkv_rpc_stopped_by_caller_total").await == 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_between_two_portions_tells_which_writes_were_done() {
    let fixture = limited_to(20).await;
    let mut client = fixture.client().await;
    let mut answers =
        client.batch_put(tokio_stream::once(long_frame())).await.unwrap().into_inner();
    let mut results = answers.message().await.unwrap().unwrap().results;
    let Fixture { router, server, dir } = fixture;
    let read = async {
        while let Ok(Some(answer)) = answers.message().await {
            results.extend(answer.results);
        }
    };
    tokio::join!(server.shutdown(), read).0.unwrap();
    let applied = results.iter().take_while(|result| result.result == Some(Applied(true))).count();
    assert!(results.len() == 4000 && (1..4000).contains(&applied), "{applied}");
    for rest in &results[applied..] {
        assert!(matches!(&rest.result, Some(Error(error)) if error.not_applied), "{rest:?}");
    }
    let server = Server::start(config(dir.path(), &router)).await.unwrap();
    let fixture = Fixture { router, server, dir };
    let client = fixture.client().await;
    let sum = async || client.clone().checksum(v1::ChecksumRequest::default()).await;
    eventually(async || sum().await.is_ok()).await;
    assert_eq!(sum().await.unwrap().into_inner().count, applied as u64);
}

/// A server with the tokens `cluster` and `other`, whose entry ends so; a client, once it is served.
async fn with_tokens(other: &str) -> (Fixture, KvClient<Channel>) {
    let dir = tempfile::tempdir().unwrap();
    let (tokens, own) = (dir.path().join("tokens.toml"), dir.path().join("own.token"));
    let entry = |name, rest| {
        format!("[[tokens]]\nname = '{name}'\nsha256 = '{}'\n{rest}\n", sha256_of(name))
    };
    let known = entry("cluster", "grants = [{ role = 'cluster' }]") + &entry("other", other);
    std::fs::write(&tokens, known).unwrap();
    std::fs::write(&own, "cluster").unwrap();
    let router = FakeRouter::start(&[(1, "", "")]).await;
    let mut config = config(dir.path(), &router);
    config.limits.prefixes = vec![hot(1)];
    config.auth = AuthSettings { tokens: Some(tokens), own_token: Some(own) };
    let fixture = Fixture { router, server: Server::start(config).await.unwrap(), dir };
    let client = fixture.client().await;
    eventually(async || client.clone().get(shown("cluster", get("cold"))).await.is_ok()).await;
    (fixture, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_a_token_is_not_good_for_use_up_nothing() {
    let (_fixture, mut client) = with_tokens("grants = [{ role = 'read', prefix = 'cold' }]").await;
    let frame = v1::BatchGetRequest { keys: vec!["hot".into(); 4000], ..Default::default() };
    let answers = client.batch_get(shown("other", tokio_stream::iter([frame]))).await;
    let answer = answers.unwrap().into_inner().message().await.unwrap().unwrap();
    assert!(answer.results.len() > 100, "they were refused at the rate");
    client.get(shown("cluster", get("hot"))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_of_a_batch_that_waits_for_its_token_ends_with_its_deadline() {
    let (_fixture, mut client) =
        with_tokens("grants = [{ role = 'read' }]\noperations_per_s = 3").await;
    let (ask, scans) = tokio::sync::mpsc::channel(1);
    let mut request = shown("other", tokio_stream::wrappers::ReceiverStream::new(scans));
    request.set_timeout(Duration::from_secs(5));
    let mut parts = client.batch_scan(request).await.unwrap().into_inner();
    // Twenty minutes' worth, once the stream is open.
    let operations = vec![put_operation("cold", "v"); 3600];
    let frame = v1::BatchPutRequest { operations, atomic: true, ..Default::default() };
    let answers = client.batch_put(shown("other", tokio_stream::iter([frame]))).await;
    answers.unwrap().into_inner().message().await.unwrap();
    // A slow machine may have ended the stream already.
    drop(ask.send(v1::BatchScanRequest { id: 1, scan: Some(v1::ScanRequest::default()) }).await);
    drop(ask);
    let end = tokio::time::timeout(Duration::from_secs(60), parts.message()).await.unwrap();
    assert_eq!(error(end).kind, ErrorKind::DeadlineExceeded);
}

fn shown<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    request
}
