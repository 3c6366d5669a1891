//! BatchGet: frames of keys.
//!
//! The stream's task answers frames whose values are in memory itself, one after the other, into one [`Lane`]. A frame that
//! must wait takes that lane along and goes on beside the next frames, which then have a lane each.
//!
//! Invariants: no answer is held back while the stream waits for a frame, a rate or the disk; an idle stream has no lane.

mod answer;
mod intake;
mod lane;
mod reader;
#[cfg(test)]
mod reader_test;
mod turn;

use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::poll_immediate;
use tonic::Streaming;
use vmemkv_proto::check::check_batch_get;
use vmemkv_proto::v1;
use vmemkv_secure::Held;

pub use self::answer::BATCH_GET_MESSAGE_BYTES;
use self::intake::Intake;
use self::lane::{BURST_PIECES, Lane};
use self::reader::FrameReader;
use self::turn::Turns;
use super::caller::{Caller, Stop};
use super::pipeline::{Ordered, Pipeline, go_on_beside};
use super::portion;

/// Answers the frames of a stream, with messages that are [encoded](super::encoded).
pub(super) fn serve(caller: Caller, frames: Streaming<v1::BatchGetRequest>) -> Ordered<Bytes> {
    Pipeline::start(caller, |pipeline| async move {
        let mut stream =
            GetStream { pipeline: &pipeline, lane: None, turns: Arc::new(Turns::new()) };
        if let Err(stop) = stream.read(Intake::new(&pipeline.caller, frames)).await {
            // A refusal says that the frames before it were answered: if they cannot be, the caller hears that instead.
            let lane = stream.lane.filter(|_| !pipeline.caller.deadline.has_passed());
            pipeline.stop(close(lane).await.err().unwrap_or(stop)).await;
        }
    })
}

/// One stream while its frames are read.
struct GetStream<'a> {
    pipeline: &'a Pipeline<Bytes>,
    /// That of the last frames, while another may join them.
    lane: Option<Lane>,
    /// Shared with each frame that goes on beside the stream's task.
    turns: Arc<Turns>,
}

impl GetStream<'_> {
    async fn read(&mut self, mut frames: Intake<'_>) -> Result<(), Stop> {
        loop {
            let is_due = frames.is_next_due() || self.may_go_on();
            let at_once = if is_due { poll_immediate(frames.next()).await } else { None };
            if !matches!(at_once, Some(Ok(Some(_)))) {
                frames.beside(close(self.lane.take())).await?;
            }
            let next = match at_once {
                Some(next) => next,
                None => self.pipeline.next(frames.next()).await,
            };
            match next {
                Ok(Some((frame, held))) => frames.beside(self.take(frame, held)).await?,
                Ok(None) => return Ok(()),
                Err(status) => {
                    self.pipeline.end(status).await;
                    return Ok(());
                }
            }
        }
    }

    /// Whether another frame may join the lane.
    fn may_go_on(&self) -> bool {
        let Caller { node, holding, .. } = &self.pipeline.caller;
        self.lane.is_some() && !holding.is_tight() && !node.stopping.is_cancelled()
    }

    /// Answers a frame, or lets it go on by itself.
    async fn take(&mut self, frame: v1::BatchGetRequest, held: Held) -> Result<(), Stop> {
        let caller = &self.pipeline.caller;
        caller.node.pool.cold_limit.note_request(caller.holding.connection());
        caller.check()?;
        check_batch_get(&frame)?;
        // Before its clock runs: that its caller is slow to read earlier frames does not make this one slow.
        if let Some(lane) = self.lane.as_mut().filter(|lane| lane.is_pause_due()) {
            lane.pause().await?;
        }
        let began = Instant::now();
        let first_portion = self.first_portion(&frame).await?;
        // Behind a frame that waits nothing is taken from the lane, and later frames would not get to the disk.
        let is_in_front = !self.turns.has_waiters();
        let burst = if is_in_front { BURST_PIECES } else { 1 };
        let lane = match &mut self.lane {
            Some(lane) => lane,
            none => none.insert(Lane::new(caller.clone(), self.pipeline.line_up(burst).await?)),
        };
        let mut reader = FrameReader::begin(lane, frame, first_portion)?;
        let is_finished = is_in_front && reader.read_at_hand(lane, &self.turns).await?;
        let Some(lane) = self.lane.take_if(|_| !is_finished) else {
            caller.node.metrics.latency.count(began.elapsed());
            return Ok(());
        };
        let (node, turns, out) =
            (Arc::clone(&caller.node), Arc::clone(&self.turns), lane.out.clone());
        let rest = async move {
            reader.finish(lane, &turns).await;
            drop(held);
            node.metrics.latency.count(began.elapsed());
        };
        go_on_beside(rest, out).await;
        Ok(())
    }

    /// Waits until the rates let the first keys pass; answers how many.
    async fn first_portion(&mut self, frame: &v1::BatchGetRequest) -> Result<usize, Stop> {
        let mut first = pin!(portion::next(&self.pipeline.caller, &frame.keys));
        if let Some(keys) = poll_immediate(&mut first).await {
            return Ok(keys);
        }
        close(self.lane.take()).await?;
        self.pipeline.wait(first).await
    }
}

/// Sends what a lane has left.
async fn close(lane: Option<Lane>) -> Result<(), Stop> {
    let Some(mut lane) = lane else { return Ok(()) };
    lane.send_finished().await
}
