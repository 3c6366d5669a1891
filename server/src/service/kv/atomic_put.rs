//! Atomic frames of BatchPut: one record of the log, or nothing.
//!
//! Invariants: what is wrong with one operation, or keeps it from being applied, is the result of each; the
//! keys are checked against the shards, and written, under one admission; a frame that nobody waits for any more when its
//! turn comes is not applied.

use std::sync::Arc;

use vmemkv_engine::{BatchWritten, ConditionalWrite, Engine, Written};
use vmemkv_proto::convert::Write;
use vmemkv_proto::{ApiError, v1};
use vmemkv_trace::Trace;

use super::caller::{Caller, Stop};
use super::frame_writer::Out;
use super::request_id;
use super::write::{condition, hold_met, is_put};
use crate::engine_error::{self, Effect};
use crate::io_pool::Class;
use crate::node::Node;
use crate::ownership::Admission;

/// What the operations of a frame did.
pub(super) struct Outcomes {
    /// One for each.
    pub(super) all: Vec<Result<Written, ApiError>>,
    /// The one whose condition did not hold.
    pub(super) refused_by: Option<usize>,
}

/// Applies a frame and logs it; an error is that of the server, not of the frame.
pub(super) async fn apply(
    caller: &Caller,
    engine: &Arc<Engine>,
    admission: Admission,
    frame: v1::BatchPutRequest,
    out: Out,
) -> Result<Outcomes, Stop> {
    let count = frame.operations.len();
    let class = Class::of_writes(frame.operations.iter().any(is_put));
    let job = {
        let (caller, engine, trace) = (caller.clone(), Arc::clone(engine), Trace::current());
        move || {
            caller.check()?;
            if out.is_closed() {
                return Err(Stop::Gone);
            }
            let _applying = trace.phase("apply").with_keys(count);
            let written = write(&caller.node, &engine, &admission, frame);
            drop(admission);
            Ok(written.and_then(|written| {
                let met = written.refused.as_ref().and_then(|refused| refused.current.as_deref());
                hold_met(&caller.holding, met).map(|()| written)
            }))
        }
    };
    Ok(outcomes(caller.node.pool.run(class, job).await??, count))
}

fn write(
    node: &Node,
    engine: &Engine,
    admission: &Admission,
    frame: v1::BatchPutRequest,
) -> Result<BatchWritten, ApiError> {
    let id = frame.request_id.as_ref().map(|id| request_id(id, 0)).transpose()?;
    let writes = Write::all(frame.operations)?;
    let checked = admission.check_atomic_frame(&writes, &frame.routes);
    node.ownership.require_lease()?;
    let operations: Vec<_> = writes.iter().map(conditional).collect();
    let written = match (checked, &id) {
        (Ok(_), id) => engine.write_batch_if(&operations, id.as_ref()).map(Some),
        // Its shard may have been split since it was applied: its answer stays.
        (Err(error), Some(id)) if error.routing.is_none() => {
            let before = engine.batch_if_before(&operations, id);
            if matches!(before, Ok(None)) {
                return Err(error);
            }
            before
        }
        (Err(error), _) => return Err(error),
    };
    let to_api = |error| engine_error::to_api(&error, Effect::Unknown, &node.ownership.table());
    written.map_err(to_api)?.ok_or_else(|| ApiError::internal("a frame has no answer"))
}

fn conditional(write: &Write) -> ConditionalWrite<'_> {
    let (value, ttl_ms) = match write {
        Write::Put(put) => (Some(put.value.as_ref()), put.ttl_ms),
        Write::Delete(_) => (None, None),
    };
    ConditionalWrite { key: write.key(), value, ttl_ms, condition: condition(write.condition()) }
}

/// What a frame did, as results of its operations.
fn outcomes(written: Result<BatchWritten, ApiError>, count: usize) -> Outcomes {
    let BatchWritten { refused, removed, lsn } = match written {
        Ok(written) => written,
        Err(error) => return Outcomes { all: vec![Err(error); count], refused_by: None },
    };
    let Some(refused) = refused else {
        let applied = |existed| Ok(Written { applied: true, existed, current: None, lsn });
        return Outcomes { all: removed.into_iter().map(applied).collect(), refused_by: None };
    };
    let not_applied = Written { applied: false, existed: false, current: None, lsn };
    let mut all = vec![Ok(not_applied.clone()); count];
    if let Some(by) = all.get_mut(refused.operation) {
        *by = Ok(Written { current: refused.current, ..not_applied });
    }
    Outcomes { all, refused_by: Some(refused.operation) }
}

#[cfg(test)]
mod tests {
    use vmemkv_engine::{Lsn, RefusedWrite};
    use vmemkv_proto::ErrorKind;

    use super::*;

    #[test]
    fn each_operation_has_a_result() {
        let lsn = Lsn(8);
        let applied = BatchWritten { refused: None, removed: vec![false, true], lsn };
        let applied = outcomes(Ok(applied), 2);
        let found: Vec<_> = applied.all.into_iter().map(Result::unwrap).collect();
        assert!(found.iter().all(|written| written.applied && written.lsn == lsn));
        assert!(!found[0].existed && found[1].existed && applied.refused_by.is_none());

        let refused = Some(RefusedWrite { operation: 1, current: Some(vec![7]) });
        let refused = outcomes(Ok(BatchWritten { refused, removed: Vec::new(), lsn }), 3);
        let found: Vec<_> = refused.all.into_iter().map(Result::unwrap).collect();
        assert!(found.iter().all(|written| !written.applied && written.lsn == lsn));
        let current: Vec<_> = found.into_iter().map(|written| written.current).collect();
        assert_eq!((current, refused.refused_by), (vec![None, Some(vec![7]), None], Some(1)));

        let failed = outcomes(Err(ApiError::new(ErrorKind::ResourceExhausted, "full")), 4);
        assert_eq!(failed.all.iter().filter(|result| result.is_err()).count(), 4);
    }
}
