//! [`Route`]: one shard as somebody knew it at a version of the map.
//!
//! Invariants: routes for a key are totally ordered by [`Route::rank`]; the greatest is the newest.

use bytes::Bytes;
use vmemkv_proto::v1;

/// A shard, and the version of the map that it was read from.
#[derive(Clone, Debug, PartialEq)]
pub struct Route {
    shard: v1::Shard,
    version: u64,
    /// A router has said so, and not a server of what it has heard.
    of_router: bool,
}

impl Route {
    /// Keeps copies of the bytes, so that no message's buffer stays alive for them.
    pub fn new(shard: &v1::Shard, version: u64) -> Self {
        let shard = v1::Shard {
            start: Bytes::copy_from_slice(&shard.start),
            end: Bytes::copy_from_slice(&shard.end),
            ..shard.clone()
        };
        Self { shard, version, of_router: false }
    }

    /// The same, said by a router.
    pub(crate) fn of_router(shard: &v1::Shard, version: u64) -> Self {
        Self { of_router: true, ..Self::new(shard, version) }
    }

    /// The shard.
    pub fn shard(&self) -> &v1::Shard {
        &self.shard
    }

    /// The version of the map that this was read from.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// What a request along this route says; none: it goes to whom it may concern.
    pub fn hint(&self) -> Option<v1::RouteHint> {
        Some(self.shard.hint()).filter(v1::RouteHint::is_set)
    }

    /// The server that it leads to.
    pub(crate) fn owner(&self) -> (u64, &str) {
        (self.shard.node_id, &self.shard.address)
    }

    /// What a newer route has more of. First the recoveries of the routers, each of which leaves 2^32
    /// versions out: the epoch may be lower after one. Within an epoch the version decides (a node may have moved to
    /// another address), and within a version the routers: a server may name another one's address as
    /// it was. The rest only makes the order total.
    pub(crate) fn rank(&self) -> (u64, u64, u64, bool, u64, u64, &str) {
        let v1::Shard { epoch, shard_id, node_id, address, .. } = &self.shard;
        let recoveries = self.version >> 32;
        (recoveries, *epoch, self.version, self.of_router, *shard_id, *node_id, address)
    }

    /// Whether it leads elsewhere, or to the same place by another name.
    pub(crate) fn differs(&self, other: &Self) -> bool {
        self.shard != other.shard
    }
}
