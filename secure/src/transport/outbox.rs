//! [`Outbox`]: what a connection sends waits until the tasks that are ready have had their turn.
//!
//! HTTP/2 writes and flushes after each answer, and after each value of some size before its status. A write to a socket
//! costs far more than to copy such a value, here and at the caller, so the answers of one turn share one.
//!
//! Invariants: bytes leave in their order; at most [`HELD_BYTES`] are held, and no memory while none are. A flush of what
//! is held returns at once: the task is woken when it is due, and sends it with its next read or flush. So one task
//! must serve the connection from its first byte on.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};

use bytes::{Buf as _, BytesMut};
use futures::FutureExt as _;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::turn;

/// A larger write is not copied.
const COPIED_BYTES: usize = 32 << 10;
/// HTTP/2 sends a value below this size in one write with its status.
const SMALL_WRITE_BYTES: usize = 1 << 10;
/// Room for what is sent beside values.
const SMALL_BYTES: usize = 512;
/// Below the size from which `malloc` asks the system.
const HELD_BYTES: usize = 96 << 10;

/// See the module.
pub(super) struct Outbox<S> {
    pub(super) stream: S,
    unanswered: Unanswered,
    held: BytesMut,
    /// From the first byte that is held until all is flushed.
    turn: Option<Arc<Turn>>,
}

/// Counts the calls of a connection whose answers have not begun. Relaxed: a guess of what is written soon.
#[derive(Clone, Default)]
pub(super) struct Unanswered(Arc<AtomicUsize>);

/// One of them, until it is dropped.
struct Counted(Arc<AtomicUsize>);

impl Unanswered {
    /// Counts a call from now until `answer` is there, or is given up.
    pub(super) fn until<F: Future>(&self, answer: F) -> impl Future<Output = F::Output> + use<F> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let counted = Counted(Arc::clone(&self.0));
        answer.inspect(move |_| drop(counted))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The time that other tasks have.
struct Turn {
    /// Relaxed: the wake that follows orders it.
    is_over: AtomicBool,
    writer: Waker,
}

impl Turn {
    fn begin(writer: &Waker) -> Arc<Self> {
        let turn = Arc::new(Self { is_over: false.into(), writer: writer.clone() });
        turn::when_over(Waker::from(Arc::clone(&turn)));
        turn
    }
}

impl Wake for Turn {
    fn wake(self: Arc<Self>) {
        self.is_over.store(true, Ordering::Relaxed);
        self.writer.wake_by_ref();
    }
}

impl<S: AsyncWrite + Unpin> Outbox<S> {
    pub(super) fn new(stream: S, unanswered: Unanswered) -> Self {
        Self { stream, unanswered, held: BytesMut::new(), turn: None }
    }

    /// Whether another write is likely to follow one of so many bytes: the status behind a value, or the answers of other
    /// calls. Those of one group commit are ready together. A lone small answer waits for nobody.
    fn expects_more(&self, bytes: usize) -> bool {
        bytes >= SMALL_WRITE_BYTES || self.unanswered.0.load(Ordering::Relaxed) > 0
    }

    /// Writes, or holds; `expects_more`: another write is likely in this turn.
    fn poll_put(
        &mut self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
        expects_more: bool,
    ) -> Poll<io::Result<usize>> {
        let bytes: usize = pieces.iter().map(|piece| piece.len()).sum();
        let is_held = bytes <= COPIED_BYTES && (expects_more || self.turn.is_some());
        if !is_held || self.held.len() + bytes > HELD_BYTES {
            ready!(self.poll_send(cx))?;
        }
        if !is_held {
            return Pin::new(&mut self.stream).poll_write_vectored(cx, pieces);
        }
        self.make_room(bytes);
        pieces.iter().for_each(|piece| self.held.extend_from_slice(piece));
        self.turn.get_or_insert_with(|| Turn::begin(cx.waker()));
        Poll::Ready(Ok(bytes))
    }

    /// For a few writes like the first, then for all: what grows is copied again.
    fn make_room(&mut self, bytes: usize) {
        if self.held.capacity() - self.held.len() < bytes {
            let wanted = if self.held.is_empty() { 4 * bytes + SMALL_BYTES } else { HELD_BYTES };
            let mut larger = BytesMut::with_capacity(wanted.min(HELD_BYTES));
            larger.extend_from_slice(&self.held);
            self.held = larger;
        }
    }

    fn poll_all(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.turn = None;
        Poll::Ready(Ok(()))
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.held))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.held.advance(written),
            }
        }
        self.held = BytesMut::new();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Outbox<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let expects_more = self.expects_more(pieces.iter().map(|piece| piece.len()).sum());
        self.poll_put(cx, pieces, expects_more)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// Flushes, unless the turn lasts.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.turn.as_ref().is_some_and(|turn| !turn.is_over.load(Ordering::Relaxed)) {
            return Poll::Ready(Ok(()));
        }
        self.poll_all(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        self.turn = None;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Outbox<S> {
    /// Reads; for a task that does nothing else, it sends what is due.
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Who does not read its answers may still be heard.
        if self.turn.is_some()
            && let Poll::Ready(Err(error)) = self.as_mut().poll_flush(cx)
        {
            return Poll::Ready(Err(error));
        }
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        if read.is_err() && self.turn.is_some() {
            // The transport ends without another word, and the peer may still listen.
            drop(self.poll_all(cx));
        }
        Poll::Ready(read)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;

    async fn write(outbox: &mut Outbox<DuplexStream>, mut bytes: &[u8], expects_more: bool) {
        while !bytes.is_empty() {
            let written = poll_fn(|cx| outbox.poll_put(cx, &[IoSlice::new(bytes)], expects_more));
            bytes = &bytes[written.await.unwrap()..];
        }
        outbox.flush().await.unwrap();
    }

    /// What has come so far.
    fn come(peer: &mut DuplexStream) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(1 << 20);
        drop(peer.read_buf(&mut bytes).now_or_never());
        bytes
    }

    #[tokio::test]
    async fn what_is_held_leaves_after_the_turn_though_its_task_only_reads() {
        let (ours, mut peer) = duplex(1 << 20);
        let mut outbox = Outbox::new(ours, Unanswered::default());
        write(&mut outbox, b"lone", false).await;
        assert_eq!(come(&mut peer), b"lone");
        let task = tokio::spawn(async move {
            write(&mut outbox, b"value", true).await;
            write(&mut outbox, b"status", false).await;
            assert_eq!(come(&mut peer), b"");
            let mut all = [0; 11];
            tokio::select! {
                _ = outbox.read_u8() => {}
                _ = peer.read_exact(&mut all) => {}
            }
            (all, outbox.held.capacity(), outbox.turn.is_some())
        });
        assert_eq!(task.await.unwrap(), (*b"valuestatus", 0, false));
    }

    #[tokio::test]
    async fn only_a_lone_small_answer_waits_for_nobody() {
        let unanswered = Unanswered::default();
        let outbox = Outbox::new(duplex(1).0, unanswered.clone());
        let waits = || [1, SMALL_WRITE_BYTES].map(|bytes| outbox.expects_more(bytes));
        let (answered, given_up) = (unanswered.until(async {}), unanswered.until(async {}));
        answered.await;
        assert_eq!(waits(), [true, true]);
        drop(given_up);
        assert_eq!(waits(), [false, true]);
    }

    #[tokio::test]
    async fn a_slow_reader_gets_all_in_order_and_little_is_held_for_it() {
        let (ours, mut peer) = duplex(1000);
        let sizes =
            [5, COPIED_BYTES, 70, COPIED_BYTES, COPIED_BYTES, COPIED_BYTES + 1, 1, 200_000, 9];
        let pieces: Vec<_> = (0..40).map(|at| vec![at as u8; sizes[at % sizes.len()]]).collect();
        let sending = async {
            let mut outbox = Outbox::new(ours, Unanswered::default());
            for (number, piece) in pieces.iter().enumerate() {
                write(&mut outbox, piece, number % 4 != 0).await;
                assert!(outbox.held.capacity() <= HELD_BYTES);
            }
            assert!(!outbox.held.is_empty(), "the end is to send it");
            outbox.shutdown().await.unwrap();
        };
        let mut all = Vec::new();
        tokio::join!(sending, peer.read_to_end(&mut all)).1.unwrap();
        assert!(all == pieces.concat());
    }
}
