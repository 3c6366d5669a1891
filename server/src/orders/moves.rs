//! Orders about moves of shards between nodes: which are under way here, and what they come to.
//!
//! Invariants: of a shard at most one attempt is under way here, the latest that was heard of; an
//! attempt that has failed stays so; a sealed shard is unsealed and dropped by the committed map
//! alone (M3), see [`registration`](crate::registration), never by an order. What is sealed is read
//! off the engine, so a restart changes no answer about it (M2).

mod copy;
mod import;
mod stream;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use vmemkv_engine::{Engine, InstanceInfo, InstanceState, KeyRange, MoveId, ShardId};
use vmemkv_proto::ApiError;
use vmemkv_proto::internal::v1 as internal;
use vmemkv_proto::internal::v1::get_move_response::Phase;
use vmemkv_secure::unwind::caught;

use self::import::end_import;
pub(crate) use self::import::{Answers, import_shard, prepare_import};
use super::{RETRY_MS, late};
use crate::node::Node;
use crate::ownership::ShardState;

/// How long an order waits for work that it ends.
const END_WAIT: Duration = Duration::from_secs(2);

/// The moves that this node is part of.
#[derive(Default)]
pub(crate) struct Moves {
    /// Those that it is the source of.
    by_shard: Mutex<HashMap<u64, Arc<Job>>>,
    /// Shards, with their epochs, that have moved here and of which the routers are not told yet.
    come: Mutex<Vec<(u64, u64)>>,
    /// The operations of which an attempt has fallen behind the log that is kept.
    outrun: Mutex<HashSet<u64>>,
    /// Held while it is decided about a copy.
    deciding: Mutex<()>,
}

/// One attempt to move a shard away.
pub(crate) struct Job {
    by: MoveId,
    shard: ShardId,
    epoch: u64,
    range: KeyRange,
    /// Whom the copy is for, and where it is.
    target: internal::Addressee,
    address: String,
    progress: Mutex<Progress>,
    /// Asks for the seal; the answer comes once there is an outcome.
    seal: mpsc::Sender<oneshot::Sender<()>>,
    /// The attempt is over.
    cancelled: CancellationToken,
    /// Nothing is done any more.
    ended: CancellationToken,
}

/// How far an attempt is.
#[derive(Clone, Debug, Default)]
struct Progress {
    phase: Phase,
    copied_bytes: u64,
    total_bytes: u64,
    lag_bytes: u64,
    sealed_revision: u64,
    reason: String,
}

impl Moves {
    fn jobs(&self) -> MutexGuard<'_, HashMap<u64, Arc<Job>>> {
        // Whatever panicked under it was between two complete changes.
        self.by_shard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// While the answer is held nobody decides about copies that moves have left here.
    pub(crate) fn deciding(&self) -> MutexGuard<'_, ()> {
        self.deciding.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn find(&self, shard_id: u64, by: MoveId) -> Option<Arc<Job>> {
        self.jobs().get(&shard_id).filter(|job| job.by == by).cloned()
    }

    /// The node that a shard which was sealed here goes to, and where that is.
    pub(crate) fn target_of(&self, shard_id: u64, by: MoveId) -> Option<(u64, String)> {
        let job = self.find(shard_id, by)?;
        Some((job.target.node_id, job.address.clone()))
    }

    /// Attempts that are over do nothing any more.
    pub(crate) fn end(&self, is_over: impl Fn(MoveId) -> bool) {
        self.jobs().retain(|_, job| {
            let goes_on = !is_over(job.by);
            if !goes_on {
                job.cancelled.cancel();
            }
            goes_on
        });
        self.outrun().retain(|&operation| !is_over(MoveId { operation, attempt: u64::MAX }));
    }

    fn outrun(&self) -> MutexGuard<'_, HashSet<u64>> {
        self.outrun.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A shard is served here since a map has given it to this node.
    pub(crate) fn has_come(&self, shard_id: u64, epoch: u64) {
        let mut come = self.come();
        if !come.contains(&(shard_id, epoch)) {
            come.push((shard_id, epoch));
        }
    }

    /// The shards that the routers are to be told of; the same until they
    /// [are told](Moves::told).
    pub(crate) fn to_tell(&self) -> Vec<(u64, u64)> {
        self.come().clone()
    }

    /// The routers know of these.
    pub(crate) fn told(&self, shards: &[(u64, u64)]) {
        self.come().retain(|shard| !shards.contains(shard));
    }

    fn come(&self) -> MutexGuard<'_, Vec<(u64, u64)>> {
        self.come.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Job {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn answer(&self) -> internal::GetMoveResponse {
        let progress = self.progress().clone();
        internal::GetMoveResponse {
            phase: progress.phase as i32,
            copied_bytes: progress.copied_bytes,
            total_bytes: progress.total_bytes,
            lag_bytes: progress.lag_bytes,
            sealed_revision: progress.sealed_revision,
            reason: progress.reason,
        }
    }

    fn fail(&self, reason: String) {
        let mut progress = self.progress();
        if progress.phase != Phase::Sealed {
            tracing::warn!(shard_id = self.shard.0, by = ?self.by, reason, "a move has failed");
            progress.phase = Phase::Failed;
            progress.reason = reason;
        }
    }
}

/// Begins to copy; an attempt that is here already goes on.
pub(crate) fn start(node: &Arc<Node>, order: internal::StartMoveRequest) -> Result<(), ApiError> {
    let engine = node.engine()?;
    let identity = engine.identity();
    node.orders.check(&identity, order.to.as_ref())?;
    node.orders.check_open(order.operation_id)?;
    let by = MoveId { operation: order.operation_id, attempt: order.attempt };
    let mut jobs = node.orders.moves.jobs();
    if let Some(before) = jobs.get(&order.shard_id) {
        if before.by == by {
            return Ok(());
        }
        if before.by > by {
            return Err(late(format!("a later move of shard {} is under way", order.shard_id)));
        }
    }
    let sealed = engine.instances().into_iter().find(|instance| {
        instance.shard.0 == order.shard_id && instance.state == InstanceState::Sealed
    });
    if let Some(sealed) = sealed {
        if sealed.by == by {
            return Ok(());
        }
        // The map will say so, if the attempt that has sealed it is over.
        node.orders.map_has_changed();
        let message = format!("shard {} is sealed by {:?}", order.shard_id, sealed.by);
        return Err(ApiError::unavailable(message, RETRY_MS));
    }
    let range = movable(node, &order)?;
    if let Some(before) = jobs.remove(&order.shard_id) {
        before.cancelled.cancel();
    }
    let infos = engine.shards();
    let info = infos.iter().find(|info| info.id.0 == order.shard_id);
    let (seal, seals) = mpsc::channel(1);
    let job = Arc::new(Job {
        by,
        shard: ShardId(order.shard_id),
        epoch: order.epoch,
        range,
        target: internal::Addressee {
            node_id: order.target_node_id,
            incarnation: order.target_incarnation,
            cluster_id: identity.cluster_id,
            generation: identity.generation,
        },
        address: order.target_address,
        progress: Mutex::new(Progress {
            phase: Phase::Copying,
            total_bytes: info.map_or(0, |info| info.live_bytes),
            ..Progress::default()
        }),
        seal,
        cancelled: CancellationToken::new(),
        ended: CancellationToken::new(),
    });
    jobs.insert(order.shard_id, Arc::clone(&job));
    let copied = caught(copy::run(Arc::clone(node), Arc::clone(&job), seals));
    tokio::spawn(async move {
        if copied.await.is_err() {
            job.fail("the source has panicked; its log says more".to_owned());
        }
        job.ended.cancel();
    });
    Ok(())
}

/// The range of a shard that may be moved away.
fn movable(node: &Node, order: &internal::StartMoveRequest) -> Result<KeyRange, ApiError> {
    let table = node.ownership.table();
    let id = order.shard_id;
    let Some(owned) = table.get(id).filter(|owned| owned.shard.epoch == order.epoch) else {
        node.orders.map_has_changed();
        let message = format!(
            "shard {id} at epoch {} is not in this server's map of version {}, the order is from \
             version {}",
            order.epoch,
            table.map_version(),
            order.map_version
        );
        return Err(ApiError::unavailable(message, RETRY_MS));
    };
    if !owned.is_whole() {
        let message = format!("shard {id} cannot be moved now: it is {:?}", owned.state);
        return Err(ApiError::unavailable(message, RETRY_MS));
    }
    Ok(KeyRange::new(owned.shard.start.to_vec(), owned.shard.end.to_vec()))
}

/// How far an attempt is.
pub(crate) fn get(
    node: &Node,
    request: &internal::GetMoveRequest,
) -> Result<internal::GetMoveResponse, ApiError> {
    let engine = node.engine()?;
    node.orders.check(&engine.identity(), request.to.as_ref())?;
    let by = MoveId { operation: request.operation_id, attempt: request.attempt };
    status(node, request.shard_id, by)
}

fn status(node: &Node, shard_id: u64, by: MoveId) -> Result<internal::GetMoveResponse, ApiError> {
    let instances = node.engine()?.instances();
    let sealed = instances.iter().find(|instance| {
        instance.shard.0 == shard_id && instance.state == InstanceState::Sealed && instance.by == by
    });
    if let Some(sealed) = sealed {
        return Ok(internal::GetMoveResponse {
            phase: Phase::Sealed as i32,
            sealed_revision: sealed.at.0,
            copied_bytes: sealed.live_bytes,
            total_bytes: sealed.live_bytes,
            ..Default::default()
        });
    }
    Ok(match node.orders.moves.find(shard_id, by) {
        Some(job) => job.answer(),
        None => internal::GetMoveResponse { phase: Phase::Unknown as i32, ..Default::default() },
    })
}

/// Freezes, sends the rest, seals; answers where the move is then.
pub(crate) async fn seal(
    node: &Arc<Node>,
    order: internal::SealMoveRequest,
) -> Result<internal::GetMoveResponse, ApiError> {
    node.orders.check(&node.engine()?.identity(), order.to.as_ref())?;
    node.orders.check_open(order.operation_id)?;
    let by = MoveId { operation: order.operation_id, attempt: order.attempt };
    let now = status(node, order.shard_id, by)?;
    if now.phase() != Phase::CaughtUp {
        return Ok(now);
    }
    if let Some(job) = node.orders.moves.find(order.shard_id, by) {
        let (told, outcome) = oneshot::channel();
        if job.seal.try_send(told).is_err() {
            let message = format!("shard {} is being sealed", order.shard_id);
            return Err(ApiError::unavailable(message, RETRY_MS));
        }
        // An error: the work has ended, and its progress says how.
        let _ = outcome.await;
    }
    status(node, order.shard_id, by)
}

/// The attempt is over, for the source and for the target. A sealed shard stays as it is.
pub(crate) async fn end(node: &Arc<Node>, order: internal::EndMoveRequest) -> Result<(), ApiError> {
    node.orders.check(&node.engine()?.identity(), order.to.as_ref())?;
    let by = MoveId { operation: order.operation_id, attempt: order.attempt };
    let job = {
        let jobs = node.orders.moves.jobs();
        let of_it = |job: &&Arc<Job>| job.by.operation == by.operation && job.by <= by;
        jobs.get(&order.shard_id).filter(of_it).cloned()
    };
    if let Some(job) = job {
        job.fail("the attempt was ended".to_owned());
        job.cancelled.cancel();
        if tokio::time::timeout(END_WAIT, job.ended.cancelled()).await.is_err() {
            let message = format!("shard {} is still being copied", order.shard_id);
            return Err(ApiError::unavailable(message, RETRY_MS));
        }
    }
    // If the shard is sealed, what the routers have decided is to be heard soon.
    node.orders.map_has_changed();
    end_import(node, order.shard_id, by).await
}

/// Notes in the table that a shard answers nothing any more. May block.
fn note_sealed(node: &Node, engine: &Engine, job: &Job) {
    let _change = node.ownership.change();
    // The attempt may have been given up since the seal, and the shard be served again.
    let is_sealed = |copy: &InstanceInfo| {
        copy.shard == job.shard && copy.state == InstanceState::Sealed && copy.by == job.by
    };
    if engine.instances().iter().any(is_sealed) {
        let table = node.ownership.table();
        node.ownership.set_table(table.with_state(job.shard.0, job.epoch, ShardState::Sealed));
    }
}
