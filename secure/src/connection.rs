//! [`Connection`]: a connection that was accepted.
//!
//! Invariants: accepting it waits for nobody: TLS is agreed on when it is first read or written; whoever has
//! not done so in [`GREETING`] is cut off, and so is who [asks for nothing](Quiet) then; what is refused is never
//! read from; after its last word it is read from for up to [`LINGER`], and what comes is dropped.

use std::future::Future as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor};
use tonic::transport::server::Connected;

use crate::guard::{Caller, Load};
use crate::places::Place;
use crate::quiet::Quiet;
use crate::seldom::Seldom;
use crate::wire::Door;

/// How long the other side may take until TLS is agreed on.
const GREETING: Duration = Duration::from_secs(10);

/// How long the other side may take to close, once this one has. A socket that is closed answers whatever still comes,
/// an update of a window say, with a reset, and the other side then loses the answers that it has not read (RFC 9112, 9.6).
/// Shorter than the second that a port for metrics gets to end: an idle HTTP client does not close.
pub(crate) const LINGER: Duration = Duration::from_millis(500);

/// A connection that was accepted, in clear text or by TLS.
pub struct Connection {
    state: State,
    caller: Caller,
    quiet: Quiet,
    /// Given back at the end; a refused one has none.
    place: Option<Place>,
    /// The end of [`LINGER`], once this side has closed.
    linger: Option<Pin<Box<Sleep>>>,
}

enum State {
    Clear(TcpStream),
    Greeting(Box<Greeting>),
    Secure(Box<TlsStream<TcpStream>>),
    Refused,
}

struct Greeting {
    accept: Accept<TcpStream>,
    late: Pin<Box<Sleep>>,
}

impl Connection {
    /// In clear text.
    pub(crate) fn clear(door: Door, stream: TcpStream, place: Place) -> Self {
        let caller = caller(&stream, true, Arc::clone(&place.load));
        Self {
            caller,
            state: State::Clear(stream),
            quiet: Quiet::of(door),
            place: Some(place),
            linger: None,
        }
    }

    /// By TLS; call it within a runtime.
    pub(crate) fn secure(
        door: Door,
        stream: TcpStream,
        config: Arc<ServerConfig>,
        place: Place,
    ) -> Self {
        let caller = caller(&stream, false, Arc::clone(&place.load));
        let accept = TlsAcceptor::from(config).accept(stream);
        let late = Box::pin(tokio::time::sleep(GREETING));
        let state = State::Greeting(Box::new(Greeting { accept, late }));
        Self { caller, state, quiet: Quiet::of(door), place: Some(place), linger: None }
    }

    /// Refuses whoever it is: there is no place, or the port must not be served in clear text, and cannot be
    /// otherwise.
    pub(crate) fn refused(door: Door, stream: &TcpStream) -> Self {
        let (caller, quiet) = (caller(stream, false, Arc::default()), Quiet::of(door));
        Self { caller, state: State::Refused, quiet, place: None, linger: None }
    }

    /// What an operation says; one that waits for too long is the last.
    fn in_time<T>(
        &mut self,
        cx: &mut Context<'_>,
        outcome: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if outcome.is_ready() {
            return outcome;
        }
        let error = ready!(self.quiet.poll_late(cx));
        let peer = self.caller.tcp.remote_addr;
        tracing::debug!(?peer, "a connection that is not used is closed");
        self.state = State::Refused;
        Poll::Ready(Err(error))
    }

    /// Ends a connection that has lost its place.
    fn give_way(&mut self, cx: &mut Context<'_>) {
        if self.place.as_mut().is_some_and(|place| place.is_lost(cx)) {
            tracing::debug!(peer = ?self.caller.tcp.remote_addr, "a connection gives way");
            (self.state, self.place) = (State::Refused, None);
        }
    }

    /// Drops what comes until the other side has closed too, or [`LINGER`] is over.
    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let stream = match &mut self.state {
            State::Clear(stream) => stream,
            State::Secure(stream) => stream.get_mut().0,
            State::Greeting(_) | State::Refused => return Poll::Ready(()),
        };
        let linger = self.linger.get_or_insert_with(|| Box::pin(tokio::time::sleep(LINGER)));
        let mut dropped = [0; 4096];
        while linger.as_mut().poll(cx).is_pending() {
            let mut buf = ReadBuf::new(&mut dropped);
            let read = ready!(Pin::new(&mut *stream).poll_read(cx, &mut buf));
            if read.is_err() || buf.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(())
    }

    /// Before each read and write: gives way, or agrees on TLS, if that is still to be done.
    fn poll_usable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.give_way(cx);
        let State::Greeting(greeting) = &mut self.state else { return Poll::Ready(Ok(())) };
        let outcome = match Pin::new(&mut greeting.accept).poll(cx) {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => {
                ready!(greeting.late.as_mut().poll(cx));
                Err(io::Error::new(io::ErrorKind::TimedOut, "no TLS greeting in time"))
            }
        };
        let refused = match outcome {
            Ok(stream) => {
                let (_, session) = stream.get_ref();
                let trusted = session.peer_certificates().is_some_and(|shown| !shown.is_empty());
                self.caller.trusted.store(trusted, Ordering::Relaxed);
                self.state = State::Secure(Box::new(stream));
                return Poll::Ready(Ok(()));
            }
            Err(error) => error,
        };
        log_refusal(&self.caller, &refused);
        self.state = State::Refused;
        Poll::Ready(Err(refused))
    }
}

fn log_refusal(caller: &Caller, error: &io::Error) {
    static LINE: Mutex<Seldom> = Mutex::new(Seldom::NEVER_SAID);
    let peer = caller.tcp.remote_addr;
    // Probes of a port open and close connections all the time.
    if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) {
        tracing::debug!(?peer, "gone before TLS was agreed on");
        return;
    }
    let Some(unsaid) = LINE.lock().at(Instant::now()) else { return };
    let not_logged = (unsaid > 0).then_some(unsaid);
    tracing::info!(?peer, %error, not_logged, "refused: TLS was not agreed on");
}

fn caller(stream: &TcpStream, trusted: bool, load: Arc<Load>) -> Caller {
    let trusted = Arc::new(AtomicBool::new(trusted));
    Caller { tcp: stream.connect_info(), trusted, load }
}

fn refused() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connection was refused")
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_usable(cx))?;
        let before = buf.filled().len();
        let outcome = match &mut self.state {
            State::Clear(stream) => Pin::new(stream).poll_read(cx, buf),
            State::Secure(stream) => Pin::new(stream).poll_read(cx, buf),
            State::Greeting(_) | State::Refused => Poll::Ready(Err(refused())),
        };
        self.quiet.read(buf.filled().len() - before);
        self.in_time(cx, outcome)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_usable(cx))?;
        let outcome = match &mut self.state {
            State::Clear(stream) => Pin::new(stream).poll_write(cx, buf),
            State::Secure(stream) => Pin::new(stream).poll_write(cx, buf),
            State::Greeting(_) | State::Refused => Poll::Ready(Err(refused())),
        };
        if outcome.is_ready() {
            self.quiet.wrote();
        }
        self.in_time(cx, outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_usable(cx))?;
        let outcome = match &mut self.state {
            State::Clear(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
            State::Secure(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
            State::Greeting(_) | State::Refused => Poll::Ready(Err(refused())),
        };
        if outcome.is_ready() {
            self.quiet.wrote();
        }
        self.in_time(cx, outcome)
    }

    fn is_write_vectored(&self) -> bool {
        match &self.state {
            State::Clear(stream) => stream.is_write_vectored(),
            // TLS copies what it encrypts, in one piece or in several.
            _ => true,
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_usable(cx))?;
        match &mut self.state {
            State::Clear(stream) => Pin::new(stream).poll_flush(cx),
            State::Secure(stream) => Pin::new(stream).poll_flush(cx),
            State::Greeting(_) | State::Refused => Poll::Ready(Err(refused())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.give_way(cx);
        if self.linger.is_none() {
            match &mut self.state {
                State::Clear(stream) => ready!(Pin::new(stream).poll_shutdown(cx))?,
                State::Secure(stream) => ready!(Pin::new(stream).poll_shutdown(cx))?,
                // There is nothing to say to the other side.
                State::Greeting(_) | State::Refused => {}
            }
        }
        self.poll_closed(cx).map(Ok)
    }
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}
