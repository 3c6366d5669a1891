//! Accepted connections.
//!
//! Invariants: `TCP_NODELAY` is set; once the kill token is cancelled, or its time is up, a connection fails at the
//! next moment it is looked at, and it is looked at then; one that takes no answers and [goes on calling](MOST_UNHEARD_CALLS) fails too.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::{Connected, TcpIncoming};

use super::outbox::{Outbox, Unanswered};
use crate::{Caller, Connection, Door, Wire};

/// How often an idle TCP connection is probed by the kernel.
const TCP_KEEPALIVE: Duration = Duration::from_secs(60);

/// How long to wait after a connection could not be accepted.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// So many calls may begin while a connection takes nothing. A call that its caller resets counts against no limit of
/// streams any more, but HTTP/2 keeps its memory until it can write again.
const MOST_UNHEARD_CALLS: usize = 16_384;

/// The connections of `listener`; each ends when `kill` is cancelled or after `lifetime`.
pub fn connections(
    listener: TcpListener,
    wire: Wire,
    door: Door,
    kill: CancellationToken,
    lifetime: Option<Duration>,
) -> impl Stream<Item = io::Result<Accepted>> {
    TcpIncoming::from(listener)
        .with_nodelay(Some(true))
        .with_keepalive(Some(TCP_KEEPALIVE))
        .then(|stream| async {
            if stream.is_err() {
                // Out of descriptors, most likely: the transport would ask again at once.
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
            stream
        })
        .map(move |stream| {
            stream.map(|stream| Accepted::new(wire.accept(door, stream), &kill, lifetime))
        })
}

/// A connection that can be cut from outside.
pub struct Accepted {
    outbox: Outbox<Connection>,
    killed: Pin<Box<WaitForCancellationFutureOwned>>,
    expired: Option<Pin<Box<tokio::time::Sleep>>>,
    is_cut: bool,
    pub(super) unanswered: Unanswered,
    /// How many calls have begun. Relaxed: counted and read by the connection's task.
    pub(super) calls: Arc<AtomicUsize>,
    /// How many that were when a write had to wait, as long as it does.
    blocked_at: Option<usize>,
}

impl Accepted {
    fn new(stream: Connection, kill: &CancellationToken, lifetime: Option<Duration>) -> Self {
        let unanswered = Unanswered::default();
        Self {
            outbox: Outbox::new(stream, unanswered.clone()),
            unanswered,
            // A token of its own: waiting on it takes no lock that other connections share.
            killed: Box::pin(kill.child_token().cancelled_owned()),
            expired: lifetime.map(|lifetime| Box::pin(tokio::time::sleep(lifetime))),
            is_cut: false,
            calls: Arc::default(),
            blocked_at: None,
        }
    }

    /// Whether the connection has been cut; otherwise it is looked at again when it is.
    fn poll_cut(&mut self, cx: &mut Context<'_>) -> bool {
        self.is_cut = self.is_cut
            || self.killed.as_mut().poll(cx).is_ready()
            || self.expired.as_mut().is_some_and(|expired| expired.as_mut().poll(cx).is_ready());
        self.is_cut
    }

    fn note_write(&mut self, waits: bool) {
        if waits {
            let calls = self.calls.load(Ordering::Relaxed);
            self.is_cut |= calls - *self.blocked_at.get_or_insert(calls) > MOST_UNHEARD_CALLS;
        } else {
            self.blocked_at = None;
        }
    }

    /// What an operation says: pending ones are given up when the connection is cut.
    fn outcome<T>(
        &mut self,
        cx: &mut Context<'_>,
        outcome: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if outcome.is_pending() && self.poll_cut(cx) {
            return Poll::Ready(Err(cut()));
        }
        outcome
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_cut {
            return Poll::Ready(Err(cut()));
        }
        let outcome = Pin::new(&mut self.outbox).poll_read(cx, buf);
        self.outcome(cx, outcome)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.is_cut {
            return Poll::Ready(Err(cut()));
        }
        let outcome = Pin::new(&mut self.outbox).poll_write_vectored(cx, bufs);
        self.note_write(outcome.is_pending());
        self.outcome(cx, outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.outbox.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_cut {
            return Poll::Ready(Err(cut()));
        }
        let outcome = Pin::new(&mut self.outbox).poll_flush(cx);
        self.outcome(cx, outcome)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_cut {
            return Poll::Ready(Err(cut()));
        }
        let outcome = Pin::new(&mut self.outbox).poll_shutdown(cx);
        self.outcome(cx, outcome)
    }
}

impl Connected for Accepted {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.outbox.stream.connect_info()
    }
}

fn cut() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the server has cut this connection")
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;

    async fn pair(kill: &CancellationToken, lifetime: Option<Duration>) -> (Accepted, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        let mut incoming =
            Box::pin(connections(listener, Wire::default(), Door::Clients, kill.clone(), lifetime));
        (incoming.next().await.unwrap().unwrap(), client)
    }

    #[tokio::test]
    async fn an_idle_connection_is_cut_by_the_token() {
        let kill = CancellationToken::new();
        let (mut connection, _client) = pair(&kill, None).await;
        let reader = tokio::spawn(async move { connection.read_u8().await });
        tokio::task::yield_now().await;
        kill.cancel();
        let error = reader.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    }

    #[tokio::test]
    async fn who_goes_on_calling_and_takes_no_answers_is_cut() {
        let (mut connection, mut client) = pair(&CancellationToken::new(), None).await;
        let (calls, answer) = (Arc::clone(&connection.calls), vec![0; 1 << 20]);
        for is_last in [false, false, true] {
            let mut unread = connection.write(&answer).await.unwrap();
            while let Some(written) = connection.write(&answer).now_or_never() {
                unread += written.unwrap();
            }
            calls.fetch_add(MOST_UNHEARD_CALLS + usize::from(is_last), Ordering::Relaxed);
            let is_cut = connection.write(&answer).now_or_never().map(|it| it.is_err());
            assert_eq!(is_cut, is_last.then_some(true));
            client.read_exact(&mut vec![0; unread]).await.unwrap();
        }
    }

    #[tokio::test]
    async fn ff21_a_connection_ends_with_its_lifetime() {
        let kill = CancellationToken::new();
        let (mut connection, _client) = pair(&kill, Some(Duration::from_millis(20))).await;
        let error = connection.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    }
}
