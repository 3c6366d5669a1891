//! The data service: one file per group of methods.
//!
//! Invariants: a request is checked, then admitted, then done; a field that this release does not
//! know how to honour is refused, never ignored; a write is acknowledged once it is durable and the
//! lease still lasts.

mod atomic_put;
mod batch_get;
mod batch_put;
mod batch_scan;
mod caller;
mod checksum;
mod delete_range;
#[cfg(test)]
mod deletes_test;
mod frame_writer;
mod increment;
mod info;
mod pipeline;
mod point;
mod portion;
mod read;
mod scan;
#[cfg(test)]
mod scan_test;
mod watch;
mod write;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tonic::{Request, Response, Status, Streaming};
use vmemkv_engine::RequestId;
use vmemkv_proto::check::{check_request_id, invalid};
use vmemkv_proto::v1::kv_server::{Kv, KvServer};
use vmemkv_proto::v1::routing_error::Kind;
use vmemkv_proto::{ApiError, ErrorKind, key_order, v1};
use vmemkv_secure::transport::encoded::{self, Placeholder, encode};
use vmemkv_secure::{Holding, JudgedKv};

pub use self::batch_get::BATCH_GET_MESSAGE_BYTES;
use self::caller::Caller;
use super::TRANSPORT_MESSAGE_BYTES;
use crate::metrics::Metrics;
use crate::node::Node;

/// The `Kv` service of a server.
pub(crate) struct KvService {
    node: Arc<Node>,
}

impl KvService {
    /// The service, with the limits of the API on its messages and of its callers' rights.
    pub(crate) fn server(node: Arc<Node>) -> KvServer<JudgedKv<Self>> {
        KvServer::new(JudgedKv::from(Arc::new(Self { node })))
            .max_decoding_message_size(TRANSPORT_MESSAGE_BYTES)
            .max_encoding_message_size(TRANSPORT_MESSAGE_BYTES)
    }

    fn answer<T>(&self, result: Result<T, ApiError>) -> Result<Response<T>, Status> {
        result.map(Response::new).map_err(|error| refused(&self.node, &error))
    }
}

/// The status of an error, counted.
fn refused(node: &Node, error: &ApiError) -> Status {
    match error.routing.as_ref().map(v1::RoutingError::kind) {
        Some(Kind::NotServing) => Metrics::count(&node.metrics.refused_no_lease),
        Some(_) => Metrics::count(&node.metrics.misrouted),
        None => {}
    }
    error.to_status()
}

/// A request id as the engine has it. `offset` counts the operations of a frame.
fn request_id(wire: &v1::RequestId, offset: u64) -> Result<RequestId, ApiError> {
    check_request_id(wire)?;
    if wire.session > latest_session() {
        // Once it is forgotten all sessions below it are refused: those of everybody else.
        // By this code and the field's name clients know to go on without.
        let message = "request_id: its session is more than an hour ahead of this server's clock; \
            check the clocks of both machines";
        return Err(ApiError::new(ErrorKind::Unimplemented, message).with_not_applied());
    }
    let v1::RequestId { session, serial, ack_below } = *wire;
    let serial =
        serial.checked_add(offset).ok_or_else(|| invalid("request_id", "serial is too high"))?;
    Ok(RequestId { session, serial, ack_below })
}

/// The highest session that a client can have begun: by its clock, which may be an hour ahead of ours.
fn latest_session() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let micros = (since + Duration::from_secs(3600)).as_micros();
    u64::try_from(micros << 8).unwrap_or(u64::MAX)
}

#[tonic::async_trait]
impl Kv for KvService {
    async fn get(
        &self,
        request: Request<v1::GetRequest>,
    ) -> Result<Response<v1::GetResponse>, Status> {
        let holding = Holding::of(request.extensions());
        let answer = point::get(&self.node, holding.connection(), request.into_inner()).await;
        self.answer(answer.and_then(|answer| holding.with_value(answer, |answer| &answer.value)))
    }

    async fn put(
        &self,
        request: Request<v1::PutRequest>,
    ) -> Result<Response<v1::PutResponse>, Status> {
        let holding = Holding::of(request.extensions());
        let answer = point::put(&self.node, request.into_inner()).await;
        self.answer(answer.and_then(|answer| holding.with_value(answer, |answer| &answer.current)))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::DeleteResponse>, Status> {
        let holding = Holding::of(request.extensions());
        let answer = point::delete(&self.node, request.into_inner()).await;
        self.answer(answer.and_then(|answer| holding.with_value(answer, |answer| &answer.current)))
    }

    async fn delete_range(
        &self,
        request: Request<v1::DeleteRangeRequest>,
    ) -> Result<Response<v1::DeleteRangeResponse>, Status> {
        self.answer(delete_range::delete_range(&self.node, request.into_inner()).await)
    }

    type BatchGetStream = Placeholder<v1::BatchGetResponse>;

    async fn batch_get(
        &self,
        request: Request<Streaming<v1::BatchGetRequest>>,
    ) -> Result<Response<Self::BatchGetStream>, Status> {
        let caller = Caller::of(&self.node, &request);
        Ok(encoded::response(batch_get::serve(caller, request.into_inner())))
    }

    type BatchPutStream = Placeholder<v1::BatchPutResponse>;

    async fn batch_put(
        &self,
        request: Request<Streaming<v1::BatchPutRequest>>,
    ) -> Result<Response<Self::BatchPutStream>, Status> {
        let caller = Caller::of(&self.node, &request);
        Ok(encode(key_order::announce(batch_put::serve(caller, request.into_inner()))))
    }

    type ScanStream = Placeholder<v1::ScanResponse>;

    async fn scan(
        &self,
        request: Request<v1::ScanRequest>,
    ) -> Result<Response<Self::ScanStream>, Status> {
        let caller = Caller::of(&self.node, &request);
        self.answer(scan::serve(caller, request.into_inner())).map(encode)
    }

    type BatchScanStream = Placeholder<v1::BatchScanResponse>;

    async fn batch_scan(
        &self,
        request: Request<Streaming<v1::BatchScanRequest>>,
    ) -> Result<Response<Self::BatchScanStream>, Status> {
        let caller = Caller::of(&self.node, &request);
        Ok(encode(Response::new(batch_scan::serve(caller, request.into_inner()))))
    }

    type WatchStream = Placeholder<v1::WatchResponse>;

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let caller = Caller::of(&self.node, &request);
        self.answer(watch::serve(caller, request.into_inner())).map(encode)
    }

    async fn increment(
        &self,
        request: Request<v1::IncrementRequest>,
    ) -> Result<Response<v1::IncrementResponse>, Status> {
        self.answer(increment::increment(&self.node, request.into_inner()).await)
    }

    async fn checksum(
        &self,
        request: Request<v1::ChecksumRequest>,
    ) -> Result<Response<v1::ChecksumResponse>, Status> {
        let caller = Caller::of(&self.node, &request);
        self.answer(checksum::checksum(&caller, request.into_inner()).await)
    }

    async fn get_info(
        &self,
        _: Request<v1::GetInfoRequest>,
    ) -> Result<Response<v1::GetInfoResponse>, Status> {
        self.answer(info::get_info(&self.node))
    }
}
