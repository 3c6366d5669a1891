//! Writers that get past the look at the disk leave its reserve alone.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::Found;
use super::reserves::pause_us as pause_of;
use crate::api::{Condition, Continue, DefragmentOptions};
use crate::core::Core;
use crate::error::{ErrorKind, Result};
use crate::io::OsDisk;
use crate::io::testing::{Fault, FaultDisk, Operation, scratch_dir};
use crate::jobs::Scheduler;
use crate::options::Options;
use crate::recovery;

const KEYS: u64 = 3000;

/// Every third put is of a key that stays, so that no segment dies by itself.
fn put(core: &Core, turn: u64) -> Result<()> {
    let key = if turn.is_multiple_of(3) { turn / 3 % KEYS } else { KEYS + turn % 700 };
    // Another length each time around: not in place.
    let value = vec![7; 17_000 + (turn / 700 * 64 % 3000) as usize];
    core.wal.wait(core.put(&key.to_le_bytes(), &value, &Condition::None)?.lsn)
}

fn on_a_small_disk(dir: &tempfile::TempDir) -> Result<Arc<Core>> {
    let options = Options {
        capacity_bytes: Some(160 << 20),
        value_segment_bytes: (8 << 20) + (64 << 10),
        write_once_bytes: 16 << 10,
        background: true,
        ..Options::for_tests()
    };
    recovery::open(Arc::new(OsDisk::new(dir.path())), options).map(Arc::new)
}

#[test]
fn puts_that_were_let_in_together_leave_room_for_copies() {
    let dir = scratch_dir();
    let core = on_a_small_disk(&dir).unwrap();
    core.look_at_disk();
    // As if all had passed the look before the first of them wrote.
    core.space.next_look.store(u64::MAX, Ordering::Relaxed);
    let put = |key: u32| core.put(&key.to_le_bytes(), &vec![7; 1 << 20], &Condition::None);
    let refused = (0..).find_map(|key| put(key).err()).unwrap();
    assert_eq!(refused.kind(), ErrorKind::DiskFull);
    let segments = core.disk.free_bytes().unwrap() / core.store.options.value_segment_bytes;
    assert!((2..4).contains(&segments), "{segments}");
}

#[test]
fn writers_wait_while_a_job_that_looks_has_lost_its_processor() {
    let dir = scratch_dir();
    let core = on_a_small_disk(&dir).unwrap();
    let reserve = core.look_at_disk().hard_reserve_bytes;
    let turns = AtomicU64::new(0);
    let (free, _scheduler) = std::thread::scope(|scope| {
        let looking = core.space.last.lock();
        scope.spawn(|| {
            let mut written_at = Instant::now();
            while turns.load(Ordering::Relaxed) < 4 * KEYS {
                match put(&core, turns.load(Ordering::Relaxed)) {
                    Ok(()) => {
                        turns.fetch_add(1, Ordering::Relaxed);
                        written_at = Instant::now();
                    }
                    Err(error) => assert_eq!(error.kind(), ErrorKind::DiskFull, "{error}"),
                }
                assert!(written_at.elapsed() < Duration::from_secs(60), "refused for good");
            }
        });
        let mut seen = 0;
        while seen == 0 || seen != turns.load(Ordering::Relaxed) {
            seen = turns.load(Ordering::Relaxed);
            std::thread::sleep(Duration::from_millis(500));
        }
        let free = core.disk.free_bytes().unwrap();
        drop(looking);
        (free, Scheduler::start(&core).unwrap())
    });
    assert!(free >= reserve, "{free} bytes were left of a reserve of {reserve}");
}

#[test]
fn puts_pause_later_when_a_checkpoint_would_free_much() {
    let dir = scratch_dir();
    let options = Options {
        value_segment_bytes: (8 << 20) + (64 << 10),
        checkpoint_wal_bytes: 12 << 20,
        write_once_bytes: 16 << 10,
        background: true,
        ..Options::for_tests()
    };
    let core = recovery::open(Arc::new(OsDisk::new(dir.path())), options).unwrap();
    // All segments but the last are empty.
    let overwrite = || {
        core.put(b"key", &vec![7; 1 << 20], &Condition::None).unwrap();
        (core.look(), core.space.pause_us.load(Ordering::Relaxed))
    };
    loop {
        let (Found { headroom, limits, .. }, pause_us) = overwrite();
        assert_eq!(core.space.slows_writers(), headroom < limits.slow_below, "{headroom}");
        if core.space.slows_writers() {
            let expected = headroom + core.store.value_log.empty_bytes().min(headroom);
            assert!(headroom > 0 && expected > headroom, "{headroom} of {limits:?}");
            break assert_eq!(pause_us, pause_of(expected, 0, limits.slow_below));
        }
    }
}

#[test]
fn defragment_hands_large_copies_to_the_device_at_once_only_when_space_is_short() {
    let handed_over = |is_short| {
        let dir = scratch_dir();
        let disk = FaultDisk::new(Arc::new(OsDisk::new(dir.path())));
        let core = recovery::open(disk.clone(), Options::for_tests()).unwrap();
        // A segment and a bit, of which a quarter stays.
        let keys = (0..20u8).map(|key| [key]);
        for key in keys.clone() {
            core.put(&key, &vec![7; 1 << 20], &Condition::None).unwrap();
        }
        for key in keys.filter(|[key]| key % 4 != 0) {
            core.delete(&key, &Condition::None).unwrap();
        }
        core.checkpoint().unwrap();
        // Of values only: the log hands over its zeros whenever its flusher gets to it.
        disk.inject(Fault::new(&[Operation::BeginWriteBack], libc::EIO).in_path("t2/"));
        // Again and again: each look at the disk decides anew.
        let control = |_| {
            core.space.is_short.store(is_short, Ordering::Relaxed);
            Continue::Yes
        };
        match core.defragment(&DefragmentOptions::default(), &control) {
            Ok(report) => assert!(report.bytes_moved > 1 << 20, "{report:?}"),
            Err(error) => assert_eq!(disk.failed(), 1, "{error}"),
        }
        disk.failed() > 0
    };
    assert_eq!([false, true].map(handed_over), [false, true]);
}

#[test]
fn values_are_written_past_the_page_cache_once_they_exceed_the_memory() {
    let dir = scratch_dir();
    let mut core = recovery::open(Arc::new(OsDisk::new(dir.path())), Options::for_tests()).unwrap();
    core.space.memory_bytes = 40_000;
    let is_direct_after = |turn| {
        put(&core, turn).unwrap();
        core.look_at_disk();
        core.store.value_log.writes_direct()
    };
    assert_eq!([0, 1, 2].map(is_direct_after), [false, false, true]);
}
