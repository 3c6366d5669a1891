//! The stores against openraft's own suite, and what a data directory may be.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _, RaftStateMachine as _};
use openraft::testing::{StoreBuilder, Suite, log_id};
use openraft::{EntryPayload, RaftLogReader as _};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::timeout;

use super::database::{Database, FORMAT_VERSION, META, keys};
use super::log_store::LogStore;
use super::state_machine::StateMachine;
use super::types::{Entry, IoError, SnapshotMeta, StorageError, TypeConfig};
use crate::error::Error;
use crate::state::{Action, Command};

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError> {
        let failed = |error: &dyn std::fmt::Display| {
            StorageError::from(IoError::read(openraft::AnyError::error(error.to_string())))
        };
        let dir = tempfile::tempdir().map_err(|error| failed(&error))?;
        let db = Database::open(&dir.path().join("data"), 1).map_err(|error| failed(&error))?;
        let machine = StateMachine::open(db.clone()).map_err(|error| failed(&error))?;
        // The suite purges what it has never applied.
        Ok((dir, LogStore::new(db, watch::channel(u64::MAX).1), machine))
    }
}

#[test]
fn the_stores_pass_the_suite_of_openraft() {
    Suite::test_all(Builder).unwrap();
}

fn open(dir: &TempDir) -> Result<Database, Error> {
    Database::open(dir.path(), 7)
}

fn stores(dir: &TempDir) -> (LogStore, StateMachine) {
    let db = open(dir).unwrap();
    let machine = StateMachine::open(db.clone()).unwrap();
    (LogStore::new(db, machine.stored_entries()), machine)
}

#[tokio::test]
async fn the_log_gives_way_to_a_snapshot_only_once_that_is_stored() {
    for (snapshot, is_good) in [(&b""[..], true), (b"not a snapshot", false)] {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, mut machine) = stores(&dir);
        let (mut purger, last) = (log.clone(), log_id(1, 1, 20));
        let mut purge = pin!(purger.purge(last));
        timeout(Duration::from_millis(200), &mut purge).await.unwrap_err();
        let meta = SnapshotMeta { last_log_id: Some(last), ..SnapshotMeta::default() };
        let installed = machine.install_snapshot(&meta, Box::new(snapshot.to_vec())).await;
        drop(machine);
        assert_eq!((installed.is_ok(), purge.await.is_ok()), (is_good, is_good));
        assert_eq!(log.get_log_state().await.unwrap().last_log_id, is_good.then_some(last));
    }
}

#[tokio::test]
async fn a_member_that_lags_is_sent_few_large_entries_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _machine) = stores(&dir);
    // Twice as large in the log, where keys are in hex.
    let entries = [100, 12, 12, 12].into_iter().zip(0..).map(|(key_kib, index)| {
        let boundaries = vec![Bytes::from(vec![7; key_kib << 10])];
        let action = Action::CreateCluster { cluster_id: 7, lease_ms: 1, boundaries };
        let command = Command { client: 1, serial: index, ack_below: 0, action };
        Entry { log_id: log_id(1, 1, index), payload: EntryPayload::Normal(command) }
    });
    log.blocking_append(entries.collect::<Vec<_>>()).await.unwrap();
    assert_eq!(log.limited_get_log_entries(0, 4).await.unwrap().len(), 1);
    assert_eq!(log.limited_get_log_entries(1, 4).await.unwrap().len(), 2);
    assert_eq!(log.try_get_log_entries(..).await.unwrap().len(), 4);
}

#[test]
fn the_id_of_a_data_directory_stays() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(open(&dir).unwrap().router_id(), 7);
    assert_eq!(Database::open(dir.path(), 8).unwrap().router_id(), 7);
}

#[test]
fn a_data_directory_in_use_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let _held = open(&dir).unwrap();
    let error = open(&dir).err().unwrap();
    assert!(matches!(&error, Error::DataInUse(path) if path == dir.path()), "{error}");
}

#[test]
fn a_directory_of_something_else_is_refused_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("MANIFEST"), b"engine").unwrap();
    let error = open(&dir).err().unwrap();
    assert!(matches!(&error, Error::ForeignData { .. }), "{error}");
    assert!(error.to_string().contains("MANIFEST"), "{error}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn a_file_that_is_no_store_is_refused_and_left_alone() {
    for text in [&b"not a store"[..], b"", &[7; 10_000]] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("router.redb");
        std::fs::write(&path, text).unwrap();
        let error = open(&dir).err().unwrap();
        assert!(matches!(&error, Error::ForeignData { .. }), "{error}");
        assert_eq!(std::fs::read(&path).unwrap(), text);
    }
}

#[test]
fn a_store_of_another_kind_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    drop(redb::Database::create(dir.path().join("router.redb")).unwrap());
    let error = open(&dir).err().unwrap();
    assert!(matches!(&error, Error::ForeignData { .. }), "{error}");
}

#[test]
fn a_newer_format_is_refused_by_number() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(&dir).unwrap());
    let db = redb::Database::open(dir.path().join("router.redb")).unwrap();
    let txn = db.begin_write().unwrap();
    let format = br#"{"kind": "vmemkv-router", "version": 99, "more": true}"#;
    txn.open_table(META).unwrap().insert(keys::FORMAT, &format[..]).unwrap();
    txn.commit().unwrap();
    drop(db);
    let error = open(&dir).err().unwrap();
    let expected = |error: &Error| {
        matches!(error, Error::NewerFormat { found: 99, supported: FORMAT_VERSION, .. })
    };
    assert!(expected(&error), "{error}");
    assert!(error.to_string().contains("99"), "{error}");
}

#[test]
fn what_a_crash_left_of_a_new_store_is_no_obstacle() {
    let dir = tempfile::tempdir().unwrap();
    drop(redb::Database::create(dir.path().join("router.redb.new")).unwrap());
    assert_eq!(open(&dir).unwrap().router_id(), 7);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}
