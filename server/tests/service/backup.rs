//! The stream of a backup: its end, what is not sent again, and callers that leave.

use futures::TryStreamExt as _;
use vmemkv_proto::ErrorKind;
use vmemkv_proto::v1;
use vmemkv_proto::v1::node_admin_client::NodeAdminClient;

use crate::harness::{Fixture, channel, error, eventually, fill};

/// All of a backup, but for its last message.
async fn backup(fixture: &Fixture, request: v1::BackupRequest) -> Vec<v1::BackupResponse> {
    let mut admin = NodeAdminClient::new(channel(&fixture.server).await);
    let parts = admin.backup(request).await.unwrap().into_inner();
    let mut parts: Vec<v1::BackupResponse> = parts.try_collect().await.unwrap();
    let done = parts.iter().position(|part| part.done);
    assert_eq!(done, Some(parts.len() - 1));
    parts.pop();
    parts
}

fn bytes(parts: &[v1::BackupResponse]) -> usize {
    parts.iter().map(|part| part.data.len()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_ends_with_its_manifest_and_the_next_one_has_what_is_new() {
    let fixture = Fixture::start().await;
    let mut client = fixture.client().await;
    fill(&mut client, "k", 500, 1000).await;
    let first = backup(&fixture, v1::BackupRequest::default()).await;
    assert_eq!(first.last().unwrap().file, "MANIFEST");
    assert!(first.iter().all(|part| part.kept_bytes == 0) && bytes(&first) > 500_000);
    let state: Vec<u8> = first
        .iter()
        .filter(|part| part.file == "BACKUP")
        .flat_map(|part| part.data.to_vec())
        .collect();
    let state = String::from_utf8(state).unwrap();
    let (shards, older): (Vec<&str>, Vec<&str>) =
        state.lines().partition(|line| line.starts_with("shard "));
    // Id, epoch, revision, and all keys.
    assert_eq!(shards, ["shard 1 1 500 - -"]);
    let older = older.join("\n").into();
    let second = backup(&fixture, v1::BackupRequest { older, bytes_per_second: 0 }).await;
    let kept: u64 = second.iter().map(|part| part.kept_bytes).sum();
    assert!(kept > 500_000 && bytes(&second) < 100_000, "{kept} kept, {} sent", bytes(&second));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_index_ends_a_backup_with_advice_that_helps() {
    let fixture = Fixture::start().await;
    fill(&mut fixture.client().await, "k", 500, 100).await;
    backup(&fixture, v1::BackupRequest::default()).await;
    for file in std::fs::read_dir(fixture.dir.path().join("data/t1")).unwrap() {
        let path = file.unwrap().path();
        let mut content = std::fs::read(&path).unwrap();
        let middle = content.len() / 2;
        content[middle] ^= 1;
        std::fs::write(path, content).unwrap();
    }
    let mut admin = NodeAdminClient::new(channel(&fixture.server).await);
    let parts = admin.backup(v1::BackupRequest::default()).await.unwrap().into_inner();
    let status = parts.try_collect::<Vec<_>>().await.unwrap_err();
    assert!(status.message().contains("back up again"), "{status}");
    backup(&fixture, v1::BackupRequest::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn there_is_one_at_a_time_and_it_ends_with_its_caller() {
    let fixture = Fixture::start().await;
    let mut admin = NodeAdminClient::new(channel(&fixture.server).await);
    let slow = v1::BackupRequest { bytes_per_second: 1000, ..Default::default() };
    let mut first = admin.backup(slow).await.unwrap().into_inner();
    assert!(first.message().await.unwrap().is_some());
    let second = admin.backup(v1::BackupRequest::default()).await.map(|_| ());
    assert_eq!(error(second).kind, ErrorKind::Aborted);
    drop(first);
    eventually(async || admin.clone().backup(v1::BackupRequest::default()).await.is_ok()).await;
    eventually(async || {
        let older = "what is this".into();
        let wrong = v1::BackupRequest { older, bytes_per_second: 0 };
        error(admin.clone().backup(wrong).await.map(|_| ())).kind == ErrorKind::InvalidArgument
    })
    .await;
}
