//! What differs between frames of reads and of writes: [`FrameKind`].

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, Stream, StreamExt as _, once, try_unfold};
use tonic::{Request, Status, Streaming};
use vmemkv_proto::check::{check_key, operation_bytes};
use vmemkv_proto::convert::Write;
use vmemkv_proto::limits::ENTRY_OVERHEAD_BYTES;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_proto::{ApiError, key_order, timeout, v1};

use crate::channel_pool::Connection;
use crate::deadline::Deadline;
use crate::dispatch::core::Core;
use crate::dispatch::gather::Gather;
use crate::limited;
use crate::remote_routers::timed;

/// Answers of one server to a part of a frame: index of the first result, results.
pub(crate) type Answers<R> = BoxStream<'static, Result<(u64, Vec<R>), Status>>;

/// Frames of reads, or of writes.
pub(crate) trait FrameKind: fmt::Debug + Sized + Send + Sync + 'static {
    /// One key or operation.
    type Op: Clone + fmt::Debug + Send + Sync + 'static;
    /// Its result.
    type Result: fmt::Debug + Send + 'static;
    /// What holds for a whole frame beside its operations.
    type Extra: Clone + fmt::Debug + Default + Send + Sync + 'static;
    /// For messages.
    const NAME: &'static str;
    /// It changes something.
    const WRITE: bool;

    fn key(op: &Self::Op) -> &Bytes;
    fn has_condition(op: &Self::Op) -> bool;
    /// Refuses an operation that is wrong by itself.
    fn check(op: &Self::Op) -> Result<(), ApiError>;
    /// What the operation counts for the limit of a frame.
    fn op_bytes(op: &Self::Op) -> usize;
    /// What the result takes in an answer, at most.
    fn result_bytes(result: &Self::Result) -> usize;
    /// The error, if it is one.
    fn error(result: &Self::Result) -> Option<&v1::Error>;
    fn failed(error: v1::Error) -> Self::Result;
    /// The frame names its writes.
    fn is_named(extra: &Self::Extra) -> bool;
    /// Names them.
    fn name(extra: &mut Self::Extra, id: Option<v1::RequestId>);
    /// What holds for the part that has these operations of the frame.
    fn part(extra: &Self::Extra, indexes: &[usize]) -> Self::Extra;
    /// Where single calls wait that go with such frames.
    fn gather(core: &Core) -> &Gather<Self>;
    /// Sends a frame by itself. `retries`: how long a router may retry one of its operations.
    fn send(
        connection: &Connection,
        ops: Vec<Self::Op>,
        routes: Vec<v1::RouteHint>,
        extra: Self::Extra,
        deadline: Deadline,
        retries: Option<Duration>,
    ) -> impl Future<Output = Result<Answers<Self::Result>, Status>> + Send;
}

/// Frames of BatchGet.
#[derive(Debug)]
pub(crate) struct Gets;

impl FrameKind for Gets {
    type Op = Bytes;
    type Result = v1::BatchGetResult;
    type Extra = ();
    const NAME: &'static str = "batch_get";
    const WRITE: bool = false;

    fn key(op: &Bytes) -> &Bytes {
        op
    }

    fn has_condition(_: &Bytes) -> bool {
        false
    }

    fn check(op: &Bytes) -> Result<(), ApiError> {
        check_key("keys", op)
    }

    fn op_bytes(op: &Bytes) -> usize {
        op.len()
    }

    fn result_bytes(result: &v1::BatchGetResult) -> usize {
        use v1::batch_get_result::Result as Kind;
        ENTRY_OVERHEAD_BYTES
            + match &result.result {
                Some(Kind::Value(value)) => value.len(),
                Some(Kind::Error(error)) => error_bytes(error),
                _ => 0,
            }
    }

    fn error(result: &v1::BatchGetResult) -> Option<&v1::Error> {
        match &result.result {
            Some(v1::batch_get_result::Result::Error(error)) => Some(error),
            _ => None,
        }
    }

    fn failed(error: v1::Error) -> v1::BatchGetResult {
        v1::BatchGetResult { result: Some(v1::batch_get_result::Result::Error(error)) }
    }

    fn is_named((): &()) -> bool {
        false
    }

    fn name((): &mut (), _: Option<v1::RequestId>) {}

    fn part((): &(), _: &[usize]) {}

    fn gather(core: &Core) -> &Gather<Self> {
        &core.gets
    }

    async fn send(
        connection: &Connection,
        keys: Vec<Bytes>,
        routes: Vec<v1::RouteHint>,
        (): (),
        deadline: Deadline,
        retries: Option<Duration>,
    ) -> Result<Answers<v1::BatchGetResult>, Status> {
        let frame = v1::BatchGetRequest { id: 1, keys, routes };
        let mut client = limited!(KvClient::new(connection.channel()));
        let answers = client.batch_get(alone(frame, deadline, retries)).await?;
        Ok(read(answers.into_inner(), |answer| (answer.first, answer.results, answer.done)))
    }
}

/// Frames of BatchPut.
#[derive(Debug)]
pub(crate) struct Puts;

/// What holds for a whole frame of writes.
#[derive(Clone, Debug, Default)]
pub(crate) struct PutsExtra {
    pub(crate) request_id: Option<v1::RequestId>,
    /// What to add to the serial for each operation; empty: its index.
    pub(crate) serial_offsets: Vec<u32>,
}

impl FrameKind for Puts {
    type Op = v1::BatchOperation;
    type Result = v1::BatchPutResult;
    type Extra = PutsExtra;
    const NAME: &'static str = "batch_put";
    const WRITE: bool = true;

    fn key(op: &v1::BatchOperation) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        match &op.operation {
            Some(v1::batch_operation::Operation::Put(put)) => &put.key,
            Some(v1::batch_operation::Operation::Delete(delete)) => &delete.key,
            None => &NONE,
        }
    }

    fn has_condition(op: &v1::BatchOperation) -> bool {
        match &op.operation {
            Some(v1::batch_operation::Operation::Put(put)) => put.condition.is_some(),
            Some(v1::batch_operation::Operation::Delete(delete)) => delete.condition.is_some(),
            None => false,
        }
    }

    fn check(op: &v1::BatchOperation) -> Result<(), ApiError> {
        Write::try_from(op.clone()).map(|_| ())
    }

    fn op_bytes(op: &v1::BatchOperation) -> usize {
        operation_bytes(op)
    }

    fn result_bytes(result: &v1::BatchPutResult) -> usize {
        use v1::batch_put_result::Result as Kind;
        ENTRY_OVERHEAD_BYTES
            + match &result.result {
                Some(Kind::NotApplied(not)) => not.current.as_ref().map_or(0, Bytes::len),
                Some(Kind::Error(error)) => error_bytes(error),
                _ => 0,
            }
    }

    fn error(result: &v1::BatchPutResult) -> Option<&v1::Error> {
        match &result.result {
            Some(v1::batch_put_result::Result::Error(error)) => Some(error),
            _ => None,
        }
    }

    fn failed(error: v1::Error) -> v1::BatchPutResult {
        let result = Some(v1::batch_put_result::Result::Error(error));
        v1::BatchPutResult { result, existed: false }
    }

    fn is_named(extra: &PutsExtra) -> bool {
        extra.request_id.is_some()
    }

    fn name(extra: &mut PutsExtra, id: Option<v1::RequestId>) {
        extra.request_id = id;
    }

    fn part(extra: &PutsExtra, indexes: &[usize]) -> PutsExtra {
        let PutsExtra { request_id, serial_offsets } = extra;
        let counts = |offsets: &[u32]| offsets.iter().zip(0..).all(|(offset, n)| *offset == n);
        let offset = |index: &usize| serial_offsets.get(*index).copied().unwrap_or(*index as u32);
        let mut offsets: Vec<u32> = Vec::new();
        if request_id.is_some() {
            offsets = indexes.iter().map(offset).collect();
        }
        if counts(&offsets) {
            offsets.clear();
        }
        PutsExtra { request_id: *request_id, serial_offsets: offsets }
    }

    fn gather(core: &Core) -> &Gather<Self> {
        &core.puts
    }

    async fn send(
        connection: &Connection,
        operations: Vec<v1::BatchOperation>,
        routes: Vec<v1::RouteHint>,
        extra: PutsExtra,
        deadline: Deadline,
        retries: Option<Duration>,
    ) -> Result<Answers<v1::BatchPutResult>, Status> {
        let PutsExtra { request_id, serial_offsets } = extra;
        let atomic = false;
        let frame =
            v1::BatchPutRequest { id: 1, operations, atomic, request_id, routes, serial_offsets };
        let mut client = limited!(KvClient::new(connection.channel()));
        let answers = client.batch_put(alone(frame, deadline, retries)).await?;
        connection.note_key_order(key_order::is_announced(&answers));
        Ok(read(answers.into_inner(), |answer| (answer.first, answer.results, answer.done)))
    }
}

/// The request of a stream that has only this frame.
fn alone<T>(
    frame: T,
    deadline: Deadline,
    retries: Option<Duration>,
) -> Request<impl Stream<Item = T>> {
    let mut request = timed(once(async { frame }), deadline);
    if let Some(retries) = retries {
        timeout::limit_retries(&mut request, retries);
    }
    request
}

/// The answers to the only frame of a stream. The last one is given once the stream has ended: a stream
/// that is dropped before is reset, and a connection bears only so many of these.
fn read<T, R>(answers: Streaming<T>, parts: fn(T) -> (u64, Vec<R>, bool)) -> Answers<R>
where
    T: Send + 'static,
    R: Send + 'static,
{
    let next = move |mut answers: Streaming<T>| async move {
        let Some(answer) = answers.message().await? else { return Ok(None) };
        let (first, results, done) = parts(answer);
        if done {
            // Whatever it says: the answer is there.
            let _ = answers.message().await;
        }
        Ok::<_, Status>(Some(((first, results), answers)))
    };
    try_unfold(answers, next).boxed()
}

/// An upper bound of the encoded length, without the encoder.
fn error_bytes(error: &v1::Error) -> usize {
    let shards = error.routing.iter().flat_map(|routing| &routing.shards);
    let shards: usize =
        shards.map(|shard| 64 + shard.start.len() + shard.end.len() + shard.address.len()).sum();
    96 + error.message.len() + shards
}
