//! The order of a key's writes within a frame of BatchPut, which a retry must not change (M23).
//!
//! Invariant: behind a write without a condition that was refused, no write of its key in that frame is applied. Whoever
//! keeps this [says so](announce); only there may a caller that retries send several writes of a key together.

use std::collections::HashMap;

use bytes::Bytes;
use tonic::Response;
use tonic::metadata::MetadataValue;

use crate::ApiError;
use crate::convert::{Condition, Write};

const HEADER: &str = "vmemkv-key-order";
const KEPT: &str = "kept";

/// The response to a BatchPut of one who keeps the order.
pub fn announce<T>(answers: T) -> Response<T> {
    let mut response = Response::new(answers);
    response.metadata_mut().insert(HEADER, MetadataValue::from_static(KEPT));
    response
}

/// Whether a response [says so](announce). An older release does not.
pub fn is_announced<T>(response: &Response<T>) -> bool {
    response.metadata().get(HEADER).is_some_and(|value| value == KEPT)
}

/// The keys of one frame that take no more writes, each with the reason.
#[derive(Debug, Default)]
pub struct FailedKeys(HashMap<Bytes, ApiError>);

impl FailedKeys {
    /// Calls `apply` for the next write of the frame, unless its key has failed. Then it has the same error, so that
    /// a caller sends both again, or neither.
    pub fn attempt<T>(
        &mut self,
        write: &Write,
        apply: impl FnOnce() -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        if let Some(error) = self.0.get(write.key()) {
            return Err(error.clone());
        }
        apply().inspect_err(|error| {
            if *write.condition() == Condition::Always {
                self.0.insert(write.key().clone(), error.clone());
            }
        })
    }
}
