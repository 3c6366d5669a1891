//! The cluster as people see it: the committed state together with what servers have reported.
//!
//! Invariants: it only reads; a node's DOWN is this router's view (no heartbeat for a while), not a
//! decision.

use std::sync::Arc;

use vmemkv_proto::v1;

use super::problems::Problem;
use crate::local_state::LocalState;
use crate::monitor::{HEALTHY, Latency, Load, Monitor, Seen};
use crate::operations::{Driver, unix_ms};
use crate::raft::RaftNode;
use crate::state::{ClusterState, Node, NodeState, Operation, OperationKind, Shard};

/// The part of some shards whose loads must be known before their sum is said. Those of shards that were
/// just split, or whose server has just found a new leader, come with the next heartbeat.
const MOSTLY: (usize, usize) = (9, 10);

/// The cluster as people see it; cheap to clone.
#[derive(Clone)]
pub(crate) struct StatusView {
    pub(crate) state: LocalState,
    raft: RaftNode,
    monitor: Arc<Monitor>,
    operations: Driver,
}

impl StatusView {
    pub(crate) fn new(raft: RaftNode, monitor: Arc<Monitor>, operations: Driver) -> Self {
        Self { state: raft.state().clone(), raft, monitor, operations }
    }

    /// Whether a node has sent a heartbeat lately, or has had no time to since this router leads.
    pub(super) fn is_heard(&self, node_id: u64) -> bool {
        let is_known = self.state.read(|state| state.nodes.get(node_id).is_some());
        is_known && !self.monitor.is_down(node_id)
    }

    /// This router's id.
    pub(crate) fn router_id(&self) -> u64 {
        self.raft.id()
    }

    /// The term in which this router leads; `None`: it does not, and servers report to another one.
    pub(crate) fn leads_in(&self) -> Option<u64> {
        self.raft.leads().then(|| self.raft.term())
    }

    /// Whether this router knows who leads.
    pub(crate) fn knows_leader(&self) -> bool {
        self.raft.leader().is_some()
    }

    /// The sum of what is known of the loads of some shards; `None`: too little is known to say it.
    pub(crate) fn load(&self, shards: impl Iterator<Item = u64>) -> Option<Load> {
        let mut all = 0;
        let (load, known) = self.monitor.known_sum(shards.inspect(|_| all += 1));
        (self.raft.leads() && known * MOSTLY.1 >= all * MOSTLY.0).then_some(load)
    }

    /// The requests per second of all servers that are heard; `None`: too little is known.
    pub(crate) fn requests_per_second(&self) -> Option<f64> {
        self.state.read(|state| {
            // First all of them: the monitor is asked for one thing at a time.
            let ids = state.nodes.iter().map(|node| node.node_id);
            let heard: Vec<_> = ids.filter(|node_id| !self.monitor.is_down(*node_id)).collect();
            if heard.is_empty() {
                return None;
            }
            let shards = heard.iter().flat_map(|node_id| state.shards.of_owner(*node_id));
            self.load(shards).map(|load| load.requests_per_second)
        })
    }

    /// What requests took the slowest server lately; zeros if there were none, or this router does not lead.
    pub(crate) fn highest_latency(&self) -> Latency {
        if self.raft.leads() { self.monitor.highest_latency() } else { Latency::default() }
    }

    /// A node as it is now: what a silent one has said last is no news of its engine or its requests.
    pub(super) fn node(&self, state: &ClusterState, node: &Node) -> v1::Node {
        let last = self.last_report(state, node);
        if matches!(last.state(), v1::NodeState::Up | v1::NodeState::Draining) {
            return last;
        }
        v1::Node {
            engine_state: String::new(),
            requests_per_second: 0.0,
            latency_p50_us: 0,
            latency_p99_us: 0,
            ..last
        }
    }

    /// A node with what it has reported.
    pub(crate) fn last_report(&self, state: &ClusterState, node: &Node) -> v1::Node {
        let seen = self.monitor.seen(node.node_id);
        let load = self.monitor.sum(state.shards.of_owner(node.node_id));
        let silence = self.monitor.silence(node.node_id);
        let seen_or_default = seen.clone().unwrap_or_default();
        v1::Node {
            node_id: node.node_id,
            address: node.address.clone(),
            http_address: node.http_address.clone(),
            state: self.node_state(node) as i32,
            labels: node.labels.clone().into_iter().collect(),
            boot_number: node.boot_number,
            last_heartbeat_ms_ago: seen.map(|_| millis(silence)),
            shards: state.shards.count_of_owner(node.node_id) as u64,
            keys: load.keys,
            live_bytes: load.live_bytes,
            disk_used_bytes: seen_or_default.disk_used_bytes,
            capacity_bytes: match seen_or_default.capacity_bytes {
                0 => node.capacity_bytes,
                reported => reported,
            },
            requests_per_second: load.requests_per_second,
            version: node.version.clone(),
            map_version: seen_or_default.map_version,
            engine_state: seen_or_default.engine_state,
            latency_p50_us: seen_or_default.latency.p50_us,
            latency_p99_us: seen_or_default.latency.p99_us,
            drain_hindrance: self.drain_hindrance(state, node).unwrap_or_default(),
        }
    }

    /// A shard with its load.
    pub(super) fn shard(&self, state: &ClusterState, shard: &Shard) -> v1::ShardStatus {
        let load = self.monitor.load(shard.shard_id);
        let note = match state.nodes.get(shard.owner).map(|owner| self.node_state(owner)) {
            Some(v1::NodeState::Down) => "its node is down".to_owned(),
            _ => self.operations.note(shard.shard_id),
        };
        v1::ShardStatus {
            shard_id: shard.shard_id,
            start: shard.start.clone(),
            end: shard.end.clone(),
            epoch: shard.epoch,
            node_id: shard.owner,
            address: state.nodes.address(shard.owner).to_owned(),
            born: shard.born,
            keys: load.keys,
            live_bytes: load.live_bytes,
            requests_per_second: load.requests_per_second,
            operation_id: state.operations.holder(shard.shard_id),
            note,
        }
    }

    /// An operation, with what the router that drives it knows.
    pub(crate) fn operation(&self, operation: &Operation) -> v1::Operation {
        let kind = match operation.kind {
            OperationKind::Split => v1::OperationKind::Split,
            OperationKind::Merge => v1::OperationKind::Merge,
            OperationKind::Move => v1::OperationKind::Move,
        };
        let progress = self.operations.progress(operation);
        // Of one that runs, why it waits, or else why its last attempt failed.
        let known = operation.is_finished() || progress.reason.is_empty();
        let reason = if known { &operation.reason } else { &progress.reason };
        v1::Operation {
            operation_id: operation.operation_id,
            kind: kind as i32,
            phase: progress.phase(operation.phase).to_owned(),
            shard_id: operation.shards.first().copied().unwrap_or(0),
            progress: progress.fraction(operation.phase),
            reason: reason.clone(),
            other_shard_id: operation.shards.get(1).copied().unwrap_or(0),
            source_node_id: operation.source,
            target_node_id: operation.target,
            attempt: operation.attempt,
            age_ms: unix_ms().saturating_sub(operation.started_unix_ms),
            finished: operation.is_finished(),
            key: operation.key.clone(),
            new_shard_ids: operation.new_shards.clone(),
        }
    }

    /// The routers, by id.
    pub(crate) fn routers(&self) -> Vec<v1::RouterNode> {
        let members = self.raft.members().into_iter().map(|member| {
            let mut address = member.address;
            if member.id == self.raft.id() {
                // Where this router serves now; the group may remember an older place.
                let own = self.raft.own_address();
                (address.grpc, address.http) = (own.grpc, own.http);
            }
            v1::RouterNode {
                router_id: member.id,
                address: address.grpc,
                http_address: address.http,
                raft_address: address.raft,
                leader: member.leader,
                voter: member.voter,
                reachable: member.reachable,
                log_index: member.log_index,
            }
        });
        members.collect()
    }

    /// All at a glance, without the counts per method.
    pub(crate) fn cluster(&self) -> v1::GetClusterStatusResponse {
        let leader = self.raft.working_leader();
        let mut response = self.state.read(|state| {
            let mut nodes = v1::NodeCounts::default();
            for node in state.nodes.iter() {
                match self.node_state(node) {
                    v1::NodeState::Draining => nodes.draining += 1,
                    v1::NodeState::Down => nodes.down += 1,
                    v1::NodeState::Removing => nodes.removing += 1,
                    v1::NodeState::Removed => nodes.removed += 1,
                    v1::NodeState::Up | v1::NodeState::Unspecified => nodes.up += 1,
                }
            }
            let load = self.monitor.sum(state.shards.iter().map(|shard| shard.shard_id));
            v1::GetClusterStatusResponse {
                cluster_id: state.cluster.cluster_id,
                generation: state.cluster.generation,
                map_version: state.cluster.map_version,
                leader_router_id: leader.unwrap_or(0),
                nodes: Some(nodes),
                shards: state.shards.len() as u64,
                active_operations: state.operations.active().len() as u64,
                keys: load.keys,
                live_bytes: load.live_bytes,
                ..Default::default()
            }
        });
        response.routers = self.routers();
        let problems = self.problems().into_iter().chain(self.not_heard_yet());
        response.problems = problems.map(|problem| problem.what).collect();
        response.healthy = response.problems.is_empty();
        response
    }

    /// The same of a router to which the leader has not answered, for this `reason`.
    pub(super) fn cluster_without_leader(&self, reason: &str) -> v1::GetClusterStatusResponse {
        let mut own = v1::GetClusterStatusResponse { healthy: false, ..self.cluster() };
        own.problems.push(Problem::leader_silent(reason).what);
        own
    }

    /// What is wrong, as far as this router knows.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        if let Some(error) = self.raft.fatal() {
            problems.push(Problem::router_failed(&error));
        }
        let has_leader = self.raft.working_leader().is_some();
        match self.raft.waits_for() {
            Some(reason) => problems.push(Problem::no_group(&reason)),
            None if !has_leader => problems.push(Problem::no_leader()),
            None => {}
        }
        // Only a leader knows whom it reaches. First: without them servers cannot be heard either.
        if self.raft.leads() {
            let lost = self.routers().into_iter().filter(|router| !router.reachable);
            problems.extend(lost.map(|router| Problem::router_not_reached(router.router_id)));
        }
        // They only explain why a server is missing: a stranger makes no cluster ill.
        let refusals = self.monitor.refusals();
        self.state.read(|state| {
            problems.extend(state.nodes.iter().filter_map(|node| {
                self.node_problem(state, node, refusals.get(&node.node_id).map(String::as_str))
            }));
            if has_leader && state.shards.is_empty() {
                let problem = Problem::no_server(&self.raft.own_address().grpc);
                problems.push(problem.explained_by(refusals.values().next().map(String::as_str)));
            }
        });
        problems
    }

    /// Nodes that a new leader gives time before it calls them down: they may have been lost long ago.
    fn not_heard_yet(&self) -> Vec<Problem> {
        if !self.raft.leads() {
            return Vec::new();
        }
        let is_awaited = |node: &Node| {
            matches!(self.node_state(node), v1::NodeState::Up | v1::NodeState::Draining)
                && self.monitor.seen(node.node_id).is_none()
        };
        self.state.read(|state| {
            let nodes = state.nodes.iter().filter(|node| is_awaited(node));
            nodes.map(|node| Problem::not_heard_yet(node.node_id, &node.address)).collect()
        })
    }

    fn node_problem(
        &self,
        state: &ClusterState,
        node: &Node,
        refusal: Option<&str>,
    ) -> Option<Problem> {
        let (node_id, address) = (node.node_id, node.address.as_str());
        let shards = state.shards.count_of_owner(node_id);
        match self.node_state(node) {
            v1::NodeState::Removed => None,
            v1::NodeState::Removing => {
                Some(Problem::removing(node_id, shards).explained_by(refusal))
            }
            v1::NodeState::Down => {
                let silence = self.monitor.silence(node_id);
                Some(Problem::silent(node_id, address, silence, shards).explained_by(refusal))
            }
            _ => {
                let Seen { engine_state: engine, damaged, .. } = self.monitor.seen(node_id)?;
                let ill = !engine.is_empty() && engine != HEALTHY;
                let stuck =
                    || Some(Problem::stuck_drain(node_id, &self.drain_hindrance(state, node)?));
                let damage = || damaged.then(|| Problem::damaged(node_id, address));
                ill.then(|| Problem::ill(node_id, address, &engine)).or_else(stuck).or_else(damage)
            }
        }
    }

    fn drain_hindrance(&self, state: &ClusterState, node: &Node) -> Option<String> {
        let leaves =
            node.state == NodeState::Draining && state.shards.count_of_owner(node.node_id) > 0;
        (leaves && self.raft.leads()).then(|| self.operations.drain_hindrance(node.node_id))?
    }

    fn node_state(&self, node: &Node) -> v1::NodeState {
        // Servers report to the leader: nobody else knows.
        let down = self.raft.leads() && self.monitor.is_down(node.node_id);
        match node.state {
            NodeState::Up | NodeState::Draining if down => v1::NodeState::Down,
            NodeState::Up => v1::NodeState::Up,
            NodeState::Draining => v1::NodeState::Draining,
            NodeState::Down => v1::NodeState::Down,
            NodeState::Removing => v1::NodeState::Removing,
            NodeState::Removed => v1::NodeState::Removed,
        }
    }
}

fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
