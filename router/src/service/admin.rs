//! The cluster's administration: what there is, splits, merges, moves, nodes that leave, and the routers'
//! group.
//!
//! Invariants: lists come in pages, from the leader's committed state, with loads as last reported to
//! it: a follower passes calls on ([`super::forward`]). The status and the list of routers are
//! answered by any router, from what it knows itself if there is no leader.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status};
use vmemkv_proto::check::{invalid, unimplemented};
use vmemkv_proto::v1::admin_server::Admin;
use vmemkv_proto::{ApiError, ErrorKind, v1};
use vmemkv_trace::SetLogFilter;

use super::forward::Leader;
use super::method_counts::MethodCounts;
use super::outcome_or_error;
use super::paging::Page;
use super::status::StatusView;
use crate::operations::Driver;
use crate::raft::{RaftNode, RouterAddress};
use crate::state::{Action, Operation};

/// The service.
pub(crate) struct AdminService {
    view: StatusView,
    operations: Driver,
    counts: Arc<MethodCounts>,
    leader: Leader,
    raft: RaftNode,
    set_log_filter: Option<SetLogFilter>,
}

/// How long the routers may take to agree.
const PATIENCE: Duration = Duration::from_secs(5);
/// The most bytes of an address.
const MAX_ADDRESS_BYTES: usize = 300;

impl AdminService {
    pub(crate) fn new(
        view: StatusView,
        operations: Driver,
        counts: Arc<MethodCounts>,
        leader: Leader,
        raft: RaftNode,
        set_log_filter: Option<SetLogFilter>,
    ) -> Self {
        Self { view, operations, counts, leader, raft, set_log_filter }
    }

    /// Changes what a node may do; the node then.
    async fn change_node(
        &self,
        node_id: u64,
        action: Action,
    ) -> Result<Option<v1::Node>, ApiError> {
        outcome_or_error(self.raft.propose(action, PATIENCE).await?)?;
        let node = self.view.state.read(|state| {
            let node = state.nodes.get(node_id)?;
            tracing::info!(node_id, state = node.state.as_str(), "a node's state was set");
            Some(self.view.node(state, node))
        });
        Ok(node)
    }
}

/// What every router answers itself, lists with the leader's help if there is one.
pub(crate) const LOCAL_METHODS: &[&str] = &["GetClusterStatus", "ListRouters", "SetRouterLogLevel"];

#[tonic::async_trait]
impl Admin for AdminService {
    async fn list_nodes(
        &self,
        request: Request<v1::ListNodesRequest>,
    ) -> Result<Response<v1::ListNodesResponse>, Status> {
        let request = request.into_inner();
        let page = Page::new('n', &request.page_token, request.page_size);
        let after = page.after_id()?.unwrap_or(0);
        let (nodes, next_page_token) = self.view.state.read(|state| {
            let left = state.nodes.after(after);
            page.take(
                left,
                |node| self.view.node(state, node),
                |node| node.node_id.to_le_bytes().to_vec(),
            )
        });
        Ok(Response::new(v1::ListNodesResponse { nodes, next_page_token }))
    }

    async fn list_shards(
        &self,
        request: Request<v1::ListShardsRequest>,
    ) -> Result<Response<v1::ListShardsResponse>, Status> {
        let request = request.into_inner();
        let page = Page::new('s', &request.page_token, request.page_size);
        let after = page.after_bytes()?;
        let node_id = request.node_id;
        let response = self.view.state.read(|state| {
            let message = |shard: &&Arc<_>| self.view.shard(state, shard);
            let position = |shard: &&Arc<crate::state::Shard>| shard.start.to_vec();
            let (shards, next_page_token) = if node_id == 0 {
                page.take(state.shards.after(after.as_deref()), message, position)
            } else {
                let owned = state.shards.of_owner(node_id).filter_map(|id| state.shards.get(id));
                let mut owned: Vec<_> = owned
                    .filter(|shard| after.as_ref().is_none_or(|after| shard.start > *after))
                    .collect();
                owned.sort_by(|a, b| a.start.cmp(&b.start));
                page.take(owned.into_iter(), message, position)
            };
            let map_version = state.cluster.map_version;
            v1::ListShardsResponse { shards, next_page_token, map_version }
        });
        Ok(Response::new(response))
    }

    async fn list_operations(
        &self,
        request: Request<v1::ListOperationsRequest>,
    ) -> Result<Response<v1::ListOperationsResponse>, Status> {
        let request = request.into_inner();
        let page = Page::new('o', &request.page_token, request.page_size);
        let before = page.after_id()?.unwrap_or(u64::MAX);
        let (operations, next_page_token) = self.view.state.read(|state| {
            let wanted =
                |operation: &&Arc<Operation>| !request.active_only || !operation.is_finished();
            let left = state.operations.before(before).filter(wanted);
            page.take(
                left,
                |operation| self.view.operation(operation),
                |operation| operation.operation_id.to_le_bytes().to_vec(),
            )
        });
        Ok(Response::new(v1::ListOperationsResponse { operations, next_page_token }))
    }

    async fn list_routers(
        &self,
        request: Request<v1::ListRoutersRequest>,
    ) -> Result<Response<v1::ListRoutersResponse>, Status> {
        if let Some(mut leader) = self.leader.admin(request.metadata()) {
            let passed = Leader::request(request.get_ref().clone());
            if let Ok(answer) = leader.list_routers(passed).await {
                return Ok(answer);
            }
        }
        let request = request.into_inner();
        let page = Page::new('r', &request.page_token, request.page_size);
        let after = page.after_id()?.unwrap_or(0);
        let routers = self.view.routers();
        let left = routers.into_iter().filter(|router| router.router_id > after);
        let (routers, next_page_token) =
            page.take(left, Clone::clone, |router| router.router_id.to_le_bytes().to_vec());
        Ok(Response::new(v1::ListRoutersResponse { routers, next_page_token }))
    }

    async fn get_cluster_status(
        &self,
        request: Request<v1::GetClusterStatusRequest>,
    ) -> Result<Response<v1::GetClusterStatusResponse>, Status> {
        let methods = self.counts.list();
        let status = match self.leader.admin(request.metadata()) {
            None => self.view.cluster(),
            Some(mut leader) => match leader
                .get_cluster_status(Leader::request(request.into_inner()))
                .await
            {
                Ok(answer) => answer.into_inner(),
                Err(error) => self.view.cluster_without_leader(&vmemkv_proto::peer::told(&error)),
            },
        };
        Ok(Response::new(v1::GetClusterStatusResponse { methods, ..status }))
    }

    async fn split_shard(
        &self,
        request: Request<v1::SplitShardRequest>,
    ) -> Result<Response<v1::SplitShardResponse>, Status> {
        let v1::SplitShardRequest { shard_id, key } = request.into_inner();
        let operation_id = self.operations.begin(shard_id, key).await?;
        Ok(Response::new(v1::SplitShardResponse { operation_id }))
    }

    async fn merge_shards(
        &self,
        request: Request<v1::MergeShardsRequest>,
    ) -> Result<Response<v1::MergeShardsResponse>, Status> {
        let v1::MergeShardsRequest { left_shard_id, right_shard_id } = request.into_inner();
        let operation_id = self.operations.begin_merge(left_shard_id, right_shard_id).await?;
        Ok(Response::new(v1::MergeShardsResponse { operation_id }))
    }

    async fn move_shard(
        &self,
        request: Request<v1::MoveShardRequest>,
    ) -> Result<Response<v1::MoveShardResponse>, Status> {
        let v1::MoveShardRequest { shard_id, node_id } = request.into_inner();
        let operation_id = self.operations.begin_move(shard_id, node_id).await?;
        Ok(Response::new(v1::MoveShardResponse { operation_id }))
    }

    async fn drain_node(
        &self,
        request: Request<v1::DrainNodeRequest>,
    ) -> Result<Response<v1::DrainNodeResponse>, Status> {
        let node_id = request.into_inner().node_id;
        let node = self.change_node(node_id, Action::DrainNode { node_id }).await?;
        Ok(Response::new(v1::DrainNodeResponse { node }))
    }

    async fn undrain_node(
        &self,
        request: Request<v1::UndrainNodeRequest>,
    ) -> Result<Response<v1::UndrainNodeResponse>, Status> {
        let node_id = request.into_inner().node_id;
        let node = self.change_node(node_id, Action::UndrainNode { node_id }).await?;
        Ok(Response::new(v1::UndrainNodeResponse { node }))
    }

    async fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Result<Response<v1::RemoveNodeResponse>, Status> {
        let v1::RemoveNodeRequest { node_id, force, accept_data_loss } = request.into_inner();
        if accept_data_loss && !force {
            return Err(invalid("accept_data_loss", "only with force").into());
        }
        if force && self.view.is_heard(node_id) {
            let message = format!(
                "node {node_id} answers: drain it, or stop its server if it cannot be drained"
            );
            return Err(ApiError::new(ErrorKind::FailedPrecondition, message).into());
        }
        let action = match force {
            false => Action::RemoveNode { node_id },
            true => Action::BeginRemoval { node_id, accept_data_loss },
        };
        let node = self.change_node(node_id, action).await?;
        Ok(Response::new(v1::RemoveNodeResponse { node }))
    }

    async fn cancel_operation(
        &self,
        request: Request<v1::CancelOperationRequest>,
    ) -> Result<Response<v1::CancelOperationResponse>, Status> {
        let operation = self.operations.cancel(request.into_inner().operation_id).await?;
        let operation = Some(self.view.operation(&operation));
        Ok(Response::new(v1::CancelOperationResponse { operation }))
    }

    async fn add_router(
        &self,
        request: Request<v1::AddRouterRequest>,
    ) -> Result<Response<v1::AddRouterResponse>, Status> {
        let v1::AddRouterRequest { raft_address, address, http_address } = request.into_inner();
        check_address("raft_address", &raft_address)?;
        for (field, given) in [("address", &address), ("http_address", &http_address)] {
            if !given.is_empty() {
                check_address(field, given)?;
            }
        }
        let address = RouterAddress { grpc: address, http: http_address, raft: raft_address };
        let router_id = self.raft.add_member(address).await?;
        Ok(Response::new(v1::AddRouterResponse { router_id }))
    }

    async fn remove_router(
        &self,
        request: Request<v1::RemoveRouterRequest>,
    ) -> Result<Response<v1::RemoveRouterResponse>, Status> {
        self.raft.remove_member(request.into_inner().router_id).await?;
        Ok(Response::new(v1::RemoveRouterResponse {}))
    }

    async fn set_router_log_level(
        &self,
        request: Request<v1::SetRouterLogLevelRequest>,
    ) -> Result<Response<v1::SetRouterLogLevelResponse>, Status> {
        let Some(set) = &self.set_log_filter else {
            return Err(unimplemented("SetRouterLogLevel").to_status());
        };
        let filter = request.into_inner().filter;
        let previous = set(&filter).map_err(|wrong| invalid("filter", &wrong))?;
        tracing::info!(filter, previous, "the log filter has been changed");
        Ok(Response::new(v1::SetRouterLogLevelResponse { previous }))
    }
}

/// Refuses what is not HOST:PORT.
fn check_address(field: &str, text: &str) -> Result<(), ApiError> {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let named = !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0);
    if !named || text.len() > MAX_ADDRESS_BYTES {
        return Err(invalid(field, "not HOST:PORT"));
    }
    Ok(())
}
