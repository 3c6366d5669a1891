//! The server of vmemkv: the gRPC service over one storage engine.
//!
//! A [`Server`] owns one data directory. It registers with a router, serves the shards that it is
//! given for as long as its lease lasts, and answers `Kv`, `NodeAdmin`, health and reflection on
//! its gRPC port, health and metrics on its HTTP port.
//!
//! Invariants: a write is acknowledged once it is as durable as
//! `server.engine.durability` asks; no request reaches the engine
//! unless the node owns its keys and holds a lease; gRPC types stop here, the engine knows none.

mod acknowledger;
mod clock;
mod config;
mod damage;
mod disk_usage;
mod engine_error;
mod engine_metrics;
mod error;
#[cfg(test)]
#[allow(dead_code, reason = "the tests of the engine use the rest")]
#[path = "../../engine/tests/support/gate.rs"]
mod gate;
mod health;
mod http;
mod io_pool;
mod latency;
mod layers;
mod metrics;
mod node;
mod opening;
mod operator_jobs;
mod orders;
mod ownership;
mod pinning;
mod rates;
mod registration;
mod server;
mod service;
mod shutdown;
mod throttles;

pub use config::{
    Compression, Config, DirectWrites, Durability, EngineConfig, LimitsConfig, ReadPolicy,
    Visibility,
};
pub use error::{Error, Result};
pub use opening::OnOpening;
pub use pinning::Pinning;
pub use rates::PrefixRate;
pub use server::{Registration, Server, StartOptions};
pub use service::kv::BATCH_GET_MESSAGE_BYTES;
pub use vmemkv_trace::SetLogFilter;
