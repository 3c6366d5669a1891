//! Places for connections: as many as leave room for the files that a process needs.
//!
//! Why: a storage engine that cannot open a file takes no more writes, so nobody who merely connects may
//! take all that a process can have open.
//!
//! Invariants: each [`Door`] has places of its own, so who holds all of the HTTP port, which asks for no certificate,
//! keeps out neither clients nor peers; a connection that is [known](Load::is_known) keeps its place as long as it lives;
//! at a full door the oldest of the others gives way to a newcomer, so nobody without a token keeps out who has one.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, Once, PoisonError};
use std::task::{Context, Poll};

use futures::FutureExt as _;
use futures::channel::oneshot;
use rustix::process::{Resource, getrlimit};

use crate::guard::Load;
use crate::wire::Door;

/// Where the system sets no limit of open files, or a higher one.
const MOST_FILES: u64 = 1 << 20;

/// Those of all ports of the process.
pub(crate) static OF_PROCESS: LazyLock<Places> =
    LazyLock::new(|| Places::new(getrlimit(Resource::Nofile).current.unwrap_or(MOST_FILES)));

/// The places of each door.
pub(crate) struct Places {
    clients: Arc<Pool>,
    peers: Arc<Pool>,
    http: Arc<Pool>,
}

struct Pool {
    holders: Mutex<Holders>,
    count: usize,
    said_full: Once,
}

/// The connections that have a place, by the number of their coming.
#[derive(Default)]
struct Holders {
    next: u64,
    /// Those that were not seen to be known; each with the means to tell it to go.
    strangers: BTreeMap<u64, (Arc<Load>, oneshot::Sender<()>)>,
    known: HashSet<u64>,
}

/// The place of a connection, until it is dropped or [lost](Self::is_lost).
pub(crate) struct Place {
    pool: Arc<Pool>,
    number: u64,
    /// Of its connection.
    pub(crate) load: Arc<Load>,
    told_to_go: oneshot::Receiver<()>,
}

impl Places {
    /// For a process that may have so many files open: a quarter for clients, a 32nd for each other door.
    fn new(files: u64) -> Self {
        let pool = |share: u64| {
            let count = usize::try_from(files.min(MOST_FILES) / share).unwrap_or(1).max(1);
            Arc::new(Pool { holders: Mutex::default(), count, said_full: Once::new() })
        };
        Self { clients: pool(4), peers: pool(32), http: pool(32) }
    }

    /// A place, if one is free or a stranger has one.
    pub(crate) fn take(&self, door: Door) -> Option<Place> {
        let pool = match door {
            Door::Clients => &self.clients,
            Door::Peers => &self.peers,
            Door::Http => &self.http,
        };
        let mut holders = pool.holders();
        if holders.strangers.len() + holders.known.len() >= pool.count {
            pool.said_full.call_once(|| {
                tracing::warn!(
                    ?door,
                    connections = pool.count,
                    "all connections are taken: unused ones are closed, or new ones refused"
                );
            });
            holders.send_away_a_stranger()?;
        }
        let (number, load, (tell, told_to_go)) = (holders.next, Arc::default(), oneshot::channel());
        holders.next += 1;
        holders.strangers.insert(number, (Arc::clone(&load), tell));
        Some(Place { pool: Arc::clone(pool), number, load, told_to_go })
    }
}

impl Pool {
    fn holders(&self) -> MutexGuard<'_, Holders> {
        self.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Holders {
    /// Frees the place of the oldest; none: all are known.
    fn send_away_a_stranger(&mut self) -> Option<()> {
        loop {
            let (number, (load, tell)) = self.strangers.pop_first()?;
            if !load.is_known.load(Ordering::Relaxed) {
                // It may be going anyway.
                let _ = tell.send(());
                return Some(());
            }
            self.known.insert(number);
        }
    }
}

impl Place {
    /// Whether a newcomer has got it; if not, the task is woken when one does. Who becomes known in that very moment stays.
    pub(crate) fn is_lost(&mut self, cx: &mut Context<'_>) -> bool {
        !self.load.is_known.load(Ordering::Relaxed)
            && self.told_to_go.poll_unpin(cx) == Poll::Ready(Ok(()))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut holders = self.pool.holders();
        holders.strangers.remove(&self.number);
        holders.known.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn known(place: Place) -> Place {
        place.load.is_known.store(true, Ordering::Relaxed);
        place
    }

    #[test]
    fn a_full_door_keeps_nobody_from_another_and_places_are_given_back() {
        let places = Places::new(1024);
        let fill = |door| std::iter::from_fn(|| places.take(door).map(known)).collect::<Vec<_>>();
        let held = [Door::Http, Door::Clients, Door::Peers].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [32, 256, 32]);
        drop(held);
        assert_eq!(fill(Door::Http).len(), 32);
    }

    #[test]
    fn the_oldest_stranger_gives_way_and_only_at_a_full_door() {
        let places = Places::new(12);
        let take = || places.take(Door::Clients);
        let is_lost = |place: &mut Place| place.is_lost(&mut Context::from_waker(Waker::noop()));
        let mut held = [take().map(known), take(), take()].map(Option::unwrap);
        assert_eq!(held.each_mut().map(is_lost), [false; 3]);
        let _first = take().map(known).unwrap();
        assert_eq!(held.each_mut().map(is_lost), [false, true, false]);
        let [_stays, gone, mut last] = held;
        drop(gone);
        let _second = take().map(known).unwrap();
        assert!(is_lost(&mut last), "who has lost its place gives none back");
        assert!(take().is_none());
    }
}
