//! Places for connections: as many as leave room for the files that a process needs.
//!
//! Why: a storage engine that cannot open a file takes no more writes, so nobody who merely connects may
//! take all that a process can have open.
//!
//! Invariants: a connection keeps its place as long as it lives; each [`Door`] has places of its own, so who holds
//! all of the HTTP port, which asks for no certificate, keeps out neither clients nor peers.

use std::sync::{Arc, LazyLock, Once};

use rustix::process::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::wire::Door;

/// Where the system sets no limit of open files, or a higher one.
const MOST_FILES: u64 = 1 << 20;

/// Those of all ports of the process.
pub(crate) static OF_PROCESS: LazyLock<Places> =
    LazyLock::new(|| Places::new(getrlimit(Resource::Nofile).current.unwrap_or(MOST_FILES)));

/// The places of each door.
pub(crate) struct Places {
    clients: Pool,
    peers: Pool,
    http: Pool,
}

struct Pool {
    free: Arc<Semaphore>,
    count: usize,
    said_full: Once,
}

impl Places {
    /// For a process that may have so many files open: a quarter for clients, a 32nd for each other door.
    fn new(files: u64) -> Self {
        let pool = |share: u64| {
            let count = usize::try_from(files.min(MOST_FILES) / share).unwrap_or(1).max(1);
            Pool { free: Arc::new(Semaphore::new(count)), count, said_full: Once::new() }
        };
        Self { clients: pool(4), peers: pool(32), http: pool(32) }
    }

    /// A place, if one is free.
    pub(crate) fn take(&self, door: Door) -> Option<OwnedSemaphorePermit> {
        let pool = match door {
            Door::Clients => &self.clients,
            Door::Peers => &self.peers,
            Door::Http => &self.http,
        };
        let place = Arc::clone(&pool.free).try_acquire_owned().ok();
        if place.is_none() {
            pool.said_full.call_once(|| {
                let connections = pool.count;
                tracing::warn!(
                    ?door,
                    connections,
                    "all connections are taken: others are refused meanwhile"
                );
            });
        }
        place
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_door_keeps_nobody_from_another_and_places_are_given_back() {
        let places = Places::new(1024);
        let fill = |door| std::iter::from_fn(|| places.take(door)).collect::<Vec<_>>();
        let held = [Door::Http, Door::Clients, Door::Peers].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [32, 256, 32]);
        drop(held);
        assert_eq!(fill(Door::Http).len(), 32);
    }
}
