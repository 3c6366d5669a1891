//! [`Access`]: what the caller of a request may do, for those who know what it asks for.
//!
//! Invariants: where callers need no token everything is allowed, at the cost of a look; a refusal says which role
//! is missing and whose token it is, and neither a token nor a key.

use std::sync::Arc;

use bytes::Bytes;
use tonic::Request;
use vmemkv_proto::check::invalid;
use vmemkv_proto::convert::{KeyRange, Scan};
use vmemkv_proto::limits::MAX_BOUND_BYTES;
use vmemkv_proto::v1::batch_operation::Operation;
use vmemkv_proto::{ApiError, ErrorKind, v1};

use crate::pace::Pace;
use crate::rights::Role;
use crate::tokens::Holder;

/// What the caller of a request may do; cheap to clone. The default may do everything.
#[derive(Clone, Default)]
pub struct Access(Option<Arc<Holder>>);

impl Access {
    pub(crate) fn of_holder(holder: Arc<Holder>) -> Self {
        Self(Some(holder))
    }

    /// That of the caller of this request.
    pub fn of<T>(request: &Request<T>) -> Self {
        request.extensions().get::<Self>().cloned().unwrap_or_default()
    }

    /// Refuses who may not do this with a key.
    #[inline]
    pub fn key(&self, role: Role, key: &[u8]) -> Result<(), ApiError> {
        match &self.0 {
            Some(holder) if !holder.rights.may_key(role, key) => {
                Err(refusal(holder, role, "this key"))
            }
            _ => Ok(()),
        }
    }

    /// Refuses who may not do this with every key of a range.
    pub fn range(&self, role: Role, keys: &KeyRange) -> Result<(), ApiError> {
        match &self.0 {
            Some(holder) if !holder.rights.may(role, keys) => {
                Err(refusal(holder, role, "all keys of this range"))
            }
            _ => Ok(()),
        }
    }

    /// Where a scan of a batch begins, as it was asked for, and the scan, unless it is wrong or forbidden. Both are small:
    /// they share no memory with the request, and a bound that is too long is not repeated.
    pub fn scan_of_batch(&self, request: v1::BatchScanRequest) -> (Bytes, Result<Scan, ApiError>) {
        let Some(mut scan) = request.scan else {
            return (Bytes::new(), Err(invalid("scan", "is missing")));
        };
        let fits = |bound: &Bytes| bound.len() <= MAX_BOUND_BYTES;
        for bound in [&mut scan.start, &mut scan.end, &mut scan.prefix] {
            if fits(bound) {
                *bound = Bytes::copy_from_slice(bound);
            }
        }
        let begin = if scan.reverse { &scan.end } else { &scan.start };
        let begin = if fits(begin) { begin.clone() } else { Bytes::new() };
        let allowed = |scan: Scan| self.range(Role::Read, &scan.range).map(|()| scan);
        (begin, Scan::try_from(scan).and_then(allowed))
    }

    /// Refuses who may not do an operation of a frame of writes.
    pub fn operation(&self, operation: &v1::BatchOperation) -> Result<(), ApiError> {
        match &operation.operation {
            Some(Operation::Put(put)) => self.key(Role::Write, &put.key),
            Some(Operation::Delete(delete)) => self.key(Role::Write, &delete.key),
            // It is none, which others say.
            None => Ok(()),
        }
    }

    /// Refuses an atomic frame of which a part is not allowed; others fail operation by operation.
    pub fn atomic(&self, frame: &v1::BatchPutRequest) -> Result<(), ApiError> {
        if self.0.is_none() || !frame.atomic {
            return Ok(());
        }
        frame.operations.iter().try_for_each(|operation| self.operation(operation))
    }

    /// Whether its caller may do only so much in a second.
    pub fn is_paced(&self) -> bool {
        self.0.as_ref().is_some_and(|holder| holder.pace.is_some())
    }

    /// Waits until the caller may make another call; refused if that would take more than a second.
    pub(crate) async fn pace_call(&self) -> Result<(), ApiError> {
        if let Some(pace) = self.paced() {
            pace.call()?.wait().await;
        }
        Ok(())
    }

    /// How many of the operations that a frame has `left` its [next portion](Pace::portion) has; without a rate all.
    pub fn portion(&self, left: usize) -> usize {
        self.paced().map_or(left, |pace| pace.portion().min(left))
    }

    /// Waits until the caller may do so many operations of a stream.
    pub async fn pace(&self, operations: usize) {
        if let Some(pace) = self.paced() {
            pace.frame(operations).wait().await;
        }
    }

    fn paced(&self) -> Option<&Pace> {
        self.0.as_deref()?.pace.as_ref()
    }

    /// Whether everything is allowed to everybody.
    pub fn is_open(&self) -> bool {
        self.0.is_none()
    }
}

pub(crate) fn refusal(holder: &Holder, role: Role, what: &str) -> ApiError {
    let message = format!("token {:?} has no role {} for {what}", holder.name, role.name());
    ApiError::new(ErrorKind::PermissionDenied, message).with_not_applied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_of_a_batch_keeps_nothing_of_its_message() {
        let message = Bytes::from(vec![7; 1 << 20]);
        for (bytes, repeated) in [(1, 1), (message.len(), 0)] {
            let [start, end, prefix] = [bytes, 3, 2].map(|bytes| message.slice(..bytes));
            let scan = Some(v1::ScanRequest { start, end, prefix, ..Default::default() });
            let (begin, scan) =
                Access::default().scan_of_batch(v1::BatchScanRequest { id: 1, scan });
            assert!(message.is_unique());
            assert_eq!((begin.len(), scan.is_ok()), (repeated, repeated > 0));
        }
    }
}
