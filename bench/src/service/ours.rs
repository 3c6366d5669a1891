//! A server of ours with its router, each a process of its own on this machine.
//!
//! Invariants: both have the settings that everybody gets; whoever holds this has a server that serves all keys.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use vmemkv_proto::v1::node_admin_client::NodeAdminClient;
use vmemkv_proto::v1::router_client::RouterClient;
use vmemkv_proto::v1::{CheckpointRequest, LocateRequest};

use super::target::{LOOK_EVERY, PATIENCE, connect};
use super::vmemkv;
use crate::cluster::processes::{RouterProcess, start_servers};
use crate::runner::{Measured, page_cache};
use crate::smaps;

/// A running server and its router.
pub(super) struct Ours {
    dir: PathBuf,
    _router: RouterProcess,
    router_address: String,
    /// None only while it is started again.
    server: Option<Measured>,
    address: String,
}

impl Ours {
    /// Starts both with new data in `dir`, and waits until they serve.
    pub(super) async fn start(dir: &Path) -> Result<Self> {
        let settings = vmemkv_router::Config::default();
        let mut router = RouterProcess::start_group(dir, 1, &settings)?.remove(0);
        let router_address = router.address()?;
        let (server, address) = start_server(dir, &router_address).await?;
        let server = Some(server);
        Ok(Self { dir: dir.to_owned(), _router: router, router_address, server, address })
    }

    /// Where the server answers.
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Where the router answers.
    pub(super) fn router_address(&self) -> &str {
        &self.router_address
    }

    /// Memory of the server that no file backs.
    pub(super) fn anonymous_bytes(&self) -> Result<u64> {
        let server = self.server.as_ref().context("the server is not running")?;
        smaps::anonymous_bytes(&server.id().to_string())
    }

    /// Starts the server again with nothing of its data in memory.
    pub(super) async fn restart_cold(&mut self) -> Result<()> {
        // Then it has next to nothing of the log to replay, which would bring values back.
        let mut admin = NodeAdminClient::new(connect(&self.address).await?);
        admin.checkpoint(CheckpointRequest {}).await.context("make a checkpoint")?;
        if let Some(server) = self.server.take() {
            server.kill()?;
        }
        page_cache::drop_below(&self.dir)?;
        let (server, address) = start_server(&self.dir, &self.router_address).await?;
        (self.server, self.address) = (Some(server), address);
        Ok(())
    }
}

async fn start_server(dir: &Path, router: &String) -> Result<(Measured, String)> {
    let (server, _) = start_servers(dir, 1, std::slice::from_ref(router))?.remove(0);
    let mut client = RouterClient::new(connect(router).await?);
    let until = Instant::now() + PATIENCE;
    // A first server is given all keys, soon.
    let mut find = async || {
        let found = client.locate(LocateRequest::default()).await?.into_inner();
        let address = found.shard.context("a place without a shard")?.address;
        vmemkv::is_ready(connect(&address).await?).await?;
        Ok::<_, anyhow::Error>(address)
    };
    loop {
        match find().await {
            Ok(address) => return Ok((server, address)),
            Err(error) => ensure!(Instant::now() < until, "no server has the keys: {error:#}"),
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
