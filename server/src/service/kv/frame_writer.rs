//! The answer to one frame of BatchPut, sent in messages of bounded size.
//!
//! Invariants: results go out in the order they are given; a message holds at most
//! [`ANSWER_TARGET_BYTES`], unless a single result is larger; the last one, and no other, says
//! `done`; errors of one frame share one budget for their texts; the results of a long frame count among the buffers
//! until the transport takes its last message.

use std::time::Duration;

use prost::Message as _;
use tokio::sync::mpsc::Sender;
use tonic::Status;
use vmemkv_proto::limits::{ANSWER_TARGET_BYTES, ENTRY_OVERHEAD_BYTES};
use vmemkv_proto::status::ErrorBudget;
use vmemkv_proto::v1::batch_put_result;
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::{Held, Holding};
use vmemkv_trace::Timed;

use super::caller::Gone;

/// A frame that takes longer is answered bit by bit: each put is slowed down while space is short, and each key may
/// wait for a busy disk, so that thousands take longer than their caller waits for a word.
pub(super) const SLICE: Duration = Duration::from_millis(500);

/// So many results are not worth counting among the buffers.
const FEW_RESULTS: usize = 64;

/// A message that waits for the transport.
pub(super) struct Answer {
    pub(super) message: v1::BatchPutResponse,
    _held: Option<Held>,
}

/// Where the messages of a frame go.
pub(super) type Out = Sender<Result<Answer, Status>>;

/// Collects results and sends them.
pub(super) struct FrameWriter {
    id: u64,
    first: u64,
    bytes: usize,
    results: Vec<v1::BatchPutResult>,
    errors: ErrorBudget,
    timed: Timed,
    held: Option<Held>,
    out: Out,
}

impl FrameWriter {
    /// The answer to the frame `id` with so many operations, if there is room for it: a result may take fifty times
    /// the bytes of its operation.
    pub(super) fn new(
        id: u64,
        operations: usize,
        holding: &Holding,
        out: Out,
    ) -> Result<Self, ApiError> {
        let bytes = operations * size_of::<v1::BatchPutResult>();
        let held = (operations > FEW_RESULTS).then(|| holding.hold_aside(bytes)).transpose()?;
        let (errors, timed) = (ErrorBudget::new(), Timed::frame(operations));
        Ok(Self { id, first: 0, bytes: 0, results: Vec::new(), errors, timed, held, out })
    }

    /// Adds a result; waits only if a message is full and the caller does not read.
    pub(super) async fn push(&mut self, result: v1::BatchPutResult) -> Result<(), Gone> {
        let size = size_of_result(&result);
        if !self.results.is_empty() && self.bytes + size > ANSWER_TARGET_BYTES {
            self.send(false).await?;
        }
        self.bytes += size;
        self.results.push(result);
        Ok(())
    }

    /// Adds an error as a result.
    pub(super) async fn push_error(&mut self, error: &ApiError) -> Result<(), Gone> {
        let result = Some(batch_put_result::Result::Error(self.errors.encode(error)));
        self.push(v1::BatchPutResult { result, existed: false }).await
    }

    /// Sends what there is, if anything.
    pub(super) async fn flush(&mut self) -> Result<(), Gone> {
        if self.results.is_empty() {
            return Ok(());
        }
        self.send(false).await
    }

    /// Waits for something, unless the caller leaves first.
    pub(super) async fn unless_gone<T>(&self, wait: impl Future<Output = T>) -> Result<T, Gone> {
        tokio::select! {
            biased;
            () = self.out.closed() => Err(Gone),
            waited = wait => Ok(waited),
        }
    }

    /// Sends what is left, as the last message.
    pub(super) async fn finish(mut self) -> Result<(), Gone> {
        self.send(true).await
    }

    async fn send(&mut self, done: bool) -> Result<(), Gone> {
        let results = std::mem::take(&mut self.results);
        let count = results.len() as u64;
        let message = v1::BatchPutResponse { id: self.id, first: self.first, results, done };
        let answer = Answer { message, _held: self.held.take_if(|_| done) };
        self.first += count;
        self.bytes = 0;
        self.timed.answered();
        self.out.send(Ok(answer)).await.map_err(|_| Gone)
    }
}

/// The bytes that a result adds to a message, at most.
fn size_of_result(result: &v1::BatchPutResult) -> usize {
    let body = match &result.result {
        Some(batch_put_result::Result::NotApplied(not)) => {
            not.current.as_ref().map_or(0, bytes::Bytes::len)
        }
        Some(batch_put_result::Result::Error(error)) => error.encoded_len(),
        _ => 0,
    };
    body + ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unlimited() -> Holding {
        Holding::of(&http::Extensions::new())
    }

    fn value(bytes: usize) -> v1::BatchPutResult {
        let not = v1::NotApplied { current: Some(vec![1; bytes].into()), refused_by: None };
        v1::BatchPutResult {
            result: Some(batch_put_result::Result::NotApplied(not)),
            existed: true,
        }
    }

    async fn answers(sizes: &[usize]) -> Vec<v1::BatchPutResponse> {
        let (out, mut answers) = tokio::sync::mpsc::channel(64);
        let mut writer = FrameWriter::new(9, sizes.len(), &unlimited(), out).unwrap();
        for size in sizes {
            writer.push(value(*size)).await.unwrap();
        }
        writer.finish().await.unwrap();
        let mut all = Vec::new();
        while let Some(answer) = answers.recv().await {
            all.push(answer.unwrap().message);
        }
        all
    }

    #[tokio::test]
    async fn an_empty_frame_has_one_answer() {
        let all = answers(&[]).await;
        assert_eq!(all.len(), 1);
        assert!(all[0].done && all[0].results.is_empty() && all[0].id == 9);
    }

    #[tokio::test]
    async fn large_answers_come_in_parts() {
        let all = answers(&[256 << 10; 64]).await;
        assert!(all.len() > 16);
        let mut next = 0;
        for (index, answer) in all.iter().enumerate() {
            assert!(answer.encoded_len() <= ANSWER_TARGET_BYTES + 64);
            assert_eq!(answer.first, next);
            assert_eq!(answer.done, index + 1 == all.len());
            next += answer.results.len() as u64;
        }
        assert_eq!(next, 64);
    }

    #[tokio::test]
    async fn a_value_beyond_the_target_goes_alone() {
        let all = answers(&[10, 8 << 20, 10]).await;
        assert_eq!(all.iter().map(|answer| answer.results.len()).collect::<Vec<_>>(), [1, 1, 1]);
    }

    #[tokio::test]
    async fn many_tiny_results_stay_below_the_limit() {
        let all = answers(&[0; 100_000]).await;
        assert!(all.iter().all(|answer| answer.encoded_len() < 4 << 20));
    }

    #[tokio::test]
    async fn a_caller_that_has_gone_is_noticed() {
        let (out, answers) = tokio::sync::mpsc::channel(1);
        drop(answers);
        let writer = FrameWriter::new(1, 0, &unlimited(), out).unwrap();
        assert_eq!(writer.finish().await, Err(Gone));
    }
}
