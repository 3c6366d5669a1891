//! etcd: calls of its KV service, with the fields that they need.
//! <https://etcd.io/docs/v3.5/learning/api/>

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use prost::Message;

use super::calls::{Calls, beside};
use super::work::{KEYS_PER_FRAME, Op, Work, check_value};

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const COMPACT: &str = "/etcdserverpb.KV/Compact";

#[derive(Clone, PartialEq, Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    /// A zero byte: all from the key on.
    #[prost(bytes = "bytes", tag = "2")]
    range_end: Bytes,
    #[prost(int64, tag = "3")]
    limit: i64,
}

#[derive(Clone, PartialEq, Message)]
struct ResponseHeader {
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(Clone, PartialEq, Message)]
struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct PutResponse {}

#[derive(Clone, PartialEq, Message)]
struct CompactionRequest {
    #[prost(int64, tag = "1")]
    revision: i64,
    /// Answer once it is done.
    #[prost(bool, tag = "2")]
    physical: bool,
}

#[derive(Clone, PartialEq, Message)]
struct CompactionResponse {}

/// One connection's work.
pub(super) async fn run(address: &str, work: &mut Work) -> Result<()> {
    let (op, value_bytes) = (work.plan.op, work.plan.value_bytes);
    let (calls, connection) = Calls::connect(address).await?;
    beside(connection, work.by_calls(|key, value| call(&calls, op, key, value, value_bytes))).await
}

/// How many keys were answered.
async fn call(
    calls: &Calls,
    op: Op,
    key: Bytes,
    value: Option<Bytes>,
    value_bytes: usize,
) -> Result<usize> {
    if let Some(value) = value {
        let _: PutResponse = calls.unary(PUT, PutRequest { key, value }).await?;
        return Ok(1);
    }
    let request = match op {
        Op::Scan => {
            let range_end = Bytes::from_static(&[0]);
            RangeRequest { key, range_end, limit: KEYS_PER_FRAME as i64 }
        }
        _ => RangeRequest { key, ..RangeRequest::default() },
    };
    let found: RangeResponse = calls.unary(RANGE, request).await?;
    found.kvs.iter().try_for_each(|found| check_value(&found.value, value_bytes))?;
    Ok(found.kvs.len())
}

/// Whether it answers a linearizable read.
pub(super) async fn is_ready(address: &str) -> Result<()> {
    let (calls, connection) = Calls::connect(address).await?;
    let found = beside(connection, read_nothing(&calls)).await?;
    ensure!(found.kvs.is_empty(), "it is not empty");
    Ok(())
}

/// Lets it forget all but the newest value of each key. It keeps them otherwise, until its quota is used up and it
/// takes no more.
pub(super) async fn forget_old_values(address: &str) -> Result<()> {
    let (calls, connection) = Calls::connect(address).await?;
    let compact = async {
        let header = read_nothing(&calls).await?.header.context("an answer without a header")?;
        let request = CompactionRequest { revision: header.revision, physical: true };
        calls.unary::<CompactionResponse>(COMPACT, request).await
    };
    beside(connection, compact).await.map(drop)
}

async fn read_nothing(calls: &Calls) -> Result<RangeResponse> {
    let key = Bytes::from_static(b"k");
    calls.unary(RANGE, RangeRequest { key, ..RangeRequest::default() }).await
}
