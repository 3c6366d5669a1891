//! Which shards are merged when writes have ended, on real shards whose jobs nobody does.

use std::sync::Arc;
use std::time::Duration;

use crate::api::Condition;
use crate::core::Core;
use crate::io::OsDisk;
use crate::options::Options;
use crate::recovery;
use crate::types::KeyRange;

fn name(key: u32) -> Vec<u8> {
    format!("{key:06}").into_bytes()
}

/// Two shards of some 250 sorted keys each. They are small with fewer than 100 together.
fn two_shards() -> (Core, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let options = Options {
        shard_max_entries: 400,
        shard_merge_after: Duration::ZERO,
        ..Options::for_tests()
    };
    let core = recovery::open(Arc::new(OsDisk::new(dir.path().join("data"))), options).unwrap();
    for key in 0..500 {
        core.put(&name(key), b"v", &Condition::None).unwrap();
    }
    core.split_if_due(&core.store.table.load_full().shards()[0]).unwrap();
    core.reorganize(None).unwrap();
    assert_eq!(core.store.table.load().shards().len(), 2);
    (core, dir)
}

/// What is written during a reorganize makes new entries, and leaves those of the sorted region as they are.
fn while_frozen(core: &Core, write: impl FnOnce()) {
    let table = core.store.table.load_full();
    for shard in table.shards() {
        shard.freeze().unwrap();
    }
    core.stripes.pass();
    write();
    for shard in table.shards() {
        shard.publish_merged(shard.merge_frozen(true, &|| ()), true).unwrap();
    }
}

#[test]
fn deletes_during_a_reorganize_make_neighbours_small() {
    for left in [0, 1, 10, 99, 100] {
        let (core, _dir) = two_shards();
        let others = KeyRange::new(name(left), "");
        while_frozen(&core, || assert!(core.delete_range(&others, 1000).unwrap().done));
        assert_eq!(core.merge_if_due().unwrap(), left < 100, "{left} keys are left");
    }
}
