//! Records that go past the page cache: nobody sees what their file had before.

use std::sync::Arc;

use super::placement::PAGE;
use super::record::{HEADER, encode_header};
use super::value_log_test::{get, make_base};
use super::{Access, Fetch, Location, ValueLog, check_record};
use crate::io::testing::{Fault, FaultDisk, Operation, SeededRandom};
use crate::io::{Disk, OsDisk};
use crate::options::{Clock, DirectWrites, Options};
use crate::sync::epoch;
use crate::types::{Value, ValueAt};

const KEY: &[u8] = b"key";

/// Not in the system's folder for such files, which may be in memory and have no direct writes.
fn disk() -> (tempfile::TempDir, Arc<dyn Disk>) {
    let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
    let disk = Arc::new(OsDisk::new(dir.path()));
    (dir, disk)
}

fn open(disk: Arc<dyn Disk>, direct_writes: DirectWrites) -> ValueLog {
    ValueLog::open(disk, &Options { direct_writes, ..Options::for_tests() }, &[]).unwrap()
}

/// Says its length all over.
fn value(len: usize) -> Vec<u8> {
    (0..len).map(|at| ((len + at) % 251) as u8).collect()
}

fn refer(log: &ValueLog, len: usize) -> ValueAt {
    log.store_once(KEY, Value::lasting(&value(len))).unwrap().count()
}

fn store(log: &ValueLog, len: usize) -> Location {
    Location(refer(log, len).location)
}

/// Also brings what the file has there into the page cache.
fn is_in_file(log: &ValueLog, at: Location) -> bool {
    let (segment, within) = log.locate(at).unwrap();
    let mut bytes = vec![0; at.allocated() as usize];
    segment.file.read_at(within, &mut bytes).unwrap();
    check_record(&bytes).is_ok()
}

fn can_write_direct(log: &ValueLog) -> bool {
    log.segment(0).unwrap().file.can_write_direct()
}

#[test]
fn large_records_stay_out_of_a_memory_that_is_too_small_unless_a_watcher_reads_them() {
    let (_dir, disk) = disk();
    let log = open(disk, DirectWrites::Auto);
    let stays_out = |len| {
        // A stretch can begin behind it.
        make_base(&log, &[]);
        let at = store(&log, len);
        let was_buffered = !is_in_file(&log, at);
        log.unsynced.sync(&|| Ok(())).unwrap();
        was_buffered && !log.is_in_memory(at)
    };
    assert!(!stays_out(20_000));
    log.set_exceeds_memory(true);
    assert!(!stays_out(2000));
    assert_eq!(stays_out(20_000), can_write_direct(&log));
    for _ in 0..100 {
        assert!(log.value_of_reference(KEY, refer(&log, 20_000)).unwrap().is_some());
    }
    assert!(!stays_out(20_000));
}

#[test]
fn a_stretch_begins_beside_a_writer_of_the_last_one_but_not_beside_one_of_the_cache() {
    for was_direct in [false, true] {
        let (_dir, disk) = disk();
        let log = open(disk, DirectWrites::Auto);
        log.set_exceeds_memory(was_direct);
        let _under_way = log.store_once(KEY, Value::lasting(&value(20_000))).unwrap();
        make_base(&log, &[]);
        log.set_exceeds_memory(true);
        assert_eq!(!is_in_file(&log, store(&log, 20_000)), was_direct && can_write_direct(&log));
    }
}

#[test]
fn a_group_is_one_write() {
    let (_dir, disk) = disk();
    let faults = FaultDisk::new(disk);
    let log = open(faults.clone(), DirectWrites::Always);
    store(&log, 1000);
    for len in [65_536, 1300] {
        let before = faults.count(Operation::Write);
        let group: Vec<_> = (0..16).map(|_| store(&log, len)).collect();
        log.unsynced.sync(&|| Ok(())).unwrap();
        assert_eq!(faults.count(Operation::Write) - before, 1);
        assert!(group.iter().all(|at| is_in_file(&log, *at)));
    }
}

#[test]
fn each_kind_of_reader_brings_a_record_to_its_file() {
    let (_dir, disk) = disk();
    let (log, guard) = (open(disk, DirectWrites::Always), epoch::pin());
    let readers: [&dyn Fn(ValueAt) -> bool; 4] = [
        &|at| get(&log, Location(at.location), KEY) == value(20_000),
        &|at| log.read_full_verify(Location(at.location), KEY, &guard).is_ok(),
        &|at| log.has_reference(KEY, at).unwrap(),
        &|_| !make_base(&log, &[]).is_empty(),
    ];
    for (number, read) in readers.iter().enumerate() {
        let reference = refer(&log, 20_000);
        let at = Location(reference.location);
        assert!(!is_in_file(&log, at) && !log.is_at_hand(at, &guard), "reader {number}");
        assert!(read(reference) && is_in_file(&log, at), "reader {number}");
    }
}

#[test]
fn what_the_file_had_before_is_not_hot_though_its_page_was_seen() {
    let (_dir, disk) = disk();
    let log = open(disk, DirectWrites::Always);
    store(&log, 1000);
    let (at, old) = (store(&log, 1300), [0; 1300]);
    assert!(!is_in_file(&log, at));
    let (segment, within) = log.locate(at).unwrap();
    let header = encode_header(KEY, Value::lasting(&old), at.allocated());
    segment.file.write_at(within, &[&header, KEY, &old].concat()).unwrap();
    assert!(is_in_file(&log, at) && segment.residency.check(within, at.allocated(), || true));
    assert_eq!(log.view_hot(at, KEY, &mut Vec::new(), &epoch::pin()), None);
}

#[test]
fn a_batch_does_not_fetch_what_the_file_lacks() {
    let (_dir, disk) = disk();
    let log = open(disk, DirectWrites::Always);
    log.make_memory_short();
    for _ in 0..20 {
        let (at, mut fetch, mut out) = (store(&log, 65_536), Fetch::default(), Vec::new());
        log.expect(at, &mut fetch);
        let fetched = fetch.finish();
        let access = fetched.shown(at).map_or(Access::Fetched, Access::Read);
        log.read(at, KEY, access, &mut out, &epoch::pin()).unwrap();
        assert!(out == value(65_536));
    }
}

#[test]
fn a_page_of_the_base_is_not_written_again() {
    let (_dir, disk) = disk();
    let log = open(disk, DirectWrites::Always);
    let (segment, _) = log.locate(store(&log, 1000)).unwrap();
    make_base(&log, &[]);
    segment.file.write_at(2 * PAGE - 4, b"mark").unwrap();
    get(&log, store(&log, 1000), KEY);
    let mut found = [0; 4];
    segment.file.read_at(2 * PAGE - 4, &mut found).unwrap();
    assert_eq!(&found, b"mark");
}

#[test]
fn a_failed_write_loses_no_record_that_was_taken() {
    let (_dir, disk) = disk();
    let faults = FaultDisk::new(disk);
    let log = open(faults.clone(), DirectWrites::Always);
    let taken = store(&log, 5000);
    faults.inject(Fault::new(&[Operation::Write], libc::EIO).forever());
    for len in [3 << 20, 5000] {
        assert!(log.store_once(KEY, Value::lasting(&value(len))).is_err());
    }
    assert!(log.publish_base(&log.begin_base(&[])).is_err() && !log.is_among_base(taken));
    faults.heal();
    let later = store(&log, 6000);
    assert!(get(&log, taken, KEY) == value(5000) && get(&log, later, KEY) == value(6000));

    store(&log, 5000);
    faults.inject(Fault::new(&[Operation::Write], libc::EIO));
    assert!(log.unsynced.sync(&|| Ok(())).is_err() && log.sync_has_failed());
}

/// Readers pull pages into the cache while they are written past it, and the way to write changes all the time.
#[test]
fn writers_and_readers_of_both_ways_agree() {
    let (_dir, disk) = disk();
    let log = open(disk, DirectWrites::Auto);
    let work = |seed| {
        let (mut random, mut stored, mut buffered) = (SeededRandom(seed), Vec::new(), 0);
        for _ in 0..600 {
            let most = if random.below(200) == 0 { 5000 } else { 40 };
            // Whole KiB, so that a stretch can often begin.
            let len = ((16 + random.below(most) as usize) << 10) - HEADER - KEY.len();
            let at = store(&log, len);
            buffered += usize::from(!is_in_file(&log, at));
            stored.push((at, len));
            match random.below(50) {
                0 => log.set_exceeds_memory(random.below(3) > 0),
                1 | 2 => assert!(get(&log, at, KEY) == value(len), "seed {seed}"),
                3..8 => log.unsynced.sync(&|| Ok(())).unwrap(),
                _ => {}
            }
        }
        (stored, buffered)
    };
    log.set_exceeds_memory(true);
    let done = std::thread::scope(|scope| {
        [1, 2, 3].map(|seed| scope.spawn(move || work(seed))).map(|one| one.join().unwrap())
    });
    assert_eq!(done.iter().any(|(_, buffered)| *buffered > 0), can_write_direct(&log));
    for _cached_then_from_the_disk in 0..2 {
        for (at, len) in done.iter().flat_map(|(stored, _)| stored) {
            assert!(get(&log, *at, KEY) == value(*len), "{at:?}");
        }
        log.evict().unwrap();
    }
}

#[test]
fn a_record_that_has_left_memory_is_at_hand_for_a_second_at_most() {
    let ((_dir, disk), clock) = (disk(), Clock::by_hand(5000));
    let options = Options { clock: clock.clone(), ..Options::for_tests() };
    let log = ValueLog::open(disk, &options, &[]).unwrap();
    let (at, guard) = (store(&log, 16 << 10), epoch::pin());
    log.read_full_verify(at, KEY, &guard).unwrap();
    assert!(log.is_at_hand(at, &guard));
    log.evict().unwrap();
    assert!(log.is_at_hand(at, &guard), "the kernel was asked again");
    clock.set(6000);
    if log.is_in_memory(at) {
        return println!("this file system does not evict: the test shows nothing");
    }
    assert!(!log.is_at_hand(at, &guard));
}
