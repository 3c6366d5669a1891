//! Scan: a range as a stream.
//!
//! Invariants: between two parts nothing of the engine is held; the next part is read only when
//! there is room for it, so a slow reader holds about two messages and no lock; every part is
//! admitted anew; `covered_to` of each message is where a caller may go on.

use std::num::NonZeroU64;

use bytes::Bytes;
use tokio::sync::mpsc::{self, Permit, Sender};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use vmemkv_engine::{KeyRange as EngineRange, ScanChunk, ScanOptions};
use vmemkv_proto::convert::{KeyRange, Scan};
use vmemkv_proto::limits::{ANSWER_TARGET_BYTES, ENTRY_OVERHEAD_BYTES};
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::unwind::feed;
use vmemkv_trace::Timed;

use super::caller::{Caller, Stop};
use super::read;
use crate::io_pool::Class;

/// Most entries that are asked of the engine at a time: small ones cost more than their bytes.
const CHUNK_ENTRIES_MAX: u64 = 16_384;
/// The same, and bytes, for a connection that has much unread: many scans then stay open with little each.
const TIGHT_CHUNK: (u64, usize) = (256, 16 << 10);
/// Messages that wait for the transport.
const MESSAGES_WAITING: usize = 1;

/// Starts a scan.
pub(super) fn serve(
    caller: Caller,
    request: v1::ScanRequest,
) -> Result<ReceiverStream<Result<v1::ScanResponse, Status>>, ApiError> {
    let scan = Scan::try_from(request)?;
    // A wrong route is told at once, before the stream begins.
    caller.node.ownership.admit_range(&scan.range, scan.route.as_ref())?;
    let (out, parts) = mpsc::channel(MESSAGES_WAITING);
    vmemkv_trace::spawn(feed(
        {
            let out = out.clone();
            async move {
                let mut run = ScanRun::new(caller.clone(), scan);
                let result = run.deliver(&out, |part| v1::ScanResponse {
                    entries: part.entries,
                    covered_to: part.covered_to,
                    done: part.done,
                });
                match result.await {
                    Ok(()) => {}
                    Err(Stop::Gone) => caller.count_gone(),
                    Err(Stop::Failed(error)) => caller.fail(&out, &error).await,
                }
            }
        },
        out,
    ));
    Ok(ReceiverStream::new(parts))
}

/// A part of a scan, for one message.
pub(super) struct ScanPart {
    /// Entries in the order of the scan.
    pub(super) entries: Vec<v1::Entry>,
    /// How far the scan has come.
    pub(super) covered_to: Bytes,
    /// Nothing follows.
    pub(super) done: bool,
}

/// A scan under way.
pub(super) struct ScanRun {
    caller: Caller,
    scan: Scan,
    /// What has not been delivered.
    rest: KeyRange,
    /// How many entries may still come; none: any number.
    left: Option<u64>,
}

impl ScanRun {
    /// A scan that has delivered nothing.
    pub(super) fn new(caller: Caller, scan: Scan) -> Self {
        let (rest, left) = (scan.range.clone(), scan.limit.map(NonZeroU64::get));
        Self { caller, scan, rest, left }
    }

    /// How far it has come, as `covered_to` of a message says it.
    pub(super) fn covered_to(&self) -> Bytes {
        if self.scan.reverse {
            self.rest.end().cloned().unwrap_or_default()
        } else {
            self.rest.start().clone()
        }
    }

    /// Delivers all of it to `out`.
    pub(super) async fn deliver<T: Send>(
        &mut self,
        out: &Sender<Result<T, Status>>,
        message: impl Fn(ScanPart) -> T,
    ) -> Result<(), Stop> {
        let (mut timed, caller) = (None, self.caller.clone());
        loop {
            let mut permit = self.room(out).await?;
            // Not before: the first place may be that of a slow reader's other scans.
            let timed = timed.get_or_insert_with(|| Timed::frame(1));
            let (chunk, expiries, done) = if self.rest.is_empty() {
                (ScanChunk::default(), Vec::new(), true)
            } else {
                caller.while_wanted(out, self.next_chunk()).await??
            };
            timed.answered();
            let mut part = Vec::new();
            let mut bytes = 0;
            for ((key, value), expiry_ms) in chunk.entries.into_iter().zip(expiries) {
                let size = key.len() + value.len() + ENTRY_OVERHEAD_BYTES;
                let turns = caller.node.rates.frame(&std::iter::once(&key[..]));
                if !part.is_empty() && (bytes + size > ANSWER_TARGET_BYTES || !turns.are_now()) {
                    let entries = std::mem::take(&mut part);
                    let covered_to = self.behind(&entries);
                    self.advance(&covered_to);
                    permit.send(Ok(message(ScanPart { entries, covered_to, done: false })));
                    permit = self.room(out).await?;
                    bytes = 0;
                }
                if turns.are_now() {
                    turns.wait().await;
                } else {
                    caller.while_listening(out, turns.wait()).await?;
                }
                bytes += size;
                part.push(v1::Entry { key: key.into(), value: value.into(), expiry_ms });
            }
            let covered_to = Bytes::from(chunk.covered_to);
            if done {
                let covered_to = self.end_of_scan(covered_to);
                permit.send(Ok(message(ScanPart { entries: part, covered_to, done })));
                return Ok(());
            }
            if !self.advance(&covered_to) {
                return Err(ApiError::internal("the scan does not advance").into());
            }
            permit.send(Ok(message(ScanPart { entries: part, covered_to, done })));
        }
    }

    /// Waits until the caller has taken what was sent before.
    async fn room<'a, T: Send>(
        &self,
        out: &'a Sender<Result<T, Status>>,
    ) -> Result<Permit<'a, Result<T, Status>>, Stop> {
        self.caller.unless_stopped(out.reserve()).await?.map_err(|_| Stop::Gone)
    }

    /// The next entries, when each expires, and whether they are the last ones.
    async fn next_chunk(&mut self) -> Result<(ScanChunk, Vec<u64>, bool), ApiError> {
        let node = &self.caller.node;
        let admission = node.ownership.admit_range(&self.rest, self.scan.route.as_ref())?;
        let engine = node.engine()?;
        let Scan { reverse, keys_only, .. } = self.scan;
        let (range, left, caller) = (engine_range(&self.rest), self.left, self.caller.clone());
        let job = move || {
            // Here, not before: many scans may have waited for this thread at once.
            let (entries, max_bytes) = match caller.holding.is_tight() {
                true => TIGHT_CHUNK,
                false => (CHUNK_ENTRIES_MAX, ANSWER_TARGET_BYTES),
            };
            let limit = left.unwrap_or(u64::MAX).min(entries);
            let options =
                ScanOptions { range, reverse, limit: limit as usize, keys_only, max_bytes };
            let scanned = engine.scan_expiring(&options);
            drop(admission);
            let (chunk, expiries) = scanned.map_err(|error| read::failed(&caller.node, &error))?;
            caller.node.ownership.require_lease()?;
            let bytes = chunk.entries.iter().map(|(key, value)| key.len() + value.len());
            let prepared = caller.holding.prepare_answer(bytes.sum());
            prepared.map(|prepared| (chunk, expiries, limit, prepared))
        };
        let (chunk, expiries, limit, prepared) = node.pool.run(Class::Read, job).await??;
        prepared.hand_over();
        let count = chunk.entries.len() as u64;
        self.left = self.left.map(|left| left.saturating_sub(count));
        let range_done = chunk.done && count < limit || self.covers_rest(&chunk.covered_to);
        Ok((chunk, expiries, range_done || self.left == Some(0)))
    }

    fn covers_rest(&self, covered_to: &[u8]) -> bool {
        if self.scan.reverse {
            covered_to <= self.rest.start().as_ref()
        } else {
            covered_to.is_empty() || self.rest.end().is_some_and(|end| covered_to >= end.as_ref())
        }
    }

    /// What the last message says: the limit may have ended the scan before its range.
    fn end_of_scan(&self, covered_to: Bytes) -> Bytes {
        let (start, end) = self.scan.range.clone().into_wire();
        let limit_ended_it = self.left == Some(0) && !self.covers_rest(&covered_to);
        match (limit_ended_it, self.scan.reverse) {
            (true, _) => covered_to,
            (false, true) => start,
            (false, false) => end,
        }
    }

    /// Where a caller goes on behind these entries.
    fn behind(&self, entries: &[v1::Entry]) -> Bytes {
        let Some(last) = entries.last() else { return self.covered_to() };
        if self.scan.reverse {
            return last.key.clone();
        }
        let mut next = Vec::with_capacity(last.key.len() + 1);
        next.extend_from_slice(&last.key);
        next.push(0);
        next.into()
    }

    /// Leaves out what has been covered; false: that was nothing.
    fn advance(&mut self, covered_to: &Bytes) -> bool {
        let before = self.covered_to();
        let (start, end) = self.rest.clone().into_wire();
        self.rest = if self.scan.reverse {
            KeyRange::new(start, covered_to.clone())
        } else {
            KeyRange::new(covered_to.clone(), end)
        };
        *covered_to != before
    }
}

/// The range as the engine has it.
pub(super) fn engine_range(range: &KeyRange) -> EngineRange {
    EngineRange::new(
        range.start().to_vec(),
        range.end().map(|end| end.to_vec()).unwrap_or_default(),
    )
}
