//! The client against a cluster that is only played ([`fake`]), a module for each subject. One program, so that
//! it is linked once and tests that wait run beside others; `cargo test -p vmemkv-client --test client scans::`
//! runs those of one module.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod atomic;
mod batches;
mod fake;
mod key_order;
mod names;
mod outcomes;
mod routing;
mod scans;
mod sizes;
mod together;
mod traces;
mod watch;
