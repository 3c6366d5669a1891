//! Moves: begins and cancels them, and one round of a move, from where it is.
//!
//! Invariants: each round begins from the committed state and from what the source says now, so that any
//! router goes on with it; the fence is proposed only after the source has said that the shard is
//! sealed, which it says only when the target durably has everything (M2, M5); before the fence a move
//! that cannot go on is given up after [`GIVE_UP`] or [`GIVE_UP_SEALED`], and its source serves on; of one node at most
//! [`MAX_COPIES`] copies run at a time, as far as this router knows.

use std::time::Duration;

use vmemkv_failpoint::reach;
use vmemkv_proto::ApiError;
use vmemkv_proto::internal::v1::GetMoveResponse;
use vmemkv_proto::internal::v1::get_move_response::Phase as At;

use super::drive::Round;
use super::move_orders::MoveOrders;
use super::{Driver, PATIENCE, unix_ms};
use crate::service::{outcome_or_error, refused};
use crate::state::{Action, BeginMove, NodeState, Operation, Outcome, Phase, check_move};

/// How long a node may not answer before a move is given up.
const GIVE_UP: Duration = Duration::from_secs(60);
/// The same while the shard may be sealed, and so served by nobody.
const GIVE_UP_SEALED: Duration = Duration::from_secs(15);
/// The most copies from and to one node.
const MAX_COPIES: usize = 2;
/// The next look at a copy that runs, at one that has just begun, and at one that waits for its turn.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const LOOK_SOON: Duration = Duration::from_millis(20);
const TURN_EVERY: Duration = Duration::from_secs(1);
/// Phases as the API names them.
const SEAL: &str = "seal";
const FENCE: &str = "fence";

impl Driver {
    /// Begins to move a shard to another node; the operation.
    pub(crate) async fn begin_move(&self, shard_id: u64, node_id: u64) -> Result<u64, ApiError> {
        let raft = &self.inner.raft;
        raft.linearizable(PATIENCE).await?;
        let (begin, source, target) = raft
            .state()
            .read(|state| {
                let (shard, node) = check_move(state, shard_id, node_id)?;
                let epoch = shard.epoch;
                let begin = BeginMove { shard_id, epoch, node_id, started_unix_ms: unix_ms() };
                Ok((begin, state.nodes.address(shard.owner).to_owned(), node.address.clone()))
            })
            .map_err(|refusal| refused(&refusal))?;
        for address in [source, target] {
            self.inner.servers.knows_moves(&address).await?;
        }
        reach("move.begin");
        let operation_id = self.propose_operation(Action::BeginMove(begin)).await?;
        reach("move.begun");
        tracing::info!(operation_id, shard_id, node_id, "a move begins");
        self.inner.wake.notify_one();
        Ok(operation_id)
    }

    /// Cancels an operation, if it has not passed its point of no return; the operation then.
    pub(crate) async fn cancel(&self, operation_id: u64) -> Result<Operation, ApiError> {
        let raft = &self.inner.raft;
        outcome_or_error(raft.propose(Action::CancelMove { operation_id }, PATIENCE).await?)?;
        let (operation, orders) = raft.state().read(|state| {
            let known = state.operations.get(operation_id).map(|known| Operation::clone(known));
            (known, MoveOrders::new(state, operation_id))
        });
        tracing::info!(operation_id, "an operation was cancelled");
        if let Some(orders) = orders {
            self.inner.servers.end_move(&orders).await;
        }
        operation.ok_or_else(|| {
            ApiError::internal(format!("operation {operation_id} was cancelled, and is forgotten"))
        })
    }

    /// One round of a move.
    pub(super) async fn move_on(&self, operation_id: u64) -> Round {
        let found = self.inner.raft.state().read(|state| {
            let known = state.operations.get(operation_id).filter(|known| !known.is_finished())?;
            let target = state.nodes.get(known.target).map_or(NodeState::Up, |node| node.state);
            Some((known.phase, target, MoveOrders::new(state, operation_id)))
        });
        let (phase, target, orders) = match found {
            None => return Round::Ended,
            Some((phase, target, Some(orders))) => (phase, target, orders),
            Some((_, _, None)) => {
                self.note_wait(operation_id, "its shard is not in the map".to_owned());
                return Round::Failed;
            }
        };
        self.note_try(operation_id);
        if phase == Phase::Fenced {
            let node_id = orders.target.to.node_id;
            // Nothing is copied any more: others need not wait for this target.
            self.note_progress(operation_id, |progress| progress.copies = None);
            self.inner.servers.has_moved(&orders, orders.map_version()).await;
            self.note_wait(operation_id, format!("node {node_id} has not confirmed the shard yet"));
            return Round::Failed;
        }
        if target != NodeState::Up {
            // The fence would refuse it, perhaps hours later.
            let reason = format!("node {} is {}", orders.target.to.node_id, target.as_str());
            return self.give_up(&orders, reason).await.unwrap_or(Round::Failed);
        }
        match self.copy_on(&orders).await {
            Ok(round) => {
                self.note_progress(operation_id, |progress| progress.failing_since = None);
                round
            }
            Err(reason) => self.wait_or_give_up(&orders, reason).await,
        }
    }

    /// Goes on before the fence. An error: a node or the routers do not answer.
    async fn copy_on(&self, orders: &MoveOrders) -> Result<Round, String> {
        let servers = &self.inner.servers;
        let mut now = servers.get_move(orders).await?;
        match now.phase() {
            At::Unspecified | At::Unknown => return self.start_copy(orders).await,
            // An earlier router has begun it.
            _ => self.note_progress(orders.operation_id, |progress| {
                progress.copies = Some(nodes_of(orders));
            }),
        }
        self.note_copy(orders.operation_id, &now);
        if now.phase() == At::CaughtUp {
            reach("move.seal.order");
            now = servers.seal_move(orders).await?;
            self.note_copy(orders.operation_id, &now);
        }
        match now.phase() {
            At::Sealed => self.fence(orders).await,
            At::Failed => self.retry(orders, now.reason).await,
            _ => Ok(Round::Later(LOOK_EVERY)),
        }
    }

    /// Makes room at the target and has the source begin, if it is this move's turn.
    async fn start_copy(&self, orders: &MoveOrders) -> Result<Round, String> {
        let operation_id = orders.operation_id;
        if let Some(busy) = self.take_turn(orders) {
            self.note_wait(operation_id, format!("other shards are moved from or to node {busy}"));
            return Ok(Round::Later(TURN_EVERY));
        }
        let bytes = self.inner.monitor.load(orders.shard_id()).live_bytes;
        if let Err(reason) = self.inner.servers.prepare_import(orders, bytes).await? {
            let node_id = orders.target.to.node_id;
            return self.give_up(orders, format!("node {node_id} refuses it: {reason}")).await;
        }
        reach("move.prepared.order");
        self.inner.servers.start_move(orders).await?;
        reach("move.started");
        self.note_progress(operation_id, |progress| progress.reason.clear());
        Ok(Round::Later(LOOK_SOON))
    }

    /// Counts the copy, unless one of its nodes has enough of them: that node.
    fn take_turn(&self, orders: &MoveOrders) -> Option<u64> {
        let mut progress = self.inner.progress.lock();
        let nodes = nodes_of(orders);
        let others = progress.iter().filter(|(id, _)| **id != orders.operation_id);
        let copies: Vec<[u64; 2]> = others.filter_map(|(_, known)| known.copies).collect();
        let busy = nodes
            .into_iter()
            .find(|node| copies.iter().filter(|copy| copy.contains(node)).count() >= MAX_COPIES);
        if busy.is_none() {
            progress.entry(orders.operation_id).or_default().copies = Some(nodes);
        }
        busy
    }

    /// The shard is sealed and the target has everything: it becomes the target's.
    async fn fence(&self, orders: &MoveOrders) -> Result<Round, String> {
        let MoveOrders { operation_id, attempt, .. } = *orders;
        let node_id = orders.target.to.node_id;
        // Nobody would serve the shard until it is back; the source can at once. Heartbeats tell too late.
        if !self.inner.servers.is_there(orders).await {
            if self.inner.monitor.is_down(node_id) {
                return self.give_up(orders, format!("node {node_id} has fallen silent")).await;
            }
            return Err(format!("node {node_id}, which has a copy, does not answer"));
        }
        reach("move.fence");
        let fence = Action::FenceMove { operation_id, attempt };
        match self.inner.raft.propose(fence, PATIENCE).await {
            Ok(Outcome::Done { map_version }) => {
                reach("move.fenced");
                tracing::info!(operation_id, node_id, map_version, "a shard has another owner");
                self.inner.servers.has_moved(orders, map_version).await;
                Ok(Round::Later(LOOK_SOON))
            }
            // The node leaves, or somebody was faster: the source must not wait for either.
            Ok(Outcome::Refused(refusal)) => self.give_up(orders, refusal.to_string()).await,
            Ok(outcome) => Err(format!("the routers have answered {outcome:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The attempt has failed: the next one.
    async fn retry(&self, orders: &MoveOrders, reason: String) -> Result<Round, String> {
        let MoveOrders { operation_id, attempt, .. } = *orders;
        tracing::warn!(operation_id, attempt, reason, "an attempt to move a shard has failed");
        reach("move.retry");
        self.propose(Action::RetryMove { operation_id, attempt, reason }).await?;
        // The target wipes what it has before it makes room again.
        Ok(Round::Failed)
    }

    /// Ends the move as it is: the source serves on.
    async fn give_up(&self, orders: &MoveOrders, reason: String) -> Result<Round, String> {
        let MoveOrders { operation_id, attempt, .. } = *orders;
        tracing::warn!(operation_id, reason, "a move is given up");
        self.propose(Action::AbortMove { operation_id, attempt, reason }).await?;
        self.inner.servers.end_move(orders).await;
        Ok(Round::Ended)
    }

    async fn propose(&self, action: Action) -> Result<(), String> {
        let outcome = self.inner.raft.propose(action, PATIENCE).await;
        outcome.and_then(outcome_or_error).map(drop).map_err(|error| error.to_string())
    }

    /// A round was in vain: another one, or the end if that goes on for too long.
    async fn wait_or_give_up(&self, orders: &MoveOrders, reason: String) -> Round {
        let operation_id = orders.operation_id;
        tracing::debug!(operation_id, reason, "a move waits");
        let now = self.inner.clock.now();
        let (mut since, mut limit) = (now, GIVE_UP);
        self.note_progress(operation_id, |progress| {
            since = *progress.failing_since.get_or_insert(now);
            if matches!(progress.phase, SEAL | FENCE) {
                limit = GIVE_UP_SEALED;
            }
        });
        self.note_wait(operation_id, reason.clone());
        if now.saturating_sub(since) < limit {
            return Round::Failed;
        }
        let ended = self.give_up(orders, format!("given up after {limit:?}: {reason}")).await;
        ended.unwrap_or(Round::Failed)
    }

    fn note_copy(&self, operation_id: u64, now: &GetMoveResponse) {
        let (phase, fraction) = standing(now);
        self.note_progress(operation_id, |progress| {
            (progress.phase, progress.fraction) = (phase, fraction);
            progress.reason.clone_from(&now.reason);
        });
    }
}

fn nodes_of(orders: &MoveOrders) -> [u64; 2] {
    [orders.source.to.node_id, orders.target.to.node_id]
}

/// The phase of an attempt in the words of the API, and how much of the move is done.
fn standing(now: &GetMoveResponse) -> (&'static str, f64) {
    match now.phase() {
        At::Unspecified | At::Unknown | At::Failed => ("begin", 0.0),
        At::Copying => {
            let total = now.total_bytes.max(now.copied_bytes).max(1);
            // Bytes beyond 2^53 do not matter for a percentage.
            ("copy", 0.8 * now.copied_bytes as f64 / total as f64)
        }
        At::CatchingUp => ("catch-up", 0.8),
        At::CaughtUp => (SEAL, 0.9),
        At::Sealed => (FENCE, 0.95),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_grows_with_the_copy() {
        let at = |phase: At, copied_bytes, total_bytes| {
            let phase = phase as i32;
            standing(&GetMoveResponse { phase, copied_bytes, total_bytes, ..Default::default() })
        };
        assert_eq!(at(At::Copying, 0, 0), ("copy", 0.0));
        assert_eq!(at(At::Copying, 50, 100), ("copy", 0.4));
        // It has grown since it was measured.
        assert_eq!(at(At::Copying, 200, 100), ("copy", 0.8));
        let all = [At::Copying, At::CatchingUp, At::CaughtUp, At::Sealed];
        let all: Vec<f64> = all.into_iter().map(|phase| at(phase, 1, 2).1).collect();
        assert!(all.is_sorted_by(|a, b| a < b) && all[3] < 1.0, "{all:?}");
    }
}
