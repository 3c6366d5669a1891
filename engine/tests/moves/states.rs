//! Who serves, at each step: rows M1 to M7, M12, M14, M22 as far as they concern the engine.

use std::time::Duration;

use vmemkv_engine::io::testing::PowerCut;
use vmemkv_engine::{
    Condition, Engine, ErrorKind, InstanceState, KeyRange, Options, RequestId, Revision,
    ScanOptions, ShardEnd, ShardId, SplitShard, TryGet,
};

use super::node::{
    LONG, Node, SHARD, by, catch_up, copy, finish, move_shard, options, range, send_results,
};
use crate::support::{contents, delete, put, put_durable, watchdog};

fn kind<T>(result: vmemkv_engine::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

fn fill(engine: &Engine, from: u32, to: u32, byte: u8) {
    for number in from..to {
        let key = format!("k/{number:04}");
        put(engine, key.as_bytes(), &vec![byte; 1 + number as usize * 7 % 900]);
    }
    engine.wait_durable(put(engine, b"a/last", &[byte])).unwrap();
}

/// Everything that reads or writes a key of the shard.
fn answers(engine: &Engine) -> Vec<Option<ErrorKind>> {
    let key = b"k/0001";
    let request = RequestId { session: 99, serial: 99, ack_below: 1 };
    vec![
        kind(engine.get(key)),
        kind(engine.try_get(key)),
        kind(engine.scan(&ScanOptions { range: range(), ..ScanOptions::default() })),
        kind(engine.checksum(&range(), &|| false)),
        kind(engine.changes_since(&range(), Revision(1), 0)),
        kind(engine.put(key, b"v", &Condition::None)),
        kind(engine.put(key, b"v", &Condition::IfAbsent)),
        kind(engine.put_once(key, b"v", &Condition::IfAbsent, &request)),
        kind(engine.delete(key, &Condition::None)),
        kind(engine.delete(b"missing", &Condition::None)),
        kind(engine.delete_range(&range(), 10)),
        kind(engine.delete_range_once(&range(), 10, &request)),
        kind(engine.begin_copy(SHARD, 1)),
    ]
}

#[test]
fn a_shard_moves_with_its_changes_results_and_revisions() {
    let (source, target) = (Node::serving(1), Node::new());
    let request = RequestId { session: 5, serial: 6, ack_below: 1 };
    fill(&source, 0, 300, 1);
    source.put_once(b"k/once", b"first", &Condition::None, &request).unwrap();
    for number in 0..20 {
        delete(&source, format!("k/{number:04}").as_bytes());
    }
    source.checkpoint().unwrap();
    target.prepare(by(1, 1), 1);
    assert_eq!(answers(&target)[0], Some(ErrorKind::NotServed));
    let after = copy(&source, &target, by(1, 1), 1, 3000);
    fill(&source, 200, 310, 2);
    delete(&source, b"k/0299");
    let late = RequestId { serial: 7, ..request };
    let results = send_results(&source, &target, vmemkv_engine::Lsn(0));
    source.put_once(b"k/once", b"second", &Condition::None, &late).unwrap();
    source.wait_durable(put(&source, b"end", b"x")).unwrap();
    let after = catch_up(&source, &target, by(1, 1), after);
    let expected = contents(&source);
    let end = finish(&source, &target, by(1, 1), 1, after);
    send_results(&source, &target, results);
    assert_eq!((source.shards().len(), target.shards().len()), (0, 0));
    target.own_shard(SHARD, by(1, 1), 2).unwrap();
    assert_eq!(contents(&target), expected);
    let info = target.shards().remove(0);
    assert_eq!((info.epoch, info.revision), (2, end.revision));
    for (id, expected) in [(request, b"first"), (late, b"secon")] {
        let again = target.put_once(b"k/once", b"again", &Condition::None, &id).unwrap();
        assert!(again.applied, "{expected:?}");
    }
    assert_eq!(target.get(b"k/once").unwrap(), Some(b"second".to_vec()), "a retry changes nothing");
    // Positions go on.
    let lsn = put(&target, b"k/new", b"value");
    target.wait_durable(lsn).unwrap();
    let changes = target.changes_since(&range(), end.revision, 0).unwrap();
    assert_eq!(changes.records.len(), 1, "{changes:?}");
    assert_eq!(changes.records[0].revision, Revision(end.revision.0 + 1));
    let old = target.changes_since(&range(), Revision(3), 0).unwrap_err();
    assert!(matches!(old.kind(), ErrorKind::TooOld { .. }), "{old}");
    assert_eq!(source.drop_shard(SHARD, 1).unwrap(), 1);
    assert_eq!((source.drop_shard(SHARD, 1).unwrap(), source.instances().len()), (0, 0));
    source.check("the source");
    target.check("the target");
    source.checkpoint().unwrap();
    assert_eq!(source.stats().value_log.live_bytes, 0);
}

/// A follower that has seen a key at the source sees at the target that it was deleted, although the copy has
/// never had the key.
#[test]
fn who_follows_a_shard_goes_on_at_its_target() {
    let (source, mut target) = (Node::serving(1), Node::new());
    fill(&source, 0, 10, 1);
    put_durable(&source, b"k/gone", b"x");
    let seen = source.changes_position(&range()).unwrap();
    target.prepare(by(1, 1), 1);
    let revision = source.begin_copy(SHARD, 1).unwrap();
    assert_eq!(seen, revision);
    delete(&source, b"k/gone");
    put_durable(&source, b"k/new", b"y");
    let chunk = source.copy_chunk(SHARD, 1, &range().start, usize::MAX).unwrap();
    target.import_entries(SHARD, by(1, 1), revision, &chunk).unwrap();
    finish(&source, &target, by(1, 1), 1, revision);
    target.own_shard(SHARD, by(1, 1), 2).unwrap();
    let last = source.last_changes(&range(), seen, 0).unwrap();
    assert_eq!(last.records.len(), 2, "{last:?}");
    assert_eq!(target.changes_since(&range(), seen, 0).unwrap(), last);
    target.kill(1);
    assert_eq!(target.changes_since(&range(), seen, 0).unwrap(), last);
    assert_eq!(target.changes_since(&range(), last.next, 0).unwrap().records, []);
    target.checkpoint().unwrap();
    target.kill(2);
    assert_eq!(target.changes_since(&range(), seen, 0).unwrap(), last);
    assert_eq!(target.changes_since(&range(), last.next, 0).unwrap().records, []);
    assert_eq!(source.drop_shard(SHARD, 1).unwrap(), 1);
    assert_eq!(kind(source.last_changes(&range(), seen, 0)), Some(ErrorKind::NotServed));
    target.check("the target");
}

#[test]
fn m01_a_sealed_shard_answers_nothing() {
    let (source, target) = (Node::serving(1), Node::new());
    fill(&source, 0, 50, 1);
    source.create_shard(ShardId(8), &KeyRange::new(*b"n", *b""), 1).unwrap();
    put_durable(&source, b"z", b"other");
    target.prepare(by(1, 1), 1);
    let after = copy(&source, &target, by(1, 1), 1, 1000);
    finish(&source, &target, by(1, 1), 1, after);
    for answer in answers(&source) {
        assert_eq!(answer, Some(ErrorKind::NotServed));
    }
    // A batch that touches it, and a scan over more: nothing of it, and not as if it were empty.
    let put = |key: &[u8]| vmemkv_engine::Operation::Put { key: key.to_vec(), value: vec![1] };
    assert_eq!(kind(source.write_batch(&[put(b"k/1"), put(b"z")])), Some(ErrorKind::NotServed));
    let all = ScanOptions::default();
    assert_eq!(kind(source.scan(&all)), Some(ErrorKind::NotServed));
    let chunk = source.scan(&ScanOptions { reverse: true, ..all }).unwrap();
    assert_eq!((chunk.entries.len(), &*chunk.covered_to, chunk.done), (1, &b"n"[..], false));
    assert_eq!(source.get(b"z").unwrap(), Some(b"other".to_vec()));
    for answer in answers(&target).iter().take(2) {
        assert_eq!(*answer, Some(ErrorKind::NotServed), "ready is not owned");
    }
    assert_eq!(contents(&target).len(), 0, "a scan passes over what is not served yet");
    assert_eq!(kind(target.put(b"k/1", b"v", &Condition::None)), Some(ErrorKind::NotServed));
}

#[test]
fn m02_a_seal_survives_every_crash() {
    for seed in 0..4 {
        let (mut source, target) = (Node::serving(1), Node::new());
        fill(&source, 0, 50, 1);
        target.prepare(by(1, 1), 1);
        let after = copy(&source, &target, by(1, 1), 1, 1000);
        let end = finish(&source, &target, by(1, 1), 1, after);
        if seed % 2 == 1 {
            source.checkpoint().unwrap();
        }
        match seed {
            0 | 1 => source.kill(seed),
            _ => source.cut(&PowerCut::strict()),
        }
        assert_eq!(source.state(), Some(InstanceState::Sealed));
        let info = source.instance();
        assert_eq!((info.at, info.by, info.expiry_ms), (end.revision, by(1, 1), 5), "seed {seed}");
        assert_eq!(answers(&source)[0], Some(ErrorKind::NotServed));
        // Again is a no-op, also after the restart.
        source.seal_shard(SHARD, 1, by(1, 1), &end).unwrap();
        source.check("sealed");
    }
}

#[test]
fn m03_a_seal_ends_only_for_the_attempt_that_made_it() {
    let (mut source, target) = (Node::serving(1), Node::new());
    fill(&source, 0, 50, 1);
    target.prepare(by(4, 2), 1);
    let after = copy(&source, &target, by(4, 2), 1, 1000);
    let end = finish(&source, &target, by(4, 2), 1, after);
    for other in [by(4, 1), by(3, 2), by(4, 3)] {
        source.unseal_shard(SHARD, other).unwrap();
        assert_eq!(source.state(), Some(InstanceState::Sealed));
        let refused = source.seal_shard(SHARD, 1, other, &end);
        assert_eq!(kind(refused), Some(ErrorKind::NotServed), "sealed by another");
    }
    source.unseal_shard(SHARD, by(4, 2)).unwrap();
    source.unseal_shard(SHARD, by(4, 2)).unwrap();
    put_durable(&source, b"k/new", b"acknowledged");
    let expected = contents(&source);
    source.kill(1);
    assert_eq!(source.state(), Some(InstanceState::Own));
    assert_eq!(contents(&source), expected);
    // The late message of the closed attempt finds no frozen shard.
    assert_eq!(kind(source.seal_shard(SHARD, 1, by(4, 2), &end)), Some(ErrorKind::Thawed));
    // The target's copy is of no use any more, and is wiped for the next attempt.
    target.prepare(by(4, 3), 1);
    assert_eq!(target.state(), Some(InstanceState::Import));
    assert_eq!(kind(target.own_shard(SHARD, by(4, 2), 2)), Some(ErrorKind::Superseded));
}

#[test]
fn m04_no_write_comes_through_between_freeze_and_seal() {
    watchdog("m04", 100, || {
        let source = Node::serving(1);
        fill(&source, 0, 50, 1);
        let stop = std::sync::atomic::AtomicBool::new(false);
        let refused = std::sync::atomic::AtomicU32::new(0);
        let order = std::sync::atomic::Ordering::Relaxed;
        std::thread::scope(|scope| {
            let engine: &Engine = &source;
            let writers: Vec<_> = (0..3u8)
                .map(|writer| {
                    let (stop, refused) = (&stop, &refused);
                    scope.spawn(move || {
                        let (mut number, mut last) = (0u32, None);
                        while !stop.load(order) {
                            let key = [b"k/w".as_slice(), &[writer]].concat();
                            match engine.put(&key, &number.to_le_bytes(), &Condition::None) {
                                Ok(_) => last = Some(number),
                                Err(error) if error.kind() == ErrorKind::Frozen => {
                                    refused.fetch_add(1, order);
                                }
                                Err(error) => {
                                    assert_eq!(error.kind(), ErrorKind::NotServed, "{error}");
                                    return last;
                                }
                            }
                            number += 1;
                        }
                        last
                    })
                })
                .collect();
            let counter = || engine.shards()[0].revision;
            for round in 0..5 {
                let frozen = engine.freeze_shard(SHARD, 1, LONG).unwrap();
                while round == 0 && refused.load(order) == 0 {
                    std::thread::yield_now();
                }
                assert_eq!(counter(), frozen.revision, "a write came through");
                engine.thaw_shard(SHARD, 1).unwrap();
                std::thread::sleep(Duration::from_millis(5));
            }
            // It thaws by itself: sealing is refused once somebody has written.
            let frozen = engine.freeze_shard(SHARD, 1, Duration::from_millis(20)).unwrap();
            while counter() == frozen.revision {
                std::thread::sleep(Duration::from_millis(5));
            }
            let end = ShardEnd { revision: frozen.revision, expiry_ms: 0 };
            let sealed = engine.seal_shard(SHARD, 1, by(1, 1), &end);
            assert_eq!(kind(sealed), Some(ErrorKind::Thawed));
            let frozen = engine.freeze_shard(SHARD, 1, LONG).unwrap();
            let end = ShardEnd { revision: frozen.revision, expiry_ms: 0 };
            engine.seal_shard(SHARD, 1, by(1, 1), &end).unwrap();
            let at = engine.instances()[0].revision;
            let ended: Vec<_> = writers.into_iter().map(|writer| writer.join().unwrap()).collect();
            stop.store(true, order);
            assert_eq!(engine.instances()[0].revision, at, "nothing after the seal");
            engine.unseal_shard(SHARD, by(1, 1)).unwrap();
            for (writer, last) in ended.iter().enumerate() {
                let key = [b"k/w".as_slice(), &[writer as u8]].concat();
                let last = last.map(|number: u32| number.to_le_bytes().to_vec());
                assert_eq!(engine.get(&key).unwrap(), last);
            }
        });
    });
}

#[test]
fn m05_what_is_ready_survives_a_power_cut() {
    for (seed, checkpoint) in [(1, false), (2, true), (3, false)] {
        let (source, mut target) = (Node::serving(1), Node::new());
        fill(&source, 0, 300, 1);
        target.prepare(by(1, 1), 1);
        let after = copy(&source, &target, by(1, 1), 1, 2000);
        fill(&source, 100, 200, 2);
        let request = RequestId { session: 5, serial: 6, ack_below: 1 };
        source.put_once(b"k/once", b"first", &Condition::None, &request).unwrap();
        let expected = contents(&source);
        if checkpoint {
            target.checkpoint().unwrap();
        }
        let end = finish(&source, &target, by(1, 1), 1, after);
        target.cut(&PowerCut::strict());
        let info = target.instance();
        assert_eq!((info.state, info.at), (InstanceState::Ready, end.revision));
        assert_eq!(info.revision, end.revision);
        target.make_ready(SHARD, by(1, 1), &end).unwrap();
        target.own_shard(SHARD, by(1, 1), 2).unwrap();
        target.cut(&PowerCut::random(seed));
        target.own_shard(SHARD, by(1, 1), 2).unwrap();
        assert_eq!(contents(&target), expected);
        assert_eq!((target.shards()[0].epoch, target.state()), (2, Some(InstanceState::Own)));
        let again = target.put_once(b"k/once", b"again", &Condition::None, &request).unwrap();
        assert!(again.applied && !again.existed);
        assert_eq!(target.get(b"k/once").unwrap(), Some(b"first".to_vec()));
        target.check("owned");
    }
}

#[test]
fn m06_only_durable_changes_are_streamed() {
    // Of a source that shows what is not durable yet.
    let options = Options { visibility: vmemkv_engine::Visibility::Applied, ..options() };
    let mut source = Node::with(options);
    source.create_shard(SHARD, &range(), 1).unwrap();
    fill(&source, 0, 30, 1);
    for round in 0..20u8 {
        put(&source, b"k/0001", &[round]);
        let revision = source.begin_copy(SHARD, 1).unwrap();
        put(&source, b"k/0002", &[round]);
        let chunk = source.copy_chunk(SHARD, 1, b"a", 0).unwrap();
        source.cut(&PowerCut::strict());
        assert!(source.shards()[0].revision >= revision, "round {round}");
        for (key, value) in chunk.entries {
            assert_eq!(source.get(&key).unwrap(), Some(value), "round {round}");
        }
    }
}

#[test]
fn m07_a_late_drop_leaves_the_shard_that_came_back() {
    let (mut a, b) = (Node::serving(1), Node::new());
    fill(&a, 0, 100, 1);
    move_shard(&a, &b, by(1, 1), 1);
    fill(&b, 50, 150, 2);
    // Back again, before A was told to drop what it had.
    move_shard(&b, &a, by(2, 1), 2);
    let expected = contents(&a);
    assert_eq!(a.instance().epoch, 3);
    for epoch in [1, 2] {
        assert_eq!(a.drop_shard(SHARD, epoch).unwrap(), 0);
    }
    assert_eq!(kind(a.drop_shard(SHARD, 3)), Some(ErrorKind::InvalidArgument), "it is served");
    assert_eq!(contents(&a), expected);
    assert_eq!(b.drop_shard(SHARD, 1).unwrap(), 0, "of an older epoch");
    assert_eq!(b.drop_shard(SHARD, 2).unwrap(), 1);
    a.kill(3);
    assert_eq!(contents(&a), expected);
    a.check("came back");
    b.check("dropped");
}

#[test]
fn m14_a_shard_that_is_not_served_is_not_split_or_merged() {
    let target = Node::new();
    target.prepare(by(1, 1), 1);
    let split = SplitShard {
        operation: 5,
        shard: SHARD,
        key: b"k".to_vec(),
        left: ShardId(20),
        right: ShardId(21),
        epoch: 9,
    };
    assert_eq!(kind(target.split_shard(&split)), Some(ErrorKind::NotServed));
    let source = Node::serving(1);
    fill(&source, 0, 10, 1);
    source.freeze_shard(SHARD, 1, LONG).unwrap();
    assert_eq!(kind(source.split_shard(&split)), Some(ErrorKind::Frozen));
    assert!(source.split_candidates().is_empty());
}

#[test]
fn m22_the_highest_time_honoured_moves_along() {
    let (source, mut target) = (Node::serving(1), Node::new());
    fill(&source, 0, 10, 1);
    target.prepare(by(1, 1), 1);
    let after = copy(&source, &target, by(1, 1), 1, 0);
    let frozen = source.freeze_shard(SHARD, 1, LONG).unwrap();
    assert_eq!(catch_up(&source, &target, by(1, 1), after), frozen.revision);
    let end = ShardEnd { revision: frozen.revision, expiry_ms: 123_456 };
    target.make_ready(SHARD, by(1, 1), &end).unwrap();
    target.own_shard(SHARD, by(1, 1), 2).unwrap();
    target.checkpoint().unwrap();
    let split = SplitShard {
        operation: 5,
        shard: SHARD,
        key: b"k".to_vec(),
        left: ShardId(20),
        right: ShardId(21),
        epoch: 9,
    };
    target.split_shard(&split).unwrap();
    for _ in 0..2 {
        let times: Vec<u64> = target.instances().iter().map(|found| found.expiry_ms).collect();
        assert_eq!(times, [123_456, 123_456]);
        target.kill(1);
    }
    // A move with a slower clock does not take it back.
    let by_next = by(6, 1);
    let revision = target.freeze_shard(ShardId(20), 9, LONG).unwrap().revision;
    let end = ShardEnd { revision, expiry_ms: 7 };
    target.seal_shard(ShardId(20), 9, by_next, &end).unwrap();
    assert_eq!(target.instances()[0].expiry_ms, 123_456);
}

#[test]
fn a_thawed_shard_goes_on_and_its_ready_copy_takes_more() {
    let (source, mut target) = (Node::serving(1), Node::new());
    fill(&source, 0, 20, 1);
    target.prepare(by(1, 1), 1);
    let after = copy(&source, &target, by(1, 1), 1, 0);
    let frozen = source.freeze_shard(SHARD, 1, LONG).unwrap();
    let after = catch_up(&source, &target, by(1, 1), after);
    let end = ShardEnd { revision: frozen.revision, expiry_ms: 0 };
    target.make_ready(SHARD, by(1, 1), &end).unwrap();
    source.thaw_shard(SHARD, 1).unwrap();
    put_durable(&source, b"k/more", b"after the thaw");
    let old = source.seal_shard(SHARD, 1, by(1, 1), &end);
    assert_eq!(kind(old), Some(ErrorKind::Thawed));
    let after = catch_up(&source, &target, by(1, 1), after);
    assert_eq!(target.state(), Some(InstanceState::Import), "not ready any more");
    target.kill(1);
    assert_eq!(target.state(), Some(InstanceState::Import));
    assert_eq!(kind(target.own_shard(SHARD, by(1, 1), 2)), Some(ErrorKind::Superseded));
    // It goes on where it was, over the restart.
    assert_eq!(target.instance().revision, after);
    let expected = contents(&source);
    finish(&source, &target, by(1, 1), 1, after);
    target.own_shard(SHARD, by(1, 1), 2).unwrap();
    assert_eq!(contents(&target), expected);
    assert!(matches!(target.try_get(b"k/more"), Ok(TryGet::Ready(Some(_)) | TryGet::Cold)));
}

/// Such a seal shuts the gate for a moment.
#[test]
fn a_scan_beside_seals_that_fail_is_right_or_refused() {
    let node = Node::serving(1);
    node.wait_durable(node.put(b"k", b"v", &Condition::None).unwrap().lsn).unwrap();
    let options = ScanOptions { range: KeyRange::new("k", "l"), ..ScanOptions::default() };
    std::thread::scope(|scope| {
        let sealer = scope.spawn(|| {
            let wrong = ShardEnd { revision: Revision(0), expiry_ms: 0 };
            for _ in 0..3000 {
                node.freeze_shard(SHARD, 1, LONG).unwrap();
                node.seal_shard(SHARD, 1, by(1, 1), &wrong).unwrap_err();
            }
        });
        while !sealer.is_finished() {
            match node.scan(&options) {
                Ok(chunk) => assert!(chunk.done && chunk.entries.len() == 1, "{chunk:?}"),
                Err(error) => assert_eq!(error.kind(), ErrorKind::NotServed),
            }
        }
    });
}

/// A call that was let in before a move may come to the engine at any time behind it.
#[test]
fn a_range_that_has_left_is_not_taken_for_empty() {
    let (from, to) = (Node::with(Options { refuse_gaps: true, ..options() }), Node::new());
    for (id, start, end) in [(1, "", "a"), (SHARD.0, "a", "n"), (2, "n", "")] {
        from.create_shard(ShardId(id), &KeyRange::new(start, end), 1).unwrap();
    }
    let answers = |start: &str, end: &str| {
        let range = KeyRange::new(start, end);
        let scan = ScanOptions { range: range.clone(), ..ScanOptions::default() };
        [
            kind(from.scan(&scan)),
            kind(from.checksum(&range, &|| false)),
            kind(from.delete_range(&range, 9)),
        ]
    };
    assert_eq!(answers("", ""), [None; 3]);
    move_shard(&from, &to, by(1, 1), 1);
    from.drop_shard(SHARD, 1).unwrap();
    for (start, end) in [("b", "c"), ("", "b"), ("m", ""), ("", "")] {
        assert_eq!(answers(start, end), [Some(ErrorKind::NotServed); 3], "{start} to {end}");
    }
    assert_eq!([answers("", "a"), answers("n", "")], [[None; 3]; 2]);
    // It is on its way back.
    from.prepare(by(2, 1), 2);
    assert_eq!(answers("b", "c"), [Some(ErrorKind::NotServed); 3]);
}
