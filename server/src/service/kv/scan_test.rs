//! Scans, watches, checksums and frames that nobody waits for any more.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc as threads};
use std::task::Poll;
use std::time::Duration;

use futures::poll;
use http::HeaderMap;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tonic::{Code, Status};
use vmemkv_engine::{Condition, Engine, Options};
use vmemkv_proto::convert::Scan;
use vmemkv_proto::{ErrorKind, v1};
use vmemkv_secure::Access;

use super::caller::{Caller, Stop};
use super::scan::ScanRun;
use super::{batch_put, checksum, scan, watch};
use crate::clock::ManualClock;
use crate::config::Config;
use crate::io_pool::Class;
use crate::layers::Deadline;
use crate::node::Node;
use crate::ownership::{OwnedShard, ShardState, ShardTable};

const NODE: u64 = 7;
const KEYS: usize = 100;

/// A node that owns everything and has a lease.
pub(super) fn node(engine: Engine) -> Arc<Node> {
    node_with(engine, Arc::default())
}

fn node_with(engine: Engine, clock: Arc<ManualClock>) -> Arc<Node> {
    let node = Node::new(Config::default(), "here:1".to_owned(), String::new(), clock, None);
    node.set_engine(engine);
    let shard = v1::Shard { shard_id: 1, epoch: 1, node_id: NODE, ..v1::Shard::default() };
    let (state, requests) = (ShardState::Serving, Arc::default());
    let all = OwnedShard { shard, state, requests, halves: Vec::new(), merged: None };
    node.ownership.set_table(ShardTable::new(NODE, 1, vec![all]));
    node.ownership.renew(Duration::ZERO, 1000);
    Arc::new(node)
}

/// Keeps all threads of a class busy, until the result is dropped.
pub(super) async fn occupy(node: &Arc<Node>, class: Class) -> Vec<threads::Sender<()>> {
    let mut ends = Vec::new();
    for _ in 0..node.config.io_threads {
        let ((began, begun), (end, ended)) = (oneshot::channel(), threads::channel());
        let job = move || {
            began.send(()).unwrap();
            ended.recv()
        };
        let node = Arc::clone(node);
        tokio::spawn(async move { node.pool.run(class, job).await });
        begun.await.unwrap();
        ends.push(end);
    }
    ends
}

fn puts(count: usize) -> v1::BatchPutRequest {
    let put = |number: usize| {
        let (key, value) = (format!("k{number:05}").into(), vec![7; 1000].into());
        let put = v1::PutOperation { key, value, ..Default::default() };
        v1::BatchOperation { operation: Some(v1::batch_operation::Operation::Put(put)) }
    };
    v1::BatchPutRequest { operations: (0..count).map(put).collect(), ..Default::default() }
}

/// Who waits for so long from now on, in the words of `grpc-timeout`.
pub(super) fn waiting(node: &Arc<Node>, timeout: &str) -> Caller {
    let mut headers = HeaderMap::new();
    headers.insert("grpc-timeout", timeout.parse().unwrap());
    let (deadline, access) = (Deadline::of(&headers), Access::default());
    let holding = vmemkv_secure::Holding::new(&node.buffers, Arc::default());
    Caller { node: Arc::clone(node), deadline, access, holding }
}

/// Expects a stream that cannot go on to end with its deadline, and another one with its caller.
pub(super) async fn given_up<T: std::fmt::Debug>(
    node: &Arc<Node>,
    begin: impl Fn(Caller) -> mpsc::Receiver<Result<T, Status>>,
) {
    let patience = Duration::from_secs(20);
    let mut late = begin(waiting(node, "200m"));
    let last = timeout(patience, late.recv()).await.expect("it outlives its deadline");
    assert_eq!(last.unwrap().unwrap_err().code(), Code::DeadlineExceeded);

    let gone = || node.metrics.stopped_by_caller.load(Ordering::Relaxed);
    let (before, mut left) = (gone(), begin(waiting(node, "1H")));
    assert!(timeout(Duration::from_millis(50), left.recv()).await.is_err(), "it has not waited");
    drop(left);
    let ended = async {
        while gone() == before {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(patience, ended).await.expect("it outlives its caller");
}

#[tokio::test]
async fn a_scan_or_watch_that_is_given_up_waits_no_longer_for_a_thread() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(Engine::open(dir.path(), Options::for_tests()).unwrap());
    let _others = occupy(&node, Class::Read).await;
    let (all, changes) = (v1::ScanRequest::default, v1::WatchRequest::default);
    given_up(&node, |caller| scan::serve(caller, all()).unwrap().into_inner()).await;
    given_up(&node, |caller| watch::serve(caller, changes()).unwrap().into_inner()).await;
}

/// Field fault 43: the caller has gone after a millisecond, without a word, and the server reads on. Nobody
/// takes what this scan reads, so that only the deadline can end it.
#[tokio::test]
async fn ff43_a_deadline_of_a_millisecond_ends_a_long_scan() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path(), Options::for_tests()).unwrap();
    for number in 0..KEYS {
        let key = format!("k{number:05}");
        engine.put(key.as_bytes(), &[7; 100_000], &Condition::None).unwrap();
    }
    let node = node(engine);
    let caller = waiting(&node, "1m");
    let scan = Scan::try_from(v1::ScanRequest::default()).unwrap();
    let (out, mut parts) = mpsc::channel(1);
    let mut run = ScanRun::new(caller, scan);
    let ended = run.deliver(&out, |part| part.entries.len());
    let ended = timeout(Duration::from_secs(60), ended).await.unwrap();
    let Err(Stop::Failed(error)) = ended else { panic!("{ended:?}") };
    assert_eq!(error.kind, ErrorKind::DeadlineExceeded);
    assert_eq!(node.metrics.stopped_by_deadline.load(Ordering::Relaxed), 1);
    let read = parts.try_recv().map_or(0, Result::unwrap);
    assert!(read < KEYS && parts.try_recv().is_err(), "{read}");
}

/// The same of a checksum. The transport answers its caller in time whatever the work does, so it is called alone.
#[tokio::test]
async fn ff43_a_checksum_is_not_made_after_its_deadline() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Engine::open(dir.path(), Options::for_tests()).unwrap();
    engine.put(b"k", b"v", &Condition::None).unwrap();
    let node = node(engine);
    let caller = waiting(&node, "1m");
    caller.deadline.passed().await;
    let error = checksum::checksum(&caller, v1::ChecksumRequest::default()).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::DeadlineExceeded);
    assert_eq!(node.engine().unwrap().stats().counters.scan_entries, 0);
}

/// The same of a frame of writes: what was not begun by then is not done.
#[tokio::test]
async fn ff43_a_deadline_of_a_millisecond_ends_a_long_frame() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(Engine::open(dir.path(), Options::for_tests()).unwrap());
    let frame = puts(4096);
    let (out, _answers) = mpsc::channel(1);
    let begun = batch_put::begin(waiting(&node, "1m"), frame, 4096, out).await;
    let Err(Stop::Failed(error)) = begun else { panic!("it was done to its end") };
    assert_eq!(error.kind, ErrorKind::DeadlineExceeded);
    assert!(node.engine().unwrap().stats().counters.puts < 4096);
}

#[tokio::test]
async fn a_frame_that_is_given_up_while_it_waits_for_a_thread_is_not_applied() {
    let dir = tempfile::tempdir().unwrap();
    let node = node(Engine::open(dir.path(), Options::for_tests()).unwrap());
    for (atomic, leaves) in [(false, false), (false, true), (true, false), (true, true)] {
        let others = occupy(&node, Class::Write).await;
        let caller = waiting(&node, if leaves { "1H" } else { "1S" });
        let (out, mut answers) = mpsc::channel(1);
        let frame = v1::BatchPutRequest { atomic, ..puts(1) };
        let mut begun = pin!(batch_put::begin(caller.clone(), frame, 1, out));
        assert!(poll!(&mut begun).is_pending());
        if leaves {
            answers.close();
            assert!(matches!(poll!(begun), Poll::Ready(Err(Stop::Gone))), "atomic: {atomic}");
            drop(others);
        } else {
            caller.deadline.passed().await;
            drop(others);
            assert!(begun.await.is_err(), "atomic: {atomic}");
        }
        // Whatever had a thread or waited for one has ended then.
        drop(occupy(&node, Class::Write).await);
        assert_eq!(node.engine().unwrap().stats().counters.puts, 0);
    }
}

#[tokio::test]
async fn a_scan_whose_lease_ends_while_it_waits_for_a_thread_holds_no_buffers() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), Arc::<ManualClock>::default());
    let engine = Engine::open(dir.path(), Options::for_tests()).unwrap();
    engine.put(b"k", &[7; 100_000], &Condition::None).unwrap();
    let node = node_with(engine, Arc::clone(&clock));
    let (others, caller) = (occupy(&node, Class::Read).await, waiting(&node, "1H"));
    let (out, _parts) = mpsc::channel(1);
    let mut run = ScanRun::new(caller.clone(), Scan::default());
    let mut ended = pin!(run.deliver(&out, drop));
    assert!(poll!(&mut ended).is_pending());
    clock.advance(Duration::from_secs(60));
    drop(others);
    assert!(ended.await.is_err());
    assert!(poll!(pin!(caller.holding.drained())).is_ready());
}
