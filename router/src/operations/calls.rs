//! What operations need of other processes: the routers' group and the calls of servers. The real ones are
//! here; those of the `simulation` lose, repeat and delay.
//!
//! Invariants: every call has a deadline; connections are kept for at most [`MAX_CLIENTS`] addresses.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, Response, Status};
use vmemkv_proto::ApiError;
use vmemkv_proto::internal::v1::node_client::NodeClient;
use vmemkv_proto::internal::v1::{
    EndMoveRequest, ExecMergeRequest, ExecMergeResponse, ExecSplitRequest, ExecSplitResponse,
    GetMoveRequest, GetMoveResponse, MapChangedRequest, PrepareImportRequest,
    PrepareImportResponse, ProposeSplitKeyRequest, ProposeSplitKeyResponse, SealMoveRequest,
    StartMoveRequest,
};
use vmemkv_secure::{Channel, Wire};

use crate::local_state::LocalState;
use crate::raft::RaftNode;
use crate::state::{Action, Outcome};

/// How many connections are kept.
const MAX_CLIENTS: usize = 1_024;
/// How often a server whose map lags is asked.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// The routers' group, as one of its members sees it.
#[tonic::async_trait]
pub(super) trait Group: Send + Sync {
    /// What this member has applied.
    fn state(&self) -> &LocalState;
    /// Whether this member believes that it leads.
    fn leads(&self) -> bool;
    /// See [`RaftNode::linearizable`].
    async fn linearizable(&self, patience: Duration) -> Result<(), ApiError>;
    /// See [`RaftNode::propose`].
    async fn propose(&self, action: Action, patience: Duration) -> Result<Outcome, ApiError>;
}

#[tonic::async_trait]
impl Group for RaftNode {
    fn state(&self) -> &LocalState {
        RaftNode::state(self)
    }

    fn leads(&self) -> bool {
        RaftNode::leads(self)
    }

    async fn linearizable(&self, patience: Duration) -> Result<(), ApiError> {
        RaftNode::linearizable(self, patience).await
    }

    async fn propose(&self, action: Action, patience: Duration) -> Result<Outcome, ApiError> {
        RaftNode::propose(self, action, patience).await
    }
}

/// What a call comes to: the answer, or why there is none.
pub(super) type Answer<T> = Result<T, Status>;

/// The calls of the service `Node`, to the server at an address.
#[tonic::async_trait]
pub(super) trait Calls: Send + Sync {
    async fn propose_split_key(
        &self,
        address: &str,
        request: ProposeSplitKeyRequest,
        limit: Duration,
    ) -> Answer<ProposeSplitKeyResponse>;

    async fn exec_split(
        &self,
        address: &str,
        order: ExecSplitRequest,
        limit: Duration,
    ) -> Answer<ExecSplitResponse>;

    async fn exec_merge(
        &self,
        address: &str,
        order: ExecMergeRequest,
        limit: Duration,
    ) -> Answer<ExecMergeResponse>;

    async fn prepare_import(
        &self,
        address: &str,
        order: PrepareImportRequest,
        limit: Duration,
    ) -> Answer<PrepareImportResponse>;

    async fn start_move(
        &self,
        address: &str,
        order: StartMoveRequest,
        limit: Duration,
    ) -> Answer<()>;

    async fn get_move(
        &self,
        address: &str,
        request: GetMoveRequest,
        limit: Duration,
    ) -> Answer<GetMoveResponse>;

    async fn seal_move(
        &self,
        address: &str,
        order: SealMoveRequest,
        limit: Duration,
    ) -> Answer<GetMoveResponse>;

    async fn end_move(&self, address: &str, order: EndMoveRequest, limit: Duration) -> Answer<()>;

    async fn map_changed(
        &self,
        address: &str,
        hint: MapChangedRequest,
        limit: Duration,
    ) -> Answer<()>;
}

/// Clients of servers, by address.
pub(super) struct Clients {
    wire: Wire,
    by_address: Mutex<HashMap<String, NodeClient<Channel>>>,
}

impl Clients {
    pub(super) fn new(wire: Wire) -> Self {
        Self { wire, by_address: Mutex::default() }
    }

    fn get(&self, address: &str) -> Result<NodeClient<Channel>, Status> {
        let mut clients = self.by_address.lock();
        if let Some(client) = clients.get(address) {
            return Ok(client.clone());
        }
        let channel = self.wire.channel(address)?;
        let client = NodeClient::new(channel);
        if clients.len() >= MAX_CLIENTS {
            clients.clear();
        }
        clients.insert(address.to_owned(), client.clone());
        Ok(client)
    }
}

#[tonic::async_trait]
impl Calls for Clients {
    async fn propose_split_key(
        &self,
        address: &str,
        request: ProposeSplitKeyRequest,
        limit: Duration,
    ) -> Answer<ProposeSplitKeyResponse> {
        // The operation that has made a shard ends a moment before the shard's server has the new map.
        let deadline = Instant::now() + limit;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let answer = within(left, self.get(address)?.propose_split_key(request)).await;
            let lags = answer.as_ref().is_err_and(|said| said.code() == Code::FailedPrecondition);
            // The last attempt needs time for its answer too.
            if !lags || Instant::now() + 4 * ASK_EVERY >= deadline {
                return answer;
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }

    async fn exec_split(
        &self,
        address: &str,
        order: ExecSplitRequest,
        limit: Duration,
    ) -> Answer<ExecSplitResponse> {
        within(limit, self.get(address)?.exec_split(order)).await
    }

    async fn exec_merge(
        &self,
        address: &str,
        order: ExecMergeRequest,
        limit: Duration,
    ) -> Answer<ExecMergeResponse> {
        within(limit, self.get(address)?.exec_merge(order)).await
    }

    async fn prepare_import(
        &self,
        address: &str,
        order: PrepareImportRequest,
        limit: Duration,
    ) -> Answer<PrepareImportResponse> {
        within(limit, self.get(address)?.prepare_import(order)).await
    }

    async fn start_move(
        &self,
        address: &str,
        order: StartMoveRequest,
        limit: Duration,
    ) -> Answer<()> {
        within(limit, self.get(address)?.start_move(order)).await.map(drop)
    }

    async fn get_move(
        &self,
        address: &str,
        request: GetMoveRequest,
        limit: Duration,
    ) -> Answer<GetMoveResponse> {
        within(limit, self.get(address)?.get_move(request)).await
    }

    async fn seal_move(
        &self,
        address: &str,
        order: SealMoveRequest,
        limit: Duration,
    ) -> Answer<GetMoveResponse> {
        within(limit, self.get(address)?.seal_move(order)).await
    }

    async fn end_move(&self, address: &str, order: EndMoveRequest, limit: Duration) -> Answer<()> {
        within(limit, self.get(address)?.end_move(order)).await.map(drop)
    }

    async fn map_changed(
        &self,
        address: &str,
        hint: MapChangedRequest,
        limit: Duration,
    ) -> Answer<()> {
        within(limit, self.get(address)?.map_changed(hint)).await.map(drop)
    }
}

/// An answer, or DEADLINE_EXCEEDED.
async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Answer<T> {
    let answered = tokio::time::timeout(limit, call).await;
    let answer = answered.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time")));
    answer.map(Response::into_inner)
}
