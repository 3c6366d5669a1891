//! [`HeldRequest`]: the body of a request on its way in, counted among the [buffers](super).
//!
//! Invariant: a request that is refused here has not been decoded, so nothing of it was done.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use tonic::Status;
use tonic::body::Body;

use super::Holding;

/// See the module.
pub(super) struct HeldRequest {
    pub(super) body: Body,
    pub(super) holding: Holding,
}

impl HttpBody for HeldRequest {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        Poll::Ready(frame.map(|frame| {
            let frame = frame?;
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            self.holding.hold_request(bytes).map_err(|error| error.to_status())?;
            Ok(frame)
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

impl Drop for HeldRequest {
    /// The decoder, which owns this, goes with it.
    fn drop(&mut self) {
        self.holding.0.forget_decoder();
    }
}
