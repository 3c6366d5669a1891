//! The service: each method in the words of the dispatcher.

use futures::stream::{StreamExt as _, TryStreamExt as _};
use tonic::{Request, Response, Status, Streaming};
use vmemkv_proto::convert::Scan;
use vmemkv_proto::{key_order, v1};
use vmemkv_secure::Holding;
use vmemkv_secure::transport::encoded::{Placeholder, encode};
use vmemkv_trace::Timed;

use super::{CHECKSUM_STEP, Proxy, STEP, batch_scan, bounded, frames, outlet};
use crate::service::time_left::time_left;

#[tonic::async_trait]
impl v1::kv_server::Kv for Proxy {
    type BatchGetStream = Placeholder<v1::BatchGetResponse>;
    type BatchPutStream = Placeholder<v1::BatchPutResponse>;
    type ScanStream = Placeholder<v1::ScanResponse>;
    type BatchScanStream = Placeholder<v1::BatchScanResponse>;
    type WatchStream = Placeholder<v1::WatchResponse>;

    async fn get(
        &self,
        request: Request<v1::GetRequest>,
    ) -> Result<Response<v1::GetResponse>, Status> {
        let deadline = bounded(time_left(&request));
        let holding = Holding::of(request.extensions());
        let answer = self.dispatcher.get(request.into_inner(), deadline).await?;
        Ok(Response::new(holding.with_value(answer, |answer| &answer.value)?))
    }

    async fn put(
        &self,
        request: Request<v1::PutRequest>,
    ) -> Result<Response<v1::PutResponse>, Status> {
        let deadline = bounded(time_left(&request));
        let holding = Holding::of(request.extensions());
        let answer = self.dispatcher.put(request.into_inner(), deadline).await?;
        Ok(Response::new(holding.with_value(answer, |answer| &answer.current)?))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteRequest>,
    ) -> Result<Response<v1::DeleteResponse>, Status> {
        let deadline = bounded(time_left(&request));
        let holding = Holding::of(request.extensions());
        let answer = self.dispatcher.delete(request.into_inner(), deadline).await?;
        Ok(Response::new(holding.with_value(answer, |answer| &answer.current)?))
    }

    async fn delete_range(
        &self,
        request: Request<v1::DeleteRangeRequest>,
    ) -> Result<Response<v1::DeleteRangeResponse>, Status> {
        let deadline = bounded(time_left(&request));
        let answer = self.dispatcher.delete_whole_range(request.into_inner(), deadline).await?;
        Ok(Response::new(answer))
    }

    async fn batch_get(
        &self,
        request: Request<Streaming<v1::BatchGetRequest>>,
    ) -> Result<Response<Self::BatchGetStream>, Status> {
        Ok(encode(Response::new(frames::gets(self.dispatcher.clone(), self.stop.clone(), request))))
    }

    async fn batch_put(
        &self,
        request: Request<Streaming<v1::BatchPutRequest>>,
    ) -> Result<Response<Self::BatchPutStream>, Status> {
        Ok(encode(key_order::announce(frames::puts(
            self.dispatcher.clone(),
            self.stop.clone(),
            request,
        ))))
    }

    async fn scan(
        &self,
        request: Request<v1::ScanRequest>,
    ) -> Result<Response<Self::ScanStream>, Status> {
        let deadline = time_left(&request);
        let holding = Holding::of(request.extensions());
        let request = request.into_inner();
        // A wrong request is told at once, before the stream begins.
        Scan::try_from(request.clone())?;
        let mut timed = Timed::frame(1);
        let chunks = self.dispatcher.scan(request, deadline, STEP).map_err(Status::from);
        let chunks = chunks.inspect(move |_| timed.answered());
        Ok(encode(Response::new(self.stop.end(outlet::relay(holding, chunks)).boxed())))
    }

    async fn batch_scan(
        &self,
        request: Request<Streaming<v1::BatchScanRequest>>,
    ) -> Result<Response<Self::BatchScanStream>, Status> {
        let answers = batch_scan::serve(self.dispatcher.clone(), request);
        Ok(encode(Response::new(self.stop.end(answers).boxed())))
    }

    async fn watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let deadline = time_left(&request);
        let holding = Holding::of(request.extensions());
        let request = request.into_inner();
        let events = self.dispatcher.watch(request, deadline).await?.map_err(Status::from);
        Ok(encode(Response::new(self.stop.end(outlet::relay(holding, events)).boxed())))
    }

    async fn increment(
        &self,
        request: Request<v1::IncrementRequest>,
    ) -> Result<Response<v1::IncrementResponse>, Status> {
        let deadline = bounded(time_left(&request));
        Ok(Response::new(self.dispatcher.increment(request.into_inner(), deadline).await?))
    }

    async fn checksum(
        &self,
        request: Request<v1::ChecksumRequest>,
    ) -> Result<Response<v1::ChecksumResponse>, Status> {
        let deadline = time_left(&request);
        let request = request.into_inner();
        Ok(Response::new(self.dispatcher.checksum(request, deadline, CHECKSUM_STEP).await?))
    }

    async fn get_info(
        &self,
        _: Request<v1::GetInfoRequest>,
    ) -> Result<Response<v1::GetInfoResponse>, Status> {
        Ok(Response::new(self.info()))
    }
}
