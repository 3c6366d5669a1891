//! vmemkv, called like from any language: by gRPC, without a map of the shards.

use std::collections::HashMap;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use vmemkv_proto::limits::MAX_MESSAGE_BYTES;
use vmemkv_proto::v1;
use vmemkv_proto::v1::kv_client::KvClient;

use super::calls::{Calls, beside};
use super::target::connect;
use super::work::{Frame, KEYS_PER_FRAME, Op, Work, check_value};

const GET: &str = "/vmemkv.v1.Kv/Get";
const PUT: &str = "/vmemkv.v1.Kv/Put";
const SCAN: &str = "/vmemkv.v1.Kv/Scan";

/// One connection's work.
pub(super) async fn run(address: &str, work: &mut Work) -> Result<()> {
    let (op, value_bytes) = (work.plan.op, work.plan.value_bytes);
    match op {
        Op::BatchGet => batch_gets(client_of_streams(address).await?, work).await,
        Op::BatchPut => batch_puts(client_of_streams(address).await?, work).await,
        Op::Get | Op::Put | Op::Scan => {
            let (calls, connection) = Calls::connect(address).await?;
            let all = work.by_calls(|key, value| call(&calls, op, key, value, value_bytes));
            beside(connection, all).await
        }
    }
}

/// Whether it has the keys.
pub(super) async fn is_ready(channel: Channel) -> Result<()> {
    let key = Bytes::from_static(b"k");
    KvClient::new(channel).get(v1::GetRequest { key, route: None }).await?;
    Ok(())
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
        let request = v1::PutRequest { key, value, ..v1::PutRequest::default() };
        let _: v1::PutResponse = calls.unary(PUT, request).await?;
        return Ok(1);
    }
    if op == Op::Get {
        let found: v1::GetResponse = calls.unary(GET, v1::GetRequest { key, route: None }).await?;
        check_value(&found.value.context("a key is missing")?, value_bytes)?;
        return Ok(1);
    }
    let request = v1::ScanRequest { start: key, limit: KEYS_PER_FRAME, ..Default::default() };
    let parts: Vec<v1::ScanResponse> = calls.streamed(SCAN, request).await?;
    let entries = parts.iter().flat_map(|part| &part.entries);
    entries.clone().try_for_each(|entry| check_value(&entry.value, value_bytes))?;
    Ok(entries.count())
}

async fn client_of_streams(address: &str) -> Result<KvClient<Channel>> {
    Ok(KvClient::new(connect(address).await?)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES))
}

/// Frames of a stream that are under way, with how many keys of each were answered.
#[derive(Default)]
struct UnderWay {
    next_id: u64,
    frames: HashMap<u64, (Frame, usize)>,
}

impl UnderWay {
    fn begin(&mut self, frame: Frame) -> u64 {
        self.next_id += 1;
        self.frames.insert(self.next_id, (frame, 0));
        self.next_id
    }

    /// Some keys of a frame were answered; whether it is done.
    fn answered(&mut self, work: &mut Work, id: u64, keys: usize, done: bool) -> Result<bool> {
        let (_, all) = self.frames.get_mut(&id).context("an answer to nothing")?;
        *all += keys;
        if done && let Some((frame, all)) = self.frames.remove(&id) {
            work.done(&frame, all)?;
        }
        Ok(done)
    }
}

async fn batch_gets(mut client: KvClient<Channel>, work: &mut Work) -> Result<()> {
    let (frames, requests) = mpsc::channel(work.in_flight);
    let mut under_way = UnderWay::default();
    let send = async |under_way: &mut UnderWay, work: &mut Work| {
        let Some(mut frame) = work.next() else { return Ok(()) };
        let keys = std::mem::take(&mut frame.keys);
        let request = v1::BatchGetRequest { id: under_way.begin(frame), keys, routes: Vec::new() };
        frames.send(request).await.context("the stream has ended")
    };
    for _ in 0..work.in_flight {
        send(&mut under_way, work).await?;
    }
    let mut answers = client.batch_get(ReceiverStream::new(requests)).await?.into_inner();
    while !under_way.frames.is_empty() {
        let answer = answers.message().await?.context("the stream has ended")?;
        for result in &answer.results {
            match &result.result {
                Some(v1::batch_get_result::Result::Value(value)) => work.check(value)?,
                other => bail!("a key was answered with {other:?}"),
            }
        }
        if under_way.answered(work, answer.id, answer.results.len(), answer.done)? {
            send(&mut under_way, work).await?;
        }
    }
    Ok(())
}

async fn batch_puts(mut client: KvClient<Channel>, work: &mut Work) -> Result<()> {
    let (frames, requests) = mpsc::channel(work.in_flight);
    let mut under_way = UnderWay::default();
    let send = async |under_way: &mut UnderWay, work: &mut Work| {
        let Some(frame) = work.next() else { return Ok(()) };
        let pairs = frame.keys.iter().cloned().zip(frame.values.iter().cloned());
        let operations = pairs.map(|(key, value)| {
            let put = v1::PutOperation { key, value, ..v1::PutOperation::default() };
            v1::BatchOperation { operation: Some(v1::batch_operation::Operation::Put(put)) }
        });
        let operations = operations.collect();
        let id = under_way.begin(frame);
        let request = v1::BatchPutRequest { id, operations, ..v1::BatchPutRequest::default() };
        frames.send(request).await.context("the stream has ended")
    };
    for _ in 0..work.in_flight {
        send(&mut under_way, work).await?;
    }
    let mut answers = client.batch_put(ReceiverStream::new(requests)).await?.into_inner();
    while !under_way.frames.is_empty() {
        let answer = answers.message().await?.context("the stream has ended")?;
        for result in &answer.results {
            match &result.result {
                Some(v1::batch_put_result::Result::Applied(true)) => {}
                other => bail!("a write was answered with {other:?}"),
            }
        }
        if under_way.answered(work, answer.id, answer.results.len(), answer.done)? {
            send(&mut under_way, work).await?;
        }
    }
    Ok(())
}
