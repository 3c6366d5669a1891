//! [`Intake`]: the frames of a stream that are not begun yet.
//!
//! A caller may send several frames before it reads an answer. If they stayed in the transport while an answer waits for it, each
//! side would wait for the other.
//!
//! Invariants: frames keep their order; those that are read ahead count among the buffers, and are `frames_in_flight` at most, one
//! while the connection holds much; none is read ahead once the server stops, or behind an end or an error.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use futures::StreamExt as _;
use tonic::{Status, Streaming};
use vmemkv_proto::v1;
use vmemkv_secure::Held;

use crate::service::kv::caller::Caller;

/// A frame and its memory; none at the end of the stream.
type Next = Result<Option<(v1::BatchGetRequest, Held)>, Status>;

/// See the module.
pub(super) struct Intake<'a> {
    caller: &'a Caller,
    /// None behind their end: the decoder holds as much as their largest.
    frames: Option<Streaming<v1::BatchGetRequest>>,
    ahead: VecDeque<Next>,
}

impl<'a> Intake<'a> {
    pub(super) fn new(caller: &'a Caller, frames: Streaming<v1::BatchGetRequest>) -> Self {
        Self { caller, frames: Some(frames), ahead: VecDeque::new() }
    }

    /// Whether what comes next was read ahead, and need not wait for memory. A shutdown lets such frames finish.
    pub(super) fn is_next_due(&self) -> bool {
        self.ahead
            .front()
            .is_some_and(|next| !matches!(next, Ok(Some(_))) || !self.caller.holding.is_tight())
    }

    /// Waits for the next frame. Given up, it loses none.
    pub(super) async fn next(&mut self) -> Next {
        match self.ahead.pop_front() {
            Some(next) => next,
            None => poll_fn(|cx| self.poll_read(cx)).await,
        }
    }

    /// What `work` gives; reads ahead while that waits.
    pub(super) async fn beside<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|cx| {
            let done = work.as_mut().poll(cx);
            while done.is_pending() && self.has_room() {
                let next = ready!(self.poll_read(cx));
                self.ahead.push_back(next);
            }
            done
        })
        .await
    }

    fn has_room(&self) -> bool {
        let Caller { node, holding, .. } = self.caller;
        let most = if holding.is_tight() { 1 } else { node.config.limits.frames_in_flight };
        self.frames.is_some() && self.ahead.len() < most && !node.stopping.is_cancelled()
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Next> {
        let Some(frames) = &mut self.frames else { return Poll::Ready(Ok(None)) };
        let next = ready!(frames.poll_next_unpin(cx)).transpose();
        if !matches!(next, Ok(Some(_))) {
            self.frames = None;
        }
        Poll::Ready(Ok(next?.map(|frame| (frame, self.caller.holding.take_request()))))
    }
}
