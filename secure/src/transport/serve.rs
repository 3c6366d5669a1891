//! HTTP/2 on the accepted connections: one task for each, with [its calls](super::calls).
//!
//! Invariants: once the server stops, the port is closed and every connection is asked to end, as one is that has reached its
//! age; calls under way go on. What does not end is [cut](super::incoming), and so is a connection whose
//! [tokens](crate::admitted) are all revoked.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::server::Connected as _;
use tower::{BoxError, Service};
use vmemkv_proto::limits::HTTP2_FRAME_BYTES;

use super::calls::{Calls, Inbox};
use super::incoming::Accepted;

/// How long a peer may take to answer an HTTP/2 ping.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// A connection is closed once it has had so many streams reset for its faults: each reset takes memory until it is
/// read (CVE-2019-9514). Well above the library's 1,024, since they add up over a life that may be months.
const MOST_RESETS: usize = 8192;
/// So long after the last of its tokens was revoked a connection is asked to end, and as long again until it is cut. Its caller
/// has time to hear why its streams have ended, and to come with another token.
const REVOKED_GRACE: Duration = Duration::from_secs(5);

/// How a port speaks HTTP/2.
#[derive(Clone, Copy, Debug)]
pub struct PortSettings {
    /// What a caller may send on a stream before it is read.
    pub stream_window_bytes: u32,
    /// The same of all streams of a connection.
    pub connection_window_bytes: u32,
    /// Streams that a connection may have open.
    pub max_concurrent_streams: u32,
    /// A connection that is silent for so long is pinged.
    pub keepalive: Duration,
    /// After so long a connection takes no new calls; none: it does for ever.
    pub connection_age: Option<Duration>,
}

/// Serves until `stopping` is cancelled and all connections have ended. Dropped, it ends them at once.
///
/// `service` is not asked whether it is ready: it refuses the calls that are too many.
pub async fn serve<S, B>(
    incoming: impl Stream<Item = io::Result<Accepted>>,
    service: S,
    settings: PortSettings,
    stopping: CancellationToken,
) where
    S: Service<Request<Body>, Response = Response<B>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
    B: http_body::Body<Data = Bytes, Error: Into<BoxError> + Send> + Send + 'static,
{
    let mut connections = JoinSet::new();
    let mut incoming = Box::pin(incoming);
    loop {
        tokio::select! {
            biased;
            () = stopping.cancelled() => break,
            Some(_) = connections.join_next() => {}
            Some(accepted) = incoming.next() => match accepted {
                Ok(connection) => {
                    // A token of its own: waiting on it takes no lock that other connections share.
                    let stopping = stopping.child_token();
                    connections.spawn(serve_one(connection, service.clone(), settings, stopping));
                }
                Err(error) => tracing::debug!(%error, "a connection was not accepted"),
            },
        }
    }
    drop(incoming);
    while connections.join_next().await.is_some() {}
}

async fn serve_one<S, B>(
    connection: Accepted,
    service: S,
    settings: PortSettings,
    stopping: CancellationToken,
) where
    S: Service<Request<Body>, Response = Response<B>, Error = Infallible> + Send + 'static,
    S::Future: Send,
    B: http_body::Body<Data = Bytes, Error: Into<BoxError> + Send> + Send + 'static,
{
    let (caller, service) = (connection.connect_info(), RefCell::new(service));
    let (unanswered, begun) = (connection.unanswered.clone(), Arc::clone(&connection.calls));
    let load = Arc::clone(&caller.load);
    let service = service_fn(move |mut request: Request<Incoming>| {
        begun.fetch_add(1, Ordering::Relaxed);
        request.extensions_mut().insert(caller.clone());
        unanswered.until(service.borrow_mut().call(request.map(Body::new)))
    });
    let calls = Calls::default();
    let http2 = builder(&settings, calls.inbox());
    let mut served = pin!(http2.serve_connection(TokioIo::new(connection), service));
    let aged = async {
        match settings.connection_age {
            None => pending().await,
            Some(age) => tokio::time::sleep(age).await,
        }
    };
    let until_ended = async {
        // Timers first: a flood of frames uses up all that the runtime lets a task do in a turn.
        tokio::select! {
            biased;
            () = load.admitted.revoked_for(REVOKED_GRACE) => {}
            () = aged => {}
            ended = &mut served => return ended,
            () = stopping.cancelled() => {}
        }
        served.as_mut().graceful_shutdown();
        tokio::select! {
            biased;
            () = load.admitted.revoked_for(REVOKED_GRACE) => Ok(()),
            ended = served => ended,
        }
    };
    if let Err(error) = calls.beside(until_ended).await {
        tracing::debug!(%error, "a connection has failed");
    }
}

fn builder(settings: &PortSettings, inbox: Inbox) -> Builder<Inbox> {
    let mut http2 = Builder::new(inbox);
    http2
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .max_frame_size(HTTP2_FRAME_BYTES)
        .initial_stream_window_size(settings.stream_window_bytes)
        .initial_connection_window_size(settings.connection_window_bytes)
        .max_concurrent_streams(settings.max_concurrent_streams)
        .max_local_error_reset_streams(MOST_RESETS)
        .keep_alive_interval(settings.keepalive)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT);
    http2
}
