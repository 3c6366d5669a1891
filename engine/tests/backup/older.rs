//! Copies on top of older ones, and what a restored directory is.

use std::process::Command;
use std::sync::mpsc::channel;

use super::{copy, holds, restored};
use crate::support::{contents, fast_dir, put_durable, small};
use vmemkv_engine::{
    BackupFolder, BackupOptions, Continue, DefragmentOptions, Engine, ErrorKind, Identity,
    KeyRange, Revision,
};

fn fill(engine: &Engine, keys: std::ops::Range<u32>, round: u32) {
    for number in keys {
        let value = [number, round].map(u32::to_le_bytes).concat().repeat(300);
        put_durable(engine, format!("{number:05}").as_bytes(), &value);
    }
}

/// A segment that was freed and used again has the number, and nothing else, of the one before.
#[test]
fn only_what_is_new_is_stored_over_restarts_and_reused_segments() {
    let (dir, options) = (fast_dir(), small());
    let open = || Engine::open(dir.path().join("data"), options.clone()).unwrap();
    let mut engine = open();
    let mut folder = BackupFolder::open(dir.path().join("backup")).unwrap();
    fill(&engine, 0..6000, 0);
    let (_, first) = copy(&engine, &mut folder).unwrap();
    assert!(first.kept_bytes == 0 && first.new_bytes > 14 << 20, "{first:?}");
    holds(&folder, &options, &contents(&engine), "the first one");

    engine.close().unwrap();
    engine = open();
    fill(&engine, 0..10, 1);
    let (_, second) = copy(&engine, &mut folder).unwrap();
    assert!(second.kept_bytes > 14 << 20 && second.new_bytes < 1 << 20, "{second:?}");
    holds(&folder, &options, &contents(&engine), "a little more");

    let freed = engine.stats().counters.value_segments_freed;
    for round in 2..5 {
        fill(&engine, 0..6000, round);
        let all = DefragmentOptions { min_dead_ratio: 0.01, ..DefragmentOptions::default() };
        engine.defragment(&all, &|_| Continue::Yes).unwrap();
        engine.checkpoint().unwrap();
        engine.checkpoint().unwrap();
    }
    assert!(engine.stats().counters.value_segments_freed > freed + 2);
    let (_, third) = copy(&engine, &mut folder).unwrap();
    holds(&folder, &options, &contents(&engine), "all segments used anew");
    assert_eq!(folder.copies(), [third.copy]);
    // What only the older copies had is gone.
    let parts = std::fs::read_dir(dir.path().join("backup/parts")).unwrap();
    let bytes: u64 = parts.map(|part| part.unwrap().metadata().unwrap().len()).sum();
    assert!(bytes <= third.new_bytes + third.kept_bytes, "{bytes} {third:?}");
}

#[test]
fn a_restored_directory_is_of_a_new_node_and_a_new_lineage() {
    let (dir, options) = (fast_dir(), small());
    let engine = Engine::open(dir.path().join("data"), options.clone()).unwrap();
    let of_cluster = Identity { cluster_id: 5, generation: 2, map_version: 9, ..engine.identity() };
    engine.set_identity(of_cluster).unwrap();
    fill(&engine, 0..100, 0);
    let mut folder = BackupFolder::open(dir.path().join("backup")).unwrap();
    let (state, _) = copy(&engine, &mut folder).unwrap();
    fill(&engine, 0..100, 1);
    let place = dir.path().join("restored");
    let other = restored(&folder, &place, &options);
    let (old, new) = (engine.identity(), other.identity());
    assert!(new.node_id != old.node_id && new.boot == 1, "{new:?}");
    assert_eq!((new.cluster_id, new.generation, new.map_version), (5, 2, 9));
    // Whoever has read the changes of the old one beyond the copy is not told nonsense.
    let all = KeyRange::all();
    let seen = engine.shards()[0].revision;
    assert!(seen > state.shards[0].revision && other.shards()[0].revision > seen);
    let error = other.changes_since(&all, seen, 0).unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::TooOld { .. }), "{error:?}");
    // Its own copies begin anew, also on top of one of the old directory.
    fill(&other, 0..100, 2);
    let (state, stored) = copy(&other, &mut folder).unwrap();
    assert!(stored.kept_bytes == 0 && state.lineage > 0, "{stored:?} {state:?}");
    holds(&folder, &options, &contents(&other), "of the restored one");
    assert!(other.shards()[0].revision > Revision(1 << 40));

    let newest = folder.copies()[0];
    let error = folder.restore(newest, &place, &mut |_, _| ()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{error}");
    let error = folder.restore(newest + 1, dir.path().join("x"), &mut |_, _| ()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{error}");
}

/// Behind a snapshot of the volume both histories have the same checkpoints, and values at the same places.
#[test]
fn a_directory_that_was_set_back_builds_only_on_copies_of_its_own_past() {
    let (dir, options) = (fast_dir(), small());
    let path = |name| dir.path().join(name);
    let open = |name| Engine::open(path(name), options.clone()).unwrap();
    let [mut before, mut behind] =
        ["before", "behind"].map(|name| BackupFolder::open(path(name)).unwrap());
    let engine = open("data");
    fill(&engine, 0..100, 0);
    copy(&engine, &mut before).unwrap();
    engine.close().unwrap();
    let copied = Command::new("cp").arg("-R").args([path("data"), path("snapshot")]).status();
    assert!(copied.unwrap().success());

    let engine = open("data");
    fill(&engine, 100..200, 1);
    let (abandoned, _) = copy(&engine, &mut behind).unwrap();

    let engine = open("snapshot");
    fill(&engine, 100..200, 2);
    let (state, _) = copy(&engine, &mut behind).unwrap();
    holds(&behind, &options, &contents(&engine), "on a copy of the other history");
    assert!(state.checkpoint >= abandoned.checkpoint, "the numbers alone have told them apart");
    for folder in [&mut before, &mut behind] {
        let (_, stored) = copy(&engine, folder).unwrap();
        assert!(stored.kept_bytes > 200_000, "{stored:?}");
        holds(folder, &options, &contents(&engine), "on a copy of its own past");
    }
}

#[test]
fn a_directory_that_cannot_remember_its_copies_is_copied_whole() {
    let (dir, options) = (fast_dir(), small());
    let engine = Engine::open(dir.path().join("data"), options.clone()).unwrap();
    let mut folder = BackupFolder::open(dir.path().join("backup")).unwrap();
    std::fs::create_dir(dir.path().join("data/COPIES")).unwrap();
    fill(&engine, 0..100, 0);
    copy(&engine, &mut folder).unwrap();
    assert_eq!(copy(&engine, &mut folder).unwrap().1.kept_bytes, 0);
    holds(&folder, &options, &contents(&engine), "the second one");
}

#[test]
fn an_empty_directory_can_be_copied() {
    let (dir, options) = (fast_dir(), small());
    let engine = Engine::open(dir.path().join("data"), options.clone()).unwrap();
    let mut folder = BackupFolder::open(dir.path().join("backup")).unwrap();
    copy(&engine, &mut folder).unwrap();
    copy(&engine, &mut folder).unwrap();
    holds(&folder, &options, &contents(&engine), "nothing");
}

/// What a receiver that goes away has held is let go.
#[test]
fn one_backup_at_a_time_and_nothing_is_held_behind_it() {
    let (dir, options) = (fast_dir(), small());
    let engine = Engine::open(dir.path().join("data"), options).unwrap();
    fill(&engine, 0..3000, 0);
    let (began, has_begun) = channel();
    let (go_on, may_go_on) = channel::<()>();
    std::thread::scope(|scope| {
        let first = scope.spawn(|| {
            let mut part = 0;
            engine.backup(&BackupOptions::default(), &mut move |_| {
                part += 1;
                if part == 1 {
                    began.send(()).unwrap();
                    may_go_on.recv().unwrap();
                }
                if part < 3 {
                    return Ok(());
                }
                Err(vmemkv_engine::Error::new(ErrorKind::Unavailable, "the receiver has gone"))
            })
        });
        has_begun.recv().unwrap();
        let second = engine.backup(&BackupOptions::default(), &mut |_| Ok(())).unwrap_err();
        assert!(second.message().contains("runs already"), "{second}");
        fill(&engine, 0..3000, 1);
        let freed = engine.stats().counters.value_segments_freed;
        engine.checkpoint().unwrap();
        engine.checkpoint().unwrap();
        assert_eq!(engine.stats().counters.value_segments_freed, freed);
        go_on.send(()).unwrap();
        let first = first.join().unwrap().unwrap_err();
        assert!(first.message().contains("has gone"), "{first}");
    });
    let freed = engine.stats().counters.value_segments_freed;
    fill(&engine, 0..3000, 2);
    engine.checkpoint().unwrap();
    engine.checkpoint().unwrap();
    assert!(engine.stats().counters.value_segments_freed > freed);
    engine.backup(&BackupOptions::default(), &mut |_| Ok(())).unwrap();
}
