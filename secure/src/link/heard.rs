//! [`Heard`]: a stream that tells when the other side has first spoken.
//!
//! The kernel completes a connection before the server accepts it, and resets it if the server stops first. Whoever has
//! sent a write by then cannot tell that from a crash behind the write.
//!
//! Invariant: what is read and written passes unchanged.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

/// See the module.
pub(super) struct Heard<S> {
    stream: S,
    /// Until the first read.
    tell: Option<oneshot::Sender<io::Result<()>>>,
}

impl<S> Heard<S> {
    /// With what is ready once a byte has been read, or none will be.
    pub(super) fn new(stream: S) -> (Self, impl Future<Output = io::Result<()>>) {
        let (tell, told) = oneshot::channel();
        let first_word = async { told.await.unwrap_or_else(|_| Err(wordless())) };
        (Self { stream, tell: Some(tell) }, first_word)
    }
}

/// A server begins with a frame of settings, whose fourth byte is its type (RFC 9113, 3.4).
fn judge(first_bytes: &[u8]) -> io::Result<()> {
    const SETTINGS: u8 = 4;
    match first_bytes {
        [] => Err(wordless()),
        [_, _, _, kind, ..] if *kind != SETTINGS => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the answer is not HTTP/2: does it want TLS, or is it another port than gRPC's?",
        )),
        _ => Ok(()),
    }
}

fn wordless() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "closed without a word")
}

impl<S: AsyncRead + Unpin> AsyncRead for Heard<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        if let Some(tell) = self.tell.take() {
            // It fails if nobody waits any more.
            let _ = tell.send(match &read {
                Ok(()) => judge(&buf.filled()[before..]),
                Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
            });
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Heard<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
