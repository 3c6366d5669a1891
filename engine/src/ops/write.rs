//! Put and delete of one key, with or without a condition.
//!
//! Invariant: a write whose condition fails, or that finds nothing to delete, is a read: its
//! ticket is the newest LSN of the key's word. With a request id it is logged all the same, with its
//! answer: a late copy of the request must not find that it would be applied now.

use std::sync::atomic::Ordering;

use smallvec::SmallVec;

use crate::api::{Condition, Written};
use crate::core::Core;
use crate::error::Result;
use crate::index::{RevisionCounter, Shard, Slot, key_hash};
use crate::ops::group::op;
use crate::results::{Claim, Claimed, Prepared, What, misused};
use crate::stats::Counters;
use crate::store::{Planned, Store};
use crate::sync::epoch;
use crate::sync::{Held, WordIndex};
use crate::types::{InstanceId, Lsn, RequestId, Revision, Value};
use crate::wal::{Body, Op, Permit, Record, Section};

impl Core {
    /// Sets a key.
    pub(crate) fn put(&self, key: &[u8], value: &[u8], condition: &Condition) -> Result<Written> {
        self.write(key, Some(Value::lasting(value)), condition, None)
    }

    /// Removes a key.
    pub(crate) fn delete(&self, key: &[u8], condition: &Condition) -> Result<Written> {
        self.write(key, None, condition, None)
    }

    /// Sets a key or removes it (`None`); with a request id, once.
    pub(crate) fn write(
        &self,
        key: &[u8],
        value: Option<Value<'_>>,
        condition: &Condition,
        request: Option<&RequestId>,
    ) -> Result<Written> {
        // 1. Limits and state before anything is touched; room is waited for without a stripe.
        Store::check_key(key)?;
        value.map_or(Ok(()), |value| Store::check_value(value.bytes))?;
        if value.is_none() || *condition != Condition::None {
            self.expire_before([key]);
        }
        let smaller = value.and_then(|value| self.store.options.compression.pack(value.bytes));
        let value = value.map(|value| value.or_smaller(smaller.as_ref()));
        let ops = [op((key, value))];
        let bytes = record_bytes(&[&ops], None) + request.map_or(0, |_| Claim::LOG_BYTES);
        let word = WordIndex::of(key);
        let mut no_space = None;
        loop {
            self.check_writable()?;
            if value.is_some() {
                self.check_space()?;
            }
            let permit = self.acquire_log(bytes)?;
            // 2. The stripe, then shard and regions as one pointer, then the entry.
            let held = self.stripes.lock([word]);
            let claimed = request.map(|id| self.store.results.claim(id, key_hash(key)));
            let claim = match claimed.transpose()? {
                None => None,
                Some(Claimed::New(claim)) => Some(claim),
                Some(Claimed::Before(answer, lsn)) => {
                    return self.repeat(key, answer.what, lsn, &held);
                }
            };
            if claim.is_some() {
                // Its answer is a change too, even if it changes no key.
                let shard = self.store.shard_of(key)?;
                shard.gate.check_write(shard.id)?;
            }
            if let Some(refused) = self.refuse(key, condition)? {
                Counters::add(&self.store.counters.conditions_failed, 1);
                let what = || What::refused(refused.current.as_deref(), refused.existed);
                let lsn = self.answer_unchanged(permit, &held, claim, what);
                return Ok(Written { lsn, ..refused });
            }
            self.check_memory(key, value)?;
            let plan = match self.store.plan(key, value) {
                Ok(Planned::Ready(plan)) => plan,
                Err(error) if self.tries_again(&error, &mut no_space) => {
                    drop((held, permit));
                    self.wait_a_moment();
                    continue;
                }
                Err(error) => return Err(error),
                Ok(Planned::Full(shard)) => {
                    drop(held);
                    drop(permit);
                    self.make_room(&shard)?;
                    continue;
                }
            };
            let existed = plan.existed;
            if plan.is_nothing() {
                let what = || What::Applied { existed };
                let lsn = self.answer_unchanged(permit, &held, claim, what);
                return Ok(Written { applied: true, existed, current: None, lsn });
            }
            // 3. Apply, and 4. log, before the stripe is let go.
            let shard = plan.shard.clone();
            let grown = usize::from(plan.grows());
            let answer = claim.map(|claim| claim.prepare(What::Applied { existed }));
            let in_flight = self.in_flight(held);
            let [op] = ops;
            let op = in_flight.apply(plan).map_or(op, |at| op.refer(at));
            let lsn = self.log(permit, &[(&shard, &[op])], answer);
            in_flight.commit(lsn);
            // 5. The caller waits for the LSN and acknowledges.
            self.trigger(&shard, grown);
            return Ok(Written { applied: true, existed, current: None, lsn });
        }
    }

    /// The answer when `condition` does not hold. Call under the key's stripe.
    pub(super) fn refuse(&self, key: &[u8], condition: &Condition) -> Result<Option<Written>> {
        let refused = |current: Option<Vec<u8>>| {
            Some(Written { applied: false, existed: current.is_some(), current, lsn: Lsn(0) })
        };
        Ok(match condition {
            Condition::None => None,
            Condition::IfPresent => {
                if self.exists(key)? {
                    None
                } else {
                    refused(None)
                }
            }
            Condition::IfAbsent => {
                if self.exists(key)? {
                    refused(self.store.read_applied(key)?)
                } else {
                    None
                }
            }
            Condition::IfValueEquals(expected) => {
                let current = self.store.read_applied(key)?;
                if current.as_ref() == Some(expected) { None } else { refused(current) }
            }
        })
    }

    /// Whether a key is there. Call under its stripe.
    pub(super) fn exists(&self, key: &[u8]) -> Result<bool> {
        let slot = self.store.served_slot_of(key, &epoch::pin())?;
        Ok(slot.is_some_and(|slot| !matches!(slot, Slot::Tombstone)))
    }

    /// What a put or delete was answered before. Under the key's stripe.
    fn repeat(&self, key: &[u8], what: What, lsn: Lsn, held: &Held<'_>) -> Result<Written> {
        let refused = |existed, current| Written { applied: false, existed, current, lsn };
        match what {
            What::Applied { existed } => Ok(Written { applied: true, existed, current: None, lsn }),
            What::Missing => Ok(refused(false, None)),
            What::Present => Ok(refused(true, None)),
            What::Met(Some(value)) => Ok(refused(true, Some(value.into_vec()))),
            // Too long to be kept: what is there now is as good as what was there then.
            What::Met(None) => {
                let current = self.store.read_applied(key)?;
                Ok(Written { lsn: lsn.max(held.ticket()), ..refused(true, current) })
            }
            _ => Err(misused()),
        }
    }

    /// The LSN of a call that changed nothing; `what` it answers is logged if it has a request id, for retries.
    pub(super) fn answer_unchanged(
        &self,
        permit: Permit<'_>,
        held: &Held<'_>,
        claim: Option<Claim<'_>>,
        what: impl FnOnce() -> What,
    ) -> Lsn {
        let lsn = held.ticket();
        claim.map_or(lsn, |claim| lsn.max(self.log_answer(permit, claim.prepare(what()))))
    }

    /// Logs the answer of a request that changed nothing. The caller holds a stripe, so that a
    /// checkpoint waits for both.
    pub(crate) fn log_answer(&self, permit: Permit<'_>, answer: Prepared<'_>) -> Lsn {
        self.log(permit, &[], Some(answer))
    }

    /// Logs applied operations, by shard, as one record. Under their stripes; cannot fail.
    pub(crate) fn log(
        &self,
        mut permit: Permit<'_>,
        parts: &[(&Shard, &[Op<'_>])],
        answer: Option<Prepared<'_>>,
    ) -> Lsn {
        let ops: SmallVec<[&[Op<'_>]; 1]> = parts.iter().map(|(_, ops)| *ops).collect();
        permit.shrink(record_bytes(&ops, answer.as_ref().map(Prepared::bytes)));
        // A shard's revisions are in log order: its counter is held while both are taken. Parts are
        // in key order, so two batches take the locks in the same order.
        let counters: SmallVec<[&RevisionCounter; 1]> =
            parts.iter().map(|(shard, _)| &shard.revision).collect();
        let (reservation, sections) = RevisionCounter::lock_all(&counters, |mut counters| {
            let reservation = self.wal.reserve(permit);
            let mut sections: SmallVec<[Section<'_>; 1]> = SmallVec::new();
            for (number, (shard, ops)) in parts.iter().enumerate() {
                let count = ops.len() as u64;
                let first_revision = counters.take(number, count);
                // Between reserve and publish: see the feed's waiters.
                shard.last_change.store(first_revision.0 + count - 1, Ordering::Release);
                let instance = shard.log_name.of(ops.first().map_or(&[], |op| op.key));
                sections.push(Section { instance, first_revision, ops });
            }
            (reservation, sections)
        });
        let Some(answer) = answer else {
            let body = Body::Write(&sections);
            return reservation.publish(&Record { body, request: RequestId::default() });
        };
        let body = Body::Answer { answer: answer.bytes(), sections: &sections };
        let lsn = reservation.publish(&Record { body, request: answer.id() });
        answer.logged(lsn);
        lsn
    }
}

/// Room that a record of these operations takes, each slice as a section of its own.
pub(crate) fn record_bytes(parts: &[&[Op<'_>]], answer: Option<&[u8]>) -> usize {
    let section = |ops| Section { instance: InstanceId(0), first_revision: Revision(0), ops };
    let sections: SmallVec<[Section<'_>; 1]> = parts.iter().map(|ops| section(*ops)).collect();
    let body = match answer {
        None => Body::Write(&sections),
        Some(answer) => Body::Answer { answer, sections: &sections },
    };
    Record { body, request: RequestId::default() }.encoded_len()
}
