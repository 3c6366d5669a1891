//! [`serve_http`]: the port of probes, metrics and the status page.
//!
//! Invariants: accepting a connection waits for no other; a connection has one request under way, since only HTTP/1 is
//! spoken: by HTTP/2, which `axum::serve` would speak too, anybody could have hundreds of pages made and read none.

use std::pin::pin;

use axum::Router;
use axum::serve::Listener;
use hyper::server::conn::http1::Builder;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::connection::Connection;
use crate::wire::{Door, Wire};

/// The longest head of a request: the longest key, percent-encoded, and a browser's cookies.
const HEAD_BYTES: usize = 64 << 10;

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
    let (io, pages) = (TokioIo::new(connection), TowerToHyperService::new(pages));
    let mut served = pin!(Builder::new().max_buf_size(HEAD_BYTES).serve_connection(io, pages));
    let ended = tokio::select! {
        ended = &mut served => ended,
        () = stopping.cancelled() => {
            served.as_mut().graceful_shutdown();
            served.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection has failed");
    }
}
