//! Increment: adds to an integer.
//!
//! Invariants: as for [`write`](super::write); a refusal says what is there only once that is durable.

use std::sync::Arc;

use vmemkv_engine::NotIncremented;
use vmemkv_proto::check::check_key;
use vmemkv_proto::{ApiError, ErrorKind, v1};
use vmemkv_trace::Trace;

use super::request_id;
use super::write::effect_of;
use crate::engine_error::{self, Effect};
use crate::io_pool::Class;
use crate::node::Node;

/// Adds to the value of a key.
pub(super) async fn increment(
    node: &Arc<Node>,
    request: v1::IncrementRequest,
) -> Result<v1::IncrementResponse, ApiError> {
    let id = request.request_id.as_ref().map(|id| request_id(id, 0)).transpose()?;
    check_key("key", &request.key)?;
    node.rates.key(&request.key).await?;
    node.throttles.write(&request.key, size_of::<i64>()).await;
    let admission = node.ownership.admit_key(&request.key, request.route.as_ref())?;
    let engine = node.engine()?;
    let trace = Trace::current();
    let job = {
        let (node, engine, trace) = (Arc::clone(node), Arc::clone(&engine), trace.clone());
        move || {
            let _applying = trace.phase("apply");
            node.ownership.require_lease()?;
            let v1::IncrementRequest { key, delta, initial, .. } = request;
            let done = engine.increment(&key, delta, initial, id.as_ref());
            drop(admission);
            done.map_err(|error| {
                engine_error::to_api(&error, Effect::Unknown, &node.ownership.table())
            })
        }
    };
    let done = node.pool.run(Class::Write, job).await??;
    let effect = effect_of(done.value.is_ok());
    let waiting = trace.phase("wait for the log");
    node.durable(&engine, done.lsn, effect).await?;
    drop(waiting);
    node.ownership.still_leased().map_err(|mut error| {
        error.not_applied = effect == Effect::None;
        error
    })?;
    let value = done.value.map_err(refused)?;
    Ok(v1::IncrementResponse { value })
}

fn refused(why: NotIncremented) -> ApiError {
    let message = match why {
        NotIncremented::NotAnInteger { bytes } => {
            format!(
                "the value has {bytes} bytes; only an integer of 8 bytes can be incremented: begin a \
                 counter by incrementing a missing key, not by putting digits"
            )
        }
        NotIncremented::Overflow => "the sum is beyond the range of 64 bits".to_owned(),
    };
    ApiError::new(ErrorKind::FailedPrecondition, message).with_not_applied()
}
