//! The answer of a call on its way out: it ends the call in the counters.
//!
//! Invariant: a call ends exactly once: with its trailers, or by being dropped, which means that
//! the caller has gone.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;
use vmemkv_secure::{CallPlace, Holding};

use crate::metrics::{MethodStats, Metrics};
use crate::node::Node;

/// A call under way.
pub(crate) struct CallGuard {
    node: Arc<Node>,
    method: Arc<MethodStats>,
    /// Kept until the call ends.
    pub(super) place: Option<CallPlace>,
    /// Of a call for data: what it holds of the server's buffers.
    pub(super) holding: Option<Holding>,
    began: Instant,
    ended: bool,
}

impl CallGuard {
    /// A call of the method at `path` begins.
    pub(crate) fn begin(node: Arc<Node>, path: &str) -> Self {
        let method = Arc::clone(node.metrics.method(path));
        Metrics::count(&method.calls);
        Metrics::count(&node.metrics.in_flight);
        let began = Instant::now();
        Self { node, method, place: None, holding: None, began, ended: false }
    }

    fn end(&mut self, headers: &HeaderMap) {
        if let Some(status) = headers.get("grpc-status") {
            self.ended = true;
            if status.as_bytes() != b"0" {
                Metrics::count(&self.method.errors);
            }
        }
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        let took = self.began.elapsed();
        self.method.time_us.fetch_add(took.as_micros() as u64, Ordering::Relaxed);
        if self.method.is_single {
            self.node.metrics.latency.count(took);
        }
        self.node.metrics.in_flight.fetch_sub(1, Ordering::Relaxed);
        if !self.ended {
            Metrics::count(&self.method.abandoned);
        }
    }
}

/// A body that counts how its call ends.
pub(crate) struct CountedBody {
    inner: Body,
    guard: CallGuard,
}

impl CountedBody {
    /// The response with its body counted.
    pub(crate) fn wrap(response: Response<Body>, mut guard: CallGuard) -> Response<Self> {
        guard.end(response.headers());
        response.map(|inner| Self { inner, guard })
    }
}

impl HttpBody for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(trailers) = frame.trailers_ref()
        {
            self.guard.end(trailers);
        }
        let Some(holding) = &self.guard.holding else { return Poll::Ready(frame) };
        Poll::Ready(frame.map(|frame| Ok(frame?.map_data(|piece| holding.until_sent(piece)))))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
