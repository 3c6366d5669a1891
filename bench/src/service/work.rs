//! What connections ask for, and what came of it.
//!
//! Invariants: the same connection and round draw the same keys for every target; a frame counts once all
//! its answers were read, if it was sent before the time was up.

use std::mem::take;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use clap::ValueEnum;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};
use vmemkv_proto::limits::MAX_BATCH_BYTES;

use crate::histogram::Latencies;

/// Of a frame with several.
pub(super) const KEYS_PER_FRAME: u64 = 64;
/// Length of every key.
pub(super) const KEY_BYTES: usize = 16;

/// What is asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Op {
    /// One key a call
    Get,
    /// One key a call
    Put,
    /// 64 keys a frame
    BatchGet,
    /// 64 keys a frame
    BatchPut,
    /// 64 entries from a key on
    Scan,
}

impl Op {
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::BatchGet => "batch-get",
            Self::BatchPut => "batch-put",
            Self::Scan => "scan",
        }
    }

    pub(super) fn writes(self) -> bool {
        matches!(self, Self::Put | Self::BatchPut)
    }

    fn keys_per_frame(self) -> u64 {
        match self {
            Self::Get | Self::Put => 1,
            Self::BatchGet | Self::BatchPut | Self::Scan => KEYS_PER_FRAME,
        }
    }
}

/// What all connections have in common.
#[derive(Clone)]
pub(super) struct Plan {
    pub(super) op: Op,
    pub(super) records: u64,
    pub(super) value_bytes: usize,
    /// What its keys begin with.
    letter: u8,
    /// Values are cut out of it: bytes that no compression makes smaller.
    noise: Bytes,
}

impl Plan {
    pub(super) fn new(op: Op, records: u64, value_bytes: usize) -> Self {
        let mut noise = vec![0; value_bytes + (1 << 20)];
        StdRng::seed_from_u64(7).fill(&mut noise[..]);
        Self { op, records, value_bytes, letter: b'k', noise: noise.into() }
    }

    /// With keys of their own, that begin with another letter.
    pub(super) fn with_letter(self, letter: u8) -> Self {
        Self { letter, ..self }
    }

    /// A key: the letter, and the record's number with leading zeros. Made by hand, like
    /// [`keys`](Self::keys): what a client does for each key, it takes away from the servers.
    pub(super) fn key(&self, record: u64) -> [u8; KEY_BYTES] {
        let mut key = [b'0'; KEY_BYTES];
        key[0] = self.letter;
        let mut left = record;
        for digit in key[1..].iter_mut().rev() {
            if left == 0 {
                break;
            }
            *digit += (left % 10) as u8;
            left /= 10;
        }
        key
    }

    /// Keys that share a piece of memory.
    fn keys(&self, records: impl Iterator<Item = u64>) -> Vec<Bytes> {
        let mut all = Vec::with_capacity(records.size_hint().0 * KEY_BYTES);
        records.for_each(|record| all.extend_from_slice(&self.key(record)));
        let all = Bytes::from(all);
        (0..all.len()).step_by(KEY_BYTES).map(|at| all.slice(at..at + KEY_BYTES)).collect()
    }

    /// The same keys and values for something else.
    pub(super) fn with_op(&self, op: Op) -> Self {
        Self { op, ..self.clone() }
    }
}

/// What is sent at once.
pub(super) struct Frame {
    /// The keys; of a scan, the first.
    pub(super) keys: Vec<Bytes>,
    /// Of a write, a value for each.
    pub(super) values: Vec<Bytes>,
    /// How many keys are to be answered.
    expected: usize,
    began: Instant,
}

/// Which keys come next.
enum Keys {
    /// Each once.
    All(Range<u64>),
    /// Any, until the time is up.
    Any(Instant),
}

/// The work of one connection.
pub(super) struct Work {
    pub(super) plan: Arc<Plan>,
    /// Frames under way.
    pub(super) in_flight: usize,
    keys: Keys,
    random: StdRng,
    /// That of the plan, but counted apart: connections would wait for each other's counting.
    noise: Bytes,
    pub(super) tally: Tally,
}

/// What a connection has done, or all.
pub(super) struct Tally {
    /// Keys that were answered.
    pub(super) operations: u64,
    pub(super) length: Duration,
    /// Of frames.
    pub(super) latencies: Latencies,
}

impl Tally {
    pub(super) fn new(length: Duration) -> Result<Self> {
        Ok(Self { operations: 0, length, latencies: Latencies::new()? })
    }

    pub(super) fn ops_per_s(&self) -> f64 {
        self.operations as f64 / self.length.as_secs_f64()
    }

    /// What connections did in the same time.
    pub(super) fn sum(all: Vec<Self>, length: Duration) -> Result<Self> {
        let mut sum = Self::new(length)?;
        for tally in all {
            sum.operations += tally.operations;
            sum.latencies.add(&tally.latencies)?;
        }
        Ok(sum)
    }
}

impl Work {
    /// Writes the keys of `part`.
    pub(super) fn load(plan: &Arc<Plan>, part: Range<u64>, in_flight: usize) -> Result<Self> {
        Self::new(plan, Keys::All(part), in_flight, 0, Duration::ZERO)
    }

    /// Any keys, for so long.
    pub(super) fn window(
        plan: &Arc<Plan>,
        in_flight: usize,
        seed: u64,
        length: Duration,
    ) -> Result<Self> {
        Self::new(plan, Keys::Any(Instant::now() + length), in_flight, seed, length)
    }

    fn new(
        plan: &Arc<Plan>,
        keys: Keys,
        in_flight: usize,
        seed: u64,
        length: Duration,
    ) -> Result<Self> {
        Ok(Self {
            plan: Arc::clone(plan),
            in_flight,
            keys,
            random: StdRng::seed_from_u64(seed),
            noise: Bytes::from_owner(plan.noise.clone()),
            tally: Tally::new(length)?,
        })
    }

    /// The next frame; none once all is sent, or the time is up.
    pub(super) fn next(&mut self) -> Option<Frame> {
        let Plan { op, records, value_bytes, .. } = *self.plan;
        let (plan, random, count) = (&self.plan, &mut self.random, op.keys_per_frame());
        let began = Instant::now();
        let keys: Vec<Bytes> = match &mut self.keys {
            Keys::All(left) => {
                let most = (MAX_BATCH_BYTES / (KEY_BYTES + value_bytes)) as u64;
                let end = left.end.min(left.start + count.min(most));
                let part = left.start..end;
                left.start = end;
                plan.keys(part)
            }
            Keys::Any(until) if began >= *until => Vec::new(),
            // A scan finds as many entries as it asks for.
            Keys::Any(_) if op == Op::Scan => {
                plan.keys(std::iter::once(random.random_range(0..=records - KEYS_PER_FRAME)))
            }
            Keys::Any(_) => plan.keys((0..count).map(|_| random.random_range(0..records))),
        };
        if keys.is_empty() {
            return None;
        }
        let values = if op.writes() { keys.len() } else { 0 };
        let last = self.noise.len() - value_bytes;
        let values = (0..values)
            .map(|_| {
                let from = random.random_range(0..=last);
                self.noise.slice(from..from + value_bytes)
            })
            .collect();
        let expected = if op == Op::Scan { KEYS_PER_FRAME as usize } else { keys.len() };
        Some(Frame { keys, values, expected, began })
    }

    /// A frame was answered, with so many values if it was a read.
    pub(super) fn done(&mut self, frame: &Frame, answers: usize) -> Result<()> {
        let expected = frame.expected;
        ensure!(answers == expected, "{answers} answers for {expected} keys");
        self.tally.operations += answers as u64;
        self.tally.latencies.record(frame.began.elapsed());
        Ok(())
    }

    /// Refuses an answer that is not a value of this run.
    pub(super) fn check(&self, value: &[u8]) -> Result<()> {
        check_value(value, self.plan.value_bytes)
    }

    /// Does a call for each frame, as many at once as may be under way; `call` gets its key, and the value of a write,
    /// and answers how many keys it was answered.
    pub(super) async fn by_calls<F>(
        &mut self,
        call: impl Fn(Bytes, Option<Bytes>) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<usize>>,
    {
        self.by_frames(|mut keys, mut values| call(keys.swap_remove(0), values.pop())).await
    }

    /// The same with all keys and values of a frame.
    pub(super) async fn by_frames<F>(
        &mut self,
        call: impl Fn(Vec<Bytes>, Vec<Bytes>) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<usize>>,
    {
        let mut under_way = FuturesUnordered::new();
        loop {
            while under_way.len() < self.in_flight
                && let Some(mut frame) = self.next()
            {
                let answered = call(take(&mut frame.keys), take(&mut frame.values));
                under_way.push(async move { (frame, answered.await) });
            }
            let Some((frame, answered)) = under_way.next().await else { return Ok(()) };
            self.done(&frame, answered?)?;
        }
    }
}

/// Refuses a value of another length.
pub(super) fn check_value(value: &[u8], value_bytes: usize) -> Result<()> {
    ensure!(value.len() == value_bytes, "a value has {} bytes, not {value_bytes}", value.len());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_writes_every_key_once() {
        let plan = Arc::new(Plan::new(Op::BatchPut, 150, 10));
        let mut work = Work::load(&plan, 0..150, 1).expect("work");
        let frames: Vec<Frame> = std::iter::from_fn(|| work.next()).collect();
        let sizes: Vec<usize> = frames.iter().map(|frame| frame.keys.len()).collect();
        assert_eq!(sizes, [64, 64, 22]);
        let keys: Vec<Bytes> = frames.iter().flat_map(|frame| frame.keys.clone()).collect();
        assert!(keys.windows(2).all(|pair| pair[0] < pair[1]));
        assert!(keys.iter().all(|key| key.len() == 16));
        assert_eq!(keys[0], "k000000000000000");
        assert_eq!(keys[149], "k000000000000149");

        let plan = Arc::new(Plan::new(Op::BatchPut, 10, 1 << 20));
        let frame = Work::load(&plan, 0..10, 1).expect("work").next().expect("a frame");
        assert_eq!(frame.keys.len(), 3, "a server takes 4 MiB at once");
        assert!(frames.iter().flat_map(|frame| &frame.values).all(|value| value.len() == 10));
    }

    #[test]
    fn an_answer_that_is_missing_is_an_error() {
        let plan = Arc::new(Plan::new(Op::BatchGet, 100, 10));
        let mut work = Work::window(&plan, 1, 1, Duration::from_secs(60)).expect("work");
        let frame = work.next().expect("frame");
        assert!(frame.values.is_empty());
        assert!(work.done(&frame, 63).is_err());
        work.done(&frame, 64).expect("all are there");
        assert_eq!(work.tally.operations, 64);
        assert!(work.check(b"short").is_err());
    }
}
