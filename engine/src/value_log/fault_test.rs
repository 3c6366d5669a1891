//! The value log on disks that fail, crash, or have lost bits.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::segment::path_of;
use super::value_log_test::{Bench, fill_segment, get, make_base, open, put, wait_for_free};
use super::{Access, Location, ValueLog};
use crate::error::ErrorKind;
use crate::io::testing::{CrashDisk, Fault, FaultDisk, Operation, PowerCut, SeededRandom};
use crate::io::{Disk, OsDisk};
use crate::options::Options;
use crate::sync::epoch;
use crate::types::Value;

#[test]
fn a_full_disk_is_an_error_and_leaves_no_trace() {
    let dir = tempfile::tempdir().unwrap();
    let faults = FaultDisk::new(Arc::new(OsDisk::new(dir.path())));
    let disk: Arc<dyn Disk> = faults.clone();
    let log = open(&disk, &[]);
    for n in 0..3 {
        faults.inject(Fault::new(Operation::SPACE, libc::ENOSPC).at(n));
        let error = log.allocate(1, 1).err().unwrap();
        assert_eq!(error.kind(), ErrorKind::DiskFull);
        assert_eq!(disk.list(Path::new("t2")).unwrap(), [""; 0]);
        faults.heal();
    }
    let first = fill_segment(&log);
    let before = log.stats();
    faults.inject(Fault::new(Operation::SPACE, libc::ENOSPC).forever());
    loop {
        match log.allocate(6, 8 << 20) {
            Ok(allocation) => {
                let filler = Value::lasting(&[0; 8 << 20]);
                log.sub_live(log.write(allocation, b"filler", filler));
            }
            Err(error) => break assert_eq!(error.kind(), ErrorKind::DiskFull),
        }
    }
    // What is smaller still fits; what is there is read, and reclaimed.
    let small = put(&log, b"small", b"x");
    assert_eq!(get(&log, small, b"small"), b"x");
    assert_eq!(get(&log, first[0], b"filler"), [1; 1 << 20]);
    assert_eq!(log.stats().segments, before.segments);
    first.iter().for_each(|location| log.sub_live(*location));
    let empty = log.empty_segments();
    make_base(&log, &empty);
    log.free(&empty);
    wait_for_free(&log);
    assert!(log.allocate(1, 8 << 20).is_ok(), "a freed segment needs no new space");
    faults.heal();
}

#[test]
fn a_failed_sync_is_for_good_and_begins_where_the_last_one_ended() {
    let dir = tempfile::tempdir().unwrap();
    let faults = FaultDisk::new(Arc::new(OsDisk::new(dir.path())));
    let disk: Arc<dyn Disk> = faults.clone();
    let log = open(&disk, &[]);
    put(&log, b"a", b"1");
    make_base(&log, &[]);
    put(&log, b"b", b"2");
    let mark = log.begin_base(&[]);
    log.publish_base(&mark).unwrap();
    faults.inject(Fault::new(&[Operation::Sync], libc::EIO));
    assert_eq!(log.sync_base(&mark, &|_| ()).unwrap_err().kind(), ErrorKind::Io);
    assert_eq!(log.segment(0).unwrap().synced.load(Ordering::Relaxed), 8192);
    assert_eq!(log.sync_base(&mark, &|_| ()).unwrap_err().kind(), ErrorKind::ReadOnly);
}

#[test]
fn a_base_survives_every_power_cut_also_after_a_mark_that_was_not_synced() {
    let dir = tempfile::tempdir().unwrap();
    let crash = CrashDisk::new(dir.path().join("live")).unwrap();
    let disk: Arc<dyn Disk> = crash.clone();
    let log = open(&disk, &[]);
    let mut stored = Vec::new();
    let mut add = |log: &ValueLog, random: &mut SeededRandom| {
        let value = vec![random.next() as u8; random.below(3000) as usize];
        stored.push((put(log, b"key", &value), value));
        stored.len()
    };
    let mut random = SeededRandom(4);
    let mut marks = Vec::new();
    for round in 0..6 {
        let mut count = 0;
        for _ in 0..20 {
            count = add(&log, &mut random);
        }
        let mark = log.begin_base(&[]);
        log.publish_base(&mark).unwrap();
        if round % 2 == 1 {
            log.sync_base(&mark, &|_| ()).unwrap();
            marks.push((crash.crash_points(), ValueLog::bases(&mark), count));
        }
    }
    for point in 0..=crash.crash_points() {
        let done = marks.iter().rev().find(|(synced, ..)| *synced <= point);
        let Some((_, bases, count)) = done else { continue };
        for seed in 0..6 {
            let target = dir.path().join(format!("cut{point}-{seed}"));
            crash.materialise(Some(point), &target, &PowerCut::random(seed)).unwrap();
            let image: Arc<dyn Disk> = Arc::new(OsDisk::new(&target));
            let log = open(&image, bases);
            for (location, value) in &stored[..*count] {
                log.add_live(*location).unwrap();
                assert!(get(&log, *location, b"key") == *value, "{point} {seed}");
            }
            drop(log);
            std::fs::remove_dir_all(target).unwrap();
        }
    }
}

#[test]
fn damage_in_a_cold_record_is_an_error_that_names_the_place() {
    let bench = Bench::new();
    let log = open(&bench.disk, &[]);
    let location = put(&log, b"key", &[3; 2000]);
    let bases = make_base(&log, &[]);
    drop(log);
    let mut file = std::fs::read(bench.path(0)).unwrap();
    file[location.offset() as usize + 1000] ^= 1;
    std::fs::write(bench.path(0), file).unwrap();
    let log = open(&bench.disk, &bases);
    let guard = epoch::pin();
    let error = log.read_full_verify(location, b"key", &guard).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt);
    assert!(error.message().contains("0.t2 at offset 4096"), "{error}");
}

#[test]
fn a_cold_record_is_read_from_the_disk_and_verified() {
    let bench = Bench::new();
    let (mut stored, bases);
    {
        let log = open(&bench.disk, &[]);
        stored = Vec::new();
        for size in [10, 5000, 100_000] {
            stored.push((put(&log, b"key", &vec![4; size]), size));
        }
        bases = make_base(&log, &[]);
    }
    let evict = || {
        let file = std::fs::File::open(bench.path(0)).unwrap();
        file.sync_all().unwrap();
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    };
    evict();
    let log = open(&bench.disk, &bases);
    let guard = epoch::pin();
    if log.is_at_hand(stored[2].0, &guard) {
        println!("this file system does not evict: the test shows nothing");
        return;
    }
    let mut out = Vec::new();
    for (location, size) in &stored {
        log.read(*location, b"key", Access::Point, &mut out, &guard).unwrap();
        assert_eq!(out, vec![4; *size]);
        assert!(log.is_at_hand(*location, &guard));
    }
    drop(log);
    let mut file = std::fs::read(bench.path(0)).unwrap();
    file[stored[2].0.offset() as usize + 50_000] ^= 1;
    std::fs::write(bench.path(0), file).unwrap();
    evict();
    let log = open(&bench.disk, &bases);
    let error = log.read(stored[2].0, b"key", Access::Point, &mut out, &guard).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt);
    assert!(error.message().contains("checksum"), "{error}");
}

#[test]
fn after_an_eviction_only_what_is_read_often_comes_to_memory_and_damage_is_found() {
    // Beside the test's program: temporary directories may be in memory, where nothing is evicted.
    let dir = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
    let log = open(&(Arc::new(OsDisk::new(dir.path())) as Arc<dyn Disk>), &[]);
    let value = vec![4; 65_536];
    let store = |_| log.store_once(b"key", Value::lasting(&value)).unwrap().count();
    let records: Vec<_> = (0..32).map(store).map(|at| Location(at.location)).collect();
    let file = &log.segment(0).unwrap().file;
    let evict = || {
        file.sync().unwrap();
        rustix::fs::fadvise(file.as_fd(), 0, None, rustix::fs::Advice::DontNeed).unwrap();
    };
    let read = |at| {
        let mut out = Vec::new();
        let read = log.read(at, b"key", Access::Point, &mut out, &epoch::pin());
        read.map(|_| assert!(out == value))
    };
    let stays = |at: &&Location| read(**at).map(|()| !log.is_cold_base(**at)).unwrap();
    crate::io::allow_open_files();
    evict();
    assert_eq!(records.iter().filter(stays).count(), 32);
    evict();
    assert!(records.iter().filter(stays).count() <= 4);
    assert!([records[9]; 64].iter().any(|at| stays(&at)));
    file.write_at(records[20].offset() + 30_000, &[5]).unwrap();
    evict();
    for _ in 0..64 {
        assert_eq!(read(records[20]).unwrap_err().kind(), ErrorKind::Corrupt);
    }
}

/// After a restart of the machine nothing is in memory, and a log that is replayed fills what is left of
/// segments that have a base: no store may wait for what was there, and the base is as it was.
#[test]
fn writers_of_a_cold_segment_need_not_read_what_it_held() {
    let bench = Bench::new();
    let (stored, bases);
    {
        let log = open(&bench.disk, &[]);
        stored = put(&log, b"base", &[3; 5000]);
        bases = make_base(&log, &[]);
        put(&log, b"key", &[4; 100_000]);
    }
    let log = open(&bench.disk, &bases);
    log.all_cold.store(true, Ordering::Relaxed);
    let location = put(&log, b"key", &[5; 10]);
    assert_eq!(location.offset(), u64::from(bases[0].base_bytes));
    assert_eq!(get(&log, location, b"key"), [5; 10]);
    assert_eq!(get(&log, stored, b"base"), [3; 5000]);
    let content = std::fs::read(bench.path(0)).unwrap();
    let old = content[location.offset() as usize..].iter().filter(|byte| **byte == 4).count();
    let file = bench.disk.open(&path_of(0)).unwrap();
    let forgets = rustix::fs::FallocateFlags::ZERO_RANGE;
    if rustix::fs::fallocate(file.as_fd(), forgets, 1 << 20, 4096).is_err() {
        println!("this file system does not forget: the test shows nothing");
        return;
    }
    assert_eq!(old, 0, "old bytes are still there");
}

#[test]
fn large_values_blank_their_piece_only_after_a_sync_that_was_crowded() {
    let bench = Bench::new();
    let log = open(&bench.disk, &[]);
    let value = vec![4; 65_536];
    let store =
        || Location(log.store_once(b"key", Value::lasting(&value)).unwrap().count().location);
    store();
    let file = bench.disk.open(&path_of(0)).unwrap();
    let blanks_after = |records| {
        log.unsynced.sync(&|| Ok(())).unwrap();
        let last = (1..records).fold(store(), |_, _| store());
        log.unsynced.sync(&|| Ok(())).unwrap();
        // The last byte of the piece in which the next record ends.
        let at = (last.offset() + 2 * last.allocated()).next_multiple_of(65_536) - 1;
        let mut byte = [0xff];
        file.write_at(at, &byte).unwrap();
        store();
        file.read_at(at, &mut byte).unwrap();
        byte == [0]
    };
    assert_eq!([1, 2, 3, 2].map(blanks_after), [false, false, true, false]);
}

#[test]
fn small_values_that_are_written_once_blank_only_the_pages_that_they_reach() {
    let bench = Bench::new();
    let log = open(&bench.disk, &[]);
    let mut records = vec![(put(&log, b"key", &[3; 5000]), vec![3; 5000])];
    let bases = make_base(&log, &[]);
    put(&log, b"key", &vec![0xff; 1 << 20]);
    drop(log);
    let log = open(&bench.disk, &bases);
    log.all_cold.store(true, Ordering::Relaxed);
    let file = bench.disk.open(&path_of(0)).unwrap();
    for number in 0..100 {
        let value = vec![number; 600 + 61 * usize::from(number)];
        let stored = log.store_once(b"key", Value::lasting(&value)).unwrap();
        let location = Location(stored.count().location);
        records.push((location, value));
        let end = location.offset() + location.allocated();
        let mut behind = vec![1; (end.next_multiple_of(4096) - end) as usize + 1];
        file.read_at(end, &mut behind).unwrap();
        assert_eq!(behind.pop(), Some(0xff), "the next page was forgotten");
        assert!(behind.iter().all(|byte| *byte == 0), "the page was read");
    }
    for (location, value) in records {
        assert_eq!(get(&log, location, b"key"), value);
    }
}

#[test]
fn c09_any_operation_may_fail_and_another_open_finds_all() {
    let dir = tempfile::tempdir().unwrap();
    let faults = FaultDisk::new(Arc::new(OsDisk::new(dir.path())));
    let disk: Arc<dyn Disk> = faults.clone();
    let options = Options::for_tests();
    let log = open(&disk, &[]);
    let mut stored = vec![put(&log, b"key", &[0; 100])];
    let mut bases = make_base(&log, &[]);
    drop(log);
    for n in 0..40 {
        let errno = if n % 2 == 0 { libc::EIO } else { libc::ENOSPC };
        faults.inject(Fault::new(Operation::ALL, errno).at(n / 2).short_writes());
        if let Ok(log) = ValueLog::open(Arc::clone(&disk), &options, &bases)
            && let Ok(allocation) = log.allocate(3, 100)
        {
            let new = log.write(allocation, b"key", Value::lasting(&[stored.len() as u8; 100]));
            let mark = log.begin_base(&[]);
            log.publish_base(&mark).unwrap();
            if log.sync_base(&mark, &|_| ()).is_ok() {
                bases = ValueLog::bases(&mark);
                stored.push(new);
            }
        }
        faults.heal();
        let log = open(&disk, &bases);
        for (i, location) in stored.iter().enumerate() {
            assert_eq!(get(&log, *location, b"key"), [i as u8; 100]);
        }
    }
    assert!(faults.failed() > 10 && stored.len() > 10);
}
