//! Frames in, answers out: whole frames as a proxy passes them on ([`BatchGetAnswers`],
//! [`BatchPutAnswers`]), and endless streams of keys or operations cut into frames.
//!
//! Invariants: an answer stays below what stock clients accept, unless one value alone is larger;
//! results do not wait long for others to go with; the errors of one answer share a budget; at most
//! [`FRAMES_IN_FLIGHT`] frames of a stream are sent before the first of them has been read to its end.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, Fuse, Stream, StreamExt as _, unfold};
use futures::{FutureExt as _, future};
use tokio::task::JoinHandle;
use vmemkv_proto::limits::{
    ANSWER_MAX_BYTES, ANSWER_TARGET_BYTES, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS,
};
use vmemkv_proto::status::ErrorBudget;
use vmemkv_proto::{ApiError, ErrorKind, v1};

use super::atomic;
use super::core::Core;
use super::frame::{FrameKind, FrameRun, Gets, Puts, PutsExtra};
use super::gate::{GateGuard, KeyGate};
use super::pacer::Pacer;
use super::step::Step;
use crate::deadline::Deadline;
use crate::error::Error;

/// Frames of one stream under way at once.
pub(crate) const FRAMES_IN_FLIGHT: usize = 8;

/// How long results wait for others of their answer: whoever asked may not wait for all.
const SLICE: Duration = Duration::from_millis(500);
/// So many bytes of results wait for no others: they are encoded again while they are in the processor's cache.
const PASSED_ON_BYTES: usize = 64 << 10;

/// A frame that is answered in messages.
struct Answers<K: FrameKind> {
    id: u64,
    run: FrameRun<K>,
    /// A result that did not fit into the last message.
    held: Option<K::Result>,
    done: bool,
}

impl<K: FrameKind> Answers<K> {
    fn new(id: u64, run: FrameRun<K>) -> Self {
        Self { id, run, held: None, done: false }
    }

    /// Index of the first result, results, whether these are the last.
    async fn next(&mut self) -> Option<(u64, Vec<K::Result>, bool)> {
        if self.done {
            return None;
        }
        let first = self.run.index() - usize::from(self.held.is_some());
        let mut budget = ErrorBudget::new();
        let mut results = Vec::new();
        let mut bytes = 0;
        let slice = Deadline::within(SLICE);
        while bytes < ANSWER_TARGET_BYTES {
            let next = match self.held.take().or_else(|| self.run.next_at_hand()) {
                Some(result) => Some(result),
                None if bytes >= PASSED_ON_BYTES => break,
                None if !results.is_empty() && !self.run.has_next_by(slice).await => break,
                None => self.run.next().await,
            };
            let Some(mut result) = next else { break };
            let more = K::result_bytes(&result);
            if !results.is_empty() && bytes + more > ANSWER_MAX_BYTES {
                self.held = Some(result);
                break;
            }
            bytes += more;
            if let Some(error) = K::error(&result) {
                result = K::failed(budget.encode(&ApiError::from(error.clone())));
            }
            results.push(result);
        }
        self.done = self.held.is_none() && self.run.index() >= self.run.len();
        Some((first as u64, results, self.done))
    }
}

/// The answers to a frame of BatchGet, in order.
pub struct BatchGetAnswers(Answers<Gets>);

impl BatchGetAnswers {
    pub(super) async fn start(
        core: &Arc<Core>,
        request: v1::BatchGetRequest,
        pacer: Option<Arc<dyn Pacer>>,
        deadline: Deadline,
        step: Step,
    ) -> Self {
        let run = FrameRun::start(core, request.keys, (), pacer, deadline, step).await;
        Self(Answers::new(request.id, run))
    }

    /// The next answer; none: the last one, which says that it is `done`, has been given.
    pub async fn next(&mut self) -> Option<v1::BatchGetResponse> {
        let (first, results, done) = self.0.next().await?;
        Some(v1::BatchGetResponse { id: self.0.id, first, results, done })
    }
}

impl fmt::Debug for BatchGetAnswers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BatchGetAnswers({})", self.0.id)
    }
}

/// The answers to a frame of BatchPut, in order.
pub struct BatchPutAnswers {
    id: u64,
    answers: PutAnswers,
}

enum PutAnswers {
    /// Of several servers, put together.
    Parts(Box<Answers<Puts>>),
    /// Of the only server of an atomic frame.
    Whole(std::vec::IntoIter<v1::BatchPutResponse>),
}

impl BatchPutAnswers {
    pub(super) async fn start(
        core: &Arc<Core>,
        request: v1::BatchPutRequest,
        pacer: Option<Arc<dyn Pacer>>,
        deadline: Deadline,
        step: Step,
    ) -> Self {
        let id = request.id;
        if request.atomic {
            let deadline = deadline.min(Deadline::within(step.whole));
            let answers = atomic::answers(core, request, deadline).await.into_iter();
            return Self { id, answers: PutAnswers::Whole(answers) };
        }
        let v1::BatchPutRequest { operations, request_id, serial_offsets, .. } = request;
        let extra = PutsExtra { request_id, serial_offsets };
        let run = FrameRun::start(core, operations, extra, pacer, deadline, step).await;
        Self { id, answers: PutAnswers::Parts(Box::new(Answers::new(id, run))) }
    }

    /// The next answer; none: the last one, which says that it is `done`, has been given.
    pub async fn next(&mut self) -> Option<v1::BatchPutResponse> {
        let answers = match &mut self.answers {
            PutAnswers::Parts(answers) => answers,
            PutAnswers::Whole(answers) => return answers.next(),
        };
        let (first, results, done) = answers.next().await?;
        Some(v1::BatchPutResponse { id: self.id, first, results, done })
    }
}

impl fmt::Debug for BatchPutAnswers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BatchPutAnswers({})", self.id)
    }
}

/// The results of an endless stream of keys, in order.
pub(crate) fn get_stream(
    core: &Arc<Core>,
    keys: BoxStream<'static, Bytes>,
    step: Step,
) -> BoxStream<'static, v1::BatchGetResult> {
    let core = Arc::clone(core);
    frames::<Gets>(keys)
        .map(move |keys| {
            let core = Arc::clone(&core);
            Started::<Gets>::spawn(async move {
                (FrameRun::start(&core, keys, (), None, Deadline::none(), step).await, None)
            })
        })
        .buffered(FRAMES_IN_FLIGHT)
        .flat_map(results)
        .boxed()
}

/// The results of an endless stream of operations, in order. Frames that share a key follow one
/// another.
pub(crate) fn put_stream(
    core: &Arc<Core>,
    operations: BoxStream<'static, v1::BatchOperation>,
    step: Step,
) -> BoxStream<'static, v1::BatchPutResult> {
    let core = Arc::clone(core);
    let gate = KeyGate::default();
    frames::<Puts>(operations)
        .then(move |operations| {
            let gate = gate.clone();
            async move { (gate.enter(&operations).await, operations) }
        })
        .map(move |(guard, operations)| {
            let core = Arc::clone(&core);
            Started::<Puts>::spawn(async move {
                let extra = PutsExtra::default();
                let run =
                    FrameRun::start(&core, operations, extra, None, Deadline::none(), step).await;
                (run, Some(guard))
            })
        })
        .buffered(FRAMES_IN_FLIGHT)
        .flat_map(results)
        .boxed()
}

/// A frame whose sending goes on by itself; it stops when this is dropped.
struct Started<K: FrameKind>(JoinHandle<(FrameRun<K>, Option<GateGuard>)>);

impl<K: FrameKind> Started<K> {
    fn spawn(
        work: impl Future<Output = (FrameRun<K>, Option<GateGuard>)> + Send + 'static,
    ) -> Self {
        Self(vmemkv_trace::spawn(work))
    }
}

impl<K: FrameKind> Drop for Started<K> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<K: FrameKind> Future for Started<K> {
    type Output = Option<(FrameRun<K>, Option<GateGuard>)>;

    fn poll(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Self::Output> {
        self.0.poll_unpin(cx).map(|ended| match ended {
            // To go on would give the results of later frames to the keys of this one.
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            ended => ended.ok(),
        })
    }
}

/// The results of a frame that was sent; its keys are free once all are read.
fn results<K: FrameKind>(
    started: Option<(FrameRun<K>, Option<GateGuard>)>,
) -> impl Stream<Item = K::Result> + Send {
    match started {
        Some(started) => unfold(started, |(mut run, guard)| async move {
            let mut results = vec![run.next().await?];
            results.extend(std::iter::from_fn(|| run.next_at_hand()));
            Some((futures::stream::iter(results), (run, guard)))
        })
        .flatten()
        .boxed(),
        // Only when the runtime ends.
        None => {
            let error = Error::from(ApiError::new(ErrorKind::Cancelled, "the runtime ends"));
            futures::stream::once(future::ready(K::failed(error.to_wire()))).boxed()
        }
    }
}

/// Cuts a stream into frames: what is ready, within the limits; a larger operation goes alone.
fn frames<K: FrameKind>(ops: BoxStream<'static, K::Op>) -> impl Stream<Item = Vec<K::Op>> + Send {
    unfold((ops.fuse(), None), |(mut ops, mut carried)| async move {
        let frame = next_frame::<K>(&mut ops, &mut carried).await?;
        Some((frame, (ops, carried)))
    })
}

async fn next_frame<K: FrameKind>(
    ops: &mut Fuse<BoxStream<'static, K::Op>>,
    carried: &mut Option<K::Op>,
) -> Option<Vec<K::Op>> {
    let first = match carried.take() {
        Some(op) => op,
        None => ops.next().await?,
    };
    let mut bytes = K::op_bytes(&first);
    let mut frame = vec![first];
    while frame.len() < MAX_BATCH_OPERATIONS {
        let Some(Some(op)) = ops.next().now_or_never() else { break };
        bytes += K::op_bytes(&op);
        if bytes > MAX_BATCH_BYTES {
            *carried = Some(op);
            break;
        }
        frame.push(op);
    }
    Some(frame)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn sizes(lengths: &[usize]) -> Vec<usize> {
        let keys: Vec<_> = lengths.iter().map(|length| Bytes::from(vec![1; *length])).collect();
        frames::<Gets>(futures::stream::iter(keys).boxed()).map(|f| f.len()).collect().await
    }

    #[tokio::test]
    async fn frames_keep_to_the_limits() {
        assert_eq!(sizes(&[]).await, [0; 0]);
        assert_eq!(sizes(&[1; 5000]).await, [4096, 904]);
        let large = MAX_BATCH_BYTES + 1;
        assert_eq!(sizes(&[1, large, 1, 1]).await, [1, 1, 2]);
        assert_eq!(sizes(&[large, large]).await, [1, 1]);
        assert_eq!(sizes(&[MAX_BATCH_BYTES - 1, 1, 1]).await, [2, 1]);
    }

    #[tokio::test]
    #[should_panic(expected = "in a frame")]
    async fn a_panic_of_a_frame_reaches_who_reads_the_results() {
        Started::<Gets>::spawn(async { panic!("in a frame") }).await;
    }
}
