//! [`Lane`]: the way of answers to their caller, shared by frames that follow each other without a wait.
//!
//! Invariants: no piece leaves unless the lease lasted after its values were read; one burst waits in it at most; none
//! follows one that could not be sent.

use bytes::Bytes;
use tokio::sync::mpsc::Sender;
use tokio::sync::oneshot;
use tonic::Status;
use vmemkv_proto::limits::ANSWER_TARGET_BYTES;

use super::answer::{Answers, PIECE_BYTES};
use super::turn::KEYS_PER_TURN;
use crate::service::kv::caller::{Caller, Stop};

/// So many pieces are made before the transport writes them one after the other, which wakes their reader once. More would
/// not stay in the processor's cache.
pub(super) const BURST_PIECES: usize = 3;
/// The same of long values, whose pieces are made so soon that a third saves less than it pushes out of the cache.
const LONG_BURST_PIECES: usize = 2;
const LONG_VALUE_BYTES: usize = 8 << 10;

/// See the module.
pub(super) struct Lane {
    pub(super) caller: Caller,
    pub(super) answers: Answers,
    pub(super) out: Sender<Result<Bytes, Status>>,
    /// Keys that were read since the last pause; a frame without any counts as one.
    pub(super) keys_read: usize,
    /// The mean length of the values of the last turn.
    pub(super) value_bytes: usize,
    /// Pieces that were sent since all had been taken; a large one counts as several.
    burst: usize,
    /// Ends when the last large piece has left: the transport would take two more before that.
    large: Option<oneshot::Receiver<()>>,
}

/// A piece whose end somebody may wait for.
struct Followed {
    piece: Bytes,
    _until_sent: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Followed {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

impl Lane {
    pub(super) fn new(caller: Caller, out: Sender<Result<Bytes, Status>>) -> Self {
        let answers = Answers::new();
        Self { caller, answers, out, keys_read: 0, value_bytes: 0, burst: 0, large: None }
    }

    /// Whether enough has been done for a [pause](Self::pause).
    pub(super) fn is_pause_due(&self) -> bool {
        self.is_burst_over() || self.keys_read >= KEYS_PER_TURN
    }

    /// Lets other tasks run, until all pieces have been taken.
    pub(super) async fn pause(&mut self) -> Result<(), Stop> {
        if std::mem::take(&mut self.keys_read) >= KEYS_PER_TURN {
            // Small results would take milliseconds to fill a piece.
            self.send_finished().await?;
        }
        self.caller.check()?;
        if self.is_all_taken() {
            tokio::task::yield_now().await;
        }
        self.end_burst().await?;
        if let Some(large) = self.large.take().filter(|_| self.caller.holding.is_tight()) {
            drop(self.caller.in_time(large).await?);
        }
        Ok(())
    }

    /// Sends the pieces that are ready; waits if the caller does not read.
    pub(super) async fn send(&mut self) -> Result<(), Stop> {
        while let Some(piece) = self.answers.take() {
            self.send_one(piece).await.inspect_err(|_| self.answers = Answers::new())?;
        }
        Ok(())
    }

    /// Sends all of the frames that are finished.
    pub(super) async fn send_finished(&mut self) -> Result<(), Stop> {
        self.answers.flush_finished();
        self.send().await
    }

    async fn send_one(&mut self, mut piece: Bytes) -> Result<(), Stop> {
        if piece.len() > ANSWER_TARGET_BYTES {
            let (_until_sent, sent) = oneshot::channel();
            (piece, self.large) = (Bytes::from_owner(Followed { piece, _until_sent }), Some(sent));
        }
        self.caller.holding.hold_answer(piece.len())?;
        self.caller.node.ownership.require_lease()?;
        if self.is_burst_over() {
            self.end_burst().await?;
        }
        self.burst += piece.len().div_ceil(PIECE_BYTES);
        // There is room for a burst, so it fails only if it is closed.
        self.out.try_send(Ok(piece)).map_err(|_| Stop::Gone)
    }

    fn is_burst_over(&self) -> bool {
        self.burst >= self.out.max_capacity()
            || (self.burst >= LONG_BURST_PIECES && self.value_bytes >= LONG_VALUE_BYTES)
            || (self.burst > 0 && self.caller.holding.is_tight())
    }

    fn is_all_taken(&self) -> bool {
        self.out.capacity() == self.out.max_capacity()
    }

    /// Waits until all pieces have been taken.
    async fn end_burst(&mut self) -> Result<(), Stop> {
        if !self.is_all_taken() {
            let all = self.out.reserve_many(self.out.max_capacity());
            drop(self.caller.in_time(all).await?.map_err(|_| Stop::Gone)?);
        }
        self.burst = 0;
        Ok(())
    }
}
