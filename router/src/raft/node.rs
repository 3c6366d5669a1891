//! This process's member of the routers' group.
//!
//! Invariants: a proposal is named by (run, serial) and at most [`MAX_PROPOSALS`] are in flight;
//! every wait has an end; a proposal whose outcome is unknown is never reported as refused.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::{Raft, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use vmemkv_proto::{ApiError, ErrorKind};
use vmemkv_secure::Wire;

use super::database::{Closing, Database};
use super::log_store::LogStore;
use super::network::Network;
use super::peers::Peers;
use super::rpc::Receiving;
use super::serials::{Serial, Serials};
use super::state_machine::StateMachine;
use super::types::{RouterAddress, TypeConfig, Vote};
use crate::error::{Error, Result};
use crate::local_state::LocalState;
use crate::state::{Action, Command, Outcome};

/// How many proposals of this router are in flight; below the outcomes that a session keeps.
const MAX_PROPOSALS: usize = 128;
/// When to try again if there is no leader.
pub(super) const RETRY_AFTER_MS: u64 = 200;
/// How many entries are in the log before a snapshot lets it be cut.
const SNAPSHOT_EACH: u64 = 5_000;
/// How many entries stay in the log behind a snapshot, for members that lag a little.
const KEEP_ENTRIES: u64 = 1_000;
/// How long a shutdown waits until the file is closed.
const CLOSE_PATIENCE: Duration = Duration::from_secs(5);

/// How the group behaves.
#[derive(Clone, Debug)]
pub(crate) struct RaftSettings {
    /// How often the leader shows that it lives, milliseconds.
    pub(crate) heartbeat_ms: u64,
    /// The shortest wait for a leader before an election, milliseconds.
    pub(crate) election_ms: u64,
    /// How long a part of a snapshot may take, milliseconds.
    pub(crate) snapshot_timeout_ms: u64,
    /// How members speak with each other.
    pub(crate) wire: Wire,
}

/// A member of the group, as this one knows it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) address: RouterAddress,
    pub(crate) leader: bool,
    pub(crate) voter: bool,
    pub(crate) reachable: bool,
    pub(crate) log_index: u64,
}

/// This member; cheap to clone.
#[derive(Clone)]
pub(crate) struct RaftNode {
    inner: Arc<Inner>,
}

struct Inner {
    raft: Raft<TypeConfig>,
    id: u64,
    own: RouterAddress,
    state: LocalState,
    /// Why this router belongs to no group yet.
    waits_for: Mutex<Option<String>>,
    removed: watch::Sender<bool>,
    /// Names this run in proposals.
    client: u64,
    serials: Serials,
    permits: Semaphore,
    receiving: Receiving,
    peers: Peers,
    /// When a leader last called this member.
    heard: Mutex<Instant>,
    /// How long a leader that lives is silent at most.
    silence: Duration,
    /// Held while the members change.
    changing: tokio::sync::Mutex<()>,
    closing: Closing,
}

impl RaftNode {
    /// Opens the data directory and starts the member, as the last run left it.
    /// `own` is where others reach it.
    pub(crate) async fn open(
        dir: &Path,
        own: RouterAddress,
        settings: &RaftSettings,
    ) -> Result<Self> {
        let owned = dir.to_owned();
        let open = move || {
            let db = Database::open(&owned, random_id())?;
            let machine = StateMachine::open(db.clone()).map_err(|error| Error::Storage {
                path: db.path().to_owned(),
                reason: error.to_string(),
            })?;
            Ok::<_, Error>((db, machine))
        };
        let opened = tokio::task::spawn_blocking(open).await;
        let (db, machine) = opened.map_err(|error| Error::Raft(error.to_string()))??;
        let config = openraft::Config {
            cluster_name: "vmemkv".to_owned(),
            heartbeat_interval: settings.heartbeat_ms,
            election_timeout_min: settings.election_ms,
            election_timeout_max: settings.election_ms * 2,
            install_snapshot_timeout: settings.snapshot_timeout_ms,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EACH),
            max_in_snapshot_log_to_keep: KEEP_ENTRIES,
            ..openraft::Config::default()
        };
        let config = config.validate().map_err(|error| Error::Raft(error.to_string()))?;
        let id = db.router_id();
        let state = machine.state();
        let closing = db.closing();
        let peers = Peers::new(Duration::from_millis(settings.heartbeat_ms), settings.wire.clone());
        let network = Network { router_id: id, state: state.clone(), peers: peers.clone() };
        let log = LogStore::new(db, machine.stored_entries());
        let raft = Raft::new(id, Arc::new(config), network, log, machine)
            .await
            .map_err(|error| Error::Raft(error.to_string()))?;
        let inner = Inner {
            raft,
            id,
            own,
            state,
            waits_for: Mutex::default(),
            removed: watch::Sender::new(false),
            client: random_id(),
            serials: Serials::default(),
            permits: Semaphore::new(MAX_PROPOSALS),
            receiving: Receiving::default(),
            peers,
            heard: Mutex::new(Instant::now()),
            silence: Duration::from_millis(settings.election_ms * 2),
            changing: tokio::sync::Mutex::default(),
            closing,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// This member's id.
    pub(crate) fn id(&self) -> u64 {
        self.inner.id
    }

    /// Where others reach this member, as it is configured.
    pub(crate) fn own_address(&self) -> RouterAddress {
        self.inner.own.clone()
    }

    /// Why this router belongs to no group yet; `None`: it does, or has not looked.
    pub(crate) fn waits_for(&self) -> Option<String> {
        self.inner.waits_for.lock().clone()
    }

    pub(super) fn set_waits_for(&self, reason: Option<String>) {
        let mut known = self.inner.waits_for.lock();
        if *known != reason {
            if let Some(reason) = &reason {
                tracing::warn!(reason, "this router belongs to no group yet");
            }
            *known = reason;
        }
    }

    /// The group goes on without this member: it must not serve.
    pub(crate) fn set_removed(&self) {
        self.inner.raft.runtime_config().elect(false);
        self.inner.removed.send_replace(true);
    }

    /// The other members.
    pub(super) fn peers(&self) -> &Peers {
        &self.inner.peers
    }

    /// How this process speaks with other ones.
    pub(crate) fn wire(&self) -> &Wire {
        self.inner.peers.wire()
    }

    /// The state that this member has applied.
    pub(crate) fn state(&self) -> &LocalState {
        &self.inner.state
    }

    /// Proposes a command, and waits for what becomes of it.
    pub(crate) async fn propose(
        &self,
        action: Action,
        patience: Duration,
    ) -> Result<Outcome, ApiError> {
        let write = async {
            let permit = self.inner.permits.acquire().await;
            let _permit = permit.map_err(|_| stopping())?;
            if !self.leads() {
                return Err(not_leader(self.leader()));
            }
            let (command, _serial) = self.command(action);
            match self.inner.raft.client_write(command).await {
                Ok(answer) => Ok(answer.data),
                // Its entry was overwritten here; elsewhere it may still become part of the log.
                Err(error) => Err(ApiError::new(ErrorKind::Unavailable, error.to_string())
                    .with_retry_after_ms(RETRY_AFTER_MS)),
            }
        };
        tokio::time::timeout(patience, write).await.unwrap_or_else(|_| {
            let message = "the routers have not agreed in time; it may still happen";
            Err(ApiError::new(ErrorKind::Unavailable, message).with_retry_after_ms(RETRY_AFTER_MS))
        })
    }

    /// Who leads and where it is reached, as far as this member knows.
    pub(crate) fn leader_address(&self) -> Option<(u64, RouterAddress)> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow();
        let leader = metrics.current_leader?;
        let address = metrics.membership_config.membership().get_node(&leader)?;
        Some((leader, address.clone()))
    }

    /// Who leads, as far as this member knows.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.inner.raft.metrics().borrow().current_leader
    }

    /// The same, but not this member while it reaches no quorum: openraft has it lead on, though nothing can be agreed.
    pub(crate) fn working_leader(&self) -> Option<u64> {
        let reaches_quorum = || {
            let voters = self.members().into_iter().filter(|member| member.voter);
            let (reached, silent): (Vec<_>, Vec<_>) = voters.partition(|voter| voter.reachable);
            reached.len() > silent.len()
        };
        self.leader().filter(|leader| *leader != self.id() || reaches_quorum())
    }

    /// Whether this member believes that it leads.
    pub(crate) fn leads(&self) -> bool {
        self.inner.raft.metrics().borrow().state == ServerState::Leader
    }

    /// The term that this member knows of.
    pub(crate) fn term(&self) -> u64 {
        self.inner.raft.metrics().borrow().current_term
    }

    /// Waits until another member leads, as far as this one knows.
    pub(crate) async fn led_by_another(&self, id: u64) {
        let mut metrics = self.inner.raft.metrics();
        // A member that has ended knows of nobody.
        drop(metrics.wait_for(|now| now.current_leader.is_some_and(|leader| leader != id)).await);
    }

    /// The member's place in the group: who leads, and the term.
    pub(crate) fn standing(&self) -> (Option<u64>, u64) {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow();
        (metrics.current_leader, metrics.current_term)
    }

    /// Waits, for a while, until the member's place is another one than it was.
    pub(crate) async fn moved(&self, before: (Option<u64>, u64), patience: Duration) {
        let mut metrics = self.inner.raft.metrics();
        let moved = metrics.wait_for(|now| (now.current_leader, now.current_term) != before);
        // A member that has ended moves no more.
        drop(tokio::time::timeout(patience, moved).await);
    }

    pub(super) fn hears_leader(&self) {
        *self.inner.heard.lock() = Instant::now();
    }

    /// Whether no leader has called this member, which does not lead, for too long. A member that does
    /// not vote goes on believing in the leader that it knew.
    pub(crate) fn is_left_alone(&self) -> bool {
        !self.leads() && self.inner.heard.lock().elapsed() > self.inner.silence
    }

    /// Why the member cannot go on, if it cannot.
    pub(crate) fn fatal(&self) -> Option<String> {
        if *self.inner.removed.borrow() {
            return Some(format!(
                "router {} has been removed from its group; with an empty data directory it is a \
                 new router, that can be added",
                self.inner.id
            ));
        }
        let metrics = self.inner.raft.metrics();
        let running = metrics.borrow().running_state.clone();
        running.err().map(|error| error.to_string())
    }

    /// Waits until the member cannot go on, and says why.
    pub(crate) async fn failed(&self) -> String {
        let mut metrics = self.inner.raft.metrics();
        let mut removed = self.inner.removed.subscribe();
        loop {
            if let Some(error) = self.fatal() {
                return error;
            }
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() {
                    return "the member has ended".to_owned();
                },
                // The sender lives as long as this member.
                _ = removed.changed() => {}
            }
        }
    }

    /// The members, by id.
    pub(crate) fn members(&self) -> Vec<Member> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let members = membership.nodes().map(|(id, address)| {
            let own = *id == self.inner.id;
            let replicated = metrics.replication.as_ref().and_then(|all| all.get(id).copied());
            let log_index = match (own, replicated.flatten()) {
                (true, _) => metrics.last_log_index.unwrap_or(0),
                (false, Some(log_id)) => log_id.index,
                (false, None) => 0,
            };
            Member {
                id: *id,
                address: address.clone(),
                leader: metrics.current_leader == Some(*id),
                voter: voters.contains(id),
                reachable: own || self.inner.peers.lately(*id),
                log_index,
            }
        });
        members.collect()
    }

    /// Stops the member and closes its file; what is durable stays.
    pub(crate) async fn shutdown(&self) {
        self.inner.permits.close();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(%error, "the member of the routers' group did not stop well");
        }
        // Its tasks end a little later than it says.
        let mut closing = self.inner.closing.clone();
        if tokio::time::timeout(CLOSE_PATIENCE, closing.wait()).await.is_err() {
            tracing::warn!("the router's file is still open");
        }
    }

    pub(super) fn raft(&self) -> &Raft<TypeConfig> {
        &self.inner.raft
    }

    pub(super) fn changing(&self) -> &tokio::sync::Mutex<()> {
        &self.inner.changing
    }

    pub(super) fn receiving(&self) -> &Receiving {
        &self.inner.receiving
    }

    pub(super) fn vote_now(&self) -> Vote {
        self.inner.raft.metrics().borrow().vote
    }

    fn command(&self, action: Action) -> (Command, Serial<'_>) {
        let serial = self.inner.serials.next();
        let (client, ack_below) = (self.inner.client, serial.ack_below);
        (Command { client, serial: serial.serial, ack_below, action }, serial)
    }
}

/// A random number from 1 to 2^53 - 1: every reader of JSON keeps it exact.
pub(crate) fn random_id() -> u64 {
    (rand::random::<u64>() >> 11).max(1)
}

pub(super) fn not_leader(leader: Option<u64>) -> ApiError {
    let message = match leader {
        Some(id) => format!("this router does not lead; router {id} does"),
        None => "the routers have no leader".to_owned(),
    };
    ApiError::unavailable(message, RETRY_AFTER_MS)
}

fn stopping() -> ApiError {
    ApiError::unavailable("this router stops", RETRY_AFTER_MS)
}
