//! [`Pacer`]: how a proxy holds a frame to the rate of its caller.
//!
//! Invariant: no operation is sent before its portion has passed, and none passes twice, however often it is sent.

use futures::future::BoxFuture;
use vmemkv_proto::ApiError;

/// Lets the operations of a frame pass, a portion at a time.
pub trait Pacer: Send + Sync {
    /// Waits until some of the operations that are `left` may be sent, and answers how many: 1 to `left`.
    /// An error is the result of all that are left.
    fn next_portion(&self, left: usize) -> BoxFuture<'_, Result<usize, ApiError>>;
}
