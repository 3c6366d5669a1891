//! Where index and value log meet: looking a key up, reading what an entry stands for, and
//! applying a change. Knows no log: recovery applies what it replays the same way.
//!
//! Invariants:
//! - [`plan`](Store::plan) does everything that can fail and leaves no trace when it does;
//!   [`apply`](Store::apply) cannot fail;
//! - while a shard has a frozen region, nobody changes an entry of its frozen or sorted region,
//!   nor a record that one of them points to: the key goes to the append region;
//! - a record's live bytes are subtracted by whoever stops the newest entry from pointing to it.

mod read;

use std::sync::Arc;

use arc_swap::Guard as Guarded;

use crate::compression::Packed;
use crate::error::{Error, ErrorKind, Result};
use crate::index::{Bundle, Entry, RangeIter, Shard, ShardTable, Slot, SortedRegion, key_hash};
use crate::options::{MAX_INLINE_BYTES, MAX_KEY_BYTES, MAX_VALUE_BYTES, Options};
use crate::results::Results;
use crate::stats::{CounterLanes, Counters};
use crate::sync::Published;
use crate::sync::epoch::Guard;
use crate::tally::{Tally, Values};
use crate::types::{Value, ValueAt};
use crate::value_log::{Allocation, Location, Stored, TailWriter, ValueLog};

/// Index and value log.
pub(crate) struct Store {
    pub(crate) options: Options,
    pub(crate) table: Published<ShardTable>,
    pub(crate) value_log: ValueLog,
    pub(crate) counters: CounterLanes,
    pub(crate) tally: Tally,
    pub(crate) results: Results,
}

/// Whether a change could be planned.
pub(crate) enum Planned<'a> {
    /// It can be applied.
    Ready(Plan<'a>),
    /// The append region of this shard is full: let go of everything and make room.
    Full(Arc<Shard>),
}

/// A change that cannot fail any more.
pub(crate) struct Plan<'a> {
    pub(crate) shard: Arc<Shard>,
    pub(crate) bundle: Arc<Bundle>,
    hash: u64,
    key: &'a [u8],
    /// `None` deletes.
    value: Option<Value<'a>>,
    target: Target<'a>,
    /// Whether the key is there before the change.
    pub(crate) existed: bool,
}

/// Where the new value goes.
enum Target<'a> {
    /// Nothing to do: a delete of a missing key.
    Nothing,
    /// Over the old bytes of this record.
    InPlace(Location),
    /// Into the key's own cell, with these T2 bytes if the value needs some.
    Cell(Option<Space<'a>>),
    /// Into a new entry of the append region (reserved).
    Append(Option<Space<'a>>),
}

/// Bytes of the value log for a value.
enum Space<'a> {
    /// Written when the change is applied, if not before; the log repeats the value.
    Twice(Allocation<'a>),
    /// Written already; the log refers to it.
    Once(Stored<'a>),
    /// A writer of its own writes it by and by.
    Placed(Location),
}

impl<'a> Plan<'a> {
    /// The key, and its new value (`None`: removed).
    pub(crate) fn change(&self) -> (&'a [u8], Option<Value<'a>>) {
        (self.key, self.value)
    }

    /// Whether it makes the append region grow.
    pub(crate) fn grows(&self) -> bool {
        matches!(self.target, Target::Append(_))
    }

    /// Whether applying it changes nothing.
    pub(crate) fn is_nothing(&self) -> bool {
        matches!(self.target, Target::Nothing)
    }
}

impl Store {
    /// Checks a key's length.
    pub(crate) fn check_key(key: &[u8]) -> Result<()> {
        match key.len() {
            0 => Err(Error::invalid(format!(
                "key is empty; it must have 1 to {MAX_KEY_BYTES} bytes"
            ))),
            len if len > MAX_KEY_BYTES => {
                Err(Error::invalid(format!("key has {len} bytes; the limit is {MAX_KEY_BYTES}")))
            }
            _ => Ok(()),
        }
    }

    /// Checks a value's length.
    pub(crate) fn check_value(value: &[u8]) -> Result<()> {
        match value.len() {
            len if len > MAX_VALUE_BYTES => Err(Error::invalid(format!(
                "value has {len} bytes; the limit is {MAX_VALUE_BYTES}"
            ))),
            _ => Ok(()),
        }
    }

    /// Drops tables and regions that were replaced while readers looked at them, if those are gone; whether
    /// nothing is left.
    pub(crate) fn release(&self) -> bool {
        let tables = self.table.release();
        self.table.load().shards().iter().fold(tables, |all, shard| shard.release() && all)
    }

    /// The same for what is out of reach by now, without a wait for anybody.
    pub(crate) fn release_past(&self) {
        self.table.release_past();
        for shard in self.table.load().shards() {
            shard.release_past();
        }
    }

    /// The shards of now, for a job that takes long over each. Unlike a table it keeps none in memory whose place
    /// others take meanwhile; those may be left out.
    pub(crate) fn shards_in_turn(&self) -> impl Iterator<Item = Arc<Shard>> + use<> {
        let shards: Vec<_> = self.table.load().shards().iter().map(Arc::downgrade).collect();
        shards.into_iter().filter_map(|shard| shard.upgrade())
    }

    /// The shard that holds a key. Writers call it under the key's stripe.
    pub(crate) fn shard_of(&self, key: &[u8]) -> Result<Arc<Shard>> {
        self.table.load().find(key).cloned().ok_or_else(|| not_held(key))
    }

    /// What the index says of a key to a reader: only while its shard is served.
    pub(crate) fn served_slot_of(&self, key: &[u8], guard: &Guard) -> Result<Option<Slot>> {
        self.served_slot_of_hashed(key_hash(key), key, guard)
    }

    /// The same with a hash that is known.
    #[inline]
    pub(crate) fn served_slot_of_hashed(
        &self,
        hash: u64,
        key: &[u8],
        guard: &Guard,
    ) -> Result<Option<Slot>> {
        let shard = self.table.view(guard).find(key).ok_or_else(|| not_held(key))?;
        shard.gate.check_read(shard.id)?;
        Ok(shard.view(guard).lookup_hashed(hash, key).map(|found| found.cell.load().decode()))
    }

    /// Decides how a key gets a value (`None` deletes it) and takes what that needs. The caller
    /// holds the key's stripe. Refused while the key's shard takes no writes.
    pub(crate) fn plan<'a>(
        &'a self,
        key: &'a [u8],
        value: Option<Value<'a>>,
    ) -> Result<Planned<'a>> {
        let shard = self.shard_of(key)?;
        shard.gate.check_write(shard.id)?;
        self.plan_in(shard, key, value)
    }

    /// The same in the shard that holds the key, served or not: for imports.
    pub(crate) fn plan_in<'a>(
        &'a self,
        shard: Arc<Shard>,
        key: &'a [u8],
        value: Option<Value<'a>>,
    ) -> Result<Planned<'a>> {
        self.plan_with(shard, key, value, &mut |value| self.space_for(key, value))
    }

    /// The same for a worker of a replay, which has the key for itself: `writer` takes the value, and is
    /// done with what the change is going to write over.
    pub(crate) fn plan_replay<'a>(
        &'a self,
        shard: Arc<Shard>,
        key: &'a [u8],
        value: Option<Value<'a>>,
        writer: &mut TailWriter<'_>,
    ) -> Result<Planned<'a>> {
        let planned = self
            .plan_with(shard, key, value, &mut |value| writer.put(key, value).map(Space::Placed));
        if let Ok(Planned::Ready(Plan { target: Target::InPlace(at), .. })) = &planned {
            writer.settle(*at)?;
        }
        planned
    }

    /// The same; `space_for` finds a place for a value that does not fit into the index.
    fn plan_with<'a>(
        &'a self,
        shard: Arc<Shard>,
        key: &'a [u8],
        value: Option<Value<'a>>,
        space_for: &mut dyn FnMut(Value<'a>) -> Result<Space<'a>>,
    ) -> Result<Planned<'a>> {
        let bundle = Guarded::into_inner(shard.load());
        let hash = key_hash(key);
        let found = bundle.lookup_hashed(hash, key);
        let old = found.map_or(Entry::tombstone(), |found| found.cell.load());
        let own_cell = !bundle.needs_room(found);
        let existed = !old.is_tombstone();
        let value_bytes = value.filter(|value| !self.is_inline(value));
        // In place the entry stays as it is: it must know already that the value may expire.
        let may_stay = |value: Value<'_>| value.expiry_ms == 0 || old.may_expire();
        let target = match (value, value_bytes, old.decode()) {
            (None, _, Slot::Tombstone) => Target::Nothing,
            (_, Some(value), Slot::Value(at))
                if own_cell && may_stay(value) && self.can_overwrite(at, key, value.bytes) =>
            {
                Target::InPlace(Location(at))
            }
            _ => {
                if !own_cell && !bundle.active.try_reserve(1) {
                    return Ok(Planned::Full(shard));
                }
                let space = value_bytes.map(space_for).transpose().inspect_err(|_| {
                    if !own_cell {
                        bundle.active.unreserve(1);
                    }
                })?;
                if own_cell { Target::Cell(space) } else { Target::Append(space) }
            }
        };
        Ok(Planned::Ready(Plan { shard, bundle, hash, key, value, target, existed }))
    }

    /// Where a value goes. On a full disk the other kind of segment may have some room left.
    fn space_for(&self, key: &[u8], value: Value<'_>) -> Result<Space<'_>> {
        let twice = || {
            let mut space = self.value_log.allocate(key.len(), value.bytes.len())?;
            self.value_log.fill(&mut space, key, value);
            Ok(Space::Twice(space))
        };
        if !self.value_log.is_once(value.bytes.len()) {
            return twice();
        }
        match self.value_log.store_once(key, value) {
            Err(error) if error.kind() == ErrorKind::DiskFull => twice().map_err(|_| error),
            stored => stored.map(Space::Once),
        }
    }

    /// Not if it expires, or is packed: only a record can say when, and how.
    fn is_inline(&self, value: &Value<'_>) -> bool {
        let Value { bytes, packed, expiry_ms } = value;
        let needs_record = *expiry_ms != 0 || packed.is_some();
        self.options.inline && bytes.len() <= MAX_INLINE_BYTES && !needs_record
    }

    fn can_overwrite(&self, at: u64, key: &[u8], value: &[u8]) -> bool {
        let at = Location(at);
        self.value_log.is_tail(at) && ValueLog::fits(at, key.len(), value.len())
    }

    /// Gives back what a plan took.
    pub(crate) fn abandon(&self, plan: Plan<'_>) {
        let Plan { bundle, target, .. } = plan;
        if let Target::Append(_) = target {
            bundle.active.unreserve(1);
        }
        // With it goes its place.
        drop(target);
    }

    /// Makes a change visible; where its value is, if the log is to refer to it. Cannot fail.
    pub(crate) fn apply(&self, plan: Plan<'_>) -> Option<ValueAt> {
        let Plan { shard, bundle, hash, key, value, target, .. } = plan;
        if let Some(Value { bytes, packed: Some(packed), .. }) = value {
            self.count_packed(bytes.len(), packed);
        }
        let space = match target {
            Target::Nothing => return None,
            Target::InPlace(at) => {
                bundle.mark_dirty();
                self.value_log.overwrite(at, key, value.unwrap_or_default());
                Counters::add(&self.counters.puts, 1);
                Counters::add(&self.counters.updates_in_place, 1);
                return None;
            }
            Target::Cell(space) | Target::Append(space) => space,
        };
        bundle.mark_dirty();
        let mut once = None;
        let entry = match (value, space) {
            (None, _) => Entry::tombstone(),
            (Some(value), Some(space)) => {
                let location = match space {
                    Space::Once(stored) => Location(once.insert(stored.count()).location),
                    Space::Placed(location) => {
                        self.value_log.add_live_placed(location);
                        location
                    }
                    Space::Twice(space) => self.value_log.write(space, key, value),
                };
                self.entry_of_record(location, value.expiry_ms)
            }
            // A value without space is short enough: the plan decided so by the same rule.
            (Some(value), None) => Entry::inline(value.bytes).unwrap_or(Entry::tombstone()),
        };
        self.publish(&shard, &bundle, hash, key, entry);
        if once.is_some() {
            Counters::add(&self.counters.puts_once, 1);
        }
        once
    }

    fn count_packed(&self, stored: usize, packed: Packed) {
        let counters = &self.counters;
        Counters::add(&counters.puts_compressed, 1);
        Counters::add(&counters.compressed_from_bytes, packed.plain_len() as u64);
        Counters::add(&counters.compressed_to_bytes, stored as u64);
    }

    /// The entry of a record that is about to be published; counts what of its segment expires when.
    fn entry_of_record(&self, location: Location, expiry_ms: u64) -> Entry {
        if expiry_ms == 0 {
            return Entry::value(location.0);
        }
        self.tally.note_expiring();
        self.value_log.count_expiry(location, expiry_ms);
        Entry::expiring(location.0)
    }

    /// Lets the index say something new of a key.
    fn publish(&self, shard: &Shard, bundle: &Bundle, hash: u64, key: &[u8], entry: Entry) {
        // Looked up again rather than kept: it borrows from the bundle, which a plan owns.
        let found = bundle.lookup_hashed(hash, key);
        let old = found.map_or(Slot::Tombstone, |found| found.cell.load().decode());
        bundle.publish(hash, key, found, entry);
        if let Slot::Value(at) = old {
            self.value_log.sub_live(Location(at));
        }
        let new = entry.decode();
        shard.count_live(slot_bytes(new), slot_bytes(old));
        self.tally.change(self.tally.of(new), self.tally.of(old));
        let (counters, removed) = (&self.counters, new == Slot::Tombstone);
        Counters::add(if removed { &counters.deletes } else { &counters.puts }, 1);
        if !removed && old == Slot::Tombstone {
            Counters::add(&counters.inserts, 1);
        }
    }

    /// Lets a key have the value that the log refers to, which recovery has adopted. False when the
    /// append region of the shard is full.
    pub(crate) fn refer(
        &self,
        key: &[u8],
        at: ValueAt,
        expiry_ms: u64,
    ) -> Result<(Arc<Shard>, bool)> {
        let shard = self.shard_of(key)?;
        let bundle = Guarded::into_inner(shard.load());
        let hash = key_hash(key);
        if bundle.needs_room(bundle.lookup_hashed(hash, key)) && !bundle.active.try_reserve(1) {
            return Ok((shard, false));
        }
        // First, for the key may have it already.
        self.value_log.add_live(Location(at.location))?;
        bundle.active.put_off_order();
        bundle.mark_dirty();
        let entry = self.entry_of_record(Location(at.location), expiry_ms);
        self.publish(&shard, &bundle, hash, key, entry);
        Ok((shard, true))
    }
}

#[cold]
fn not_held(key: &[u8]) -> Error {
    Error::new(ErrorKind::NotServed, "no shard of this node holds the key").with_key(key)
}

impl Store {
    /// Counts all that an instance points to as dead, and what it holds as gone. Nobody changes or
    /// merges it any more.
    pub(crate) fn bury(&self, shard: &Shard) {
        let bundle = shard.load();
        let mut entries = RangeIter::new(&bundle, shard.range.bounds(), false);
        let mut gone = Values::default();
        while let Some(item) = entries.next() {
            let slot = item.entry.decode();
            gone.add(self.tally.of(slot));
            if let Slot::Value(at) = slot {
                self.value_log.sub_live(Location(at));
            }
        }
        self.tally.change(Values::default(), gone);
    }
}

/// Bytes of the value log that a slot points to.
pub(crate) fn slot_bytes(slot: Slot) -> u64 {
    match slot {
        Slot::Value(at) => Location(at).allocated(),
        _ => 0,
    }
}

/// Bytes of the value log that the entries of a region point to.
pub(crate) fn region_bytes(region: &SortedRegion) -> u64 {
    let (mut bytes, mut entries) = (0, region.cursor());
    entries.seek_first();
    while let Some(cell) = entries.cell() {
        bytes += slot_bytes(cell.load().decode());
        entries.next();
    }
    bytes
}

/// What became of a copy.
pub(crate) enum Repointed {
    /// The index points to it.
    Done,
    /// The record is not the newest of its key any more: the copy is dead.
    Outdated,
    /// The shard is frozen and its append region has no room to spare: the record stays.
    NoRoom,
}

impl Store {
    /// Lets the newest entry of a key point to a copy of its record, if it still points to the
    /// record. The caller holds the key's stripe; the copy is sealed. Cannot fail.
    ///
    /// While the shard is frozen the entry is shadowed, as by any writer: a merge that is under
    /// way has read the old one, and may have read it before the copy was durable.
    pub(crate) fn repoint(&self, key: &[u8], from: Location, to: Location) -> Repointed {
        let Ok(shard) = self.shard_of(key) else { return Repointed::Outdated };
        let bundle = shard.load();
        let hash = key_hash(key);
        let Some(found) = bundle.lookup_hashed(hash, key) else { return Repointed::Outdated };
        let old = found.cell.load();
        if old.decode() != Slot::Value(from.0) {
            return Repointed::Outdated;
        }
        if bundle.needs_room(Some(found)) {
            // At most half of the region: the other half is the writers'.
            let active = &bundle.active;
            if active.len() * 2 >= active.capacity() || !active.try_reserve(1) {
                return Repointed::NoRoom;
            }
        }
        // Before the live bytes move: who sees the old segment empty sees the shard dirty.
        bundle.mark_dirty();
        self.value_log.add_live_placed(to);
        bundle.publish(hash, key, Some(found), Entry { payload: to.0, ..old });
        self.value_log.sub_live(from);
        Repointed::Done
    }
}

/// A key as text for messages, cut to a readable length.
pub(crate) fn escape(key: &[u8]) -> String {
    const SHOWN: usize = 64;
    let cut = if key.len() > SHOWN { ".." } else { "" };
    format!("{}{cut}", key[..key.len().min(SHOWN)].escape_ascii())
}
