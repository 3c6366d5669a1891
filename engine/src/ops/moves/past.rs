//! What a shard took before it was copied, for those who follow its changes: logged, and never applied.
//!
//! Invariants: of each key the older changes come first, and none comes twice; nothing is taken any more once
//! there are changes from after the copy.

use super::import::sections;
use super::superseded;
use crate::api::{InstanceState, MoveId};
use crate::core::Core;
use crate::error::{Error, Result};
use crate::feed::{Change, ChangeKind, MAX_STRETCHES, Stretch};
use crate::index::{Importing, Shard};
use crate::ops::group::op;
use crate::options::{MAX_BATCH_BYTES, MAX_KEY_BYTES};
use crate::store::Store;
use crate::types::{KeyRange, Lsn, Revision, ShardId, Value};
use crate::wal::{Body, Op, Past, Record, RequestId};

/// Most changes of a record.
const MOST_CHANGES: usize = 1024;

impl Core {
    /// See [`Engine::import_past`](crate::Engine::import_past).
    pub(crate) fn import_past(
        &self,
        id: ShardId,
        by: MoveId,
        stretch: &Stretch,
        changes: &[Change],
    ) -> Result<Lsn> {
        let shard = self.instance_of(id, by)?;
        let mut importing = shard.importing.lock();
        let life = shard.life();
        let is_copied = life.state == InstanceState::Import && !life.is_copying();
        let Importing::Past(taken) = &mut *importing else {
            return Err(superseded(id, by, "takes no past changes now"));
        };
        if !is_copied || life.by != by {
            return Err(superseded(id, by, "takes no past changes any more"));
        }
        check(&shard, stretch, changes, life.at)?;
        let common = |range: &KeyRange| !range.intersect(&stretch.range).is_empty();
        let there = taken.iter().filter(|(range, _)| common(range)).map(|(_, next)| *next).max();
        if there.is_some_and(|there| stretch.next <= there) {
            // It has come before, and its sender has not heard so.
            return Ok(self.wal.appended_lsn());
        }
        if there.is_some_and(|there| stretch.after < there) {
            return Err(superseded(id, by, "has a part of these past changes"));
        }
        taken.retain(|(range, _)| *range != stretch.range);
        if taken.len() >= MAX_STRETCHES {
            *importing = Importing::Changes;
            return Err(superseded(id, by, "has the past of too many ranges"));
        }
        let mut taken = std::mem::take(taken);
        taken.push((stretch.range.clone(), stretch.next));
        // Nobody knows how much of it was taken when it fails, so that it cannot go on.
        *importing = Importing::Changes;
        let lsn = self.log_past(&shard, life.at, stretch, changes)?;
        *importing = Importing::Past(taken);
        Ok(lsn)
    }

    /// Logs a stretch in records of bounded size; one without changes too: nothing has happened in it.
    fn log_past(
        &self,
        shard: &Shard,
        at: Revision,
        stretch: &Stretch,
        changes: &[Change],
    ) -> Result<Lsn> {
        let Stretch { range, next, .. } = stretch;
        let (mut after, mut rest) = (stretch.after, changes);
        loop {
            let (part, behind) = rest.split_at(record_len(rest));
            let next = part.last().filter(|_| !behind.is_empty()).map_or(*next, |it| it.revision);
            let ops: Vec<Op<'_>> = part.iter().map(|change| op(key_value(change))).collect();
            let revisions: Vec<Revision> = part.iter().map(|change| change.revision).collect();
            let sections = sections(shard, &ops, &revisions);
            let (instance, start, end) = (shard.instance, &*range.start, &*range.end);
            let past = Past { instance, at, after, next, start, end };
            let record =
                Record { body: Body::Past(past, &sections), request: RequestId::default() };
            self.check_writable()?;
            self.check_space()?;
            let permit = self.acquire_log(record.encoded_len())?;
            let lsn = self.wal.reserve(permit).publish(&record);
            if behind.is_empty() {
                return Ok(lsn);
            }
            (after, rest) = (next, behind);
        }
    }
}

fn key_value(change: &Change) -> (&[u8], Option<Value<'_>>) {
    match &change.kind {
        ChangeKind::Put(bytes) => (&*change.key, Some(Value::expiring(bytes, change.expiry_ms))),
        ChangeKind::Delete => (&*change.key, None),
    }
}

/// How many of the next changes become one record.
fn record_len(changes: &[Change]) -> usize {
    let mut bytes = 0;
    let fits = |change: &&Change| {
        let (key, value) = key_value(change);
        bytes += key.len() + value.map_or(0, |value| value.bytes.len());
        bytes <= MAX_BATCH_BYTES
    };
    let fitting = changes.iter().take(MOST_CHANGES).take_while(fits).count();
    fitting.max(1).min(changes.len())
}

fn check(shard: &Shard, stretch: &Stretch, changes: &[Change], copied: Revision) -> Result<()> {
    let Stretch { range, after, next } = stretch;
    let invalid = |what: &str| Err(Error::invalid(format!("past of shard {}: {what}", shard.id)));
    if range.is_empty() || shard.range.intersect(range) != *range {
        return invalid("a range that is not the shard's");
    }
    if range.start.len().max(range.end.len()) > MAX_KEY_BYTES + 1 {
        return invalid("a bound of its range is too long");
    }
    if after > next || *next > copied {
        return invalid("it ends before it begins, or after the copy");
    }
    let mut last = *after;
    for Change { revision, key, kind, .. } in changes {
        Store::check_key(key)?;
        if let ChangeKind::Put(value) = kind {
            Store::check_value(value)?;
        }
        if *revision <= last || revision > next || !range.contains(key) {
            return invalid("a change is out of order, or of another range");
        }
        last = *revision;
    }
    Ok(())
}
