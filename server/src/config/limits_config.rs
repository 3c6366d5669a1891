//! The part of the configuration that bounds what clients can ask of a server.
//!
//! Invariants: every queue, window and count of the service is bounded by one of these; limits of
//! the API itself (key, value, message, frame) are fixed and not here.

use serde::{Deserialize, Serialize};
use vmemkv_secure::Buffers;

use crate::error::{Error, Result};
use crate::rates::PrefixRate;

/// Limits of the service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsConfig {
    /// Most calls under way in the process; beyond it they get RESOURCE_EXHAUSTED. Single calls, streams of batches,
    /// watches with scans and checksums, and calls of operators and peers each count for themselves.
    pub max_concurrent_calls: usize,
    /// Most memory of requests that are not done and of answers that nobody has read, bytes; one connection gets up to a
    /// third of it. Not set: a 16th of the memory that the process may take, and 256 MiB at least.
    pub buffer_bytes: Option<u64>,
    /// Most streams of one connection at a time.
    pub max_concurrent_streams: u32,
    /// Most frames of one BatchGet or BatchPut stream, or scans of one BatchScan stream, under way
    /// at a time; more wait in the transport, but for as many again that BatchGet reads ahead.
    pub frames_in_flight: usize,
    /// Operations a second that this server does on the keys of a prefix, whoever asks.
    pub prefixes: Vec<PrefixRate>,
    /// Calls, and frames of batches, that take so long are logged, milliseconds; 0: none.
    pub slow_request_ms: u64,
    /// A watcher that takes no changes for so long is cut, milliseconds; it may go on behind its last token.
    pub slow_watcher_ms: u64,
    /// Most bytes of past changes that a shard takes along when it moves, the newest, for watchers that are
    /// behind; 0: none, and they begin anew.
    pub moved_changes_bytes: u64,
    /// HTTP/2 window of one stream, bytes.
    pub stream_window_bytes: u32,
    /// HTTP/2 window of one connection, bytes.
    pub connection_window_bytes: u32,
    /// How often an idle connection is pinged, milliseconds.
    pub keepalive_ms: u64,
    /// After this time a connection is asked to end, milliseconds; 0: never.
    pub connection_age_ms: u64,
    /// A connection that has been asked to end is cut after this time, milliseconds; 0: never.
    pub connection_age_grace_ms: u64,
}

impl Default for LimitsConfig {
    fn default() -> Self {
        Self {
            max_concurrent_calls: 16_384,
            buffer_bytes: None,
            max_concurrent_streams: 1024,
            frames_in_flight: 16,
            prefixes: Vec::new(),
            slow_request_ms: 1000,
            slow_watcher_ms: 60_000,
            moved_changes_bytes: 32 << 20,
            stream_window_bytes: 1 << 20,
            connection_window_bytes: 64 << 20,
            keepalive_ms: 20_000,
            connection_age_ms: 0,
            connection_age_grace_ms: 0,
        }
    }
}

impl LimitsConfig {
    /// Those that `buffer_bytes` bounds.
    pub(crate) fn buffers(&self) -> Buffers {
        let by_memory = || Buffers::default_bytes(vmemkv_engine::memory_limit_bytes());
        Buffers::new("server.limits.buffer_bytes", self.buffer_bytes.unwrap_or_else(by_memory))
    }

    /// Checks the limits; the error names the one at fault.
    pub fn validate(&self) -> Result<()> {
        let wrong = |what: &str| Err(Error::Config(format!("limits.{what}")));
        if self.max_concurrent_calls == 0 {
            return wrong("max_concurrent_calls: must be at least 1");
        }
        if self.buffer_bytes.is_some_and(|bytes| bytes < Buffers::LEAST_BYTES) {
            return wrong("buffer_bytes: must be at least 256 MiB");
        }
        for (at, PrefixRate { prefix, .. }) in self.prefixes.iter().enumerate() {
            if self.prefixes[..at].iter().any(|before| before.prefix == *prefix) {
                return wrong(&format!("prefixes: {prefix:?} is named twice"));
            }
        }
        if self.max_concurrent_streams == 0 {
            return wrong("max_concurrent_streams: must be at least 1");
        }
        if !(1..=1024).contains(&self.frames_in_flight) {
            return wrong("frames_in_flight: must be from 1 to 1024");
        }
        if self.slow_watcher_ms == 0 {
            return wrong("slow_watcher_ms: must be at least 1");
        }
        let windows = (1 << 16)..=(1 << 30);
        if !windows.contains(&self.stream_window_bytes) {
            return wrong("stream_window_bytes: must be from 64 KiB to 1 GiB");
        }
        if !windows.contains(&self.connection_window_bytes) {
            return wrong("connection_window_bytes: must be from 64 KiB to 1 GiB");
        }
        if self.connection_window_bytes < self.stream_window_bytes {
            return wrong("connection_window_bytes: must be at least stream_window_bytes");
        }
        if self.keepalive_ms < 1000 {
            return wrong("keepalive_ms: must be at least 1000");
        }
        Ok(())
    }
}
