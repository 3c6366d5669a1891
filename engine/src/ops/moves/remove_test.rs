//! An instance that changes between the decision to remove it and its removal.

use std::sync::Arc;
use std::time::Duration;

use crate::api::{Condition, MoveId, PrepareImport, ShardEnd};
use crate::engine::Engine;
use crate::options::{Options, Sharding};
use crate::types::{KeyRange, ShardId};

#[test]
fn an_import_does_not_wipe_what_is_served_again_while_it_wipes_a_neighbour() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { sharding: Sharding::Managed, ..Options::for_tests() };
    let engine = Engine::open(dir.path(), options).unwrap();
    let by = |operation| MoveId { operation, attempt: 1 };
    for (id, range) in [(1, KeyRange::new("", "m")), (2, KeyRange::new("m", ""))] {
        engine.create_shard(ShardId(id), &range, 1).unwrap();
        let frozen = engine.freeze_shard(ShardId(id), 1, Duration::from_secs(60)).unwrap();
        let end = ShardEnd { revision: frozen.revision, expiry_ms: 0 };
        engine.seal_shard(ShardId(id), 1, by(id), &end).unwrap();
    }
    let first = Arc::clone(&engine.core.store.table.load().shards()[0].structural);
    let import =
        PrepareImport { shard: ShardId(3), range: KeyRange::all(), epoch: 5, by: by(3), bytes: 0 };
    std::thread::scope(|scope| {
        let busy = first.lock();
        let prepared = scope.spawn(|| engine.prepare_import(&import));
        // Enough for it to judge both.
        std::thread::sleep(Duration::from_millis(100));
        engine.unseal_shard(ShardId(2), by(2)).unwrap();
        engine.put(b"z", b"kept", &Condition::None).unwrap();
        drop(busy);
        prepared.join().unwrap().unwrap_err();
    });
    assert_eq!(engine.get(b"z").unwrap().unwrap(), b"kept");
}
