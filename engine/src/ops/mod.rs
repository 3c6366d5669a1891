//! One operation per file; each reads like the numbered steps of the design.
//!
//! Invariant: a write applies, then logs, all under its stripes; it is acknowledged by whoever
//! waits for the LSN that it returns.

mod change_table;
mod checksum;
mod create_shard;
pub(crate) mod defragment;
mod delete_range;
#[cfg(test)]
mod delete_range_test;
pub(crate) mod expire;
#[cfg(test)]
mod expire_test;
mod get;
mod get_each;
mod group;
mod increment;
mod look_ahead;
mod merge;
pub(crate) mod moves;
mod policy;
#[cfg(test)]
mod policy_test;
mod reorganize;
#[cfg(test)]
mod reorganize_test;
mod scan;
mod scan_path;
mod show;
mod split;
mod split_key;
mod write;
mod write_batch;
mod write_batch_if;

#[cfg(test)]
mod straggler_test;
#[cfg(test)]
mod waiting_test;

pub(crate) use scan::Walk;

#[cfg(test)]
#[cfg(not(shuttle))]
mod cold_test;
