//! Tests that take minutes: a crash at each step of splits, merges and moves, and servers that break a rule.
//!
//! Built with `--features crashes`; a program of its own, for the others are built without.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod chaos_broken;
mod dev_split_crashes;
mod merge_crashes;
mod move_crashes;
mod split_crashes;
