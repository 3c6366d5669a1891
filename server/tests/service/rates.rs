//! The keys of a prefix are served at its rate, by every method, and other keys as fast as ever.

use std::time::{Duration, Instant};

use tonic::Status;
use tonic::transport::Channel;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_proto::{ErrorKind, v1};
use vmemkv_server::PrefixRate;

use crate::harness::{Fixture, error, fill, get, put};

async fn limited_to(operations_per_s: u32) -> Fixture {
    let operations_per_s = operations_per_s.try_into().unwrap();
    let rate = PrefixRate { prefix: "hot".into(), operations_per_s };
    Fixture::configured(|config| config.limits.prefixes = vec![rate]).await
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
    // An hour's worth: it passes, and who comes behind pays.
    fill(&mut client, "hot", 3600, 1).await;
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
    assert_eq!(answers.message().await.unwrap().unwrap().results.len(), 500);
    assert!(is_behind(1500));
    let scan = v1::ScanRequest { limit: 500, ..Default::default() };
    let mut parts = client.scan(scan).await.unwrap().into_inner();
    for sent in (2000..2500).step_by(100) {
        assert_eq!(parts.message().await.unwrap().unwrap().entries.len(), 100);
        assert!(is_behind(sent));
    }
    client.get(get("hot00001")).await.unwrap();
    assert!(is_behind(2500));
}
