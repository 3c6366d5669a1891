//! The commands against the live service: each test starts `vmemkv dev` on free ports.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod data;
mod import_export;
mod mistakes;
mod processes;
mod service;
mod terminal;
mod tls;
