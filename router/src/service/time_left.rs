//! How much time the caller of a request has left: its `grpc-timeout`.
//!
//! Invariant: time counts from the arrival of the call, so that what is told to servers is less by what was spent here.

use std::convert::Infallible;

use futures::future::BoxFuture;
use tonic::body::Body;
use tonic::codegen::http::{self, HeaderMap};
use tonic::{Request, Status};
use tower::Service;
use vmemkv_client::Deadline;
use vmemkv_proto::timeout::{deadline_exceeded, timeout_of};
use vmemkv_proto::{ApiError, ErrorKind};

/// The caller's deadline.
pub(super) fn time_left<T>(request: &Request<T>) -> Deadline {
    of_headers(request.metadata().as_ref())
}

/// Passes a call on to `methods`, and ends it if its answer has not begun by its deadline. Streams see to the rest themselves.
pub(crate) fn answer_in_time<S>(
    methods: &mut S,
    request: http::Request<Body>,
) -> BoxFuture<'static, Result<S::Response, Infallible>>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    let deadline = of_headers(request.headers());
    let answer = methods.call(request);
    Box::pin(async move {
        tokio::select! {
            biased;
            answer = answer => answer,
            () = deadline.passed_by() => Ok(deadline_exceeded().to_status().into_http()),
        }
    })
}

fn of_headers(headers: &HeaderMap) -> Deadline {
    timeout_of(headers).map_or(Deadline::none(), Deadline::within)
}

/// The last word of a stream whose time is up: what was not read of it has not been begun.
pub(super) fn late() -> Status {
    ApiError::new(ErrorKind::DeadlineExceeded, "the deadline of the stream has passed").to_status()
}
