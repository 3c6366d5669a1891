//! Streams of batch frames: several under way, answered in the order in which they came.
//!
//! Invariants: at most [`FRAMES_IN_FLIGHT`] frames are under way per stream, and two on a connection that holds much; further
//! ones wait in the transport; each counts among the buffers until it is done, and so do answers with values; writes on one
//! key are done in the order of their frames; nothing is held, or sent again, for a caller that has gone. A frame that is
//! wrong as a whole is the last one that is read, as on a server: those before it are finished and
//! answered, then the refusal ends the stream.

use std::pin::pin;

use futures::stream::{StreamExt as _, unfold};
use prost::Message as _;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tonic::{Request, Status, Streaming};
use vmemkv_client::dispatch::{BatchGetAnswers, BatchPutAnswers, KeyGate, Step};
use vmemkv_client::{Deadline, Dispatcher};
use vmemkv_proto::check::{check_batch_get, check_batch_put};
use vmemkv_proto::timeout::retry_limit_of;
use vmemkv_proto::v1::batch_put_result::Result::NotApplied;
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::unwind::feed_frames;
use vmemkv_secure::{Access, Held, Holding};
use vmemkv_trace::Timed;

use super::forbidden::Forbidden;
use super::outlet::{Outlet, pass, room, send_last, spawn_for, unless_gone};
use super::stop::{Stop, stopping};
use super::token_pacer::TokenPacer;
use super::{Answers, STEP};
use crate::service::time_left::{late, time_left};

/// Frames of one stream under way at once.
const FRAMES_IN_FLIGHT: usize = 8;

/// The answers of one frame, or the end of the stream.
type FrameAnswers<T> = Receiver<Result<T, Status>>;

/// Answers a stream of reads.
pub(super) fn gets(
    dispatcher: Dispatcher,
    stop: Stop,
    request: Request<Streaming<v1::BatchGetRequest>>,
) -> Answers<v1::BatchGetResponse> {
    let (deadline, step, access) = (time_left(&request), step_of(&request), Access::of(&request));
    let (holding, frames) = (Holding::of(request.extensions()), request.into_inner());
    in_order(|order| async move {
        let mut frames = Frames { frames, stop, deadline, holding, order, check: check_batch_get };
        while let Some((mut frame, held, out)) = frames.next().await {
            let forbidden = Forbidden::gets(&access, &mut frame);
            let (dispatcher, holding) = (dispatcher.clone(), frames.holding.clone());
            let pacer = TokenPacer::of(&access, &frames.stop);
            spawn_for(out, |out| async move {
                let (_held, keys) = (held, frame.keys.len());
                let timed = Timed::frame(keys);
                let sent = async {
                    let answers = dispatcher.batch_get(frame, pacer, deadline, step).await?;
                    send_gets(answers, keys, &holding, &out, forbidden, timed).await
                };
                // The servers are let go of first: the caller may never take the error.
                let ended = unless_gone(&out, pin!(sent)).await;
                if let Some(Err(status)) = ended {
                    send_last(out, status).await;
                }
            });
        }
    })
}

/// Answers a stream of writes.
pub(super) fn puts(
    dispatcher: Dispatcher,
    stop: Stop,
    request: Request<Streaming<v1::BatchPutRequest>>,
) -> Answers<v1::BatchPutResponse> {
    let (deadline, step, access) = (time_left(&request), step_of(&request), Access::of(&request));
    let (holding, frames) = (Holding::of(request.extensions()), request.into_inner());
    in_order(|order| async move {
        let gate = KeyGate::default();
        let mut frames = Frames { frames, stop, deadline, holding, order, check: check_batch_put };
        while let Some((mut frame, held, out)) = frames.next().await {
            // Other frames wait in the dispatcher, portion by portion.
            if frame.atomic && !frames.pace(&access, frame.operations.len(), &out).await {
                return;
            }
            let forbidden = Forbidden::puts(&access, &mut frame);
            // Waits for frames before it that have one of its keys.
            let entered = tokio::select! {
                biased;
                () = frames.order.closed() => return,
                entered = gate.enter(&frame.operations) => entered,
            };
            let (dispatcher, holding) = (dispatcher.clone(), frames.holding.clone());
            let (pacer, order) = (TokenPacer::of(&access, &frames.stop), frames.order.clone());
            spawn_for(out, |out| async move {
                let sent = async {
                    let (_held, timed) = (held, Timed::frame(frame.operations.len()));
                    let answers = dispatcher.batch_put(frame, pacer, deadline, step).await?;
                    send_puts(answers, &holding, &out, forbidden, timed).await
                };
                // Whoever has gone may have put things right by another way since: what was sent is neither waited
                // for nor sent again.
                let ended = unless_gone(&out, pin!(sent)).await;
                if let Some(Err(status)) = ended {
                    send_last(out, status).await;
                    // Its writes may still be on their way: no later one of their keys may overtake them.
                    order.closed().await;
                }
                drop(entered);
            });
        }
    })
}

fn step_of<T>(request: &Request<T>) -> Step {
    Step { whole: STEP, retries: retry_limit_of(request).unwrap_or(STEP).min(STEP) }
}

/// The frames of a stream as they come, each with a place in the order of the answers.
struct Frames<F, A> {
    frames: Streaming<F>,
    stop: Stop,
    deadline: Deadline,
    holding: Holding,
    order: Sender<FrameAnswers<A>>,
    /// Refuses a frame as a whole; none is read after it. Not by the servers' answers: by then frames behind
    /// it would be under way.
    check: fn(&F) -> Result<(), ApiError>,
}

impl<F, A> Frames<F, A> {
    /// The next frame; none: the stream ends, or nobody listens.
    async fn next(&mut self) -> Option<(F, Held, Outlet<A>)> {
        // A place first: frames beyond the bound wait in the transport.
        let free = if self.holding.is_tight() { FRAMES_IN_FLIGHT } else { 1 };
        let place = tokio::select! {
            places = self.order.reserve_many(free) => places.ok()?.next()?,
            () = self.deadline.passed_by() => return self.end(late()).await,
        };
        let next = tokio::select! {
            biased;
            () = self.order.closed() => return None,
            () = self.deadline.passed_by() => Some(Err(late())),
            next = self.stop.unless(self.frames.message()) => next,
        };
        let (out, answers) = channel(1);
        let end = match next {
            Some(Ok(Some(frame))) => match (self.check)(&frame) {
                Ok(()) => {
                    place.send(answers);
                    return Some((frame, self.holding.take_request(), out));
                }
                Err(refused) => refused.to_status(),
            },
            Some(Ok(None)) => return None,
            Some(Err(status)) => status,
            None => stopping(),
        };
        // The channel is new, so there is room.
        let _ = out.try_send(Err(end));
        place.send(answers);
        None
    }

    /// Waits until the caller may do so many operations; false: the stream has ended meanwhile.
    async fn pace(&self, access: &Access, operations: usize, out: &Outlet<A>) -> bool {
        let end = tokio::select! {
            biased;
            () = self.order.closed() => return false,
            () = self.deadline.passed_by() => late(),
            paced = self.stop.unless(access.pace(operations)) => match paced {
                Some(()) => return true,
                None => stopping(),
            },
        };
        // The frame's own channel is new, so there is room.
        let _ = out.try_send(Err(end));
        false
    }

    async fn end(&self, status: Status) -> Option<(F, Held, Outlet<A>)> {
        let (out, answers) = channel(1);
        let _ = out.try_send(Err(status));
        let _ = self.order.send(answers).await;
        None
    }
}

/// Takes an answer from the servers only when there is room for it: most frames wait for those before them.
async fn send_gets(
    mut answers: BatchGetAnswers,
    mut keys_left: usize,
    holding: &Holding,
    out: &Outlet<v1::BatchGetResponse>,
    mut forbidden: Forbidden,
    mut timed: Timed,
) -> Result<(), Status> {
    while let Some(room) = room(holding, out, 0).await?
        && let Some(mut answer) = answers.next().await
    {
        timed.answered();
        keys_left = keys_left.saturating_sub(answer.results.len());
        forbidden.tell_gets(&mut answer);
        holding.hold_answer(answer.encoded_len())?;
        room.send(Ok(answer));
        if keys_left == 0 {
            break;
        }
    }
    Ok(())
}

/// Only answers with values that conditions have met may be shed: without those, a caller hears what it has written.
async fn send_puts(
    mut answers: BatchPutAnswers,
    holding: &Holding,
    out: &Outlet<v1::BatchPutResponse>,
    mut forbidden: Forbidden,
    mut timed: Timed,
) -> Result<(), Status> {
    while let Some(mut answer) = answers.next().await {
        timed.answered();
        forbidden.tell_puts(&mut answer);
        if answer.results.iter().any(has_value) {
            // Other writes of this frame, and of those behind it, may be done.
            let shed = |error| ApiError { not_applied: false, ..error }.to_status();
            pass(holding, out, answer).await.map_err(shed)?;
        } else if out.send(Ok(answer)).await.is_err() {
            break;
        }
    }
    Ok(())
}

fn has_value(result: &v1::BatchPutResult) -> bool {
    matches!(&result.result, Some(NotApplied(not)) if not.current.is_some())
}

/// Begins the task that `read`s the frames of a stream. Its answers, frame by frame; nothing after an error.
fn in_order<T, R>(read: impl FnOnce(Sender<FrameAnswers<T>>) -> R) -> Answers<T>
where
    T: Send + 'static,
    R: Future<Output = ()> + Send + 'static,
{
    let (order, frames) = channel(FRAMES_IN_FLIGHT);
    vmemkv_trace::spawn(feed_frames(read(order.clone()), order));
    let state = Some((frames, None::<FrameAnswers<T>>));
    unfold(state, |state| async move {
        let (mut frames, mut current) = state?;
        loop {
            if let Some(answers) = &mut current {
                match answers.recv().await {
                    Some(Ok(answer)) => return Some((Ok(answer), Some((frames, current)))),
                    Some(Err(status)) => return Some((Err(status), None)),
                    None => {}
                }
            }
            current = Some(frames.recv().await?);
        }
    })
    .boxed()
}
