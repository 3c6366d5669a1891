//! When a [`FrameReader`] waits, and what it has sent by then.

use std::sync::Arc;

use vmemkv_engine::io::OsDisk;
use vmemkv_engine::io::testing::Operation;
use vmemkv_engine::{Condition, Engine, Options};
use vmemkv_proto::v1;

use super::lane::{BURST_PIECES, Lane};
use super::reader::FrameReader;
use super::turn::Turns;
use crate::gate::GateDisk;
use crate::service::kv::caller::Caller;
use crate::service::kv::scan_test::{given_up, node};

#[tokio::test]
async fn a_frame_that_is_given_up_waits_no_longer_for_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let disk = GateDisk::new(Arc::new(OsDisk::new(dir.path())));
    let node = node(Engine::open_on(disk.clone(), Options::for_tests()).unwrap());
    let _sync = disk.close(Operation::Sync, "wal/");
    node.engine().unwrap().put(b"k", b"v", &Condition::None).unwrap();
    given_up(&node, |caller| {
        let frame = v1::BatchGetRequest { keys: vec!["k".into()], ..Default::default() };
        let (out, answers) = tokio::sync::mpsc::channel(1);
        let mut lane = Lane::new(caller, out);
        let reader = FrameReader::begin(&mut lane, frame, 1).unwrap();
        tokio::spawn(async move { reader.finish(lane, &Turns::new()).await });
        answers
    })
    .await;
}

#[tokio::test]
async fn a_burst_of_long_values_has_fewer_pieces() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(Engine::open(dir.path(), Options::for_tests()).unwrap());
    for (value_bytes, expected) in [(4 << 10, BURST_PIECES), (16 << 10, BURST_PIECES - 1)] {
        let engine = node.engine().unwrap();
        engine.put(b"k", &vec![1; value_bytes], &Condition::None).unwrap();
        engine.checkpoint().unwrap();
        engine.get(b"k").unwrap();
        let ((out, pieces), turns) = (tokio::sync::mpsc::channel(BURST_PIECES), Turns::new());
        let mut lane = Lane::new(Caller::of(&node, &tonic::Request::new(())), out);
        let frame = v1::BatchGetRequest { keys: vec!["k".into(); 200], ..Default::default() };
        let mut reader = FrameReader::begin(&mut lane, frame, 200).unwrap();
        let mut read = Box::pin(reader.read_at_hand(&mut lane, &turns));
        for _ in 0..10 {
            assert!(futures::poll!(&mut read).is_pending());
        }
        assert_eq!(pieces.len(), expected);
    }
}

#[tokio::test]
async fn earlier_frames_are_sent_while_one_waits_for_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let disk = GateDisk::new(Arc::new(OsDisk::new(dir.path())));
    let node = node(Engine::open_on(disk.clone(), Options::for_tests()).unwrap());
    let _sync = disk.close(Operation::Sync, "wal/");
    node.engine().unwrap().put(b"k", b"v", &Condition::None).unwrap();
    let ((out, mut pieces), turns) = (tokio::sync::mpsc::channel(1), Turns::new());
    let mut lane = Lane::new(Caller::of(&node, &tonic::Request::new(())), out);
    let mut read = async |key: &'static str| {
        let frame = v1::BatchGetRequest { keys: vec![key.into()], ..Default::default() };
        let mut reader = FrameReader::begin(&mut lane, frame, 1).unwrap();
        (reader.read_at_hand(&mut lane, &turns).await.unwrap(), reader)
    };
    assert!(read("missing").await.0);
    let (is_finished, reader) = read("k").await;
    assert!(!is_finished && pieces.is_empty());
    let mut rest = Box::pin(reader.finish(lane, &turns));
    assert!(futures::poll!(&mut rest).is_pending() && turns.has_waiters());
    assert!(pieces.try_recv().unwrap().is_ok());
}
