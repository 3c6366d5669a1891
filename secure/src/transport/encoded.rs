//! Streams of answers on their way past tonic's encoder. That would copy what is in wire format already, and it keeps the
//! memory of its largest message until its stream ends.
//!
//! A method answers with [`response`] or [`encode`], and [`unwrap`], the innermost layer of the port, puts the body in its place. It
//! must be the innermost: what a layer within it did to the body, such as ending it with its token, would be lost.
//!
//! Invariants: messages leave in their order; the body ends with one status, behind all messages before it; nothing is
//! kept of a message that has left.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::{BufMut as _, Bytes};
use futures::stream::{self, Empty};
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use http_body::Frame;
use prost::Message;
use tonic::body::Body;
use tonic::codegen::http::{self, HeaderMap};
use tonic::{Response, Status};

/// gRPC's prefix of a message: whether it is compressed, and its length.
pub const PREFIX_BYTES: usize = 5;
/// Messages that are ready are joined up to this size: each piece of a body is a system call, which costs more than
/// copying so much.
const JOINED_BYTES: usize = 32 << 10;

/// What tonic is given to encode in place of the messages.
pub type Placeholder<T> = Empty<Result<T, Status>>;

/// The body, as an extension of its response, which must be `Clone` and `Sync`.
#[derive(Clone)]
struct Enclosed(Arc<Mutex<Option<Body>>>);

/// A response of `messages`: encodings of `T`, each with gRPC's length prefix.
pub fn response<T>(
    messages: impl Stream<Item = Result<Bytes, Status>> + Send + Unpin + 'static,
) -> Response<Placeholder<T>> {
    let body = Body::new(EncodedBody { messages: Some(messages), next: None });
    let mut response = Response::new(stream::empty());
    response.extensions_mut().insert(Enclosed(Arc::new(Mutex::new(Some(body)))));
    response
}

/// A [`response`] with the same headers and messages.
pub fn encode<T: Message + 'static>(
    plain: Response<impl Stream<Item = Result<T, Status>> + Send + Unpin + 'static>,
) -> Response<Placeholder<T>> {
    let (headers, messages, _) = plain.into_parts();
    let mut encoded = response(messages.map_ok(|message| with_prefix(&message)));
    *encoded.metadata_mut() = headers;
    encoded
}

fn with_prefix(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(length as u32);
    message.encode_raw(&mut bytes);
    bytes.into()
}

/// Gives a [`response`] its body; leaves any other as it is.
pub fn unwrap(mut response: http::Response<Body>) -> http::Response<Body> {
    let enclosed = response.extensions_mut().remove::<Enclosed>();
    if let Some(body) = enclosed.and_then(|enclosed| enclosed.0.lock().ok()?.take()) {
        *response.body_mut() = body;
    }
    response
}

struct EncodedBody<S> {
    /// None once the status has been sent.
    messages: Option<S>,
    /// Taken from them, and not joined to the piece before.
    next: Option<Result<Bytes, Status>>,
}

impl<S: Stream<Item = Result<Bytes, Status>> + Unpin> http_body::Body for EncodedBody<S> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let Some(messages) = &mut this.messages else { return Poll::Ready(None) };
        let mut take = || match messages.poll_next_unpin(cx) {
            Poll::Ready(next) => Some(next.unwrap_or_else(|| Err(Status::ok("")))),
            Poll::Pending => None,
        };
        let first = match this.next.take().or_else(&mut take) {
            None => return Poll::Pending,
            Some(Ok(message)) => message,
            Some(Err(status)) => {
                this.messages = None;
                let mut trailers = HeaderMap::new();
                let added = status.add_header(&mut trailers);
                return Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))));
            }
        };
        let mut bytes = first.len();
        let mut pieces = vec![first];
        while bytes < JOINED_BYTES {
            match take() {
                Some(Ok(message)) if message.len() < JOINED_BYTES => {
                    bytes += message.len();
                    pieces.push(message);
                }
                other => {
                    this.next = other;
                    break;
                }
            }
        }
        let piece = if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() };
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.messages.is_none()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use http_body::Body as _;
    use tonic::Code;

    use super::*;

    /// The pieces of a body, and its status.
    fn sent(messages: Vec<Result<Bytes, Status>>) -> (Vec<Bytes>, Code) {
        let mut body = EncodedBody { messages: Some(stream::iter(messages)), next: None };
        let mut cx = Context::from_waker(Waker::noop());
        let mut frames = Vec::new();
        while let Poll::Ready(Some(frame)) = Pin::new(&mut body).poll_frame(&mut cx) {
            frames.push(frame.unwrap());
        }
        assert!(body.is_end_stream());
        let trailers = frames.pop().unwrap().into_trailers().unwrap();
        let pieces = frames.into_iter().map(|frame| frame.into_data().unwrap());
        (pieces.collect(), Status::from_header_map(&trailers).unwrap().code())
    }

    #[test]
    fn small_messages_are_joined_and_large_ones_are_not_copied() {
        let large = Bytes::from(vec![7; JOINED_BYTES]);
        let messages = ["a".into(), "b".into(), large.clone(), "c".into()];
        let (pieces, code) = sent(messages.map(Ok).to_vec());
        assert_eq!(pieces[1].as_ptr(), large.as_ptr());
        assert_eq!((pieces, code), (vec!["ab".into(), large, "c".into()], Code::Ok));
    }

    #[test]
    fn an_error_comes_behind_what_was_before_it_and_is_the_end() {
        let messages = vec![Ok("a".into()), Err(Status::data_loss("")), Ok("b".into())];
        assert_eq!(sent(messages), (vec!["a".into()], Code::DataLoss));
        assert_eq!(sent(Vec::new()), (Vec::new(), Code::Ok));
    }
}
