//! Panics of calls, and of the tasks that feed streams.
//!
//! Invariant: such a call or stream ends with INTERNAL, behind what it has got so far. Left alone a stream would end as if it were whole:
//! a channel closes in the same way whether its sender is done or has panicked.

use std::any::Any;
use std::future::ready;
use std::panic::{AssertUnwindSafe, catch_unwind};

use futures::{FutureExt as _, TryFutureExt as _};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tonic::body::Body;
use tonic::codegen::http::Response;
use tower::Service;
use vmemkv_proto::ApiError;

/// What `work` gives, or INTERNAL if it panics.
// Combinators, here and below: an `async fn` keeps its argument twice, and there is such work for each frame.
pub fn caught<T>(work: impl Future<Output = T>) -> impl Future<Output = Result<T, ApiError>> {
    AssertUnwindSafe(work).catch_unwind().map_err(panicked)
}

/// The answer of `service`, or INTERNAL if it panics. That may be before there is a future: layers begin their work at once,
/// in the task of the connection, which would end with all its other calls.
pub fn caught_call<S: Service<R, Response = Response<Body>>, R>(
    service: &mut S,
    request: R,
) -> impl Future<Output = Result<Response<Body>, S::Error>> + use<S, R> {
    let begun = catch_unwind(AssertUnwindSafe(|| service.call(request))).map_err(panicked);
    ready(begun).and_then(caught).unwrap_or_else(|error| Ok(error.to_status().into_http()))
}

fn panicked(_: Box<dyn Any + Send>) -> ApiError {
    tracing::error!("a call has panicked");
    ApiError::internal("the call failed; the log of the process that served it says more")
}

/// Does `work`, which feeds `out`.
pub fn feed<T, E: From<ApiError>>(
    work: impl Future<Output = ()>,
    out: Sender<Result<T, E>>,
) -> impl Future<Output = ()> {
    or_last(work, out, |error| Err(error.into()))
}

/// Does `work`, which feeds `order` with a channel of answers for each frame of a stream.
pub fn feed_frames<T, E: From<ApiError>>(
    work: impl Future<Output = ()>,
    order: Sender<Receiver<Result<T, E>>>,
) -> impl Future<Output = ()> {
    or_last(work, order, |error| {
        let (out, answers) = channel(1);
        // The channel is new, so there is room.
        let _ = out.try_send(Err(error.into()));
        answers
    })
}

fn or_last<M>(
    work: impl Future<Output = ()>,
    out: Sender<M>,
    last: fn(ApiError) -> M,
) -> impl Future<Output = ()> {
    caught(work).then(move |ended| async move {
        if let Err(error) = ended {
            // Nobody may listen any more.
            let _ = out.send(last(error)).await;
        }
    })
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
    async fn a_call_is_answered_whether_it_panics_at_once_or_later() {
        let mut service = tower::service_fn(|panics: &'static str| {
            assert_ne!(panics, "at once");
            async move {
                assert_ne!(panics, "later");
                Ok::<_, ()>(Status::ok("").into_http())
            }
        });
        let cases = [("at once", Code::Internal), ("later", Code::Internal), ("never", Code::Ok)];
        for (panics, wanted) in cases {
            let answer = caught_call(&mut service, panics).await.unwrap();
            assert_eq!(Status::from_header_map(answer.headers()).unwrap().code(), wanted);
        }
    }

    #[test]
    fn work_is_kept_once() {
        let (out, _) = channel::<Result<u8, Status>>(1);
        let large = [0_u8; 4096];
        let fed = feed(ready(large).map(drop), out);
        assert!(size_of_val(&fed) < 2 * large.len());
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
