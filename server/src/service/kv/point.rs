//! Get, Put and Delete: one key each.

use std::sync::Arc;

use bytes::Bytes;
use vmemkv_proto::check::check_key;
use vmemkv_proto::convert::{Delete, Put, Write};
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::Load;
use vmemkv_trace::Trace;

use super::read::{self, Read};
use super::{request_id, write};
use crate::node::Node;

/// Reads one key.
pub(super) async fn get(
    node: &Arc<Node>,
    connection: &Load,
    request: v1::GetRequest,
) -> Result<v1::GetResponse, ApiError> {
    check_key("key", &request.key)?;
    node.rates.key(&request.key).await?;
    let admission = node.ownership.admit_key(&request.key, request.route.as_ref())?;
    let engine = node.engine()?;
    let trace = Trace::current();
    let looking = trace.phase("look up");
    let now = read::read_now(node, &engine, &request.key);
    drop(looking);
    let value = match now {
        Read::Done(value) => value?,
        Read::Later => {
            let _waiting = trace.phase("wait for disk or log");
            read::read(node, connection, &engine, &request.key).await?
        }
    };
    drop(admission);
    node.ownership.require_lease()?;
    Ok(v1::GetResponse { value })
}

/// Writes one key.
pub(super) async fn put(
    node: &Arc<Node>,
    request: v1::PutRequest,
) -> Result<v1::PutResponse, ApiError> {
    let id = request.request_id.as_ref().map(|id| request_id(id, 0)).transpose()?;
    let route = request.route;
    let put = Put::try_from(request)?;
    node.rates.key(&put.key).await?;
    node.throttles.write(&put.key, put.value.len()).await;
    let admission = node.ownership.admit_key(&put.key, route.as_ref())?;
    let written = write::write(node, Write::Put(put), id, admission).await?;
    Ok(v1::PutResponse {
        applied: written.applied,
        current: written.current.filter(|_| !written.applied).map(Bytes::from),
    })
}

/// Removes one key.
pub(super) async fn delete(
    node: &Arc<Node>,
    request: v1::DeleteRequest,
) -> Result<v1::DeleteResponse, ApiError> {
    let id = request.request_id.as_ref().map(|id| request_id(id, 0)).transpose()?;
    let route = request.route;
    let delete = Delete::try_from(request)?;
    node.rates.key(&delete.key).await?;
    node.throttles.write(&delete.key, 0).await;
    let admission = node.ownership.admit_key(&delete.key, route.as_ref())?;
    let written = write::write(node, Write::Delete(delete), id, admission).await?;
    Ok(v1::DeleteResponse {
        applied: written.applied,
        existed: written.applied && written.existed,
        current: written.current.filter(|_| !written.applied).map(Bytes::from),
    })
}
