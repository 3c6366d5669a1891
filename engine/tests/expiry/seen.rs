//! One key at a time: every way of asking, and every way of coming back that must not work.

use std::time::Duration;

use vmemkv_engine::io::testing::PowerCut;
use vmemkv_engine::{
    ChangeKind, Clock, Condition, ConditionalWrite, Continue, DefragmentOptions, Engine, ErrorKind,
    KeyRange, RequestId, Revision, ScanOptions, TryGet,
};

use super::{START, options, put_for};
use crate::support::{Bench, fast_dir, put, put_durable, verify, watchdog};

type Asks = fn(&Engine, &[u8]) -> bool;

fn one(key: &[u8], keys_only: bool, reverse: bool) -> ScanOptions {
    let range = KeyRange::new(key, [key, b"\0"].concat());
    ScanOptions { range, keys_only, reverse, ..ScanOptions::default() }
}

/// Whether the key is there, by each thing that says so. None of them writes a value.
const WAYS: [(&str, Asks); 12] = [
    ("get", |engine, key| engine.get(key).unwrap().is_some()),
    ("get_with", |engine, key| engine.get_with(key, |_| ()).unwrap().is_some()),
    ("get_each", |engine, key| {
        let mut is_there = false;
        engine.get_each(&[key], |_, value| is_there = value.unwrap().is_some());
        is_there
    }),
    ("try_get", |engine, key| match engine.try_get(key).unwrap() {
        TryGet::Ready(value) => value.is_some(),
        _ => engine.get(key).unwrap().is_some(),
    }),
    ("scan", |engine, key| !engine.scan(&one(key, false, false)).unwrap().entries.is_empty()),
    ("keys", |engine, key| !engine.scan(&one(key, true, true)).unwrap().entries.is_empty()),
    ("scan_with", |engine, key| {
        let mut shown = 0;
        engine.scan_with(&one(key, false, true), &mut |_, _| shown += 1).unwrap();
        shown > 0
    }),
    ("keys_with", |engine, key| {
        let mut shown = 0;
        engine.scan_with(&one(key, true, false), &mut |_, _| shown += 1).unwrap();
        shown > 0
    }),
    ("checksum", |engine, key| {
        engine.checksum(&one(key, false, false).range, &|| false).unwrap().count > 0
    }),
    ("condition", |engine, key| {
        let other = Condition::IfValueEquals(b"another".to_vec());
        let written = engine.put(key, b"", &other).unwrap();
        engine.wait_durable(written.lsn).unwrap();
        written.existed
    }),
    ("batch", |engine, key| {
        let condition = Condition::IfValueEquals(b"another".to_vec());
        let write = ConditionalWrite { key, value: None, ttl_ms: None, condition };
        let written = engine.write_batch_if(&[write], None).unwrap();
        engine.wait_durable(written.lsn).unwrap();
        written.refused.unwrap().current.is_some()
    }),
    ("delete", |engine, key| {
        let other = Condition::IfValueEquals(b"another".to_vec());
        let written = engine.delete(key, &other).unwrap();
        engine.wait_durable(written.lsn).unwrap();
        written.existed
    }),
];

/// Each way sees the key up to its time and not from it on; then the clock goes back, and the power is cut.
#[test]
fn what_was_seen_to_be_gone_stays_gone() {
    for value in [&b"short"[..], &[7; 100], &[7; 3000]] {
        let clock = Clock::by_hand(START);
        let bench = Bench::new(options(&clock));
        for (name, _) in WAYS {
            put_for(&bench.engine, name.as_bytes(), value, 1000);
        }
        // In the immutable part of the value log, too.
        if value.len() == 100 {
            bench.engine.checkpoint().unwrap();
        }
        clock.set(START + 999);
        for (name, is_there) in WAYS {
            assert!(is_there(&bench.engine, name.as_bytes()), "{name} at the last moment");
        }
        clock.set(START + 1000);
        for (name, is_there) in WAYS {
            assert!(!is_there(&bench.engine, name.as_bytes()), "{name} when its time has come");
        }
        assert_eq!(bench.engine.stats().counters.expired, WAYS.len() as u64);
        clock.set(START);
        let after = bench.after(&PowerCut::strict(), "a power cut");
        for (name, is_there) in WAYS {
            assert!(!is_there(&bench.engine, name.as_bytes()), "{name} after the clock went back");
            assert!(!is_there(&after, name.as_bytes()), "{name} after the power cut");
        }
    }
}

#[test]
fn ff10_a_value_keeps_its_time_over_a_restart() {
    let clock = Clock::by_hand(START);
    let bench = Bench::new(options(&clock));
    put_for(&bench.engine, b"log", &[1; 50], 1000);
    put_for(&bench.engine, b"once", &[1; 5000], 1000);
    bench.engine.checkpoint().unwrap();
    put_for(&bench.engine, b"log 2", b"1", 1000);
    put_for(&bench.engine, b"once 2", &[1; 5000], 1000);
    put_durable(&bench.engine, b"stays", b"1");
    let after = bench.after(&PowerCut::strict(), "a power cut");
    let found = || after.scan(&ScanOptions::default()).unwrap().entries.len();
    clock.set(START + 999);
    assert_eq!(found(), 5);
    clock.set(START + 1000);
    assert_eq!(found(), 1);
}

#[test]
fn writes_give_take_and_keep_an_expiry() {
    let clock = Clock::by_hand(START);
    let bench = Bench::new(options(&clock));
    let engine = &bench.engine;
    let number = |n: i64| n.to_le_bytes();
    put_for(engine, b"refreshed", &[1; 40], 1000);
    put_for(engine, b"freed", &[1; 40], 1000);
    put_for(engine, b"counted", &number(5), 1000);
    engine.put(b"bounded", &[1; 40], &Condition::None).unwrap();
    clock.set(START + 500);
    put_for(engine, b"refreshed", &[2; 40], 1000);
    engine.put(b"freed", &[2; 40], &Condition::None).unwrap();
    assert_eq!(engine.increment(b"counted", 2, 0, None).unwrap().value, Ok(7));
    put_for(engine, b"bounded", &[2; 40], 500);
    clock.set(START + 1000);
    assert_eq!(engine.get(b"refreshed").unwrap(), Some(vec![2; 40]));
    assert_eq!(engine.get(b"freed").unwrap(), Some(vec![2; 40]));
    assert_eq!(engine.get(b"bounded").unwrap(), None);
    // A new one begins, and stays.
    assert_eq!(engine.increment(b"counted", 2, 10, None).unwrap().value, Ok(12));
    clock.set(START + 1500);
    assert_eq!(engine.get(b"refreshed").unwrap(), None);
    clock.set(u64::MAX);
    assert_eq!(engine.get(b"freed").unwrap(), Some(vec![2; 40]));
    assert_eq!(engine.get(b"counted").unwrap(), Some(number(12).to_vec()));
    let condition = Condition::IfAbsent;
    clock.set(START);
    put_for(engine, b"lock", b"me", 10);
    clock.set(START + 10);
    assert!(engine.put_expiring(b"lock", b"you", 10, &condition, None).unwrap().applied);
    assert!(!engine.put_expiring(b"lock", b"me", 10, &condition, None).unwrap().applied);
    verify(engine, "at the end");
    assert_eq!(engine.recount_live(), Vec::<String>::new());
}

#[test]
fn times_that_cannot_be_are_refused_by_name() {
    let clock = Clock::by_hand(START);
    let bench = Bench::new(options(&clock));
    let put = |ttl_ms| bench.engine.put_expiring(b"k", b"v", ttl_ms, &Condition::None, None);
    for ttl_ms in [0, u64::MAX, u64::MAX - START + 1] {
        let error = put(ttl_ms).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidArgument);
        assert!(error.message().starts_with("ttl_ms: "), "{error}");
    }
    assert_eq!(bench.engine.get(b"k").unwrap(), None);
    put(u64::MAX - START).unwrap();
    assert!(bench.engine.get(b"k").unwrap().is_some());
}

/// The feed has the time with the value, and a delete once somebody has met the key.
#[test]
fn an_expiry_that_was_met_is_a_delete_in_the_feed() {
    let clock = Clock::by_hand(START);
    let bench = Bench::new(options(&clock));
    let changes = |after| {
        let changes = bench.engine.changes_since(&KeyRange::all(), Revision(after), 0).unwrap();
        let kind = |change: vmemkv_engine::Change| (change.kind, change.expiry_ms);
        changes.records.into_iter().map(kind).collect::<Vec<_>>()
    };
    put_for(&bench.engine, b"k", b"v", 10);
    bench.engine.get(b"k").unwrap();
    assert_eq!(changes(0), [(ChangeKind::Put(b"v".to_vec()), START + 10)]);
    clock.set(START + 10);
    assert_eq!(changes(1), []);
    bench.engine.get(b"k").unwrap();
    assert_eq!(changes(1), [(ChangeKind::Delete, 0)]);
}

/// The index alone says that a key without expiry is there: its record may be damaged.
#[test]
fn for_a_key_without_expiry_no_record_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    let clock = Clock::by_hand(START);
    let engine = Engine::open(&path, options(&clock)).unwrap();
    engine.put(b"lasting", &[7; 100], &Condition::None).unwrap();
    put_for(&engine, b"expiring", &[7; 100], 1000);
    engine.close().unwrap();
    let file = std::fs::File::options().write(true).open(path.join("t2/0.t2")).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, &[0xff; 4096], 4096).unwrap();
    let engine = Engine::open(&path, options(&clock)).unwrap();
    assert_eq!(engine.get(b"lasting").unwrap_err().kind(), ErrorKind::Corrupt);
    let range = KeyRange::new(*b"l", Vec::new());
    let keys = ScanOptions { range, keys_only: true, ..ScanOptions::default() };
    assert_eq!(engine.scan(&keys).unwrap().entries.len(), 1);
    assert!(engine.put(b"lasting", &[8; 100], &Condition::IfPresent).unwrap().applied);
    assert!(engine.delete(b"lasting", &Condition::None).unwrap().existed);
    // Nor does a damaged one keep its key from being deleted.
    assert!(engine.delete(b"expiring", &Condition::None).unwrap().existed);
}

/// Defragment deletes what has expired where it would have copied it.
#[test]
fn defragment_drops_what_has_expired() {
    let clock = Clock::by_hand(START);
    let bench = Bench::new(options(&clock));
    let engine = &bench.engine;
    for number in 0..20_000u32 {
        let key = format!("{number:06}").into_bytes();
        if number % 4 == 0 {
            engine.put(&key, &[1; 500], &Condition::None).unwrap();
        } else {
            put_for(engine, &key, &[2; 500], 1000);
        }
    }
    engine.checkpoint().unwrap();
    let all = DefragmentOptions { min_dead_ratio: 0.3, max_bytes: 0 };
    let defragment = || engine.defragment(&all, &|_| Continue::Yes).unwrap();
    assert_eq!(defragment().segments, 0);
    let live = engine.stats().value_log.live_bytes;
    clock.set(START + 2000);
    // Known without a look at any record.
    assert!(engine.stats().value_log.live_bytes < live / 2);
    let report = defragment();
    assert!(report.segments > 0 && report.records_moved <= 5000, "{report:?}");
    assert!(engine.stats().counters.expired > 5000);
    engine.checkpoint().unwrap();
    verify(engine, "after defragment");
    assert_eq!(engine.recount_live(), Vec::<String>::new());
    assert_eq!(crate::support::contents(engine).len(), 5000);
}

/// The value that was met is too long to be kept with the answer, so it is read again.
#[test]
fn a_batch_that_was_refused_is_asked_for_when_its_key_has_expired() {
    let (clock, dir) = (Clock::by_hand(START), fast_dir());
    let engine = Engine::open(dir.path(), options(&clock)).unwrap();
    put_for(&engine, b"k", &[7; 5000], 10);
    let condition = Condition::IfAbsent;
    let batch = [ConditionalWrite { key: b"k", value: Some(b"v"), ttl_ms: None, condition }];
    let id = RequestId { session: 1, serial: 1, ack_below: 1 };
    assert!(engine.write_batch_if(&batch, Some(&id)).unwrap().refused.is_some());
    clock.set(START + 10);
    let again = watchdog("the batch", 30, || engine.batch_if_before(&batch, &id));
    assert!(again.unwrap().unwrap().refused.is_some());
}

#[test]
fn a_scan_has_a_key_that_is_renewed_while_its_old_value_is_read() {
    let (clock, dir) = (Clock::by_hand(START), fast_dir());
    let engine = Engine::open(dir.path(), options(&clock)).unwrap();
    // So that a scan spends its time between the index and the clock.
    let large = vec![7; 4 << 20];
    put(&engine, b"k", b"renewed");
    std::thread::scope(|scope| {
        let renewer = scope.spawn(|| {
            for _ in 0..20 {
                put_for(&engine, b"k", &large, 10);
                std::thread::sleep(Duration::from_millis(50));
                put(&engine, b"k", b"renewed");
                clock.set(clock.now_ms() + 10);
            }
        });
        while !renewer.is_finished() {
            assert_eq!(engine.scan(&ScanOptions::default()).unwrap().entries.len(), 1);
        }
    });
}
