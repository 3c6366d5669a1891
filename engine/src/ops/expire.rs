//! Expiry: a value whose time has come is deleted by whoever finds it, then looked for again.
//!
//! A value that expires has its time in its record, and the index says that it may. Readers meet the time
//! with the value; writers that ask whether a key is there, defragment and the expirer look for it first.
//! Nobody else knows of time: what has expired is a delete in log, feed, copies and index, like any other.
//!
//! Invariants:
//! - nobody is told that a key has expired before its delete is in the log, and durable where reads are: it
//!   stays gone over crashes and moves, whatever clocks do. Only an engine that takes no writes hides it
//!   without;
//! - under a stripe, what is there is there: an operation has looked at the clock before;
//! - for a key without expiry nothing more is read than otherwise.

use crate::core::Core;
use crate::error::{Error, ErrorKind, Result};
use crate::index::{Entry, Slot};
use crate::ops::scan::Walk;
use crate::ops::write::record_bytes;
use crate::stats::Counters;
use crate::sync::WordIndex;
use crate::sync::epoch;
use crate::types::{KeyRange, Lsn};
use crate::value_log::{Access, Location};
use crate::wal::Op;

/// Most keys of one log record: so many stripes are held at once.
const KEYS_AT_ONCE: usize = 128;
/// Most values that one stretch of a pass reads.
const STRETCH_KEYS: usize = 1024;

/// What became of values whose time has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expired {
    /// They are gone once the log is durable up to here, or others have taken their place.
    Deleted(Lsn),
    /// No delete can be written for the moment: they are still there.
    Stays,
    /// Nothing will be written any more: they are not shown.
    Hidden,
}

/// What came of one stretch of a pass over the index.
#[derive(Default)]
pub(crate) struct Passed {
    /// Values that were read for their time.
    pub(crate) read: usize,
    /// Those of them that had expired, and are gone.
    pub(crate) deleted: usize,
    /// Where the next stretch begins; `None`: this was the last one.
    pub(crate) next_key: Option<Vec<u8>>,
}

impl Core {
    /// Whether a value with this expiry has expired.
    #[inline]
    pub(super) fn is_past(&self, expiry_ms: u64) -> bool {
        expiry_ms != 0 && expiry_ms <= self.store.options.clock.now_ms()
    }

    /// When a value expires that is written now, to live so long.
    pub(crate) fn expiry_after(&self, ttl_ms: u64) -> Result<u64> {
        if ttl_ms == 0 {
            return Err(Error::invalid("ttl_ms: must be at least 1"));
        }
        self.store.options.clock.now_ms().checked_add(ttl_ms).ok_or_else(|| {
            Error::invalid(format!(
                "ttl_ms: {ttl_ms} is too long; leave it out for a key that stays"
            ))
        })
    }

    /// Deletes what a reader has found to have expired.
    #[cold]
    pub(super) fn expire(&self, mut keys: Vec<Vec<u8>>) -> Result<Expired> {
        keys.sort_unstable();
        keys.dedup();
        let mut lsn = Lsn(0);
        for some in keys.chunks(KEYS_AT_ONCE) {
            match self.expire_some(some) {
                Ok(some) => lsn = lsn.max(some),
                Err(error) => {
                    return match error.kind() {
                        // It will take writes again: what was hidden could come back until then.
                        ErrorKind::Frozen | ErrorKind::DiskFull => Ok(Expired::Stays),
                        ErrorKind::ReadOnly => Ok(Expired::Hidden),
                        _ => Err(error),
                    };
                }
            }
        }
        Ok(Expired::Deleted(lsn))
    }

    /// Deletes those of the keys that have expired: for a write that is going to ask whether they are there.
    /// Without any stripe. What cannot be deleted, or not be read, is left to that write.
    #[inline]
    pub(super) fn expire_before<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>) {
        if self.store.tally.any_expires() {
            let is_due = |key: &&[u8]| self.has_expired(key).unwrap_or(false);
            let due = keys.into_iter().filter(is_due).map(<[u8]>::to_vec).collect::<Vec<_>>();
            if !due.is_empty()
                && let Err(error) = self.expire(due)
            {
                tracing::debug!(%error, "what has expired could not be deleted before a write");
            }
        }
    }

    /// Deletes what has expired of some keys from `start` on. Passes over shards that take no writes now, and
    /// values that cannot be read.
    pub(crate) fn expire_from(&self, start: Vec<u8>) -> Result<Passed> {
        let now_ms = self.store.options.clock.now_ms();
        let mut keys = Vec::new();
        let walked = self.walk_all(&KeyRange::new(start, ""), |visited| {
            if visited.entry.may_expire()
                && visited.shard.gate.check_write(visited.shard.id).is_ok()
                && let Slot::Value(at) = visited.entry.decode()
                && self.store.value_log.any_expired_near(Location(at), now_ms)
            {
                keys.push(visited.key.to_vec());
            }
            Ok(if keys.len() == STRETCH_KEYS { Walk::Stop } else { Walk::On })
        })?;
        let read = keys.len();
        keys.retain(|key| self.has_expired(key).unwrap_or(false));
        let due = keys.len();
        let deleted = match self.expire(keys) {
            Ok(Expired::Deleted(_)) => due,
            // Their shard may have left meanwhile, which is no reason to end the pass.
            outcome => {
                tracing::debug!(?outcome, "expired keys are left to the next pass");
                0
            }
        };
        Ok(Passed { read, deleted, next_key: (!walked.done).then_some(walked.covered_to) })
    }

    /// Whether the value of a key is there and has expired. Reads it only if it may.
    fn has_expired(&self, key: &[u8]) -> Result<bool> {
        let guard = epoch::pin();
        let entry = self.store.entry_of(key)?.filter(|entry| entry.may_expire());
        let Some(Slot::Value(at)) = entry.map(Entry::decode) else { return Ok(false) };
        let mut buffer = Vec::new();
        let view = self.store.view_value(key, Location(at), Access::Point, &mut buffer, &guard)?;
        Ok(self.is_past(view.1))
    }

    /// Deletes those of some ascending keys that have expired.
    fn expire_some(&self, keys: &[Vec<u8>]) -> Result<Lsn> {
        let ops: Vec<Op<'_>> = keys.iter().map(|key| Op::delete(key)).collect();
        let one_by_one: Vec<&[Op<'_>]> = ops.chunks(1).collect();
        let bytes = record_bytes(&one_by_one, None);
        let mut no_space = None;
        loop {
            self.check_writable()?;
            let permit = self.acquire_log(bytes)?;
            let held = self.stripes.lock(keys.iter().map(|key| WordIndex::of(key)));
            // Again: a writer may have given it another value, or more time.
            let mut due = Vec::with_capacity(keys.len());
            for key in keys {
                if self.has_expired(key)? {
                    due.push(key.as_slice());
                }
            }
            let plan = self.plan_group(due.iter().map(|key| (*key, None)));
            let Some((plans, (held, permit))) =
                self.planned((held, permit), plan, &mut no_space)?
            else {
                continue;
            };
            if plans.is_empty() {
                // Who was faster may not be durable yet.
                return Ok(held.ticket());
            }
            Counters::add(&self.store.counters.expired, plans.len() as u64);
            return Ok(self.commit_group(held, permit, plans, None));
        }
    }
}
