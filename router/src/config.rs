//! The settings of a router process.
//!
//! Invariants: every setting has a default with which one router runs alone on one machine; a name
//! that is not a setting is an error; [`Config::check`] accepts only what can be served.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use vmemkv_proto::limits::{MAX_KEY_BYTES, MAX_MESSAGE_BYTES};
use vmemkv_secure::{AuthSettings, Buffers, TlsSettings};

use crate::error::{Error, Result};
use crate::keeper::Beginning;
use crate::operations::Smallness;
use crate::raft::RouterAddress;
use crate::router::Addresses;
use crate::state::{Restored, hex};
use crate::transport::MAX_CALLS;

/// The most routers that may be named: five, and one that takes another's place.
const MAX_ROUTERS: usize = 6;
/// Servers know no key that halves the requests for a shard if there are much fewer per second.
const LEAST_LOAD: u64 = 1_000;
/// What a server is told of each of its shards beside the bounds, bytes: ids, epoch, and its own address, of
/// up to some 60.
const ASSIGNED_BYTES: usize = 100;

/// The settings of a router.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Where to serve gRPC (Kv as a proxy, Router, Admin, Control). Port 0: any.
    pub listen: SocketAddr,
    /// Where to serve HTTP (health, metrics, a status page). Port 0: any.
    pub http_listen: SocketAddr,
    /// Where to speak Raft with other routers. Port 0: any.
    pub raft_listen: SocketAddr,
    /// Where others reach the gRPC port, HOST:PORT. Not set: where it listens.
    pub advertise: Option<String>,
    /// The data directory; made if it does not exist.
    pub data: PathBuf,
    /// The Raft addresses of all routers of the cluster, this one included, HOST:PORT; 1, 3 or 5.
    /// Empty: a cluster with this router alone. Only a router that is new reads it: the first of
    /// them makes the cluster once all have answered that they are new; a router that is new while
    /// another is not waits to be added (`vmemkv router add`).
    pub routers: Vec<String>,
    /// A file of keys, a key a line in hex, at which the key space is cut when the first server
    /// registers: some 100,000 keys of 30 bytes at most. Not set: one shard covers everything.
    pub initial_boundaries: Option<PathBuf>,
    /// A file that `vmemkv router recover` has written: new routers begin with the cluster in it. Not set:
    /// with a new one.
    pub recovered: Option<PathBuf>,
    /// How long servers may serve without hearing from a router, milliseconds.
    pub lease_ms: u64,
    /// How often servers send heartbeats, milliseconds.
    pub heartbeat_ms: u64,
    /// Split shards that their servers report to be above their limits (`shard_max_bytes` and
    /// `shard_max_entries` of the server's engine). Off: only by `vmemkv shard split`.
    pub split_by_size: bool,
    /// Split shards that get more requests per second than this, if there is another server that could
    /// take a half. 0: only by `vmemkv shard split`.
    pub split_by_load: u64,
    /// How long a shard must have had so many requests before it is split, milliseconds.
    pub split_by_load_ms: u64,
    /// Merge neighbours that have had fewer bytes than this together, and few requests, for an hour. Best a
    /// quarter of `shard_max_bytes` of the servers' engines. 0: only by `vmemkv shard merge`.
    pub merge_below_bytes: u64,
    /// Move shards to servers that have less than their part of bytes, requests and shards. Off: only by
    /// `vmemkv shard move` and `vmemkv node drain`.
    pub balance: bool,
    /// How long a shutdown waits for calls that run, milliseconds.
    pub grace_ms: u64,
    /// Calls, and frames of batches, that take so long are logged, milliseconds; 0: none.
    pub slow_request_ms: u64,
    /// How often the leader tells the other routers that it lives, milliseconds.
    pub raft_heartbeat_ms: u64,
    /// A router that hears nothing from a leader for this long stands for election, milliseconds;
    /// up to twice as long, by chance.
    pub raft_election_ms: u64,
    /// How long a part of a snapshot (1 MiB) may take on its way to another router, milliseconds.
    pub raft_snapshot_timeout_ms: u64,
    /// Certificates; with them all ports speak TLS, and so do calls to routers and servers.
    pub tls: TlsSettings,
    /// Who may do what, by the tokens that callers show.
    pub auth: AuthSettings,
    /// Tell tools by gRPC which services and messages there are.
    pub reflection: bool,
    /// Serve `grpc.health.v1.Health`. The probes of the HTTP port answer in any case.
    pub health: bool,
    /// Most calls under way at the gRPC port; beyond it they get RESOURCE_EXHAUSTED. Single calls, streams of batches,
    /// watches with scans and checksums, and calls of operators and servers each count for themselves.
    pub max_concurrent_calls: usize,
    /// Most memory for requests that are being passed on and for answers that their callers have not read, in bytes; a
    /// connection beyond its share gets RESOURCE_EXHAUSTED. Not set: a 16th of the memory limit, and at least 512 MiB.
    pub buffer_bytes: Option<u64>,
}

impl Default for Config {
    fn default() -> Self {
        let local = |port| SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port);
        Self {
            listen: local(7400),
            http_listen: local(7401),
            raft_listen: local(7402),
            advertise: None,
            data: PathBuf::from("vmemkv-router-data"),
            routers: Vec::new(),
            initial_boundaries: None,
            recovered: None,
            lease_ms: 600_000,
            heartbeat_ms: 1_000,
            split_by_size: true,
            split_by_load: 10_000,
            split_by_load_ms: 30_000,
            merge_below_bytes: 16 << 20,
            balance: true,
            grace_ms: 10_000,
            slow_request_ms: 1_000,
            raft_heartbeat_ms: 250,
            raft_election_ms: 1_000,
            raft_snapshot_timeout_ms: 30_000,
            tls: TlsSettings::default(),
            auth: AuthSettings::default(),
            reflection: true,
            health: true,
            max_concurrent_calls: MAX_CALLS,
            buffer_bytes: None,
        }
    }
}

impl Config {
    /// Those that `buffer_bytes` bounds, in a process that may take so much memory.
    pub(crate) fn buffers(&self, memory_bytes: Option<u64>) -> Buffers {
        // With less, the streams of one Rust client have no room for the largest values: a router holds more of each.
        let by_memory = Buffers::default_bytes(memory_bytes).max(2 * Buffers::LEAST_BYTES);
        Buffers::new("router.buffer_bytes", self.buffer_bytes.unwrap_or(by_memory))
    }

    /// Refuses settings that cannot work together.
    pub fn check(&self) -> Result<()> {
        if self.max_concurrent_calls == 0 {
            return Err(Error::config("max_concurrent_calls", "must be at least 1"));
        }
        if self.buffer_bytes.is_some_and(|bytes| bytes < Buffers::LEAST_BYTES) {
            return Err(Error::config("buffer_bytes", "must be at least 256 MiB"));
        }
        if self.routers.len() > MAX_ROUTERS {
            let reason = format!("{} are more than {MAX_ROUTERS}", self.routers.len());
            return Err(Error::config("routers", reason));
        }
        for (at, router) in self.routers.iter().enumerate() {
            if self.routers[..at].contains(router) {
                return Err(Error::config("routers", format!("{router} is named twice")));
            }
        }
        for router in &self.routers {
            check_host_port("routers", router)?;
        }
        if let Some(advertise) = &self.advertise {
            check_host_port("advertise", advertise)?;
        }
        self.tls.files().map_err(|error| Error::config("tls", error.to_string()))?;
        self.auth.check().map_err(|error| Error::config("auth", error.to_string()))?;
        at_least("heartbeat_ms", self.heartbeat_ms, 10)?;
        if self.split_by_load != 0 {
            at_least("split_by_load", self.split_by_load, LEAST_LOAD)?;
        }
        at_least("raft_heartbeat_ms", self.raft_heartbeat_ms, 10)?;
        at_least("raft_snapshot_timeout_ms", self.raft_snapshot_timeout_ms, 1_000)?;
        if self.lease_ms < self.heartbeat_ms.saturating_mul(3) {
            let reason = format!(
                "{} is less than three heartbeats of {} ms",
                self.lease_ms, self.heartbeat_ms
            );
            return Err(Error::config("lease_ms", reason));
        }
        if self.raft_election_ms < self.raft_heartbeat_ms.saturating_mul(3) {
            let reason = format!(
                "{} is less than three heartbeats of {} ms",
                self.raft_election_ms, self.raft_heartbeat_ms
            );
            return Err(Error::config("raft_election_ms", reason));
        }
        Ok(())
    }

    /// Where others reach this router that listens at these addresses.
    pub(crate) fn own_address(&self, listens: &Addresses) -> RouterAddress {
        let host = self.advertise.as_deref().and_then(|text| text.rsplit_once(':')).map(|at| at.0);
        let reach = |address: SocketAddr| match host {
            Some(host) if address.ip().is_unspecified() => format!("{host}:{}", address.port()),
            _ => address.to_string(),
        };
        RouterAddress {
            grpc: self.advertise.clone().unwrap_or_else(|| listens.grpc.to_string()),
            http: reach(listens.http),
            raft: match self.routers.as_slice() {
                [alone] => alone.clone(),
                _ => reach(listens.raft),
            },
        }
    }

    /// Which neighbours are merged. Those that would soon be split for their load are not.
    pub(crate) fn smallness(&self) -> Smallness {
        let requests_per_second = match self.split_by_load {
            0 => f64::INFINITY,
            limit => limit as f64 / 4.0,
        };
        Smallness { bytes: self.merge_below_bytes, requests_per_second }
    }

    /// How long a shutdown waits for calls that run.
    pub(crate) fn grace(&self) -> Duration {
        Duration::from_millis(self.grace_ms)
    }

    /// What a new cluster begins with.
    pub(crate) fn read_beginning(&self) -> Result<Beginning> {
        let boundaries = self.initial_boundaries.as_deref().map(read_boundaries).transpose()?;
        let recovered = self.recovered.as_deref().map(read_recovered).transpose()?;
        Ok(Beginning { boundaries: boundaries.unwrap_or_default(), recovered })
    }
}

fn read_recovered(path: &Path) -> Result<Box<Restored>> {
    let refuse = |error: &dyn std::fmt::Display| {
        Error::config("recovered", format!("{}: {error}", path.display()))
    };
    let text = std::fs::read(path).map_err(|error| refuse(&error))?;
    serde_json::from_slice(&text).map_err(|error| refuse(&error))
}

fn read_boundaries(path: &Path) -> Result<Vec<Bytes>> {
    let refuse = |reason: String| {
        Error::config("initial_boundaries", format!("{}: {reason}", path.display()))
    };
    let text = std::fs::read_to_string(path).map_err(|error| refuse(error.to_string()))?;
    let mut keys: Vec<Bytes> = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() {
            continue;
        }
        let refuse_line = |what: &str| refuse(format!("line {}: {what}", at + 1));
        let key = hex::decode(line).ok_or_else(|| refuse_line("not a key in hex"))?;
        if key.len() > MAX_KEY_BYTES {
            return Err(refuse_line("the key is too long"));
        }
        if keys.last().is_some_and(|last| last.as_ref() >= key.as_slice()) {
            return Err(refuse_line("the key is not above the one before it"));
        }
        keys.push(key.into());
    }
    // The first server owns all shards, and every map that it is sent is one message.
    let bytes: usize = keys.iter().map(|key| ASSIGNED_BYTES + 2 * key.len()).sum();
    if bytes > MAX_MESSAGE_BYTES {
        let (count, most) = (keys.len(), keys.len() * MAX_MESSAGE_BYTES / bytes);
        return Err(refuse(format!(
            "{count} keys are above the limit, {most} of this length: the first server is told of \
             all its shards in one message; name fewer, shards are split as they grow"
        )));
    }
    Ok(keys)
}

fn at_least(setting: &'static str, value: u64, limit: u64) -> Result<()> {
    if value < limit {
        return Err(Error::config(setting, format!("{value} is below {limit}")));
    }
    Ok(())
}

fn check_host_port(setting: &'static str, text: &str) -> Result<()> {
    let (host, port) = text.rsplit_once(':').unwrap_or((text, ""));
    if host.is_empty() || port.parse::<u16>().is_err() {
        return Err(Error::config(setting, format!("{text:?} is not HOST:PORT")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_accepted_and_survives_serde() {
        let config = Config::default();
        config.check().unwrap();
        let text = serde_json::to_string(&config).unwrap();
        assert_eq!(serde_json::from_str::<Config>(&text).unwrap(), config);
        assert_eq!(serde_json::from_str::<Config>("{}").unwrap(), config);
    }

    #[test]
    fn an_unknown_setting_is_an_error() {
        let error = serde_json::from_str::<Config>(r#"{"lissten": "x"}"#).unwrap_err();
        assert!(error.to_string().contains("lissten"), "{error}");
    }

    #[test]
    fn several_routers_are_named_once_each() {
        let check = |names: &[&str]| {
            let routers = names.iter().map(|name| format!("{name}:7402")).collect();
            Config { routers, ..Config::default() }.check()
        };
        check(&["a", "b", "c"]).unwrap();
        for wrong in [&["a", "b", "a"][..], &["1", "2", "3", "4", "5", "6", "7"]] {
            let error = check(wrong).unwrap_err().to_string();
            assert!(error.starts_with("routers: "), "{error}");
        }
    }

    #[test]
    fn settings_that_cannot_work_are_named() {
        let short = Config { lease_ms: 2_999, ..Config::default() };
        assert!(short.check().unwrap_err().to_string().starts_with("lease_ms: "));
        let advertise = Some("nowhere".to_owned());
        let odd = Config { advertise, ..Config::default() };
        assert!(odd.check().unwrap_err().to_string().starts_with("advertise: "));
    }

    #[test]
    fn boundaries_are_keys_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cuts");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            read_boundaries(&path)
        };
        assert_eq!(read("").unwrap(), Vec::<Bytes>::new());
        assert_eq!(read("61\n6Fff\n\n").unwrap(), [&b"a"[..], &b"o\xff"[..]]);
        for (text, line) in [("61\n61", "line 2"), ("62\n61", "line 2"), ("xx", "line 1")] {
            let error = read(text).unwrap_err().to_string();
            assert!(error.starts_with("initial_boundaries: ") && error.contains(line), "{error}");
        }
    }

    #[test]
    fn boundaries_are_as_many_as_one_server_can_be_told_of() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cuts");
        let read = |count: u32| {
            let lines: String = (1..=count).map(|number| format!("{number:016x}\n")).collect();
            std::fs::write(&path, lines).unwrap();
            read_boundaries(&path)
        };
        assert_eq!(read(120_000).unwrap().len(), 120_000);
        let error = read(150_000).unwrap_err().to_string();
        assert!(error.starts_with("initial_boundaries: ") && error.contains("cuts"), "{error}");
        assert!(error.contains("150000") && error.contains("144631 of this length"), "{error}");
    }
}
