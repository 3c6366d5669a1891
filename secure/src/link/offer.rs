//! [`Offer`]: the body of a request, which can be taken back until the connection begins to send it.
//!
//! A call that waits for a free stream when its connection ends fails with the same error as one that was sent.
//!
//! Invariant: of a body that was taken back no byte is ever sent.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;

/// See the module.
pub(super) struct Offer {
    body: Body,
    /// Until the connection has it.
    claim: Option<Claim>,
}

/// Who asks first has the body: the connection, or the caller. Relaxed: nothing else depends on it.
#[derive(Clone, Default)]
pub(super) struct Claim(Arc<AtomicBool>);

impl Claim {
    /// Whether nobody had asked before.
    pub(super) fn is_first(&self) -> bool {
        !self.0.swap(true, Ordering::Relaxed)
    }
}

impl Offer {
    pub(super) fn new(body: Body, claim: Claim) -> Self {
        Self { body, claim: Some(claim) }
    }
}

impl http_body::Body for Offer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.claim.as_ref().is_some_and(|claim| !claim.is_first()) {
            return Poll::Ready(Some(Err(Status::cancelled("taken back"))));
        }
        self.claim = None;
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        // Not before it is read: the headers would be the whole request.
        self.claim.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
