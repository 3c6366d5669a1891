//! Reading keys.
//!
//! Invariant: the async runtime never waits for the disk; a value that is not durable yet is
//! awaited without a thread.

use std::sync::Arc;

use bytes::Bytes;
use vmemkv_engine::{Engine, TryGet};
use vmemkv_proto::ApiError;
use vmemkv_secure::Load;

use crate::engine_error::{self, Effect};
use crate::node::Node;

/// How often a key that is being written is asked for again before a thread waits for it.
const PENDING_ROUNDS_MAX: usize = 8;

/// What has become of a key.
pub(super) enum Read {
    /// Its value, or that there is none, or why it cannot be read.
    Done(Result<Option<Bytes>, ApiError>),
    /// Ask again with [`read`], which waits.
    Later,
}

/// Reads a key if that needs no waiting.
pub(super) fn read_now(node: &Node, engine: &Engine, key: &[u8]) -> Read {
    match engine.try_get(key) {
        Ok(TryGet::Ready(value)) => Read::Done(Ok(value.map(Bytes::from))),
        Ok(TryGet::Cold | TryGet::Pending(_)) => Read::Later,
        Err(error) => Read::Done(Err(failed(node, &error))),
    }
}

/// Reads a key for a connection.
pub(super) async fn read(
    node: &Arc<Node>,
    connection: &Load,
    engine: &Arc<Engine>,
    key: &Bytes,
) -> Result<Option<Bytes>, ApiError> {
    for _ in 0..PENDING_ROUNDS_MAX {
        match engine.try_get(key).map_err(|error| failed(node, &error))? {
            TryGet::Ready(value) => return Ok(value.map(Bytes::from)),
            TryGet::Cold => break,
            TryGet::Pending(lsn) => node.durable(engine, lsn, Effect::None).await?,
        }
    }
    let (engine, key) = (Arc::clone(engine), key.clone());
    let value = node.pool.read_cold(connection, move || engine.get(&key)).await?;
    value.map(|value| value.map(Bytes::from)).map_err(|error| failed(node, &error))
}

/// The error of a read, as its caller is told.
pub(super) fn failed(node: &Node, error: &vmemkv_engine::Error) -> ApiError {
    engine_error::to_api(error, Effect::None, &node.ownership.table())
}
