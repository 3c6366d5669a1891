//! A server of tonic that answers the frames of BatchGet as ours does, without an engine behind it: what gRPC
//! alone takes.
//!
//! Invariants: messages have the sizes, and connections the windows, of our server; every key has the same value.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::task::{Context, Poll};

use anyhow::Result;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use tokio::runtime::Runtime;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, BoxStream, Service, http};
use tonic::server::{Grpc, NamedService, StreamingService};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;
use vmemkv_proto::limits::{ENTRY_OVERHEAD_BYTES, HTTP2_FRAME_BYTES};
use vmemkv_proto::v1::kv_server::SERVICE_NAME;
use vmemkv_proto::v1::{BatchGetRequest, BatchGetResponse, BatchGetResult, batch_get_result};
use vmemkv_server::BATCH_GET_MESSAGE_BYTES;

use crate::runner;

const BATCH_GET: &str = "/vmemkv.v1.Kv/BatchGet";

/// Task: the server, until it is killed, with values of so many bytes. Answers where it serves.
pub(crate) fn run_plain(value_bytes: usize) -> Result<()> {
    Runtime::new()?.block_on(async {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let incoming = TcpIncoming::bind(any)?.with_nodelay(Some(true));
        runner::reply(&incoming.local_addr()?.to_string())?;
        let limits = vmemkv_server::LimitsConfig::default();
        let server = Server::builder()
            .max_frame_size(HTTP2_FRAME_BYTES)
            .initial_stream_window_size(limits.stream_window_bytes)
            .initial_connection_window_size(limits.connection_window_bytes)
            .add_service(Plain(vec![7u8; value_bytes].into()));
        Ok(server.serve_with_incoming(incoming).await?)
    })
}

/// The service, with the value of every key.
#[derive(Clone)]
struct Plain(Bytes);

impl NamedService for Plain {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<http::Request<Body>> for Plain {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.uri().path() != BATCH_GET {
            let refused = Status::unimplemented("there is only BatchGet").into_http();
            return Box::pin(future::ready(Ok(refused)));
        }
        // Counted apart from that of other streams, which would wait for each other's counting.
        let frames = Frames(Bytes::from_owner(self.0.clone()));
        let mut grpc = Grpc::new(ProstCodec::default());
        Box::pin(async move { Ok(grpc.streaming(frames, request).await) })
    }
}

/// A stream of frames, with the value of every key.
struct Frames(Bytes);

impl StreamingService<BatchGetRequest> for Frames {
    type Response = BatchGetResponse;
    type ResponseStream = BoxStream<BatchGetResponse>;
    type Future = future::Ready<Result<Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: Request<Streaming<BatchGetRequest>>) -> Self::Future {
        let value = self.0.clone();
        let answers = request
            .into_inner()
            .map_ok(move |frame| stream::iter(answers(&value, &frame)).map(Ok::<_, Status>));
        future::ready(Ok(Response::new(answers.try_flatten().boxed())))
    }
}

/// The messages that answer a frame.
fn answers(value: &Bytes, frame: &BatchGetRequest) -> Vec<BatchGetResponse> {
    let keys = frame.keys.len();
    let of_a_message = (BATCH_GET_MESSAGE_BYTES / (value.len() + ENTRY_OVERHEAD_BYTES)).max(1);
    let result = || BatchGetResult { result: Some(batch_get_result::Result::Value(value.clone())) };
    let answer = |first: usize| {
        let end = keys.min(first + of_a_message);
        let results = (first..end).map(|_| result()).collect();
        BatchGetResponse { id: frame.id, first: first as u64, results, done: end == keys }
    };
    (0..keys).step_by(of_a_message).map(answer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_answered_in_messages_like_those_of_our_server() {
        let frame = BatchGetRequest { id: 7, keys: vec![Bytes::new(); 64], routes: Vec::new() };
        let sizes = |value_bytes: usize| {
            let answers = answers(&vec![0u8; value_bytes].into(), &frame);
            let last = answers.len() - 1;
            let is_last = |(number, answer): (usize, &BatchGetResponse)| {
                answer.id == 7 && answer.done == (number == last)
            };
            assert!(answers.iter().enumerate().all(is_last));
            answers.iter().map(|answer| (answer.first, answer.results.len())).collect::<Vec<_>>()
        };
        assert_eq!(sizes(100), [(0, 64)]);
        assert_eq!(sizes(2 << 10), [(0, 62), (62, 2)]);
    }
}
