//! What is live in a segment, found by reading it from end to end, but for large records that are known to be dead.
//!
//! A record says how long it is and has a checksum, and the index says whether it is the newest of
//! its key: so a segment is emptied without a walk over the whole index.
//!
//! Invariants:
//! - only what the index points to at its exact place is taken, so stale bytes (gaps are not
//!   written over when a segment is used again) are never taken for a record that counts;
//! - whether all that is live was found is for the segment's count of live bytes to say: whoever
//!   uses this looks at it afterwards, and walks the index for what was missed (a record that
//!   cannot be read, or one that stale bytes hide);
//! - the segment is base and held, so its bytes do not change meanwhile;
//! - what has expired is deleted and not copied.

use std::ops::Range;

use crate::api::DefragmentStep;
use crate::core::Core;
use crate::index::Slot;
use crate::ops::defragment::Work;
use crate::stats::Counters;
use crate::value_log::{
    Location, RECORD_ALIGN, SegmentUse, check_record, expiry_of_record, key_of_record, record_len,
};

/// Bytes of one read.
const READ_BYTES: u64 = 1 << 20;
/// So many times a segment's length may be spent on checksums of what is no record.
const MOST_WASTED: u64 = 4;
/// Look-ups between two questions whether to go on.
const STEP_LOOKUPS: u64 = 128;
/// So many keys that have expired are deleted at once.
const MOST_EXPIRED: usize = 1024;
/// What a look-up counts for a throttle: about what it costs beside a byte read.
const BYTES_PER_LOOKUP: u64 = 256;

/// Live records, in the order of the disk.
#[derive(Default)]
pub(super) struct Live {
    /// Where each record lies, in the value log and in `bytes`.
    records: Vec<(Location, usize)>,
    bytes: Vec<u8>,
    /// Keys that have expired and are not deleted yet.
    expired: Vec<Vec<u8>>,
}

impl Live {
    /// The bytes of a record.
    pub(super) fn record(&self, at: usize) -> &[u8] {
        let (location, start) = self.records[at];
        &self.bytes[start..][..location.allocated() as usize]
    }

    /// Forgets the records, and keeps the memory.
    pub(super) fn clear(&mut self) {
        self.records.clear();
        self.bytes.clear();
        self.expired.clear();
    }

    /// Puts the records in key order, and answers their places.
    pub(super) fn sort(&mut self) -> Vec<Location> {
        let mut records = std::mem::take(&mut self.records);
        let bytes = &self.bytes;
        let key = |(location, start): &(Location, usize)| {
            key_of_record(&bytes[*start..][..location.allocated() as usize])
        };
        records.sort_unstable_by(|one, other| key(one).cmp(key(other)));
        self.records = records;
        self.records.iter().map(|(location, _)| *location).collect()
    }
}

/// A window that moves over a segment.
struct Window {
    bytes: Vec<u8>,
    /// What part of the segment it shows.
    shown: Range<u64>,
}

impl Core {
    /// Adds the live records of a held segment to `live`; whether to go on. A read that fails ends
    /// it early: the caller's walk will name what cannot be read.
    pub(super) fn survey(&self, of: &SegmentUse, live: &mut Live, work: &mut Work<'_>) -> bool {
        let log = &self.store.value_log;
        if !work.goes_on(DefragmentStep::Walk, 0) {
            return false;
        }
        let Range { start, end } = of.records();
        let mut window = Window { bytes: Vec::new(), shown: start..start };
        let mut at = start;
        let mut lookups = 0;
        let mut wasted = 0;
        let known_dead = log.dead_in(of.number);
        let mut dead = &known_dead[..];
        while at + RECORD_ALIGN < end {
            if let Some((record, later)) = dead.split_first()
                && record.start <= at
            {
                (at, dead) = (at.max(record.end), later);
                continue;
            }
            // All of the next record, but the header first: it says how long that is.
            let mut needed = at + HEADER_BYTES;
            window.reach(at);
            loop {
                if needed > end {
                    break;
                }
                if needed > window.shown.end {
                    let more = (needed - window.shown.end).max(READ_BYTES);
                    let more = more.min(end - window.shown.end);
                    let Ok(read) = self.move_window(of.number, &mut window, at, more, dead) else {
                        return true;
                    };
                    work.report.bytes_read += read;
                    Counters::add(&self.store.counters.defragment_read_bytes, read);
                    if !work.goes_on(DefragmentStep::Read, read) {
                        return false;
                    }
                }
                let bytes = window.from(at);
                match record_len(bytes) {
                    Some(len) if at + len > needed => needed = at + len,
                    _ => break,
                }
            }
            let bytes = window.from(at);
            let len = record_len(bytes).filter(|len| at + len <= end);
            let record = len.and_then(|len| bytes.get(..len as usize));
            let Some(record) = record.filter(|record| check_record(record).is_ok()) else {
                // A gap, or damage. What looks like a record and is none costs a checksum of all its
                // length, and a gap may hold many such: bytes of values are the users'.
                wasted += len.unwrap_or(0);
                if wasted > MOST_WASTED * of.used_bytes {
                    return true;
                }
                at += RECORD_ALIGN;
                continue;
            };
            let location = log.location_in(of.number, at, record.len() as u64);
            lookups += 1;
            if lookups % STEP_LOOKUPS == 0
                && !work.goes_on(DefragmentStep::Walk, STEP_LOOKUPS * BYTES_PER_LOOKUP)
            {
                return false;
            }
            let slot = self.store.slot_of(key_of_record(record));
            if slot.is_ok_and(|slot| slot == Some(Slot::Value(location.0))) {
                if self.is_past(expiry_of_record(record)) {
                    live.expired.push(key_of_record(record).to_vec());
                    if live.expired.len() == MOST_EXPIRED {
                        self.delete_expired(live);
                    }
                } else {
                    live.records.push((location, live.bytes.len()));
                    live.bytes.extend_from_slice(record);
                }
            }
            at += record.len() as u64;
        }
        true
    }

    /// Deletes what was found to have expired. What cannot be deleted now is copied, by the walk over what is
    /// left in the segment.
    pub(super) fn delete_expired(&self, live: &mut Live) {
        let mut expired = std::mem::take(&mut live.expired);
        // One key whose shard takes no writes now would keep all the others.
        expired.retain(|key| {
            let shard = self.store.shard_of(key);
            shard.is_ok_and(|shard| shard.gate.check_write(shard.id).is_ok())
        });
        if !expired.is_empty()
            && let Err(error) = self.expire(expired)
        {
            tracing::debug!(%error, "defragment copies what has expired");
        }
    }

    /// Lets a window begin at `at` and end `more` bytes later than before, with zeros for the `dead`. Answers the bytes read.
    fn move_window(
        &self,
        segment: u32,
        window: &mut Window,
        at: u64,
        more: u64,
        dead: &[Range<u64>],
    ) -> crate::error::Result<u64> {
        let passed = (at - window.shown.start).min(window.bytes.len() as u64);
        window.bytes.drain(..passed as usize);
        window.shown.start += passed;
        let old = window.bytes.len();
        window.bytes.resize(old + more as usize, 0);
        let (from, out) = (window.shown.end, &mut window.bytes[old..]);
        let read = self.store.value_log.read_segment_around(segment, from, out, dead)?;
        window.shown.end += more;
        Ok(read)
    }
}

/// Bytes that say how long a record is.
const HEADER_BYTES: u64 = 32;

impl Window {
    /// Leaps to `at`, if that is behind its end.
    fn reach(&mut self, at: u64) {
        if at > self.shown.end {
            self.bytes.clear();
            self.shown = at..at;
        }
    }

    /// What it shows from `at` on.
    fn from(&self, at: u64) -> &[u8] {
        self.bytes.get((at - self.shown.start) as usize..).unwrap_or_default()
    }
}
