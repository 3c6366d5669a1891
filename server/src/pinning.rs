//! [`Pinning`]: while a small machine is crowded with single writes, each worker of the async runtime keeps to a processor.
//!
//! A write passes through several threads. The kernel queues one that is woken while all processors are busy, and does not move it
//! when another processor falls idle a moment later: two workers take turns on one while the other rests. But a pinned worker
//! waits for milliseconds behind any program that keeps its processor busy, so it is free whenever no crowd waits anyway.
//!
//! Invariants: no two workers have the same processor; threads for blocking work have all, though a worker starts them; who cannot
//! be pinned runs as before. A thread that a task starts by itself would inherit the pin, and a task that counts the processors would
//! find one: do both in `spawn_blocking`, or before the server serves.

use std::cell::{Cell, OnceCell};
use std::io;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use rustix::process::getpid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::node::Node;
use crate::service::KV_PATH;

/// Machines on which workers are pinned. Among more processors the kernel is likely to find an idle one.
const PROCESSORS: RangeInclusive<usize> = 2..=4;
/// So many single writes under way for each processor, on average, are a crowd. It lasts until they are half as many.
const CROWD: f64 = 8.0;
const LOOK_EVERY: Duration = Duration::from_millis(250);

thread_local! {
    /// Which of the processors is this worker's.
    static PLACE: OnceCell<usize> = const { OnceCell::new() };
    static IS_PINNED: Cell<bool> = const { Cell::new(false) };
}

/// Makes a runtime whose workers a server may pin, if it is [started with](crate::StartOptions) this. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct Pinning(Arc<OnceLock<Processors>>);

/// One for each worker. The atomics are relaxed: they order nothing.
#[derive(Debug, Default)]
struct Processors {
    numbers: Vec<usize>,
    taken: AtomicUsize,
    is_crowded: AtomicBool,
}

impl Pinning {
    /// A runtime as tokio makes it by default, with I/O and timers. Nothing is pinned yet.
    pub fn runtime(&self) -> io::Result<Runtime> {
        let (of_start, of_park) = (self.clone(), self.clone());
        Builder::new_multi_thread()
            .enable_all()
            .on_thread_start(move || of_start.0.get().map_or((), |_| free_thread()))
            // Only workers park.
            .on_thread_park(move || of_park.0.get().map_or((), Processors::place_worker))
            .build()
    }

    /// Tells the workers when to keep to their processors, until it is dropped. Ends at once if the machine is none for pins.
    pub(crate) async fn follow(self, node: Arc<Node>) {
        let numbers = of_process().map(|all| numbers(&all)).unwrap_or_default();
        if !pays(Handle::current().metrics().num_workers(), numbers.len()) {
            return;
        }
        let processors = self.0.get_or_init(|| Processors { numbers, ..Processors::default() });
        let writes = ["Put", "Delete"].map(|name| node.metrics.method(&format!("{KV_PATH}{name}")));
        let time_us = || writes.iter().map(|method| method.time_us.load(Relaxed)).sum::<u64>();
        loop {
            let (before_us, began) = (time_us(), Instant::now());
            tokio::time::sleep(LOOK_EVERY).await;
            // Little's law.
            let under_way = (time_us() - before_us) as f64 / began.elapsed().as_micros() as f64;
            let was_crowded = processors.is_crowded.load(Relaxed);
            let is_crowded = is_crowd(under_way, processors.numbers.len(), was_crowded);
            processors.is_crowded.store(is_crowded, Relaxed);
        }
    }
}

impl Processors {
    /// Pins or frees the calling worker.
    fn place_worker(&self) {
        let is_crowded = self.is_crowded.load(Relaxed);
        if IS_PINNED.replace(is_crowded) == is_crowded {
            return;
        }
        let place = PLACE.with(|place| *place.get_or_init(|| self.taken.fetch_add(1, Relaxed)));
        let Some(&number) = self.numbers.get(place).filter(|_| is_crowded) else {
            return free_thread();
        };
        let mut own = CpuSet::new();
        own.set(number);
        keep_to(&own);
    }
}

/// Whether a machine is one for pins. With fewer workers than processors, as under a quota, others have the rest, and nobody
/// knows which.
fn pays(workers: usize, processors: usize) -> bool {
    workers == processors && PROCESSORS.contains(&processors)
}

fn is_crowd(under_way: f64, processors: usize, was_crowded: bool) -> bool {
    under_way / processors as f64 >= if was_crowded { CROWD / 2.0 } else { CROWD }
}

/// The processors of the main thread, which is never pinned.
fn of_process() -> Option<CpuSet> {
    sched_getaffinity(Some(getpid())).ok()
}

fn numbers(processors: &CpuSet) -> Vec<usize> {
    (0..CpuSet::MAX_CPU).filter(|number| processors.is_set(*number)).collect()
}

fn free_thread() {
    if let Some(all) = of_process() {
        keep_to(&all);
    }
}

fn keep_to(processors: &CpuSet) {
    if let Err(error) = sched_setaffinity(None, processors) {
        tracing::debug!(%error, "a thread stays on the processors that it had");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, mpsc};

    use tokio::task::spawn_blocking;

    use super::*;

    fn of_thread() -> Vec<usize> {
        numbers(&sched_getaffinity(None).unwrap())
    }

    /// The processors of each worker, in order.
    fn of_workers(runtime: &Runtime) -> Vec<Vec<usize>> {
        let count = runtime.metrics().num_workers();
        let all_busy = Arc::new(Barrier::new(count));
        let ask_another = |_| {
            let (all_busy, (tell, told)) = (Arc::clone(&all_busy), mpsc::channel());
            runtime.spawn(async move {
                tell.send(of_thread()).unwrap();
                all_busy.wait();
            });
            told.recv_timeout(Duration::from_secs(60)).unwrap()
        };
        let mut found: Vec<_> = (0..count).map(ask_another).collect();
        found.sort();
        found
    }

    #[test]
    fn only_a_small_machine_that_the_process_has_whole_is_one_for_pins() {
        assert!(pays(2, 2) && pays(4, 4));
        assert!(!pays(1, 1) && !pays(8, 8));
        assert!(!pays(2, 4), "a quota");
        assert!(!pays(4, 2), "two workers would share one");
    }

    #[test]
    fn a_crowd_lasts_until_it_is_half_as_large() {
        assert!(!is_crowd(15.9, 2, false) && is_crowd(16.0, 2, false));
        assert!(is_crowd(8.0, 2, true) && !is_crowd(7.9, 2, true));
        assert!(!is_crowd(16.0, 4, false));
    }

    #[test]
    fn in_a_crowd_workers_have_a_processor_each_and_the_threads_that_they_start_have_all() {
        let (pinning, all) = (Pinning::default(), of_thread());
        let runtime = pinning.runtime().unwrap();
        let free = vec![all.clone(); runtime.metrics().num_workers()];
        let pinned: Vec<_> = all.iter().take(free.len()).map(|number| vec![*number]).collect();
        // Whatever the machine is.
        let processors = Processors { numbers: all.clone(), ..Processors::default() };
        let processors = pinning.0.get_or_init(|| processors);
        assert_eq!(of_workers(&runtime), free);
        for (is_crowded, expected) in [(true, &pinned), (false, &free), (true, &pinned)] {
            processors.is_crowded.store(is_crowded, Relaxed);
            // A worker that finds its next task at once has not parked.
            assert!((0..100_000).any(|_| of_workers(&runtime) == *expected), "{is_crowded}");
        }
        let started = runtime.spawn(async { spawn_blocking(of_thread).await });
        assert_eq!(runtime.block_on(started).unwrap().unwrap(), all);
    }
}
