//! [`serve_http`]: the port of probes, metrics and the status page.
//!
//! Invariants: accepting a connection waits for no other; a connection has few requests under way, or anybody could have
//! hundreds of pages made and read none; one that speaks HTTP/2 lasts only until a gRPC client knows that it is wrong here.

use std::pin::pin;
use std::time::Duration;

use axum::Router;
use axum::serve::Listener;
use hyper::body::Incoming;
use hyper::service::{Service as _, service_fn};
use hyper::{Request, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::connection::Connection;
use crate::wire::{Door, Wire};

/// The longest head of a request: the longest key, percent-encoded, and a browser's cookies.
const HEAD_BYTES: usize = 64 << 10;
/// What a connection of HTTP/2 gets: requests at a time, and time from the first on.
const HTTP2_STREAMS: u32 = 4;
const HTTP2_TIME: Duration = Duration::from_secs(5);

/// Serves until `stopping` is cancelled and the requests under way are answered. Dropped, it ends them at once.
pub async fn serve_http(
    mut port: TcpListener,
    wire: Wire,
    pages: Router,
    stopping: CancellationToken,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = stopping.cancelled() => break,
            Some(_) = connections.join_next() => {}
            // This one rests after an error, and tries again.
            (stream, _) = Listener::accept(&mut port) => {
                let connection = wire.accept(Door::Http, stream);
                connections.spawn(serve_one(connection, pages.clone(), stopping.clone()));
            }
        }
    }
    drop(port);
    while connections.join_next().await.is_some() {}
}

async fn serve_one(connection: Connection, pages: Router, stopping: CancellationToken) {
    let (pages, speaks_http2) = (TowerToHyperService::new(pages), CancellationToken::new());
    let service = service_fn(|request: Request<Incoming>| {
        if request.version() == Version::HTTP_2 {
            speaks_http2.cancel();
        }
        pages.call(request)
    });
    let is_over = async {
        speaks_http2.cancelled().await;
        tokio::time::sleep(HTTP2_TIME).await;
    };
    let mut http = Builder::new(TokioExecutor::new());
    http.http1().max_buf_size(HEAD_BYTES);
    http.http2().max_concurrent_streams(HTTP2_STREAMS);
    let mut served = pin!(http.serve_connection(TokioIo::new(connection), service));
    let ended = tokio::select! {
        ended = &mut served => ended,
        () = is_over => Ok(()),
        () = stopping.cancelled() => {
            served.as_mut().graceful_shutdown();
            served.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection has failed");
    }
}
