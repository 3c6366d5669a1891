//! [`Link`]: one connection of HTTP/2, for calls of which it matters whether a server has begun them.
//!
//! Invariants: it is made only once the server has [spoken](heard), so one that stops says which calls it has begun
//! (RFC 9113, 6.8); every call ends, also one that is made while the connection does; it never connects again.

mod heard;
mod offer;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tonic::codegen::http::header::USER_AGENT;
use tonic::codegen::http::{HeaderValue, Request, Response, Uri};
use tower::BoxError;
use vmemkv_proto::limits::HTTP2_FRAME_BYTES;

use self::heard::Heard;
use self::offer::{Claim, Offer};
use crate::transport::Calls;

/// How a single connection is made.
#[derive(Clone, Debug)]
pub struct LinkSettings {
    /// `http://HOST:PORT`, also with TLS.
    pub origin: Uri,
    /// What its calls say of who makes them.
    pub user_agent: HeaderValue,
    /// What the server may send of an answer before it is read.
    pub stream_window_bytes: u32,
    /// The same of all answers.
    pub connection_window_bytes: u32,
    /// A server that is silent for so long is pinged.
    pub keepalive: Duration,
    /// How long it may take to answer that.
    pub keepalive_timeout: Duration,
}

/// Why a call has failed of which no message was sent: it may be made again.
#[derive(Debug, thiserror::Error)]
#[error("not sent")]
pub struct NotSent(#[source] hyper::Error);

/// See the module. The connection ends with the last call once this is dropped.
pub(crate) struct Link {
    origin: Uri,
    user_agent: HeaderValue,
    /// Locked while a call is queued, and while the queue is dropped. A call that came at that very moment would stay
    /// in it for as long as the sender lives (hyper, issue 4122).
    sender: Arc<Mutex<SendRequest<Offer>>>,
}

impl Link {
    /// Begins HTTP/2 on `stream`, and waits for the server as long as it takes. An error means that no call was sent.
    pub(crate) async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        settings: LinkSettings,
    ) -> Result<Self, BoxError> {
        let calls = Calls::default();
        let (stream, first_word) = Heard::new(stream);
        let (sender, mut queue) = Builder::new(calls.inbox())
            .timer(TokioTimer::new())
            .keep_alive_interval(settings.keepalive)
            .keep_alive_timeout(settings.keepalive_timeout)
            .keep_alive_while_idle(true)
            .max_frame_size(HTTP2_FRAME_BYTES)
            .initial_stream_window_size(settings.stream_window_bytes)
            .initial_connection_window_size(settings.connection_window_bytes)
            .handshake(TokioIo::new(stream))
            .await?;
        let sender = Arc::new(Mutex::new(sender));
        let of_queue = Arc::downgrade(&sender);
        tokio::spawn(calls.beyond(async move {
            // Each call is told what has gone wrong.
            let _ = (&mut queue).await;
            let sender = of_queue.upgrade();
            let _no_call_comes = sender.as_ref().map(|sender| sender.lock());
            drop(queue);
        }));
        first_word.await?;
        let LinkSettings { origin, user_agent, .. } = settings;
        Ok(Self { origin, user_agent, sender })
    }

    /// Whether it takes no more calls.
    pub(crate) fn has_ended(&self) -> bool {
        self.sender.lock().is_closed()
    }

    /// Sends a call. One that was not sent fails with [`NotSent`].
    pub(crate) fn call(
        &self,
        mut request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, BoxError>> {
        let mut uri = self.origin.clone().into_parts();
        uri.path_and_query = request.uri().path_and_query().cloned();
        match Uri::from_parts(uri) {
            Ok(uri) => *request.uri_mut() = uri,
            Err(error) => return std::future::ready(Err(error.into())).boxed(),
        }
        request.headers_mut().insert(USER_AGENT, self.user_agent.clone());
        let claim = Claim::default();
        let request = request.map(|body| Offer::new(body, claim.clone()));
        let answer = self.sender.lock().send_request(request);
        let failed =
            move |error| if claim.is_first() { NotSent(error).into() } else { error.into() };
        answer.map_ok(|answer| answer.map(Body::new)).map_err(failed).boxed()
    }
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Link({})", self.origin)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
    use tokio::time::timeout;

    use super::*;

    /// A server's first frame.
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const HANGS: Duration = Duration::from_secs(60);

    async fn over(stream: DuplexStream) -> Result<Link, BoxError> {
        let (origin, user_agent) = (Uri::from_static("http://far:1"), HeaderValue::from(0));
        let settings = LinkSettings {
            origin,
            user_agent,
            stream_window_bytes: 1 << 20,
            connection_window_bytes: 1 << 20,
            keepalive: 10 * HANGS,
            keepalive_timeout: HANGS,
        };
        Link::over(stream, settings).await
    }

    async fn pair() -> (Link, DuplexStream) {
        let (near, mut far) = duplex(1 << 16);
        far.write_all(&SETTINGS).await.unwrap();
        (over(near).await.unwrap(), far)
    }

    #[tokio::test(start_paused = true)]
    async fn there_is_none_until_the_server_speaks() {
        let (near, mut far) = duplex(1 << 16);
        assert!(timeout(HANGS, over(near)).await.is_err());
        // What was given up is closed, and a proxy that waits for its client has not waited in vain.
        let mut said = Vec::new();
        timeout(HANGS, far.read_to_end(&mut said)).await.unwrap().unwrap();
        assert!(said.starts_with(b"PRI * HTTP/2.0"));

        let (near, mut far) = duplex(1 << 16);
        far.shutdown().await.unwrap();
        assert_eq!(over(near).await.unwrap_err().to_string(), "closed without a word");

        let (near, mut far) = duplex(1 << 16);
        far.write_all(b"HTTP/1.1 400 Bad Request\r\n").await.unwrap();
        assert!(over(near).await.unwrap_err().to_string().contains("not HTTP/2"));
    }

    #[tokio::test(start_paused = true)]
    async fn either_side_sees_the_end_of_the_other() {
        let (link, mut far) = pair().await;
        drop(link);
        timeout(HANGS, far.read_to_end(&mut Vec::new())).await.unwrap().unwrap();

        let (link, far) = pair().await;
        assert!(!link.has_ended());
        drop(far);
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(link.has_ended());
        let error = link.call(Request::default()).await.unwrap_err();
        assert!(error.is::<NotSent>());
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_waited_for_a_free_stream_was_not_sent() {
        const ONE_STREAM: [u8; 15] = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 1];
        let (link, mut far) = pair().await;
        let settle = || tokio::time::sleep(Duration::from_millis(1));
        far.write_all(&ONE_STREAM).await.unwrap();
        settle().await;
        let call = || link.call(Request::new(Body::new("a write".to_owned())));
        let (sent, waiting) = (call(), call());
        settle().await;
        drop(far);
        assert!(!sent.await.unwrap_err().is::<NotSent>());
        assert!(waiting.await.unwrap_err().is::<NotSent>());
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_outlives_its_link() {
        const STATUS_200: [u8; 10] = [0, 0, 1, 1, 5, 0, 0, 0, 1, 0x88];
        let (link, mut far) = pair().await;
        let call = link.call(Request::default());
        drop(link);
        tokio::time::sleep(Duration::from_millis(1)).await;
        far.write_all(&STATUS_200).await.unwrap();
        assert_eq!(call.await.unwrap().status(), 200);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn calls_that_meet_the_end_of_the_connection_end() {
        for _ in 0..3000 {
            let (link, far) = pair().await;
            drop(far);
            let calls: Vec<_> = (0..32).map(|_| link.call(Request::default())).collect();
            for call in calls {
                timeout(HANGS, call).await.expect("it hangs").unwrap_err();
            }
        }
    }
}
