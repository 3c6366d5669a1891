//! A connection that reads nothing, or sends more than can be done, gets its share of the server's memory and no more.

use std::time::Duration;

use futures::future::join_all;
use tokio_stream::once;
use tonic::transport::Endpoint;
use tonic::{Code, Status};
use vmemkv_proto::v1::batch_operation::Operation;
use vmemkv_proto::v1::batch_put_result::Result::{Applied, Error};
use vmemkv_proto::v1::condition::Condition;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_proto::{ApiError, v1};
use vmemkv_server::PrefixRate;

use crate::harness::{Fixture, eventually, fill, get, put, put_operation, use_up_rate, value};

const LIMIT_BYTES: u64 = 256 << 20;
const MIB: usize = 1 << 20;

async fn small() -> Fixture {
    Fixture::configured(|config| {
        config.limits.buffer_bytes = Some(LIMIT_BYTES);
        let operations_per_s = 1.try_into().unwrap();
        config.limits.prefixes = vec![PrefixRate { prefix: "slow".into(), operations_per_s }];
    })
    .await
}

/// A client that lets the server send next to nothing before it is read.
async fn narrow(fixture: &Fixture) -> KvClient<tonic::transport::Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{}", fixture.server.grpc_addr())).unwrap();
    let endpoint =
        endpoint.initial_stream_window_size(16 << 10).initial_connection_window_size(64 << 20);
    KvClient::new(endpoint.connect().await.unwrap())
}

/// Waits until calls were shed; the connection has no more than its share, and another one is served.
async fn is_shed_and_others_go_on(fixture: &Fixture) {
    eventually(async || fixture.metric("vmemkv_rpc_buffer_shed_total").await > 0).await;
    let held = async || fixture.metric("vmemkv_rpc_buffer_bytes").await;
    eventually(async || (LIMIT_BYTES / 8..=LIMIT_BYTES * 3 / 8).contains(&held().await)).await;
    let mut other = fixture.client().await;
    other.put(put("other", vec![1; 2 * MIB])).await.unwrap();
    assert_eq!(value(&mut other, "other").await.unwrap().len(), 2 * MIB);
}

async fn all_is_free(fixture: &Fixture) {
    eventually(async || fixture.metric("vmemkv_rpc_buffer_bytes").await == 0).await;
}

fn says_what_to_do(status: Status) {
    let error = ApiError::from(status);
    assert!(error.not_applied && error.retry_after_ms.is_some(), "{error}");
    assert!(error.message.contains("limits.buffer_bytes"), "{error}");
}

/// A write that meets a value.
fn if_absent(atomic: bool) -> v1::BatchPutRequest {
    let condition = Some(v1::Condition { condition: Some(Condition::IfAbsent(true)) });
    let put = v1::PutOperation { key: "k00000".into(), condition, ..Default::default() };
    let operations = vec![v1::BatchOperation { operation: Some(Operation::Put(put)) }];
    v1::BatchPutRequest { operations, atomic, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_answers_of_any_kind_are_shed_beyond_a_share() {
    for kind in ["scan", "batch", "watch", "condition", "atomic"] {
        let fixture = small().await;
        let mut client = narrow(&fixture).await;
        let frame = v1::BatchGetRequest { keys: vec!["k00000".into(); 9], ..Default::default() };
        let mut unread: Vec<Box<dyn Send>> = Vec::new();
        fill(&mut client, "k", 4, MIB).await;
        for _ in 0..150 {
            unread.push(match kind {
                "scan" => Box::new(client.scan(v1::ScanRequest::default()).await.unwrap()),
                "watch" => Box::new(client.watch(v1::WatchRequest::default()).await.unwrap()),
                "batch" => Box::new(client.batch_get(once(frame.clone())).await.unwrap()),
                _ => Box::new(client.batch_put(once(if_absent(kind == "atomic"))).await.unwrap()),
            });
        }
        fill(&mut fixture.client().await, "k", 1, MIB).await;
        is_shed_and_others_go_on(&fixture).await;
        says_what_to_do(client.get(get("other")).await.unwrap_err());
        drop(unread);
        all_is_free(&fixture).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_results_count_though_their_frames_were_tiny() {
    let fixture = small().await;
    let mut client = narrow(&fixture).await;
    let operations = vec![v1::BatchOperation::default(); 4096];
    let frames = vec![v1::BatchPutRequest { operations, ..Default::default() }; 16];
    let unread = client.batch_put(tokio_stream::iter(frames)).await.unwrap();
    eventually(async || fixture.metric("vmemkv_rpc_buffer_bytes").await > 2 << 20).await;
    drop(unread);
    all_is_free(&fixture).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_condition_whose_value_has_no_room_fails_itself_only() {
    let fixture = small().await;
    let mut client = narrow(&fixture).await;
    fill(&mut client, "k", 1, MIB).await;
    let mut unread = Vec::new();
    while fixture.metric("vmemkv_rpc_buffer_shed_total").await == 0 {
        assert!(unread.len() < 500, "nothing is shed");
        unread.push(client.batch_put(once(if_absent(false))).await.unwrap());
    }
    let mut frame = if_absent(false);
    frame.operations.push(put_operation("other", "v"));
    let mut answers = client.batch_put(once(frame)).await.unwrap().into_inner();
    let results = answers.message().await.unwrap().unwrap().results.into_iter();
    let results: Vec<_> = results.filter_map(|result| result.result).collect();
    let [Error(shed), Applied(true)] = &results[..] else { panic!("{} results", results.len()) };
    says_what_to_do(ApiError::from(shed.clone()).to_status());
}

#[tokio::test(flavor = "multi_thread")]
async fn many_stalled_scans_of_small_values_stay_open_with_little_each() {
    let fixture = small().await;
    let mut client = narrow(&fixture).await;
    fill(&mut client, "k", 5000, 1000).await;
    let mut scans = Vec::new();
    for _ in 0..200 {
        scans.push(client.scan(v1::ScanRequest::default()).await.unwrap().into_inner());
    }
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(fixture.metric("vmemkv_rpc_buffer_bytes").await <= LIMIT_BYTES / 3);
    let (last, mut entries) = (scans.last_mut().unwrap(), 0);
    while let Some(part) = last.message().await.unwrap() {
        entries += part.entries.len();
    }
    assert_eq!((entries, fixture.metric("vmemkv_rpc_buffer_shed_total").await), (5000, 0));
    drop(scans);
    all_is_free(&fixture).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_wait_are_shed_beyond_a_share_and_not_done() {
    let fixture = small().await;
    let client = fixture.client().await;
    // An hour's worth of its rate: frames behind it wait.
    use_up_rate(&mut client.clone(), "slow", 3600).await;
    let frames = (0..50).map(|_| {
        let operations = vec![put_operation("slow", vec![0; 2 * MIB])];
        let frame = v1::BatchPutRequest { operations, ..Default::default() };
        let mut client = client.clone();
        tokio::spawn(async move {
            let mut answers = client.batch_put(once(frame)).await?.into_inner();
            answers.message().await
        })
    });
    let frames: Vec<_> = frames.collect();
    is_shed_and_others_go_on(&fixture).await;
    eventually(async || frames.iter().any(tokio::task::JoinHandle::is_finished)).await;
    frames.iter().for_each(tokio::task::JoinHandle::abort);
    for answer in join_all(frames).await.into_iter().flatten() {
        let status = answer.unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted);
        says_what_to_do(status);
    }
    all_is_free(&fixture).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_of_the_largest_values_that_are_read_in_turn_are_not_shed() {
    let fixture = small().await;
    let mut client = narrow(&fixture).await.max_decoding_message_size(16 * MIB);
    client.put(put("k", vec![1; 8 * MIB])).await.unwrap();
    let frame = |keys| v1::BatchGetRequest { keys: vec!["k".into(); keys], ..Default::default() };
    // Many frames of one stream; then streams as the Rust client has them on a connection.
    for streams in [vec![vec![frame(1); 16]], vec![vec![frame(4)]; 4]] {
        let (mut open, mut values) = (Vec::new(), 0);
        for frames in streams {
            open.push(client.batch_get(tokio_stream::iter(frames)).await.unwrap().into_inner());
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
        for mut answers in open {
            while let Some(answer) = answers.message().await.unwrap() {
                values += answer.results.len();
            }
        }
        assert_eq!(values, 16);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_that_are_read_carry_more_than_their_share() {
    let fixture = small().await;
    let mut client = fixture.client().await;
    fill(&mut client, "k", 300, 512 << 10).await;
    let frame = v1::BatchGetRequest { keys: vec!["k00000".into(); 400], ..Default::default() };
    let mut values = client.batch_get(once(frame)).await.unwrap().into_inner();
    while values.message().await.unwrap().is_some() {}
    let mut parts = client.scan(v1::ScanRequest::default()).await.unwrap().into_inner();
    while parts.message().await.unwrap().is_some() {}
    all_is_free(&fixture).await;
}
