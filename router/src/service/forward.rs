//! Any router answers: what only the leader can answer is passed on to it, byte for byte.
//!
//! Invariants: a call is passed on at most once, so that routers which disagree on who leads send it
//! round no circle; it goes to the Raft address of the leader, which says who it is there; a call
//! whose leader stops leading ends soon, and is never reported as refused once it was sent.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tonic::{Extensions, Status};
use tower::{Service, ServiceExt as _};
use vmemkv_proto::internal::v1::GetPageRequest;
use vmemkv_proto::internal::v1::page_client::PageClient;
use vmemkv_proto::v1::admin_client::AdminClient;
use vmemkv_proto::{ApiError, ErrorKind, peer};
use vmemkv_secure::Channel;

use crate::raft::RaftNode;
use crate::transport::MESSAGE_BYTES;

/// Marks a call that a router has passed on.
const FORWARDED: &str = "vmemkv-forwarded";
/// How long the routers may take to confirm who leads.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a call to a router that leads no longer may still take.
const AFTER_LEADER: Duration = Duration::from_secs(2);
/// When to try again.
const RETRY_AFTER_MS: u64 = 200;

/// Where the leader is; cheap to clone.
#[derive(Clone)]
pub(crate) struct Leader {
    raft: RaftNode,
    /// Connections to routers that have led, by id, with their addresses.
    channels: Arc<Mutex<HashMap<u64, (String, Channel)>>>,
}

/// A service whose calls go to the leader.
#[derive(Clone)]
pub(crate) struct Forward<S> {
    inner: S,
    leader: Leader,
    /// Methods that the router which is asked answers itself.
    local: &'static [&'static str],
    /// Whether a quorum has to confirm that this router leads before it answers.
    confirm: bool,
}

impl Leader {
    pub(crate) fn new(raft: RaftNode) -> Self {
        Self { raft, channels: Arc::default() }
    }

    /// Passes calls of a service on, except those of methods that it answers on any router. Its
    /// answers need no confirmation of their own.
    pub(crate) fn answers<S>(&self, inner: S, local: &'static [&'static str]) -> Forward<S> {
        Forward { inner, leader: self.clone(), local, confirm: true }
    }

    /// The same for a service that has its answers confirmed itself.
    pub(crate) fn answers_confirmed<S>(&self, inner: S) -> Forward<S> {
        Forward { inner, leader: self.clone(), local: &[], confirm: false }
    }

    /// The administration as the leader answers it; `None`: this router leads or nobody does, or the
    /// call has been passed on already.
    pub(crate) fn admin(&self, metadata: &MetadataMap) -> Option<AdminClient<Channel>> {
        if metadata.contains_key(FORWARDED) || self.raft.leads() {
            return None;
        }
        let (_, channel) = self.channel().ok()?;
        let client = AdminClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);
        Some(client.max_encoding_message_size(MESSAGE_BYTES))
    }

    /// A request that is not passed on again, and ends soon.
    pub(crate) fn request<T>(message: T) -> tonic::Request<T> {
        let mut metadata = MetadataMap::new();
        metadata.insert(FORWARDED, tonic::metadata::MetadataValue::from_static("1"));
        let mut request = tonic::Request::from_parts(metadata, Extensions::default(), message);
        request.set_timeout(AFTER_LEADER);
        request
    }

    /// What the status page of the leader shows, as JSON.
    pub(crate) async fn page(&self) -> Result<Bytes, ApiError> {
        let (_, channel) = self.channel()?;
        let mut client = PageClient::new(channel);
        let answer = client.get_page(Self::request(GetPageRequest {})).await;
        let answer =
            answer.map_err(|status| ApiError::unavailable(peer::told(&status), RETRY_AFTER_MS))?;
        Ok(answer.into_inner().json)
    }

    /// A connection to the leader.
    fn channel(&self) -> Result<(u64, Channel), ApiError> {
        let no_leader = || ApiError::unavailable("the routers have no leader", RETRY_AFTER_MS);
        let (id, address) = self.raft.leader_address().ok_or_else(no_leader)?;
        let mut channels = self.channels.lock();
        if let Some((known, channel)) = channels.get(&id)
            && *known == address.raft
        {
            return Ok((id, channel.clone()));
        }
        let channel = self.raft.wire().channel(&address.raft).map_err(ApiError::from)?;
        channels.insert(id, (address.raft, channel.clone()));
        Ok((id, channel))
    }

    /// Where a call is to be answered; `None`: here.
    async fn route(
        &self,
        headers: &HeaderMap,
        confirm: bool,
    ) -> Result<Option<(u64, Channel)>, ApiError> {
        if self.raft.leads() {
            if confirm {
                self.raft.linearizable(PATIENCE).await.map_err(ApiError::with_not_applied)?;
            }
            return Ok(None);
        }
        if headers.contains_key(FORWARDED) {
            let message = "this router does not lead any more";
            return Err(ApiError::unavailable(message, RETRY_AFTER_MS).with_not_applied());
        }
        self.channel().map(Some).map_err(ApiError::with_not_applied)
    }

    async fn pass_on(
        &self,
        mut request: Request<Body>,
        (id, mut channel): (u64, Channel),
    ) -> Result<Response<Body>, ApiError> {
        request.headers_mut().insert(FORWARDED, HeaderValue::from_static("1"));
        vmemkv_trace::sign(request.headers_mut());
        let failed = |reason: String| {
            let message = format!("router {id}, which leads, has not answered: {reason}");
            ApiError::new(ErrorKind::Unavailable, message).with_retry_after_ms(RETRY_AFTER_MS)
        };
        let call = async {
            let channel = channel.ready().await.map_err(Status::from_error)?;
            channel.call(request).await.map_err(Status::from_error)
        };
        let moved = async {
            self.raft.led_by_another(id).await;
            tokio::time::sleep(AFTER_LEADER).await;
        };
        tokio::select! {
            answer = call => answer.map_err(|status| failed(peer::told(&status))),
            () = moved => Err(failed("it does not lead any more".to_owned())),
        }
    }
}

impl<S: NamedService> NamedService for Forward<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for Forward<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let clone = self.inner.clone();
        // The one that was polled ready is the one to call.
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let (leader, local, confirm) = (self.leader.clone(), self.local, self.confirm);
        Box::pin(async move {
            let method = request.uri().path().rsplit('/').next().unwrap_or_default();
            if local.contains(&method) {
                return inner.call(request).await;
            }
            let answer = match leader.route(request.headers(), confirm).await {
                Ok(None) => return inner.call(request).await,
                Ok(Some(to)) => leader.pass_on(request, to).await,
                Err(error) => Err(error),
            };
            Ok(answer.unwrap_or_else(|error| Status::from(error).into_http()))
        })
    }
}
