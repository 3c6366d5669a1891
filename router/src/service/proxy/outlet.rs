//! Answers of servers on their way to a caller who may not read them.
//!
//! Invariants: an answer counts among the router's [buffers](vmemkv_secure::Buffers) until the transport has written it;
//! one that has to wait counts together with what its server sends ahead meanwhile; beyond the share of the caller's
//! connection the answer is refused, and nothing behind it is passed on.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures::stream::{Stream, StreamExt as _};
use prost::Message;
use tokio::sync::mpsc::{Permit, Sender, channel};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use vmemkv_proto::ApiError;
use vmemkv_proto::limits::ANSWER_WINDOW_BYTES;
use vmemkv_secure::Holding;
use vmemkv_secure::unwind::feed;

/// A shorter wait counts for nothing: a thousand watchers that hear of one change all wait for a moment.
const GRACE: Duration = Duration::from_millis(100);

/// Where the answers of a stream go.
pub(super) type Outlet<T> = Sender<Result<T, Status>>;

/// Waits for room for an answer; none: nobody listens any more. `bytes`: of the answer, if it is here already.
pub(super) async fn room<'a, T>(
    holding: &Holding,
    out: &'a Outlet<T>,
    bytes: usize,
) -> Result<Option<Permit<'a, Result<T, Status>>>, ApiError> {
    let mut room = pin!(out.reserve());
    if let Ok(room) = tokio::time::timeout(GRACE, &mut room).await {
        return Ok(room.ok());
    }
    let _waiting = holding.hold_aside(bytes + ANSWER_WINDOW_BYTES as usize)?;
    Ok(room.await.ok())
}

/// Passes an answer on when there is room for it, unless nobody listens any more.
pub(super) async fn pass<T: Message>(
    holding: &Holding,
    out: &Outlet<T>,
    answer: T,
) -> Result<(), ApiError> {
    let bytes = answer.encoded_len();
    if let Some(room) = room(holding, out, bytes).await? {
        holding.hold_answer(bytes)?;
        room.send(Ok(answer));
    }
    Ok(())
}

/// The same answers, each [passed on](pass). By a task of their own: the transport does not ask for the stream of a
/// caller who does not read, so only a task can let go of its server.
pub(super) fn relay<T: Message + 'static>(
    holding: Holding,
    answers: impl Stream<Item = Result<T, Status>> + Send + 'static,
) -> ReceiverStream<Result<T, Status>> {
    let (out, relayed) = channel(1);
    spawn_for(out, |out| async move {
        let all = async {
            let mut answers = pin!(answers);
            while let Some(answer) = answers.next().await {
                pass(&holding, &out, answer?).await?;
            }
            Ok::<_, Status>(())
        };
        let ended = unless_gone(&out, pin!(all)).await;
        if let Some(Err(status)) = ended {
            send_last(out, status).await;
        }
    });
    ReceiverStream::new(relayed)
}

/// Begins a task that [feeds](feed) a stream.
pub(super) fn spawn_for<T, W>(out: Outlet<T>, work: impl FnOnce(Outlet<T>) -> W)
where
    T: Send + 'static,
    W: Future<Output = ()> + Send + 'static,
{
    vmemkv_trace::spawn(feed(work(out.clone()), out));
}

/// What work for a stream gives, unless nobody listens any more: then it ends.
pub(super) async fn unless_gone<A, T>(
    out: &Outlet<A>,
    work: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    tokio::select! {
        done = work => Some(done),
        () = out.closed() => None,
    }
}

/// Ends a stream with an error, behind what it has got so far.
pub(super) async fn send_last<T>(out: Outlet<T>, status: Status) {
    let _ = out.send(Err(status)).await;
}
