//! Drives splits, merges and moves from their begin to their end: whichever router leads resumes every operation that
//! the state says is running, whoever began it.
//!
//! Invariants: the state machine decides and the owner's log decides what it decides; nothing here
//! is needed to go on after a restart. An abort is proposed only after the owner has said that it
//! durably refused (M11). Of many operations, [`Schedule`] says which are worked at.

mod balance;
mod by_load;
mod by_size;
mod calls;
#[cfg(test)]
mod cluster_test;
mod drains;
mod drive;
mod mean_rates;
mod merging;
mod move_orders;
mod moving;
mod progress;
mod removals;
mod schedule;
mod servers;
#[cfg(test)]
mod simulation;
mod too_small;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use vmemkv_failpoint::reach;
use vmemkv_proto::{ApiError, ErrorKind};

use self::balance::Balance;
use self::by_load::ByLoad;
pub(crate) use self::by_load::{Busy, LoadLimit};
use self::by_size::BySize;
pub(crate) use self::by_size::Report;
use self::calls::Group;
pub(crate) use self::drains::Taker;
use self::drains::{Drains, Leaves};
use self::drive::Round;
pub(crate) use self::progress::Progress;
use self::removals::Removals;
use self::schedule::Schedule;
use self::servers::{Servers, Target};
pub(crate) use self::too_small::Smallness;
use self::too_small::TooSmall;
use crate::clock::Clock;
use crate::monitor::Monitor;
use crate::raft::RaftNode;
use crate::service::{outcome_or_error, refused};
use crate::state::{Action, Begin, Operation, Outcome, check_begin, check_free};

/// How often the state is looked at, if nobody wakes the driver.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// How long a proposal or a confirmed read may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// What begins without an order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Automatic {
    /// Splits of shards that are too large.
    pub(crate) split_by_size: bool,
    /// Splits of shards that are too busy.
    pub(crate) split_by_load: LoadLimit,
    /// Moves that make servers even.
    pub(crate) balance: bool,
    /// Merges of small neighbours.
    pub(crate) merge: Smallness,
}

/// The operations of the cluster; cheap to clone.
#[derive(Clone)]
pub(crate) struct Driver {
    inner: Arc<Inner>,
}

struct Inner {
    raft: Arc<dyn Group>,
    monitor: Arc<Monitor>,
    clock: Arc<dyn Clock>,
    servers: Servers,
    automatic: Automatic,
    balance: Mutex<Balance>,
    by_load: Mutex<ByLoad>,
    by_size: Mutex<BySize>,
    drains: Mutex<Drains>,
    removals: Mutex<Removals>,
    too_small: Mutex<TooSmall>,
    /// What is known of operations that run, beyond the state; for people.
    progress: Mutex<HashMap<u64, Progress>>,
    wake: Notify,
}

impl Driver {
    pub(crate) fn new(
        raft: RaftNode,
        monitor: Arc<Monitor>,
        clock: Arc<dyn Clock>,
        automatic: Automatic,
    ) -> Self {
        let servers = Servers::new(raft.wire().clone());
        Self::with(Arc::new(raft), servers, monitor, clock, automatic)
    }

    fn with(
        raft: Arc<dyn Group>,
        servers: Servers,
        monitor: Arc<Monitor>,
        clock: Arc<dyn Clock>,
        automatic: Automatic,
    ) -> Self {
        let inner = Inner {
            raft,
            monitor,
            clock,
            servers,
            automatic,
            balance: Mutex::default(),
            by_load: Mutex::new(ByLoad::new(automatic.split_by_load)),
            by_size: Mutex::default(),
            drains: Mutex::default(),
            removals: Mutex::default(),
            too_small: Mutex::new(TooSmall::new(automatic.merge)),
            progress: Mutex::default(),
            wake: Notify::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Drives operations until it is dropped.
    pub(crate) async fn run(self) {
        let clock = &self.inner.clock;
        let mut tasks = JoinSet::new();
        let mut working: HashMap<tokio::task::Id, u64> = HashMap::new();
        let mut schedule = Schedule::default();
        // Apart from the loop: a commit that is slow must not hold up what runs already.
        let mut beginning = JoinSet::new();
        let mut next_look = clock.now();
        loop {
            let sleep = schedule.next_due(clock.now()).unwrap_or(LOOK_EVERY).min(LOOK_EVERY);
            tokio::select! {
                () = self.inner.wake.notified() => {}
                () = tokio::time::sleep(sleep) => {}
                Some(begun) = beginning.join_next() => {
                    if let Err(error) = begun {
                        tracing::error!(%error, "no look at what is to be split or moved");
                    }
                }
                Some(ended) = tasks.join_next_with_id() => {
                    let (id, round) = match ended {
                        Ok((id, round)) => (id, round),
                        Err(error) => {
                            tracing::error!(%error, "the driver of an operation failed");
                            (error.id(), Round::Failed)
                        }
                    };
                    let Some(operation_id) = working.remove(&id) else { continue };
                    self.round_is_over(&mut schedule, operation_id, round, rand::random());
                }
            }
            // One look at a time: what it has begun must be known to the next. And not at once again,
            // for its end wakes this loop.
            let is_due = beginning.is_empty() && clock.now() >= next_look;
            if self.inner.raft.leads() && is_due {
                next_look = clock.now() + LOOK_EVERY;
                beginning.spawn(self.clone().begin_what_is_due());
            }
            for operation_id in self.next_rounds(&mut schedule) {
                let round = drive::round(self.clone(), operation_id);
                working.insert(tasks.spawn(round).id(), operation_id);
            }
        }
    }

    /// The operations of which a round begins now.
    fn next_rounds(&self, schedule: &mut Schedule) -> Vec<u64> {
        // Without the lead nothing runs here: what is known of it is forgotten.
        let active = if self.inner.raft.leads() { self.active() } else { Vec::new() };
        let (begun, gone) = schedule.begin(&active, self.inner.clock.now());
        self.inner.progress.lock().retain(|operation_id, _| !gone.contains(operation_id));
        begun
    }

    /// Notes how a round has ended, and so when the next one begins. `random`: see [`Schedule::failed`].
    fn round_is_over(&self, schedule: &mut Schedule, operation_id: u64, round: Round, random: f64) {
        let now = self.inner.clock.now();
        match round {
            Round::Ended => {
                schedule.ended(operation_id);
                self.inner.progress.lock().remove(&operation_id);
            }
            Round::Failed => schedule.failed(operation_id, now, random),
            Round::Later(wait) => schedule.goes_on(operation_id, now, wait),
        }
    }

    /// The operations that run, with the nodes that have to do something for them.
    fn active(&self) -> Vec<(u64, u64)> {
        self.inner.raft.state().read(|state| {
            let known = state.operations.active().filter_map(|id| state.operations.get(id));
            known.map(|operation| (operation.operation_id, operation.source)).collect()
        })
    }

    /// Begins to split a shard at a key, or at one that its owner proposes; the operation.
    pub(crate) async fn begin(&self, shard_id: u64, key: Option<Bytes>) -> Result<u64, ApiError> {
        let raft = &self.inner.raft;
        raft.linearizable(PATIENCE).await?;
        let (target, epoch) = raft
            .state()
            .read(|state| {
                let shard = match &key {
                    Some(key) => check_begin(state, shard_id, key)?,
                    None => check_free(state, shard_id)?,
                };
                Ok((Target::owner_of(state, shard), shard.epoch))
            })
            .map_err(|refusal| refused(&refusal))?;
        let key = match key {
            Some(key) => key,
            None => {
                let proposed = self.inner.servers.propose_key(&target, shard_id, epoch).await?;
                proposed.ok_or_else(|| no_key(shard_id))?
            }
        };
        self.propose_begin(shard_id, epoch, key).await
    }

    async fn propose_begin(&self, shard_id: u64, epoch: u64, key: Bytes) -> Result<u64, ApiError> {
        reach("split.begin");
        let begin = Begin { shard_id, epoch, key, started_unix_ms: unix_ms() };
        let operation_id = self.propose_operation(Action::BeginSplit(begin)).await?;
        reach("split.begun");
        tracing::info!(operation_id, shard_id, "a split begins");
        self.inner.wake.notify_one();
        Ok(operation_id)
    }

    async fn propose_operation(&self, action: Action) -> Result<u64, ApiError> {
        match outcome_or_error(self.inner.raft.propose(action, PATIENCE).await?)? {
            Outcome::Begun { operation_id } => Ok(operation_id),
            outcome => Err(ApiError::internal(format!("an operation began as {outcome:?}"))),
        }
    }

    /// Begins what nobody has ordered for a shard by itself.
    async fn begin_what_is_due(self) {
        let splits = async {
            if self.inner.automatic.split_by_size {
                self.begin_by_size().await;
            }
            // Afterwards: a node splits one shard at a time, whatever for.
            self.begin_by_load().await;
            self.begin_merges().await;
        };
        futures::future::join3(splits, self.begin_leaving(), self.end_removals()).await;
    }

    /// Begins what [`Drains`] and [`Balance`] choose.
    async fn begin_leaving(&self) {
        let Inner { raft, monitor, clock, drains, balance, automatic, .. } = &*self.inner;
        let takers = monitor.takers();
        let bytes = |shard_id| monitor.load(shard_id).live_bytes;
        let now = clock.now();
        let chosen = raft.state().read(|state| {
            let mut chosen = drains.lock().choose(state, &takers, bytes, now);
            if automatic.balance {
                let load = |shard_id| monitor.load(shard_id);
                chosen.extend(balance.lock().choose(state, &takers, load, now));
            }
            chosen
        });
        let begin = |leaves: Leaves| async move {
            let Leaves { shard_id, node_id, .. } = leaves;
            let begun = self.begin_move(shard_id, node_id).await;
            if let Err(error) = &begun {
                tracing::warn!(shard_id, node_id, %error, "a shard is to leave, and its move did not begin");
            }
            drains.lock().begun(leaves, begun.map_err(|error| error.message));
        };
        futures::future::join_all(chosen.into_iter().map(begin)).await;
    }

    /// Ends what [`Removals`] says is due.
    async fn end_removals(&self) {
        let Inner { raft, monitor, clock, removals, .. } = &*self.inner;
        let due = raft.state().read(|state| removals.lock().due(state, clock.now()));
        for lost in due {
            let healthy = monitor.takers().into_iter().filter(|taker| taker.healthy);
            let heirs = healthy.map(|taker| taker.node_id).collect();
            let removals::Lost { node_id, removal } = lost;
            let end = Action::FinishRemoval { node_id, removal, heirs };
            match raft.propose(end, PATIENCE).await.and_then(outcome_or_error) {
                Ok(_) => tracing::warn!(node_id, "a lost node was removed"),
                Err(error) => {
                    removals.lock().refused(lost, clock.now());
                    tracing::warn!(node_id, %error, "a lost node cannot be removed yet");
                }
            }
        }
    }

    /// Begins what [`BySize`] chooses.
    async fn begin_by_size(&self) {
        let Inner { raft, monitor, clock, by_size, .. } = &*self.inner;
        let reports = monitor.reports();
        let chosen = raft.state().read(|state| by_size.lock().choose(state, &reports, clock.now()));
        let begin = |by_size::Chosen { shard_id, epoch, key }| async move {
            let begun = self.propose_begin(shard_id, epoch, key).await;
            by_size.lock().begun(shard_id, begun.is_ok(), clock.now());
            if let Err(error) = begun {
                tracing::warn!(shard_id, %error, "a shard is too large, and its split did not begin");
            }
        };
        futures::future::join_all(chosen.into_iter().map(begin)).await;
    }

    /// Begins what [`ByLoad`] chooses.
    async fn begin_by_load(&self) {
        let Inner { raft, monitor, clock, by_load, .. } = &*self.inner;
        let takers = monitor.takers();
        let busy = |least| monitor.busy(least);
        let now = clock.now();
        let chosen = raft.state().read(|state| by_load.lock().choose(state, &takers, busy, now));
        let begin = |by_size::Chosen { shard_id, epoch, key }| async move {
            if let Err(error) = self.propose_begin(shard_id, epoch, key).await {
                tracing::warn!(shard_id, %error, "a shard is too busy, and its split did not begin");
            }
        };
        futures::future::join_all(chosen.into_iter().map(begin)).await;
    }

    /// Begins what [`TooSmall`] chooses.
    async fn begin_merges(&self) {
        let Inner { raft, monitor, clock, too_small, .. } = &*self.inner;
        let takers = monitor.takers();
        let load = |shard_id| monitor.known_load(shard_id);
        let now = clock.now();
        let chosen = raft.state().read(|state| too_small.lock().choose(state, &takers, load, now));
        let begin = |(left, right)| async move {
            if let Err(error) = self.begin_merge(left, right).await {
                tracing::warn!(left, right, %error, "two shards are small, and their merge did not begin");
            }
        };
        futures::future::join_all(chosen.into_iter().map(begin)).await;
    }

    /// What an operator should know of a shard; empty: nothing.
    pub(crate) fn note(&self, shard_id: u64) -> String {
        let now = self.inner.clock.now();
        let by_size = self.inner.by_size.lock().note(shard_id, now);
        if by_size.is_empty() { self.inner.by_load.lock().note(shard_id, now) } else { by_size }
    }

    /// Why the drain of a node does not get on; none: it does.
    pub(crate) fn drain_hindrance(&self, node_id: u64) -> Option<String> {
        self.inner.drains.lock().hindrance(node_id).map(str::to_owned)
    }

    /// What is known of an operation beyond the state.
    pub(crate) fn progress(&self, operation: &Operation) -> Progress {
        let known = self.inner.progress.lock().get(&operation.operation_id).cloned();
        known.unwrap_or_default()
    }
}

fn no_key(shard_id: u64) -> ApiError {
    let message = format!(
        "no key splits shard {shard_id}: it has fewer than two keys, so a half would be empty"
    );
    ApiError::new(ErrorKind::FailedPrecondition, message).with_not_applied()
}

/// Now, for people.
pub(crate) fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
