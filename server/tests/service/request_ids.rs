//! Request ids: a repeat gets the answer of the first and changes nothing, also after a restart.

use std::time::{Duration, UNIX_EPOCH};

use vmemkv_proto::v1;
use vmemkv_proto::v1::{batch_operation, batch_put_result};
use vmemkv_proto::{ApiError, ErrorKind};
use vmemkv_server::Server;

use crate::harness::{Fixture, config, error, get, put, put_operation, ready};

fn id(serial: u64, ack_below: u64) -> Option<v1::RequestId> {
    Some(v1::RequestId { session: 7, serial, ack_below })
}

async fn batch(fixture: &Fixture, frame: v1::BatchPutRequest) -> Vec<v1::BatchPutResult> {
    let mut client = fixture.client().await;
    let answers = client.batch_put(tokio_stream::iter([frame])).await.unwrap();
    let mut answers = answers.into_inner();
    let mut results = Vec::new();
    while let Some(answer) = answers.message().await.unwrap() {
        results.extend(answer.results);
    }
    results
}

#[tokio::test(flavor = "multi_thread")]
async fn m09_a_repeat_changes_nothing() {
    let mut fixture = Fixture::start().await;
    for restarted in [false, true] {
        let mut client = fixture.client().await;
        let first = v1::PutRequest { request_id: id(1, 1), ..put("k", "1") };
        let second = v1::PutRequest { request_id: id(2, 1), ..put("k", "2") };
        assert!(client.put(first.clone()).await.unwrap().into_inner().applied);
        assert!(client.put(second).await.unwrap().into_inner().applied);
        assert!(client.put(first).await.unwrap().into_inner().applied);
        let value = client.get(get("k")).await.unwrap().into_inner().value;
        assert_eq!(value.as_deref(), Some(&b"2"[..]));

        client.put(put("gone", "x")).await.unwrap();
        let delete = v1::DeleteRequest {
            key: "gone".into(),
            request_id: id(3, 1),
            ..v1::DeleteRequest::default()
        };
        let deleted = client.delete(delete.clone()).await.unwrap().into_inner();
        assert!(deleted.applied && deleted.existed, "the answer of the first");
        if restarted {
            let kept = client.get(get("gone")).await.unwrap().into_inner().value;
            assert_eq!(kept.as_deref(), Some(&b"x"[..]), "deleted once, before the restart");
            break;
        }
        let Fixture { router, server, dir } = fixture;
        server.shutdown().await.unwrap();
        let server = Server::start(config(dir.path(), &router)).await.unwrap();
        fixture = Fixture { router, server, dir };
        ready(&fixture.server).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frame_names_its_operations() {
    let fixture = Fixture::start().await;
    let frame = |operations, serial, serial_offsets| v1::BatchPutRequest {
        id: 1,
        operations,
        request_id: id(serial, 1),
        serial_offsets,
        ..v1::BatchPutRequest::default()
    };
    let absent = |key: &str, value: &'static str| {
        let mut operation = put_operation(key, value);
        if let Some(batch_operation::Operation::Put(put)) = &mut operation.operation {
            let absent = v1::condition::Condition::IfAbsent(true);
            put.condition = Some(v1::Condition { condition: Some(absent) });
        }
        operation
    };
    let applied = |results: &[v1::BatchPutResult]| {
        let applied = |result: &v1::BatchPutResult| {
            matches!(result.result, Some(batch_put_result::Result::Applied(_)))
        };
        results.iter().map(applied).collect::<Vec<_>>()
    };
    let all = vec![absent("a", "1"), absent("b", "1"), absent("c", "1")];
    let first = batch(&fixture, frame(all.clone(), 10, Vec::new())).await;
    assert_eq!(applied(&first), [true; 3]);
    assert_eq!(batch(&fixture, frame(all, 10, Vec::new())).await, first);
    // A part of it, as a client sends that has another map by now; and something new.
    let part = vec![absent("c", "1"), absent("a", "1"), absent("a", "2")];
    let part = batch(&fixture, frame(part, 10, vec![2, 0, 7])).await;
    assert_eq!(applied(&part), [true, true, false]);
    // Serial 11 is the one of `b`.
    let misused = batch(&fixture, frame(vec![absent("x", "1")], 11, Vec::new())).await;
    let Some(batch_put_result::Result::Error(misused)) = &misused[0].result else { panic!() };
    let misused = ApiError::from(misused.clone());
    assert_eq!((misused.kind, misused.not_applied), (ErrorKind::InvalidArgument, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_is_deleted_once() {
    let fixture = Fixture::start().await;
    let mut client = fixture.client().await;
    for key in ["r1", "r2", "r3"] {
        client.put(put(key, "v")).await.unwrap();
    }
    let request = v1::DeleteRangeRequest {
        start: "r".into(),
        end: "s".into(),
        request_id: id(1, 1),
        ..v1::DeleteRangeRequest::default()
    };
    let first = client.delete_range(request.clone()).await.unwrap().into_inner();
    assert_eq!((first.deleted, first.done), (3, true));
    client.put(put("r2", "later")).await.unwrap();
    assert_eq!(client.delete_range(request.clone()).await.unwrap().into_inner(), first);
    assert!(client.get(get("r2")).await.unwrap().into_inner().value.is_some());
    // Shards were merged since, and the caller asks for more with the same name.
    let wider = v1::DeleteRangeRequest { end: "t".into(), ..request.clone() };
    let again = client.delete_range(wider).await.unwrap().into_inner();
    assert_eq!((again.done, &again.covered_to[..]), (false, &b"s"[..]));
    // Or the shard was split, and the caller asks for the first half of it.
    let narrower = v1::DeleteRangeRequest { end: "r2".into(), ..request };
    assert_eq!(client.delete_range(narrower).await.unwrap().into_inner(), first);
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_ids_are_refused_and_forgotten_ones_are_unknown() {
    let fixture = Fixture::start().await;
    let mut client = fixture.client().await;
    for wrong in [id(0, 0), id(3, 4), Some(v1::RequestId { session: 0, serial: 1, ack_below: 0 })] {
        let request = v1::PutRequest { request_id: wrong, ..put("k", "v") };
        let refused = error(client.put(request).await);
        assert_eq!((refused.kind, refused.not_applied), (ErrorKind::InvalidArgument, true));
        assert!(refused.message.contains("request_id"), "{refused}");
    }
    let request = |serial, ack| v1::PutRequest { request_id: id(serial, ack), ..put("k", "v") };
    client.put(request(5, 5)).await.unwrap();
    let unknown = error(client.put(request(4, 4)).await);
    assert_eq!((unknown.kind, unknown.not_applied), (ErrorKind::Aborted, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_may_be_an_hour_ahead_of_the_clock() {
    let fixture = Fixture::start().await;
    let mut client = fixture.client().await;
    let ahead_by = |minutes: u64| {
        let clock = UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(minutes * 60);
        let session = u64::try_from(clock.as_micros() << 8).unwrap();
        let request_id = Some(v1::RequestId { session, serial: 1, ack_below: 1 });
        v1::PutRequest { request_id, ..put("k", "v") }
    };
    let refused = error(client.put(ahead_by(65)).await);
    assert_eq!((refused.kind, refused.not_applied), (ErrorKind::Unimplemented, true));
    for word in ["request_id", "check the clocks"] {
        assert!(refused.message.contains(word), "{refused}");
    }
    assert_eq!(client.get(get("k")).await.unwrap().into_inner().value, None);
    client.put(ahead_by(55)).await.unwrap();
}
