//! [`Guard`]: what callers without a certificate may call, where they are let in.
//!
//! Invariants: they reach data and the shard map, never what changes the cluster or what its processes say to
//! each other; in clear text there are no certificates, and nobody is refused for want of one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use futures::future::{Either, Ready, ready};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Extensions, Request, Response};
use tonic::transport::server::TcpConnectInfo;
use tower::{Layer, Service};

#[cfg(feature = "tokens")]
use crate::admitted::{Admitted, Revocation};
use crate::call_places::ProbePlaces;
use crate::prompt::Prompt;

/// What anybody may call who is let in.
const OPEN: [&str; 3] = ["/vmemkv.v1.Kv/", "/vmemkv.v1.Router/", "/grpc."];

/// Who is at the other end of a connection; every request has it in its extensions.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Where it is.
    pub tcp: TcpConnectInfo,
    /// It has shown a certificate, or need not. Set before the first request of the connection is read, by
    /// the same task.
    pub(crate) trusted: Arc<AtomicBool>,
    /// What its connection has under way.
    pub load: Arc<Load>,
}

/// What a connection has under way, as those count it who serve it. The counts order nothing.
#[derive(Debug, Default)]
pub struct Load {
    /// Memory of requests and answers.
    pub bytes: AtomicU64,
    /// The number of its last read from the disk among those of all connections; 0: it has had none.
    pub last_cold_read: AtomicU64,
    /// A call that needs a token has been let in, with one or at a port that asks for none.
    pub(crate) is_known: AtomicBool,
    #[cfg(feature = "tokens")]
    pub(crate) admitted: Admitted,
    pub(crate) probes: ProbePlaces,
}

impl Caller {
    /// Where the caller of a request is, by the request's extensions.
    pub fn address(extensions: &Extensions) -> Option<SocketAddr> {
        extensions.get::<Self>()?.tcp.remote_addr()
    }

    /// From now on the connection of a request keeps its [place](crate::places), as long as its `token` is good.
    #[cfg(feature = "tokens")]
    pub(crate) fn becomes_known(extensions: &Extensions, token: Option<&Revocation>) {
        if let Some(caller) = extensions.get::<Self>() {
            caller.load.is_known.store(true, Ordering::Relaxed);
            if let Some(token) = token {
                caller.load.admitted.note(token);
            }
        }
    }
}

/// Refuses what needs a certificate to those who have shown none, and requests that do not arrive in time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Guard;

/// See [`Guard`].
#[derive(Clone, Debug)]
pub struct Guarded<S>(S);

impl<S> Layer<S> for Guard {
    type Service = Guarded<S>;

    fn layer(&self, inner: S) -> Guarded<S> {
        Guarded(inner)
    }
}

impl<S> Service<Request<Body>> for Guarded<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let is_open = OPEN.iter().any(|open| path.starts_with(open));
        let caller = request.extensions().get::<Caller>();
        // Without a connection of ours there is nobody to tell apart.
        if is_open || caller.is_none_or(|caller| caller.trusted.load(Ordering::Relaxed)) {
            return Either::Left(self.0.call(Prompt::bound(request)));
        }
        let refusal = Status::unauthenticated("this needs a certificate that the service trusts");
        Either::Right(ready(Ok(refusal.into_http())))
    }
}
