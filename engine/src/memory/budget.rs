//! The indexes' part of the memory that this process may take.
//!
//! Invariant: the answer is never 0.

use crate::io::memory_limit_bytes;

/// Threads, connections, requests under way: what a process takes that holds no keys.
const PROCESS_BYTES: u64 = 64 << 20;

/// The budget of the indexes of an engine whose rings and buffers take `buffers_bytes`.
pub(crate) fn default_budget(buffers_bytes: u64) -> u64 {
    memory_limit_bytes().map_or(u64::MAX, |limit| budget(limit, buffers_bytes))
}

/// The indexes' part of `limit` bytes: all but the buffers, the process itself and an eighth for
/// what the allocator loses and the page cache of what is being written. At least a quarter: where
/// the rest does not fit either, no budget helps.
fn budget(limit: u64, buffers_bytes: u64) -> u64 {
    let rest = buffers_bytes.saturating_add(PROCESS_BYTES).saturating_add(limit / 8);
    limit.saturating_sub(rest).max(limit / 4).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_is_left_out_and_something_always_remains() {
        assert_eq!(budget(1 << 30, 32 << 20), (1 << 30) - (32 << 20) - (64 << 20) - (128 << 20));
        assert_eq!(budget(64 << 20, 32 << 20), 16 << 20);
        assert_eq!(budget(1, u64::MAX), 1);
        assert!(budget(u64::MAX, 0) > 1 << 60);
    }
}
