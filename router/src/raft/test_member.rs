//! Members of a group over real connections, for tests.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::task::JoinHandle;
use tonic::service::RoutesBuilder;
use vmemkv_proto::internal::v1::raft_server::RaftServer;
use vmemkv_secure::Wire;

use super::test_link::{Link, Ways};
use super::{Founders, RaftNode, RaftSettings, RouterAddress};
use crate::error::Result;
use crate::service::raft::RaftService;
use crate::state::{Action, Outcome, Registration};
use crate::transport::{Port, Served};

pub(super) const PATIENCE: Duration = Duration::from_secs(20);
const SNAPSHOT_TIMEOUT_MS: u64 = 10_000;

/// A member that serves Raft, and nothing else.
pub(super) struct TestMember {
    pub(super) node: RaftNode,
    pub(super) address: RouterAddress,
    /// The ways of its group.
    pub(super) ways: Ways,
    served: Served,
}

/// An address for members that come, go and come back: nobody else gets it while this process runs.
pub(super) fn free_address() -> String {
    let port = Port::bind("Raft", "127.0.0.1:0".parse().unwrap()).unwrap();
    let address = port.address().to_string();
    // It stays bound and never listens: who names it can bind it too, who asks for any port cannot.
    std::mem::forget(port);
    address
}

/// Waits until something holds.
pub(super) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(tokio::time::timeout(PATIENCE, wait).await.is_ok(), "never: {what}");
}

/// Which of these members leads, once one does.
pub(super) async fn leader_of(members: &[TestMember]) -> usize {
    let mut found = None;
    until("a leader", || {
        found = members.iter().position(|member| member.node.leads());
        found.is_some()
    })
    .await;
    found.unwrap()
}

/// Which of these members leads, once a quorum has confirmed it: on a busy machine a voter may stand itself
/// before it hears from the one that it has just elected.
pub(super) async fn confirmed_leader_of(members: &[TestMember]) -> usize {
    let began = tokio::time::Instant::now();
    loop {
        let leader = leader_of(members).await;
        match members[leader].node.linearizable(PATIENCE).await {
            Ok(()) => return leader,
            Err(error) => assert!(began.elapsed() < PATIENCE, "no leader is confirmed: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Three members of a new group and cluster.
pub(super) async fn group_of_three() -> (Vec<TempDir>, Vec<TestMember>) {
    let dirs: Vec<TempDir> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let (ways, mut members) = (Ways::default(), Vec::new());
    for dir in &dirs {
        let listen = free_address();
        let member = TestMember::start_on(&ways, dir.path(), &listen, SNAPSHOT_TIMEOUT_MS);
        members.push(member.await);
    }
    let configured: Vec<_> = members.iter().map(|member| member.address.raft.clone()).collect();
    let entering: Vec<_> = members.iter().map(|member| member.enter(&configured)).collect();
    for enters in entering {
        enters.await.unwrap().unwrap();
    }
    let leader = &members[confirmed_leader_of(&members).await];
    let create = Action::CreateCluster { cluster_id: 7, lease_ms: 1_000, boundaries: Vec::new() };
    leader.node.propose(create, PATIENCE).await.unwrap();
    for member in &members {
        let cluster = || member.node.state().read(|state| state.cluster.cluster_id);
        until("the cluster is known", || cluster() == 7).await;
    }
    (dirs, members)
}

impl TestMember {
    pub(super) async fn start(dir: &Path, listen: &str) -> Self {
        Self::start_with(dir, listen, SNAPSHOT_TIMEOUT_MS).await
    }

    pub(super) async fn start_with(dir: &Path, listen: &str, snapshot_timeout_ms: u64) -> Self {
        Self::start_on(&Ways::default(), dir, listen, snapshot_timeout_ms).await
    }

    async fn start_on(ways: &Ways, dir: &Path, listen: &str, snapshot_timeout_ms: u64) -> Self {
        let settings = RaftSettings {
            heartbeat_ms: 50,
            election_ms: 300,
            snapshot_timeout_ms,
            wire: Wire::default(),
        };
        let port = Port::bind("Raft", listen.parse().unwrap()).unwrap();
        let raft = port.address().to_string();
        let address = RouterAddress { grpc: format!("grpc-of-{raft}"), http: String::new(), raft };
        let node = RaftNode::open(dir, address.clone(), &settings).await.unwrap();
        let mut routes = RoutesBuilder::default();
        let link = Link { ways: ways.clone(), raft: RaftService::new(node.clone()) };
        routes.add_service(RaftServer::new(link));
        let served = Served::grpc(port, routes.routes(), Arc::default()).unwrap();
        Self { node, address, ways: ways.clone(), served }
    }

    /// Makes a snapshot, and cuts the log off below it.
    pub(super) async fn cut_log(&self) {
        self.node.cut_log().await.unwrap();
        let raft = self.node.raft();
        let last = raft.metrics().borrow().snapshot.unwrap().index;
        let wait = raft.wait(Some(PATIENCE));
        wait.metrics(|metrics| metrics.purged.is_some_and(|id| id.index == last), "purged")
            .await
            .unwrap();
    }

    /// Begins to enter a group of configured routers.
    pub(super) fn enter(&self, configured: &[String]) -> JoinHandle<Result<()>> {
        let (node, own, configured) =
            (self.node.clone(), self.address.clone(), configured.to_vec());
        tokio::spawn(async move { node.enter(&own, &configured, Founders::All, PATIENCE).await })
    }

    pub(super) async fn stop(self) {
        self.node.shutdown().await;
        self.served.shutdown(Duration::from_millis(100)).await;
    }

    /// Registers a node, if this member leads.
    pub(super) async fn register(&self, node_id: u64) -> bool {
        let registration = Registration {
            node_id,
            nonce: 1,
            boot_number: 1,
            address: "a:1".to_owned(),
            ..Registration::default()
        };
        let outcome = self.node.propose(Action::RegisterNode(registration), PATIENCE).await;
        matches!(outcome, Ok(Outcome::Registered { .. }))
    }

    pub(super) async fn knows(&self, node_id: u64) {
        let wait = async {
            while self.node.state().read(|state| state.nodes.get(node_id).is_none()) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(PATIENCE, wait).await.unwrap();
    }
}
