//! [`Channel`]: a connection whose calls say who calls, and what else all of them are to say.
//!
//! Invariants: a call shows the token of whoever makes it, in place of one that came with a request that is
//! passed on; without a token it is the transport's channel and nothing more.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::TryFutureExt as _;
use futures::future::{BoxFuture, Either, ErrInto};
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::transport;
use tower::{BoxError, Service};

use crate::link::Link;
use crate::token::Shown;

/// A connection for generated clients; cheap to clone.
#[derive(Clone)]
pub struct Channel {
    inner: Transport,
    token: Option<Arc<Shown>>,
    headers: Option<Arc<HeaderMap>>,
}

#[derive(Clone, Debug)]
enum Transport {
    /// It connects again whenever it has to.
    Lasting(transport::Channel),
    Link(Arc<Link>),
}

impl Channel {
    pub(crate) fn new(inner: transport::Channel, token: Option<Arc<Shown>>) -> Self {
        Self { inner: Transport::Lasting(inner), token, headers: None }
    }

    pub(crate) fn of_link(link: Link, token: Option<Arc<Shown>>) -> Self {
        Self { inner: Transport::Link(Arc::new(link)), token, headers: None }
    }

    /// Whether it takes no more calls. Only one of [`Wire::link`](crate::Wire::link) ever ends.
    pub fn has_ended(&self) -> bool {
        matches!(&self.inner, Transport::Link(link) if link.has_ended())
    }

    /// The same connection for calls that have these headers too.
    #[must_use]
    pub fn with_headers(self, headers: Arc<HeaderMap>) -> Self {
        Self { headers: Some(headers), ..self }
    }
}

impl From<transport::Channel> for Channel {
    /// Its calls show no token.
    fn from(inner: transport::Channel) -> Self {
        Self::new(inner, None)
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = Either<
        ErrInto<transport::channel::ResponseFuture, BoxError>,
        BoxFuture<'static, Result<Response<Body>, BoxError>>,
    >;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match &mut self.inner {
            Transport::Lasting(channel) => channel.poll_ready(cx).map_err(Into::into),
            Transport::Link(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        for (name, value) in self.headers.iter().flat_map(|headers| headers.iter()) {
            request.headers_mut().insert(name.clone(), value.clone());
        }
        if let Some(token) = &self.token {
            request.headers_mut().insert(AUTHORIZATION, token.now().header());
        }
        match &mut self.inner {
            Transport::Lasting(channel) => Either::Left(channel.call(request).err_into()),
            Transport::Link(link) => Either::Right(link.call(request)),
        }
    }
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}
