//! Executing an order that the log of this node decides: what splits and merges have in common.
//!
//! Invariants: the engine's log decides: what is answered is durable, and the first answer stays;
//! a refusal is answered only after the engine has logged that the operation will never be executed
//! (M11); whatever may pass by itself is no refusal. What an order makes is served as soon as it is
//! there, and told to nobody before the routers commit it (M12).

use std::sync::Arc;

use vmemkv_engine::{Engine, ErrorKind, Lsn, OperationOutcome};
use vmemkv_failpoint::reach;
use vmemkv_proto::ApiError;
use vmemkv_proto::internal::v1::Addressee;

use crate::engine_error::{self, Effect};
use crate::io_pool::Class;
use crate::node::Node;

/// What an order came to, durably.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// It is done.
    Done,
    /// It is not, and this operation will never do it.
    Refused(String),
}

/// An order that one record of the log decides.
pub(super) trait Order: Send + 'static {
    /// Where tests end the process: before it begins, once it is executed, before the answer.
    const PLACES: [&'static str; 3];

    /// Whom it is for.
    fn to(&self) -> Option<&Addressee>;
    /// Its operation.
    fn operation_id(&self) -> u64;
    /// Whether it is to be executed. An error: the answer may be another one later.
    fn check(&self, node: &Node) -> Result<Check, ApiError>;
    /// Executes it, durably.
    fn execute(&self, engine: &Engine) -> vmemkv_engine::Result<Lsn>;
    /// Notes in the table what it has made, if the map has not brought that already.
    fn note(&self, node: &Node);
}

/// How what an order is about is served here.
pub(super) enum Check {
    /// As it was when the operation began.
    AsBefore,
    /// As the order makes it. It stays so until the routers have committed that, so this holds even
    /// if the engine remembers the operation no more.
    AsOrdered,
    /// Not in a way that the order can be executed on, ever; why.
    Never(String),
}

/// Executes an order; an error says nothing about what has been done.
pub(super) async fn decide<O: Order>(node: &Arc<Node>, order: O) -> Result<Answer, ApiError> {
    node.orders.check(&node.engine()?.identity(), order.to())?;
    let under_way = node.orders.begin(order.operation_id())?;
    let here = Arc::clone(node);
    let work = move || {
        let [ordered, _, answered] = O::PLACES;
        reach(ordered);
        let outcome = outcome(&here, &order);
        if matches!(outcome, Ok(OperationOutcome::Done)) {
            order.note(&here);
        }
        reach(answered);
        // Only now: a router that gives up waiting does not end the work.
        drop(under_way);
        outcome
    };
    Ok(match node.pool.run(Class::Structure, work).await?? {
        OperationOutcome::Done => Answer::Done,
        OperationOutcome::Refused { reason } => Answer::Refused(reason),
    })
}

fn outcome<O: Order>(node: &Node, order: &O) -> Result<OperationOutcome, ApiError> {
    let engine = node.engine()?;
    let operation_id = order.operation_id();
    if let Some(outcome) = engine.operation_outcome(operation_id) {
        return Ok(outcome);
    }
    match order.check(node)? {
        Check::AsBefore => {}
        // What is here may not be durable: an order whose sync failed has left it so.
        Check::AsOrdered => return durable(node, &engine),
        Check::Never(reason) => return refuse(node, &engine, operation_id, &reason),
    }
    let began = std::time::Instant::now();
    match order.execute(&engine) {
        Ok(_) => {
            let [_, executed, _] = O::PLACES;
            reach(executed);
            let took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            tracing::info!(operation_id, took_ms, "an order is executed");
            Ok(OperationOutcome::Done)
        }
        Err(error) => match error.kind() {
            ErrorKind::Refused | ErrorKind::InvalidArgument | ErrorKind::NotServed => {
                refuse(node, &engine, operation_id, engine_error::reason(&error))
            }
            _ => Err(to_api(node, &error)),
        },
    }
}

/// Refuses for good, unless it has been done.
fn refuse(
    node: &Node,
    engine: &Engine,
    operation_id: u64,
    reason: &str,
) -> Result<OperationOutcome, ApiError> {
    match engine.refuse_operation(operation_id, reason) {
        Ok(()) => {
            tracing::warn!(operation_id, reason, "an order is refused");
            Ok(OperationOutcome::Refused { reason: reason.to_owned() })
        }
        Err(error) if error.kind() == ErrorKind::AlreadyDone => durable(node, engine),
        Err(error) => Err(to_api(node, &error)),
    }
}

/// Done, once all that is logged is durable, so every split or merge that can be seen now; an error:
/// it may never be.
fn durable(node: &Node, engine: &Engine) -> Result<OperationOutcome, ApiError> {
    let all = engine.wait_synced(engine.stats().wal.appended_lsn);
    all.map(|()| OperationOutcome::Done).map_err(|error| to_api(node, &error))
}

fn to_api(node: &Node, error: &vmemkv_engine::Error) -> ApiError {
    engine_error::to_api(error, Effect::Unknown, &node.ownership.table())
}
