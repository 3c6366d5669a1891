//! [`Prompt`]: the one message of a single call, which has to come in time.
//!
//! Why: a call has its place among those under way from its headers on. Who never sent the rest would keep it.
//!
//! Invariants: a large message on a slow way has the time that it needs; a byte now and then gains next to none,
//! and no burst buys a longer silence; streams of requests may be silent for ever.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use tokio::time::{Instant, Sleep};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;
use vmemkv_proto::ApiError;

/// What every message has.
const PATIENCE: Duration = Duration::from_secs(30);
/// What each byte adds: a way is to carry 1 KB a second.
const FOR_A_BYTE: Duration = Duration::from_millis(1);
const RETRY_AFTER_MS: u64 = 100;

/// The body of such a call.
pub(crate) struct Prompt {
    body: Body,
    due: Instant,
    /// Made when there is something to wait for.
    late: Option<Pin<Box<Sleep>>>,
}

impl Prompt {
    /// Bounds the time of the request's body, if it is that of a single call of the public API or of health.
    pub(crate) fn bound(request: Request<Body>) -> Request<Body> {
        let path = request.uri().path();
        let is_public = path.starts_with("/vmemkv.v1.") || path.starts_with("/grpc.health.");
        if !is_public || path.starts_with("/vmemkv.v1.Kv/Batch") {
            return request;
        }
        request.map(|body| Body::new(Self { body, due: Instant::now() + PATIENCE, late: None }))
    }
}

impl HttpBody for Prompt {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Self { body, due, late } = self.get_mut();
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) {
            let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            let earned = FOR_A_BYTE * data.map_or(0, |data| data.len() as u32);
            *due = (*due + earned).min(Instant::now() + PATIENCE);
            return Poll::Ready(frame);
        }
        let late = late.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(*due)));
        late.as_mut().reset(*due);
        ready!(late.as_mut().poll(cx));
        let error = ApiError::unavailable("the request did not arrive in time", RETRY_AFTER_MS);
        Poll::Ready(Some(Err(error.to_status())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::poll_fn;

    use futures::StreamExt as _;
    use futures::stream::BoxStream;
    use tonic::codegen::http::Response;
    use tower::{Layer as _, ServiceExt as _, service_fn};

    use super::*;
    use crate::Guard;

    struct Pieces(BoxStream<'static, Bytes>);

    impl HttpBody for Pieces {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            self.0.poll_next_unpin(cx).map(|piece| piece.map(|piece| Ok(Frame::data(piece))))
        }
    }

    /// How a service behind the guard fares with a body of 100 pieces, one every so many seconds.
    async fn refusal(path: &str, piece_bytes: usize, every_s: u64) -> Option<Status> {
        let pieces = futures::stream::iter(0..100).then(move |_| async move {
            tokio::time::sleep(Duration::from_secs(every_s)).await;
            Bytes::from(vec![0; piece_bytes])
        });
        let request = Request::post(path).body(Body::new(Pieces(pieces.boxed()))).unwrap();
        let reader = service_fn(|request: Request<Body>| async {
            let mut body = request.into_body();
            while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
                if let Err(status) = frame {
                    return Ok(status.into_http());
                }
            }
            Ok::<_, Infallible>(Response::new(Body::empty()))
        });
        Status::from_header_map(Guard.layer(reader).oneshot(request).await.unwrap().headers())
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_trickles_is_refused_and_a_large_one_on_a_slow_way_is_not() {
        let began = Instant::now();
        let refused = ApiError::from(refusal("/vmemkv.v1.Kv/Put", 1, 10).await.unwrap());
        assert!(refused.not_applied && refused.retry_after_ms.is_some(), "{refused}");
        assert_eq!(began.elapsed().as_secs(), PATIENCE.as_secs());
        assert!(refusal("/vmemkv.v1.Kv/Put", 16 << 10, 10).await.is_none());
        assert!(refusal("/vmemkv.v1.Kv/Put", 1 << 20, 20).await.is_none());
        assert!(refusal("/vmemkv.v1.Kv/Put", 1 << 20, 40).await.is_some());
        assert!(refusal("/vmemkv.v1.Kv/BatchPut", 1, 10).await.is_none());
    }
}
