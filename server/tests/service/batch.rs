//! BatchGet and BatchPut: order, parts, errors of single keys, limits.

use bytes::Bytes;
use prost::Message as _;
use vmemkv_proto::v1;
use vmemkv_proto::v1::node_admin_client::NodeAdminClient;
use vmemkv_proto::v1::{batch_get_result, batch_operation, batch_put_result};
use vmemkv_proto::{ApiError, ErrorKind};
use vmemkv_server::Server;

use crate::damage::{self, DAMAGED, VALUE_BYTES};
use crate::fake_router::FakeRouter;
use crate::harness::{Fixture, channel, config, error, fill, put_operation, ready, value};

fn keys(id: u64, keys: impl IntoIterator<Item = String>) -> v1::BatchGetRequest {
    let keys = keys.into_iter().map(Bytes::from).collect();
    v1::BatchGetRequest { id, keys, routes: Vec::new() }
}

async fn batch_get(
    fixture: &Fixture,
    frames: Vec<v1::BatchGetRequest>,
) -> Result<Vec<v1::BatchGetResponse>, tonic::Status> {
    let mut client = fixture.client().await;
    let mut answers = client.batch_get(tokio_stream::iter(frames)).await?.into_inner();
    let mut all = Vec::new();
    while let Some(answer) = answers.message().await? {
        all.push(answer);
    }
    Ok(all)
}

async fn batch_put(
    fixture: &Fixture,
    frames: Vec<v1::BatchPutRequest>,
) -> Result<Vec<v1::BatchPutResponse>, tonic::Status> {
    let mut client = fixture.client().await;
    let response = client.batch_put(tokio_stream::iter(frames)).await?;
    assert!(vmemkv_proto::key_order::is_announced(&response));
    let mut answers = response.into_inner();
    let mut all = Vec::new();
    while let Some(answer) = answers.message().await? {
        all.push(answer);
    }
    Ok(all)
}

fn frame(id: u64, operations: Vec<v1::BatchOperation>) -> v1::BatchPutRequest {
    v1::BatchPutRequest { id, operations, ..v1::BatchPutRequest::default() }
}

/// A frame that is refused as a whole.
fn wrong_frame() -> v1::BatchPutRequest {
    v1::BatchPutRequest { serial_offsets: vec![1, 2], ..frame(2, vec![put_operation("b", "2")]) }
}

#[tokio::test(flavor = "multi_thread")]
async fn ff01_large_answers_arrive_at_a_stock_client() {
    let fixture = Fixture::start().await;
    fill(&mut fixture.client().await, "k", 64, 256 << 10).await;
    let names = (0..64).map(|index| format!("k{index:05}"));
    let answers = batch_get(&fixture, vec![keys(5, names)]).await.unwrap();
    let mut next = 0;
    for (index, answer) in answers.iter().enumerate() {
        assert!(answer.encoded_len() < 4 << 20);
        assert_eq!((answer.id, answer.first), (5, next));
        assert_eq!(answer.done, index + 1 == answers.len());
        for result in &answer.results {
            let Some(batch_get_result::Result::Value(value)) = &result.result else {
                panic!("no value for key {next}");
            };
            assert_eq!(value.len(), 256 << 10);
            assert!(value.iter().all(|byte| u64::from(*byte) == next));
            next += 1;
        }
    }
    assert_eq!(next, 64);
    assert!(answers.len() > 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_key_fails_itself_only() {
    let fixture = Fixture::with_shards(&[(1, "a", "m")]).await;
    fill(&mut fixture.client().await, "k", 1, 100).await;
    let names = ["k00000", "", "zzz", "b", "k00000"].map(str::to_owned);
    let answers = batch_get(&fixture, vec![keys(1, names)]).await.unwrap();
    let results: Vec<_> = answers.into_iter().flat_map(|answer| answer.results).collect();
    let kinds: Vec<_> = results
        .into_iter()
        .map(|result| match result.result.unwrap() {
            batch_get_result::Result::Value(value) => Ok(Some(value.len())),
            batch_get_result::Result::Missing(true) => Ok(None),
            batch_get_result::Result::Missing(false) => panic!("not missing"),
            batch_get_result::Result::Error(error) => Err(ApiError::from(error).kind),
        })
        .collect();
    assert_eq!(
        kinds,
        [
            Ok(Some(100)),
            Err(ErrorKind::InvalidArgument),
            Err(ErrorKind::FailedPrecondition),
            Ok(None),
            Ok(Some(100)),
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_are_checked_on_either_side_of_an_invalid_key() {
    use ErrorKind::{FailedPrecondition, InvalidArgument};

    let fixture = Fixture::start().await;
    let routes = vec![v1::RouteHint { shard_id: 1, epoch: 1, node_id: u64::MAX }];
    let frame = v1::BatchGetRequest { routes, ..keys(1, ["a", "", "b"].map(str::to_owned)) };
    let answers = batch_get(&fixture, vec![frame]).await.unwrap();
    let kinds = answers.into_iter().flat_map(|answer| answer.results).map(|one| match one.result {
        Some(batch_get_result::Result::Error(error)) => ApiError::from(error).kind,
        read => panic!("admitted: {read:?}"),
    });
    assert_eq!(
        kinds.collect::<Vec<_>>(),
        [FailedPrecondition, InvalidArgument, FailedPrecondition]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_are_applied_and_answered_in_order() {
    let fixture = Fixture::start().await;
    let frames = (0..200).map(|id| {
        let operations = (0..5).map(|n| put_operation("same", format!("{id}-{n}"))).collect();
        frame(id, operations)
    });
    let answers = batch_put(&fixture, frames.collect()).await.unwrap();
    let ids: Vec<_> = answers.iter().map(|answer| answer.id).collect();
    assert_eq!(ids, (0..200).collect::<Vec<_>>());
    assert!(answers.iter().all(|answer| answer.done && answer.results.len() == 5));
    assert_eq!(value(&mut fixture.client().await, "same").await, Some("199-4".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn results_of_a_put_frame_say_what_happened() {
    let fixture = Fixture::with_shards(&[(1, "a", "m")]).await;
    let delete = |key: &'static str| v1::BatchOperation {
        operation: Some(batch_operation::Operation::Delete(v1::DeleteOperation {
            key: key.into(),
            condition: None,
        })),
    };
    let mut if_absent = put_operation("b", "2");
    let mut expiring = put_operation("c", "3");
    if let Some(batch_operation::Operation::Put(put)) = &mut if_absent.operation {
        let is = v1::condition::Condition::IfAbsent(true);
        put.condition = Some(v1::Condition { condition: Some(is) });
    }
    if let Some(batch_operation::Operation::Put(put)) = &mut expiring.operation {
        put.ttl_ms = Some(0);
    }
    let operations = vec![
        put_operation("b", "1"),
        if_absent,
        delete("b"),
        delete("b"),
        expiring,
        put_operation("z", "elsewhere"),
        v1::BatchOperation { operation: None },
    ];
    let answers = batch_put(&fixture, vec![frame(9, operations)]).await.unwrap();
    assert_eq!(answers.len(), 1);
    let results = &answers[0].results;
    let is = |at: usize| results[at].result.clone().unwrap();
    let failed = |at: usize| match is(at) {
        batch_put_result::Result::Error(error) => ApiError::from(error),
        other => panic!("{other:?}"),
    };
    let current = Some("1".into());
    assert_eq!(is(0), batch_put_result::Result::Applied(true));
    let not_applied = v1::NotApplied { current, refused_by: None };
    assert_eq!(is(1), batch_put_result::Result::NotApplied(not_applied));
    assert_eq!((is(2), results[2].existed), (batch_put_result::Result::Applied(true), true));
    assert_eq!((is(3), results[3].existed), (batch_put_result::Result::Applied(true), false));
    assert_eq!(failed(4).kind, ErrorKind::InvalidArgument);
    assert!(failed(4).message.contains("ttl_ms"));
    assert_eq!(failed(5).kind, ErrorKind::FailedPrecondition);
    assert!(failed(5).not_applied && failed(5).routing.is_some());
    assert_eq!(failed(6).kind, ErrorKind::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_conditions_met_come_in_parts() {
    let fixture = Fixture::start().await;
    fill(&mut fixture.client().await, "k", 12, 512 << 10).await;
    let operations = (0..12)
        .map(|index| {
            let mut operation = put_operation(&format!("k{index:05}"), "x");
            if let Some(batch_operation::Operation::Put(put)) = &mut operation.operation {
                let is = v1::condition::Condition::IfAbsent(true);
                put.condition = Some(v1::Condition { condition: Some(is) });
            }
            operation
        })
        .collect();
    let answers = batch_put(&fixture, vec![frame(1, operations)]).await.unwrap();
    assert!(answers.iter().all(|answer| answer.encoded_len() < 4 << 20));
    assert_eq!(answers.iter().map(|answer| answer.results.len()).sum::<usize>(), 12);
    assert_eq!(answers.iter().filter(|answer| answer.done).count(), 1);
    assert!(answers.last().unwrap().done);
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_beyond_the_limits_are_refused() {
    let fixture = Fixture::start().await;
    let many = keys(1, (0..4097).map(|index| format!("k{index}")));
    let refused = error(batch_get(&fixture, vec![many]).await);
    assert_eq!(refused.kind, ErrorKind::InvalidArgument);
    assert!(refused.message.contains("4096"), "{refused}");

    let operations = (0..4097).map(|index| put_operation(&format!("k{index}"), "v")).collect();
    let refused = error(batch_put(&fixture, vec![frame(1, operations)]).await);
    assert_eq!(refused.kind, ErrorKind::InvalidArgument);
    assert!(refused.message.contains("4096"), "{refused}");

    let routes = vec![v1::RouteHint::default(); 4097];
    let get = v1::BatchGetRequest { routes: routes.clone(), ..Default::default() };
    assert!(error(batch_get(&fixture, vec![get]).await).message.contains("routes"));
    let put = v1::BatchPutRequest { routes, ..Default::default() };
    assert!(error(batch_put(&fixture, vec![put]).await).message.contains("routes"));

    let large = vec![0; 3 << 20];
    let operations = vec![put_operation("a", large.clone()), put_operation("b", large)];
    let refused = error(batch_put(&fixture, vec![frame(1, operations)]).await);
    assert_eq!(refused.kind, ErrorKind::InvalidArgument);
    assert!(refused.message.contains("4194304"), "{refused}");
    assert_eq!(value(&mut fixture.client().await, "a").await, None);

    let alone = frame(1, vec![put_operation("a", vec![0; 8 << 20])]);
    let answers = batch_put(&fixture, vec![alone]).await.unwrap();
    assert!(answers[0].done);
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_frames_are_answered_before_a_refusal() {
    let fixture = Fixture::start().await;
    let mut client = fixture.client().await;
    let frames = vec![frame(1, vec![put_operation("a", "1")]), wrong_frame()];
    let mut answers = client.batch_put(tokio_stream::iter(frames)).await.unwrap().into_inner();
    let first = answers.message().await.unwrap().unwrap();
    assert!(first.id == 1 && first.done);
    let refused = error(answers.message().await);
    assert_eq!(refused.kind, ErrorKind::InvalidArgument);
    assert!(refused.message.contains("serial_offsets"));
    assert_eq!(value(&mut client, "b").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_behind_a_refused_frame_is_applied() {
    let fixture = Fixture::start().await;
    let mut client = fixture.client().await;
    for round in 0..20 {
        let (a, z) = (format!("a{round}"), format!("z{round}"));
        let bad = if round % 2 == 0 {
            wrong_frame()
        } else {
            frame(2, (0..4097).map(|_| put_operation("b", "2")).collect())
        };
        let frames = vec![
            frame(1, vec![put_operation(&a, "1")]),
            bad,
            frame(3, vec![put_operation(&z, "3")]),
        ];
        let mut answers = client.batch_put(tokio_stream::iter(frames)).await.unwrap().into_inner();
        let first = answers.message().await.unwrap().unwrap();
        assert!(first.id == 1 && first.done);
        assert!(error(answers.message().await).not_applied);
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        assert_eq!(value(&mut client, &a).await, Some("1".into()));
        assert_eq!(value(&mut client, "b").await, None);
        assert_eq!(value(&mut client, &z).await, None, "round {round}");

        let many = keys(2, (0..4097).map(|_| a.clone()));
        let frames = vec![keys(1, [a.clone()]), many, keys(3, [a])];
        let mut answers = client.batch_get(tokio_stream::iter(frames)).await.unwrap().into_inner();
        let first = answers.message().await.unwrap().unwrap();
        assert!(first.id == 1 && first.done);
        assert_eq!(error(answers.message().await).kind, ErrorKind::InvalidArgument);
    }
}

/// A put that finds the disk full waits for space, for seconds if some is being reclaimed. The puts of a
/// frame would do so one after the other.
#[tokio::test(flavor = "multi_thread")]
async fn a_frame_waits_for_disk_space_once() {
    let dir = tempfile::tempdir().unwrap();
    let router = FakeRouter::start(&[(1, "", "")]).await;
    let mut config = config(dir.path(), &router);
    config.engine.capacity_bytes = Some(64 << 20);
    config.engine.background = false;
    let server = Server::start(config).await.unwrap();
    let fixture = Fixture { router, server, dir };
    ready(&fixture.server).await;
    let value = Bytes::from(vec![7; 100_000]);
    for round in 0..1000 {
        let mut operations: Vec<_> =
            (0..20).map(|n| put_operation(&format!("{round:03}/{n:02}"), value.clone())).collect();
        for key in ["000/00".to_owned(), format!("{round:03}/19")] {
            let delete = v1::DeleteOperation { key: key.into(), ..Default::default() };
            let delete = batch_operation::Operation::Delete(delete);
            operations.push(v1::BatchOperation { operation: Some(delete) });
        }
        let answers = batch_put(&fixture, vec![frame(1, operations)]).await.unwrap();
        let results: Vec<_> = answers
            .into_iter()
            .flat_map(|answer| answer.results)
            .map(|r| r.result.unwrap())
            .collect();
        let is_refused = |result: &batch_put_result::Result| {
            matches!(result, batch_put_result::Result::Error(error)
                if error.code == tonic::Code::ResourceExhausted as i32 && error.not_applied)
        };
        let Some(first) = results.iter().position(is_refused) else { continue };
        assert!(results[first..20].iter().all(is_refused), "{results:?}");
        assert_eq!(results[20], batch_put_result::Result::Applied(true), "deletes go on");
        assert!(
            is_refused(&results[21]),
            "M23: not past the put of their key, which may come again"
        );
        let mut admin = NodeAdminClient::new(channel(&fixture.server).await);
        let stats = admin.get_stats(v1::GetStatsRequest::default()).await.unwrap().into_inner();
        assert_eq!(stats.stalls.unwrap().disk_refusals, 1, "the others were not tried");
        return;
    }
    panic!("the disk is never full");
}

#[tokio::test(flavor = "multi_thread")]
async fn values_from_the_disk_and_from_memory_keep_their_order_and_damage_fails_alone() {
    let fixture = damage::fixture().await;
    let name = |number: u8| format!("k{number:05}");
    // A scan finds the damage even on a file system that keeps everything in memory.
    let scan = v1::ScanRequest { start: name(DAMAGED).into(), limit: 1, ..Default::default() };
    let mut scanned = fixture.client().await.scan(scan).await.unwrap().into_inner();
    assert_eq!(scanned.message().await.unwrap_err().code(), tonic::Code::DataLoss);
    // The first frame brings every third value to memory.
    for step in [3, 1] {
        let numbers = (0..210).step_by(step);
        let answers = batch_get(&fixture, vec![keys(1, numbers.clone().map(name))]).await.unwrap();
        let results: Vec<_> = answers.into_iter().flat_map(|answer| answer.results).collect();
        assert_eq!(results.len(), numbers.len());
        for (number, result) in numbers.zip(results) {
            let is_right = match result.result.unwrap() {
                batch_get_result::Result::Value(value) => value == vec![number; VALUE_BYTES],
                batch_get_result::Result::Missing(_) => number >= 200,
                batch_get_result::Result::Error(error) => {
                    (number, ApiError::from(error).kind) == (DAMAGED, ErrorKind::DataLoss)
                }
            };
            assert!(is_right, "key {number}");
        }
    }
}
