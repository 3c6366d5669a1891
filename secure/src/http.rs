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
use tokio::sync::SetOnce;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::connection::Connection;
use crate::wire::{Door, Wire};

/// The longest head of a request: the longest key, percent-encoded, and a browser's cookies.
const HEAD_BYTES: usize = 64 << 10;
/// What a connection of HTTP/2 gets: requests at a time, and time from the first on.
const HTTP2_STREAMS: u32 = 4;
const HTTP2_TIME: Duration = Duration::from_secs(5);
/// How long the first request may take, with TLS. The answers to pings of HTTP/2 would pass for [use](crate::quiet).
const FIRST_REQUEST_TIME: Duration = Duration::from_secs(30);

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
    let (pages, version) = (TowerToHyperService::new(pages), SetOnce::new());
    let service = service_fn(|request: Request<Incoming>| {
        // That of the first request is that of all.
        let _ = version.set(request.version());
        pages.call(request)
    });
    let is_over = async {
        match tokio::time::timeout(FIRST_REQUEST_TIME, version.wait()).await {
            Ok(&Version::HTTP_2) => tokio::time::sleep(HTTP2_TIME).await,
            Ok(_) => std::future::pending().await,
            Err(_) => {}
        }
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

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    async fn connected() -> (TcpStream, Connection) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let caller = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        caller.set_nodelay(true).unwrap();
        (caller, Wire::default().accept(Door::Http, listener.accept().await.unwrap().0))
    }

    /// Whether a caller is served for ten minutes who says `first`, and then `again` and again.
    async fn stays(first: &[u8], again: &[u8]) -> bool {
        let (mut caller, connection) = connected().await;
        caller.write_all(first).await.unwrap();
        let says = async {
            for _ in 0..60 {
                caller.write_all(again).await.unwrap();
                tokio::time::sleep(Duration::from_secs(10)).await;
            }
        };
        tokio::select! {
            () = serve_one(connection, Router::new(), CancellationToken::new()) => false,
            () = says => true,
        }
    }

    #[tokio::test]
    async fn a_head_beyond_the_limit_is_refused() {
        for (bytes, status) in [(HEAD_BYTES - 100, "404"), (3 * HEAD_BYTES, "431")] {
            let (mut caller, connection) = connected().await;
            tokio::spawn(serve_one(connection, Router::new(), CancellationToken::new()));
            let head = format!("GET / HTTP/1.1\r\nCookie: {}\r\n\r\n", "a".repeat(bytes));
            // It may be cut off before it has said all.
            let _ = caller.write_all(head.as_bytes()).await;
            let mut answer = [0; 12];
            caller.read_exact(&mut answer).await.unwrap();
            assert_eq!(String::from_utf8_lossy(&answer), format!("HTTP/1.1 {status}"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_keep_a_connection_and_pings_do_not() {
        assert!(stays(b"", b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await);
        let with_settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
        assert!(!stays(with_settings, b"\0\0\x08\x06\0\0\0\0\0any word").await);
    }
}
