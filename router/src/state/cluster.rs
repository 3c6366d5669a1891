//! The whole state, and the few numbers of which there is one per cluster.
//!
//! Invariants: every id in use is below `next_id`; `lease_ms <= longest_lease_ms`; the map version
//! grows by one with each command that changes what the map says.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::hex;
use super::{Nodes, Operations, Sessions, ShardMap};

/// What there is once per cluster. Stored as one record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Identifies the cluster; 0: not made yet.
    pub cluster_id: u64,
    /// Raised by a recovery of a lost quorum.
    pub generation: u64,
    /// Counts changes of the shard map.
    pub map_version: u64,
    /// How long a server may serve without hearing from a router, milliseconds.
    pub lease_ms: u64,
    /// The longest lease that may ever have been granted, milliseconds.
    pub longest_lease_ms: u64,
    /// The next id for a shard, an operation or an incarnation; never goes back.
    pub next_id: u64,
    /// Counts commands.
    pub commands: u64,
    /// Where the first server's shards are cut; empty once it has them.
    #[serde(default, with = "hex::list", skip_serializing_if = "Vec::is_empty")]
    pub boundaries: Vec<Bytes>,
}

impl Cluster {
    /// What is wrong with a node of another cluster, and what to do.
    pub(crate) fn about_stranger(&self, node_id: u64, cluster_id: u64) -> String {
        format!(
            "node {node_id} belongs to cluster {cluster_id}, this is cluster {}; check the server's \
             `routers`, or, if all routers have lost their data, see `vmemkv router recover --help`",
            self.cluster_id
        )
    }

    /// What is wrong with the routers if a node of this cluster and generation has applied `map_version`.
    /// Only behind a linearizable read: another state may simply lag.
    pub(crate) fn about_forgotten_map(&self, node_id: u64, map_version: u64) -> Option<String> {
        (map_version > self.map_version).then(|| {
            format!(
                "node {node_id} has map version {map_version}, the routers only {}: their data or their \
                 `recovered` file is an old copy; see `vmemkv router recover --help`",
                self.map_version
            )
        })
    }

    /// An id that was never used.
    pub(super) fn allocate(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id - 1
    }
}

/// The state that the routers agree on.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterState {
    /// Ids, versions, the lease.
    pub cluster: Cluster,
    /// The servers.
    pub nodes: Nodes,
    /// Who owns which keys.
    pub shards: ShardMap,
    /// Splits, merges and moves.
    pub operations: Operations,
    /// What has been answered to whom, so that a retry changes nothing.
    pub sessions: Sessions,
}
