//! A batch whose operations have conditions: all of them are applied if all conditions hold, else none.
//!
//! Invariants: a condition sees what the operations before it in the batch do; all are judged under the
//! stripes under which the batch is applied, so that no other write comes between.

use std::collections::HashMap;

use crate::api::{BatchWritten, Condition, ConditionalWrite, RefusedWrite, Written};
use crate::core::Core;
use crate::error::Result;
use crate::index::key_hash;
use crate::ops::write_batch::{LastChanges, Verdict, check};
use crate::results::{Claimed, What, misused};
use crate::stats::Counters;
use crate::sync::WordIndex;
use crate::types::{Lsn, RequestId, Value};

impl Core {
    /// Applies all operations if all conditions hold; with a request id, once.
    pub(crate) fn write_batch_if(
        &self,
        operations: &[ConditionalWrite<'_>],
        request: Option<&RequestId>,
    ) -> Result<BatchWritten> {
        let values = self.values_of(operations)?;
        let changes = check(operations.iter().map(|operation| operation.key).zip(values))?;
        let asks =
            |one: &&ConditionalWrite<'_>| one.value.is_none() || one.condition != Condition::None;
        self.expire_before(operations.iter().filter(asks).map(|one| one.key));
        for operation in operations {
            if matches!(operation.condition, Condition::IfValueEquals(_)) {
                // From the disk, if it must be, before others have to wait for it.
                self.get(operation.key)?;
            }
        }
        let repeats = changes.len() < operations.len();
        let mut met = None;
        let (what, lsn) = self.write_as_one(&changes, request, hash_all(&changes), &mut || {
            let (verdict, current) = self.judge(operations, repeats)?;
            met = current;
            Ok(verdict)
        })?;
        self.batch_answer(operations, what, lsn, met)
    }

    /// What these operations were answered under this id; `None`: they have not been done.
    pub(crate) fn batch_if_before(
        &self,
        operations: &[ConditionalWrite<'_>],
        request: &RequestId,
    ) -> Result<Option<BatchWritten>> {
        let values = self.values_of(operations)?;
        let changes = check(operations.iter().map(|operation| operation.key).zip(values))?;
        let held = self.stripes.lock(changes.keys().map(|key| WordIndex::of(key)));
        match self.store.results.claim(request, hash_all(&changes))? {
            Claimed::New(_) => Ok(None),
            Claimed::Before(answer, lsn) => {
                drop(held);
                self.batch_answer(operations, answer.what, lsn, None).map(Some)
            }
        }
    }

    /// The new values, with the times at which they expire.
    fn values_of<'a>(&self, operations: &[ConditionalWrite<'a>]) -> Result<Vec<Option<Value<'a>>>> {
        let value_of = |operation: &ConditionalWrite<'a>| {
            let expiry_ms = operation.ttl_ms.map_or(Ok(0), |ttl_ms| self.expiry_after(ttl_ms))?;
            Ok(operation.value.map(|bytes| Value::expiring(bytes, expiry_ms)))
        };
        operations.iter().map(value_of).collect()
    }

    /// The answer to a batch. `met`: the value that a condition has just met. Without any stripe: it may read a key
    /// that has expired, and so delete it.
    fn batch_answer(
        &self,
        operations: &[ConditionalWrite<'_>],
        what: What,
        lsn: Lsn,
        met: Option<Vec<u8>>,
    ) -> Result<BatchWritten> {
        match what {
            What::BatchIf { removed } => {
                let removed = (0..operations.len()).map(|at| removed.contains(at)).collect();
                Ok(BatchWritten { refused: None, removed, lsn })
            }
            What::RefusedInBatch { operation, by } => {
                let operation = usize::from(operation);
                let Some(refused) = operations.get(operation) else { return Err(misused()) };
                let current = match (met, *by) {
                    (Some(value), _) => Some(value),
                    (None, What::Met(Some(value))) => Some(value.into_vec()),
                    // Too long to be kept: what is there now is as good as what was there then.
                    (None, What::Met(None)) => self.get(refused.key)?,
                    (None, _) => None,
                };
                let refused = Some(RefusedWrite { operation, current });
                Ok(BatchWritten { refused, removed: Vec::new(), lsn })
            }
            _ => Err(misused()),
        }
    }

    /// Whether all conditions hold, and the value that the first one met which does not. `repeats`: some
    /// key comes more than once. Call under the stripes of all keys.
    fn judge(
        &self,
        operations: &[ConditionalWrite<'_>],
        repeats: bool,
    ) -> Result<(Verdict, Option<Vec<u8>>)> {
        // What the operations before have made of their keys.
        let mut changed: HashMap<&[u8], Option<&[u8]>> = HashMap::new();
        let mut removed = Vec::new();
        for (at, ConditionalWrite { key, value, condition, .. }) in operations.iter().enumerate() {
            let before = changed.get(key).copied();
            let refused = match before {
                Some(current) => refuse(condition, current),
                None => self.refuse(key, condition)?,
            };
            if let Some(refused) = refused {
                Counters::add(&self.store.counters.conditions_failed, 1);
                let by = What::refused(refused.current.as_deref(), refused.existed);
                // The limit of a batch is far below that of the type.
                let what = What::RefusedInBatch { operation: at as u16, by: Box::new(by) };
                return Ok((Verdict::Refuse(what), refused.current));
            }
            let is_there = || before.map_or_else(|| self.exists(key), |value| Ok(value.is_some()));
            if value.is_none() && is_there()? {
                removed.push(at);
            }
            if repeats {
                changed.insert(*key, *value);
            }
        }
        let removed = removed.into_iter().collect();
        Ok((Verdict::Apply(What::BatchIf { removed }), None))
    }
}

/// Of all keys: a batch with one key more is another one.
fn hash_all(changes: &LastChanges<'_>) -> u64 {
    changes.keys().fold(0, |hash: u64, key| hash.rotate_left(5) ^ key_hash(key))
}

/// The answer when `condition` does not hold for a value, or for a key without one.
fn refuse(condition: &Condition, current: Option<&[u8]>) -> Option<Written> {
    let holds = match condition {
        Condition::None => true,
        Condition::IfAbsent => current.is_none(),
        Condition::IfPresent => current.is_some(),
        Condition::IfValueEquals(expected) => current == Some(expected.as_slice()),
    };
    let current = current.map(<[u8]>::to_vec);
    (!holds).then(|| Written { applied: false, existed: current.is_some(), current, lsn: Lsn(0) })
}
