//! Tests of [`Relay`].

use std::sync::mpsc;

use futures::FutureExt as _;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::*;

const HANGS: Duration = Duration::from_secs(30);

/// Hands over `work`, and hears what it returns.
fn hand<T: Send + 'static>(
    relay: &Relay,
    length: Length,
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (done, outcome) = oneshot::channel();
    relay.hand(length, move || drop(done.send(work())));
    outcome
}

#[tokio::test]
async fn no_job_waits_for_the_end_of_one_that_blocks() {
    for length in [Length::Long, Length::Brief] {
        let relay = Relay::default();
        // Each ends only once the one behind it has begun.
        let mut before: Option<mpsc::Sender<()>> = None;
        let jobs = (0..8).map(|number| {
            let (tell, told) = mpsc::channel();
            let before = before.replace(tell);
            hand(&relay, length, move || {
                let has_told = before.is_none_or(|before| before.send(()).is_ok());
                has_told && (number == 7 || told.recv_timeout(HANGS).is_ok())
            })
        });
        assert!(join_all(jobs).await.into_iter().all(Result::unwrap), "{length:?}");
    }
}

#[test]
fn patience_is_for_an_unbroken_stretch_of_brief_jobs() {
    use Length::{Brief, Long};
    let jobs = [Brief, Brief, Long, Brief].map(|length| Job { length, work: Box::new(|| ()) });
    let mut queue = Queue { jobs: jobs.into(), ..Queue::default() };
    queue.next_job(None).unwrap();
    let began = queue.brief_since.unwrap();
    queue.next_job(Some(Brief)).unwrap();
    assert!(queue.has_thread_soon(began) && !queue.has_thread_soon(began + PATIENCE));
    queue.next_job(Some(Brief)).unwrap();
    assert!(!queue.has_thread_soon(began), "the job is long");
    queue.next_job(Some(Long)).unwrap();
    assert!(queue.has_thread_soon(began));
    assert!(queue.next_job(Some(Brief)).is_none() && !queue.has_thread_soon(began));
}

#[tokio::test]
async fn nobody_is_called_behind_a_brief_job_until_the_patience_is_over() {
    let relay = Relay::default();
    relay.queue().brief_since = Some(Instant::now() + HANGS);
    let mut done = hand(&relay, Length::Brief, || ());
    timeout(5 * LOOK_AFTER, &mut done).await.unwrap_err();
    relay.queue().brief_since = Some(Instant::now());
    timeout(HANGS, done).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_thread_that_has_stayed_is_woken_and_no_other() {
    let relay = Relay::default();
    // It stays for longer than any other, and does no job.
    let stayed = tokio::task::spawn_blocking({
        let relay = relay.clone();
        move || {
            let mut queue = relay.queue();
            queue.has_stayed = true;
            drop(relay.0.called.wait_timeout_while(queue, 2 * HANGS, |queue| !queue.is_called));
        }
    });
    while !relay.queue().has_stayed {
        sleep(PATIENCE).await;
    }
    let done = hand(&relay, Length::Brief, || ());
    timeout(HANGS, stayed).await.unwrap().unwrap();
    timeout(STAY, done).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_is_lost_while_threads_come_and_leave() {
    let relay = Relay::default();
    let callers = [Length::Brief, Length::Long, Length::Brief].map(|length| {
        let relay = relay.clone();
        tokio::spawn(async move {
            for number in 0..2000 {
                timeout(HANGS, hand(&relay, length, || ())).await.unwrap().unwrap();
                if number % 100 == 0 {
                    sleep(STAY).await;
                }
            }
        })
    });
    assert!(join_all(callers).await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn a_job_outlasts_its_caller_and_a_panic_is_its_own() {
    let relay = Relay::default();
    let (tell, told) = mpsc::channel();
    assert!(relay.run(move || tell.send(())).now_or_never().is_none());
    tokio::task::spawn_blocking(move || told.recv_timeout(HANGS)).await.unwrap().unwrap();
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
fn no_job_is_left_by_a_turn_that_ends_without_a_wake() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let (relay, held) = (Relay::default(), Arc::new(()));
    let of_job = Arc::clone(&held);
    runtime.block_on(async {
        relay.hand(Length::Long, move || drop(of_job));
        // Only in here: `block_on` drops the waker as it returns, and a thread may have the job at once.
        let queue = relay.queue();
        assert!(!queue.is_called && queue.jobs.len() == 1, "the turn is not over");
    });
    drop(runtime);
    assert_eq!(Arc::strong_count(&held), 1);
}
