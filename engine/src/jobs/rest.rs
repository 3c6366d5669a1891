//! [`Rest`]: whether the engine has had next to nothing to do for a while. Pure.
//!
//! Invariant: a long rest earns nothing: the first second of work ends it.

use std::time::{Duration, Instant};

/// Longer than the pauses of who is at work.
const LEAST: Duration = Duration::from_secs(10);
/// So many operations a second are no work: probes, or somebody who looks around.
const IDLE_PER_S: u64 = 10;

/// What is known of the operations of readers and writers.
#[derive(Debug)]
pub(super) struct Rest {
    /// When work was last seen.
    since: Instant,
    /// Operations up to `counted_at`, which is a second ago or at the last look.
    counted: u64,
    counted_at: Instant,
}

impl Rest {
    /// Of an engine that opens `now`.
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, counted: 0, counted_at: now }
    }

    /// Whether the engine rests `now`, with so many operations since it was opened.
    pub(super) fn look(&mut self, operations: u64, now: Instant) -> bool {
        let seconds = now.saturating_duration_since(self.counted_at).as_secs();
        if operations.saturating_sub(self.counted) > IDLE_PER_S * seconds.max(1) {
            self.since = now;
        }
        if seconds > 0 {
            (self.counted, self.counted_at) = (operations, now);
        }
        now.saturating_duration_since(self.since) >= LEAST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds in which it rests, with looks `each_ms` and the operations of each second.
    fn rests(each_ms: u64, load: impl Fn(u64) -> u64) -> Vec<u64> {
        let start = Instant::now();
        let (mut rest, mut thousandths, mut seconds) = (Rest::new(start), 0, Vec::new());
        for ms in (each_ms..=100_000).step_by(each_ms as usize) {
            thousandths += load((ms - 1) / 1000) * each_ms;
            if rest.look(thousandths / 1000, start + Duration::from_millis(ms)) && ms % 1000 == 0 {
                seconds.push(ms / 1000);
            }
        }
        seconds
    }

    #[test]
    fn a_few_operations_are_no_work_and_one_busy_second_is_however_often_it_is_looked() {
        for each_ms in [5, 1000] {
            assert_eq!(rests(each_ms, |_| 10), Vec::from_iter(10..=100));
            assert_eq!(rests(each_ms, |_| 11), []);
            let expected = Vec::from_iter((10..=80).chain(91..=100));
            assert_eq!(rests(each_ms, |second| if second == 80 { 50 } else { 0 }), expected);
        }
    }
}
