//! BatchPut: frames of writes.
//!
//! Invariants: the writes of a stream are applied in order, frame by frame; results leave once all
//! of them that are sent together are durable; a failing operation fails [its key](FailedKeys) only, unless the frame is
//! [atomic](super::atomic_put); a frame waits for disk space once, not for each of its puts; values that
//! conditions met are held up to a bound, and count among the buffers; a frame that takes long is answered bit by bit, and ends with its
//! caller.

use std::future::Future;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::{FutureExt as _, Stream, TryStreamExt as _};
use tonic::{Status, Streaming};
use vmemkv_engine::{Engine, Lsn, RequestId, Written};
use vmemkv_proto::check::check_batch_put;
use vmemkv_proto::convert::Write;
use vmemkv_proto::key_order::FailedKeys;
use vmemkv_proto::limits::ANSWER_TARGET_BYTES;
use vmemkv_proto::v1::batch_put_result;
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::{Access, Holding};
use vmemkv_trace::Trace;

use super::caller::{Caller, Gone, Stop};
use super::frame_writer::{Answer, FrameWriter, Out, SLICE};
use super::pipeline::{Pipeline, go_on_beside};
use super::write::{self, hold_met, is_put};
use super::{atomic_put, portion, request_id};
use crate::engine_error::{self, Effect};
use crate::io_pool::Class;
use crate::metrics::Metrics;
use crate::node::Node;
use crate::ownership::Admission;

/// What an operation did.
type Outcome = Result<Written, ApiError>;

/// Answers the frames of a stream.
pub(super) fn serve(
    caller: Caller,
    mut frames: Streaming<v1::BatchPutRequest>,
) -> impl Stream<Item = Result<v1::BatchPutResponse, Status>> {
    let answers = Pipeline::start(caller, |pipeline| async move {
        loop {
            let taken = match pipeline.next(frames.message()).await {
                Ok(Some(frame)) => take(&pipeline, frame).await,
                Ok(None) => return,
                Err(status) => return pipeline.end(status).await,
            };
            if let Err(stop) = taken {
                return pipeline.stop(stop).await;
            }
        }
    });
    answers.map_ok(|answer| answer.message)
}

/// Does what of a frame must be done before the next one is read.
async fn take(pipeline: &Pipeline<Answer>, frame: v1::BatchPutRequest) -> Result<(), Stop> {
    let caller = &pipeline.caller;
    let (began, _held) = (Instant::now(), caller.holding.take_request());
    caller.node.pool.cold_limit.note_request(caller.holding.connection());
    check_batch_put(&frame)?;
    let out = pipeline.line_up(1).await?;
    let first_portion = if frame.atomic {
        pipeline.wait(portion::whole(caller, &frame.operations)).await?
    } else {
        pipeline.wait(portion::next(caller, &frame.operations)).await?
    };
    let rest = begin(caller.clone(), frame, first_portion, out.clone()).await?;
    let node = Arc::clone(&caller.node);
    go_on_beside(rest.map(move |()| node.metrics.latency.count(began.elapsed())), out).await;
    Ok(())
}

/// Applies a frame; what is left is to wait for the log and to answer.
pub(super) async fn begin(
    caller: Caller,
    frame: v1::BatchPutRequest,
    first_portion: usize,
    out: Out,
) -> Result<impl Future<Output = ()> + Send + 'static, Stop> {
    // Not by its deadline, as reads: a caller who listens is told what a job that has begun comes to.
    let applied = tokio::select! {
        biased;
        applied = apply_frame(&caller, frame, first_portion, out.clone()) => applied?,
        () = out.closed() => return Err(Stop::Gone),
    };
    Ok(finish(caller, applied))
}

/// A frame whose last operations have been applied, and are not known to be durable yet.
struct Applied {
    engine: Arc<Engine>,
    writer: FrameWriter,
    outcomes: Vec<Outcome>,
    /// Of an atomic frame: the operation whose condition did not hold.
    refused_by: Option<usize>,
}

async fn finish(caller: Caller, mut applied: Applied) {
    let sent = match send_durable(&caller, &mut applied).await {
        Ok(()) => applied.writer.finish().await,
        Err(gone) => Err(gone),
    };
    if sent == Err(Gone) {
        caller.count_gone();
    }
}

/// Applies all operations of a frame. Answers leave from here only between portions, when that takes long, or when the frame's
/// conditions met more bytes than are held.
async fn apply_frame(
    caller: &Caller,
    frame: v1::BatchPutRequest,
    first_portion: usize,
    out: Out,
) -> Result<Applied, Stop> {
    caller.check()?;
    let node = &caller.node;
    let mut admission = node.ownership.admit()?;
    let engine = node.engine()?;
    Metrics::count(&node.metrics.batch_put_frames);
    let writer = FrameWriter::new(frame.id, frame.operations.len(), &caller.holding, out.clone())?;
    let mut applied = Applied { engine, writer, outcomes: Vec::new(), refused_by: None };
    if let Err(refused) = caller.access.atomic(&frame) {
        applied.outcomes = vec![Err(refused); frame.operations.len()];
        return Ok(applied);
    }
    if frame.atomic {
        let outcomes = atomic_put::apply(caller, &applied.engine, admission, frame, out).await?;
        (applied.outcomes, applied.refused_by) = (outcomes.all, outcomes.refused_by);
        return Ok(applied);
    }
    let routes: Arc<[v1::RouteHint]> = frame.routes.into();
    let mut operations = Operations {
        operations: frame.operations.into_iter(),
        id: frame.request_id,
        offsets: frame.serial_offsets,
        next: 0,
        portion_end: first_portion,
        access: caller.access.clone(),
        holding: caller.holding.clone(),
        full: None,
        failed: FailedKeys::default(),
    };
    let mut begun = false;
    while operations.left() > 0 {
        if operations.next == operations.portion_end {
            drop(admission);
            let admitted = admit_portion(caller, &mut operations);
            (admission, applied.engine) = match applied.writer.unless_gone(admitted).await? {
                Ok(admitted) => admitted,
                // One by one: as the stream's status it would say that nothing of the frame was done.
                Err(refused) if refused.not_applied => {
                    applied.outcomes = vec![Err(refused); operations.left()];
                    break;
                }
                Err(late) => return Err(late.into()),
            };
        }
        let class = Class::of_writes(operations.operations.as_slice().iter().any(is_put));
        let job = {
            let (node, engine) = (Arc::clone(node), Arc::clone(&applied.engine));
            let (admission, routes) = (admission.clone(), Arc::clone(&routes));
            let (trace, deadline, out) = (Trace::current(), caller.deadline, out.clone());
            move || {
                let _applying = trace.phase("apply").with_keys(operations.left());
                let until = Instant::now() + SLICE;
                let is_time =
                    || Instant::now() >= until || deadline.has_passed() || out.is_closed();
                let outcomes =
                    apply_some(&node, &engine, &admission, &routes, &mut operations, is_time);
                (outcomes, operations)
            }
        };
        (applied.outcomes, operations) = node.pool.run(class, job).await.map_err(|mut error| {
            // It ends the whole frame: what came before in it may be applied.
            error.not_applied &= !begun;
            error
        })?;
        begun = true;
        if operations.left() > 0 {
            send_durable(caller, &mut applied).await?;
            applied.writer.flush().await?;
            // The transport would take more: frames that wait for their reader would leave none to the one that it reads.
            caller.in_time(applied.writer.unless_gone(caller.holding.drained())).await??;
            caller.check()?;
        }
    }
    Ok(applied)
}

/// Waits for the next portion. Shards may have come and gone by then.
async fn admit_portion(
    caller: &Caller,
    operations: &mut Operations,
) -> Result<(Admission, Arc<Engine>), ApiError> {
    let left = operations.operations.as_slice();
    operations.portion_end += caller.unless_stopped(portion::next(caller, left)).await?;
    Ok((caller.node.ownership.admit()?, caller.node.engine()?))
}

/// The operations of a frame that are not applied yet.
struct Operations {
    operations: std::vec::IntoIter<v1::BatchOperation>,
    id: Option<v1::RequestId>,
    /// Of all operations, or none: then they count from 0.
    offsets: Vec<u32>,
    next: usize,
    /// Those from here on have to wait for a rate.
    portion_end: usize,
    /// What the caller may write.
    access: Access,
    holding: Holding,
    /// The refusal of a put that has waited for disk space in vain.
    full: Option<ApiError>,
    failed: FailedKeys,
}

impl Operations {
    fn left(&self) -> usize {
        self.operations.len()
    }

    /// The next operation, and its id if the frame has one.
    fn next(&mut self) -> Option<(v1::BatchOperation, Option<Result<RequestId, ApiError>>)> {
        let operation = self.operations.next()?;
        let offset = self.offsets.get(self.next).map_or(self.next as u64, |at| u64::from(*at));
        self.next += 1;
        Some((operation, self.id.as_ref().map(|id| request_id(id, offset))))
    }
}

/// Applies operations until their portion ends, it is time to answer, or the conditions met as many bytes as are held.
fn apply_some(
    node: &Node,
    engine: &Engine,
    admission: &Admission,
    routes: &[v1::RouteHint],
    operations: &mut Operations,
    is_time: impl Fn() -> bool,
) -> Vec<Outcome> {
    let mut outcomes = Vec::with_capacity(operations.portion_end - operations.next);
    let mut held = 0;
    while held < ANSWER_TARGET_BYTES
        && operations.next < operations.portion_end
        && !is_time()
        && let Some((operation, id)) = operations.next()
    {
        let Operations { access, holding, full, failed, .. } = operations;
        let write = access.operation(&operation).and_then(|()| Write::try_from(operation));
        let outcome = write.and_then(|write| {
            failed.attempt(&write, || {
                if let (Some(full), Write::Put(_)) = (&full, &write) {
                    return Err(full.clone());
                }
                let written = apply(node, engine, admission, routes, &write, id)?;
                hold_met(holding, written.current.as_deref()).map(|()| written)
            })
        });
        if let Err(error) = &outcome
            && engine_error::is_disk_full(error)
        {
            operations.full = Some(error.clone());
        }
        held += outcome.as_ref().map_or(0, |written| written.current.as_ref().map_or(0, Vec::len));
        outcomes.push(outcome);
    }
    outcomes
}

fn apply(
    node: &Node,
    engine: &Engine,
    admission: &Admission,
    routes: &[v1::RouteHint],
    write: &Write,
    id: Option<Result<RequestId, ApiError>>,
) -> Outcome {
    admission.check_key_of_frame(write.key(), routes)?;
    let mut written = write::apply(node, engine, write, id.transpose()?.as_ref())?;
    written.existed &= written.applied && matches!(write, Write::Delete(_));
    Ok(written)
}

/// Waits once until everything that was applied is durable, then sends the results.
async fn send_durable(caller: &Caller, applied: &mut Applied) -> Result<(), Gone> {
    let node = &caller.node;
    let lsn = |outcome: &Outcome| outcome.as_ref().map_or(Lsn(0), |written| written.lsn);
    let last = applied.outcomes.iter().map(lsn).max().unwrap_or_default();
    let waiting = Trace::current().phase("wait for the log");
    let mut lost = node.durable(&applied.engine, last, Effect::Unknown).await.err();
    drop(waiting);
    if lost.is_none() {
        lost = node.ownership.still_leased().err();
    }
    for (at, outcome) in std::mem::take(&mut applied.outcomes).into_iter().enumerate() {
        match (outcome, &lost) {
            (Ok(written), None) => {
                let refused_by = applied.refused_by.filter(|by| *by != at);
                applied.writer.push(result_of(written, refused_by)).await?;
            }
            (Ok(written), Some(lost)) => {
                caller.holding.forgo_answer(written.current.map_or(0, |met| met.len()));
                let mut error = lost.clone();
                error.not_applied = !written.applied;
                applied.writer.push_error(&error).await?;
            }
            (Err(error), _) => applied.writer.push_error(&error).await?,
        }
    }
    Ok(())
}

fn result_of(written: Written, refused_by: Option<usize>) -> v1::BatchPutResult {
    let result = if written.applied {
        batch_put_result::Result::Applied(true)
    } else {
        let current = written.current.map(Bytes::from);
        let refused_by = refused_by.map(|by| by as u32);
        batch_put_result::Result::NotApplied(v1::NotApplied { current, refused_by })
    };
    v1::BatchPutResult { result: Some(result), existed: written.existed }
}
