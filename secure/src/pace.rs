//! [`Pace`]: so many operations a second, for all that have the same token, or of the keys of a prefix.
//!
//! Invariants: after a rest at most a second's worth passes at once; then, on average, no more than the rate;
//! nothing is refused for its size, but whoever comes behind pays for it, so frames are done in [portions](Pace::portion).
//! Who is refused, or gives up waiting, has taken nothing: else retries alone could use up the rate.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use vmemkv_proto::{ApiError, ErrorKind};

const SECOND_NS: u64 = 1_000_000_000;
/// A single call waits no longer than this.
const PATIENCE_NS: u64 = SECOND_NS;
/// What a portion is worth at least: a single call has the patience for 64 of them.
const PORTION_NS: u64 = PATIENCE_NS / 64;

/// Calls and portions of frames that a rate has held up or refused in this process. Orders nothing.
static THROTTLED: AtomicU64 = AtomicU64::new(0);

/// So many operations a second; after a rest a second's worth passes at once.
pub struct Pace {
    /// Whose it is, for refusals.
    owner: String,
    /// Never 0. Orders nothing.
    per_s: AtomicU32,
    began: Instant,
    /// The time, after `began`, at which all that has passed is paid for. Orders nothing.
    paid_ns: AtomicU64,
}

impl Pace {
    /// One at which nothing has passed yet. `owner` begins the sentence of a refusal.
    pub fn new(owner: String, per_s: NonZeroU32) -> Self {
        Self { owner, per_s: per_s.get().into(), began: Instant::now(), paid_ns: AtomicU64::new(0) }
    }

    /// How many calls and portions of frames the rates of this process have held up or refused.
    pub fn throttled() -> u64 {
        THROTTLED.load(Ordering::Relaxed)
    }

    /// Another rate, for the turns that are taken from now on.
    pub(crate) fn set_per_s(&self, per_s: NonZeroU32) {
        self.per_s.store(per_s.get(), Ordering::Relaxed);
    }

    fn per_s(&self) -> u64 {
        self.per_s.load(Ordering::Relaxed).into()
    }

    /// The turn of a single call. If that is more than a second away: RESOURCE_EXHAUSTED, with the time after which
    /// to try again.
    pub fn call(&self) -> Result<Turn<'_>, ApiError> {
        let cost_ns = self.cost_ns(1);
        let wait = self.take(self.now_ns(), cost_ns, PATIENCE_NS).map_err(|left| {
            THROTTLED.fetch_add(1, Ordering::Relaxed);
            let message =
                format!("{} is good for {} operations a second", self.owner, self.per_s());
            ApiError::new(ErrorKind::ResourceExhausted, message)
                .with_not_applied()
                .with_retry_after_ms(u64::try_from(left.as_millis()).unwrap_or(u64::MAX).max(1))
        })?;
        Ok(self.turn(cost_ns, wait))
    }

    /// How many operations of a frame to take a turn for: all that may pass now, or so few that others, and the frame's
    /// own caller, do not wait long. Never 0.
    pub fn portion(&self) -> usize {
        self.portion_at(self.now_ns())
    }

    fn portion_at(&self, now_ns: u64) -> usize {
        let saved_ns = now_ns.saturating_sub(self.paid_ns.load(Ordering::Relaxed));
        let worth_ns = saved_ns.clamp(PORTION_NS, SECOND_NS);
        (worth_ns * self.per_s() / SECOND_NS).max(1) as usize
    }

    /// The turn of so many operations of a stream, however far away it is.
    pub fn frame(&self, operations: usize) -> Turn<'_> {
        let cost_ns = self.cost_ns(operations as u64);
        let (Ok(wait) | Err(wait)) = self.take(self.now_ns(), cost_ns, u64::MAX);
        self.turn(cost_ns, wait)
    }

    fn turn(&self, cost_ns: u64, wait: Duration) -> Turn<'_> {
        let at = (!wait.is_zero()).then(|| {
            THROTTLED.fetch_add(1, Ordering::Relaxed);
            tokio::time::Instant::now() + wait
        });
        Turn { pace: self, cost_ns, at }
    }

    fn cost_ns(&self, operations: u64) -> u64 {
        operations.saturating_mul(SECOND_NS) / self.per_s()
    }

    /// A second later than it is, so that the first second's worth passes at once.
    fn now_ns(&self) -> u64 {
        let elapsed = u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        elapsed.saturating_add(SECOND_NS)
    }

    /// How long to wait for a place; refused, and not taken, beyond `patience_ns`.
    fn take(&self, now_ns: u64, cost_ns: u64, patience_ns: u64) -> Result<Duration, Duration> {
        let mut paid_ns = self.paid_ns.load(Ordering::Relaxed);
        loop {
            let from_ns = paid_ns.max(now_ns.saturating_sub(SECOND_NS));
            let wait_ns = from_ns.saturating_sub(now_ns);
            if wait_ns > patience_ns {
                return Err(Duration::from_nanos(wait_ns - patience_ns));
            }
            let (order, next_ns) = (Ordering::Relaxed, from_ns.saturating_add(cost_ns));
            match self.paid_ns.compare_exchange_weak(paid_ns, next_ns, order, order) {
                Ok(_) => return Ok(Duration::from_nanos(wait_ns)),
                Err(now) => paid_ns = now,
            }
        }
    }
}

/// When some operations may be done. Dropped before that, it gives them back.
#[must_use]
pub struct Turn<'a> {
    pace: &'a Pace,
    cost_ns: u64,
    /// None: now.
    at: Option<tokio::time::Instant>,
}

impl Turn<'_> {
    /// Whether there is nothing to wait for.
    pub fn is_now(&self) -> bool {
        self.at.is_none()
    }

    /// Waits for it.
    pub async fn wait(self) {
        Self::wait_for_all(&mut [self]).await;
    }

    /// Waits for the last of them; until then all can be given back.
    pub async fn wait_for_all(turns: &mut [Self]) {
        if let Some(last) = turns.iter().filter_map(|turn| turn.at).max() {
            tokio::time::sleep_until(last).await;
        }
        for turn in turns {
            turn.cost_ns = 0;
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if self.cost_ns > 0 {
            self.pace.paid_ns.fetch_sub(self.cost_ns, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pace(per_s: u32) -> Pace {
        Pace::new("it".into(), NonZeroU32::new(per_s).unwrap())
    }

    #[test]
    fn no_more_than_the_rate_passes_after_the_first_second() {
        let pace = pace(100);
        let (mut passed, mut waited) = (0, 0);
        // Somebody who asks every millisecond, for ten seconds.
        for now_ms in 1000..11_000 {
            match pace.take(now_ms * 1_000_000, pace.cost_ns(1), 0) {
                Ok(wait) => {
                    assert!(wait.is_zero());
                    passed += 1;
                }
                Err(_) => waited += 1,
            }
        }
        assert!((1095..=1101).contains(&passed), "{passed}");
        assert_eq!(passed + waited, 10_000);
        // And after a rest a second's worth again, not all that was missed.
        let rested =
            (0..1000).filter(|_| pace.take(100 * SECOND_NS, pace.cost_ns(1), 0).is_ok()).count();
        assert!((100..=101).contains(&rested), "{rested}");
    }

    #[test]
    fn what_is_large_passes_and_others_pay() {
        let pace = pace(10);
        let now = SECOND_NS;
        assert_eq!(pace.take(now, pace.cost_ns(4096), u64::MAX), Ok(Duration::ZERO));
        let wait = pace.take(now, pace.cost_ns(1), u64::MAX).unwrap();
        assert!(wait > Duration::from_secs(408) && wait < Duration::from_secs(410), "{wait:?}");
        let refused = pace.take(now, pace.cost_ns(1), PATIENCE_NS).unwrap_err();
        assert!(refused > Duration::from_secs(407), "{refused:?}");
        // Who was refused has taken nothing.
        assert_eq!(pace.take(now, pace.cost_ns(1), PATIENCE_NS).unwrap_err(), refused);
    }

    #[test]
    fn a_portion_is_what_was_saved_or_else_little() {
        let (fast, slow, now_ns) = (pace(6400), pace(1), 100 * SECOND_NS);
        for (taken, portion) in [(0, 6400), (6000, 400), (10_000, 100)] {
            for pace in [&fast, &slow] {
                pace.take(now_ns, pace.cost_ns(taken), u64::MAX).unwrap();
            }
            assert_eq!((fast.portion_at(now_ns), slow.portion_at(now_ns)), (portion, 1));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_gives_up_at_one_rate_has_taken_nothing_of_another() {
        let (free, owing) = (pace(1), pace(1));
        owing.frame(1000).wait().await;
        let mut turns = [free.frame(1000), owing.frame(1000)];
        let wait = tokio::time::timeout(Duration::from_secs(5), Turn::wait_for_all(&mut turns));
        assert!(wait.await.is_err());
        drop(turns);
        assert!(free.call().unwrap().is_now());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_waits_and_a_call_only_for_a_while() {
        let pace = pace(1);
        // The first second's worth, and the one that may be owed.
        pace.call().unwrap().wait().await;
        pace.call().unwrap().wait().await;
        let given_up = pace.frame(5);
        assert!(pace.call().is_err());
        drop(given_up);
        drop(pace.call().unwrap());
        pace.frame(5).wait().await;
        let refused = pace.call().err().unwrap();
        assert!(refused.not_applied && refused.retry_after_ms > Some(1000), "{refused:?}");
    }
}
