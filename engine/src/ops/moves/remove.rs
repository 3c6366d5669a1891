//! Giving an instance up, with all its data.
//!
//! 1. Take it out of the table; pass the stripes: nobody works with it any more.
//! 2. Log that, under the same table lock; wait until it is durable.
//! 3. Count all that it points to as dead. Segments that become empty are freed by a checkpoint that
//!    begins after that, so its manifest does not name the instance, and its place in the log is
//!    behind the record.
//!
//! Invariants: a crash leaves all of the instance or nothing; its index files go with the next
//! checkpoint.

use std::sync::Arc;

use crate::api::{InstanceState, MoveId};
use crate::core::Core;
use crate::error::{Error, ErrorKind, Result};
use crate::types::{InstanceId, Life, ShardId};
use crate::wal::{Body, Record, RequestId};

/// How often an instance is looked for anew when others take shards away meanwhile.
const ROUNDS: usize = 16;

impl Core {
    /// See [`Engine::drop_import`](crate::Engine::drop_import).
    pub(crate) fn drop_import(&self, id: ShardId, by: MoveId) -> Result<()> {
        let decide = |_, life: &Life| match life.state {
            InstanceState::Import | InstanceState::Ready if life.by == by => Ok(true),
            InstanceState::Own if life.by == by => {
                let what = format!("shard {id} is served here: the move is over");
                Err(Error::new(ErrorKind::AlreadyDone, what))
            }
            _ => Ok(false),
        };
        self.remove_if(id, &decide).map(drop)
    }

    /// See [`Engine::drop_shard`](crate::Engine::drop_shard).
    pub(crate) fn drop_shard(&self, id: ShardId, epoch: u64) -> Result<usize> {
        let decide = |its_epoch, life: &Life| match life.state {
            _ if its_epoch > epoch => Ok(false),
            InstanceState::Sealed => Ok(true),
            InstanceState::Own => Err(Error::invalid(format!(
                "shard {id} is served here under epoch {its_epoch}: it was not sealed"
            ))),
            // Somebody else's to drop: it may be about to be owned.
            InstanceState::Import | InstanceState::Ready => Ok(false),
        };
        self.remove_if(id, &decide).map(usize::from)
    }

    /// Removes the shard's instance if `decide` says so of its epoch and life; whether it did.
    fn remove_if(&self, id: ShardId, decide: &dyn Fn(u64, &Life) -> Result<bool>) -> Result<bool> {
        for _ in 0..ROUNDS {
            let state = self.table_lock.lock();
            self.check_writable()?;
            let found = self
                .store
                .table
                .load()
                .get(id)
                .map(|shard| (shard.instance, shard.epoch(), shard.life()));
            let wanted = match &found {
                Some((_, epoch, life)) => decide(*epoch, life)?,
                None => false,
            };
            drop(state);
            let Some((instance, _, life)) = found.filter(|_| wanted) else {
                // Somebody may have dropped it just now.
                self.wait_for_log()?;
                return Ok(false);
            };
            if self.remove(id, instance, life)? {
                return Ok(true);
            }
        }
        let what = format!("shard {id} changes all the time; try again");
        Err(Error::new(ErrorKind::Unavailable, what))
    }

    /// Removes an instance that lives this life, the one that was judged under the table lock; false when it does not any more.
    pub(crate) fn remove(&self, id: ShardId, instance: InstanceId, life: Life) -> Result<bool> {
        let mut removed = None;
        let result = self.change_table(0, &[id], &mut |_, table, shards| {
            let shard = &shards[0];
            if shard.instance != instance || shard.life() != life {
                return Ok(self.wal.appended_lsn());
            }
            let body = Body::Drop { instance };
            let record = Record { body, request: RequestId::default() };
            let new_table = Arc::new(table.replace(&[instance], [])?);
            let permit = self.wal.acquire(record.encoded_len())?;
            // 1.
            self.store.table.store(new_table);
            self.stripes.pass();
            shard.retire();
            removed = Some(Arc::clone(shard));
            // 2.
            Ok(self.wal.reserve(permit).publish(&record))
        });
        match (result, &removed) {
            (Ok(_), None) => Ok(false),
            // It was gone before.
            (Err(error), None) if error.kind() == ErrorKind::InvalidArgument => Ok(false),
            (Err(error), None) => Err(error),
            (result, Some(shard)) => {
                // 3. Also if the log has failed: it is out of the table.
                self.store.bury(shard);
                self.space.note_leftovers();
                self.recount_memory();
                result.map(|_| true)
            }
        }
    }
}
