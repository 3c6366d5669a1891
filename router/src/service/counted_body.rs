//! The answer of a call on its way out: it ends the call in the [counts](super::method_counts).
//!
//! Invariant: a call that fails counts as an error once, whether it says so in its headers, in its trailers, or by
//! breaking off; one whose caller leaves is none.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Response};
use vmemkv_secure::{CallPlace, Holding};

use super::method_counts::Count;

/// A call under way.
pub(crate) struct CountedCall {
    count: Arc<Count>,
    began: Instant,
    failed: bool,
    /// Kept until the answer has been sent or dropped.
    pub(crate) place: Option<CallPlace>,
    /// Of a call for data: what it holds of the router's buffers.
    pub(crate) holding: Option<Holding>,
}

impl CountedCall {
    /// A call begins.
    pub(crate) fn begin(count: Arc<Count>) -> Self {
        // Relaxed, as all counts: they order nothing.
        count.calls.fetch_add(1, Ordering::Relaxed);
        Self { count, began: Instant::now(), failed: false, place: None, holding: None }
    }

    /// It ends in an error.
    pub(crate) fn fail(&mut self) {
        if !std::mem::replace(&mut self.failed, true) {
            self.count.errors.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts the status that headers or trailers have, if they have one.
    fn look_at(&mut self, headers: &HeaderMap) {
        if headers.get("grpc-status").is_some_and(|status| status.as_bytes() != b"0") {
            self.fail();
        }
    }

    /// The answer, which goes on counting while it is sent.
    pub(crate) fn answer(mut self, response: Response<Body>) -> Response<Body> {
        self.look_at(response.headers());
        response.map(|body| Body::new(CountedBody { body, call: self }))
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        let took = self.began.elapsed().as_micros() as u64;
        self.count.time_us.fetch_add(took, Ordering::Relaxed);
    }
}

struct CountedBody {
    body: Body,
    call: CountedCall,
}

impl HttpBody for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => {
                if let Some(trailers) = frame.trailers_ref() {
                    self.call.look_at(trailers);
                }
            }
            Some(Err(_)) => self.call.fail(),
            None => {}
        }
        let Some(holding) = &self.call.holding else { return Poll::Ready(frame) };
        Poll::Ready(frame.map(|frame| Ok(frame?.map_data(|piece| holding.until_sent(piece)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
