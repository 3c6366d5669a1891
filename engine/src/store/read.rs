//! Reading what the index says of a key.
//!
//! Invariant: what is there is shown, with the time at which it expires (0: never) beside it. Whether that
//! time has come is for the operation to say, which then deletes the key: see [`crate::ops`].

use super::Store;
use crate::error::{Error, ErrorKind, Result};
use crate::index::{Entry, Slot};
use crate::stats::Counters;
use crate::sync::epoch::{self, Guard};
use crate::value_log::{Access, Location, View};

impl Store {
    /// What the index says of a key, whether it is served or not; `None` when it knows nothing.
    pub(crate) fn entry_of(&self, key: &[u8]) -> Result<Option<Entry>> {
        let shard = self.shard_of(key)?;
        let bundle = shard.load();
        Ok(bundle.lookup(key).map(|found| found.cell.load()))
    }

    /// The same, decoded.
    pub(crate) fn slot_of(&self, key: &[u8]) -> Result<Option<Slot>> {
        Ok(self.entry_of(key)?.map(Entry::decode))
    }

    /// The value as applied, durable or not.
    pub(crate) fn read_applied(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.read_expiring(key)?.map(|(value, _)| value))
    }

    /// The same, and when it expires.
    pub(crate) fn read_expiring(&self, key: &[u8]) -> Result<Option<(Vec<u8>, u64)>> {
        // The pin keeps the record's segment from being reused between look-up and copy.
        let guard = epoch::pin();
        match self.served_slot_of(key, &guard)? {
            Some(slot) => self.read_slot(key, slot, Access::Point, &guard),
            None => Ok(None),
        }
    }

    /// The value that a slot stands for; the guard is from before the look-up.
    pub(crate) fn read_slot(
        &self,
        key: &[u8],
        slot: Slot,
        access: Access<'_>,
        guard: &Guard,
    ) -> Result<Option<(Vec<u8>, u64)>> {
        match slot {
            Slot::Tombstone => Ok(None),
            Slot::Inline(bytes, len) => Ok(Some((bytes[..len].to_vec(), 0))),
            Slot::Value(at) => {
                let mut value = Vec::new();
                let read = self.value_log.read(Location(at), key, access, &mut value, guard);
                let expiry_ms = read.map_err(|error| self.unreadable(key, error))?;
                Ok(Some((value, expiry_ms)))
            }
        }
    }

    /// The same without a copy of what lies still; what does not is copied to `buffer`.
    #[inline]
    pub(crate) fn view_slot<'a>(
        &'a self,
        key: &[u8],
        slot: &'a Slot,
        access: Access<'a>,
        buffer: &'a mut Vec<u8>,
        guard: &'a Guard,
    ) -> Result<Option<(&'a [u8], u64)>> {
        match slot {
            Slot::Tombstone => Ok(None),
            Slot::Inline(bytes, len) => Ok(Some((&bytes[..*len], 0))),
            Slot::Value(at) => self.view_value(key, Location(*at), access, buffer, guard).map(Some),
        }
    }

    /// The same for a value in the value log.
    pub(crate) fn view_value<'a>(
        &'a self,
        key: &[u8],
        at: Location,
        access: Access<'a>,
        buffer: &'a mut Vec<u8>,
        guard: &'a Guard,
    ) -> Result<(&'a [u8], u64)> {
        let view = self.value_log.view(at, key, access, buffer, guard);
        let (view, expiry_ms) = view.map_err(|error| self.unreadable(key, error))?;
        let value = match view {
            View::Still(value) => value,
            View::Copied(at) => &buffer[at],
        };
        Ok((value, expiry_ms))
    }

    /// Counts a damaged record, and names its key.
    #[cold]
    fn unreadable(&self, key: &[u8], error: Error) -> Error {
        if error.kind() == ErrorKind::Corrupt {
            Counters::add(&self.counters.corrupt_reads, 1);
        }
        error.with_key(key)
    }
}
