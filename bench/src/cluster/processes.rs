//! The processes of a cluster: routers and servers, each this program started again.
//!
//! Invariants: they listen on the loopback interface only, on ports that the system has chosen; they
//! end with the run that has started them, without grace, for nothing that they store is kept.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tokio::net::TcpSocket;
use tokio::runtime::Runtime;
use vmemkv_router::Router;
use vmemkv_server::{Pinning, Registration, Server, StartOptions};

use crate::runner::{self, Measured};
use crate::task::Task;

/// Any port of this machine, for nobody else.
const ANY: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// What the processes say on standard error: the Raft library repeats what ours says once.
const LOG_FILTER: &str = "warn,openraft=off";

/// A router that has been started, and may not serve yet.
pub(crate) struct RouterProcess {
    process: Measured,
    /// Where it speaks Raft.
    pub(crate) raft: String,
    _port: TcpSocket,
}

/// A port that a router is to have, and that others must know before it starts. Nobody is given it by
/// chance meanwhile: it is bound and does not listen, and who asks for just this port gets it.
pub(crate) struct HeldPort {
    socket: TcpSocket,
    address: SocketAddr,
}

impl HeldPort {
    pub(crate) fn new() -> Result<Self> {
        let hold = || {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind(ANY)?;
            let address = socket.local_addr()?;
            Ok::<_, std::io::Error>(Self { socket, address })
        };
        hold().context("find a free port")
    }

    /// The port, on the loopback interface.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

impl RouterProcess {
    /// Starts new routers that make a group. `settings` are those that are not about places.
    pub(crate) fn start_group(
        dir: &Path,
        count: usize,
        settings: &vmemkv_router::Config,
    ) -> Result<Vec<Self>> {
        let ports: Vec<HeldPort> = (0..count).map(|_| HeldPort::new()).collect::<Result<_>>()?;
        let group: Vec<String> = ports.iter().map(|port| port.address.to_string()).collect();
        let routers = ports.into_iter().enumerate().map(|(number, port)| {
            Self::start(dir.join(format!("router-{number}")), port, group.clone(), settings)
        });
        routers.collect()
    }

    /// Starts a new router that waits to be added to the group of another one.
    pub(crate) fn start_beside(&self, data: PathBuf) -> Result<Self> {
        let port = HeldPort::new()?;
        let group = vec![self.raft.clone(), port.address.to_string()];
        Self::start(data, port, group, &vmemkv_router::Config::default())
    }

    fn start(
        data: PathBuf,
        port: HeldPort,
        routers: Vec<String>,
        settings: &vmemkv_router::Config,
    ) -> Result<Self> {
        fs::create_dir_all(&data).with_context(|| format!("make {}", data.display()))?;
        let config = vmemkv_router::Config {
            listen: ANY,
            http_listen: ANY,
            raft_listen: port.address,
            routers,
            data,
            ..settings.clone()
        };
        let process = Measured::start(&Task::ClusterRouter(Box::new(config)), None)?;
        Ok(Self { process, raft: port.address.to_string(), _port: port.socket })
    }

    /// Waits until it is of a group and serves; where.
    pub(crate) fn address(&mut self) -> Result<String> {
        self.process.answer().context("start a router")
    }
}

/// Starts servers, and waits until the routers know them; the processes with their node ids.
pub(crate) fn start_servers(
    dir: &Path,
    count: usize,
    routers: &[String],
) -> Result<Vec<(Measured, u64)>> {
    let start = |number| {
        let data = dir.join(format!("server-{number}"));
        fs::create_dir_all(&data).with_context(|| format!("make {}", data.display()))?;
        let config = vmemkv_server::Config {
            listen: ANY,
            http_listen: ANY,
            routers: routers.to_vec(),
            data,
            ..vmemkv_server::Config::default()
        };
        Measured::start(&Task::ClusterServer(Box::new(config)), None)
    };
    let started: Vec<Measured> = (0..count).map(start).collect::<Result<_>>()?;
    let known = started.into_iter().map(|mut process| {
        let node_id = process.answer().context("start a server")?;
        Ok((process, node_id))
    });
    known.collect()
}

/// Task: a router, until it is killed. Answers where it serves, once it does.
pub(crate) fn run_router(config: &vmemkv_router::Config) -> Result<()> {
    log_problems();
    Runtime::new()?.block_on(async {
        let router = Router::start(config.clone()).await?;
        runner::reply(&router.addresses().grpc.to_string())?;
        Err(router.failed().await.into())
    })
}

/// Task: a server, until it is killed. Answers its node id, once a router has registered it.
pub(crate) fn run_server(config: &vmemkv_server::Config) -> Result<()> {
    log_problems();
    let pinning = Pinning::default();
    pinning.runtime()?.block_on(async {
        let options = StartOptions { pinning: Some(pinning), ..StartOptions::default() };
        let server = Server::start_with(config.clone(), options).await?;
        let mut registration = server.registration();
        let is_known = |now: &Registration| matches!(now, Registration::Registered { .. });
        drop(registration.wait_for(is_known).await?);
        runner::reply(&server.node_id())?;
        Ok(server.run_until(std::future::pending()).await?)
    })
}

fn log_problems() {
    let log = tracing_subscriber::fmt().with_env_filter(LOG_FILTER).with_ansi(false);
    let log = log.with_writer(std::io::stderr);
    // Who has a log already keeps it.
    drop(log.try_init());
}
