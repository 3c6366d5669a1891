//! Point reads.
//!
//! Invariant: the value is copied first, or what the index says of one that lies still, and the stripe
//! word is looked at afterwards, so nothing is shown that a crash could take back. What has
//! [expired](super::expire) is deleted first.

use crate::api::TryGet;
use crate::core::Core;
use crate::error::Result;
use crate::index::{Slot, key_hash};
use crate::ops::expire::Expired;
use crate::options::Visibility;
use crate::stats::Counters;
use crate::store::Store;
use crate::sync::WordIndex;
use crate::sync::epoch;
use crate::value_log::{Access, Location};

impl Core {
    /// The value of a key, durable.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Store::check_key(key)?;
        let value = match self.store.read_expiring(key)? {
            Some((value, expiry_ms)) if self.is_past(expiry_ms) => self.read_expired(key, value)?,
            found => found.map(|(value, _)| value),
        };
        self.settle(WordIndex::of(key))?;
        self.count_get(value.is_some());
        Ok(value)
    }

    /// What a reader gets that has found this value, which has expired.
    #[cold]
    fn read_expired(&self, key: &[u8], value: Vec<u8>) -> Result<Option<Vec<u8>>> {
        match self.expire(vec![key.to_vec()])? {
            // Nothing, or what was written meanwhile.
            Expired::Deleted(_) => self.store.read_applied(key),
            Expired::Stays => Ok(Some(value)),
            Expired::Hidden => Ok(None),
        }
    }

    /// Shows the durable value of a key to `look`, where it lies if nobody changes it there.
    #[inline]
    pub(crate) fn get_with<R>(
        &self,
        key: &[u8],
        look: impl FnOnce(&[u8]) -> R,
    ) -> Result<Option<R>> {
        Store::check_key(key)?;
        let hash = key_hash(key);
        // Far from all else that is looked at, which it would come behind.
        self.stripes.expect(WordIndex::of_hash(hash));
        {
            let guard = epoch::pin();
            let mut buffer = Vec::new();
            let slot = self.store.served_slot_of_hashed(hash, key, &guard)?;
            let found = match &slot {
                Some(slot) => {
                    self.store.view_slot(key, slot, Access::Point, &mut buffer, &guard)?
                }
                None => None,
            };
            let is_due = found.is_some_and(|(_, expiry_ms)| self.is_past(expiry_ms));
            if !is_due && self.is_visible(WordIndex::of_hash(hash)) {
                self.count_get(found.is_some());
                return Ok(found.map(|(value, _)| look(value)));
            }
        }
        // It waits for the log, or writes to it, and holds nothing meanwhile.
        Ok(self.get(key)?.map(|value| look(&value)))
    }

    /// Whether what was found under `word` may be shown at once.
    #[inline]
    pub(super) fn is_visible(&self, word: WordIndex) -> bool {
        self.store.options.visibility == Visibility::Applied
            || self.stripes.settle(word) <= self.wal.acknowledged_lsn()
    }

    /// The value of a key, durable, without blocking for disk or log.
    pub(crate) fn try_get(&self, key: &[u8]) -> Result<TryGet> {
        Store::check_key(key)?;
        let found = {
            let guard = epoch::pin();
            match self.store.served_slot_of(key, &guard)? {
                Some(Slot::Value(at)) if !self.store.value_log.is_at_hand(Location(at), &guard) => {
                    return Ok(TryGet::Cold);
                }
                Some(slot) => self.store.read_slot(key, slot, Access::AtHand, &guard)?,
                None => None,
            }
        };
        let value = match found {
            // To delete it takes a thread that may block.
            Some((_, expiry_ms)) if self.is_past(expiry_ms) => return Ok(TryGet::Cold),
            found => found.map(|(value, _)| value),
        };
        if self.store.options.visibility == Visibility::Durable {
            let lsn = self.stripes.settle(WordIndex::of(key));
            if lsn > self.wal.acknowledged_lsn() {
                if self.wal.poisoned().is_some() {
                    // Fails at once: this log will never reach the LSN.
                    self.wal.wait_acknowledged(lsn)?;
                }
                Counters::add(&self.store.counters.reads_waited, 1);
                return Ok(TryGet::Pending(lsn));
            }
        }
        self.count_get(value.is_some());
        Ok(TryGet::Ready(value))
    }

    fn count_get(&self, hit: bool) {
        self.count_gets(u64::from(hit), u64::from(!hit));
    }

    #[inline]
    pub(super) fn count_gets(&self, hits: u64, misses: u64) {
        let counters = &self.store.counters;
        for (counter, count) in [(&counters.gets_hit, hits), (&counters.gets_miss, misses)] {
            if count > 0 {
                Counters::add(counter, count);
            }
        }
    }
}
