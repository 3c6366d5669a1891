//! Panics of the tasks that feed streams.
//!
//! Invariant: such a stream ends with INTERNAL, behind what it has got so far. Left alone it would end as if it were whole:
//! a channel closes in the same way whether its sender is done or has panicked.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use vmemkv_proto::ApiError;

/// What `work` gives, or INTERNAL if it panics.
pub async fn caught<T>(work: impl Future<Output = T>) -> Result<T, ApiError> {
    AssertUnwindSafe(work).catch_unwind().await.map_err(|_| {
        tracing::error!("work for a stream has panicked");
        ApiError::internal("the call failed; the log of the process that served it says more")
    })
}

/// Does `work`, which feeds `out`.
pub async fn feed<T, E: From<ApiError>>(work: impl Future<Output = ()>, out: Sender<Result<T, E>>) {
    if let Err(error) = caught(work).await {
        // Nobody may listen any more.
        let _ = out.send(Err(error.into())).await;
    }
}

/// Does `work`, which feeds `order` with a channel of answers for each frame of a stream.
pub async fn feed_frames<T, E: From<ApiError>>(
    work: impl Future<Output = ()>,
    order: Sender<Receiver<Result<T, E>>>,
) {
    if let Err(error) = caught(work).await {
        let (out, last) = channel(1);
        // The channel is new, so there is room.
        let _ = out.try_send(Err(error.into()));
        drop(out);
        let _ = order.send(last).await;
    }
}

#[cfg(test)]
mod tests {
    use tonic::{Code, Status};

    use super::*;

    async fn all(mut answers: Receiver<Result<u8, Status>>) -> Vec<Result<u8, Code>> {
        let mut all = Vec::new();
        while let Some(answer) = answers.recv().await {
            all.push(answer.map_err(|status| status.code()));
        }
        all
    }

    #[tokio::test]
    async fn a_stream_ends_with_an_error_only_if_its_work_has_panicked() {
        for (is_sound, wanted) in [(true, vec![Ok(7)]), (false, vec![Ok(7), Err(Code::Internal)])] {
            let (out, answers) = channel(1);
            let to = out.clone();
            let work = async move {
                to.send(Ok(7)).await.unwrap();
                assert!(is_sound);
            };
            tokio::spawn(feed(work, out));
            assert_eq!(all(answers).await, wanted);
        }
    }

    #[tokio::test]
    async fn the_error_comes_behind_the_frames_that_were_begun() {
        let (order, mut frames) = channel(1);
        let (to, (out, first)) = (order.clone(), channel(1));
        let work = async move {
            to.send(first).await.unwrap();
            panic!("at the second frame");
        };
        tokio::spawn(feed_frames(work, order));
        out.send(Ok(7)).await.unwrap();
        drop(out);
        let mut answers = Vec::new();
        while let Some(frame) = frames.recv().await {
            answers.extend(all(frame).await);
        }
        assert_eq!(answers, [Ok(7), Err(Code::Internal)]);
    }
}
