//! How many bytes a second a job reads at most, because its caller says so.
//!
//! Invariant: a rest is taken in slices of at most [`MOST_REST`], so that a job that nobody wants any more ends
//! soon.

use std::time::{Duration, Instant};

/// Longest rest at once.
const MOST_REST: Duration = Duration::from_millis(200);
/// Shorter rests are added up: a timer overshoots by some 50 us, more than a small record is to take.
const LEAST_REST: Duration = Duration::from_millis(2);

/// A limit, and when the bytes so far had their time.
pub(crate) struct ReadLimit {
    /// 0: none.
    bytes_per_second: u64,
    due: Instant,
}

impl ReadLimit {
    /// For a job that begins now; 0: no limit.
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, due: Instant::now() }
    }

    /// The limit in bytes a second; 0: none.
    pub(crate) fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    /// To be called after so many more bytes: `rest` rests so long, or shorter, until they had their time, or it
    /// answers that the job ends.
    pub(crate) fn after(&mut self, bytes: u64, mut rest: impl FnMut(Duration) -> bool) {
        if self.bytes_per_second == 0 {
            return;
        }
        self.due = next_due(self.due, Instant::now(), bytes, self.bytes_per_second);
        loop {
            let left = self.due.saturating_duration_since(Instant::now());
            if left < LEAST_REST || !rest(left.min(MOST_REST)) {
                return;
            }
        }
    }
}

/// When bytes have had their time that were read until `now`, if those before had theirs at `due`: time in
/// which nothing was read is not made good.
fn next_due(due: Instant, now: Instant, bytes: u64, per_second: u64) -> Instant {
    // A century is as good as more, which an instant cannot hold.
    let seconds = (bytes as f64 / per_second as f64).min(3e9);
    due.max(now) + Duration::from_secs_f64(seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_take_their_time_and_idle_time_is_lost() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        assert_eq!(next_due(start, start, 500, 1000), start + second / 2);
        assert_eq!(next_due(start + second, start, 500, 1000), start + second * 3 / 2);
        assert_eq!(next_due(start, start + second, 500, 1000), start + second * 3 / 2);
        assert!(next_due(start, start, u64::MAX, 1) > start + second);
    }

    #[test]
    fn small_records_share_their_rests() {
        let (began, mut rests) = (Instant::now(), 0);
        let mut limit = ReadLimit::new(10_000_000);
        for _ in 0..10_000 {
            limit.after(100, |rest| {
                rests += 1;
                std::thread::sleep(rest);
                true
            });
        }
        assert!(rests <= 50, "{rests} rests");
        assert!(began.elapsed() >= Duration::from_millis(100) - LEAST_REST);
    }

    #[test]
    fn rests_are_short_and_end_with_the_job() {
        let mut asked = Vec::new();
        ReadLimit::new(1).after(1000, |rest| {
            asked.push(rest);
            asked.len() < 3
        });
        assert_eq!(asked, [MOST_REST; 3]);
        ReadLimit::new(0).after(1000, |_| panic!("there is no limit"));
    }
}
