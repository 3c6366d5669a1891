//! Followers that are behind when a shard moves: they go on at its new place as they would have at the old one.

use vmemkv_engine::{
    Change, Engine, ErrorKind, KeyRange, MergeShards, MoveId, Options, Revision, ShardId,
    SplitShard, Stretch,
};

use super::node::{
    Node, SHARD, all_changes, by, catch_up, copy, finish, options, range, send_past,
};
use crate::support::{delete, put, put_durable};

/// Keeps what these tests write.
fn roomy() -> Options {
    Options { wal_keep_bytes: 8 << 20, ..options() }
}

/// Some puts and deletes of keys below a letter, with values that the log has and others that it refers to.
fn write(engine: &Engine, letter: u8, from: u32, to: u32) {
    for number in from..to {
        let key = [letter, b'0' + (number % 10) as u8];
        if number % 7 == 3 {
            delete(engine, &key);
        } else {
            put(engine, &key, &vec![number as u8; (number * 131) as usize % 900]);
        }
    }
    put_durable(engine, &[letter, b'x'], &to.to_le_bytes());
}

/// Moves the shard with its past, while it is written.
fn move_with_past(from: &Engine, to: &Engine, by: MoveId, epoch: u64) {
    to.prepare_import(&vmemkv_engine::PrepareImport {
        shard: SHARD,
        range: range(),
        epoch,
        by,
        bytes: 0,
    })
    .unwrap();
    let copied = copy(from, to, by, epoch, 3000);
    write(from, b'c', 0, 9);
    send_past(from, to, by, copied);
    write(from, b'c', 9, 20);
    let after = catch_up(from, to, by, copied);
    finish(from, to, by, epoch, after);
    to.own_shard(SHARD, by, epoch + 1).unwrap();
}

/// What a follower of a range at this position is shown.
fn follow(engine: &Engine, range: &KeyRange, mut after: Revision) -> Vec<Change> {
    let mut found = Vec::new();
    loop {
        let changes = engine.changes_since(range, after, 2000).unwrap();
        found.extend(changes.records);
        after = changes.next;
        if changes.caught_up {
            return found;
        }
    }
}

fn too_old(engine: &Engine, range: &KeyRange, after: Revision) -> bool {
    let kind = engine.changes_since(range, after, 0).err().map(|error| error.kind());
    matches!(kind, Some(ErrorKind::TooOld { .. }))
}

#[test]
fn a_position_from_before_a_move_goes_on_after_it() {
    let source = Node::with(roomy());
    source.create_shard(SHARD, &range(), 1).unwrap();
    let mut positions = vec![source.changes_position(&range()).unwrap()];
    for round in 0..6 {
        write(&source, b'b', round * 30, round * 30 + 30);
        positions.push(source.changes_position(&range()).unwrap());
    }
    let seen = follow(&source, &range(), positions[0]);
    let (mut second, third) = (Node::with(roomy()), Node::with(roomy()));
    move_with_past(&source, &second, by(1, 1), 1);
    let check = |engine: &Engine, at: &str| {
        let all = follow(engine, &range(), positions[0]);
        assert_eq!(all[..seen.len()], seen, "{at}");
        assert!(all.is_sorted_by(|a, b| a.revision < b.revision), "{at}");
        for position in &positions {
            let expected: Vec<_> =
                all.iter().filter(|change| change.revision > *position).cloned().collect();
            assert!(follow(engine, &range(), *position) == expected, "{at}: {position}");
        }
    };
    check(&second, "moved");
    second.kill(1);
    check(&second, "killed");
    second.checkpoint().unwrap();
    second.kill(2);
    check(&second, "killed after a checkpoint");
    second.check("the second node");
    write(&second, b'd', 0, 50);
    // And on, with what had come.
    move_with_past(&second, &third, by(2, 1), 2);
    check(&third, "moved twice");
    assert_eq!(third.changes_position(&range()).unwrap(), third.instance().revision);
}

#[test]
fn positions_go_back_over_a_merge_and_go_on_over_a_split() {
    let source = Node::with(roomy());
    let (low, high) = (KeyRange::new(*b"a", *b"g"), KeyRange::new(*b"g", *b"n"));
    source.create_shard(ShardId(1), &low, 1).unwrap();
    source.create_shard(ShardId(2), &high, 1).unwrap();
    write(&source, b'b', 0, 40);
    write(&source, b'h', 0, 10);
    let positions = [&low, &high].map(|range| source.changes_position(range).unwrap());
    assert_ne!(positions[0], positions[1]);
    write(&source, b'h', 10, 30);
    write(&source, b'b', 40, 50);
    let (left, right) = (ShardId(1), ShardId(2));
    source
        .merge_shards(&MergeShards { operation: 0, left, right, merged: SHARD, epoch: 2 })
        .unwrap();
    let merged = source.changes_position(&range()).unwrap();
    write(&source, b'b', 50, 60);
    write(&source, b'h', 30, 40);
    let expected =
        [(&low, positions[0]), (&high, positions[1]), (&range(), merged)].map(|(range, after)| {
            let seen = follow(&source, range, after);
            assert!(seen.len() > 15);
            (range.clone(), after, seen)
        });
    let target = Node::with(roomy());
    move_with_past(&source, &target, by(1, 1), 2);
    for (range, after, seen) in &expected {
        let found = follow(&target, range, *after);
        assert_eq!(found[..seen.len()], *seen, "{range:?}");
    }
    // Of both no position from before the merge means anything.
    assert!(too_old(&target, &range(), Revision(merged.0 - 1)));
    assert_eq!(target.seam(&range()).unwrap(), Some(b"g".to_vec()));
    assert_eq!(target.seam(&low).unwrap(), None);
    target
        .split_shard(&SplitShard {
            operation: 0,
            shard: SHARD,
            key: b"g".to_vec(),
            left: ShardId(8),
            right: ShardId(9),
            epoch: 4,
        })
        .unwrap();
    for (range, after, seen) in &expected[..2] {
        let found = follow(&target, range, *after);
        assert_eq!(found[..seen.len()], *seen, "{range:?}");
    }
}

#[test]
fn a_shard_takes_along_the_newest_that_there_is_room_for() {
    let source = Node::with(roomy());
    source.create_shard(SHARD, &range(), 1).unwrap();
    // Each is a flush of its own: what is flushed together may lie in one long segment.
    (0..20).for_each(|round| write(&source, b'b', round * 20, round * 20 + 20));
    let copied = source.begin_copy(SHARD, 1).unwrap();
    assert_eq!(source.history(&range(), copied, 0).unwrap(), []);
    let all = source.history(&range(), copied, u64::MAX).unwrap();
    assert_eq!(all.len(), 1);
    assert_eq!((all[0].after.0, all[0].next), (0, copied));
    let some = source.history(&range(), copied, 60 << 10).unwrap().remove(0);
    assert!(some.next == copied && some.after.0 > 0, "{some:?}");
    let changes = source.changes_since(&range(), some.after, 1 << 20).unwrap();
    let bytes: usize = changes
        .records
        .iter()
        .map(|change| match &change.kind {
            vmemkv_engine::ChangeKind::Put(value) => value.len(),
            vmemkv_engine::ChangeKind::Delete => 0,
        })
        .sum();
    assert!((20 << 10..=60 << 10).contains(&bytes), "{bytes}");
}

#[test]
fn what_does_not_fit_is_refused_and_the_shard_moves_without() {
    let (source, mut target) = (Node::with(roomy()), Node::with(roomy()));
    source.create_shard(SHARD, &range(), 1).unwrap();
    write(&source, b'b', 0, 30);
    target.prepare(by(1, 1), 1);
    let kind = |target: &Engine, stretch: &Stretch, changes: &[Change]| {
        let taken = target.import_past(SHARD, by(1, 1), stretch, changes);
        taken.err().map(|error| error.kind())
    };
    let copied = source.begin_copy(SHARD, 1).unwrap();
    let stretch = source.history(&range(), copied, u64::MAX).unwrap().remove(0);
    let (part, changes) = source.past_changes(&stretch, 0).unwrap();
    assert_eq!(part, stretch);
    assert_eq!(kind(&target, &part, &changes), Some(ErrorKind::Superseded), "before the copy");
    copy(&source, &target, by(1, 1), 1, 3000);
    for wrong in [
        Stretch { next: Revision(copied.0 + 1), ..part.clone() },
        Stretch { next: Revision(copied.0 - 1), ..part.clone() },
        Stretch { after: Revision(5), ..part.clone() },
        Stretch { range: KeyRange::new(*b"a", *b"z"), ..part.clone() },
        Stretch { range: KeyRange::new(*b"d", *b"e"), ..part.clone() },
        Stretch { range: KeyRange::new(*b"a", vec![b'm'; 1 << 16]), ..part.clone() },
    ] {
        assert_eq!(kind(&target, &wrong, &changes), Some(ErrorKind::InvalidArgument), "{wrong:?}");
    }
    assert_eq!(kind(&target, &part, &changes), None);
    // A part of what is there has come, and more.
    write(&source, b'b', 30, 35);
    let after = catch_up(&source, &target, by(1, 1), copied);
    assert_eq!(kind(&target, &part, &changes), Some(ErrorKind::Superseded), "behind changes");
    target.kill(3);
    assert_eq!(kind(&target, &part, &changes), Some(ErrorKind::Superseded), "after a restart");
    finish(&source, &target, by(1, 1), 1, after);
    target.own_shard(SHARD, by(1, 1), 2).unwrap();
    let (found, begins) = all_changes(&target, &range());
    assert_eq!((begins, found.len()), (Revision(0), found.last().unwrap().revision.0 as usize));
}
