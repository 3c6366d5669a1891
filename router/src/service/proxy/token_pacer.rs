//! [`TokenPacer`]: frames at the rate of their caller's token.
//!
//! Invariant: a router that stops waits for no rate: what has not passed is refused, and was not done.

use std::sync::Arc;

use futures::future::BoxFuture;
use vmemkv_client::dispatch::Pacer;
use vmemkv_proto::ApiError;
use vmemkv_secure::Access;

use super::stop::{self, Stop};

/// See the module.
pub(super) struct TokenPacer {
    access: Access,
    stop: Stop,
}

impl TokenPacer {
    /// None: this caller has no rate.
    pub(super) fn of(access: &Access, stop: &Stop) -> Option<Arc<dyn Pacer>> {
        let pacer =
            access.is_paced().then(|| Self { access: access.clone(), stop: stop.clone() })?;
        Some(Arc::new(pacer))
    }
}

impl Pacer for TokenPacer {
    fn next_portion(&self, left: usize) -> BoxFuture<'_, Result<usize, ApiError>> {
        Box::pin(async move {
            let portion = self.access.portion(left);
            self.stop.unless(self.access.pace(portion)).await.ok_or_else(stop::refusal)?;
            Ok(portion)
        })
    }
}
