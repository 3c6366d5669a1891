//! [`Relay`]: work that may block and seldom does, done by as few threads as keep up with it.
//!
//! A write takes microseconds; to wake a thread for it takes several times as long. So one thread is called for all that
//! waits. Before a job that may take long it makes sure that another is on its way for the rest. Behind [brief](Length::Brief)
//! jobs it does so only once they have taken [`PATIENCE`] together: then they block, or are too many for one thread.
//!
//! Invariants: no job waits for the end of a long one, nor for brief ones beyond the patience and [`LOOK_AFTER`]; at most one thread is
//! on its way; a job that was queued is run, whether or not its caller waits, unless the runtime ends or the system has no
//! thread. Callers bound the queue.

use std::collections::VecDeque;
use std::mem::{replace, take};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use vmemkv_secure::transport::turn;

/// How long brief jobs may follow each other before a further thread is called for those that wait.
const PATIENCE: Duration = Duration::from_millis(1);
/// A timer sees to that if no job begins or comes. Not sooner, since it wakes threads too.
const LOOK_AFTER: Duration = Duration::from_millis(4);
/// So long one thread stays for more jobs. The runtime would call its threads in turn, each with cold caches.
const STAY: Duration = Duration::from_millis(10);

/// What a job is expected to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Length {
    /// No longer than to wake a thread, unless something is amiss.
    Brief,
    /// It may be more.
    Long,
}

/// A queue in front of the runtime's threads for blocking work.
#[derive(Clone, Default)]
pub(super) struct Relay(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    /// Wakes the thread that has stayed.
    called: Condvar,
}

struct Job {
    length: Length,
    work: Box<dyn FnOnce() + Send>,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    /// A thread was called, and has not begun yet.
    is_called: bool,
    /// A thread without a job waits to be called.
    has_stayed: bool,
    /// Threads that are in a brief job.
    in_brief: usize,
    /// Since when there has always been one.
    brief_since: Option<Instant>,
    /// A timer is going to look at the jobs that wait.
    is_watched: bool,
}

impl Queue {
    /// The next job for a thread that has done one of length `done`, if any.
    fn next_job(&mut self, done: Option<Length>) -> Option<Job> {
        let job = self.jobs.pop_front();
        let count = |length| usize::from(length == Some(Length::Brief));
        self.in_brief = self.in_brief - count(done) + count(job.as_ref().map(|job| job.length));
        self.brief_since =
            (self.in_brief > 0).then(|| self.brief_since.unwrap_or_else(Instant::now));
        job
    }

    /// Whether a thread is likely to be free sooner than another could be woken.
    fn has_thread_soon(&self, now: Instant) -> bool {
        self.brief_since.is_some_and(|since| now < since + PATIENCE)
    }
}

impl Relay {
    /// What `work` returns, or its panic; `None` if the runtime ends first.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<thread::Result<T>> {
        let (done, outcome) = oneshot::channel();
        self.hand(Length::Long, move || drop(done.send(catch_unwind(AssertUnwindSafe(work)))));
        outcome.await.ok()
    }

    /// Has `work` run, and does not wait for that. It must not panic.
    pub(super) fn hand(&self, length: Length, work: impl FnOnce() + Send + 'static) {
        self.queue().jobs.push_back(Job { length, work: Box::new(work) });
        // Requests that have come with this one queue their jobs first.
        turn::when_over(Waker::from(Arc::new(CallOnDrop(self.clone(), Handle::current()))));
    }

    /// Calls a thread, if jobs wait and none is on its way or free soon.
    fn call(&self, runtime: &Handle) {
        let mut queue = self.queue();
        if queue.jobs.is_empty() || queue.is_called {
            return;
        }
        if queue.has_thread_soon(Instant::now()) {
            if !replace(&mut queue.is_watched, true) {
                drop(queue);
                runtime.spawn(self.clone().watch());
            }
            return;
        }
        queue.is_called = true;
        let has_stayed = queue.has_stayed;
        drop(queue);
        if has_stayed {
            return self.0.called.notify_one();
        }
        let runner = Runner { relay: self.clone(), has_begun: false };
        let spawn = || runtime.spawn_blocking(move || runner.run());
        // It panics if the system has no thread to give. The runtime's own thread may be here, and must go on.
        if catch_unwind(AssertUnwindSafe(spawn)).is_err() {
            self.give_up();
        }
    }

    async fn watch(self) {
        tokio::time::sleep(LOOK_AFTER).await;
        self.queue().is_watched = false;
        self.call(&Handle::current());
    }

    /// Drops the jobs that wait, since no thread will come for them.
    fn give_up(&self) {
        let mut queue = self.queue();
        queue.is_called = false;
        let jobs = take(&mut queue.jobs);
        drop(queue);
        drop(jobs);
    }

    /// Waits a while for a call, unless another thread does or is on its way; whether it has come.
    fn stay(&self) -> bool {
        let mut queue = self.queue();
        if queue.is_called || replace(&mut queue.has_stayed, true) {
            return false;
        }
        let waited = self.0.called.wait_timeout_while(queue, STAY, |queue| !queue.is_called);
        let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
        queue.has_stayed = false;
        replace(&mut queue.is_called, false)
    }

    /// Does jobs until there is none.
    fn work(&self, runtime: &Handle) {
        let mut done = None;
        loop {
            let Some(Job { length, work }) = self.queue().next_job(done) else { return };
            self.call(runtime);
            work();
            done = Some(length);
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        // No job runs under it.
        self.0.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Calls a thread when a turn is over, or the runtime ends before.
struct CallOnDrop(Relay, Handle);

impl Wake for CallOnDrop {
    fn wake(self: Arc<Self>) {
        drop(self);
    }
}

impl Drop for CallOnDrop {
    fn drop(&mut self) {
        self.0.call(&self.1);
    }
}

/// What a thread is called for.
struct Runner {
    relay: Relay,
    has_begun: bool,
}

impl Runner {
    fn run(mut self) {
        self.has_begun = true;
        self.relay.queue().is_called = false;
        let runtime = Handle::current();
        self.relay.work(&runtime);
        while self.relay.stay() {
            self.relay.work(&runtime);
        }
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        // The runtime ends. Jobs hold the node that holds this queue: left there, they would keep its engine open.
        if !self.has_begun {
            self.relay.give_up();
        }
    }
}

#[cfg(test)]
#[path = "relay_test.rs"]
mod tests;
