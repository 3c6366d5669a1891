//! F26 from the inside: writers that wait for room, in the log or in an append region, while a
//! freeze wants to pass all stripes.
//!
//! Rule: wait before locking. Else the freeze that makes the room waits for whoever waits for it. The
//! log stands still here because a record has its place in it and is not published.

use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use crate::api::{Condition, Operation};
use crate::core::Core;
use crate::io::testing::CrashDisk;
use crate::options::Options;
use crate::recovery;
use crate::types::{KeyRange, Lsn, RequestId, Value};
use crate::wal::{Body, Permit, Record};

/// Nothing waits here for a disk: whoever takes longer than this hangs.
const HANGS: Duration = Duration::from_secs(20);
const VALUE: [u8; 100] = [7; 100];
/// Logs that one operation, which nobody knows, is forgotten.
const ANY_RECORD: Record<'static> = Record {
    body: Body::ForgetOperation { operation: 1 },
    request: RequestId { session: 0, serial: 0, ack_below: 0 },
};

/// A write of the key `k`, by one of the ways that there are.
type Write = fn(&Core) -> Lsn;

const WRITES: [(&str, Write); 5] = [
    ("put", |core| core.put(b"k", &VALUE, &Condition::None).unwrap().lsn),
    ("delete", |core| core.delete(b"k", &Condition::None).unwrap().lsn),
    ("batch", |core| {
        let put = |key: &[u8]| Operation::Put { key: key.into(), value: VALUE.into() };
        core.write_batch(&[put(b"k"), put(b"new")], None).unwrap()
    }),
    ("range", |core| core.delete_range(&KeyRange::new("k", "l"), 10).unwrap().lsn),
    ("request", |core| {
        let id = RequestId { session: 1, serial: 1, ack_below: 1 };
        core.write(b"k", Some(Value::lasting(&VALUE)), &Condition::None, Some(&id)).unwrap().lsn
    }),
];

fn open(dir: &tempfile::TempDir) -> Core {
    recovery::open(CrashDisk::new(dir.path()).unwrap(), Options::for_tests()).unwrap()
}

fn put_durable(core: &Core, key: &[u8]) {
    let lsn = core.put(key, &VALUE, &Condition::None).unwrap().lsn;
    core.wal.wait(lsn).unwrap();
}

/// Polls until it is so.
fn until(what: &str, is_so: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_so() {
        assert!(started.elapsed() < HANGS, "{what}");
        std::thread::yield_now();
    }
}

/// Takes all the room that the ring has beside `used` bytes.
fn fill_ring(core: &Core, mut used: usize) -> Vec<Permit<'_>> {
    let ring_bytes = core.store.options.wal_ring_bytes;
    let mut permits = Vec::new();
    while used < ring_bytes {
        let permit = core.wal.acquire((ring_bytes - used).min(8 << 20)).unwrap();
        used += permit.len();
        permits.push(permit);
    }
    permits
}

/// The log stands still until its ring is full, and somebody waits for room: a checkpoint passes all
/// stripes twice, and shows the new base, while that is so.
#[test]
fn f26_b07_a_full_log_does_not_stop_a_freeze() {
    for (what, write) in WRITES {
        let dir = tempfile::tempdir().unwrap();
        let core = &open(&dir);
        put_durable(core, b"k");
        let base = || core.store.value_log.stats().base_bytes;
        let base_before = base();
        std::thread::scope(|scope| {
            // In here: after a failure they let go, so that the others end.
            let permit = core.wal.acquire(ANY_RECORD.encoded_len()).unwrap();
            let used = permit.len();
            let still = core.wal.reserve(permit);
            let permits = fill_ring(core, used);
            let writer = scope.spawn(move || write(core));
            until("the ring has room", || core.wal.stats().stalls > 0);
            let checkpoint = scope.spawn(|| core.checkpoint());
            until(&format!("a {what} waits for the log with a stripe in hand"), || {
                base() > base_before
            });
            assert!(!writer.is_finished() && !checkpoint.is_finished(), "{what}");
            drop(permits);
            still.publish(&ANY_RECORD);
            core.wal.wait(writer.join().unwrap()).unwrap();
            checkpoint.join().unwrap().unwrap();
        });
    }
}

/// The same for whoever waits for a merge, which waits for the log: the append region is full, and
/// the one before it is frozen.
#[test]
fn f26_a_full_append_region_does_not_stop_a_freeze() {
    for (what, write) in WRITES {
        let dir = tempfile::tempdir().unwrap();
        let core = &open(&dir);
        put_durable(core, b"k");
        std::thread::scope(|scope| {
            let permit = core.wal.acquire(ANY_RECORD.encoded_len()).unwrap();
            let still = core.wal.reserve(permit);
            let merge = scope.spawn(|| core.reorganize(None));
            let shard = core.store.shard_of(b"k").unwrap();
            until("no freeze", || shard.load().frozen.is_some());
            let has_room = || {
                let bundle = shard.load();
                bundle.active.len() < bundle.active.capacity()
            };
            for number in (0u32..).take_while(|_| has_room()) {
                core.put(&number.to_le_bytes(), b"v", &Condition::None).unwrap();
            }
            let writer = scope.spawn(move || write(core));
            // Ends when somebody waits for a merge.
            core.requests.rest(HANGS);
            let (done, ended) = channel();
            scope.spawn(move || {
                core.stripes.pass();
                done.send(()).unwrap();
            });
            let passed = ended.recv_timeout(HANGS);
            assert!(passed.is_ok(), "a {what} waits for a merge with a stripe in hand");
            assert!(!writer.is_finished() && !merge.is_finished(), "{what}");
            still.publish(&ANY_RECORD);
            core.wal.wait(writer.join().unwrap()).unwrap();
            merge.join().unwrap().unwrap();
        });
    }
}

/// The append region is full and several writers wait for room: one of them merges, and that takes long.
/// The others have room as soon as the region is frozen.
#[test]
fn room_is_there_before_the_merge_has_ended() {
    const WRITERS: u8 = 4;
    let dir = tempfile::tempdir().unwrap();
    let core = &open(&dir);
    put_durable(core, b"k");
    let shard = core.store.shard_of(b"k").unwrap();
    let full = shard.load().active.capacity();
    for number in 1..full as u32 {
        core.put(&number.to_le_bytes(), b"v", &Condition::None).unwrap();
    }
    let (done, ended) = channel();
    std::thread::scope(|scope| {
        // The merge waits for the log.
        let permit = core.wal.acquire(ANY_RECORD.encoded_len()).unwrap();
        let still = core.wal.reserve(permit);
        let structural = shard.structural.lock();
        for number in 0..WRITERS {
            let done = done.clone();
            scope.spawn(move || {
                core.put(&[b'n', number], b"v", &Condition::None).unwrap();
                done.send(()).unwrap();
            });
        }
        until("nobody waits for room", || core.requests.is_hurried());
        // For the others, too.
        std::thread::sleep(Duration::from_millis(50));
        drop(structural);
        let early = (1..WRITERS).all(|_| ended.recv_timeout(HANGS).is_ok());
        let is_merging = shard.load().frozen.is_some();
        still.publish(&ANY_RECORD);
        assert!(early && is_merging, "writers wait for the end of a merge");
    });
}
