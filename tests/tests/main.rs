//! The whole service as processes, a module for each subject. One program, so that it is linked once;
//! `cargo test -p vmemkv-tests --test service split::` runs those of one module.
//!
//! Invariant: who has a cluster, or a limit of time, takes a [`turn`](vmemkv_tests::turn) first.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod backup;
mod bad_input;
mod chaos;
mod counters;
mod drain;
mod expiry;
mod idle;
mod import;
mod kill;
mod logs;
mod moves;
mod pinning;
mod recover;
mod repair;
mod router_buffers;
mod routers;
mod scans;
mod server_restart;
mod split;
mod tls;
mod tokens;
mod torture;
mod watch;
mod watch_memory;
