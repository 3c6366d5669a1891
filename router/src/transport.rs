//! The ports: bound early, served with settings that are all set explicitly.
//!
//! Invariants: a port that is taken is an error that names it; a bound port accepts nothing before
//! it is served; what is open when a port stops gets the grace period and no more.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::service::Routes;
use tower::ServiceBuilder;
use vmemkv_proto::limits::MAX_MESSAGE_BYTES;
use vmemkv_secure::transport::{self, PortSettings, encoded};
use vmemkv_secure::{Buffers, CallPlaces, Door, Guard, Wire, serve_http};
use vmemkv_trace::TraceLayer;

use crate::error::{Error, Result};
use crate::service::method_counts::{CountLayer, MethodCounts};
use crate::service::time_left::answer_in_time;

/// Messages may be this long in both directions: the published limit, and room for what surrounds
/// the keys and values.
pub(crate) const MESSAGE_BYTES: usize = MAX_MESSAGE_BYTES + (1 << 20);

/// Connections that wait to be accepted.
const BACKLOG: u32 = 1024;
/// Streams that a connection may have open.
const MAX_STREAMS: u32 = 1024;
/// Calls of each kind that a port takes at a time, unless it is told.
pub(crate) const MAX_CALLS: usize = 16_384;
/// HTTP/2 windows: what a caller may send before it is read.
const STREAM_WINDOW: u32 = 1 << 20;
/// So many streams may wait with all that they may send before the others of their connection wait, too.
const CONNECTION_WINDOW: u32 = 64 * STREAM_WINDOW;
const KEEPALIVE: Duration = Duration::from_secs(20);
/// After this age a connection takes no new calls, so that callers spread over routers again; it ends with
/// the last stream on it.
const CONNECTION_AGE: Duration = Duration::from_secs(600);

/// A bound port that does not accept yet.
pub(crate) struct Port {
    what: &'static str,
    address: SocketAddr,
    socket: TcpSocket,
    wire: Wire,
    door: Door,
    calls: usize,
    buffers: Option<Arc<Buffers>>,
}

impl Port {
    /// Binds an address.
    pub(crate) fn bind(what: &'static str, address: SocketAddr) -> Result<Self> {
        let bind = || {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            let address = socket.local_addr()?;
            let (wire, door) = (Wire::default(), Door::Clients);
            Ok(Self { what, address, socket, wire, door, calls: MAX_CALLS, buffers: None })
        };
        bind().map_err(|source| Error::Listen { what, address, source })
    }

    /// How it speaks; in clear text if nothing is said.
    pub(crate) fn speaks(self, wire: &Wire, door: Door) -> Self {
        Self { wire: wire.clone(), door, ..self }
    }

    /// How many calls of each kind it takes at a time.
    pub(crate) fn takes(self, calls: usize) -> Self {
        Self { calls, ..self }
    }

    /// What its calls for data are counted in.
    pub(crate) fn holds(self, buffers: &Arc<Buffers>) -> Self {
        Self { buffers: Some(Arc::clone(buffers)), ..self }
    }

    /// Where it is bound.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Begins to accept.
    pub(crate) fn listen(self) -> Result<TcpListener> {
        let Self { what, address, socket, .. } = self;
        socket.listen(BACKLOG).map_err(|source| Error::Listen { what, address, source })
    }
}

/// A port that is served.
pub(crate) struct Served {
    what: &'static str,
    /// Dropped, it stops the port.
    stop: DropGuard,
    task: JoinHandle<()>,
}

impl Served {
    /// Serves gRPC.
    pub(crate) fn grpc(port: Port, routes: Routes, counts: Arc<MethodCounts>) -> Result<Self> {
        Self::grpc_until(CONNECTION_AGE, port, routes, counts)
    }

    /// The same with connections that take new calls for so long.
    fn grpc_until(
        age: Duration,
        port: Port,
        routes: Routes,
        counts: Arc<MethodCounts>,
    ) -> Result<Self> {
        let (what, places) = (port.what, CallPlaces::new(port.calls));
        let (wire, door, buffers) = (port.wire.clone(), port.door, port.buffers.clone());
        let judge = wire.judge();
        let never_cut = CancellationToken::new();
        let incoming = transport::connections(port.listen()?, wire, door, never_cut, None);
        let settings = PortSettings {
            stream_window_bytes: STREAM_WINDOW,
            connection_window_bytes: CONNECTION_WINDOW,
            max_concurrent_streams: MAX_STREAMS,
            keepalive: KEEPALIVE,
            connection_age: Some(age),
        };
        let mut routes = routes.prepare();
        let service = ServiceBuilder::new()
            .layer(counts.log.clone())
            .layer(CountLayer { counts, places, buffers })
            .layer(Guard)
            .layer(judge)
            .layer(TraceLayer::new("vmemkv-router"))
            .service_fn(move |request| {
                answer_in_time(&mut routes, request).map_ok(encoded::unwrap)
            });
        Ok(Self::spawn(what, |stopping| transport::serve(incoming, service, settings, stopping)))
    }

    /// Serves HTTP.
    pub(crate) fn http(port: Port, router: axum::Router) -> Result<Self> {
        let what = port.what;
        let wire = port.wire.clone();
        let listener = port.listen()?;
        Ok(Self::spawn(what, |stopping| serve_http(listener, wire, router, stopping)))
    }

    fn spawn<F>(what: &'static str, serve: impl FnOnce(CancellationToken) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let stopping = CancellationToken::new();
        Self { what, stop: stopping.clone().drop_guard(), task: tokio::spawn(serve(stopping)) }
    }

    /// Accepts nothing more, and waits until what is open has ended, at most for the grace period.
    pub(crate) async fn shutdown(mut self, grace: Duration) {
        drop(self.stop);
        if tokio::time::timeout(grace, &mut self.task).await.is_err() {
            tracing::warn!(what = self.what, "calls are still open after the grace period");
            self.task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::service::RoutesBuilder;
    use tonic::transport::Endpoint;
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_client::HealthClient;

    use super::*;

    /// Field fault 21: callers keep their connections, and a router that was added gets none.
    #[tokio::test]
    async fn ff21_callers_connect_anew_from_time_to_time() {
        let port = Port::bind("gRPC", "127.0.0.1:0".parse().unwrap()).unwrap();
        let address = port.address();
        let mut routes = RoutesBuilder::default();
        let (_health, service) = tonic_health::server::health_reporter();
        routes.add_service(service);
        let age = Duration::from_millis(50);
        let served = Served::grpc_until(age, port, routes.routes(), Arc::default()).unwrap();

        // What balances connections, as many services do, sees how many there are.
        let balancer = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let channel = Endpoint::from_shared(format!("http://{}", balancer.local_addr().unwrap()));
        let mut caller = HealthClient::new(channel.unwrap().connect_lazy());
        let calls = async {
            loop {
                // One that meets the end of a connection may fail.
                let _ = caller.check(HealthCheckRequest::default()).await;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let connections = async {
            for _ in 0..3 {
                let (mut near, _) = balancer.accept().await.unwrap();
                let mut far = tokio::net::TcpStream::connect(address).await.unwrap();
                tokio::spawn(
                    async move { tokio::io::copy_bidirectional(&mut near, &mut far).await },
                );
            }
        };
        tokio::select! {
            () = connections => {}
            () = calls => unreachable!("callers call for ever"),
            () = tokio::time::sleep(Duration::from_secs(60)) => panic!("a connection stays"),
        }
        served.shutdown(Duration::ZERO).await;
    }

    #[tokio::test]
    async fn a_method_that_does_not_answer_ends_with_the_deadline() {
        let port = Port::bind("gRPC", "127.0.0.1:0".parse().unwrap()).unwrap();
        // A link, since tonic's channel would end the call by itself.
        let settings = vmemkv_secure::LinkSettings {
            origin: format!("http://{}", port.address()).parse().unwrap(),
            user_agent: 0.into(),
            stream_window_bytes: STREAM_WINDOW,
            connection_window_bytes: CONNECTION_WINDOW,
            keepalive: KEEPALIVE,
            keepalive_timeout: KEEPALIVE,
        };
        let silent = axum::Router::new().fallback(std::future::pending::<()>);
        let _served = Served::grpc(port, silent.into(), Arc::default()).unwrap();
        let mut caller = HealthClient::new(Wire::default().link(settings).await.unwrap());
        let mut request = tonic::Request::new(HealthCheckRequest::default());
        request.set_timeout(Duration::from_millis(1));
        let answer = tokio::time::timeout(Duration::from_secs(60), caller.check(request)).await;
        assert_eq!(answer.unwrap().unwrap_err().code(), tonic::Code::DeadlineExceeded);
    }

    #[tokio::test]
    async fn a_taken_port_is_named() {
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = taken.local_addr().unwrap();
        let error = Port::bind("gRPC", address).err().unwrap().to_string();
        let port = format!("port {} is taken", address.port());
        assert!(error.contains(&port) && error.contains("gRPC"), "{error}");
    }

    #[tokio::test]
    async fn a_bound_port_refuses_connections_until_it_listens() {
        let port = Port::bind("gRPC", "127.0.0.1:0".parse().unwrap()).unwrap();
        let address = port.address();
        assert_ne!(address.port(), 0);
        assert!(tokio::net::TcpStream::connect(address).await.is_err());
        let _listener = port.listen().unwrap();
        assert!(tokio::net::TcpStream::connect(address).await.is_ok());
    }
}
