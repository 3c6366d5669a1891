//! [`Status`] from what this router knows.
//!
//! Invariants: a router that does not lead says of no server that it is up, and of no figure that it is
//! known; the state is held for as long as lists of a bounded length take, and one list of pointers.

use std::collections::HashMap;
use std::sync::Arc;

use vmemkv_proto::v1;

use super::band;
use super::status::{Disk, Figures, Latency, Listed, Node, Operation, Router, Status};
use super::summary;
use crate::monitor;
use crate::service::problems::Problem;
use crate::service::status::StatusView;
use crate::state::{self, ClusterState, NodeState, Shard};
use crate::text;

/// How many of each are listed.
const PROBLEMS: usize = 20;
const NODES: usize = 100;
const RUNNING: usize = 20;
const ENDED: usize = 5;
/// The label that says where a server is.
const ZONE: &str = "zone";

/// What is read of the state at once.
struct Found {
    nodes: Listed<Node>,
    running: Listed<Operation>,
    ended: Vec<Operation>,
    shards: Vec<Arc<Shard>>,
    /// The number of each node on the page.
    numbers: HashMap<u64, usize>,
}

/// The status, without the history. `leads`: as the leader. `more`: a problem that this router cannot see in the
/// state.
pub(super) fn status(view: &StatusView, leads: bool, more: Option<Problem>) -> Status {
    let found = view.state.read(|state| read(view, state, leads));
    let problems = more
        .into_iter()
        .chain(view.problems())
        .map(|problem| Problem { what: text::cut(&problem.what), ..problem });
    let load = |shards: &[Arc<Shard>]| {
        view.load(shards.iter().map(|shard| shard.shard_id)).map(Figures::from)
    };
    let number_of = |node_id| found.numbers.get(&node_id).copied().unwrap_or(0);
    let mut status = Status {
        router_id: view.router_id().to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        problems: Listed::at_most(PROBLEMS, problems),
        nodes: found.nodes,
        routers: view.routers().iter().map(router).collect(),
        running: found.running,
        ended: found.ended,
        band: band::parts(&found.shards, number_of, load),
        latency: Latency::known(view.highest_latency()),
        ..Status::default()
    };
    // A leader that has just begun has not heard of those that are lost either.
    let silent = status.nodes.first.iter().filter(|node| node.engine.is_empty()).count();
    status.healthy = status.problems.count() == 0 && silent == 0;
    status.headline = summary::headline(&status.problems, status.nodes.count(), silent);
    status.facts = summary::facts(&status, load(&found.shards), found.shards.len());
    status
}

fn read(view: &StatusView, state: &ClusterState, leads: bool) -> Found {
    // Those that were removed stay in the state for ever.
    let there = || state.nodes.iter().filter(|node| node.state != NodeState::Removed);
    let numbers = there().map(|node| node.node_id).zip(1..).collect();
    let nodes = there().zip(1..).map(|(known, number)| {
        let figures = view.load(state.shards.of_owner(known.node_id)).map(Figures::from);
        node(number, &view.last_report(state, known), figures, leads)
    });
    let (ended, running): (Vec<_>, Vec<_>) =
        state.operations.before(u64::MAX).partition(|operation| operation.is_finished());
    let shown = |known: &Arc<state::Operation>| {
        operation(&view.operation(known), |node_id| state.nodes.address(node_id))
    };
    Found {
        nodes: Listed::at_most(NODES, nodes),
        running: Listed::at_most(RUNNING, running.into_iter().map(shown)),
        ended: ended.into_iter().take(ENDED).map(shown).collect(),
        shards: state.shards.iter().cloned().collect(),
        numbers,
    }
}

fn node(number: usize, node: &v1::Node, figures: Option<Figures>, leads: bool) -> Node {
    let state = match node.state() {
        // Only the leader hears them.
        v1::NodeState::Up if !leads => "unknown",
        v1::NodeState::Unspecified => "unknown",
        v1::NodeState::Up => "up",
        v1::NodeState::Draining => "draining",
        v1::NodeState::Down => "down",
        v1::NodeState::Removing => "removing",
        v1::NodeState::Removed => "removed",
    };
    let heard = leads && !node.engine_state.is_empty();
    let figures = figures.filter(|_| heard).map(|figures| match state {
        // What it has said last is no news of what it does.
        "down" => Figures { requests_per_second: 0.0, ..figures },
        _ => figures,
    });
    let (p50_us, p99_us) = (node.latency_p50_us, node.latency_p99_us);
    let latency = Latency::known(monitor::Latency { p50_us, p99_us });
    let disk = Disk { used_bytes: node.disk_used_bytes, capacity_bytes: node.capacity_bytes };
    Node {
        number,
        node_id: node.node_id.to_string(),
        address: text::cut(&node.address),
        state: state.to_owned(),
        engine: if heard { text::cut(&node.engine_state) } else { String::new() },
        zone: node.labels.get(ZONE).map(|zone| text::cut(zone)).unwrap_or_default(),
        shards: node.shards,
        figures,
        latency: latency.filter(|_| heard && state != "down"),
        disk: Some(disk).filter(|disk| heard && disk.capacity_bytes > 0),
    }
}

fn router(router: &v1::RouterNode) -> Router {
    let state = match router {
        v1::RouterNode { leader: true, .. } => "leads",
        v1::RouterNode { reachable: false, .. } => "not reached",
        v1::RouterNode { voter: false, .. } => "learns",
        _ => "follows",
    };
    Router {
        router_id: router.router_id.to_string(),
        address: text::cut(&router.address),
        state: state.to_owned(),
    }
}

fn operation<'a>(operation: &v1::Operation, address: impl Fn(u64) -> &'a str) -> Operation {
    let v1::Operation { shard_id, other_shard_id, .. } = operation;
    let what = match operation.kind() {
        v1::OperationKind::Split => {
            format!("Split shard {shard_id} at {}", text::key(&operation.key))
        }
        v1::OperationKind::Merge => format!("Merge shards {shard_id} and {other_shard_id}"),
        v1::OperationKind::Move => format!(
            "Move shard {shard_id} from {} to {}",
            text::cut(address(operation.source_node_id)),
            text::cut(address(operation.target_node_id))
        ),
        v1::OperationKind::Unspecified => format!("Work on shard {shard_id}"),
    };
    Operation {
        operation_id: operation.operation_id.to_string(),
        what,
        phase: operation.phase.clone(),
        progress: operation.progress,
        reason: text::cut(&operation.reason),
        attempt: operation.attempt,
        age_ms: operation.age_ms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_router_that_does_not_lead_claims_nothing() {
        let known = v1::Node {
            state: v1::NodeState::Up as i32,
            engine_state: "healthy".to_owned(),
            capacity_bytes: 10,
            ..Default::default()
        };
        let own = node(1, &known, Some(Figures::default()), false);
        assert_eq!((own.state.as_str(), own.figures, own.disk), ("unknown", None, None));
        let leads = node(1, &known, Some(Figures::default()), true);
        assert_eq!((leads.state.as_str(), leads.engine.as_str()), ("up", "healthy"));
        assert!(leads.figures.is_some() && leads.disk.is_some());
        // It has registered, and no heartbeat has come yet.
        let new = v1::Node { engine_state: String::new(), ..known };
        assert_eq!(node(1, &new, Some(Figures::default()), true).figures, None);
    }

    #[test]
    fn operations_are_sentences() {
        let address = |node_id| if node_id == 1 { "a:7410" } else { "b:7410" };
        let of = |kind: v1::OperationKind| {
            let it = v1::Operation {
                kind: kind as i32,
                shard_id: 4,
                other_shard_id: 5,
                source_node_id: 1,
                target_node_id: 2,
                key: "m".into(),
                ..Default::default()
            };
            operation(&it, address).what
        };
        assert_eq!(of(v1::OperationKind::Split), "Split shard 4 at \"m\"");
        assert_eq!(of(v1::OperationKind::Merge), "Merge shards 4 and 5");
        assert_eq!(of(v1::OperationKind::Move), "Move shard 4 from a:7410 to b:7410");
    }
}
