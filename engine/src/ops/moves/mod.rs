//! Moving a shard between nodes, both sides; what callers may do is in [`crate::moves`].
//!
//! `judge` decides what happens to instances that are here already, `import` receives the copy, `past` receives older
//! changes, `states` says who may serve, `source` copies a shard and ends it here, `remove` drops instances, and
//! `results` takes the answers to requests along.
//!
//! Invariants:
//! - a state changes under the table lock, with the record that says so, and is seen when that is
//!   durable; so a checkpoint, which takes states and its place in the log under that lock, has
//!   exactly the states that the log before it says;
//! - an import goes through the log like any write, so what recovery does with it is no special
//!   case; its copied entries have revision 0 there, for they are no changes;
//! - lock order: a shard's `importing`, then as in [`core`](crate::core).

mod import;
mod judge;
mod past;
mod remove;
#[cfg(test)]
mod remove_test;
mod results;
mod source;
mod states;

use std::sync::Arc;

use crate::api::{InstanceInfo, MoveId};
use crate::core::Core;
use crate::error::{Error, ErrorKind, Result};
use crate::index::Shard;
use crate::types::{Life, Revision, ShardId};
use crate::wal::{Body, NewLife};

impl Core {
    /// See [`Engine::instances`](crate::Engine::instances).
    pub(crate) fn instances(&self) -> Vec<InstanceInfo> {
        let info = |shard: &Arc<Shard>| {
            let life = shard.life();
            InstanceInfo {
                shard: shard.id,
                instance: shard.instance,
                range: shard.range.clone(),
                epoch: shard.epoch(),
                state: life.state,
                by: life.by,
                at: if life.is_copying() { Revision(0) } else { life.at },
                revision: shard.revision.last(),
                expiry_ms: life.expiry_ms,
                live_bytes: shard.live_bytes(),
            }
        };
        self.store.table.load().shards().iter().map(info).collect()
    }

    /// The instance that this attempt has made here.
    fn instance_of(&self, id: ShardId, by: MoveId) -> Result<Arc<Shard>> {
        let shard = self.store.table.load().get(id).cloned();
        shard.filter(|shard| shard.life().by == by).ok_or_else(|| {
            superseded(id, by, "has no instance here: it was dropped, or is of another attempt")
        })
    }

    /// Logs another life of an instance and begins it when that is durable. The caller holds the
    /// table lock.
    fn change_life(&self, shard: &Shard, epoch: u64, life: Life) -> Result<()> {
        let new = NewLife { instance: shard.instance, epoch, life };
        let lsn = self.log_alone(Body::Life(new))?;
        self.wal.wait(lsn)?;
        shard.set_life(epoch, life);
        Ok(())
    }

    /// Waits for all that is in the log: what a call finds done may not be durable yet.
    fn wait_for_log(&self) -> Result<()> {
        self.wal.wait(self.wal.appended_lsn())
    }
}

/// Something else has taken the place of what the caller works on.
fn superseded(id: ShardId, by: MoveId, why: &str) -> Error {
    let MoveId { operation, attempt } = by;
    let what = format!("attempt {attempt} of operation {operation} on shard {id} {why}");
    Error::new(ErrorKind::Superseded, what)
}
