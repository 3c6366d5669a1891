//! What writers ask the background threads for.
//!
//! Invariants: a request that is still waiting is not queued again, so the queue holds at most one
//! entry of each kind for each shard and one for the checkpoint; it keeps no shard in memory whose place others
//! have taken.

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::sync::primitives::atomic::{AtomicUsize, Ordering};
use crate::sync::primitives::{Condvar, Mutex};

use crate::index::Shard;
use crate::types::InstanceId;

/// A piece of background work.
pub(crate) enum Request {
    /// Merge this shard's append region.
    Reorganize(Arc<Shard>),
    /// Split this shard.
    Split(Arc<Shard>),
}

/// Whether a checkpoint is to be made.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Wanted {
    /// If it is still due when the last one has ended.
    IfDue,
    /// In any case.
    Now,
}

/// What a background thread gets.
pub(crate) enum Next {
    /// This is to be done.
    Request(Request),
    /// Nobody has asked for anything in time.
    Nothing,
    /// It is to end.
    Closed,
}

/// The kind of a [`Request`] that waits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Job {
    Reorganize,
    Split,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<(Job, InstanceId, Weak<Shard>)>,
    /// What is in `waiting`.
    asked: HashSet<(Job, InstanceId)>,
    checkpoint: Option<Wanted>,
    closed: bool,
}

/// The queue of requests, and the one for a checkpoint: that has a thread of its own, for it may take
/// as long as all merges and splits that become due meanwhile.
#[derive(Default)]
pub(crate) struct Requests {
    queue: Mutex<Queue>,
    changed: Condvar,
    /// A checkpoint was asked for.
    checkpoint: Condvar,
    /// Apart from `changed`: who pauses must not take a wake-up from who works.
    closing: Condvar,
    /// Who waits for a job that may be resting.
    hurries: AtomicUsize,
}

/// While it lives, no job rests.
pub(crate) struct Hurry<'a>(&'a Requests);

impl Drop for Hurry<'_> {
    fn drop(&mut self) {
        self.0.hurries.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Requests {
    /// Asks for a reorganize, unless one of this shard is waiting already.
    pub(crate) fn reorganize(&self, shard: &Arc<Shard>) {
        self.ask(Job::Reorganize, shard);
    }

    /// Asks for a split, unless one of this shard is waiting already.
    pub(crate) fn split(&self, shard: &Arc<Shard>) {
        self.ask(Job::Split, shard);
    }

    fn ask(&self, job: Job, shard: &Arc<Shard>) {
        let mut queue = self.queue.lock();
        if !queue.closed && queue.asked.insert((job, shard.instance)) {
            queue.waiting.push_back((job, shard.instance, Arc::downgrade(shard)));
            self.changed.notify_one();
        }
    }

    /// Asks for a checkpoint, unless one is waiting already.
    pub(crate) fn checkpoint(&self, wanted: Wanted) {
        let mut queue = self.queue.lock();
        if !queue.closed && queue.checkpoint < Some(wanted) {
            queue.checkpoint = Some(wanted);
            self.checkpoint.notify_one();
        }
    }

    /// Blocks until a checkpoint is asked for; `None`: the thread is to end.
    pub(crate) fn next_checkpoint(&self) -> Option<Wanted> {
        let mut queue = self.queue.lock();
        while !queue.closed && queue.checkpoint.is_none() {
            self.checkpoint.wait(&mut queue);
        }
        let wanted = queue.checkpoint.take();
        if queue.closed { None } else { wanted }
    }

    /// The next request; blocks for one until `until`.
    pub(crate) fn next(&self, until: Instant) -> Next {
        let mut queue = self.queue.lock();
        loop {
            if queue.closed {
                return Next::Closed;
            }
            while let Some((job, instance, shard)) = queue.waiting.pop_front() {
                queue.asked.remove(&(job, instance));
                let Some(shard) = shard.upgrade() else { continue };
                return Next::Request(match job {
                    Job::Reorganize => Request::Reorganize(shard),
                    Job::Split => Request::Split(shard),
                });
            }
            if self.changed.wait_until(&mut queue, until).timed_out() {
                return if queue.closed { Next::Closed } else { Next::Nothing };
            }
        }
    }

    /// Waits for as long, or until closed.
    pub(crate) fn pause(&self, time: Duration) {
        let until = Instant::now() + time;
        let mut queue = self.queue.lock();
        while !queue.closed && !self.closing.wait_until(&mut queue, until).timed_out() {}
    }

    /// Drops what waits and ends every [`next`](Self::next).
    pub(crate) fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        queue.waiting.clear();
        self.changed.notify_all();
        self.checkpoint.notify_all();
        self.closing.notify_all();
    }

    /// The caller is about to wait for what a job holds: none rests until the answer is dropped.
    pub(crate) fn hurry(&self) -> Hurry<'_> {
        let waiting = self.hurries.fetch_add(1, Ordering::Relaxed);
        if waiting == 0 {
            // Under the lock: a job that has just looked rests already, and hears it.
            let _queue = self.queue.lock();
            self.closing.notify_all();
        }
        Hurry(self)
    }

    /// Whether somebody is in a [hurry](Self::hurry).
    #[cfg(test)]
    pub(crate) fn is_hurried(&self) -> bool {
        self.hurries.load(Ordering::Relaxed) > 0
    }

    /// Waits for as long, until closed, or until somebody is in a [hurry](Self::hurry).
    pub(crate) fn rest(&self, time: Duration) {
        let until = Instant::now() + time;
        let mut queue = self.queue.lock();
        // Relaxed: it changes before whoever changed it takes the lock.
        while !queue.closed
            && self.hurries.load(Ordering::Relaxed) == 0
            && !self.closing.wait_until(&mut queue, until).timed_out()
        {}
    }

    /// Whether somebody has asked for something that has not begun.
    pub(crate) fn any_waits(&self) -> bool {
        !self.queue.lock().waiting.is_empty()
    }

    /// Whether the engine is closing.
    pub(crate) fn is_closed(&self) -> bool {
        self.queue.lock().closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::SortedRegion;
    use crate::types::{KeyRange, ShardId};

    const LONG: Duration = Duration::from_secs(600);

    #[test]
    fn a_checkpoint_waits_for_no_merge_and_no_merge_for_it() {
        let requests = Requests::default();
        let shard = |id| {
            let sorted = SortedRegion::empty();
            let (id, instance) = (ShardId(id), InstanceId(id));
            Arc::new(Shard::new(id, instance, 1, KeyRange::all(), sorted, 1 << 13, false))
        };
        for wanted in [Wanted::IfDue, Wanted::Now, Wanted::IfDue] {
            requests.checkpoint(wanted);
        }
        let first = shard(1);
        requests.reorganize(&first);
        requests.reorganize(&first);
        let (gone, third) = (shard(2), shard(3));
        requests.reorganize(&gone);
        requests.split(&gone);
        assert!(Arc::into_inner(gone).is_some(), "the queue keeps a shard in memory");
        requests.split(&third);
        let next = || match requests.next(Instant::now()) {
            Next::Request(Request::Reorganize(_)) => "reorganize",
            Next::Request(Request::Split(_)) => "split",
            Next::Nothing => "nothing",
            Next::Closed => "closed",
        };
        assert_eq!([next(), next(), next()], ["reorganize", "split", "nothing"]);
        assert_eq!(requests.next_checkpoint(), Some(Wanted::Now));
        // Asked for three times, it is there once.
        assert_eq!(requests.queue.lock().checkpoint, None);
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| requests.next_checkpoint());
            requests.close();
            assert_eq!(waiting.join().unwrap(), None);
        });
        assert_eq!(next(), "closed");
    }

    /// Ends at once, or the test hangs for ten minutes.
    #[test]
    fn a_rest_ends_for_whoever_is_in_a_hurry_and_for_a_close() {
        let requests = Requests::default();
        std::thread::scope(|scope| {
            let resting = scope.spawn(|| requests.rest(LONG));
            let hurry = requests.hurry();
            let second = requests.hurry();
            assert!(resting.join().is_ok());
            drop(hurry);
            requests.rest(LONG);
            drop(second);
            // Nobody is in a hurry any more.
            let began = Instant::now();
            requests.rest(Duration::from_millis(5));
            assert!(began.elapsed() >= Duration::from_millis(5));
            let resting = scope.spawn(|| requests.rest(LONG));
            requests.close();
            assert!(resting.join().is_ok());
        });
    }
}
