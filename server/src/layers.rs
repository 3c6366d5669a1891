//! What every call passes before its method: refusal while stopping, load shedding, the deadline,
//! counters, and the net for panics.
//!
//! Invariants: a call counts against the limit until its answer has been sent or dropped, streams
//! included; health and reflection are answered while the server stops; no panic reaches the transport.

mod body;
mod deadline;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::body::Body;
use tower::{Layer, Service};
use vmemkv_proto::ApiError;
use vmemkv_proto::timeout::deadline_exceeded;
use vmemkv_secure::unwind::caught_call;
use vmemkv_secure::{CallPlace, CallPlaces, Caller};

pub(crate) use deadline::Deadline;

use self::body::{CallGuard, CountedBody};
use crate::io_pool;
use crate::metrics::Metrics;
use crate::node::Node;
use crate::service::KV_PATH;

/// Wraps all services of a server.
#[derive(Clone)]
pub(crate) struct CallLayer {
    node: Arc<Node>,
    places: CallPlaces,
}

impl CallLayer {
    /// The layer for `node`.
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { places: CallPlaces::new(node.config.limits.max_concurrent_calls), node }
    }
}

impl<S> Layer<S> for CallLayer {
    type Service = CallService<S>;

    fn layer(&self, inner: S) -> CallService<S> {
        CallService { inner, layer: self.clone() }
    }
}

/// See [`CallLayer`].
#[derive(Clone)]
pub(crate) struct CallService<S> {
    inner: S,
    layer: CallLayer,
}

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

impl<S> Service<Request<Body>> for CallService<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<CountedBody>;
    type Error = S::Error;
    type Future = BoxFuture<Result<Response<CountedBody>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let node = Arc::clone(&self.layer.node);
        let caller = request.extensions().get::<Caller>();
        let load = caller.map(|caller| Arc::clone(&caller.load)).unwrap_or_default();
        let path = request.uri().path();
        let mut guard = CallGuard::begin(Arc::clone(&node), path);
        match self.admit(&request) {
            Ok(place) => guard.place = Some(place),
            Err(error) => {
                let response = error.to_status().into_http::<Body>();
                return Box::pin(async move { Ok(CountedBody::wrap(response, guard)) });
            }
        }
        if path.starts_with(KV_PATH) {
            node.pool.cold_limit.note_request(&load);
            let (held, holding) = node.buffers.begin(request);
            (request, guard.holding) = (held, Some(holding));
        }
        let deadline = Deadline::of(request.headers());
        request.extensions_mut().insert(deadline);
        let call = caught_call(&mut self.inner, request);
        Box::pin(async move {
            let response = tokio::select! {
                biased;
                response = call => response?,
                () = deadline.passed() => {
                    Metrics::count(&node.metrics.stopped_by_deadline);
                    deadline_exceeded().to_status().into_http()
                }
            };
            Ok(CountedBody::wrap(response, guard))
        })
    }
}

impl<S> CallService<S> {
    fn admit(&self, request: &Request<Body>) -> Result<CallPlace, ApiError> {
        let CallLayer { node, places } = &self.layer;
        if !request.uri().path().starts_with("/grpc.") && node.stopping.is_cancelled() {
            return Err(io_pool::closing());
        }
        places.take(request).inspect_err(|_| Metrics::count(&node.metrics.shed))
    }
}
