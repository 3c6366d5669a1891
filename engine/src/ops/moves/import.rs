//! The target's data: an empty instance, entries of a copy, changes.
//!
//! Invariants:
//! - of one instance one call at a time (`importing`), each beginning where the last has ended, so
//!   that what comes twice, late or out of order is refused and not taken;
//! - changes have the revisions that they had at the source; a record has each key once;
//! - what is older is wiped, durably, before an instance is made.

use std::collections::HashSet;
use std::iter::repeat;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use smallvec::SmallVec;

use crate::api::{CopyChunk, InstanceState, MoveId, PrepareImport};
use crate::core::Core;
use crate::error::{Error, ErrorKind, Result};
use crate::feed::{Change, ChangeKind};
use crate::index::{Importing, RevisionCounter, Shard, SortedRegion};
use crate::ops::group::op;
use crate::ops::moves::judge::{Here, Verdict, judge};
use crate::ops::moves::superseded;
use crate::ops::write::record_bytes;
use crate::options::{MAX_BATCH_BYTES, MAX_KEY_BYTES};
use crate::store::Store;
use crate::sync::WordIndex;
use crate::types::{Life, Lsn, Revision, ShardId, Value};
use crate::wal::{Body, Import, NewLife, Op, Record, RequestId, Section};

/// How often an import looks for room anew while others take instances away.
const ROUNDS: usize = 16;
/// Most keys of a record.
const MOST_KEYS: usize = 1024;

/// A key, its value (`None`: deleted), and the revision of that (0: part of a copy).
type Entry<'a> = (&'a [u8], Option<Value<'a>>, Revision);

impl Core {
    /// See [`Engine::prepare_import`](crate::Engine::prepare_import).
    pub(crate) fn prepare_import(&self, import: &PrepareImport) -> Result<()> {
        check_import(import)?;
        for _ in 0..ROUNDS {
            let mut state = self.table_lock.lock();
            self.check_writable()?;
            let table = self.store.table.load_full();
            let same_id = table.get(import.shard).into_iter();
            let here = table.covering(&import.range).iter().chain(same_id).map(|shard| Here {
                id: shard.id,
                instance: shard.instance,
                epoch: shard.epoch(),
                range: &shard.range,
                life: shard.life(),
            });
            match judge(import, here)? {
                Verdict::There => return self.wait_for_log(),
                Verdict::Wipe(instances) => {
                    let judged = |(id, instance)| Some((id, instance, table.get(id)?.life()));
                    let judged: Vec<_> = instances.into_iter().filter_map(judged).collect();
                    drop(state);
                    for (id, instance, life) in judged {
                        self.remove(id, instance, life)?;
                    }
                }
                Verdict::Make => {
                    self.check_room(import)?;
                    let instance = state.next_instance;
                    let PrepareImport { shard: id, epoch, by, range, .. } = import;
                    let (start, end) = (range.start.as_slice(), range.end.as_slice());
                    let (shard, epoch, by) = (*id, *epoch, *by);
                    let record = Import { shard, instance, epoch, by, start, end };
                    let (capacity, empty) =
                        (self.store.options.append_capacity, SortedRegion::empty());
                    let made =
                        Shard::new(shard, instance, epoch, range.clone(), empty, capacity, true);
                    made.set_life(epoch, Life::copying(by));
                    *made.importing.lock() = Importing::Entries(range.start.clone());
                    let table = table.insert(Arc::new(made))?;
                    let lsn = self.log_alone(Body::Import(record))?;
                    state.saw(shard, instance);
                    self.wal.wait(lsn)?;
                    self.store.table.store(Arc::new(table));
                    return Ok(());
                }
            }
        }
        let what = format!("instances in the range of shard {} change all the time", import.shard);
        Err(Error::new(ErrorKind::Unavailable, what))
    }

    fn check_room(&self, import: &PrepareImport) -> Result<()> {
        let disk = self.look_at_disk();
        let room = disk.available_bytes.saturating_sub(disk.soft_reserve_bytes);
        if import.bytes <= room {
            return Ok(());
        }
        let what = format!(
            "shard {} has about {} bytes; the disk of this node has room for {room}",
            import.shard, import.bytes
        );
        Err(Error::new(ErrorKind::DiskFull, what))
    }

    /// See [`Engine::import_entries`](crate::Engine::import_entries).
    pub(crate) fn import_entries(
        &self,
        id: ShardId,
        by: MoveId,
        revision: Revision,
        chunk: &CopyChunk,
    ) -> Result<Lsn> {
        let shard = self.instance_of(id, by)?;
        let mut importing = shard.importing.lock();
        let goes_on = matches!(&*importing, Importing::Entries(from) if *from == chunk.from);
        if !shard.life().is_copying() || !goes_on {
            let why = "does not go on there: a part of the copy is missing or came twice";
            return Err(superseded(id, by, why));
        }
        check_chunk(&shard, chunk)?;
        let expiries = chunk.expiries.iter().copied().chain(repeat(0));
        let entries = chunk.entries.iter().zip(expiries);
        let entries: Vec<Entry<'_>> = entries
            .map(|((key, bytes), expiry_ms)| {
                (key.as_slice(), Some(Value::expiring(bytes, expiry_ms)), Revision(0))
            })
            .collect();
        // Nobody knows how much of it was taken when it fails, so that it cannot go on.
        *importing = Importing::Changes;
        let mut lsn = self.import_all(&shard, by, &entries, Revision(0))?;
        if chunk.done {
            let _state = self.table_lock.lock();
            lsn = lsn.max(self.copied(&shard, by, revision)?);
            *importing = Importing::Past(Vec::new());
        } else {
            *importing = Importing::Entries(chunk.covered_to.clone());
        }
        Ok(lsn)
    }

    /// The instance has all as of a revision; what comes now are changes. Under the table lock.
    fn copied(&self, shard: &Shard, by: MoveId, revision: Revision) -> Result<Lsn> {
        if shard.is_retired() {
            return Err(superseded(shard.id, by, "was dropped meanwhile"));
        }
        if shard.gate.serves() {
            return Err(superseded(shard.id, by, "is not imported any more"));
        }
        let expiry_ms = shard.life().expiry_ms;
        let life = Life { state: InstanceState::Import, by, at: revision, expiry_ms };
        let epoch = shard.epoch();
        let lsn = self.log_alone(Body::Life(NewLife { instance: shard.instance, epoch, life }))?;
        shard.revision.raise(revision);
        shard.set_life(epoch, life);
        Ok(lsn)
    }

    /// See [`Engine::import_changes`](crate::Engine::import_changes).
    pub(crate) fn import_changes(
        &self,
        id: ShardId,
        by: MoveId,
        after: Revision,
        changes: &[Change],
        next: Revision,
    ) -> Result<Lsn> {
        let shard = self.instance_of(id, by)?;
        let mut importing = shard.importing.lock();
        let (life, last) = (shard.life(), shard.revision.last());
        if life.is_copying() || !life.takes_changes() || last != after {
            let why = format!("does not go on from revision {after}: it has {last}");
            return Err(superseded(id, by, &why));
        }
        check_changes(&shard, after, changes, next)?;
        if next > after {
            *importing = Importing::Changes;
        }
        let mut lsn = Lsn(0);
        if life.state == InstanceState::Ready && next > after {
            // The source has thawed: it is not ready any more.
            let _state = self.table_lock.lock();
            lsn = self.copied(&shard, by, after)?;
        }
        let entries: Vec<Entry<'_>> = changes
            .iter()
            .map(|change| match &change.kind {
                ChangeKind::Put(bytes) => {
                    let value = Value::expiring(bytes, change.expiry_ms);
                    (&*change.key, Some(value), change.revision)
                }
                ChangeKind::Delete => (&*change.key, None, change.revision),
            })
            .collect();
        lsn = lsn.max(self.import_all(&shard, by, &entries, next)?);
        Ok(lsn)
    }

    /// Applies and logs entries, in records of distinct keys.
    fn import_all(
        &self,
        shard: &Arc<Shard>,
        by: MoveId,
        entries: &[Entry<'_>],
        next: Revision,
    ) -> Result<Lsn> {
        let mut lsn = Lsn(0);
        let mut rest = entries;
        while !rest.is_empty() {
            let (record, behind) = rest.split_at(record_len(rest));
            lsn = lsn.max(self.import_record(shard, by, record)?);
            rest = behind;
        }
        shard.revision.raise(next);
        Ok(lsn)
    }

    fn import_record(&self, shard: &Arc<Shard>, by: MoveId, entries: &[Entry<'_>]) -> Result<Lsn> {
        // Packed as this node stores values, whatever the source does.
        let values = entries.iter().map(|(_, value, _)| value.map(|value| value.bytes));
        let smaller = self.store.options.compression.pack_all(values);
        let packed: Vec<Entry<'_>>;
        let entries: &[Entry<'_>] = if smaller.is_empty() {
            entries
        } else {
            packed = entries
                .iter()
                .zip(&smaller)
                .map(|((key, value, revision), smaller)| {
                    (*key, value.map(|value| value.or_smaller(smaller.as_ref())), *revision)
                })
                .collect();
            &packed
        };
        let changes = entries.iter().map(|(key, value, _)| (*key, *value));
        let ops: Vec<Op<'_>> = changes.clone().map(op).collect();
        let one_by_one: Vec<&[Op<'_>]> = ops.chunks(1).collect();
        let bytes = record_bytes(&one_by_one, None);
        let mut no_space = None;
        loop {
            self.check_writable()?;
            self.check_space()?;
            let permit = self.acquire_log(bytes)?;
            let held = self.stripes.lock(entries.iter().map(|(key, _, _)| WordIndex::of(key)));
            // Under the stripes, which whoever drops it passes.
            if shard.life().by != by || shard.gate.serves() {
                return Err(superseded(shard.id, by, "is not imported any more"));
            }
            let plan = |key, value| {
                let found = self.store.shard_of(key).ok();
                match found.filter(|found| found.instance == shard.instance) {
                    Some(shard) => self.store.plan_in(shard, key, value),
                    None => Err(superseded(shard.id, by, "was dropped meanwhile")),
                }
            };
            let plan = self.plan_group_by(changes.clone(), &plan);
            let Some((plans, (held, mut permit))) =
                self.planned((held, permit), plan, &mut no_space)?
            else {
                continue;
            };
            let grown = plans.iter().filter(|plan| plan.grows()).count();
            let in_flight = self.in_flight(held);
            let mut plans = plans.into_iter().peekable();
            let mut ops: Vec<Op<'_>> = Vec::with_capacity(entries.len());
            let mut revisions: Vec<Revision> = Vec::with_capacity(entries.len());
            for (key, value, revision) in entries {
                // There is no plan for a delete of a key that the copy has not met any more. It is logged all
                // the same: whoever has followed the shard at its source knows the key.
                let plan = plans.next_if(|plan| plan.change().0 == *key);
                let at = plan.and_then(|plan| in_flight.apply(plan));
                let logged = op((*key, *value));
                ops.push(at.map_or(logged, |at| logged.refer(at)));
                revisions.push(*revision);
            }
            let sections = sections(shard, &ops, &revisions);
            let record = Record { body: Body::Write(&sections), request: RequestId::default() };
            permit.shrink(record.encoded_len());
            let last = revisions.last().copied().unwrap_or_default();
            let reservation = RevisionCounter::lock_all(&[&shard.revision], |mut counter| {
                let reservation = self.wal.reserve(permit);
                counter.raise(0, last);
                shard.last_change.fetch_max(last.0, Ordering::Release);
                reservation
            });
            let lsn = reservation.publish(&record);
            in_flight.commit(lsn);
            self.trigger(shard, grown);
            return Ok(lsn);
        }
    }
}

/// Sections of operations whose revisions follow each other; of a copy, one.
pub(super) fn sections<'a>(
    shard: &Shard,
    ops: &'a [Op<'a>],
    revisions: &[Revision],
) -> SmallVec<[Section<'a>; 1]> {
    let mut sections = SmallVec::new();
    let mut start = 0;
    for end in 1..=ops.len() {
        let goes_on = |before: Revision, next: Revision| match before.0 {
            0 => next.0 == 0,
            before => next.0 == before + 1,
        };
        if end == ops.len() || !goes_on(revisions[end - 1], revisions[end]) {
            let (instance, first_revision) = (shard.instance, revisions[start]);
            sections.push(Section { instance, first_revision, ops: &ops[start..end] });
            start = end;
        }
    }
    sections
}

/// How many of the next entries become one record: distinct keys, and not too many bytes.
fn record_len(entries: &[Entry<'_>]) -> usize {
    let mut keys = HashSet::new();
    let mut bytes = 0;
    for (number, (key, value, _)) in entries.iter().enumerate() {
        bytes += key.len() + value.map_or(0, |value| value.bytes.len());
        let is_full = number == MOST_KEYS || (number > 0 && bytes > MAX_BATCH_BYTES);
        if is_full || !keys.insert(*key) {
            return number;
        }
    }
    entries.len()
}

fn check_import(import: &PrepareImport) -> Result<()> {
    let PrepareImport { shard, range, by, .. } = import;
    if by.operation == 0 {
        return Err(Error::invalid("operation 0 is nobody's: it moves no shard"));
    }
    if range.is_empty() || range.start.len().max(range.end.len()) > MAX_KEY_BYTES + 1 {
        return Err(Error::invalid(format!("the range of shard {shard} is none")));
    }
    Ok(())
}

fn check_chunk(shard: &Shard, chunk: &CopyChunk) -> Result<()> {
    let invalid = |what: &str| Err(Error::invalid(format!("copy of shard {}: {what}", shard.id)));
    let CopyChunk { from, entries, covered_to, done, expiries } = chunk;
    let is_behind = |key: &[u8]| !covered_to.is_empty() && key >= covered_to.as_slice();
    if *done != (*covered_to == shard.range.end) {
        return invalid("the last part, and only that, covers the range to its end");
    }
    if !done && (covered_to <= from || !shard.range.is_before_end(covered_to)) {
        return invalid("a part covers something, within the range");
    }
    if entries.windows(2).any(|pair| pair[0].0 >= pair[1].0)
        || entries.first().is_some_and(|(key, _)| key < from)
        || entries.last().is_some_and(|(key, _)| is_behind(key))
    {
        return invalid("keys are out of order, or not of this part");
    }
    if !expiries.is_empty() && expiries.len() != entries.len() {
        return invalid("there is a time of expiry for each entry, or for none");
    }
    entries.iter().try_for_each(|(key, value)| {
        Store::check_key(key)?;
        Store::check_value(value)
    })
}

fn check_changes(shard: &Shard, after: Revision, changes: &[Change], next: Revision) -> Result<()> {
    let mut last = after;
    for Change { revision, key, kind, .. } in changes {
        Store::check_key(key)?;
        if let ChangeKind::Put(value) = kind {
            Store::check_value(value)?;
        }
        if *revision <= last || !shard.range.contains(key) {
            return Err(Error::invalid(format!(
                "changes of shard {}: revision {revision} is out of order, or of another shard",
                shard.id
            )));
        }
        last = *revision;
    }
    if next < last {
        return Err(Error::invalid(format!("changes of shard {} go beyond {next}", shard.id)));
    }
    Ok(())
}
