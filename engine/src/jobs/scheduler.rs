//! The background threads.
//!
//! Invariants: a job that fails is logged and asked for again by the next write that finds it
//! due; the threads end before the engine does.

use crate::sync::primitives::thread::{self, JoinHandle};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::core::Core;
use crate::error::{Error, Result};
use crate::jobs::triggers::Reorganize;
use crate::jobs::{Next, Request, Wanted, reclaimer};
use crate::stats::Counters;

/// How long a thread rests after a failed job. The next write asks again at once, and what failed
/// (a full disk) seldom heals within a moment.
const AFTER_FAILURE: Duration = Duration::from_secs(1);
/// The same while writers wait for space.
const AFTER_FAILURE_SHORT: Duration = Duration::from_millis(20);

/// How often a thread looks for what no write asks for. Without a write between two looks the engine is at rest.
const BETWEEN_LOOKS: Duration = Duration::from_secs(2);

/// The running threads.
pub(crate) struct Scheduler {
    core: Arc<Core>,
    threads: Vec<JoinHandle<()>>,
}

impl Scheduler {
    /// Starts as many threads for merges and splits as the options say, one for checkpoints and one that
    /// reclaims space; none without `background`.
    pub(crate) fn start(core: &Arc<Core>) -> Result<Self> {
        let mut scheduler = Self { core: Arc::clone(core), threads: Vec::new() };
        let options = &core.store.options;
        if options.background {
            for number in 0..options.job_threads {
                scheduler.spawn(format!("vmemkv-job-{number}"), run)?;
            }
            scheduler.spawn("vmemkv-checkpt".into(), run_checkpoints)?;
            scheduler.spawn("vmemkv-reclaim".into(), reclaimer::run)?;
        }
        Ok(scheduler)
    }

    fn spawn(&mut self, name: String, body: fn(&Core)) -> Result<()> {
        let core = Arc::clone(&self.core);
        let thread = thread::Builder::new()
            .name(name)
            .spawn(move || {
                // Without this thread the engine would go on until log, memory or disk is full.
                let _whole = core.whole();
                body(&core);
            })
            .map_err(|error| Error::io("start a thread for", "background jobs", &error))?;
        self.threads.push(thread);
        Ok(())
    }

    /// The threads, for somebody else to stop.
    pub(crate) fn take(&mut self) -> Self {
        Self { core: Arc::clone(&self.core), threads: std::mem::take(&mut self.threads) }
    }

    /// Has the threads end, and waits for none of them.
    pub(crate) fn detach(mut self) {
        self.core.requests.close();
        self.threads.clear();
    }

    /// Ends the threads after the jobs that they are at.
    pub(crate) fn stop(&mut self) {
        self.core.requests.close();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a background job panicked");
            }
        }
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Nice value of the threads: they run after the foreground, but writers may wait for them.
const NICE: i32 = 2;

fn run(core: &Core) {
    reclaimer::be_nice(NICE);
    let mut look_at = Instant::now() + BETWEEN_LOOKS;
    let mut log_at_look = core.wal.appended_lsn();
    loop {
        let (job, result) = match core.requests.next(look_at) {
            Next::Closed => return,
            Next::Request(request) => execute(core, request),
            Next::Nothing => ("nothing", Ok(())),
        };
        rest_after_failure(core, job, result);
        if Instant::now() >= look_at {
            core.ask_for_memory();
            core.ask_for_splits();
            let merged = core.merge_if_due();
            let more = matches!(merged, Ok(true));
            rest_after_failure(core, "merge of shards", merged.map(drop));
            if !more {
                rest_after_failure(core, "reorganize", core.reorganize_at_rest(log_at_look));
                log_at_look = core.wal.appended_lsn();
            }
            look_at = Instant::now() + if more { Duration::ZERO } else { BETWEEN_LOOKS };
        }
    }
}

/// Makes the checkpoints that are asked for.
fn run_checkpoints(core: &Core) {
    reclaimer::be_nice(NICE);
    while let Some(wanted) = core.requests.next_checkpoint() {
        // Asked for by writes during the last one, most of which it has made durable.
        if wanted == Wanted::IfDue && !core.checkpoint_is_due() {
            continue;
        }
        let result = core.checkpoint().map(drop);
        let has_failed = result.is_err();
        rest_after_failure(core, "checkpoint", result);
        if has_failed && core.check_writable().is_ok() {
            // Writes may be refused until there is one, and ask for nothing.
            core.requests.checkpoint(Wanted::IfDue);
        }
    }
}

fn execute(core: &Core, request: Request) -> (&'static str, Result<()>) {
    match request {
        Request::Reorganize(shard) => {
            // A write that waited for room may have done it meanwhile.
            let (due, is_left_frozen) = {
                let bundle = shard.load();
                (core.reorganize_is_due(&bundle), bundle.frozen.is_some())
            };
            let result = match due {
                None if is_left_frozen => core.reorganize_shard(&shard, usize::MAX),
                None => Ok(()),
                Some(Reorganize::Filling) => core.reorganize_shard(&shard, 1),
                // Whoever holds it, a checkpoint that rests perhaps, is merging it. Nobody waits for this one.
                Some(Reorganize::Scanned | Reorganize::Memory) if shard.structural.is_locked() => {
                    Ok(())
                }
                Some(Reorganize::Scanned | Reorganize::Memory) => {
                    Counters::add(&core.store.counters.reorganizes_early, 1);
                    // Also without recent entries: what it gains may be tombstones.
                    core.reorganize_shard(&shard, 0)
                }
            };
            if core.split_is_due(&shard) {
                core.requests.split(&shard);
            }
            ("reorganize", result)
        }
        Request::Split(shard) => ("split", core.split_if_due(&shard)),
    }
}

fn rest_after_failure(core: &Core, job: &str, result: Result<()>) {
    if let Err(error) = result {
        tracing::warn!(job, %error, "a background job failed");
        // Writers that wait for space may wait for the next job of this thread.
        let rest = if core.space.slows_writers() { AFTER_FAILURE_SHORT } else { AFTER_FAILURE };
        core.requests.pause(rest);
    }
}

#[cfg(test)]
#[cfg(not(shuttle))]
mod tests {
    use super::*;
    use crate::api::Condition;
    use crate::io::testing::CrashDisk;
    use crate::options::Options;
    use crate::recovery;

    /// A checkpoint is paced by bytes and may take long; shards would outgrow their limit meanwhile.
    #[test]
    fn shards_are_split_while_a_checkpoint_goes_on() {
        let dir = tempfile::tempdir().unwrap();
        let options =
            Options { background: true, shard_max_bytes: 16 << 10, ..Options::for_tests() };
        let disk = CrashDisk::new(dir.path()).unwrap();
        let core = Arc::new(recovery::open(disk, options).unwrap());
        let _scheduler = Scheduler::start(&core).unwrap();
        // The thread that takes the request waits for this until the test ends.
        let _checkpointing = core.checkpointing.lock();
        core.requests.checkpoint(Wanted::Now);
        let until = Instant::now() + Duration::from_secs(60);
        let mut key = 0_u32;
        while core.store.table.load().shards().len() < 4 {
            assert!(Instant::now() < until, "no splits after {key} keys");
            let written = core.put(&key.to_le_bytes(), &[7; 256], &Condition::None).unwrap();
            // Splits wait for all that was logged before them: that is to be little.
            if key.is_multiple_of(64) {
                core.wal.wait(written.lsn).unwrap();
            }
            key += 1;
        }
    }
}
