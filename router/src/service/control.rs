//! Registration and leases of servers.
//!
//! Invariants: a lease is granted only after a quorum has confirmed, after the call arrived, that
//! this router leads (a heartbeat by a read index, a registration by its own commit), and only to
//! the incarnation that registered last; while a run of a node is heard, no other run with its id is
//! let in, so that a copied data directory beside a running server gets no lease; routers that were
//! set back give no lease to a server that knows a later map.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status};
use vmemkv_proto::internal::v1::{self as internal, control_server::Control};
use vmemkv_proto::limits::MAX_CONFIRMED_SHARDS;
use vmemkv_proto::{ApiError, ErrorKind};

use super::{outcome_or_error, refused};
use crate::monitor::Monitor;
use crate::raft::RaftNode;
use crate::state::{
    Action, ClusterState, Confirmed, Node, OperationKind, Outcome, Refusal, Registration,
    check_registration,
};

/// How long a call waits for the other routers.
const PATIENCE: Duration = Duration::from_secs(5);
/// How often a newcomer looks whether the earlier run is still heard.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The most labels of a node, and the most bytes of a text that it reports.
const MAX_LABELS: usize = 64;
const MAX_TEXT_BYTES: usize = 1024;

/// The service; cheap to clone.
#[derive(Clone)]
pub(crate) struct ControlService {
    raft: RaftNode,
    monitor: Arc<Monitor>,
    heartbeat_ms: u64,
}

impl ControlService {
    pub(crate) fn new(raft: RaftNode, monitor: Arc<Monitor>, heartbeat_ms: u64) -> Self {
        Self { raft, monitor, heartbeat_ms }
    }

    /// Whether a server that has applied `map_version` may register; the node as it is known, if it is.
    fn admit(
        &self,
        registration: &Registration,
        map_version: u64,
    ) -> Result<Option<Node>, ApiError> {
        let Registration { node_id, cluster_id, generation, ref address, .. } = *registration;
        let checked = self.raft.state().read(|state| {
            let cluster = &state.cluster;
            // First: routers that were set back would take the server's directory for the old copy.
            if (cluster_id, generation) == (cluster.cluster_id, cluster.generation)
                && let Some(reason) = cluster.about_forgotten_map(node_id, map_version)
            {
                return Err(Refusal::Precondition(reason));
            }
            check_registration(state, registration)
        });
        match &checked {
            Ok(_) => self.monitor.accepted(node_id),
            Err(Refusal::Precondition(reason)) => {
                self.monitor.refused(node_id, format!("{reason} (it runs at {address})"));
            }
            Err(_) => {}
        }
        checked.map_err(|refusal| refused(&refusal))
    }

    /// Waits until an earlier run of the node is silent. An earlier run that goes on is the
    /// original, and the newcomer a copy of its data directory.
    async fn await_silence(
        &self,
        registration: &Registration,
        known: Option<Node>,
    ) -> Result<(), ApiError> {
        let node_id = registration.node_id;
        let newcomer = |known: &Node| known.boot_number != registration.boot_number;
        let Some(known) = known.filter(newcomer) else { return Ok(()) };
        let heard = || self.monitor.seen(node_id).map(|seen| seen.at);
        let first = heard();
        // A router that has just begun to serve has heard nobody: an earlier run has its time to
        // beat from then on.
        while self.monitor.silence(node_id) < self.monitor.takeover_silence() {
            if heard() > first {
                let message = format!(
                    "node {node_id} runs at {}; the data directory of the server at {} is a copy",
                    known.address, registration.address
                );
                return Err(ApiError::new(ErrorKind::FailedPrecondition, message));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Control for ControlService {
    async fn register(
        &self,
        request: Request<internal::RegisterRequest>,
    ) -> Result<Response<internal::RegisterResponse>, Status> {
        let request = request.into_inner();
        let seen_version = request.map_version;
        let registration = registration(request)?;
        let node_id = registration.node_id;
        self.raft.linearizable(PATIENCE).await?;
        self.monitor.serves(self.raft.term());
        let known = self.admit(&registration, seen_version)?;
        self.await_silence(&registration, known).await?;
        let outcome = self.raft.propose(Action::RegisterNode(registration), PATIENCE).await?;
        let Outcome::Registered { incarnation, .. } = outcome_or_error(outcome)? else {
            return Err(ApiError::internal("a registration had no incarnation").into());
        };
        self.monitor.registered(node_id, incarnation, seen_version);
        let heartbeat_ms = self.heartbeat_ms;
        let answer = |state: &ClusterState| registered(state, node_id, incarnation, heartbeat_ms);
        let response = self.raft.state().read(answer)?;
        tracing::info!(node_id, incarnation, shards = response.shards.len(), "server registered");
        Ok(Response::new(response))
    }

    async fn heartbeat(
        &self,
        request: Request<internal::HeartbeatRequest>,
    ) -> Result<Response<internal::HeartbeatResponse>, Status> {
        let request = request.into_inner();
        self.raft.linearizable(PATIENCE).await?;
        let term = self.raft.term();
        self.monitor.serves(term);
        let response = self.raft.state().read(|state| {
            let response = beat(state, &request, term).inspect_err(|error| {
                // On other errors it registers again.
                if error.kind == ErrorKind::Unavailable {
                    self.monitor.refused(request.node_id, error.message.clone());
                }
            })?;
            self.monitor.heard(&request, state);
            Ok::<_, ApiError>(response)
        })?;
        Ok(Response::new(response))
    }

    async fn confirm_shards(
        &self,
        request: Request<internal::ConfirmShardsRequest>,
    ) -> Result<Response<internal::ConfirmShardsResponse>, Status> {
        let internal::ConfirmShardsRequest { node_id, incarnation, shards } = request.into_inner();
        if shards.len() > MAX_CONFIRMED_SHARDS {
            let count = shards.len();
            let message = format!(
                "shards: {count} is above {MAX_CONFIRMED_SHARDS}; confirm them in several calls"
            );
            return Err(ApiError::new(ErrorKind::InvalidArgument, message).into());
        }
        let shards = shards
            .into_iter()
            .map(|shard| Confirmed { shard_id: shard.shard_id, epoch: shard.epoch })
            .collect();
        let action = Action::ConfirmShards { node_id, incarnation, shards };
        match outcome_or_error(self.raft.propose(action, PATIENCE).await?)? {
            Outcome::Done { map_version } => {
                Ok(Response::new(internal::ConfirmShardsResponse { map_version }))
            }
            _ => Err(ApiError::internal("a confirmation had no version").into()),
        }
    }
}

fn registration(request: internal::RegisterRequest) -> Result<Registration, ApiError> {
    let texts = [&request.address, &request.http_address, &request.version];
    let labels = request.labels.iter().flat_map(|(name, value)| [name, value]);
    if request.labels.len() > MAX_LABELS
        || texts.into_iter().chain(labels).any(|text| text.len() > MAX_TEXT_BYTES)
    {
        let message = format!(
            "labels: at most {MAX_LABELS}; labels and addresses: at most {MAX_TEXT_BYTES} bytes"
        );
        return Err(ApiError::new(ErrorKind::InvalidArgument, message));
    }
    Ok(Registration {
        node_id: request.node_id,
        cluster_id: request.cluster_id,
        generation: request.generation,
        boot_number: request.boot_number,
        nonce: request.nonce,
        previous_nonce: request.previous_nonce,
        address: request.address,
        http_address: request.http_address,
        labels: request.labels.into_iter().collect(),
        version: request.version,
        capacity_bytes: request.capacity_bytes,
    })
}

/// What a run that has registered is told.
pub(crate) fn registered(
    state: &ClusterState,
    node_id: u64,
    incarnation: u64,
    heartbeat_ms: u64,
) -> Result<internal::RegisterResponse, ApiError> {
    let node = state.nodes.get(node_id);
    // Another run may have registered meanwhile; it has the lease then.
    if node.is_none_or(|node| node.incarnation != incarnation) {
        return Err(registered_anew(node_id));
    }
    Ok(internal::RegisterResponse {
        cluster_id: state.cluster.cluster_id,
        generation: state.cluster.generation,
        lease_ms: state.cluster.lease_ms,
        map_version: state.cluster.map_version,
        shards: assigned(state, node_id),
        incarnation,
        heartbeat_ms,
        operations_ended_below: ended_below(state),
        open_moves: open_moves(state, node_id),
        operations_known_below: state.cluster.next_id,
    })
}

/// What a heartbeat is answered: a lease, what is new in the map, which moves are over.
pub(crate) fn beat(
    state: &ClusterState,
    request: &internal::HeartbeatRequest,
    term: u64,
) -> Result<internal::HeartbeatResponse, ApiError> {
    check_run(state, request)?;
    let news = state.cluster.map_version > request.map_version;
    Ok(internal::HeartbeatResponse {
        lease_ms: state.cluster.lease_ms,
        map_version: state.cluster.map_version,
        shards: if news { assigned(state, request.node_id) } else { Vec::new() },
        shards_included: news,
        operations_ended_below: ended_below(state),
        open_moves: open_moves(state, request.node_id),
        operations_known_below: state.cluster.next_id,
        term,
    })
}

/// Whether the sender is the run of a node that may have a lease.
fn check_run(state: &ClusterState, request: &internal::HeartbeatRequest) -> Result<(), ApiError> {
    let refuse = |message| Err(ApiError::new(ErrorKind::FailedPrecondition, message));
    let internal::HeartbeatRequest { node_id, cluster_id, generation, .. } = *request;
    let cluster = &state.cluster;
    if cluster_id != cluster.cluster_id {
        // A refusal would end the lease, over which a router that has lost its disk has no say.
        let message = cluster.about_stranger(node_id, cluster_id);
        return Err(ApiError::new(ErrorKind::Unavailable, message));
    }
    if generation != cluster.generation {
        return refuse(format!(
            "node {node_id} is at generation {generation}, the cluster at {}: register again",
            cluster.generation
        ));
    }
    if let Some(message) = cluster.about_forgotten_map(node_id, request.map_version) {
        // As for a stranger: it serves on until its lease ends.
        return Err(ApiError::new(ErrorKind::Unavailable, message));
    }
    let Some(node) = state.nodes.get(node_id) else {
        return refuse(format!("no node {node_id}: register first"));
    };
    if !node.state.may_have_lease() {
        return refuse(format!("node {node_id} has been removed"));
    }
    if node.incarnation != request.incarnation {
        return Err(registered_anew(node_id));
    }
    Ok(())
}

fn registered_anew(node_id: u64) -> ApiError {
    let message = format!("another run of node {node_id} has registered since: register again");
    ApiError::new(ErrorKind::FailedPrecondition, message)
}

/// Every operation with a smaller id has ended.
fn ended_below(state: &ClusterState) -> u64 {
    state.operations.oldest_active().unwrap_or(state.cluster.next_id)
}

/// The moves from and to a node that run.
fn open_moves(state: &ClusterState, node_id: u64) -> Vec<internal::OpenMove> {
    let active = state.operations.active().filter_map(|id| state.operations.get(id));
    let moves = active.filter(|operation| {
        let concerned = operation.source == node_id || operation.target == node_id;
        operation.stage() == OperationKind::Move && concerned
    });
    let open = moves.map(|operation| internal::OpenMove {
        operation_id: operation.operation_id,
        attempt: operation.attempt,
    });
    open.collect()
}

/// The shards of a node, as it is told.
fn assigned(state: &ClusterState, node_id: u64) -> Vec<internal::AssignedShard> {
    let shards = state.shards.of_owner(node_id).filter_map(|id| state.shards.get(id));
    shards
        .map(|shard| internal::AssignedShard {
            shard: Some(shard.to_wire(&state.nodes)),
            born: shard.born,
        })
        .collect()
}
