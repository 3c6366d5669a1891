//! Frames of BatchGet that follow each other closely: they share writes, and none waits for a later one.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};
use vmemkv_proto::limits::{MAX_BATCH_OPERATIONS, MAX_KEY_BYTES};
use vmemkv_proto::v1;
use vmemkv_proto::v1::batch_get_result::Result::Value;
use vmemkv_server::PrefixRate;

use crate::harness::{Fixture, fill, put, use_up_rate};

const HANGS: Duration = Duration::from_secs(60);

type Answers = Streaming<v1::BatchGetResponse>;

/// Of the first keys that [`fill`] writes.
fn frame(id: u64, prefix: &str, keys: usize) -> v1::BatchGetRequest {
    let keys = (0..keys).map(|index| format!("{prefix}{index:05}").into()).collect();
    v1::BatchGetRequest { id, keys, routes: Vec::new() }
}

async fn send_at_once(fixture: &Fixture, frames: Vec<v1::BatchGetRequest>) -> Answers {
    fixture.client().await.batch_get(tokio_stream::iter(frames)).await.unwrap().into_inner()
}

/// The values of the next frame, which is to have this id.
async fn values(answers: &mut Answers, id: u64) -> Vec<Bytes> {
    let mut values = Vec::new();
    loop {
        let answer =
            timeout(HANGS, answers.message()).await.expect("it is held back").unwrap().unwrap();
        assert_eq!((answer.id, answer.first), (id, values.len() as u64));
        values.extend(answer.results.into_iter().map(|one| match one.result {
            Some(Value(value)) => value,
            other => panic!("{other:?}"),
        }));
        if answer.done {
            return values;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_of_all_sizes_get_their_own_values_before_a_refusal() {
    let fixture = Fixture::start().await;
    let kinds = [("a", 700, 3), ("b", 200, 1024), ("c", 30, 16 << 10), ("d", 4, 300 << 10)];
    for (prefix, count, bytes) in kinds {
        fill(&mut fixture.client().await, prefix, count, bytes).await;
    }
    let asked = (0..121).map(|id| {
        let (prefix, count, bytes) = kinds[id / 3 % kinds.len()];
        (id as u64, prefix, id * 37 % (count + 1), bytes)
    });
    let frames = asked.clone().map(|(id, prefix, keys, _)| frame(id, prefix, keys));
    let too_long =
        v1::BatchGetRequest { keys: vec!["k".into(); MAX_BATCH_OPERATIONS + 1], ..frame(0, "", 0) };
    let mut answers = send_at_once(&fixture, frames.chain([too_long]).collect()).await;
    for (id, _, keys, bytes) in asked {
        let expected: Vec<_> = (0..keys).map(|index| vec![index as u8; bytes]).collect();
        assert!(values(&mut answers, id).await == expected, "frame {id}");
    }
    assert_eq!(answers.message().await.unwrap_err().code(), Code::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_does_not_wait_with_the_frame_behind_it() {
    let rate = PrefixRate { prefix: "slow".into(), operations_per_s: 1.try_into().unwrap() };
    let fixture = Fixture::configured(|config| config.limits.prefixes = vec![rate]).await;
    let mut client = fixture.client().await;
    fill(&mut client, "k", 1, 10).await;
    use_up_rate(&mut client, "slow", 3600).await;
    let mut answers = send_at_once(&fixture, vec![frame(1, "k", 1), frame(2, "slow", 1)]).await;
    assert_eq!(values(&mut answers, 1).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_may_send_its_frames_before_it_reads() {
    // One answer, and a third of the frames, are more than the windows of HTTP/2 take.
    const FRAMES: u64 = 14;
    const KEYS: usize = 128;
    let fixture = Fixture::start().await;
    let (mut client, key) = (fixture.client().await, "k".repeat(MAX_KEY_BYTES));
    client.put(put(&key, vec![7; 32 << 10])).await.unwrap();
    let (frames, requests) = mpsc::channel(1);
    let mut answers = client.batch_get(ReceiverStream::new(requests)).await.unwrap().into_inner();
    for id in 0..FRAMES {
        let frame =
            v1::BatchGetRequest { id, keys: vec![key.clone().into(); KEYS], routes: Vec::new() };
        timeout(HANGS, frames.send(frame)).await.expect("each waits for the other").unwrap();
    }
    for id in 0..FRAMES {
        assert_eq!(values(&mut answers, id).await.len(), KEYS);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_lets_the_frames_finish_that_have_come() {
    let fixture = Fixture::start().await;
    fill(&mut fixture.client().await, "k", 100, 64 << 10).await;
    let frames = vec![frame(1, "k", 100), frame(2, "k", 100), frame(3, "k", 1)];
    let mut answers = send_at_once(&fixture, frames).await;
    values(&mut answers, 1).await;
    let rest = async move {
        values(&mut answers, 2).await;
        values(&mut answers, 3).await;
        assert_eq!(answers.message().await.unwrap(), None);
    };
    tokio::join!(fixture.server.shutdown(), rest).0.unwrap();
}
