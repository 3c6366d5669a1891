//! Whoever waits for the answer of a call, and the reasons to stop working for it.
//!
//! Invariants: work for a stream stops between two parts once its caller has gone, its deadline has
//! passed or the server ends; each of the first two is counted. Work that waits for a thread leaves with its caller: the call has
//! given back its place, so nothing else would bound how many wait.

use std::future::Future;
use std::sync::Arc;

use tokio::sync::mpsc::Sender;
use tonic::{Request, Status};
use vmemkv_proto::ApiError;
use vmemkv_proto::timeout::deadline_exceeded;
use vmemkv_secure::{Access, Holding};

use crate::io_pool;
use crate::layers::Deadline;
use crate::metrics::Metrics;
use crate::node::Node;

/// The caller of one call.
#[derive(Clone)]
pub(super) struct Caller {
    /// The server that it calls.
    pub(super) node: Arc<Node>,
    /// Until when it waits.
    pub(super) deadline: Deadline,
    /// What it may do.
    pub(super) access: Access,
    /// What it holds of the server's buffers.
    pub(super) holding: Holding,
}

/// The caller does not listen any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Gone;

/// Why work for a caller ends early.
#[derive(Debug)]
pub(super) enum Stop {
    /// There is nobody to tell.
    Gone,
    /// Tell the caller.
    Failed(ApiError),
}

impl From<Gone> for Stop {
    fn from(_: Gone) -> Self {
        Self::Gone
    }
}

impl From<ApiError> for Stop {
    fn from(error: ApiError) -> Self {
        Self::Failed(error)
    }
}

impl Caller {
    /// The caller of `request`.
    pub(super) fn of<T>(node: &Arc<Node>, request: &Request<T>) -> Self {
        let deadline = request.extensions().get::<Deadline>().copied().unwrap_or_default();
        let holding = Holding::of(request.extensions());
        Self { node: Arc::clone(node), deadline, access: Access::of(request), holding }
    }

    /// What `work` gives, unless there is a reason to stop first. `work` is dropped then.
    pub(super) async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, ApiError> {
        tokio::select! {
            biased;
            () = self.node.stopping.cancelled() => Err(io_pool::closing()),
            result = self.in_time(work) => result,
        }
    }

    /// The same for work that a shutdown lets finish.
    pub(super) async fn in_time<T>(&self, work: impl Future<Output = T>) -> Result<T, ApiError> {
        tokio::select! {
            biased;
            () = self.deadline.passed() => {
                Metrics::count(&self.node.metrics.stopped_by_deadline);
                Err(deadline_exceeded())
            }
            result = work => Ok(result),
        }
    }

    /// The same for a wait that is of no use once nobody listens at `out`.
    pub(super) async fn while_listening<T, W>(
        &self,
        out: &Sender<T>,
        wait: impl Future<Output = W>,
    ) -> Result<W, Stop> {
        tokio::select! {
            biased;
            waited = self.unless_stopped(wait) => Ok(waited?),
            () = out.closed() => Err(Stop::Gone),
        }
    }

    /// The same for a read, which a shutdown lets finish.
    pub(super) async fn while_wanted<T, R>(
        &self,
        out: &Sender<T>,
        read: impl Future<Output = R>,
    ) -> Result<R, Stop> {
        tokio::select! {
            biased;
            () = out.closed() => Err(Stop::Gone),
            read = self.in_time(read) => Ok(read?),
        }
    }

    /// Whether to go on between two parts of the work.
    pub(super) fn check(&self) -> Result<(), ApiError> {
        if self.deadline.has_passed() {
            Metrics::count(&self.node.metrics.stopped_by_deadline);
            return Err(deadline_exceeded());
        }
        Ok(())
    }

    /// Counts that work was stopped because the caller has gone.
    pub(super) fn count_gone(&self) {
        Metrics::count(&self.node.metrics.stopped_by_caller);
    }

    /// Sends an error as the last word of a stream, if somebody listens.
    pub(super) async fn fail<T>(&self, out: &Sender<Result<T, Status>>, error: &ApiError) {
        let _ = out.send(Err(super::refused(&self.node, error))).await;
    }
}
