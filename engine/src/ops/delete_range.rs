//! Deleting the front part of a range.
//!
//! Invariants: a chunk is one log record of tombstones by key, and all its stripes are held to the
//! log append, so a put that comes after it in time comes after it in the log; a chunk holds at
//! most [`CHUNK_KEYS`] stripes, so that other writers seldom wait.

use crate::api::RangeDeleted;
use crate::core::Core;
use crate::error::{Error, Result};
use crate::index::key_hash;
use crate::ops::group::GroupPlan;
use crate::ops::scan::{Manner, Walk};
use crate::ops::write::record_bytes;
use crate::options::MAX_KEY_BYTES;
use crate::results::{Claim, Claimed, What, misused};
use crate::stats::Counters;
use crate::sync::WordIndex;
use crate::types::{KeyRange, RequestId};
use crate::wal::Op;

/// Most keys of one chunk.
const CHUNK_KEYS: usize = 128;
/// The same of a request with an id, which is one chunk, so that it has one answer.
const REQUEST_KEYS: usize = 1024;

impl Core {
    /// Removes at most `max_keys` keys from the front of the range, and at least looks at some.
    pub(crate) fn delete_range(&self, range: &KeyRange, max_keys: usize) -> Result<RangeDeleted> {
        let mut answer =
            RangeDeleted { covered_to: range.start.clone(), ..RangeDeleted::default() };
        let mut left = max_keys.max(1);
        while !answer.done && left > 0 {
            let rest = KeyRange { start: answer.covered_to.clone(), end: range.end.clone() };
            let chunk = match self.delete_chunk(&rest, left.min(CHUNK_KEYS), None) {
                Ok(chunk) => chunk,
                // What is done is done: the next call gets the error.
                Err(_) if answer.deleted > 0 => break,
                Err(error) => return Err(error),
            };
            left = left.saturating_sub(chunk.deleted.max(1) as usize);
            answer.deleted += chunk.deleted;
            answer.covered_to = chunk.covered_to;
            answer.done = chunk.done;
            answer.lsn = answer.lsn.max(chunk.lsn);
        }
        Counters::add(&self.store.counters.range_deletes, 1);
        Ok(answer)
    }

    /// One chunk, once: again with the same id, it answers the same.
    pub(crate) fn delete_range_once(
        &self,
        range: &KeyRange,
        max_keys: usize,
        request: &RequestId,
    ) -> Result<RangeDeleted> {
        // The answer may hold it.
        let (bytes, most) = (range.end.len(), MAX_KEY_BYTES + 1);
        if bytes > most {
            return Err(Error::invalid(format!(
                "end: {bytes} bytes are above the limit of {most}"
            )));
        }
        match self.store.results.claim(request, key_hash(&range.start))? {
            Claimed::New(claim) => {
                let most = max_keys.clamp(1, REQUEST_KEYS);
                let answer = self.delete_chunk(range, most, Some(claim))?;
                Counters::add(&self.store.counters.range_deletes, 1);
                Ok(answer)
            }
            Claimed::Before(answer, lsn) => {
                let What::Range { deleted, done, covered_to } = answer.what else {
                    return Err(misused());
                };
                Ok(RangeDeleted { deleted, covered_to: covered_to.into_vec(), done, lsn })
            }
        }
    }

    fn delete_chunk(
        &self,
        range: &KeyRange,
        max_keys: usize,
        claim: Option<Claim<'_>>,
    ) -> Result<RangeDeleted> {
        self.check_writable()?;
        let mut keys: Vec<Vec<u8>> = Vec::new();
        let walk = self.walk_over(range, Manner::SERVED, |visited| {
            if !visited.entry.is_tombstone() {
                keys.push(visited.key.to_vec());
            }
            Ok(if keys.len() == max_keys { Walk::Stop } else { Walk::On })
        })?;
        // A key that was already a tombstone may be one that no crash has made safe yet, whatever reads may show.
        let mut answer = RangeDeleted {
            deleted: 0,
            covered_to: walk.covered_to,
            done: walk.done,
            lsn: walk.lsn,
        };
        let what = |answer: &RangeDeleted| What::Range {
            deleted: answer.deleted,
            done: answer.done,
            covered_to: answer.covered_to.as_slice().into(),
        };
        if keys.is_empty() {
            if let Some(claim) = claim {
                let permit = self.acquire_log(record_bytes(&[], None) + Claim::LOG_BYTES)?;
                // Of no key: so that a checkpoint waits for the result.
                let held = self.stripes.lock([WordIndex::of(&range.start)]);
                let table = self.store.table.load_full();
                self.check_gaps(range, table.covering(range))?;
                for shard in table.covering(range) {
                    // Its answer is a change too.
                    shard.gate.check_write(shard.id)?;
                }
                let lsn = self.log_answer(permit, claim.prepare(what(&answer)));
                answer.lsn = answer.lsn.max(lsn);
                drop(held);
            }
            return Ok(answer);
        }
        // They are not counted: what has expired was gone.
        self.expire_before(keys.iter().map(Vec::as_slice));
        let answer_bytes = claim.as_ref().map_or(0, |_| Claim::LOG_BYTES);
        let ops: Vec<Op<'_>> = keys.iter().map(|key| Op::delete(key)).collect();
        let one_by_one: Vec<&[Op<'_>]> = ops.chunks(1).collect();
        loop {
            let permit = self.acquire_log(record_bytes(&one_by_one, None) + answer_bytes)?;
            let held = self.stripes.lock(keys.iter().map(|key| WordIndex::of(key)));
            let changes = keys.iter().map(|key| (key.as_slice(), None));
            let plans = match self.plan_group(changes)? {
                GroupPlan::Ready(plans) => plans,
                GroupPlan::Full(shard) => {
                    drop((held, permit));
                    self.make_room(&shard)?;
                    continue;
                }
            };
            // Keys that somebody else deleted meanwhile are safe with their own LSN.
            answer.lsn = answer.lsn.max(held.ticket());
            answer.deleted = plans.len() as u64;
            let prepared = claim.map(|claim| claim.prepare(what(&answer)));
            match (plans.is_empty(), prepared) {
                (true, None) => {}
                (true, Some(prepared)) => {
                    answer.lsn = answer.lsn.max(self.log_answer(permit, prepared));
                }
                (false, prepared) => {
                    answer.lsn = self.commit_group(held, permit, plans, prepared);
                }
            }
            return Ok(answer);
        }
    }
}
