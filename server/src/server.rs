//! The handle of a running server.
//!
//! Invariants: both ports answer before the data directory is open; [`Server::shutdown`] ends
//! within the grace plus the time of a checkpoint, whatever clients do.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::server::HealthReporter;
use tower::ServiceBuilder;
use vmemkv_proto::FILE_DESCRIPTOR_SET;
use vmemkv_secure::transport::{self, PortSettings};
use vmemkv_secure::{Door, Guard, Wire, serve_http};
use vmemkv_trace::{SetLogFilter, TraceLayer};

use crate::clock::{BootClock, Clock};
use crate::config::{Config, LimitsConfig};
use crate::error::{Error, Result};
use crate::layers::CallLayer;
use crate::node::Node;
use crate::opening::{OnOpening, open_engine};
use crate::pinning::Pinning;
use crate::{health, http, registration, service, shutdown};

/// Longest message of services that ask for no token: their questions are short.
const SMALL_MESSAGE_BYTES: usize = 4 << 10;
/// How long cut connections may take to end.
const CUT_WAIT: Duration = Duration::from_secs(2);

/// What a caller of [`Server::start_with`] may add to the configuration.
#[derive(Clone, Default)]
pub struct StartOptions {
    /// Serves `NodeAdmin.SetLogLevel`; none: UNIMPLEMENTED.
    pub set_log_filter: Option<SetLogFilter>,
    /// Hears how far the opening of the data directory is.
    pub on_opening: Option<OnOpening>,
    /// What has made the runtime, for [`Config::pin_workers`]; none: its threads are left alone.
    pub pinning: Option<Pinning>,
}

/// Where a server is with its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Registration {
    /// Not registered yet, or again; it keeps trying. Why, if an attempt failed.
    Waiting {
        /// The last failure; empty: none yet.
        reason: String,
    },
    /// Registered; data is served while the lease lasts.
    Registered {
        /// The cluster.
        cluster_id: u64,
    },
    /// A router refused this server (another cluster, a copied directory, a removed node); it
    /// keeps trying, slowly.
    Refused {
        /// What the router said.
        reason: String,
    },
}

/// A running server. Dropping it stops it without grace and without a checkpoint.
pub struct Server {
    node: Arc<Node>,
    grpc_addr: SocketAddr,
    http_addr: SocketAddr,
    node_id: u64,
    reporter: HealthReporter,
    /// Cuts all connections.
    kill: CancellationToken,
    grpc: JoinHandle<()>,
    /// Registration, health, HTTP, pins.
    tasks: Vec<JoinHandle<()>>,
}

impl Server {
    /// Takes the ports, opens the data directory and starts to serve. Registration with a router
    /// goes on in the background: see [`Server::registration`]. Until the directory is open, the HTTP port says
    /// how far that is, and gRPC answers UNAVAILABLE. Dropped meanwhile, it gives the opening up.
    pub async fn start(config: Config) -> Result<Self> {
        Self::start_with(config, StartOptions::default()).await
    }

    /// The same with additions that a configuration file cannot hold.
    pub async fn start_with(config: Config, options: StartOptions) -> Result<Self> {
        Self::start_on(config, options, Arc::new(BootClock)).await
    }

    pub(crate) async fn start_on(
        config: Config,
        options: StartOptions,
        clock: Arc<dyn Clock>,
    ) -> Result<Self> {
        config.validate()?;
        let wire = Wire::of_process(&config.tls)
            .map_err(|error| Error::Config(format!("tls: {error}")))?
            .with_auth(&config.auth)
            .map_err(|error| Error::Config(format!("auth: {error}")))?;
        let (grpc_listener, grpc_addr) = listen("listen", config.listen).await?;
        let (http_listener, http_addr) = listen("http_listen", config.http_listen).await?;
        let address = config.advertise.clone().unwrap_or_else(|| grpc_addr.to_string());
        let http_address = advertised_http(&address, http_addr);
        let set_log_filter = options.set_log_filter;
        let mut node = Node::new(config, address, http_address, clock, set_log_filter);
        node.wire = wire.clone();
        let node = Arc::new(node);

        let kill = CancellationToken::new();
        let judge = wire.judge();
        let (reporter, health_service) = tonic_health::server::health_reporter();
        health::stop(&reporter).await;
        let incoming = transport::connections(
            grpc_listener,
            wire,
            Door::Clients,
            kill.clone(),
            connection_lifetime(&node.config.limits),
        );
        let methods = service::all(&node, for_tools(&node.config, health_service)?);
        let service = ServiceBuilder::new()
            .layer(node.call_log.clone())
            .layer(CallLayer::new(Arc::clone(&node)))
            .layer(Guard)
            .layer(judge)
            .layer(TraceLayer::new("vmemkv-server"))
            .service(methods);
        let (settings, stopping) = (port_settings(&node.config.limits), node.stopping.clone());
        let grpc = tokio::spawn(transport::serve(incoming, service, settings, stopping));
        // It answers while the server stops, and ends with its task.
        let (pages, never) = (http::routes(Arc::clone(&node)), CancellationToken::new());
        let http = tokio::spawn(serve_http(http_listener, node.wire.clone(), pages, never));
        let tasks = vec![http];
        // Opening a directory may take long: probes and callers get answers meanwhile. From here on, whatever
        // ends the start drops a server, and so everything of it.
        let mut server =
            Self { node, grpc_addr, http_addr, node_id: 0, reporter, kill, grpc, tasks };
        server.node_id = open_engine(&server.node, options.on_opening).await?;
        let node = &server.node;
        if let Some(pinning) = options.pinning.filter(|_| node.config.pin_workers) {
            server.tasks.push(tokio::spawn(pinning.follow(Arc::clone(node))));
        }
        server.tasks.extend([
            tokio::spawn(registration::run(Arc::clone(node))),
            tokio::spawn(registration::candidates::run(Arc::clone(node))),
            tokio::spawn(health::watch(Arc::clone(node), server.reporter.clone())),
        ]);
        tracing::info!(%grpc_addr, %http_addr, node_id = server.node_id, "serving");
        Ok(server)
    }

    /// Where gRPC is served.
    pub fn grpc_addr(&self) -> SocketAddr {
        self.grpc_addr
    }

    /// Where HTTP is served.
    pub fn http_addr(&self) -> SocketAddr {
        self.http_addr
    }

    /// The node's id, made on the directory's first start.
    pub fn node_id(&self) -> u64 {
        self.node_id
    }

    /// Where the server is with its cluster, and each change of it.
    pub fn registration(&self) -> watch::Receiver<Registration> {
        self.node.registration.subscribe()
    }

    /// Serves until `signal` is ready or the service fails, then shuts down.
    pub async fn run_until(mut self, signal: impl Future<Output = ()> + Send) -> Result<()> {
        let failed = tokio::select! {
            () = signal => None,
            ended = &mut self.grpc => Some(match ended {
                Ok(()) => "it ended by itself".to_owned(),
                Err(error) => error.to_string(),
            }),
        };
        let closed = self.shutdown().await;
        match failed {
            Some(failed) => Err(Error::Service(failed)),
            None => closed,
        }
    }

    /// Ends gracefully: health says NOT_SERVING, no connection is accepted, open streams end with
    /// UNAVAILABLE, requests under way finish within the grace, the engine makes a checkpoint and
    /// closes. Never hangs on clients.
    pub async fn shutdown(mut self) -> Result<()> {
        tracing::info!("shutting down");
        self.node.stopping.cancel();
        health::stop(&self.reporter).await;
        // What registers and reports ends before health could be said to be good again.
        for task in self.tasks.drain(..) {
            task.abort();
            let _ = task.await;
        }
        health::stop(&self.reporter).await;
        if !self.grpc.is_finished() {
            let grace = self.node.config.grace();
            if tokio::time::timeout(grace, &mut self.grpc).await.is_err() {
                tracing::warn!("the grace is over: connections are cut");
                self.kill.cancel();
                if tokio::time::timeout(CUT_WAIT, &mut self.grpc).await.is_err() {
                    tracing::warn!("connections do not end; they are left alone");
                }
            }
        }
        self.kill.cancel();
        shutdown::close_engine(&self.node).await?;
        tracing::info!("shut down");
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.node.stopping.cancel();
        self.kill.cancel();
        self.grpc.abort();
        for task in &self.tasks {
            task.abort();
        }
        self.node.pool.close();
        drop(self.node.take_engine());
    }
}

async fn listen(setting: &'static str, address: SocketAddr) -> Result<(TcpListener, SocketAddr)> {
    let failed = |source| Error::Listen { setting, address, source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound))
}

/// The HTTP port at the host under which gRPC is reached.
fn advertised_http(address: &str, http_addr: SocketAddr) -> String {
    match address.rsplit_once(':') {
        Some((host, _)) if http_addr.ip().is_unspecified() => {
            format!("{host}:{}", http_addr.port())
        }
        _ => http_addr.to_string(),
    }
}

/// After this time a connection is cut.
fn connection_lifetime(limits: &LimitsConfig) -> Option<Duration> {
    let ends = limits.connection_age_ms > 0 && limits.connection_age_grace_ms > 0;
    let lifetime = limits.connection_age_ms.saturating_add(limits.connection_age_grace_ms);
    ends.then(|| Duration::from_millis(lifetime))
}

fn port_settings(limits: &LimitsConfig) -> PortSettings {
    let age_ms = limits.connection_age_ms;
    PortSettings {
        stream_window_bytes: limits.stream_window_bytes,
        connection_window_bytes: limits.connection_window_bytes,
        max_concurrent_streams: limits.max_concurrent_streams,
        keepalive: Duration::from_millis(limits.keepalive_ms),
        connection_age: (age_ms > 0).then(|| Duration::from_millis(age_ms)),
    }
}

/// Health and reflection, as far as they are wanted.
fn for_tools(config: &Config, health: HealthServer<impl Health>) -> Result<Routes> {
    let mut routes = Routes::default();
    if config.health {
        routes = routes.add_service(health.max_decoding_message_size(SMALL_MESSAGE_BYTES));
    }
    if config.reflection {
        let v1 = reflection(config.health).build_v1().map_err(|error| no_reflection(&error))?;
        let v1alpha =
            reflection(config.health).build_v1alpha().map_err(|error| no_reflection(&error))?;
        routes = routes
            .add_service(v1.max_decoding_message_size(SMALL_MESSAGE_BYTES))
            .add_service(v1alpha.max_decoding_message_size(SMALL_MESSAGE_BYTES));
    }
    Ok(routes)
}

fn reflection(tells_health: bool) -> tonic_reflection::server::Builder<'static> {
    let builder = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .with_service_name("vmemkv.v1.Kv")
        .with_service_name("vmemkv.v1.NodeAdmin");
    if tells_health { builder.with_service_name("grpc.health.v1.Health") } else { builder }
}

fn no_reflection(error: &tonic_reflection::server::Error) -> Error {
    Error::Service(format!("reflection: {error}"))
}
