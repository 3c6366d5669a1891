//! What a router does about its place in the group: the leader makes the cluster and keeps its
//! settings; a router that no leader calls finds out whether it has been removed.
//!
//! Invariants: everything is done again for every term of leadership, so that it does not matter
//! which router began it and stopped in between.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;

use crate::error::{Error, Result};
use crate::monitor::Monitor;
use crate::raft::{Founders, RaftNode, random_id};
use crate::state::{Action, Outcome, Restored};

/// How long the routers may take to agree.
const PATIENCE: Duration = Duration::from_secs(30);
/// How often a router that no leader calls asks the others about itself.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// The largest beginning that routers share as an entry of their log: it has to reach them within a heartbeat.
const MAX_ENTRY_BYTES: usize = 1 << 20;
/// What a shard takes in an entry beside its bounds.
const SHARD_BYTES: usize = 200;

/// The task; it ends with the router.
pub(crate) struct Keeper {
    pub(crate) raft: RaftNode,
    pub(crate) monitor: Arc<Monitor>,
    pub(crate) lease_ms: u64,
    pub(crate) beginning: Beginning,
    /// Raised once this router has led and found the cluster as it should be.
    pub(crate) settled: watch::Sender<bool>,
}

/// What a new cluster begins with.
#[derive(Clone, Debug, Default)]
pub(crate) struct Beginning {
    /// Where the first server's shards are cut.
    pub(crate) boundaries: Vec<Bytes>,
    /// It is one whose routers were lost.
    pub(crate) recovered: Option<Box<Restored>>,
}

impl Beginning {
    /// Who makes a new group with it.
    pub(crate) fn founders(&self) -> Founders {
        // Keys are in hex there.
        let cuts = self.boundaries.iter().map(|cut| 2 * cut.len());
        let shards = self.recovered.iter().flat_map(|restored| &restored.shards);
        let shards = shards.map(|shard| SHARD_BYTES + 2 * (shard.start.len() + shard.end.len()));
        let bytes: usize = cuts.chain(shards).sum();
        if bytes > MAX_ENTRY_BYTES { Founders::First } else { Founders::All }
    }
}

impl Keeper {
    /// Runs until it is dropped or the router has been removed.
    pub(crate) async fn run(self) {
        let mut settled_term = 0;
        loop {
            // Taken first: what happens meanwhile is seen at the end.
            let standing = self.raft.standing();
            let term = standing.1;
            if self.raft.leads() && settled_term != term {
                self.monitor.leads(term);
                match self.make_cluster().await {
                    Ok(()) => {
                        settled_term = term;
                        self.settled.send_replace(true);
                    }
                    Err(error) => tracing::warn!(%error, "the cluster is not made yet"),
                }
            }
            if self.raft.is_left_alone() && self.raft.is_removed().await {
                self.raft.set_removed();
                return;
            }
            self.raft.moved(standing, ASK_EVERY).await;
        }
    }

    /// Makes the cluster, or brings the lease length to the configured one.
    async fn make_cluster(&self) -> Result<()> {
        let failed = |error: vmemkv_proto::ApiError| Error::Raft(error.to_string());
        // A new leader applies what the log holds before it answers.
        self.raft.linearizable(PATIENCE).await.map_err(failed)?;
        let lease_ms = self.lease_ms;
        let known =
            self.raft.state().read(|state| (state.cluster.cluster_id, state.cluster.lease_ms));
        let Beginning { boundaries, recovered } = &self.beginning;
        if let Some(restored) = recovered
            && ![0, restored.cluster_id].contains(&known.0)
        {
            tracing::error!(
                stored = known.0,
                recovered = restored.cluster_id,
                "`recovered` is not used: the data directory has another cluster; put it aside and start again"
            );
        } else if known.0 != 0 && (!boundaries.is_empty() || recovered.is_some()) {
            tracing::info!(
                "the cluster exists already: initial_boundaries and recovered are not used"
            );
        }
        let action = match (known, recovered) {
            ((0, _), Some(restored)) => {
                Action::RestoreCluster { restored: restored.clone(), lease_ms }
            }
            ((0, _), None) => {
                let boundaries = boundaries.clone();
                Action::CreateCluster { cluster_id: random_id(), lease_ms, boundaries }
            }
            ((_, expected_ms), _) if expected_ms != lease_ms => {
                Action::SetLease { expected_ms, lease_ms }
            }
            _ => return Ok(()),
        };
        match self.raft.propose(action, PATIENCE).await.map_err(failed)? {
            Outcome::Refused(refusal) => Err(Error::Raft(refusal.to_string())),
            _ => Ok(()),
        }
    }
}
