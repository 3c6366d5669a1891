//! [`Relay`]: work that may block and seldom does, done by as few threads as keep up with it.
//!
//! A write takes microseconds; to wake a thread for it takes several times as long. So one thread is called for all that
//! waits, and before each job it makes sure that another is on its way for the rest, in case this job blocks.
//!
//! Invariants: no job waits for the end of another; at most one thread is on its way; a job that was queued is run,
//! whether or not its caller waits, unless the runtime ends or the system has no thread. Callers bound the queue.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Wake, Waker};
use std::thread;

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use vmemkv_secure::transport::turn;

/// A queue in front of the runtime's threads for blocking work.
#[derive(Clone, Default)]
pub(super) struct Relay(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Box<dyn FnOnce() + Send>>,
    /// A thread was called, and has not begun yet.
    is_called: bool,
}

impl Relay {
    /// What `work` returns, or its panic; `None` if the runtime ends first.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<thread::Result<T>> {
        let (done, outcome) = oneshot::channel();
        self.hand(move || drop(done.send(catch_unwind(AssertUnwindSafe(work)))));
        outcome.await.ok()
    }

    /// Has `job` run, and does not wait for that. It must not panic.
    pub(super) fn hand(&self, job: impl FnOnce() + Send + 'static) {
        self.queue().jobs.push_back(Box::new(job));
        // Requests that have come with this one queue their jobs first.
        turn::when_over(Waker::from(Arc::new(CallOnDrop(self.clone(), Handle::current()))));
    }

    /// Calls a thread, if jobs wait and none is on its way.
    fn call(&self, runtime: &Handle) {
        let mut queue = self.queue();
        if queue.jobs.is_empty() || std::mem::replace(&mut queue.is_called, true) {
            return;
        }
        drop(queue);
        let runner = Runner { relay: self.clone(), has_begun: false };
        let spawn = || runtime.spawn_blocking(move || runner.run());
        // It panics if the system has no thread to give. The runtime's own thread may be here, and must go on.
        if catch_unwind(AssertUnwindSafe(spawn)).is_err() {
            self.give_up();
        }
    }

    /// Drops the jobs that wait, since no thread will come for them.
    fn give_up(&self) {
        let _dropped_without_the_lock = std::mem::take(&mut *self.queue());
    }

    fn next_job(&self) -> Option<Box<dyn FnOnce() + Send>> {
        self.queue().jobs.pop_front()
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        // No job runs under it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
        while let Some(job) = self.relay.next_job() {
            self.relay.call(&runtime);
            job();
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
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use futures::FutureExt as _;
    use futures::future::join_all;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn no_job_waits_for_one_that_blocks() {
        let relay = Relay::default();
        // Each ends only once the one behind it has begun.
        let mut before: Option<mpsc::Sender<()>> = None;
        let jobs = (0..8).map(|number| {
            let (tell, told) = mpsc::channel();
            let before = before.replace(tell);
            relay.run(move || {
                let has_told = before.is_none_or(|before| before.send(()).is_ok());
                has_told && (number == 7 || told.recv_timeout(PATIENCE).is_ok())
            })
        });
        assert!(join_all(jobs).await.into_iter().all(|ended| ended.unwrap().unwrap()));
    }

    #[tokio::test]
    async fn a_job_outlasts_its_caller_and_a_panic_is_its_own() {
        let relay = Relay::default();
        let (tell, told) = mpsc::channel();
        assert!(relay.run(move || tell.send(())).now_or_never().is_none());
        tokio::task::spawn_blocking(move || told.recv_timeout(PATIENCE)).await.unwrap().unwrap();
        let (first, second) = tokio::join!(relay.run::<()>(|| panic!("planted")), relay.run(|| 7));
        assert!(first.unwrap().is_err());
        assert_eq!(second.unwrap().unwrap(), 7);
    }

    #[test]
    fn jobs_are_dropped_with_the_runtime() {
        let ended = tokio::runtime::Builder::new_current_thread().build().unwrap().handle().clone();
        let (relay, held) = (Relay::default(), Arc::new(()));
        let of_job = Arc::clone(&held);
        let _within = ended.enter();
        assert!(matches!(relay.run(move || drop(of_job)).now_or_never(), Some(None)));
        assert_eq!(Arc::strong_count(&held), 1);
    }

    #[test]
    fn no_job_is_left_by_a_runtime_that_ends_within_the_turn() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let (relay, held) = (Relay::default(), Arc::new(()));
        let of_job = Arc::clone(&held);
        runtime.block_on(async { relay.hand(move || drop(of_job)) });
        assert_eq!(Arc::strong_count(&held), 2, "the turn is not over");
        drop(runtime);
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
