//! [`Calls`]: single gRPC calls on one connection, made with as little of the processor as will do.
//!
//! The servers share their machine with this program, and tonic's client takes nearly as long for a call as our server:
//! it passes each one through three tasks. Here one task has the connection and all its calls, as with Redis. What goes
//! over the wire is the same (grpc.io, "gRPC over HTTP2").
//!
//! Invariants: every gRPC server is called this way; a call succeeds only with status OK and whole messages.

use anyhow::{Context as _, Result, bail, ensure};
use bytes::{Buf as _, BufMut as _, Bytes};
use h2::client::{Builder, Connection, SendRequest};
use http::header::{CONTENT_TYPE, TE};
use http::uri::{Authority, PathAndQuery};
use http::{HeaderMap, HeaderValue, Request, Uri};
use prost::Message;
use tokio::net::TcpStream;
use tonic::{Code, Status};
use vmemkv_proto::limits::HTTP2_FRAME_BYTES;

use super::target::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};

/// In front of each message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// An open connection.
pub(super) struct Calls {
    requests: SendRequest<Bytes>,
    authority: Authority,
}

impl Calls {
    /// Connects to `address`. Calls get on only [beside] the connection.
    pub(super) async fn connect(address: &str) -> Result<(Self, Connection<TcpStream>)> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.with_context(|| format!("connect to {address}"))?;
        stream.set_nodelay(true)?;
        let (requests, connection) = Builder::new()
            .enable_push(false)
            // Until the server has said how many it takes (RFC 9113, 6.5.2).
            .initial_max_send_streams(100)
            .max_frame_size(HTTP2_FRAME_BYTES)
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .handshake(stream)
            .await?;
        Ok((Self { requests, authority: address.parse()? }, connection))
    }

    /// Calls a method that answers one message.
    pub(super) async fn unary<B: Message + Default>(
        &self,
        path: &'static str,
        request: impl Message,
    ) -> Result<B> {
        let mut messages = self.streamed(path, request).await?;
        ensure!(messages.len() == 1, "{} answers to one call", messages.len());
        Ok(messages.remove(0))
    }

    /// Calls a method that answers any number of them.
    pub(super) async fn streamed<B: Message + Default>(
        &self,
        path: &'static str,
        request: impl Message,
    ) -> Result<Vec<B>> {
        let uri = Uri::builder().scheme("http").authority(self.authority.clone());
        let head = Request::post(uri.path_and_query(PathAndQuery::from_static(path)).build()?)
            .header(TE, HeaderValue::from_static("trailers"))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
            .body(())?;
        let mut requests = self.requests.clone().ready().await?;
        let (answer, mut out) = requests.send_request(head, false)?;
        out.send_data(encode(&request)?, true)?;

        let (head, mut body) = answer.await?.into_parts();
        let mut pieces = Vec::new();
        while let Some(piece) = body.data().await.transpose()? {
            body.flow_control().release_capacity(piece.len())?;
            pieces.push(piece);
        }
        // A refusal has its status in the head.
        check_status(&body.trailers().await?.unwrap_or(head.headers))?;
        // Also a single piece: how a server cuts its answers shall not decide who is copied.
        decode(pieces.concat().into())
    }
}

/// Serves a connection for as long as `calls` take.
pub(super) async fn beside<T>(
    connection: Connection<TcpStream>,
    calls: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        biased;
        done = calls => done,
        ended = connection => {
            ended?;
            bail!("the server has closed the connection")
        }
    }
}

fn encode(message: &impl Message) -> Result<Bytes> {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(length.try_into()?);
    message.encode(&mut bytes)?;
    Ok(bytes.into())
}

fn decode<B: Message + Default>(mut body: Bytes) -> Result<Vec<B>> {
    let mut messages = Vec::new();
    while !body.is_empty() {
        ensure!(body.try_get_u8()? == 0, "an answer is compressed");
        let length = body.try_get_u32()? as usize;
        ensure!(length <= body.len(), "an answer is cut off");
        messages.push(B::decode(body.split_to(length))?);
    }
    Ok(messages)
}

fn check_status(headers: &HeaderMap) -> Result<()> {
    let status = Status::from_header_map(headers).context("an answer without a status")?;
    if status.code() == Code::Ok { Ok(()) } else { Err(status.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_messages_are_answers() {
        let body = ["one", "", "three"].map(|text| encode(&text.to_owned()).expect("encode"));
        let body = Bytes::from(body.concat());
        assert_eq!(decode::<String>(body.clone()).expect("decode"), ["one", "", "three"]);
        let whole = (0..body.len()).filter(|end| decode::<String>(body.slice(..end)).is_ok());
        assert_eq!(whole.collect::<Vec<_>>(), [0, 10, 15]);
    }

    #[test]
    fn only_status_ok_is_success() {
        let headers = |status: Status| status.into_http::<()>().into_parts().0.headers;
        assert!(check_status(&headers(Status::ok(""))).is_ok());
        let refused = check_status(&headers(Status::unavailable("no lease"))).expect_err("refused");
        assert!(refused.to_string().contains("no lease"), "{refused}");
        assert!(check_status(&HeaderMap::new()).is_err());
    }
}
