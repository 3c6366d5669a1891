//! Copies that were interrupted, and copies that were damaged.
//!
//! Invariants under test: an interrupted copy is never taken for a whole one, and the one before it can be
//! restored; damage is found, and the file is named.

use std::path::Path;
use std::sync::Arc;

use super::{copy, holds};
use crate::support::{Model, contents, fast_dir, put_durable, small};
use vmemkv_engine::io::OsDisk;
use vmemkv_engine::io::testing::{CrashDisk, Fault, FaultDisk, Operation, PowerCut};
use vmemkv_engine::{BackupFolder, Engine, ErrorKind};

fn fill(engine: &Engine, round: u32) -> Model {
    for number in 0..60u32 {
        let value = [number, round].map(u32::to_le_bytes).concat().repeat(60);
        put_durable(engine, format!("{number:05}").as_bytes(), &value);
    }
    contents(engine)
}

/// The disk of the copies is full from any operation on.
#[test]
fn a_full_disk_leaves_the_copy_before() {
    let (dir, options) = (fast_dir(), small());
    let engine = Engine::open(dir.path().join("data"), options.clone()).unwrap();
    let place = dir.path().join("backup");
    let disk = FaultDisk::new(Arc::new(OsDisk::new(&place)));
    let mut expected = fill(&engine, 0);
    copy(&engine, &mut BackupFolder::open_on(disk.clone()).unwrap()).unwrap();
    let mut failures = 0;
    for number in 0.. {
        let now = fill(&engine, number + 1);
        let failed_before = disk.failed();
        disk.inject(Fault::new(Operation::SPACE, libc::ENOSPC).at(number.into()).forever());
        let done = BackupFolder::open_on(disk.clone())
            .and_then(|mut folder| copy(&engine, &mut folder).map(drop));
        let failed = disk.failed() - failed_before;
        disk.heal();
        match done {
            Ok(()) => expected = now,
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::DiskFull, "{number}: {error}");
                failures += 1;
            }
        }
        let folder = BackupFolder::open(&place).unwrap();
        assert_eq!(folder.copies().len(), 1);
        holds(&folder, &options, &expected, &format!("full from operation {number} on"));
        if failed == 0 {
            break;
        }
    }
    assert!(failures > 5, "{failures}");
}

/// The power of the copies' machine is cut at each sync.
#[test]
fn a_power_cut_leaves_the_copy_before_or_the_new_one() {
    let (dir, options) = (fast_dir(), small());
    let engine = Engine::open(dir.path().join("data"), options.clone()).unwrap();
    let disk = CrashDisk::new(dir.path().join("backup")).unwrap();
    let old = fill(&engine, 0);
    copy(&engine, &mut BackupFolder::open_on(disk.clone()).unwrap()).unwrap();
    let first = disk.crash_points();
    let new = fill(&engine, 1);
    copy(&engine, &mut BackupFolder::open_on(disk.clone()).unwrap()).unwrap();
    let (mut olds, mut news) = (0, 0);
    for point in first..=disk.crash_points() {
        for seed in 0..3 {
            let image = dir.path().join("image");
            disk.materialise(Some(point), &image, &PowerCut::random(seed)).unwrap();
            let mut folder = BackupFolder::open(&image).unwrap();
            let place = dir.path().join("restored");
            let found = contents(&super::restored(&folder, &place, &options));
            assert!(found == old || found == new, "point {point}, seed {seed}");
            if found == old {
                olds += 1;
            } else {
                news += 1;
            }
            // And the next one goes on top of it.
            copy(&engine, &mut folder).unwrap();
            holds(&folder, &options, &new, "the next one");
            drop(folder);
            std::fs::remove_dir_all(&place).unwrap();
            std::fs::remove_dir_all(&image).unwrap();
        }
    }
    assert!(olds > 0 && news > 0, "{olds} {news}");
}

#[test]
fn damage_is_found_and_named() {
    let (dir, options) = (fast_dir(), small());
    let engine = Engine::open(dir.path().join("data"), options.clone()).unwrap();
    let place = dir.path().join("backup");
    let mut folder = BackupFolder::open(&place).unwrap();
    let expected = fill(&engine, 0);
    copy(&engine, &mut folder).unwrap();
    let copy_number = folder.copies()[0];
    let target = dir.path().join("restored");
    let restore = |folder: &BackupFolder| folder.restore(copy_number, &target, &mut |_, _| ());
    let named = |path: &Path, error: &vmemkv_engine::Error| {
        assert_eq!(error.kind(), ErrorKind::Corrupt, "{error}");
        assert!(error.message().contains(&*path.to_string_lossy()), "{error}");
    };
    let parts = std::fs::read_dir(place.join("parts")).unwrap();
    for path in parts.map(|part| part.unwrap().path()) {
        let whole = std::fs::read(&path).unwrap();
        let mut changed = whole.clone();
        changed[whole.len() / 2] ^= 1;
        for damaged in [&changed[..], &whole[..whole.len() - 1]] {
            std::fs::write(&path, damaged).unwrap();
            named(&path, &restore(&folder).unwrap_err());
        }
        std::fs::remove_file(&path).unwrap();
        named(&path, &restore(&folder).unwrap_err());
        assert!(folder.older().is_none(), "{path:?} is missing");
        std::fs::write(&path, whole).unwrap();
    }
    // What has failed has left nothing in the way.
    restore(&folder).unwrap();
    drop(folder);
    let path = place.join(format!("{copy_number}.copy"));
    let mut list = std::fs::read(&path).unwrap();
    let last = list.len() - 30;
    list[last] ^= 1;
    std::fs::write(&path, &list).unwrap();
    named(&path, &BackupFolder::open(&place).err().unwrap());
    list[last] ^= 1;
    std::fs::write(&path, &list).unwrap();
    holds(&BackupFolder::open(&place).unwrap(), &options, &expected, "healed");
}

#[test]
fn a_folder_with_other_things_is_left_alone() {
    let dir = fast_dir();
    std::fs::write(dir.path().join("thesis.txt"), "all of it").unwrap();
    let error = BackupFolder::open(dir.path()).err().unwrap();
    assert_eq!(error.kind(), ErrorKind::Foreign);
    assert!(error.message().contains("thesis.txt"), "{error}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn a_damaged_index_file_is_not_copied_but_written_anew() {
    let (dir, options) = (fast_dir(), small());
    let data = dir.path().join("data");
    let engine = Engine::open(&data, options.clone()).unwrap();
    let mut folder = BackupFolder::open(dir.path().join("backup")).unwrap();
    let old = fill(&engine, 0);
    copy(&engine, &mut folder).unwrap();
    let new = fill(&engine, 1);
    engine.checkpoint().unwrap();
    for path in std::fs::read_dir(data.join("t1")).unwrap().map(|file| file.unwrap().path()) {
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[200] ^= 1;
        std::fs::write(&path, bytes).unwrap();
    }
    assert_eq!(copy(&engine, &mut folder).unwrap_err().kind(), ErrorKind::Corrupt);
    holds(&folder, &options, &old, "the copy before");
    copy(&engine, &mut folder).unwrap();
    holds(&folder, &options, &new, "the next copy");
}
