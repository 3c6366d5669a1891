//! Those who disturb: scans that are open and not read, and reads from the disk.
//!
//! Invariants: each scan has begun to answer, so the server has work under way for it; every value is read once,
//! in an order that looks random, over all disturbances; both end when they are told to.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::Streaming;
use tonic::transport::Channel;
use vmemkv_proto::limits::MAX_MESSAGE_BYTES;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_proto::v1::{GetRequest, ScanRequest, ScanResponse};

use crate::histogram::Latencies;
use crate::keygen::permute;
use crate::service::target::{PATIENCE, connect_with};
use crate::service::work::{Plan, Tally, check_value};

/// Calls that share a connection.
const CALLS_PER_CONNECTION: usize = 50;
/// As most clients have it. All that a connection has room for would go to a few scans, and the others would not begin.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;

/// The reads from the disk.
struct Storm {
    plan: Plan,
    /// How many values have been read; orders nothing.
    next: AtomicU64,
    /// Set once a disturbance is to end; orders nothing.
    is_over: AtomicBool,
}

/// See the [module](self).
pub(super) struct Others {
    address: String,
    /// Runs their connections and reads.
    runtime: Handle,
    storm: Arc<Storm>,
    began: Instant,
    scans: Vec<Streaming<ScanResponse>>,
    reads: Vec<JoinHandle<Result<Latencies>>>,
}

impl Others {
    /// Clients of the server at `address` that read the values of `plan`.
    pub(super) fn new(address: &str, plan: Plan, runtime: Handle) -> Self {
        let (next, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
        let storm = Arc::new(Storm { plan, next, is_over });
        let (address, began) = (address.to_owned(), Instant::now());
        Self { address, runtime, storm, began, scans: Vec::new(), reads: Vec::new() }
    }

    /// For how many more disturbances there are values, if they take as many as the `past` ones did.
    pub(super) fn values_last_for(&self, past: u32) -> f64 {
        let (read, all) = (self.storm.next.load(Ordering::Relaxed), self.storm.plan.records);
        let each = read as f64 / f64::from(past);
        if read == 0 { f64::INFINITY } else { all.saturating_sub(read) as f64 / each }
    }

    /// Begins to disturb.
    pub(super) async fn begin(&mut self, scans: usize, reads: usize) -> Result<()> {
        self.storm.is_over.store(false, Ordering::Relaxed);
        for channel in self.channels(scans).await? {
            let start = Bytes::copy_from_slice(&self.storm.plan.key(0));
            let mut client = KvClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            let asked = client.scan(ScanRequest { start, ..ScanRequest::default() }).await?;
            let mut parts = asked.into_inner();
            let first =
                timeout(PATIENCE, parts.message()).await.context("a scan does not begin")?;
            first?.context("a scan ended at once")?;
            self.scans.push(parts);
        }
        self.began = Instant::now();
        for channel in self.channels(reads).await? {
            self.reads.push(self.runtime.spawn(read(channel, Arc::clone(&self.storm))));
        }
        Ok(())
    }

    /// Ends it; what the reads did.
    pub(super) async fn end(&mut self) -> Result<Tally> {
        self.storm.is_over.store(true, Ordering::Relaxed);
        let length = self.began.elapsed();
        self.scans.clear();
        let mut latencies = Latencies::new()?;
        for read in self.reads.drain(..) {
            latencies.add(&read.await.context("a read has panicked")??)?;
        }
        Ok(Tally { operations: latencies.count(), length, latencies })
    }

    /// A channel for each call.
    async fn channels(&self, calls: usize) -> Result<Vec<Channel>> {
        let address = self.address.clone();
        let connect = async move {
            let connections = (0..calls.div_ceil(CALLS_PER_CONNECTION))
                .map(|_| connect_with(&address, STREAM_WINDOW_BYTES));
            try_join_all(connections).await
        };
        let connections = self.runtime.spawn(connect).await??;
        Ok((0..calls).map(|call| connections[call / CALLS_PER_CONNECTION].clone()).collect())
    }
}

/// Reads one value after the other until it is over.
async fn read(channel: Channel, storm: Arc<Storm>) -> Result<Latencies> {
    let (mut client, mut latencies) = (KvClient::new(channel), Latencies::new()?);
    let Plan { records, value_bytes, .. } = storm.plan;
    while !storm.is_over.load(Ordering::Relaxed) {
        let next = storm.next.fetch_add(1, Ordering::Relaxed);
        ensure!(next < records, "all {records} values were read: raise --cold-records");
        let key = Bytes::copy_from_slice(&storm.plan.key(permute(next, records, 5)));
        let began = Instant::now();
        let found = client.get(GetRequest { key, route: None }).await?.into_inner();
        check_value(&found.value.context("a key is missing")?, value_bytes)?;
        latencies.record(began.elapsed());
    }
    Ok(latencies)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::work::Op;

    #[tokio::test]
    async fn values_last_for_as_long_as_they_did() {
        let others = Others::new("", Plan::new(Op::Get, 1000, 10), Handle::current());
        assert_eq!(others.values_last_for(0), f64::INFINITY);
        others.storm.next.store(400, Ordering::Relaxed);
        assert_eq!(others.values_last_for(1), 1.5);
        assert_eq!(others.values_last_for(2), 3.0);
    }
}
