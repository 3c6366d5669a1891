//! Every field of `GetStatsResponse` says something: engines are brought to where each one changes.
//!
//! Under test: no field is 0 whatever happens, nor is one that comes later.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Instant;

use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage as _, Value};
use rustix::fs::{Advice, fadvise};
use rustix::io::Errno;
use vmemkv_engine::io::OsDisk;
use vmemkv_engine::io::testing::{Fault, FaultDisk, Operation as Io};
use vmemkv_engine::{
    Condition, Continue, DefragmentOptions, Engine, ErrorKind, KeyRange, MergeShards, Options,
    ScanOptions, ShardId, SplitShard, TryGet,
};

use super::*;
use crate::gate::GateDisk;
use crate::ownership::OwnedShard;

/// How long an event may take before the test fails.
const HANGS: Duration = Duration::from_secs(120);
/// Coprime to the step that puts them out of order.
const KEYS: usize = 4001;

/// The fields by their paths, and whether each has ever been set.
#[derive(Default)]
struct Seen(BTreeMap<String, bool>);

impl Seen {
    /// Looks at the statistics of an engine.
    fn look(&mut self, engine: &Engine) {
        self.look_with(engine, &engine.shards());
    }

    /// The same as if it had these shards.
    fn look_with(&mut self, engine: &Engine, shards: &[ShardInfo]) -> v1::GetStatsResponse {
        let owned = shards.iter().map(|shard| OwnedShard {
            shard: v1::Shard { shard_id: shard.id.0, ..v1::Shard::default() },
            state: ShardState::Serving,
            requests: Arc::default(),
            halves: Vec::new(),
            merged: None,
        });
        let table = Arc::new(ShardTable::new(1, 1, owned.collect()));
        let service = Service { uptime: Duration::from_secs(1), batches: 1, table };
        let answer = to_wire(&engine.stats(), shards, &engine.instances(), &service);
        let pool = DescriptorPool::decode(vmemkv_proto::FILE_DESCRIPTOR_SET).unwrap();
        let kind = pool.get_message_by_name("vmemkv.v1.GetStatsResponse").unwrap();
        self.walk("", &DynamicMessage::decode(kind, &*answer.encode_to_vec()).unwrap());
        answer
    }

    fn walk(&mut self, path: &str, message: &DynamicMessage) {
        for field in message.descriptor().fields() {
            let name = format!("{path}{}", field.name());
            let inside = format!("{name}.");
            match &*message.get_field(&field) {
                Value::Message(inner) => self.walk(&inside, inner),
                Value::List(items) => {
                    let messages = items.iter().filter_map(Value::as_message);
                    messages.for_each(|inner| self.walk(&inside, inner));
                    *self.0.entry(name).or_default() |= !items.is_empty();
                }
                _ => *self.0.entry(name).or_default() |= message.has_field(&field),
            }
        }
    }
}

fn open(dir: &Path, options: Options) -> Engine {
    Engine::open_on(Arc::new(OsDisk::new(dir)), options).unwrap()
}

fn key(number: usize) -> Vec<u8> {
    format!("key{number:05}").into_bytes()
}

fn put(engine: &Engine, key: &[u8], value: &[u8]) {
    engine.put(key, value, &Condition::None).unwrap();
}

/// Waits for an event.
fn until(what: &str, happens: impl Fn() -> bool) {
    let began = Instant::now();
    while !happens() {
        assert!(began.elapsed() < HANGS, "{what}: never");
        std::thread::yield_now();
    }
}

#[test]
fn every_field_changes() {
    let mut seen = Seen::default();
    all_operations(&mut seen);
    full_queues(&mut seen);
    no_memory(&mut seen);
    compressed(&mut seen);
    too_many_shards(&mut seen);
    no_disk(&mut seen);
    disk_reads(&mut seen);
    assert!(seen.0.len() > 80, "{:?}", seen.0);
    let never: Vec<_> = seen.0.iter().filter(|(_, set)| !**set).map(|(name, _)| name).collect();
    assert!(never.is_empty(), "always 0: {never:?}");
}

/// What callers may do, and jobs by call.
fn all_operations(seen: &mut Seen) {
    let dir = tempfile::tempdir().unwrap();
    let faults = FaultDisk::new(Arc::new(OsDisk::new(dir.path())));
    let disk = GateDisk::new(faults.clone());
    let options = Options {
        write_once_bytes: usize::MAX,
        wal_segment_bytes: 4 << 20,
        ..Options::for_tests()
    };
    let engine = &Engine::open_on(disk.clone(), options).unwrap();

    // Far from key order. What comes behind it fills the segment up: an open one is left alone.
    (0..KEYS).for_each(|step| put(engine, &key(step * 1237 % KEYS), &[1; 900]));
    (0..200).for_each(|number| put(engine, format!("z{number}").as_bytes(), &[1; 100_000]));
    engine.put_expiring(b"soon", b"gone", 1, &Condition::None, None).unwrap();
    until("a key expires", || engine.get(b"soon").unwrap().is_none());
    engine.checkpoint().unwrap();
    let all = DefragmentOptions { min_dead_ratio: 0.1, max_bytes: 0 };
    let ordered = engine.put_in_order(&all, &|_| Continue::Yes).unwrap();
    assert!(ordered.records_moved >= KEYS as u64, "{ordered:?}");
    // More than a segment, of which every other record dies.
    let large = |number| format!("y{number}").into_bytes();
    (0..300).for_each(|number| put(engine, &large(number), &[1; 100_000]));
    for number in (0..300).step_by(2) {
        engine.delete(&large(number), &Condition::None).unwrap();
    }
    engine.checkpoint().unwrap();
    let emptied = engine.defragment(&all, &|_| Continue::Yes).unwrap();
    assert!(emptied.segments > 0, "{emptied:?}");
    engine.checkpoint().unwrap();

    put(engine, b"a", b"inline");
    put(engine, b"b", &[1; 100]);
    put(engine, b"b", &[2; 100]);
    engine.put(b"b", b"", &Condition::IfAbsent).unwrap();
    engine.delete(b"a", &Condition::None).unwrap();
    engine.delete_range(&KeyRange::new("z1", "z2"), 1000).unwrap();
    assert!(engine.get(b"b").unwrap().is_some() && engine.get(b"a").unwrap().is_none());
    engine.scan(&ScanOptions::default()).unwrap();
    put(engine, b"a", b"inline");
    engine.reorganize(None).unwrap();
    seen.look(engine);

    wait_for_the_log(engine, &disk);
    faults.inject(Fault::new(&[Io::Create], Errno::NOSPC.raw_os_error()).in_path("t1/"));
    put(engine, b"b", &[3; 100]);
    assert_eq!(engine.checkpoint().unwrap_err().kind(), ErrorKind::DiskFull);

    put(engine, b"c", &[1; 100]);
    let (left, right, merged) = (ShardId(1001), ShardId(1002), ShardId(1003));
    let (operation, shard) = (0, engine.shards()[0].id);
    let split = SplitShard { operation, shard, key: b"k".to_vec(), left, right, epoch: 10 };
    engine.split_shard(&split).unwrap();
    seen.look(engine);
    engine.merge_shards(&MergeShards { operation, left, right, merged, epoch: 11 }).unwrap();
    seen.look(engine);
}

/// A read and a checkpoint come to what is not durable yet.
fn wait_for_the_log(engine: &Engine, disk: &GateDisk) {
    let base_bytes = || engine.stats().value_log.base_bytes;
    let before = base_bytes();
    let gate = disk.close(Io::Sync, "wal/");
    put(engine, b"b", &[4; 100]);
    gate.reached();
    assert!(matches!(engine.try_get(b"b"), Ok(TryGet::Pending(_))));
    std::thread::scope(|scope| {
        // In here: when a check fails it opens, and the others end.
        let gate = gate;
        let checkpoint = scope.spawn(|| engine.checkpoint());
        // Its next step is to wait.
        until("a new base", || base_bytes() > before);
        std::thread::sleep(Duration::from_millis(5));
        gate.open();
        checkpoint.join().unwrap().unwrap();
    });
}

/// Writers wait for room: in an append region, and in the ring of the log, which has it for three of
/// the largest values.
fn full_queues(seen: &mut Seen) {
    let dir = tempfile::tempdir().unwrap();
    let disk = GateDisk::new(Arc::new(OsDisk::new(dir.path())));
    let options = Options {
        write_once_bytes: usize::MAX,
        wal_segment_bytes: 40 << 20,
        value_segment_bytes: (8 << 20) + (16 << 10),
        ..Options::for_tests()
    };
    let most = options.append_capacity;
    let engine = &Engine::open_on(disk.clone(), options).unwrap();
    (0..=most).for_each(|number| put(engine, &key(number), b"1"));
    let gate = disk.close(Io::Sync, "wal/");
    std::thread::scope(|scope| {
        let gate = gate;
        let write = || (0..6).for_each(|number| put(engine, &key(number), &vec![1; 8 << 20]));
        let writer = scope.spawn(write);
        until("a full ring", || engine.stats().wal.stalls > 0);
        gate.open();
        writer.join().unwrap();
    });
    seen.look(engine);
}

fn no_memory(seen: &mut Seen) {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), Options { memory_budget_bytes: Some(1), ..Options::for_tests() });
    let refused = engine.put(b"k", b"v", &Condition::None).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::MemoryFull);
    seen.look(&engine);
}

fn too_many_shards(seen: &mut Seen) {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), Options::for_tests());
    let mut shard = engine.shards().remove(0);
    for (bound_bytes, fitting) in [(1, SHARDS_MAX), (4096, BOUND_BYTES_MAX / 4096)] {
        shard.range.start = vec![1; bound_bytes];
        let answer = seen.look_with(&engine, &vec![shard.clone(); fitting + 3]);
        assert_eq!((answer.shards.len(), answer.shards_left_out), (fitting, 3));
    }
}

fn compressed(seen: &mut Seen) {
    let dir = tempfile::tempdir().unwrap();
    let compression = vmemkv_engine::Compression::Lz4;
    let engine = open(dir.path(), Options { compression, ..Options::for_tests() });
    put(&engine, b"k", &[1; 1000]);
    seen.look(&engine);
}

/// Puts are slowed down while dead bytes are reclaimed, and refused when there are none.
fn no_disk(seen: &mut Seen) {
    let small =
        |background| Options { capacity_bytes: Some(64 << 20), background, ..Options::for_tests() };
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), small(true));
    let pauses = || {
        let counters = engine.stats().counters;
        counters.stalls_disk + counters.stalls_debt
    };
    until("a pause", || {
        for number in 0..50 {
            // On a slow machine one may be refused, which is no matter here.
            let _ = engine.put(&key(number), &[1; 100_000], &Condition::None);
        }
        pauses() > 0
    });
    seen.look(&engine);
    drop(engine);

    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), small(false));
    let refused =
        (0..).find_map(|number| engine.put(&key(number), &[1; 100_000], &Condition::None).err());
    assert_eq!(refused.unwrap().kind(), ErrorKind::DiskFull);
    seen.look(&engine);
}

/// What comes from the disk, one record of it damaged.
fn disk_reads(seen: &mut Seen) {
    const VALUE: usize = 10_000;
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), Options::for_tests());
    (0..200).for_each(|number| put(&engine, &key(number), &[1; VALUE]));
    engine.close().unwrap();
    for entry in std::fs::read_dir(dir.path().join("t2")).unwrap() {
        let file = File::options().write(true).open(entry.unwrap().path()).unwrap();
        // Inside a value, for there is little else.
        file.write_all_at(&[0xee; 8], 100 * VALUE as u64).unwrap();
        file.sync_all().unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    }
    let engine = open(dir.path(), Options::for_tests());
    if (0..200).any(|number| matches!(engine.try_get(&key(number)), Ok(TryGet::Cold))) {
        let failed = (0..200).filter(|number| engine.get(&key(*number)).is_err()).count();
        assert_eq!(failed, 1);
    } else {
        println!("this file system keeps its files in memory: nothing comes from the disk");
        for name in ["cold_reads", "corrupt_reads"] {
            seen.0.insert(format!("operations.{name}"), true);
        }
    }
    seen.look(&engine);
}
