//! [`Pinning`]: on a small machine each worker of the async runtime keeps to a processor of its own.
//!
//! The kernel queues a thread that is woken while all processors are busy, often behind its waker, and does not move it when
//! another processor falls idle a moment later. So two workers take turns on one processor while the other one rests.
//!
//! Invariants: no two workers have the same processor; threads for blocking work have all, though a worker starts them; who cannot
//! be pinned runs as before. A thread that a task starts by itself would inherit the pin, and a task that counts the processors finds
//! one: do both in `spawn_blocking`, or before.

use std::cell::Cell;
use std::io;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use rustix::process::getpid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tokio::runtime::{Builder, Handle, Runtime};

/// Machines on which workers are pinned. Among more processors the kernel finds an idle one, and a pin only keeps a worker
/// behind whoever else has its processor.
const PROCESSORS: RangeInclusive<usize> = 2..=4;

thread_local! {
    /// This worker has had its turn to take a processor.
    static HAS_CHOSEN: Cell<bool> = const { Cell::new(false) };
}

/// Makes a runtime whose workers a server may pin, if it is [started with](crate::StartOptions) this. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct Pinning(Arc<OnceLock<Processors>>);

/// One for each worker.
#[derive(Debug)]
struct Processors {
    numbers: Vec<usize>,
    /// Relaxed: it orders nothing.
    taken: AtomicUsize,
}

impl Pinning {
    /// A runtime as tokio makes it by default, with I/O and timers. Nothing is pinned yet.
    pub fn runtime(&self) -> io::Result<Runtime> {
        let (of_start, of_park) = (self.clone(), self.clone());
        Builder::new_multi_thread()
            .enable_all()
            .on_thread_start(move || of_start.free_thread())
            // Only workers park.
            .on_thread_park(move || of_park.pin_worker())
            .build()
    }

    /// Has each worker of the caller's runtime take a processor when it next has nothing to do, if the machine is one for that.
    pub(crate) fn begin(&self) {
        let Some(all) = of_process() else { return };
        let numbers = numbers(&all);
        if pays(Handle::current().metrics().num_workers(), numbers.len()) {
            tracing::debug!(processors = ?numbers, "each worker keeps to a processor");
            self.0.get_or_init(|| Processors { numbers, taken: AtomicUsize::new(0) });
        }
    }

    fn pin_worker(&self) {
        if let Some(Processors { numbers, taken }) = self.0.get()
            && !HAS_CHOSEN.replace(true)
            && let Some(&number) = numbers.get(taken.fetch_add(1, Ordering::Relaxed))
        {
            let mut own = CpuSet::new();
            own.set(number);
            keep_to(&own);
        }
    }

    fn free_thread(&self) {
        if let Some(all) = self.0.get().and_then(|_| of_process()) {
            keep_to(&all);
        }
    }
}

/// Whether to pin. With fewer workers than processors, as under a quota, others have the rest, and nobody knows which.
fn pays(workers: usize, processors: usize) -> bool {
    workers == processors && PROCESSORS.contains(&processors)
}

/// The processors of the main thread, which is never pinned.
fn of_process() -> Option<CpuSet> {
    sched_getaffinity(Some(getpid())).ok()
}

fn numbers(processors: &CpuSet) -> Vec<usize> {
    (0..CpuSet::MAX_CPU).filter(|number| processors.is_set(*number)).collect()
}

fn keep_to(processors: &CpuSet) {
    if let Err(error) = sched_setaffinity(None, processors) {
        tracing::debug!(%error, "a thread stays on the processors that it had");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use futures::future::try_join_all;
    use tokio::task::spawn_blocking;

    use super::*;

    fn of_thread() -> Vec<usize> {
        numbers(&sched_getaffinity(None).unwrap())
    }

    /// The processors of each worker, in order.
    fn of_workers(runtime: &Runtime) -> Vec<Vec<usize>> {
        let count = runtime.metrics().num_workers();
        let all_busy = Arc::new(Barrier::new(count));
        let tasks = (0..count).map(|_| {
            let all_busy = Arc::clone(&all_busy);
            runtime.spawn(async move {
                all_busy.wait();
                of_thread()
            })
        });
        let mut found = runtime.block_on(try_join_all(tasks)).unwrap();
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
    fn workers_have_a_processor_each_and_the_threads_that_they_start_have_all() {
        let (pinning, all) = (Pinning::default(), of_thread());
        let runtime = pinning.runtime().unwrap();
        let free = vec![all.clone(); runtime.metrics().num_workers()];
        assert_eq!(of_workers(&runtime), free, "nobody has asked");

        // Whatever the machine is.
        pinning.0.set(Processors { numbers: all.clone(), taken: 0.into() }).unwrap();
        let pinned: Vec<_> = all.iter().take(free.len()).map(|number| vec![*number]).collect();
        // A worker that finds its next task at once has not parked.
        assert!((0..100_000).any(|_| of_workers(&runtime) == pinned));
        let started = runtime.spawn(async { spawn_blocking(of_thread).await });
        assert_eq!(runtime.block_on(started).unwrap().unwrap(), all);
        assert_eq!(of_thread(), all);
    }
}
