//! [`hear`]: waiting for what a server says on a connection.
//!
//! Invariants: a connection that fails, or says nothing when an answer is due, gets no further calls; a
//! read does not wait there any longer, so that it can be tried on another one; a write does, and so does a read
//! that has been tried on another one and has no time for more than this attempt. So an answer that takes long
//! comes all the same.

use std::pin::Pin;
use std::time::Duration;

use tonic::Status;

use super::failure::Failure;
use crate::channel_pool::Connection;
use crate::deadline::Deadline;

/// A connection that says nothing for this long is not used for other calls.
pub(super) const SILENCE: Duration = Duration::from_secs(2);

/// What is waited for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Awaited {
    /// For messages.
    pub(super) name: &'static str,
    /// It may change something.
    pub(super) write: bool,
    /// How long it may take before something is wrong; none: as long as it takes.
    pub(super) patience: Option<Duration>,
}

/// Waits for an answer until the deadline.
pub(super) async fn hear<T>(
    connection: &Connection,
    awaited: Awaited,
    deadline: Deadline,
    mut answer: Pin<&mut impl Future<Output = Result<T, Status>>>,
) -> Result<T, Failure> {
    let Awaited { name, write, patience } = awaited;
    let mut answered = None;
    if let Some(patience) = patience {
        answered = deadline.min(Deadline::within(patience)).bound(&mut answer).await;
        if answered.is_none() {
            connection.silent();
            let is_last = patience > SILENCE && deadline.comes_within(2 * patience);
            if !write && !is_last && !deadline.has_passed() {
                return Err(Failure::silence(name));
            }
        }
    }
    if answered.is_none() {
        answered = deadline.bound(answer).await;
    }
    let failure = match answered {
        Some(Ok(answer)) => return Ok(answer),
        Some(Err(status)) => Failure::of_status(&status, write),
        None => Failure::timed_out(name, write),
    };
    if failure.is_broken() {
        connection.broken();
    }
    Err(failure)
}
