//! What the reclaimer would do on a disk that is full, where no write comes any more. No thread does it.

use std::sync::Arc;

use super::reclaim_policy::decide;
use crate::BackupOptions;
use crate::api::Condition;
use crate::core::Core;
use crate::error::ErrorKind;
use crate::io::OsDisk;
use crate::io::testing::FaultDisk;
use crate::ops::defragment::Buffers;
use crate::options::Options;
use crate::recovery;

struct Bench {
    core: Core,
    disk: Arc<FaultDisk>,
    _dir: tempfile::TempDir,
}

impl Bench {
    /// With so many values, under keys of 16 bytes.
    fn new(keys: u32, value_bytes: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let disk = FaultDisk::new(Arc::new(OsDisk::new(dir.path())));
        let options = Options {
            background: true,
            value_segment_bytes: 9 << 20,
            wal_segment_bytes: 1 << 20,
            wal_keep_bytes: 0,
            ..Options::for_tests()
        };
        let core = recovery::open(disk.clone(), options).unwrap();
        for key in 0..keys {
            core.put(&name(key), &vec![1; value_bytes], &Condition::None).unwrap();
        }
        Self { core, disk, _dir: dir }
    }

    /// One checkpoint is asked for, and only once the disk is full.
    fn assert_checkpoint_when_full(&self) {
        let wants_checkpoint = || decide(&self.core.situation()).checkpoint;
        assert!(!wants_checkpoint(), "there is room");
        self.disk.set_free_bytes(Some(1 << 20));
        assert!(wants_checkpoint());
        self.core.checkpoint().unwrap();
        assert!(!wants_checkpoint(), "another one would gain nothing");
    }
}

fn name(key: u32) -> Vec<u8> {
    format!("{key:016}").into_bytes()
}

#[test]
fn segments_are_not_copied_again_and_again_for_their_padding() {
    // Eight such records leave a sixteenth of a page.
    let Bench { core, disk, _dir } = Bench::new(100_000, 432);
    core.checkpoint().unwrap();
    disk.set_free_bytes(Some(core.look_at_disk().soft_reserve_bytes));
    let work = || decide(&core.situation()).defragment;
    assert!(core.reclaim(work().unwrap(), &mut Buffers::default()).unwrap());
    core.checkpoint().unwrap();
    assert_eq!(core.situation().reclaimable, 0);

    for key in (0..100_000).step_by(30) {
        core.delete(&name(key), &Condition::None).unwrap();
    }
    assert!(core.situation().reclaimable > 0, "a few deletes are still worth it");
}

#[test]
fn a_long_log_brings_a_checkpoint() {
    Bench::new(50_000, 8).assert_checkpoint_when_full();
}

#[test]
fn a_dropped_shard_brings_a_checkpoint() {
    let bench = Bench::new(100, 8);
    bench.core.checkpoint().unwrap();
    let shard = Arc::clone(&bench.core.store.table.load().shards()[0]);
    assert!(bench.core.remove(shard.id, shard.instance, shard.life()).unwrap());
    bench.assert_checkpoint_when_full();
}

#[test]
fn the_end_of_a_backup_brings_a_checkpoint() {
    let bench = Bench::new(100, 8);
    let core = &bench.core;
    core.backup(&BackupOptions::default(), &mut |_| core.checkpoint().map(drop)).unwrap();
    bench.assert_checkpoint_when_full();
}

#[test]
fn only_one_put_waits_for_space_that_does_not_come() {
    let Bench { core, disk, _dir } = Bench::new(12, 1 << 20);
    for key in 1..12 {
        core.delete(&name(key), &Condition::None).unwrap();
    }
    disk.set_free_bytes(Some(1 << 20));
    core.look_at_disk();
    let waits = || {
        let waited_us = || core.store.counters.snapshot().stalls_disk_us;
        let before = waited_us();
        let refusal = core.put(b"new", &[1; 100], &Condition::None).unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::DiskFull);
        waited_us() > before
    };
    assert_eq!([waits(), waits()], [true, false]);
    core.delete(&name(0), &Condition::None).unwrap();
    assert!(waits(), "a delete is new hope");
}
