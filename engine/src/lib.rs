//! The storage engine of vmemkv: keys in RAM (T1), values in a log on a local drive (T2), every
//! acknowledged write in a write-ahead log (WAL). A plain synchronous library, usable alone: start
//! at [`Engine`].
//!
//! ARCHITECTURE.md says what each module owns and who imports whom: `index`, `value_log` and `wal` never import each
//! other; `store` joins the first two, `ops` adds the third.

mod api;
mod backup;
mod checkpoint;
mod compression;
mod core;
#[cfg(test)]
mod core_test;
mod directory;
mod engine;
mod error;
#[cfg(all(test, shuttle))]
mod explore_test;
mod feed;
mod identity;
mod index;
pub mod io;
mod jobs;
mod load_index;
mod memory;
mod moves;
pub mod offline;
mod once;
mod opening;
mod ops;
mod options;
mod recovery;
mod replay;
mod results;
mod shard_changes;
mod space;
mod stats;
mod store;
mod sync;
mod table_state;
mod tally;
mod types;
mod value_log;
mod verify;
mod wal;

pub use api::*;
pub use backup::{
    BackupFolder, BackupOptions, BackupPart, BackupShard, BackupState, BackupWriter, Restored,
    Stored,
};
pub use engine::Engine;
pub use error::{Error, ErrorKind, Result};
pub use feed::{Change, ChangeKind, Changes, ChangesWait, Stretch};
pub use io::memory_limit_bytes;
pub use memory::keep_heap_small;
pub use options::*;
pub use shard_changes::{Freeze, ShardChange};
pub use space::LogHold;
pub use stats::{CounterValues, DiskStats, IndexStats, State, Stats, ValueLogStats, WalStats};
pub use sync::append_shown;
pub use types::{CheckpointId, InstanceId, KeyRange, Lsn, RequestId, Revision, ShardId};
pub use value_log::EXIT_BUS_ERROR;
