//! The commands that take nodes out of the cluster, and back.
//!
//! Invariants: a node that is drained serves what it has and gets nothing more; one that is removed owns
//! nothing and no operation names it, so that nothing goes with it; it never comes back. One that is lost
//! gets no lease from the begin of its removal on, and whoever ends it has waited for the last one: so
//! nobody serves what begins empty elsewhere. Only that loses data, and only after somebody has agreed.

use vmemkv_proto::limits::EPOCH_GENERATION_SHIFT;

use super::apply::{Event, FIRST_EPOCH, publish};
use super::command::Refusal;
use super::operations::{Operation, Phase};
use super::{ClusterState, Node, NodeState, Shard, steps};

/// The node's shards are to be moved away.
pub(super) fn drain(
    state: &mut ClusterState,
    node_id: u64,
    events: &mut Vec<Event>,
) -> Result<(), Refusal> {
    let node = member(state, node_id)?;
    if node.state == NodeState::Draining {
        return Ok(());
    }
    check_heir(state, node_id)?;
    set(state, node, NodeState::Draining, events);
    Ok(())
}

/// Whether somebody could take what the node has, if it has anything.
fn check_heir(state: &ClusterState, node_id: u64) -> Result<(), Refusal> {
    let has_shards = state.shards.count_of_owner(node_id) > 0;
    let takes = |other: &Node| other.node_id != node_id && other.state == NodeState::Up;
    if has_shards && !state.nodes.iter().any(|other| takes(other)) {
        let what = format!(
            "no other node is up to take the shards of node {node_id}: add one, or undrain one"
        );
        return Err(Refusal::Precondition(what));
    }
    Ok(())
}

/// The node keeps what it has, and gets shards again; also one whose removal has not ended.
pub(super) fn undrain(
    state: &mut ClusterState,
    node_id: u64,
    events: &mut Vec<Event>,
) -> Result<(), Refusal> {
    let node = known(state, node_id)?;
    match node.state {
        NodeState::Removed => {
            return Err(Refusal::Precondition(format!("node {node_id} is removed")));
        }
        NodeState::Draining | NodeState::Removing => set(state, node, NodeState::Up, events),
        NodeState::Up | NodeState::Down => {}
    }
    Ok(())
}

/// The node, which has nothing any more, is gone for good.
pub(super) fn remove(
    state: &mut ClusterState,
    node_id: u64,
    events: &mut Vec<Event>,
) -> Result<(), Refusal> {
    let node = known(state, node_id)?;
    if node.state == NodeState::Removed {
        return Ok(());
    }
    let shards = state.shards.count_of_owner(node_id);
    if shards > 0 {
        let what = format!("node {node_id} owns {shards} shards: drain it first");
        return Err(Refusal::Precondition(what));
    }
    if let Some(operation_id) = state.operations.of_node(node_id) {
        let what = format!("operation {operation_id} is not done with node {node_id}: wait for it");
        return Err(Refusal::Precondition(what));
    }
    set(state, node, NodeState::Removed, events);
    Ok(())
}

/// The node, which is lost, gets no lease any more.
pub(super) fn begin_removal(
    state: &mut ClusterState,
    node_id: u64,
    accept_data_loss: bool,
    events: &mut Vec<Event>,
) -> Result<(), Refusal> {
    let node = known(state, node_id)?;
    if !node.state.may_have_lease() {
        return Ok(());
    }
    let shards = state.shards.count_of_owner(node_id);
    if shards > 0 && !accept_data_loss {
        let what = format!(
            "node {node_id} owns {shards} shards, and all that they hold would be lost: start its \
             server again if that is possible, or accept the loss"
        );
        return Err(Refusal::Precondition(what));
    }
    check_heir(state, node_id)?;
    let removal = state.cluster.allocate();
    set(state, Node { removal, ..node }, NodeState::Removing, events);
    Ok(())
}

/// The last lease of a lost node has ended: others begin with its ranges anew.
pub(super) fn finish_removal(
    state: &mut ClusterState,
    node_id: u64,
    removal: u64,
    heirs: &[u64],
    events: &mut Vec<Event>,
) -> Result<(), Refusal> {
    let node = known(state, node_id)?;
    if node.removal != removal || !matches!(node.state, NodeState::Removing | NodeState::Removed) {
        let what = format!("removal {removal} of node {node_id} was given up");
        return Err(Refusal::Precondition(what));
    }
    if node.state == NodeState::Removed {
        return Ok(());
    }
    let named: Vec<Operation> = state
        .operations
        .active()
        .filter_map(|id| state.operations.get(id).map(|known| Operation::clone(known)))
        .filter(|known| known.source == node_id || known.target == node_id)
        .collect();
    // Its shard is another node's already, which has all of it, unless that is lost too.
    let is_lost = |id| state.nodes.get(id).is_some_and(|it| it.state == NodeState::Removing);
    let has_moved = |it: &&Operation| it.phase == Phase::Fenced && !is_lost(it.target);
    if let Some(moved) = named.iter().find(has_moved) {
        let (id, target) = (moved.operation_id, moved.target);
        let what = format!("operation {id} ends when node {target} confirms its shard");
        return Err(Refusal::Precondition(what));
    }
    let is_up = |id: &&u64| state.nodes.get(**id).is_some_and(|it| it.state == NodeState::Up);
    let heirs: Vec<u64> = heirs.iter().filter(is_up).copied().collect();
    let lost: Vec<Shard> = state
        .shards
        .of_owner(node_id)
        .filter_map(|id| state.shards.get(id).map(|shard| Shard::clone(shard)))
        .collect();
    if heirs.is_empty() && !lost.is_empty() {
        let what = format!("no node is up to take the shards of node {node_id}");
        return Err(Refusal::Precondition(what));
    }
    // Its log, which would say how they ended, is as lost as the node.
    for operation in named {
        steps::end(state, operation, Phase::Failed, &format!("node {node_id} is lost"), events);
    }
    let removed: Vec<u64> = lost.iter().map(|shard| shard.shard_id).collect();
    let mut born = Vec::with_capacity(lost.len());
    for (shard, heir) in lost.into_iter().zip(heirs.iter().cycle()) {
        let next = Shard {
            shard_id: state.cluster.allocate(),
            epoch: next_generation(shard.epoch),
            owner: *heir,
            replicas: vec![*heir],
            born: true,
            start: shard.start,
            end: shard.end,
        };
        born.push(next.shard_id);
        // The same range with a fresh id and a later epoch is always accepted.
        let replaced = state.shards.replace(&[shard.shard_id], vec![next]);
        replaced.map_err(|error| Refusal::Invalid(error.to_string()))?;
    }
    set(state, node, NodeState::Removed, events);
    publish(state, born, removed, events);
    Ok(())
}

/// The first epoch of the next generation of a range's data: nothing is retried from one to the next.
fn next_generation(epoch: u64) -> u64 {
    ((epoch >> EPOCH_GENERATION_SHIFT) + 1) << EPOCH_GENERATION_SHIFT | FIRST_EPOCH
}

fn known(state: &ClusterState, node_id: u64) -> Result<Node, Refusal> {
    let node = state.nodes.get(node_id).map(|node| Node::clone(node));
    node.ok_or_else(|| Refusal::NotFound(format!("no node {node_id}")))
}

/// A node that is not on its way out for good.
fn member(state: &ClusterState, node_id: u64) -> Result<Node, Refusal> {
    let node = known(state, node_id)?;
    if !node.state.may_have_lease() {
        let what = format!("node {node_id} is {}", node.state.as_str());
        return Err(Refusal::Precondition(what));
    }
    Ok(node)
}

fn set(state: &mut ClusterState, node: Node, to: NodeState, events: &mut Vec<Event>) {
    events.push(Event::Node(node.node_id));
    state.nodes.put(Node { state: to, ..node });
}
