//! A shard is split while a checkpoint, which has written its file, syncs the values.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::Engine;
use crate::api::{CheckpointReport, Condition, SplitShard};
use crate::core::Core;
use crate::error::{ErrorKind, Result};
use crate::io::OsDisk;
use crate::io::testing::{Fault, FaultDisk, Operation};
use crate::options::Options;
use crate::recovery;
use crate::types::ShardId;

/// Enough for the values to be synced in several pieces.
const KEYS: u32 = 4000;

fn key(number: u32) -> Vec<u8> {
    format!("{number:04}").into_bytes()
}

/// What a key has in the end.
fn value(number: u32) -> Option<Vec<u8>> {
    (!number.is_multiple_of(100)).then(|| vec![number as u8; 300])
}

/// One shard, whose index file has none of the last changes.
fn filled(disk: &Arc<FaultDisk>) -> Core {
    let core = recovery::open(disk.clone(), Options::for_tests()).unwrap();
    for number in 0..KEYS {
        core.put(&key(number), b"old", &Condition::None).unwrap();
    }
    core.checkpoint().unwrap();
    for number in 0..KEYS {
        match value(number) {
            Some(value) => core.put(&key(number), &value, &Condition::None).unwrap(),
            None => core.delete(&key(number), &Condition::None).unwrap(),
        };
    }
    core
}

/// Makes a checkpoint, within which the only shard is split and must leave memory.
fn checkpoint_around_a_split(core: &Core) -> Result<CheckpointReport> {
    let is_split = Cell::new(false);
    let result = core.checkpoint_with(&|| {
        if is_split.replace(true) {
            return;
        }
        let parent = core.store.shard_of(b"any").unwrap();
        let split = SplitShard {
            operation: 0,
            shard: parent.id,
            key: key(KEYS / 2),
            left: ShardId(100),
            right: ShardId(101),
            epoch: parent.epoch() + 1,
        };
        core.split_shard(&split).unwrap();
        // Tests beside this one have guards, too.
        let deadline = Instant::now() + Duration::from_secs(60);
        while Arc::strong_count(&parent) > 1 {
            assert!(Instant::now() < deadline, "the shard that was split is kept in memory");
            core.store.release();
        }
    });
    assert!(is_split.get());
    result
}

fn assert_all_is_there(dir: &tempfile::TempDir) {
    let engine = Engine::open(dir.path(), Options::for_tests()).unwrap();
    assert_eq!(engine.shards().len(), 2);
    for number in 0..KEYS {
        assert_eq!(engine.get(&key(number)).unwrap(), value(number), "key {number}");
    }
}

#[test]
fn a_checkpoint_keeps_no_shard_in_memory_that_was_split() {
    let dir = tempfile::tempdir().unwrap();
    let core = filled(&FaultDisk::new(Arc::new(OsDisk::new(dir.path()))));
    checkpoint_around_a_split(&core).unwrap();
    drop(core);
    assert_all_is_there(&dir);
}

#[test]
fn a_checkpoint_that_fails_when_its_shard_is_gone_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultDisk::new(Arc::new(OsDisk::new(dir.path())));
    let core = filled(&disk);
    disk.inject(Fault::new(&[Operation::Create], libc::ENOSPC).in_path("MANIFEST"));
    assert_eq!(checkpoint_around_a_split(&core).unwrap_err().kind(), ErrorKind::DiskFull);
    core.checkpoint().unwrap();
    drop(core);
    assert_all_is_there(&dir);
}
