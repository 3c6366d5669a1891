//! The router process as its owner sees it: prepare, serve, stop.
//!
//! Invariants: [`Router::prepare`] binds all three ports before it touches the data directory, so a
//! taken port changes nothing; the gRPC port refuses connections until [`Prepared::serve`];
//! [`Router::shutdown`] ends within the grace period and a few seconds.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::service::RoutesBuilder;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};
use vmemkv_proto::FILE_DESCRIPTOR_SET;
use vmemkv_proto::internal::v1::control_server::{self, ControlServer};
use vmemkv_proto::internal::v1::page_server::PageServer;
use vmemkv_proto::internal::v1::raft_server::RaftServer;
use vmemkv_proto::v1::admin_server::{self, AdminServer};
use vmemkv_proto::v1::kv_server::{self, KvServer};
use vmemkv_proto::v1::router_server::{self, RouterServer};
use vmemkv_secure::{Buffers, Door, JudgedKv, Wire};
use vmemkv_trace::SetLogFilter;

use crate::clock::SystemClock;
use crate::config::Config;
use crate::error::{Error, Result};
use crate::http::{self, HttpState};
use crate::keeper::{Beginning, Keeper};
use crate::map_view::MapView;
use crate::monitor::Monitor;
use crate::operations::{Automatic, Driver, LoadLimit};
use crate::page::Page;
use crate::raft::{Founders, RaftNode, RaftSettings};
use crate::service::admin::{self, AdminService};
use crate::service::control::ControlService;
use crate::service::forward::{Forward, Leader};
use crate::service::method_counts::MethodCounts;
use crate::service::page::PageService;
use crate::service::proxy::Proxy;
use crate::service::raft::RaftService;
use crate::service::router::RouterService;
use crate::service::status::StatusView;
use crate::transport::{MESSAGE_BYTES, Port, Served};

/// Longest message of services that ask for no token: their questions are short.
const SMALL_MESSAGE_BYTES: usize = 4 << 10;
/// Longest question about the shard map: it has two keys at most, any token may ask it, and no buffers count it.
const KEYS_MESSAGE_BYTES: usize = 16 << 10;
/// How long a start waits for the group.
const START_PATIENCE: Duration = Duration::from_secs(30);
/// How often a router that has no cluster yet looks for one.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How long the ports that are not for clients get to end.
const SIDE_GRACE: Duration = Duration::from_secs(1);

/// The services of the gRPC port, besides health and reflection.
const SERVICES: [&str; 4] = [
    kv_server::SERVICE_NAME,
    router_server::SERVICE_NAME,
    admin_server::SERVICE_NAME,
    control_server::SERVICE_NAME,
];

/// Where a router listens; port 0 of the configuration has become a real one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// gRPC: Kv, Router, Admin, Control, health, reflection.
    pub grpc: SocketAddr,
    /// HTTP: health, metrics, a status page.
    pub http: SocketAddr,
    /// Raft among routers; Control is served here too.
    pub raft: SocketAddr,
}

/// A router whose group runs and whose HTTP and Raft ports serve, while its gRPC port refuses
/// connections. A server in the same process registers at the Raft address.
pub struct Prepared {
    port: Port,
    router: Router,
}

impl Prepared {
    /// Where the router listens, or will.
    pub fn addresses(&self) -> Addresses {
        self.router.addresses
    }

    /// The cluster.
    pub fn cluster_id(&self) -> u64 {
        self.router.cluster_id()
    }

    /// Opens the gRPC port.
    pub async fn serve(self) -> Result<Router> {
        let Self { port, mut router } = self;
        let counts = Arc::clone(&router.counts);
        let served = match router.grpc_routes().await {
            Ok(routes) => Served::grpc(port, routes.routes(), counts),
            Err(error) => Err(error),
        };
        match served {
            Ok(served) => router.grpc = Some(served),
            Err(error) => {
                router.shutdown().await?;
                return Err(error);
            }
        }
        router.serving.send_replace(true);
        tracing::info!(address = %router.addresses.grpc, "the router serves");
        Ok(router)
    }

    /// Stops without having opened the gRPC port.
    pub async fn shutdown(self) -> Result<()> {
        self.router.shutdown().await
    }
}

/// What a caller of [`Router::prepare_with`] may add to the configuration.
#[derive(Clone, Default)]
pub struct StartOptions {
    /// Serves `Admin.SetRouterLogLevel`; none: UNIMPLEMENTED.
    pub set_log_filter: Option<SetLogFilter>,
    /// What the process may take, for the default of `buffer_bytes`; none: not known.
    pub memory_limit_bytes: Option<u64>,
}

/// A running router.
pub struct Router {
    addresses: Addresses,
    grace: Duration,
    reflects: bool,
    tells_health: bool,
    raft: RaftNode,
    control: ControlService,
    leader: Leader,
    operations: Driver,
    tasks: JoinSet<()>,
    view: StatusView,
    page: Page,
    counts: Arc<MethodCounts>,
    buffers: Arc<Buffers>,
    proxy: Arc<Proxy>,
    set_log_filter: Option<SetLogFilter>,
    health: HealthReporter,
    serving: watch::Sender<bool>,
    stopping: watch::Sender<bool>,
    grpc: Option<Served>,
    sides: Vec<Served>,
}

impl Router {
    /// Starts everything but the gRPC port.
    pub async fn prepare(config: Config) -> Result<Prepared> {
        Self::prepare_with(config, StartOptions::default()).await
    }

    /// The same with more than a configuration can say.
    pub async fn prepare_with(config: Config, options: StartOptions) -> Result<Prepared> {
        config.check()?;
        let wire = Wire::of_process(&config.tls)
            .map_err(|error| Error::config("tls", error.to_string()))?
            .with_auth(&config.auth)
            .map_err(|error| Error::config("auth", error.to_string()))?;
        let buffers = Arc::new(config.buffers(options.memory_limit_bytes));
        let port = Port::bind("gRPC", config.listen)?
            .speaks(&wire, Door::Clients)
            .takes(config.max_concurrent_calls)
            .holds(&buffers);
        let http_port = Port::bind("HTTP", config.http_listen)?.speaks(&wire, Door::Http);
        let raft_port = Port::bind("Raft", config.raft_listen)?.speaks(&wire, Door::Peers);
        let addresses = Addresses {
            grpc: port.address(),
            http: http_port.address(),
            raft: raft_port.address(),
        };
        warn_of_exposure(&config);
        let own = config.own_address(&addresses);
        let settings = RaftSettings {
            heartbeat_ms: config.raft_heartbeat_ms,
            election_ms: config.raft_election_ms,
            snapshot_timeout_ms: config.raft_snapshot_timeout_ms,
            wire: wire.clone(),
        };
        let raft = RaftNode::open(&config.data, own.clone(), &settings).await?;
        let heartbeat = Duration::from_millis(config.heartbeat_ms);
        let clock = Arc::new(SystemClock::new());
        let monitor = Arc::new(Monitor::new(Arc::<SystemClock>::clone(&clock), heartbeat));
        let automatic = Automatic {
            split_by_size: config.split_by_size,
            split_by_load: LoadLimit {
                requests_per_second: config.split_by_load,
                lasts: Duration::from_millis(config.split_by_load_ms),
            },
            balance: config.balance,
            merge: config.smallness(),
        };
        let page_clock = Arc::<SystemClock>::clone(&clock);
        let operations = Driver::new(raft.clone(), Arc::clone(&monitor), clock, automatic);
        let view = StatusView::new(raft.clone(), Arc::clone(&monitor), operations.clone());
        let leader = Leader::new(raft.clone());
        let map = MapView::new(raft.state().clone(), raft.clone());
        let mut router = Self {
            addresses,
            grace: config.grace(),
            reflects: config.reflection,
            tells_health: config.health,
            control: ControlService::new(raft.clone(), Arc::clone(&monitor), config.heartbeat_ms),
            page: Page::new(view.clone(), leader.clone(), page_clock),
            view,
            leader,
            operations,
            tasks: JoinSet::new(),
            counts: Arc::new(MethodCounts::new(config.slow_request_ms)),
            buffers,
            proxy: Arc::new(Proxy::new(map, wire)),
            set_log_filter: options.set_log_filter,
            health: HealthReporter::new(),
            serving: watch::Sender::new(false),
            stopping: watch::Sender::new(false),
            grpc: None,
            sides: Vec::new(),
            raft,
        };
        let started = router.enter(&config, monitor, http_port, raft_port);
        match started.await {
            Ok(()) => Ok(Prepared { port, router }),
            Err(error) => {
                router.shutdown().await?;
                Err(error)
            }
        }
    }

    /// Serves the HTTP and Raft ports, and finds or makes the group. A router that is to be added to
    /// a group waits for that here.
    async fn enter(
        &mut self,
        config: &Config,
        monitor: Arc<Monitor>,
        http_port: Port,
        raft_port: Port,
    ) -> Result<()> {
        let beginning = match config.read_beginning() {
            Err(error) if self.raft.state().read(|state| state.cluster.cluster_id) != 0 => {
                tracing::warn!(%error, "the cluster exists already: take this setting out");
                Beginning::default()
            }
            read => read?,
        };
        self.serve_sides(http_port, raft_port)?;
        let founders = beginning.founders();
        let settled = watch::Sender::new(false);
        let mut settles = settled.subscribe();
        let raft = self.raft.clone();
        let keeper =
            Keeper { raft: raft.clone(), monitor, lease_ms: config.lease_ms, beginning, settled };
        self.tasks.spawn(keeper.run());
        self.tasks.spawn(self.operations.clone().run());
        self.tasks.spawn(self.page.clone().run());
        let enter = async {
            let own = raft.own_address();
            raft.enter(&own, &config.routers, founders, START_PATIENCE).await?;
            if raft.is_alone() {
                let settled = settles.wait_for(|settled| *settled);
                return match tokio::time::timeout(START_PATIENCE, settled).await {
                    Ok(Ok(_)) => Ok(()),
                    _ => Err(Error::Raft("the cluster could not be made; see the log".to_owned())),
                };
            }
            // The leader makes it; this router learns of it as of everything.
            let mut versions = raft.state().subscribe();
            while raft.state().read(|state| state.cluster.cluster_id) == 0 {
                drop(tokio::time::timeout(LOOK_EVERY, versions.changed()).await);
            }
            Ok(())
        };
        tokio::select! {
            entered = enter => entered?,
            reason = raft.failed() => return Err(Error::Raft(reason)),
        }
        if founders == Founders::First && raft.is_alone() {
            let (raft, configured) = (raft.clone(), config.routers.clone());
            self.tasks.spawn(async move { raft.add_waiting(configured).await });
        }
        Ok(())
    }

    /// Starts a router.
    pub async fn start(config: Config) -> Result<Self> {
        Self::prepare(config).await?.serve().await
    }

    /// Where the router listens.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// The cluster.
    pub fn cluster_id(&self) -> u64 {
        self.raft.state().read(|state| state.cluster.cluster_id)
    }

    /// Waits until the router has failed and cannot go on, and says why. Never returns otherwise.
    pub async fn failed(&self) -> Error {
        Error::Raft(self.raft.failed().await)
    }

    /// Stops: refuses new work, lets calls that run end within the grace period, closes the store.
    pub async fn shutdown(mut self) -> Result<()> {
        self.serving.send_replace(false);
        for service in SERVICES.into_iter().chain([""]) {
            self.health.set_service_status(service, ServingStatus::NotServing).await;
        }
        self.stopping.send_replace(true);
        self.proxy.shutdown();
        // Whatever they were waiting for, the next run asks again.
        self.tasks.shutdown().await;
        if let Some(grpc) = self.grpc.take() {
            grpc.shutdown(self.grace).await;
        }
        for side in self.sides.drain(..) {
            side.shutdown(SIDE_GRACE).await;
        }
        self.raft.shutdown().await;
        tracing::info!("the router has stopped");
        Ok(())
    }

    /// The HTTP and the Raft port.
    fn serve_sides(&mut self, http_port: Port, raft_port: Port) -> Result<()> {
        let state = HttpState {
            raft: self.raft.clone(),
            view: self.view.clone(),
            page: self.page.clone(),
            counts: Arc::clone(&self.counts),
            buffers: Arc::clone(&self.buffers),
            serving: self.serving.subscribe(),
        };
        self.sides.push(Served::http(http_port, http::router(state))?);
        let mut routes = RoutesBuilder::default();
        let raft = RaftServer::new(RaftService::new(self.raft.clone()))
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        // Other routers pass calls on to here.
        routes
            .add_service(raft)
            .add_service(PageServer::new(PageService::new(self.page.clone())))
            .add_service(self.control_server())
            .add_service(self.admin_server());
        self.sides.push(Served::grpc(raft_port, routes.routes(), Arc::clone(&self.counts))?);
        Ok(())
    }

    fn control_server(&self) -> Forward<ControlServer<ControlService>> {
        self.leader.answers_confirmed(
            ControlServer::new(self.control.clone())
                .max_decoding_message_size(MESSAGE_BYTES)
                .max_encoding_message_size(MESSAGE_BYTES),
        )
    }

    fn admin_server(&self) -> Forward<AdminServer<AdminService>> {
        let counts = Arc::clone(&self.counts);
        let operations = self.operations.clone();
        let (view, leader, raft) = (self.view.clone(), self.leader.clone(), self.raft.clone());
        let set_log_filter = self.set_log_filter.clone();
        let admin = AdminService::new(view, operations, counts, leader, raft, set_log_filter);
        let server = AdminServer::new(admin)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        self.leader.answers(server, admin::LOCAL_METHODS)
    }

    /// The services of the gRPC port.
    async fn grpc_routes(&self) -> Result<RoutesBuilder> {
        let state = self.raft.state().clone();
        let map = MapView::new(state.clone(), self.raft.clone());
        let router = RouterService::new(state, map, self.stopping.subscribe());
        let kv = KvServer::new(JudgedKv::from(Arc::clone(&self.proxy)));
        let mut routes = RoutesBuilder::default();
        routes
            .add_service(
                kv.max_decoding_message_size(MESSAGE_BYTES)
                    .max_encoding_message_size(MESSAGE_BYTES),
            )
            .add_service(
                RouterServer::new(router)
                    .max_decoding_message_size(KEYS_MESSAGE_BYTES)
                    .max_encoding_message_size(MESSAGE_BYTES),
            )
            .add_service(self.admin_server())
            .add_service(self.control_server());
        for service in SERVICES.into_iter().chain([""]) {
            self.health.set_service_status(service, ServingStatus::Serving).await;
        }
        if self.tells_health {
            let health = HealthService::from_health_reporter(self.health.clone());
            routes.add_service(
                HealthServer::new(health).max_decoding_message_size(SMALL_MESSAGE_BYTES),
            );
        }
        if self.reflects {
            let failed =
                |error: tonic_reflection::server::Error| Error::Reflection(error.to_string());
            let v1 = reflection(self.tells_health).build_v1().map_err(failed)?;
            let v1alpha = reflection(self.tells_health).build_v1alpha().map_err(failed)?;
            routes
                .add_service(v1.max_decoding_message_size(SMALL_MESSAGE_BYTES))
                .add_service(v1alpha.max_decoding_message_size(SMALL_MESSAGE_BYTES));
        }
        Ok(routes)
    }
}

/// Says what an operator may have overlooked.
fn warn_of_exposure(config: &Config) {
    for address in [config.listen, config.http_listen, config.raft_listen] {
        if !address.ip().is_loopback() && !config.tls.is_set() {
            tracing::warn!(%address, "traffic beyond this machine is neither encrypted nor checked");
        }
    }
    if config.listen.ip().is_unspecified() && config.advertise.is_none() {
        tracing::warn!("`advertise` is not set: others are told an address that they cannot reach");
    }
}

/// Describes what the gRPC port serves, and nothing else that is in the descriptors.
fn reflection(tells_health: bool) -> tonic_reflection::server::Builder<'static> {
    let builder = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
    let services = SERVICES.into_iter().chain(tells_health.then_some("grpc.health.v1.Health"));
    services.fold(builder, tonic_reflection::server::Builder::with_service_name)
}
