//! [`Intake`]: the frames of a stream that are not begun yet.
//!
//! A caller may send several frames before it reads an answer. If they stayed in the transport while an answer waits for it, each
//! side would wait for the other.
//!
//! Invariants: frames keep their order; those that are read ahead count among the buffers, and are no more than the pipeline
//! has room for; nothing is read behind an end or an error.

use std::collections::VecDeque;
use std::future::pending;

use bytes::Bytes;
use tonic::{Status, Streaming};
use vmemkv_proto::v1;
use vmemkv_secure::Held;

use crate::service::kv::pipeline::Pipeline;

/// A frame and its memory; none at the end of the stream.
type Next = Result<Option<(v1::BatchGetRequest, Held)>, Status>;

/// See the module.
pub(super) struct Intake<'a> {
    pipeline: &'a Pipeline<Bytes>,
    frames: Streaming<v1::BatchGetRequest>,
    ahead: VecDeque<Next>,
    has_ended: bool,
}

impl<'a> Intake<'a> {
    pub(super) fn new(
        pipeline: &'a Pipeline<Bytes>,
        frames: Streaming<v1::BatchGetRequest>,
    ) -> Self {
        Self { pipeline, frames, ahead: VecDeque::new(), has_ended: false }
    }

    /// Waits for the next frame. Given up, it loses none.
    pub(super) async fn next(&mut self) -> Next {
        match self.ahead.pop_front() {
            Some(next) => next,
            None => self.read().await,
        }
    }

    /// What `work` gives; reads ahead while that waits.
    pub(super) async fn beside<T>(&mut self, work: impl Future<Output = T>) -> T {
        let read_ahead = async {
            while !self.has_ended && self.ahead.len() < self.pipeline.room() {
                let next = self.read().await;
                self.ahead.push_back(next);
            }
            pending().await
        };
        tokio::select! {
            biased;
            done = work => done,
            never = read_ahead => never,
        }
    }

    async fn read(&mut self) -> Next {
        let next = self.frames.message().await;
        self.has_ended = !matches!(next, Ok(Some(_)));
        Ok(next?.map(|frame| (frame, self.pipeline.caller.holding.take_request())))
    }
}
