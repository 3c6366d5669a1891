//! Work that is due is done though no write asks for it: the threads start when the writes that made it due are over.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::expirer::Expirer;
use super::{Next, Scheduler};
use crate::Clock;
use crate::api::Condition;
use crate::core::Core;
use crate::io::OsDisk;
use crate::io::testing::{FaultDisk, Operation};
use crate::memory::Merging;
use crate::options::{Options, Sharding};
use crate::recovery;
use crate::types::{KeyRange, Value};

const START_MS: u64 = 1_000_000;
const HOUR_MS: u64 = 3_600_000;
/// The only key of the second shard.
const ELSEWHERE: &[u8] = b"z";

fn name(key: u32) -> Vec<u8> {
    format!("{key:06}").into_bytes()
}

struct Bench {
    core: Arc<Core>,
    disk: Arc<FaultDisk>,
    clock: Clock,
    _dir: tempfile::TempDir,
}

impl Bench {
    /// A first shard with so many keys, each with its time to live, all in a checkpoint.
    fn new(keys: u32, append_capacity: usize, ttl_ms: impl Fn(u32) -> Option<u64>) -> Self {
        let (dir, clock) = (tempfile::tempdir().unwrap(), Clock::by_hand(START_MS));
        let options = Options {
            background: true,
            clock: clock.clone(),
            memory_budget_bytes: Some(256 << 20),
            checkpoint_wal_bytes: 64 << 20,
            wal_segment_bytes: 1 << 20,
            append_capacity,
            sharding: Sharding::Alone { boundaries: vec![ELSEWHERE.into()] },
            ..Options::for_tests()
        };
        let disk = FaultDisk::new(Arc::new(OsDisk::new(dir.path())));
        let core = Arc::new(recovery::open(disk.clone(), options).unwrap());
        for key in 0..keys {
            let expiry_ms = ttl_ms(key).map_or(0, |ttl_ms| START_MS + ttl_ms);
            let value = Value { expiry_ms, ..Value::lasting(b"v") };
            core.write(&name(key), Some(value), &Condition::None, None).unwrap();
        }
        core.put(ELSEWHERE, b"v", &Condition::None).unwrap();
        core.checkpoint().unwrap();
        Self { core, disk, clock, _dir: dir }
    }

    fn delete_from(&self, key: u32) {
        let range = KeyRange::new(name(key), ELSEWHERE);
        assert!(self.core.delete_range(&range, usize::MAX).unwrap().done);
    }

    /// Takes the rest of the budget and a little more, as other shards would.
    fn fill_memory(&self) -> Merging<'_> {
        let left = self.core.memory.budget_bytes() - self.core.recount_memory().memory_bytes;
        self.core.memory.begin_merge(left as usize + 10_000)
    }

    fn run_jobs_until(&self, is_done: impl Fn(&Core) -> bool) {
        while let Next::Request(_) = self.core.requests.next(Instant::now()) {}
        assert!(!is_done(&self.core), "there is nothing to do");
        let _scheduler = Scheduler::start(&self.core).unwrap();
        let until = Instant::now() + Duration::from_secs(60);
        while !is_done(&self.core) {
            assert!(Instant::now() < until, "{:?}", self.core.recount_memory());
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

fn expired(core: &Core) -> u64 {
    core.store.counters.snapshot().expired
}

#[test]
fn full_memory_is_freed_of_earlier_deletes() {
    let bench = Bench::new(10_000, 1 << 13, |_| None);
    bench.delete_from(5000);
    let _others = bench.fill_memory();
    bench.run_jobs_until(|core| {
        // Updates go on: the engine is never at rest.
        core.put(ELSEWHERE, b"w", &Condition::None).unwrap();
        !core.memory.is_full()
    });
}

#[test]
fn full_memory_is_freed_of_room_for_inserts_that_have_ended() {
    let bench = Bench::new(40_000, 1 << 17, |_| None);
    let _others = bench.fill_memory();
    bench.run_jobs_until(|core| !core.memory.is_full());
}

#[test]
fn full_memory_is_freed_of_keys_that_have_expired_unread() {
    let ttl_ms = |key: u32| [Some(1000), Some(2 * HOUR_MS), None][key as usize % 3];
    let bench = Bench::new(9000, 1 << 13, ttl_ms);
    let _others = bench.fill_memory();
    bench.clock.set(START_MS + HOUR_MS);
    bench.run_jobs_until(|core| expired(core) >= 3000 && !core.memory.is_full());
    for key in 0..9000 {
        assert_eq!(bench.core.get(&name(key)).unwrap().is_none(), key % 3 == 0, "{key}");
    }
}

#[test]
fn expired_keys_are_looked_for_only_when_and_where_that_can_help() {
    let bench = Bench::new(100, 1 << 13, |_| Some(1000));
    let (core, now) = (&bench.core, Instant::now());
    core.store.value_log.all_cold.store(true, Ordering::Relaxed);
    let mut expirer = Expirer::new(now);
    assert!(!expirer.step(core, now), "there is memory");

    let _others = bench.fill_memory();
    let reads = bench.disk.count(Operation::Read);
    assert!(expirer.step(core, now));
    assert_eq!(bench.disk.count(Operation::Read), reads, "nothing has expired");

    bench.clock.set(START_MS + HOUR_MS);
    assert!(!expirer.step(core, now + Duration::from_millis(999)), "a pass has just ended");
    assert!(expirer.step(core, now + Duration::from_millis(HOUR_MS)));
    assert_eq!(expired(core), 100);
}

#[test]
fn many_deletes_leave_the_index_once_writes_have_ended() {
    let bench = Bench::new(70_000, 1 << 17, |_| None);
    bench.delete_from(10);
    bench.run_jobs_until(|core| core.store.table.load().shards()[0].load().sorted.len() == 10);
}
