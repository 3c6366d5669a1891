//! [`Calls`]: the calls of a connection, served by the task of that connection.
//!
//! With a task for each, a call goes from the connection to its task and back, often by way of another processor, and
//! wakes a thread each time. That takes longer than most calls do.
//!
//! Invariants: a call is polled whenever it was woken; one that panics ends alone; neither calls nor connection starve the
//! other; the work of one turn is bounded, since calls beyond [`MOST_CALLS`] get tasks of their own.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::task::AtomicWaker;
use futures::{FutureExt as _, StreamExt as _};
use hyper::rt::Executor;

/// Most calls in the task of their connection. One that has more is worth several processors. On the calling side the
/// connection counts as one, and so does a request while it is being sent.
const MOST_CALLS: usize = 32;
/// So often in a turn a connection and its calls hand work to each other; then other tasks are next.
const ROUNDS: usize = 4;

type Call = BoxFuture<'static, ()>;

/// The calls that a connection has begun, and that nobody serves yet.
#[derive(Default)]
pub(crate) struct Calls(Arc<Mutex<Vec<Call>>>);

/// Where a connection leaves its calls. Weak: each of them has a copy of this.
#[derive(Clone)]
pub(crate) struct Inbox(Weak<Mutex<Vec<Call>>>);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Inbox {
    fn execute(&self, call: F) {
        // The hook has told of the panic, and the caller hears that its stream was reset.
        let call = AssertUnwindSafe(call).catch_unwind().map(drop).boxed();
        if let Some(begun) = self.0.upgrade() {
            Calls(begun).begun().push(call);
        }
    }
}

impl Calls {
    /// The executor for the connection.
    pub(crate) fn inbox(&self) -> Inbox {
        Inbox(Arc::downgrade(&self.0))
    }

    /// Serves `connection` and its calls, which end with it.
    #[cfg(feature = "serve")]
    pub(crate) async fn beside<T>(self, connection: impl Future<Output = T>) -> T {
        self.serve_until(connection, &mut FuturesUnordered::new()).await
    }

    /// The same for the calling side, where `queue` only begins calls: they go on behind its end, and so does the
    /// connection, which is one of them.
    pub(crate) async fn beyond(self, queue: impl Future<Output = ()>) {
        let mut under_way = FuturesUnordered::new();
        self.serve_until(queue, &mut under_way).await;
        under_way.extend(self.begun().drain(..));
        while under_way.next().await.is_some() {}
    }

    async fn serve_until<T>(
        &self,
        connection: impl Future<Output = T>,
        under_way: &mut FuturesUnordered<Call>,
    ) -> T {
        let mut connection = pin!(connection);
        let alarm = Arc::new(Alarm::default());
        let waker = Waker::from(Arc::clone(&alarm));
        let mut calls_are_first = false;
        poll_fn(|task| {
            alarm.task.register(task.waker());
            let cx = &mut Context::from_waker(&waker);
            // By turns: the first may use up all that the runtime lets a task do at a time.
            calls_are_first = !calls_are_first;
            for round in 0..ROUNDS {
                alarm.begin_round();
                if calls_are_first && round == 0 {
                    serve(under_way, cx);
                }
                if let Poll::Ready(ended) = connection.as_mut().poll(cx) {
                    return Poll::Ready(ended);
                }
                for call in self.begun().drain(..) {
                    if under_way.len() < MOST_CALLS {
                        under_way.push(call);
                    } else {
                        tokio::spawn(call);
                    }
                }
                serve(under_way, cx);
                if alarm.falls_asleep() {
                    return Poll::Pending;
                }
            }
            task.waker().wake_by_ref();
            Poll::Pending
        })
        .await
    }

    fn begun(&self) -> MutexGuard<'_, Vec<Call>> {
        // No call runs under it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Polls the calls that were woken.
fn serve(calls: &mut FuturesUnordered<Call>, cx: &mut Context<'_>) {
    while calls.poll_next_unpin(cx) == Poll::Ready(Some(())) {}
}

/// Wakes a task, unless that is running and can look again by itself. The runtime would call another thread for it.
#[derive(Default)]
struct Alarm {
    /// Changed only by exchanges that acquire and release: a round sees what was done before each wake that it follows.
    state: AtomicU8,
    task: AtomicWaker,
}

impl Alarm {
    const ASLEEP: u8 = 0;
    const RUNNING: u8 = 1;
    const WOKEN: u8 = 2;

    fn begin_round(&self) {
        self.state.swap(Self::RUNNING, Ordering::AcqRel);
    }

    /// Unless it was woken during the round.
    fn falls_asleep(&self) -> bool {
        let (from, to) = (Self::RUNNING, Self::ASLEEP);
        self.state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(Self::WOKEN, Ordering::AcqRel) == Self::ASLEEP {
            self.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use futures::future::join_all;
    use tokio::sync::oneshot;
    use tokio::task::{self, Id};
    use tokio::time::timeout;

    use super::*;

    const HANGS: Duration = Duration::from_secs(60);

    /// Begins a call; which task serves it.
    fn begin(calls: &Inbox) -> oneshot::Receiver<Id> {
        let (tell, told) = oneshot::channel();
        calls.execute(async move { tell.send(task::id()).unwrap() });
        told
    }

    /// Serves a connection in a task.
    async fn serve<F>(connection: impl FnOnce(Inbox) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let calls = Calls::default();
        let connection = connection(calls.inbox());
        let served = tokio::spawn(calls.beside(connection));
        timeout(HANGS, served).await.expect("it hangs").unwrap();
    }

    #[tokio::test]
    async fn only_calls_beyond_the_limit_have_tasks_of_their_own() {
        serve(|calls| async move {
            // Those that have ended make room.
            for _ in 0..2 {
                let tasks = join_all((0..MOST_CALLS + 3).map(|_| begin(&calls))).await;
                let ours = tasks.into_iter().filter(|id| *id == Ok(task::id()));
                assert_eq!(ours.count(), MOST_CALLS);
            }
        })
        .await;
    }

    #[tokio::test]
    async fn a_call_that_panics_ends_alone() {
        serve(|calls| async move {
            calls.execute(async { panic!("planted") });
            begin(&calls).await.unwrap();
        })
        .await;
    }

    #[tokio::test]
    async fn calls_end_with_their_connection_also_those_of_its_last_poll() {
        let held = Arc::new(());
        let of_calls = Arc::clone(&held);
        serve(|calls| async move {
            let begin_endless = || {
                let kept = (Arc::clone(&of_calls), calls.clone());
                calls.execute(pending().map(|()| drop(kept)));
            };
            begin_endless();
            begin(&calls).await.unwrap();
            begin_endless();
        })
        .await;
        assert_eq!(Arc::strong_count(&held), 1);
    }

    #[tokio::test]
    async fn neither_connection_nor_call_starves_the_other() {
        let flood = async || loop {
            task::consume_budget().await;
        };
        serve(|calls| async move {
            let (end, ended) = futures::channel::oneshot::channel();
            calls.execute(task::consume_budget().map(|()| end.send(()).unwrap()));
            futures::future::select(pin!(flood()), ended).await;
            calls.execute(flood());
            for _ in 0..1000 {
                task::consume_budget().await;
            }
        })
        .await;
    }

    #[tokio::test]
    async fn a_call_that_always_has_work_leaves_the_thread_to_others() {
        serve(|calls| async move {
            calls.execute(poll_fn(|cx| {
                cx.waker().wake_by_ref();
                Poll::Pending
            }));
            tokio::spawn(async {}).await.unwrap();
        })
        .await;
    }

    #[tokio::test]
    async fn no_wake_from_another_thread_is_lost_and_idle_calls_are_not_polled() {
        let (ask, asked) = std::sync::mpsc::channel::<oneshot::Sender<()>>();
        std::thread::spawn(move || asked.into_iter().try_for_each(|answer| answer.send(())));
        serve(|calls| async move {
            let mut was_polled = false;
            let (idle, mut has_ended) = oneshot::channel::<()>();
            calls.execute(poll_fn(move |_| {
                let _until_it_panics = &idle;
                assert!(!std::mem::replace(&mut was_polled, true));
                Poll::Pending
            }));
            for _ in 0..5000 {
                let ((answer, answered), (end, ended)) = (oneshot::channel(), oneshot::channel());
                calls.execute(async move { end.send(answered.await).unwrap() });
                ask.send(answer).unwrap();
                ended.await.unwrap().unwrap();
            }
            assert_eq!(has_ended.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        })
        .await;
    }
}
