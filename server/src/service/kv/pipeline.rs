//! Streams of batch frames: several frames under way, answers in the order of the frames.
//!
//! Invariants: at most `frames_in_flight` channels of answers wait per stream, one while its connection holds much, and further
//! frames wait in the transport; a frame that is refused as a whole is the last one that is read: those before it are finished and
//! answered, then comes the refusal; a panic ends the stream with INTERNAL.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::{Stream, poll};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tonic::Status;
use vmemkv_secure::unwind::{feed, feed_frames};

use super::caller::{Caller, Gone, Stop};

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

/// Where the task that reads a stream's frames lines up their answers.
pub(super) struct Pipeline<T> {
    pub(super) caller: Caller,
    order: Sender<Receiver<Result<T, Status>>>,
}

impl<T: Send + 'static> Pipeline<T> {
    /// Starts that task.
    pub(super) fn start<F>(caller: Caller, read_frames: impl FnOnce(Self) -> F) -> Ordered<T>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (order, answers) = mpsc::channel(caller.node.config.limits.frames_in_flight);
        vmemkv_trace::spawn(feed_frames(read_frames(Self { caller, order: order.clone() }), order));
        Ordered { frames: answers, current: None }
    }

    /// Waits for the next frame; none at the end of the stream, or if nobody listens.
    pub(super) async fn next<F>(
        &self,
        frame: impl Future<Output = Result<Option<F>, Status>>,
    ) -> Result<Option<F>, Status> {
        let read = async {
            if self.caller.holding.is_tight() {
                // Until all but the last have been answered. An error: nobody listens, which is seen below.
                drop(self.order.reserve_many(self.order.max_capacity()).await);
            }
            frame.await
        };
        tokio::select! {
            biased;
            () = self.order.closed() => Ok(None),
            next = self.caller.unless_stopped(read) => next.map_err(|error| error.to_status())?,
        }
    }

    /// What `wait` gives, unless there is a reason to stop first.
    pub(super) async fn wait<W>(&self, wait: impl Future<Output = W>) -> Result<W, Stop> {
        self.caller.while_listening(&self.order, wait).await
    }

    /// A channel with room for so many answers, which are taken once all earlier channels have been dropped.
    pub(super) async fn line_up(&self, room: usize) -> Result<Sender<Result<T, Status>>, Gone> {
        let (out, answers) = mpsc::channel(room);
        self.order.send(answers).await.map(|()| out).map_err(|_| Gone)
    }

    /// Ends the stream behind all its answers.
    pub(super) async fn end(&self, status: Status) {
        if let Ok(out) = self.line_up(1).await {
            // The channel is new, so there is room.
            let _ = out.try_send(Err(status));
        }
    }

    /// The same for a reason of the server's own.
    pub(super) async fn stop(&self, stop: Stop) {
        match stop {
            Stop::Gone => self.caller.count_gone(),
            Stop::Failed(error) => self.end(super::refused(&self.caller.node, &error)).await,
        }
    }
}

/// Lets the rest of a frame, which answers to `out`, go on beside the next frames.
pub(super) async fn go_on_beside<T: Send + 'static>(
    rest: impl Future<Output = ()> + Send + 'static,
    out: Sender<Result<T, Status>>,
) {
    let mut work = Box::pin(feed(rest, out));
    // It may have nothing to wait for: to begin a task for it would take longer.
    if poll!(&mut work).is_pending() {
        vmemkv_trace::spawn(work);
    }
}
