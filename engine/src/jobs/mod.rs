//! Background work: who asks for it, who decides that it is due, who does it.
//!
//! Invariant: requests are bounded (one of a kind for each shard, one for the checkpoint) and never
//! block the writer that makes them.

mod closing;
mod expirer;
mod give_back;
pub(crate) mod order_policy;
mod orderer;
pub(crate) mod pace;
mod read_limit;
mod reclaim_policy;
mod reclaimer;
#[cfg(test)]
#[cfg(not(shuttle))]
mod reclaimer_test;
mod requests;
mod rest;
mod scheduler;
pub(crate) mod sharding;
pub(crate) mod triggers;
#[cfg(test)]
#[cfg(not(shuttle))]
mod unasked_test;

pub(crate) use closing::close_elsewhere;
pub(crate) use read_limit::ReadLimit;
pub(crate) use requests::{Next, Request, Requests, Wanted};
pub(crate) use scheduler::Scheduler;
