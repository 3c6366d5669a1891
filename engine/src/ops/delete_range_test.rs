//! F21 from the inside: a put of a key that a range delete has removed and not yet logged.
//!
//! Rule: the range holds every stripe of a chunk to the end of its log append. With a stripe let go
//! before, the put could be logged first, and replay would delete it.

use std::time::{Duration, Instant};

use crate::api::Condition;
use crate::core::Core;
use crate::engine::Engine;
use crate::index::Slot;
use crate::io::testing::{CrashDisk, PowerCut};
use crate::options::{Options, Visibility};
use crate::recovery;
use crate::types::KeyRange;

const KEYS: [&[u8]; 3] = [b"r/1", b"r/2", b"r/3"];

fn is_there(core: &Core, key: &[u8]) -> bool {
    core.store.slot_of(key).unwrap().is_some_and(|slot| slot != Slot::Tombstone)
}

/// Whoever logs a change takes revisions of its shard first: with their counter held, the range stands
/// between its last tombstone and its place in the log.
#[test]
fn f21_a_put_waits_until_the_range_delete_before_it_is_logged() {
    for value in [&b"inline"[..], &[2; 100]] {
        let dir = tempfile::tempdir().unwrap();
        let disk = CrashDisk::new(dir.path().join("data")).unwrap();
        let core = &recovery::open(disk.clone(), Options::for_tests()).unwrap();
        for key in KEYS {
            core.put(key, &[1; 100], &Condition::None).unwrap();
        }
        let shard = core.store.shard_of(KEYS[0]).unwrap();
        std::thread::scope(|scope| {
            let (range, puts) = shard.revision.with_last(|_| {
                let range = scope.spawn(|| core.delete_range(&KeyRange::new("r/", "r0"), 10));
                while KEYS.iter().any(|key| is_there(core, key)) {
                    std::thread::yield_now();
                }
                let put = |key| scope.spawn(move || core.put(key, value, &Condition::None));
                let puts = KEYS.map(put);
                // They must not get on; a moment is enough for them to if they could.
                let end = Instant::now() + Duration::from_millis(60);
                while Instant::now() < end {
                    let early = KEYS.iter().find(|key| is_there(core, key));
                    assert_eq!(early, None, "written before the range is in the log");
                    std::thread::yield_now();
                }
                (range, puts)
            });
            let range = range.join().unwrap().unwrap();
            assert_eq!(range.deleted, 3);
            for put in puts {
                let lsn = put.join().unwrap().unwrap().lsn;
                assert!(lsn > range.lsn, "{lsn} is not behind the range, {}", range.lsn);
                core.wal.wait(lsn).unwrap();
            }
        });
        let image = dir.path().join("image");
        disk.materialise(None, &image, &PowerCut::strict()).unwrap();
        let after = recovery::open(CrashDisk::new(&image).unwrap(), Options::for_tests()).unwrap();
        for key in KEYS {
            assert_eq!(after.get(key).unwrap().as_deref(), Some(value));
        }
    }
}

#[test]
fn a_range_that_is_empty_waits_for_the_delete_that_made_it_so() {
    for visibility in [Visibility::Durable, Visibility::Applied] {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { visibility, ..Options::for_tests() };
        let engine = Engine::open(dir.path(), options).unwrap();
        engine.put(b"k", b"v", &Condition::None).unwrap();
        let deleted = engine.delete(b"k", &Condition::None).unwrap();
        assert!(engine.delete_range(&KeyRange::all(), 9).unwrap().lsn >= deleted.lsn);
    }
}
