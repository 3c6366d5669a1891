//! The gRPC services.
//!
//! Invariant: generated types stop here; what lies behind works with checked types.

pub(crate) mod kv;
pub(crate) mod node;
pub(crate) mod node_admin;

use std::convert::Infallible;
use std::sync::Arc;

use futures::TryFutureExt as _;
use futures::future::Either;
use http::{Request, Response};
use tonic::body::Body;
use tonic::service::Routes;
use tower::{Service, service_fn};
use vmemkv_secure::transport::encoded;

use self::kv::KvService;
use self::node::NodeService;
use self::node_admin::NodeAdminService;
use crate::node::Node;

/// What the paths of the data service begin with.
pub(crate) const KV_PATH: &str = "/vmemkv.v1.Kv/";

/// Largest message that is decoded or encoded: the limit of the API, and room for framing and for
/// the fields around key and value.
pub(crate) const TRANSPORT_MESSAGE_BYTES: usize =
    vmemkv_proto::limits::MAX_MESSAGE_BYTES + (1 << 16);

/// The services of `node`, and `others`, each under its name. Always ready.
pub(crate) fn all(
    node: &Arc<Node>,
    others: Routes,
) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
+ Clone
+ use<> {
    let mut kv = KvService::server(Arc::clone(node));
    let mut others = others
        .add_service(NodeAdminService::server(Arc::clone(node)))
        .add_service(NodeService::server(Arc::clone(node)))
        .prepare();
    service_fn(move |request: Request<Body>| {
        // Not among the routes, which allocate several times for each call.
        if request.uri().path().starts_with(KV_PATH) {
            Either::Left(kv.call(request).map_ok(encoded::unwrap))
        } else {
            Either::Right(others.call(request))
        }
    })
}
