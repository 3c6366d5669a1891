//! What routers are told of a damaged record.

use std::os::unix::fs::FileExt as _;

use vmemkv_proto::v1;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_proto::v1::node_admin_client::NodeAdminClient;
use vmemkv_server::Server;

use crate::harness::{Fixture, channel, config, eventually, fill, put, ready};

pub(crate) const VALUE_BYTES: usize = 20_000;
/// The number of the key whose value is damaged.
pub(crate) const DAMAGED: u8 = 77;

/// A server with 200 values that it has not read yet, one of them damaged.
pub(crate) async fn fixture() -> Fixture {
    let Fixture { router, server, dir } = Fixture::start().await;
    fill(&mut KvClient::new(channel(&server).await), "k", 200, VALUE_BYTES).await;
    server.shutdown().await.unwrap();
    let mut damaged = 0;
    for entry in std::fs::read_dir(dir.path().join("data/t2")).unwrap() {
        let path = entry.unwrap().path();
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        let bytes = std::fs::read(&path).unwrap();
        if let Some(line) = bytes.chunks(64).position(|line| line == [DAMAGED; 64]) {
            file.write_all_at(&[0], 64 * line as u64).unwrap();
            damaged += 1;
        }
        file.sync_all().unwrap();
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    }
    assert_eq!(damaged, 1);
    let server = Server::start(config(dir.path(), &router)).await.unwrap();
    ready(&server).await;
    Fixture { router, server, dir }
}

async fn verify(fixture: &Fixture) -> Vec<String> {
    let mut admin = NodeAdminClient::new(channel(&fixture.server).await);
    admin.verify(v1::VerifyRequest::default()).await.unwrap().into_inner().problems
}

async fn is_reported(fixture: &Fixture) -> bool {
    fixture.router.with(|script| script.heartbeats.clear());
    // The first may have been on its way.
    eventually(async || fixture.router.with(|script| script.heartbeats.len() > 1)).await;
    fixture.router.with(|script| script.heartbeats[1].damaged)
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_reported_from_when_it_is_met_until_a_verification_finds_none() {
    let key = format!("k{DAMAGED:05}");
    for is_met_by_a_read in [true, false] {
        let fixture = fixture().await;
        let mut client = fixture.client().await;
        assert!(!is_reported(&fixture).await);
        if is_met_by_a_read {
            let scan = v1::ScanRequest { start: key.clone().into(), limit: 1, ..<_>::default() };
            client.scan(scan).await.unwrap().into_inner().message().await.unwrap_err();
        } else {
            assert_eq!(verify(&fixture).await.len(), 1);
        }
        assert!(is_reported(&fixture).await);
        client.put(put(&key, "written again")).await.unwrap();
        assert!(is_reported(&fixture).await, "there may be more");
        assert!(verify(&fixture).await.is_empty());
        assert!(!is_reported(&fixture).await);
    }
}
