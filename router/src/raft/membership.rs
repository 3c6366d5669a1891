//! Changes of the group: routers that are added and removed while it serves.
//!
//! Invariants: one change at a time, and a change that another leader left half done is finished
//! first; only a router with an empty store is added, so that no id comes back; a router votes only
//! once it has caught up, and begins with a snapshot, not with the log; nothing is removed if the rest
//! would have no quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::join_all;
use openraft::ChangeMembers;
use openraft::error::{ChangeMembershipError, ClientWriteError, Fatal, RaftError};
use vmemkv_proto::{ApiError, ErrorKind};

use super::node::{Member, RaftNode};
use super::probe::probe;
use super::types::RouterAddress;

/// The most voters: five, and one that takes another's place.
const MAX_VOTERS: usize = 6;
/// How long a quorum may take to agree on one step.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a new router may take to get the whole state.
const CATCH_UP: Duration = Duration::from_secs(60);
/// How long a snapshot is waited for before another one is asked for.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(5);
/// When to try again.
const RETRY_AFTER_MS: u64 = 500;

impl RaftNode {
    /// Adds the empty router at a Raft address; its id. What is empty of the other addresses is what
    /// the router says of itself. Goes on where an earlier call ended.
    pub(crate) async fn add_member(&self, address: RouterAddress) -> Result<u64, ApiError> {
        let this = self.clone();
        // A caller that goes must not leave half of it.
        let work = tokio::spawn(async move {
            let _one = this.changing().try_lock().map_err(|_| under_way())?;
            this.add(address).await
        });
        work.await.unwrap_or_else(|error| Err(ApiError::internal(error.to_string())))
    }

    /// Adds the configured routers that wait for it to a group that has begun without them. One that is not
    /// there in time is left to `vmemkv router add`.
    pub(crate) async fn add_waiting(&self, configured: Vec<String>) {
        for raft in configured {
            let began = Instant::now();
            let address = RouterAddress { raft, ..RouterAddress::default() };
            while let Err(error) = self.add_member(address.clone()).await {
                if error.kind != ErrorKind::Unavailable || began.elapsed() > CATCH_UP {
                    let raft = &address.raft;
                    tracing::warn!(raft, %error, "not added: `vmemkv router add` does it");
                    break;
                }
                tokio::time::sleep(Duration::from_millis(RETRY_AFTER_MS)).await;
            }
        }
    }

    /// Removes a member; it stops serving.
    pub(crate) async fn remove_member(&self, id: u64) -> Result<(), ApiError> {
        let this = self.clone();
        let work = tokio::spawn(async move {
            let _one = this.changing().try_lock().map_err(|_| under_way())?;
            this.remove(id).await
        });
        work.await.unwrap_or_else(|error| Err(ApiError::internal(error.to_string())))
    }

    async fn add(&self, address: RouterAddress) -> Result<u64, ApiError> {
        self.linearizable(PATIENCE).await?;
        self.finish_change().await?;
        let asked = probe(self.wire(), &address.raft, self.id()).await;
        let router = asked.map_err(|reason| {
            let message = format!("the router at {} does not answer: {reason}", address.raft);
            ApiError::unavailable(message, RETRY_AFTER_MS)
        })?;
        let id = router.router_id;
        let members = self.members();
        match members.iter().find(|member| member.id == id) {
            Some(member) if member.voter => return Ok(id),
            Some(_) => {}
            None if !router.empty => {
                return Err(precondition(format!(
                    "router {id} at {} is not new: it belongs to cluster {}; start it with an empty \
                     data directory",
                    address.raft, router.cluster_id
                )));
            }
            None => {}
        }
        let voters = members.iter().filter(|member| member.voter).count();
        if voters >= MAX_VOTERS {
            let message = format!("there are {voters} routers already: remove one first");
            return Err(precondition(message));
        }
        let or = |given: String, own: String| if given.is_empty() { own } else { given };
        let node = RouterAddress {
            grpc: or(address.grpc, router.address),
            http: or(address.http, router.http_address),
            raft: address.raft,
        };
        tracing::info!(id, raft = node.raft, "a router is added");
        self.cut_log().await?;
        let added =
            self.change(ChangeMembers::AddNodes(BTreeMap::from([(id, node)])), true).await?;
        let wait = self.raft().wait(Some(CATCH_UP));
        let caught_up = wait.metrics(
            |metrics| {
                let replicated = metrics.replication.as_ref().and_then(|all| *all.get(&id)?);
                metrics.current_leader != Some(self.id())
                    || replicated.is_some_and(|log_id| log_id.index >= added)
            },
            "the new router has caught up",
        );
        if caught_up.await.is_err() || !self.leads() {
            let message =
                format!("router {id} has not caught up yet; the same call goes on with it");
            let error = ApiError::new(ErrorKind::Unavailable, message);
            return Err(error.with_retry_after_ms(RETRY_AFTER_MS));
        }
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id])), true).await?;
        tracing::info!(id, "the router is a member");
        Ok(id)
    }

    async fn remove(&self, id: u64) -> Result<(), ApiError> {
        self.linearizable(PATIENCE).await?;
        self.finish_change().await?;
        let members = self.members();
        let Some(member) = members.iter().find(|member| member.id == id) else {
            let error = ApiError::new(ErrorKind::NotFound, format!("no router {id}"));
            return Err(error.with_not_applied());
        };
        let (own, id_alone) = (self.id(), || BTreeSet::from([id]));
        if !member.voter {
            return self.change(ChangeMembers::RemoveNodes(id_alone()), true).await.map(drop);
        }
        let rest: Vec<_> =
            members.iter().filter(|member| member.voter && member.id != id).collect();
        if rest.is_empty() {
            return Err(precondition(format!("router {id} is the last one")));
        }
        let there = self.count_there(&rest).await;
        if there <= rest.len() / 2 {
            return Err(precondition(format!(
                "without router {id} only {there} of {} routers would answer, which is no quorum",
                rest.len()
            )));
        }
        if id == own {
            // Should it fail halfway, it would neither stand nor vote: see decision 0081.
            let voters = rest.len() + 1;
            if rest.len() > 1 && there <= voters / 2 {
                return Err(precondition(format!(
                    "router {id} leads, and only {there} others of the {voters} routers answer: start \
                     or remove those first that do not"
                )));
            }
            // It leads no longer once it does not vote: both steps in one, which would remove
            // routers that learn too.
            if let Some(learns) = members.iter().find(|member| !member.voter) {
                let message = format!("router {} still learns: add or remove it first", learns.id);
                return Err(precondition(message));
            }
            self.change(ChangeMembers::RemoveVoters(id_alone()), false).await?;
        } else {
            self.change(ChangeMembers::RemoveVoters(id_alone()), true).await?;
            self.change(ChangeMembers::RemoveNodes(id_alone()), true).await?;
        }
        tracing::info!(id, "the router is no member any more");
        Ok(())
    }

    /// Lets go of the log up to here, behind a snapshot, so that a newcomer gets that, in parts: an entry, the one
    /// that made the cluster above all, may be too large for a message.
    pub(super) async fn cut_log(&self) -> Result<(), ApiError> {
        let raft = self.raft();
        let failed = |error: Fatal<u64>| ApiError::unavailable(error.to_string(), RETRY_AFTER_MS);
        let applied = raft.metrics().borrow().last_applied;
        let began = Instant::now();
        let snapshot = loop {
            // If one is being made it may be older: then the next one counts.
            raft.trigger().snapshot().await.map_err(failed)?;
            let wait = raft.wait(Some(SNAPSHOT_WAIT));
            match wait.metrics(|now| now.snapshot >= applied, "a snapshot").await {
                Ok(metrics) => break metrics.snapshot,
                Err(error) if began.elapsed() > CATCH_UP => {
                    return Err(ApiError::unavailable(error.to_string(), RETRY_AFTER_MS));
                }
                Err(_) => {}
            }
        };
        let last = snapshot.map_or(0, |log_id| log_id.index);
        raft.trigger().purge_log(last).await.map_err(failed)
    }

    /// How many of these members answer as who they are.
    async fn count_there(&self, members: &[&Member]) -> usize {
        let asked = members.iter().map(|member| async move {
            let own = member.id == self.id();
            own || probe(self.wire(), &member.address.raft, self.id())
                .await
                .is_ok_and(|router| router.router_id == member.id)
        });
        join_all(asked).await.into_iter().filter(|there| *there).count()
    }

    /// Finishes a change that a leader began and did not end.
    async fn finish_change(&self) -> Result<(), ApiError> {
        let target = {
            let metrics = self.raft().metrics();
            let metrics = metrics.borrow();
            let configs = metrics.membership_config.membership().get_joint_config();
            if configs.len() < 2 { None } else { configs.last().cloned() }
        };
        if let Some(target) = target {
            self.change(ChangeMembers::ReplaceAllVoters(target), true).await?;
        }
        Ok(())
    }

    /// One change, committed; the log index of its entry. Without `retain` the members of the group
    /// are its voters and nobody else.
    async fn change(
        &self,
        change: ChangeMembers<u64, RouterAddress>,
        retain: bool,
    ) -> Result<u64, ApiError> {
        let changed = self.raft().change_membership(change, retain);
        let unknown = |message: String| {
            ApiError::new(ErrorKind::Unavailable, message).with_retry_after_ms(RETRY_AFTER_MS)
        };
        match tokio::time::timeout(PATIENCE, changed).await {
            Ok(Ok(done)) => Ok(done.log_id.index),
            Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_),
            )))) => Err(under_way()),
            Ok(Err(error)) => Err(unknown(error.to_string())),
            Err(_) => {
                Err(unknown("the routers have not agreed in time; they still may".to_owned()))
            }
        }
    }
}

fn precondition(message: String) -> ApiError {
    ApiError::new(ErrorKind::FailedPrecondition, message).with_not_applied()
}

fn under_way() -> ApiError {
    precondition("another change of the routers is under way".to_owned())
}
