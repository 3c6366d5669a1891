//! A cluster that speaks TLS on every port: three routers, two servers, and clients of all kinds.
//!
//! Invariants under test: everything that works in clear text works by TLS; whoever shows no certificate gets
//! nothing; certificates are renewed while the cluster runs.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tonic::Code;
use vmemkv_client::{Client, TlsFiles};
use vmemkv_proto::internal::v1::MapChangedRequest;
use vmemkv_proto::internal::v1::node_client::NodeClient;
use vmemkv_proto::v1;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_secure::Wire;
use vmemkv_tests::{Process, RouterPlace, turn, vmemkv};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(60);

/// Certificates in a directory of their own.
struct Certs(PathBuf);

impl Certs {
    /// Makes the one of `name`, or makes it anew.
    fn make(&self, name: &str) -> Result<()> {
        let dir = self.0.to_string_lossy();
        let arguments = ["cert", name, "127.0.0.1", "localhost", "--dir", &dir];
        let renew = self.0.join(format!("{name}.crt")).exists().then_some("--renew");
        let made = vmemkv(VMEMKV).args(arguments).args(renew).output()?;
        ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        Ok(())
    }

    fn file(&self, name: &str) -> String {
        self.0.join(name).to_string_lossy().into_owned()
    }

    /// The settings of a process.
    fn environment(&self, section: &str, name: &str) -> Vec<(String, String)> {
        let files = [
            ("CERT", format!("{name}.crt")),
            ("KEY", format!("{name}.key")),
            ("CA", "ca.crt".into()),
        ];
        let variable = |(what, file): (&str, String)| {
            (format!("VMEMKV_{section}__TLS__{what}"), self.file(&file))
        };
        files.into_iter().map(variable).collect()
    }

    fn client(&self) -> TlsFiles {
        TlsFiles::signed_by(self.file("ca.crt"))
            .with_identity(self.file("client.crt"), self.file("client.key"))
    }

    /// Runs a command against a router; what it prints.
    fn command(&self, address: &str, arguments: &[&str]) -> Result<Value> {
        let (ca, cert, key) =
            (self.file("ca.crt"), self.file("client.crt"), self.file("client.key"));
        let flags = ["--addr", address, "--json", "--ca", &ca, "--cert", &cert, "--key", &key];
        let output = vmemkv(VMEMKV).args(flags).args(arguments).output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "vmemkv {arguments:?}: {errors}");
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}

fn pairs(environment: &[(String, String)]) -> Vec<(&str, &str)> {
    environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

fn start_server(certs: &Certs, folder: &Path, name: &str, routers: &str) -> Result<Process> {
    let environment = certs.environment("SERVER", name);
    Process::server(VMEMKV, &folder.join(name), routers, &pairs(&environment))
}

/// Waits until something is answered, and right.
fn until<T>(what: &str, mut ask: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let began = Instant::now();
    loop {
        match ask() {
            Ok(Some(answer)) => return Ok(answer),
            Ok(None) => ensure!(began.elapsed() < PATIENCE, "never: {what}"),
            Err(error) => ensure!(began.elapsed() < PATIENCE, "never: {what}: {error}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_speaks_tls_on_every_port() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let certs = Certs(folder.path().join("certs"));
    let names = ["router-0", "router-1", "router-2", "server-0", "server-1", "client"];
    names.iter().try_for_each(|name| certs.make(name))?;

    let places: Vec<RouterPlace> = names[..3]
        .iter()
        .map(|name| RouterPlace::new(folder.path(), name))
        .collect::<Result<_>>()?;
    let raft: Vec<String> = places.iter().map(|place| place.raft.clone()).collect();
    let routers: Vec<Process> = places
        .iter()
        .zip(names)
        .map(|(place, name)| {
            place.start_with(VMEMKV, &raft, &pairs(&certs.environment("ROUTER", name)))
        })
        .collect::<Result<_>>()?;
    for router in &routers {
        router.ready(PATIENCE)?;
    }
    let addresses: Vec<String> = places.iter().map(|place| place.grpc.clone()).collect();
    let servers: Vec<Process> = names[3..5]
        .iter()
        .map(|name| start_server(&certs, folder.path(), name, &addresses.join(",")))
        .collect::<Result<_>>()?;
    for server in &servers {
        server.ready(PATIENCE)?;
    }
    let address = &addresses[1];
    let nodes = until("two servers", || {
        let nodes = certs.command(address, &["node", "list"])?["nodes"].clone();
        Ok(nodes.as_array().filter(|nodes| nodes.len() == 2).cloned())
    })?;

    // Clients that route, and those that go through a router; a shard that moves from server to server.
    let builder = || Client::builder().addresses(&*addresses).tls(certs.client());
    let client = until_connected(builder).await?;
    until("a write", || certs.command(address, &["put", "a", "1"]).map(Some))?;
    client.put("b", "2").await?;
    let shards = certs.command(address, &["shard", "list"])?["shards"].clone();
    let (shard, owner) = (shards[0]["shard_id"].to_string(), &shards[0]["node_id"]);
    let other = nodes.iter().find(|node| node["node_id"] != *owner).context("no other server")?;
    let moved = certs.command(
        address,
        &["shard", "move", &shard, other["address"].as_str().context("no address")?],
    )?;
    ensure!(moved["phase"] == "done", "{moved}");
    ensure!(client.get("a").await?.as_deref() == Some(&b"1"[..]));
    ensure!(certs.command(address, &["get", "b"])?["value"] == "2");

    // Without a certificate, or without TLS, nobody gets anything.
    let ca = certs.file("ca.crt");
    for (flags, hint) in [(&["--ca", &ca][..], "--cert"), (&[], "--ca")] {
        let arguments = ["--addr", address, "get", "a"];
        let output = vmemkv(VMEMKV).args(arguments).args(flags).output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(1) && errors.contains(hint), "{flags:?}: {errors}");
        ensure!(output.stdout.is_empty(), "{flags:?}");
    }

    // All certificates are replaced while the cluster runs, which disturbs nobody. (That new ones are in force
    // soon is tested beside their code.)
    names.iter().try_for_each(|name| certs.make(name))?;
    tokio::time::sleep(Duration::from_millis(2500)).await;
    let renewed = until_connected(builder).await?;
    renewed.put("c", "3").await?;
    ensure!(client.get("c").await?.as_deref() == Some(&b"3"[..]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn where_clients_need_no_certificate_all_else_still_does() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let certs = Certs(folder.path().join("certs"));
    ["process", "client"].iter().try_for_each(|name| certs.make(name))?;
    let environment = |section: &str| {
        let mut all = certs.environment(section, "process");
        all.push((format!("VMEMKV_{section}__TLS__CLIENT_CERTS"), "false".into()));
        all
    };
    let place = RouterPlace::new(folder.path(), "router")?;
    let raft = std::slice::from_ref(&place.raft);
    let router = place.start_with(VMEMKV, raft, &pairs(&environment("ROUTER")))?;
    router.ready(PATIENCE)?;
    let data = folder.path().join("server");
    let server = Process::server(VMEMKV, &data, &place.grpc, &pairs(&environment("SERVER")))?;
    let ready = server.ready(PATIENCE)?;
    let address = |name: &str| ready[name].as_str().context(ready.to_string());

    let anonymous = Wire::of_client(&TlsFiles::signed_by(certs.file("ca.crt")))?;
    let known = Wire::of_client(&certs.client())?;
    for (address, without_certificate) in [
        (&*place.grpc, [Met::Service, Met::Refusal]),
        (address("server")?, [Met::Service, Met::Refusal]),
        (&*place.raft, [Met::Nobody; 2]),
    ] {
        ensure!(met(&known, address).await? == [Met::Service; 2], "{address}");
        ensure!(met(&anonymous, address).await? == without_certificate, "{address}");
        ensure!(met(&Wire::default(), address).await? == [Met::Nobody; 2], "{address}");
    }
    for address in [&*place.http, address("server_http")?] {
        let (mut stream, mut answer) = (TcpStream::connect(address)?, Vec::new());
        stream.write_all(b"GET /livez HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")?;
        // It may be cut off.
        let _ = stream.read_to_end(&mut answer);
        ensure!(!answer.starts_with(b"HTTP"), "{address} speaks clear text");
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq)]
enum Met {
    /// It has answered, if only that it has no such method.
    Service,
    Refusal,
    Nobody,
}

/// What a call for data meets at a port, and what one of a peer does.
async fn met(wire: &Wire, address: &str) -> Result<[Met; 2]> {
    let channel = wire.channel(address)?;
    let data = KvClient::new(channel.clone()).get_info(v1::GetInfoRequest {}).await;
    let peer = NodeClient::new(channel).map_changed(MapChangedRequest::default()).await;
    Ok([data.err(), peer.err()].map(|failure| match failure {
        Some(status) if std::error::Error::source(&status).is_some() => Met::Nobody,
        Some(status) if status.code() == Code::Unauthenticated => Met::Refusal,
        _ => Met::Service,
    }))
}

async fn until_connected(builder: impl Fn() -> vmemkv_client::ClientBuilder) -> Result<Client> {
    let began = Instant::now();
    loop {
        match builder().deadline(PATIENCE).connect().await {
            Ok(client) => return Ok(client),
            Err(error) => ensure!(began.elapsed() < PATIENCE, "{error}"),
        }
    }
}
