//! Batches and scans of records that are not in memory, into the page cache and past it.

use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use crate::api::{Condition, ScanOptions};
use crate::core::Core;
use crate::error::{ErrorKind, Result};
use crate::index::Slot;
use crate::io::OsDisk;
use crate::options::{Compression, Options};
use crate::recovery;
use crate::sync::epoch;
use crate::sync::primitives::atomic::Ordering;
use crate::types::KeyRange;
use crate::value_log::{Access, Location, ScanReader};

/// A prime, so that every step comes to each key.
const KEYS: usize = 211;
const IN_ORDER: usize = 1;
const SCATTERED: usize = 89;

struct Cold {
    core: Core,
    value_bytes: usize,
    dir: tempfile::TempDir,
}

fn key(number: usize) -> Vec<u8> {
    format!("key{number:05}").into_bytes()
}

impl Cold {
    /// Written by `step`, checkpointed, and all taken for cold, on a machine without free memory.
    fn new(step: usize, value_bytes: usize, compression: Compression) -> Self {
        // Not the system's folder for such files, which may be in memory and have no direct reads.
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let checkpoint_wal_bytes = 1 << 30;
        let options = Options { compression, checkpoint_wal_bytes, ..Options::for_tests() };
        let core = recovery::open(Arc::new(OsDisk::new(dir.path())), options).unwrap();
        let cold = Self { core, value_bytes, dir };
        for number in (0..KEYS).map(|turn| turn * step % KEYS) {
            cold.core.put(&key(number), &cold.value(number), &Condition::None).unwrap();
        }
        cold.core.checkpoint().unwrap();
        cold.core.store.value_log.all_cold.store(true, Ordering::Relaxed);
        cold.core.store.value_log.pretend_free_memory(false);
        cold
    }

    /// A quarter of it cannot be packed.
    fn value(&self, number: usize) -> Vec<u8> {
        let mut state = number as u64 + 1;
        let mut value = vec![0; self.value_bytes + number];
        for byte in &mut value[..self.value_bytes / 4] {
            state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            *byte = (state >> 56) as u8;
        }
        value
    }

    fn location(&self, number: usize) -> Location {
        let Some(Slot::Value(at)) = self.core.store.slot_of(&key(number)).unwrap() else {
            panic!()
        };
        Location(at)
    }

    fn path_of(&self, at: Location) -> std::path::PathBuf {
        self.dir.path().join(format!("t2/{}.t2", self.core.store.value_log.segment_of(at)))
    }

    fn damage(&self, number: usize) {
        let (log, at) = (&self.core.store.value_log, self.location(number));
        let file = std::fs::File::options().write(true).open(self.path_of(at)).unwrap();
        file.write_all_at(b"damage", log.offset_in_segment(at) + 100).unwrap();
    }

    /// The numbers of the keys of one part of a scan, whose values are checked.
    fn scan(&self, options: &ScanOptions) -> Result<Vec<usize>> {
        let mut numbers = Vec::new();
        self.core.scan_with(options, &mut |key, value| {
            let number = std::str::from_utf8(&key[3..]).unwrap().parse().unwrap();
            assert!(value == self.value(number), "{number}");
            numbers.push(number);
        })?;
        Ok(numbers)
    }

    /// The numbers of the keys that a batch of all cannot read.
    fn failures_of_a_batch(&self) -> Vec<usize> {
        let (keys, mut failed): (Vec<_>, _) = ((0..KEYS).map(key).collect(), Vec::new());
        self.core.get_each(&keys, &mut |number, value| match value {
            Ok(value) => assert!(value == Some(&self.value(number)[..]), "{number}"),
            Err(_) => failed.push(number),
        });
        failed
    }

    /// How many records are in memory after `read`, of which none was before.
    fn kept_by(&self, read: impl FnOnce()) -> usize {
        let log = &self.core.store.value_log;
        log.evict().unwrap();
        let kept = || {
            (0..KEYS).map(|number| self.location(number)).filter(|at| log.is_in_memory(*at)).count()
        };
        assert_eq!(kept(), 0, "this file system does not evict");
        read();
        kept()
    }
}

#[test]
fn what_is_read_stays_in_memory_unless_that_is_short() {
    let scan = |cold: &Cold, reverse| {
        let numbers = cold.scan(&ScanOptions { reverse, ..ScanOptions::default() });
        assert_eq!(numbers.unwrap().len(), KEYS);
    };
    let batch = |cold: &Cold| assert_eq!(cold.failures_of_a_batch(), []);
    let reads: [&dyn Fn(&Cold); 3] = [&|cold| scan(cold, false), &|cold| scan(cold, true), &batch];
    for (step, value_bytes) in [(SCATTERED, 6000), (SCATTERED, 30_000), (IN_ORDER, 30_000)] {
        for (number, read) in reads.into_iter().enumerate() {
            let case = format!("{step}, {value_bytes}, read {number}");
            let cold = Cold::new(step, value_bytes, Compression::None);
            let kept = cold.kept_by(|| scan(&cold, false));
            assert!(kept > KEYS * 3 / 4, "{case}: {kept}");
            cold.core.store.value_log.make_memory_short();
            let kept = cold.kept_by(|| read(&cold));
            assert!(kept < KEYS / 2, "{case}: {kept}");
            // Small ones stay when they are missed again.
            let kept = cold.kept_by(|| read(&cold));
            assert_eq!(kept > KEYS / 2, value_bytes == 6000, "{case}, again: {kept}");
        }
    }
}

#[test]
fn small_records_are_all_kept_after_an_eviction_if_memory_is_free() {
    for (value_bytes, is_free, keeps_all) in
        [(6000, true, true), (6000, false, false), (30_000, true, false)]
    {
        let cold = Cold::new(SCATTERED, value_bytes, Compression::None);
        cold.core.store.value_log.pretend_free_memory(is_free);
        let get_all = || (0..KEYS).for_each(|number| drop(cold.core.get(&key(number)).unwrap()));
        assert_eq!(cold.kept_by(get_all), KEYS);
        let kept = cold.kept_by(get_all);
        let expected = if keeps_all { KEYS..KEYS + 1 } else { 0..KEYS / 2 };
        assert!(expected.contains(&kept), "{value_bytes}, {is_free}: {kept}");
    }
}

#[test]
fn what_was_found_missing_is_fetched_unasked_and_not_again_once_it_is_admitted() {
    let cold = Cold::new(SCATTERED, 1000, Compression::None);
    let log = &cold.core.store.value_log;
    log.all_cold.store(false, Ordering::Relaxed);
    let reads_of_a_batch = || {
        let before = log.stats().cold_reads;
        assert_eq!(cold.failures_of_a_batch(), []);
        log.stats().cold_reads - before
    };
    cold.kept_by(|| cold.core.get_each(&[key(1)], &mut |_, value| assert!(value.is_ok())));
    // They come to memory behind the back of the hints.
    std::fs::read(cold.path_of(cold.location(0))).unwrap();
    assert!(reads_of_a_batch() > 10);
    assert_eq!(reads_of_a_batch(), 0);
}

#[test]
fn a_record_that_is_known_to_be_missing_ends_the_trust_in_those_that_were_seen() {
    let cold = Cold::new(IN_ORDER, 1000, Compression::None);
    cold.core.store.value_log.all_cold.store(false, Ordering::Relaxed);
    let failures = |numbers: &[usize]| {
        let (keys, mut failures) = (Vec::from_iter(numbers.iter().copied().map(key)), 0);
        cold.core.get_each(&keys, &mut |_, value| failures += usize::from(value.is_err()));
        failures
    };
    // It is missing with all around it, comes in, and is seen there.
    cold.kept_by(|| assert_eq!(failures(&[40]) + failures(&[40]), 0));
    cold.damage(40);
    cold.kept_by(|| assert_eq!(failures(&[100, 40]), 1));
}

#[test]
fn a_run_is_read_in_few_windows_and_not_beyond_the_scan() {
    let cold = Cold::new(IN_ORDER, 30_000, Compression::None);
    assert_eq!(cold.scan(&ScanOptions::default()).unwrap().len(), KEYS);
    let windows = cold.core.store.value_log.scan_reads();
    assert!((4..12).contains(&windows), "{windows}");
    let cold = Cold::new(IN_ORDER, 30_000, Compression::None);
    let limited = ScanOptions { limit: 20, ..ScanOptions::default() };
    let kept = cold.kept_by(|| drop(cold.scan(&limited)));
    assert!((10..=20).contains(&kept), "{kept}");
    // Not four times as many, as would go by their stored size.
    let cold = Cold::new(IN_ORDER, 60_000, Compression::Lz4);
    let limited = ScanOptions { max_bytes: 20 * 60_000, ..ScanOptions::default() };
    let kept = cold.kept_by(|| drop(cold.scan(&limited)));
    assert!((10..=22).contains(&kept), "{kept}");
}

#[test]
fn of_a_run_that_is_partly_in_memory_the_rest_is_read_and_verified() {
    let cold = Cold::new(IN_ORDER, 30_000, Compression::None);
    cold.damage(20);
    cold.core.store.value_log.all_cold.store(false, Ordering::Relaxed);
    cold.kept_by(|| {
        assert_eq!(
            cold.scan(&ScanOptions { limit: 20, ..ScanOptions::default() }).unwrap().len(),
            20
        );
        // The stretch that the kernel is asked of ends among those that are not.
        assert_eq!(cold.scan(&ScanOptions::default()).unwrap().len(), 20);
    });
}

#[test]
fn a_damaged_record_fails_alone_whichever_way_it_comes() {
    for (step, value_bytes) in [(SCATTERED, 1000), (SCATTERED, 30_000), (IN_ORDER, 30_000)] {
        for is_short in [false, true] {
            let cold = Cold::new(step, value_bytes, Compression::None);
            cold.damage(40);
            if is_short {
                cold.core.store.value_log.make_memory_short();
            }
            let mut options = ScanOptions::default();
            assert_eq!(cold.scan(&options).unwrap(), Vec::from_iter(0..40));
            options.range.start = key(40);
            assert_eq!(cold.scan(&options).unwrap_err().kind(), ErrorKind::Corrupt);
            assert_eq!(cold.failures_of_a_batch(), [40]);
        }
    }
}

#[test]
fn a_scan_that_ends_at_damage_gives_its_buffer_back() {
    let cold = Cold::new(IN_ORDER, 30_000, Compression::None);
    cold.core.store.value_log.make_memory_short();
    // In the second window of three.
    cold.damage(100);
    // More often than there are buffers.
    for _ in 0..60 {
        assert_eq!(cold.scan(&ScanOptions::default()).unwrap(), Vec::from_iter(0..100));
    }
    let rest = ScanOptions { range: KeyRange::new(key(101), Vec::new()), ..ScanOptions::default() };
    // Without buffers all of it would go through the page cache.
    let kept = cold.kept_by(|| drop(cold.scan(&rest)));
    assert!(kept < 100, "{kept}");
}

#[test]
fn small_records_that_lie_together_come_by_one_read_whatever_is_between_them_in_the_scan() {
    let cold = Cold::new(IN_ORDER, 3000, Compression::None);
    for number in (5..KEYS).step_by(10) {
        cold.core.put(&key(number), &cold.value(number), &Condition::None).unwrap();
    }
    cold.core.checkpoint().unwrap();
    cold.damage(150);
    let log = &cold.core.store.value_log;
    log.make_memory_short();
    for reverse in [false, true] {
        let before = log.scan_reads();
        let (range, limit) = (KeyRange::new(key(0), key(100)), 100);
        let mut numbers =
            cold.scan(&ScanOptions { range, limit, reverse, ..ScanOptions::default() }).unwrap();
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(0..100));
        // Those that were written first, and the updates.
        assert_eq!(log.scan_reads() - before, 2);
    }
    // Without a limit the main way is left to windows.
    for (limit, reads) in [(100, 2), (0, 1)] {
        let (before, range) = (log.scan_reads(), KeyRange::new(key(100), key(200)));
        let numbers = cold.scan(&ScanOptions { range, limit, ..ScanOptions::default() });
        assert_eq!(numbers.unwrap(), Vec::from_iter(100..150));
        assert_eq!(log.scan_reads() - before, reads);
    }
}

#[test]
fn damage_that_a_window_has_brought_to_memory_is_not_trusted_there() {
    let cold = Cold::new(IN_ORDER, 30_000, Compression::None);
    cold.damage(10);
    // A scan that ends before it comes there.
    let (log, guard) = (&cold.core.store.value_log, epoch::pin());
    let mut reader = ScanReader::default();
    (0..20).for_each(|number| reader.expect_in_run(cold.location(number)));
    let access = Access::Scan(&mut reader);
    log.read(cold.location(0), &key(0), access, &mut Vec::new(), &guard).unwrap();
    log.all_cold.store(false, Ordering::Relaxed);
    assert_eq!(cold.core.get(&key(10)).unwrap_err().kind(), ErrorKind::Corrupt);
}

#[test]
fn a_scan_in_memory_verifies_once_damage_was_found() {
    let cold = Cold::new(IN_ORDER, 1000, Compression::None);
    let all_cold = &cold.core.store.value_log.all_cold;
    all_cold.store(false, Ordering::Relaxed);
    assert_eq!(cold.scan(&ScanOptions::default()).unwrap().len(), KEYS);
    cold.damage(40);
    all_cold.store(true, Ordering::Relaxed);
    cold.core.get(&key(40)).unwrap_err();
    all_cold.store(false, Ordering::Relaxed);
    assert_eq!(cold.scan(&ScanOptions::default()).unwrap().len(), 40);
}
