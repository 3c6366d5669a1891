//! Defragment finds what is live by reading segments: stale bytes in their gaps may look like records,
//! and may hide live ones. Which segments it takes, and how much of them it reads.

use std::cell::Cell;
use std::os::unix::fs::FileExt as _;

use vmemkv_engine::io::testing::PowerCut;
use vmemkv_engine::{Continue, DefragmentOptions, DefragmentReport, DefragmentStep, Options};

use crate::support::{Bench, contents, delete, difference, put, small, verify, watchdog};

const ANY: DefragmentOptions = DefragmentOptions { min_dead_ratio: 0.001, max_bytes: 0 };
/// Where records begin in a segment, and the length of a record's header.
const FIRST: usize = 4096;
const HEADER: usize = 32;

fn key(number: usize) -> Vec<u8> {
    format!("k{number:04}").into_bytes()
}

/// Several segments of 100 KB values, a third of them dead; in the first one a gap behind its first
/// record, up to the next page.
fn with_gap() -> Bench {
    let bench = Bench::new(Options {
        wal_segment_bytes: 1 << 20,
        checkpoint_wal_bytes: 64 << 20,
        ..small()
    });
    let engine = &bench.engine;
    put(engine, b"first", &[1; 1000]);
    engine.checkpoint().unwrap();
    for number in 0..300 {
        put(engine, &key(number), &vec![number as u8; 100_000]);
    }
    for number in (0..300).filter(|number| number % 3 == 2) {
        delete(engine, &key(number));
    }
    engine.wait_durable(engine.stats().wal.appended_lsn).unwrap();
    engine.checkpoint().unwrap();
    bench
}

/// A whole record, checksum and all, that says it has been allocated with so many bytes.
fn record(key: &[u8], value: &[u8], allocated: u32) -> Vec<u8> {
    let mut bytes = vec![0; HEADER];
    bytes[8..12].copy_from_slice(&(value.len() as u32).to_le_bytes());
    bytes[12..16].copy_from_slice(&allocated.to_le_bytes());
    bytes[16..18].copy_from_slice(&(key.len() as u16).to_le_bytes());
    bytes.extend_from_slice(key);
    bytes.extend_from_slice(value);
    let crc = crc32fast::hash(&bytes[8..]);
    bytes[..4].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Writes into the gap, as if it had been there since the segment was used before.
fn fill_gap(bench: &Bench, stale: &[u8]) {
    let offset = (FIRST + HEADER + b"first".len() + 1000).next_multiple_of(16);
    assert!(offset + stale.len() <= 2 * FIRST);
    let path = bench.crash_root().join("t2/0.t2");
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut there = vec![0; HEADER];
    file.read_exact_at(&mut there, (FIRST) as u64).unwrap();
    assert_eq!(u16::from_le_bytes([there[16], there[17]]), 5, "the first record");
    file.write_all_at(stale, offset as u64).unwrap();
}

/// Empties everything; the answer, and how often the index was walked for it.
fn empty(bench: &Bench, at: &str) -> (DefragmentReport, usize) {
    let expected = contents(&bench.engine);
    let walks = Cell::new(0);
    let report = bench.engine.defragment(&ANY, &|progress| {
        let is_walk = progress.step == DefragmentStep::Walk && progress.step_bytes > 0;
        walks.set(walks.get() + usize::from(is_walk));
        Continue::Yes
    });
    let report = report.unwrap();
    assert_eq!(report.problems, Vec::<String>::new(), "{at}");
    assert_eq!(report.records_skipped, 0, "{at}: {report:?}");
    let found = contents(&bench.engine);
    assert!(found == expected, "{at}: {}", difference(&found, &expected));
    assert_eq!(bench.engine.recount_live(), Vec::<String>::new(), "{at}");
    bench.engine.checkpoint().unwrap();
    verify(&bench.engine, at);
    bench.survives(at);
    (report, walks.get())
}

/// What stale bytes look like, whether segments are emptied without a walk over the index, and that
/// each segment that is not open is emptied.
#[test]
fn stale_records_are_not_taken_and_hide_nothing_for_good() {
    watchdog("survey", 120, || {
        let mut emptied = Vec::new();
        let len = |key: &[u8], value: &[u8]| (HEADER + key.len() + value.len()) as u32;
        let whole =
            |key: &[u8], value: &[u8]| record(key, value, len(key, value).next_multiple_of(16));
        let cases: [(&str, Vec<u8>, bool); 5] = [
            ("an empty gap", vec![], false),
            ("bytes that mean nothing", vec![0xff; 1000], false),
            // The newest of its key lies elsewhere.
            ("an old record of a live key", whole(&key(1), &[7; 500]), false),
            ("a record of a key that is gone", whole(b"gone", &[7; 500]), false),
            // It was changed in place, from a long value to a short one: its checksum covers no more.
            ("a record that hides others", record(b"gone", &[7; 10], 250_000), true),
        ];
        for (name, stale, hides) in cases {
            let bench = with_gap();
            fill_gap(&bench, &stale);
            let (report, walks) = empty(&bench, name);
            assert_eq!(walks > 0, hides, "{name}: {walks} walks");
            emptied.push((name, report.segments));
        }
        let most = emptied.iter().map(|(_, segments)| *segments).max();
        assert!(emptied.iter().all(|(_, segments)| Some(*segments) == most), "{emptied:?}");
        assert!(most >= Some(3), "{emptied:?}");
    });
}

#[test]
fn large_records_that_have_died_are_not_read_unless_that_was_before_the_open() {
    let bench = with_gap();
    let reopened = bench.after(&PowerCut::strict(), "before");
    let (report, walks) = empty(&bench, "dead records");
    assert_eq!(walks, 0);
    assert!(report.segments >= 3 && report.bytes_read < report.bytes_moved + 20_000, "{report:?}");
    let anew = reopened.defragment(&ANY, &|_| Continue::Yes).unwrap();
    assert!(anew.bytes_read >= anew.bytes_moved + anew.bytes_freed, "{anew:?}");
}

#[test]
fn what_died_in_a_segment_hides_nothing_when_it_is_used_again() {
    let bench = with_gap();
    for round in 0..3 {
        assert_eq!(empty(&bench, "used again").1, 0, "round {round}");
        for number in (0..300).filter(|number| number % 3 == round) {
            put(&bench.engine, &key(number), &vec![round as u8; 90_000]);
        }
        bench.engine.checkpoint().unwrap();
    }
}

#[test]
fn large_records_that_a_replay_has_written_are_not_taken_for_dead() {
    let options = Options { wal_segment_bytes: 1 << 20, checkpoint_wal_bytes: 64 << 20, ..small() };
    let bench = Bench::new(Options { write_once_bytes: usize::MAX, ..options });
    for number in (0..200).chain(0..10) {
        put(&bench.engine, &key(number), &vec![number as u8; 100_000]);
    }
    bench.engine.wait_durable(delete(&bench.engine, &key(20))).unwrap();
    let reopened = bench.after(&PowerCut::strict(), "replayed");
    reopened.checkpoint().unwrap();
    let report = reopened.defragment(&ANY, &|progress| {
        assert!(progress.step != DefragmentStep::Walk || progress.step_bytes == 0);
        Continue::Yes
    });
    assert!(report.unwrap().records_moved > 0);
}

#[test]
fn an_old_segment_is_emptied_before_a_young_one_with_more_dead_bytes() {
    /// Records of a segment.
    const RECORDS: usize = 84;
    let bench = Bench::new(Options { checkpoint_wal_bytes: 64 << 20, ..small() });
    let engine = &bench.engine;
    for number in 0..=6 * RECORDS {
        put(engine, &key(number), &vec![number as u8; 99_900]);
    }
    for number in (0..30).chain(5 * RECORDS..5 * RECORDS + 40) {
        delete(engine, &key(number));
    }
    engine.checkpoint().unwrap();
    let moved = [(); 2].map(|()| {
        let one = DefragmentOptions { max_bytes: 1, ..ANY };
        engine.defragment(&one, &|_| Continue::Yes).unwrap().records_moved as usize
    });
    assert_eq!(moved, [RECORDS - 30, RECORDS - 40]);
}
