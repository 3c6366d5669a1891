//! Deletes while puts wait for space.

use std::time::Duration;

use tokio::sync::mpsc;
use vmemkv_engine::{Condition, Engine, Options};
use vmemkv_proto::v1;
use vmemkv_proto::v1::batch_operation::Operation;

use super::scan_test::{node, occupy, waiting};
use super::{batch_put, delete_range, point};
use crate::io_pool::Class;

/// Field fault 7: on a full disk each put waits for space, and many callers put. Nobody could make room if
/// deletes waited behind all of them.
#[tokio::test]
async fn ff07_deletes_do_not_wait_behind_puts_that_wait_for_space() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path(), Options::for_tests()).unwrap();
    for key in ["a", "b", "c", "d"] {
        engine.put(key.as_bytes(), b"v", &Condition::None).unwrap();
    }
    let node = node(engine);
    let puts = occupy(&node, Class::Write).await;
    let deletes = async {
        let one = v1::DeleteRequest { key: "a".into(), ..Default::default() };
        assert!(point::delete(&node, one).await.unwrap().existed);
        let (start, end) = ("b".into(), "c".into());
        let range = v1::DeleteRangeRequest { start, end, ..Default::default() };
        assert_eq!(delete_range::delete_range(&node, range).await.unwrap().deleted, 1);
        for (atomic, key) in [(false, "c"), (true, "d")] {
            let delete = v1::DeleteOperation { key: key.into(), ..Default::default() };
            let operation = Some(Operation::Delete(delete));
            let operations = vec![v1::BatchOperation { operation }];
            let frame = v1::BatchPutRequest { operations, atomic, ..Default::default() };
            let (out, mut answers) = mpsc::channel(1);
            batch_put::begin(waiting(&node, "1H"), frame, 1, out).await.unwrap().await;
            assert!(answers.recv().await.unwrap().unwrap().message.results[0].existed);
        }
    };
    let deleted = tokio::time::timeout(Duration::from_secs(20), deletes).await;
    drop(puts);
    deleted.expect("they wait for the puts");
}
