//! Streams of batch frames: several frames under way, answers in the order of the frames.
//!
//! Invariants: at most `frames_in_flight` frames are under way per stream, two while its connection holds much, further ones wait in the
//! transport; the first step of a frame ends before the next frame is read, so that writes of one
//! stream are applied in order; a frame that is refused as a whole is the last one that is read:
//! those before it are finished and answered, then comes the refusal; a panic ends the stream with
//! INTERNAL.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use futures::{Stream, poll};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tonic::{Status, Streaming};
use vmemkv_proto::ApiError;
use vmemkv_secure::unwind::{caught, feed, feed_frames};

use super::caller::{Caller, Stop};

/// A frame of a batch.
pub(super) trait Frame: Send + Sync + 'static {
    /// Whether it stays in memory behind its first step, until it is answered.
    const IS_KEPT: bool;

    /// Refuses it as a whole, before anything is done with it.
    fn check(&self) -> Result<(), ApiError>;
    /// Waits for its first [portion](super::portion); answers how many operations that has.
    fn first_portion(&self, caller: &Caller) -> impl Future<Output = usize> + Send;
}

/// The answers of a stream, frame by frame.
pub(crate) struct Ordered<T> {
    frames: Receiver<Receiver<Result<T, Status>>>,
    current: Option<Receiver<Result<T, Status>>>,
}

impl<T> Stream for Ordered<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(current) = &mut self.current {
                if let Some(answer) = ready!(current.poll_recv(cx)) {
                    return Poll::Ready(Some(answer));
                }
                self.current = None;
            }
            match ready!(self.frames.poll_recv(cx)) {
                Some(next) => self.current = Some(next),
                None => return Poll::Ready(None),
            }
        }
    }
}

/// Answers each frame of a stream. `begin` is its first step, which is told the size of its first portion, may still refuse it,
/// and returns the rest of it, which goes on beside the next frames.
pub(super) fn answer_frames<Asked, Answer, Begin, First, Rest>(
    caller: Caller,
    frames: Streaming<Asked>,
    begin: Begin,
) -> Ordered<Answer>
where
    Asked: Frame,
    Answer: Send + 'static,
    Begin: Fn(Caller, Asked, usize, Sender<Result<Answer, Status>>) -> First + Send + 'static,
    First: Future<Output = Result<Rest, Stop>> + Send + 'static,
    Rest: Future<Output = ()> + Send + 'static,
{
    let (order, answers) = mpsc::channel(caller.node.config.limits.frames_in_flight);
    vmemkv_trace::spawn(feed_frames(read_frames(caller, frames, begin, order.clone()), order));
    Ordered { frames: answers, current: None }
}

async fn read_frames<Asked, Answer, Begin, First, Rest>(
    caller: Caller,
    mut frames: Streaming<Asked>,
    begin: Begin,
    order: Sender<Receiver<Result<Answer, Status>>>,
) where
    Asked: Frame,
    Answer: Send + 'static,
    Begin: Fn(Caller, Asked, usize, Sender<Result<Answer, Status>>) -> First + Send + 'static,
    First: Future<Output = Result<Rest, Stop>> + Send + 'static,
    Rest: Future<Output = ()> + Send + 'static,
{
    loop {
        let read = async {
            if caller.holding.is_tight() {
                // Until all but the last have been answered. An error: nobody listens, which is seen below.
                drop(order.reserve_many(order.max_capacity()).await);
            }
            frames.message().await
        };
        let next = tokio::select! {
            biased;
            () = order.closed() => return,
            next = caller.unless_stopped(read) => next,
        };
        let (out, answer) = mpsc::channel(1);
        let frame = match next.unwrap_or_else(|error| Err(error.to_status())) {
            Ok(Some(frame)) => frame,
            Ok(None) => return,
            Err(status) => {
                // The channel is new, so there is room.
                let _ = out.try_send(Err(status));
                let _ = order.send(answer).await;
                return;
            }
        };
        let (began, held) = (Instant::now(), caller.holding.take_request());
        caller.node.pool.cold_limit.note_request(caller.holding.connection());
        let checked = frame.check();
        if order.send(answer).await.is_err() {
            caller.count_gone();
            return;
        }
        let admitted = match checked {
            // The frames behind it wait in the transport meanwhile.
            Ok(()) => caller.while_listening(&order, frame.first_portion(&caller)).await,
            Err(error) => Err(error.into()),
        };
        let portion = match admitted {
            Ok(portion) => portion,
            Err(Stop::Gone) => return caller.count_gone(),
            Err(Stop::Failed(error)) => return caller.fail(&out, &error).await,
        };
        let first = begin(caller.clone(), frame, portion, out.clone());
        match caught(first).await {
            Ok(Ok(rest)) => {
                let (node, held) = (Arc::clone(&caller.node), Asked::IS_KEPT.then_some(held));
                let timed = async move {
                    rest.await;
                    drop(held);
                    node.metrics.latency.count(began.elapsed());
                };
                let mut work = Box::pin(feed(timed, out));
                // Most of what is read is in memory: to begin a task for it would take longer.
                if poll!(&mut work).is_pending() {
                    vmemkv_trace::spawn(work);
                }
            }
            Ok(Err(Stop::Gone)) => return caller.count_gone(),
            Ok(Err(Stop::Failed(error))) => return caller.fail(&out, &error).await,
            Err(error) => return drop(out.send(Err(error.into())).await),
        }
    }
}
