//! Writing one key.
//!
//! Invariants: the lease is checked right before the engine is touched and again before the answer
//! leaves; the admission is held until the engine has logged the write; with a request id a write is
//! applied once, and a repeat gets the answer of the first.

use std::sync::Arc;

use tokio::sync::oneshot;
use vmemkv_engine::{Condition, Engine, RequestId, Written};
use vmemkv_proto::convert::{Condition as Asked, Put, Write};
use vmemkv_proto::v1::batch_operation::Operation;
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::Holding;
use vmemkv_trace::Trace;

use crate::engine_error::{self, Effect};
use crate::io_pool::{self, Class, Length};
use crate::node::Node;
use crate::ownership::Admission;

/// A value of at most so many bytes is stored in less time than a thread is woken.
const BRIEF_VALUE_BYTES: usize = 4 << 10;

/// Applies and logs a write. It is not durable yet: see [`Written::lsn`]. May block.
pub(super) fn apply(
    node: &Node,
    engine: &Engine,
    write: &Write,
    id: Option<&RequestId>,
) -> Result<Written, ApiError> {
    node.ownership.require_lease()?;
    let condition = condition(write.condition());
    let written = match (write, id) {
        (Write::Put(Put { key, value, ttl_ms: Some(ttl_ms), .. }), id) => {
            engine.put_expiring(key, value, *ttl_ms, &condition, id)
        }
        (Write::Put(put), None) => engine.put(&put.key, &put.value, &condition),
        (Write::Put(put), Some(id)) => engine.put_once(&put.key, &put.value, &condition, id),
        (Write::Delete(delete), None) => engine.delete(&delete.key, &condition),
        (Write::Delete(delete), Some(id)) => engine.delete_once(&delete.key, &condition, id),
    };
    written.map_err(|error| engine_error::to_api(&error, Effect::Unknown, &node.ownership.table()))
}

/// Writes one key, durably.
pub(super) async fn write(
    node: &Arc<Node>,
    write: Write,
    id: Option<RequestId>,
    admission: Admission,
) -> Result<Written, ApiError> {
    let engine = node.engine()?;
    let trace = Trace::current();
    let class = Class::of_writes(matches!(write, Write::Put(_)));
    let length = length_of(&write);
    let (done, outcome) = oneshot::channel();
    let job = {
        let node = Arc::clone(node);
        move || {
            let applying = trace.phase("apply");
            let written = apply(&node, &engine, &write, id.as_ref());
            drop((admission, applying));
            match written {
                Ok(written) => {
                    let (lsn, waiting) = (written.lsn, trace.phase("wait for the log"));
                    let tell = move |logged| drop(done.send(Ok((written, logged, waiting))));
                    node.acknowledger.on_durable(&engine, lsn, Box::new(tell));
                }
                Err(error) => drop(done.send(Err(error))),
            }
        }
    };
    node.pool.hand_write(class, length, job).await?;
    let (written, logged, waiting) =
        vmemkv_trace::waiting(outcome).await.map_err(|_| io_pool::failed())??;
    drop(waiting);
    let effect = effect_of(written.applied);
    logged.map_err(|error| engine_error::to_api(&error, effect, &node.ownership.table()))?;
    node.ownership.still_leased().map_err(|mut error| {
        error.not_applied = effect == Effect::None;
        error
    })?;
    Ok(written)
}

/// A condition may have to read a value from the disk.
fn length_of(write: &Write) -> Length {
    let is_large = matches!(write, Write::Put(put) if put.value.len() > BRIEF_VALUE_BYTES);
    if is_large || !matches!(write.condition(), Asked::Always) {
        Length::Long
    } else {
        Length::Brief
    }
}

/// What a write may have changed if its answer gets lost.
pub(super) fn effect_of(applied: bool) -> Effect {
    if applied { Effect::Unknown } else { Effect::None }
}

/// Whether an operation of a frame takes space.
pub(super) fn is_put(operation: &v1::BatchOperation) -> bool {
    matches!(operation.operation, Some(Operation::Put(_)))
}

/// The key of an operation of a frame; empty of one that is none.
pub(super) fn key_of(operation: &v1::BatchOperation) -> &[u8] {
    match &operation.operation {
        Some(Operation::Put(put)) => &put.key,
        Some(Operation::Delete(delete)) => &delete.key,
        None => &[],
    }
}

/// A condition as the engine has it.
pub(super) fn condition(asked: &Asked) -> Condition {
    match asked {
        Asked::Always => Condition::None,
        Asked::IfAbsent => Condition::IfAbsent,
        Asked::IfPresent => Condition::IfPresent,
        Asked::IfValueEquals(value) => Condition::IfValueEquals(value.to_vec()),
    }
}

/// Counts the value that a condition has met among the buffers. Its write has changed nothing, so it may still be refused.
pub(super) fn hold_met(holding: &Holding, met: Option<&[u8]>) -> Result<(), ApiError> {
    met.map_or(Ok(()), |value| holding.hold_answer(value.len()))
}

#[cfg(test)]
mod tests {
    use vmemkv_proto::convert::Delete;

    use super::*;

    #[test]
    fn only_a_small_write_without_a_condition_is_brief() {
        let put = |bytes, condition| {
            let value = vec![0; bytes].into();
            length_of(&Write::Put(Put { key: "key".into(), value, condition, ttl_ms: None }))
        };
        let delete = |condition| length_of(&Write::Delete(Delete { key: "key".into(), condition }));
        assert_eq!(
            [put(BRIEF_VALUE_BYTES, Asked::Always), delete(Asked::Always)],
            [Length::Brief; 2]
        );
        assert_eq!(put(BRIEF_VALUE_BYTES + 1, Asked::Always), Length::Long);
        assert_eq!([put(0, Asked::IfAbsent), delete(Asked::IfPresent)], [Length::Long; 2]);
    }
}
