//! The caller's deadline, from `grpc-timeout`.
//!
//! Invariant: it counts from the arrival of the call.

use std::time::Instant;

use http::HeaderMap;
use vmemkv_proto::timeout::timeout_of;

/// Until when the caller waits; none: for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Deadline(Option<Instant>);

impl Deadline {
    /// The deadline that the headers name.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        Self(timeout_of(headers).and_then(|timeout| Instant::now().checked_add(timeout)))
    }

    /// Whether it has passed.
    pub(crate) fn has_passed(self) -> bool {
        self.0.is_some_and(|at| Instant::now() >= at)
    }

    /// Ready once it has passed; never without one.
    pub(crate) async fn passed(self) {
        match self.0 {
            Some(at) => tokio::time::sleep_until(at.into()).await,
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_deadline_never_passes() {
        assert!(!Deadline::default().has_passed());
        let mut headers = HeaderMap::new();
        headers.insert("grpc-timeout", "0n".parse().unwrap());
        let deadline = Deadline::of(&headers);
        assert!(deadline.has_passed());
        deadline.passed().await;
    }
}
