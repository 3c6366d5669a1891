//! The stream of a backup.
//!
//! Invariants: a caller that leaves, or takes nothing for a while, ends it, and lets go of what it holds on
//! disk; `done` is sent when everything else was.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, Sender};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use vmemkv_engine::{BackupOptions, BackupPart, BackupState, Engine, Error, ErrorKind};
use vmemkv_proto::check::invalid;
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::unwind::feed;

use crate::engine_error::{self, Effect};
use crate::io_pool::Class;
use crate::metrics::Metrics;
use crate::node::Node;
use crate::operator_jobs::Running;

/// Messages that wait for the transport.
const MESSAGES_WAITING: usize = 4;
/// A caller that takes nothing for so long has gone: what is held for it cannot be reclaimed.
const MOST_SILENCE: Duration = Duration::from_secs(300);

/// The messages of a backup.
pub(super) type Parts = ReceiverStream<Result<v1::BackupResponse, Status>>;
type Out = Sender<Result<v1::BackupResponse, Status>>;

/// Starts it.
pub(super) fn serve(
    node: &Arc<Node>,
    request: &v1::BackupRequest,
    running: Running,
) -> Result<Parts, ApiError> {
    let engine = node.engine()?;
    let older = match &request.older[..] {
        [] => None,
        older => {
            let read = std::str::from_utf8(older).ok().and_then(BackupState::decode);
            Some(read.ok_or_else(|| invalid("older", "is not the file BACKUP of a copy"))?)
        }
    };
    let options = BackupOptions { older, bytes_per_second: request.bytes_per_second };
    let (out, parts) = mpsc::channel(MESSAGES_WAITING);
    let (node, fed) = (Arc::clone(node), out.clone());
    let work = async move {
        let (here, to) = (Arc::clone(&node), out.clone());
        let job = move || {
            let result = copy(&engine, &options, &here, &to);
            drop(running);
            result
        };
        let last = match node.pool.run(Class::Long, job).await {
            Ok(Ok(())) => Ok(v1::BackupResponse { done: true, ..Default::default() }),
            Ok(Err(error)) => {
                tracing::warn!(%error, "a backup has ended early");
                let table = node.ownership.table();
                let mut told = engine_error::to_api(&error, Effect::None, &table);
                if error.kind() == ErrorKind::Corrupt {
                    told.message += "; back up again, which writes a damaged index anew";
                }
                Err(told.to_status())
            }
            Err(error) => Err(error.to_status()),
        };
        // Nobody may be there any more.
        let _ = out.send(last).await;
    };
    tokio::spawn(feed(work, fed));
    Ok(ReceiverStream::new(parts))
}

fn copy(engine: &Engine, options: &BackupOptions, node: &Node, out: &Out) -> Result<(), Error> {
    let runtime = Handle::current();
    let ended = |what| Err(Error::new(ErrorKind::Unavailable, what));
    let state = engine.backup(options, &mut |part| {
        let sent = runtime.block_on(async {
            tokio::select! {
                biased;
                () = node.stopping.cancelled() => None,
                sent = out.send_timeout(Ok(message(part)), MOST_SILENCE) => Some(sent.is_ok()),
            }
        });
        match sent {
            Some(true) => Ok(()),
            Some(false) => {
                Metrics::count(&node.metrics.stopped_by_caller);
                ended("whoever asked for the backup has gone, or takes nothing")
            }
            None => ended("the server is stopping"),
        }
    })?;
    tracing::info!(checkpoint = state.checkpoint, lsn = state.lsn.0, "a backup was sent");
    Ok(())
}

fn message(part: &BackupPart<'_>) -> v1::BackupResponse {
    v1::BackupResponse {
        file: part.file.to_owned(),
        offset: part.offset,
        data: Bytes::copy_from_slice(part.data),
        file_done: part.ends,
        file_bytes: part.file_bytes,
        done: false,
        kept_bytes: part.kept_bytes,
    }
}
