//! Writes with request ids: each is applied exactly once, however often it is sent, over power cuts,
//! kills, checkpoints, splits and merges.
//!
//! Each client counts: a request sets a key to the next number if it has the last one, so one that is
//! applied twice, lost, or remembered without its effect gives a wrong answer. So does an increment.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng};
use vmemkv_engine::io::testing::{CrashDisk, PowerCut};
use vmemkv_engine::{
    Condition, ConditionalWrite, Engine, ErrorKind, KeyRange, MAX_KEY_BYTES, MergeShards,
    Operation, Options, RequestId, ShardId, SplitShard,
};

use crate::support::{compressing, cut_to, fast_dir, killed_to, put_durable};

const CLIENTS: u64 = 3;
/// Keys that a client counts on.
const KEYS: u64 = 4;

fn key(client: u64, number: u64) -> Vec<u8> {
    format!("c{client}/{number}").into_bytes()
}

/// A number, of a size that depends on it.
fn value(count: u64) -> Vec<u8> {
    count.to_le_bytes().repeat([1, 3, 40, 400][(count % 4) as usize])
}

/// The answer; `None`: it was acknowledged, and forgotten for that.
fn known<T>(result: vmemkv_engine::Result<T>, forgotten: bool, context: &str) -> Option<T> {
    match result {
        Ok(answer) => Some(answer),
        Err(error) if forgotten && error.kind() == ErrorKind::OutcomeUnknown => None,
        Err(error) => panic!("{context}: {error:?}"),
    }
}

/// Sends request `serial` of a client, and checks the answer; durable when this returns. `forgotten`:
/// the client may have acknowledged it between the cut and the look at what it had acknowledged.
fn send(engine: &Engine, client: u64, serial: u64, ack_below: u64, forgotten: bool, context: &str) {
    let id = RequestId { session: client + 1, serial, ack_below };
    let context = format!("{context} client {client} serial {serial}");
    let (number, count) = (serial % KEYS, serial / KEYS);
    let lsn = match serial % 13 {
        5 => {
            let keys = (0..3).map(|part| format!("c{client}/b/{serial:08}/{part}").into_bytes());
            let (keys, value) = (keys.collect::<Vec<_>>(), value(serial));
            if client.is_multiple_of(2) {
                let put = |key: &Vec<u8>| Operation::Put { key: key.clone(), value: value.clone() };
                let puts: Vec<_> = keys.iter().map(put).collect();
                known(engine.write_batch_once(&puts, &id), forgotten, &context)
            } else {
                let condition = Condition::IfAbsent;
                let puts: Vec<_> = keys
                    .iter()
                    .map(|key| ConditionalWrite {
                        key,
                        value: Some(&value),
                        ttl_ms: None,
                        condition: condition.clone(),
                    })
                    .collect();
                let written = engine.write_batch_if(&puts, Some(&id));
                known(written, forgotten, &context).map(|written| {
                    assert_eq!(written.refused, None, "{context}: twice");
                    written.lsn
                })
            }
        }
        3 => {
            let count = engine.increment(format!("c{client}/n").as_bytes(), 1, 0, Some(&id));
            known(count, forgotten, &context).map(|count| {
                assert_eq!(count.value, Ok(serial as i64 / 13 + 1), "{context}");
                count.lsn
            })
        }
        11 => {
            let prefix = format!("c{client}/b");
            let range = KeyRange::new(format!("{prefix}/"), format!("{prefix}0"));
            let deleted = engine.delete_range_once(&range, 100, &id);
            known(deleted, forgotten, &context).map(|deleted| {
                assert_eq!((deleted.deleted, deleted.done), (3, true), "{context}");
                deleted.lsn
            })
        }
        7 => {
            let missing = engine.delete_once(&key(client, 99), &Condition::IfPresent, &id);
            known(missing, forgotten, &context).map(|missing| {
                assert!(!missing.applied, "{context}");
                missing.lsn
            })
        }
        _ => {
            // The numbers in between went to the requests above.
            let key = key(client, number);
            let before = (1..=count).find(|before| {
                let serial = (count - before) * KEYS + number;
                serial > 0 && !matches!(serial % 13, 3 | 5 | 7 | 11)
            });
            let condition = match before {
                None => Condition::IfAbsent,
                Some(before) => Condition::IfValueEquals(value(count - before)),
            };
            let written = engine.put_once(&key, &value(count), &condition, &id);
            known(written, forgotten, &context).map(|written| {
                assert!(written.applied, "{context}: twice, or one before was lost: {written:?}");
                written.lsn
            })
        }
    };
    engine.wait_durable(lsn.unwrap_or_default()).unwrap();
}

/// Splits and merges, and checkpoints.
fn disturb(engine: &Engine, stop: &AtomicBool, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    while !stop.load(Ordering::Relaxed) {
        let shards = engine.shards();
        let chosen = random.random_range(0..shards.len());
        let id = shards.iter().map(|shard| shard.id.0).max().unwrap() + 1;
        let epoch = shards.iter().map(|shard| shard.epoch).max().unwrap() + 1;
        let cut = key(random.random_range(0..CLIENTS), random.random_range(0..KEYS));
        let shard = &shards[chosen];
        if let [left, right, ..] = &shards[chosen..]
            && (shards.len() > 4 || random.random_bool(0.4))
        {
            let (left, right, merged) = (left.id, right.id, ShardId(id));
            engine.merge_shards(&MergeShards { operation: 0, left, right, merged, epoch }).unwrap();
        } else if cut > shard.range.start && shard.range.contains(&cut) {
            let (left, right) = (ShardId(id), ShardId(id + 1));
            let split = SplitShard { operation: 0, shard: shard.id, key: cut, left, right, epoch };
            engine.split_shard(&split).unwrap();
        }
        if random.random_bool(0.5) {
            engine.checkpoint().unwrap();
        }
        std::thread::sleep(Duration::from_micros(random.random_range(0..3000)));
    }
}

fn run(seed: u64, options: &Options, rounds: usize) {
    let folder = fast_dir();
    let mut random = StdRng::seed_from_u64(seed);
    let mut disk = CrashDisk::new(folder.path().join("0")).unwrap();
    // Of each client: the lowest serial that it has not said to be acknowledged, the highest that was sent, and the
    // one below which all were acknowledged when the cut was over.
    let mut open: Vec<(u64, u64, u64)> = vec![(1, 0, 1); CLIENTS as usize];
    for round in 0..rounds {
        let context = format!("seed {seed} round {round}");
        let options = compressing(options, seed.wrapping_add(round as u64));
        let engine = Engine::open_on(disk.clone(), options).unwrap();
        let stop = AtomicBool::new(false);
        let acknowledged: Vec<AtomicU64> =
            open.iter().map(|(lowest, ..)| AtomicU64::new(*lowest)).collect();
        let sent: Vec<AtomicU64> = open.iter().map(|(_, sent, _)| AtomicU64::new(*sent)).collect();
        let next = folder.path().join((round + 1).to_string());
        let mut at_cut: Vec<u64> = Vec::new();
        let mut behind_cut: Vec<u64> = Vec::new();
        let mut cut_disk = None;
        std::thread::scope(|scope| {
            for client in 0..CLIENTS {
                let (lowest, highest, acknowledged_below) = open[client as usize];
                let (engine, stop, context) = (&engine, &stop, &context);
                let (acknowledged, sent) = (&acknowledged[client as usize], &sent[client as usize]);
                let mut random = StdRng::seed_from_u64(random.random());
                scope.spawn(move || {
                    let mut ack_below = lowest;
                    // What the crash left unanswered, some of it more than once; then new ones.
                    for serial in lowest.. {
                        if serial > highest && stop.load(Ordering::Relaxed) {
                            break;
                        }
                        sent.fetch_max(serial, Ordering::SeqCst);
                        let forgotten = serial < acknowledged_below;
                        for _ in 0..random.random_range(1..3) {
                            send(engine, client, serial, ack_below, forgotten, context);
                        }
                        // A client may acknowledge late.
                        if random.random_bool(0.02) {
                            ack_below = serial + 1;
                            acknowledged.store(ack_below, Ordering::SeqCst);
                        }
                    }
                });
            }
            let seed = random.random();
            let (engine, stop) = (&engine, &stop);
            scope.spawn(move || disturb(engine, stop, seed));
            std::thread::sleep(Duration::from_millis(random.random_range(5..80)));
            at_cut = acknowledged.iter().map(|count| count.load(Ordering::SeqCst)).collect();
            cut_disk = Some(if random.random_bool(0.3) {
                killed_to(&disk, &next, random.random())
            } else {
                let cut = PowerCut::random(random.random());
                cut_to(&disk, None, &next, &cut)
            });
            behind_cut = acknowledged.iter().map(|count| count.load(Ordering::SeqCst)).collect();
            stop.store(true, Ordering::Relaxed);
        });
        for (client, open) in open.iter_mut().enumerate() {
            // A round may end before a client has got to where it was in the one before.
            let forgotten_below = open.2.max(behind_cut[client]);
            *open = (at_cut[client], sent[client].load(Ordering::SeqCst), forgotten_below);
        }
        drop(engine);
        let old = std::mem::replace(&mut disk, cut_disk.unwrap());
        let _ = std::fs::remove_dir_all(vmemkv_engine::io::Disk::root(&*old));
    }
    let requests: u64 = open.iter().map(|(lowest, ..)| lowest).sum();
    assert!(requests > 2 * rounds as u64, "{requests} requests");
}

fn seed() -> u64 {
    let given = std::env::var("VMEMKV_CRASH_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = given.unwrap_or_else(|| {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        now.map_or(1, |now| now.as_nanos() as u64 & 0xffff_ffff)
    });
    println!("VMEMKV_CRASH_SEED={seed}");
    seed
}

#[test]
fn every_request_is_applied_once_over_crashes() {
    run(seed(), &Options::for_tests(), 25);
}

#[test]
fn every_request_is_applied_once_over_crashes_with_values_written_once() {
    run(seed(), &Options { write_once_bytes: 100, inline: false, ..Options::for_tests() }, 15);
}

fn id(serial: u64, ack_below: u64) -> RequestId {
    RequestId { session: 9, serial, ack_below }
}

/// M9: P(1) applied, its answer lost; P(2) acknowledged; P(1) retried: reads must not see 1, 2, 1.
#[test]
fn m09_a_retry_does_not_undo_a_later_write() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Engine::open(dir.path().join("d"), Options::for_tests()).unwrap();
    let engine = open();
    let put = |engine: &Engine, serial, value: &[u8]| {
        engine.put_once(b"k", value, &Condition::None, &id(serial, 1)).unwrap()
    };
    let first = put(&engine, 1, b"1");
    let second = put(&engine, 2, b"2");
    assert_eq!((first.existed, second.existed), (false, true));
    assert_eq!(put(&engine, 1, b"1"), first);
    assert_eq!(engine.get(b"k").unwrap().unwrap(), b"2");
    // Also after a replay, and after an open that has only the checkpoint.
    drop(engine);
    let engine = open();
    assert!(!put(&engine, 1, b"1").existed, "as it was answered then");
    assert_eq!(engine.get(b"k").unwrap().unwrap(), b"2");
    engine.close().unwrap();
    let engine = open();
    assert!(!put(&engine, 1, b"1").existed);
    assert_eq!(engine.get(b"k").unwrap().unwrap(), b"2");
    // Acknowledged, it is neither known nor applied again.
    engine.put_once(b"k", b"3", &Condition::None, &id(3, 3)).unwrap();
    let late = engine.put_once(b"k", b"1", &Condition::None, &id(1, 1)).unwrap_err();
    assert_eq!(late.kind(), ErrorKind::OutcomeUnknown);
    assert_eq!(engine.get(b"k").unwrap().unwrap(), b"3");
}

#[test]
fn a_condition_that_did_not_hold_does_not_hold_later() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path().join("d"), Options::for_tests()).unwrap();
    engine.put(b"k", b"old", &Condition::None).unwrap();
    let long = vec![7; 5000];
    engine.put(b"l", &long, &Condition::None).unwrap();
    let put = |key: &[u8], serial, condition| {
        engine.put_once(key, b"new", &condition, &id(serial, 1)).unwrap()
    };
    let first = put(b"k", 1, Condition::IfAbsent);
    assert_eq!(first.current.as_deref(), Some(&b"old"[..]));
    assert_eq!(put(b"l", 2, Condition::IfAbsent).current, Some(long.clone()));
    assert!(!put(b"m", 3, Condition::IfPresent).applied);
    let nothing = engine.delete_once(b"n", &Condition::None, &id(4, 1)).unwrap();
    assert!(nothing.applied && !nothing.existed);
    let empty = engine.delete_range_once(&KeyRange::new("x", "y"), 9, &id(5, 1)).unwrap();
    assert_eq!((empty.deleted, empty.done), (0, true));

    engine.delete(b"k", &Condition::None).unwrap();
    for key in [b"m", b"n", b"x"] {
        engine.put(key, b"later", &Condition::None).unwrap();
    }
    let again = put(b"k", 1, Condition::IfAbsent);
    assert_eq!((again.applied, again.current), (false, first.current));
    assert_eq!(engine.get(b"k").unwrap(), None);
    assert_eq!(put(b"l", 2, Condition::IfAbsent).current, Some(long));
    assert!(!put(b"m", 3, Condition::IfPresent).applied);
    engine.delete_once(b"n", &Condition::None, &id(4, 1)).unwrap();
    let again = engine.delete_range_once(&KeyRange::new("x", "y"), 9, &id(5, 1)).unwrap();
    assert_eq!((again.deleted, again.covered_to), (0, empty.covered_to));
    for key in [b"m", b"n", b"x"] {
        assert_eq!(engine.get(key).unwrap().unwrap(), b"later");
    }
}

#[test]
fn an_id_names_one_request() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path().join("d"), Options::for_tests()).unwrap();
    engine.put_once(b"k", b"1", &Condition::None, &id(1, 1)).unwrap();
    let kind = |result: vmemkv_engine::Result<()>| result.unwrap_err().kind();
    let other = engine.put_once(b"other", b"1", &Condition::None, &id(1, 1)).map(drop);
    assert_eq!(kind(other), ErrorKind::InvalidArgument);
    let batch = [Operation::Delete { key: b"k".to_vec() }];
    let batch = engine.write_batch_once(&batch, &id(1, 1)).map(drop);
    assert_eq!(kind(batch), ErrorKind::InvalidArgument);
    let range = engine.delete_range_once(&KeyRange::new("k", "l"), 1, &id(1, 1)).map(drop);
    assert_eq!(kind(range), ErrorKind::InvalidArgument);
    assert_eq!(engine.get(b"k").unwrap().unwrap(), b"1");
}

#[test]
fn calls_with_one_id_at_once_apply_once() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path().join("d"), Options::for_tests()).unwrap();
    for serial in 1..200 {
        let answers: Vec<_> = std::thread::scope(|scope| {
            let put = || {
                let condition = match serial {
                    1 => Condition::IfAbsent,
                    _ => Condition::IfValueEquals(value(serial - 1)),
                };
                engine.put_once(b"k", &value(serial), &condition, &id(serial, serial)).unwrap()
            };
            let calls: Vec<_> = (0..4).map(|_| scope.spawn(put)).collect();
            calls.into_iter().map(|call| call.join().unwrap()).collect()
        });
        assert!(answers.iter().all(|answer| *answer == answers[0] && answer.applied), "{serial}");
    }
}

#[test]
fn results_move_to_another_engine() {
    let dir = tempfile::tempdir().unwrap();
    let open = |name: &str| Engine::open(dir.path().join(name), Options::for_tests()).unwrap();
    let (source, target) = (open("a"), open("b"));
    source.put_once(b"k", b"1", &Condition::None, &id(1, 1)).unwrap();
    target.put_once(b"t", b"1", &Condition::None, &id(2, 1)).unwrap();
    target.import_results(&source.export_results().unwrap()).unwrap();
    target.checkpoint().unwrap();
    drop(target);
    let target = open("b");
    assert!(target.put_once(b"k", b"1", &Condition::None, &id(1, 1)).unwrap().applied);
    assert!(target.put_once(b"t", b"2", &Condition::None, &id(2, 1)).unwrap().applied);
    assert_eq!(target.get(b"k").unwrap(), None, "not applied here");
    assert_eq!(target.get(b"t").unwrap().unwrap(), b"1");
    assert_eq!(target.import_results(b"x").unwrap_err().kind(), ErrorKind::InvalidArgument);
}

/// The answer holds the end of the range, and goes to the log.
#[test]
fn a_range_with_the_longest_end_is_deleted_and_a_longer_one_refused() {
    let dir = fast_dir();
    let engine = Engine::open(dir.path(), Options::for_tests()).unwrap();
    for end_bytes in [MAX_KEY_BYTES + 1, MAX_KEY_BYTES + 2, 70_000] {
        for keys in [0, 1] {
            let id = RequestId { session: end_bytes as u64, serial: keys + 1, ack_below: 1 };
            let range = KeyRange::new("x", vec![b'y'; end_bytes]);
            let deleted = engine.delete_range_once(&range, 9, &id);
            let fits = end_bytes == MAX_KEY_BYTES + 1;
            let expected = if fits { Ok(keys) } else { Err(ErrorKind::InvalidArgument) };
            assert_eq!(deleted.map(|it| it.deleted).map_err(|error| error.kind()), expected);
            put_durable(&engine, b"x", b"it still takes writes");
        }
    }
}
