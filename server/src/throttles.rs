//! [`Throttles`]: the writers of a shard that is moved go no faster than its changes are sent, or the move would never end.
//!
//! Invariants: writers pass in the order of their coming, and none is refused; one waits for at most [`LONGEST_WAIT`], and
//! not for a copy that has stood still for as long; whoever waits here is not admitted to a shard yet, so no seal waits for it.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use vmemkv_engine::KeyRange;

/// Far below the deadlines of callers: to serve them matters more than to move.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// The ranges of a server whose writers are slowed; mostly none.
#[derive(Default)]
pub(crate) struct Throttles(ArcSwap<Vec<Arc<Allowance>>>);

/// Slows the writers of a range, until it is dropped.
pub(crate) struct Throttle<'a> {
    all: &'a Throttles,
    allowance: Arc<Allowance>,
}

/// What may still be written to a range.
struct Allowance {
    range: KeyRange,
    /// Of keys and values.
    bytes: Semaphore,
    granted: ArcSwap<Instant>,
}

impl Throttles {
    /// From now on only what is [granted](Throttle::grant) is written to the range without a wait.
    pub(crate) fn slow(&self, range: KeyRange) -> Throttle<'_> {
        let granted = ArcSwap::from_pointee(Instant::now());
        let allowance = Arc::new(Allowance { range, bytes: Semaphore::new(0), granted });
        self.0.rcu(|all| all.iter().chain([&allowance]).cloned().collect::<Vec<_>>());
        Throttle { all: self, allowance }
    }

    /// Waits until a key may be written, with a value of this size.
    pub(crate) async fn write(&self, key: &[u8], value_bytes: usize) {
        self.bytes(|range| if range.contains(key) { key.len() + value_bytes } else { 0 }).await;
    }

    /// The same for several; `within` says how many bytes of keys and values go to a range.
    pub(crate) async fn bytes(&self, within: impl Fn(&KeyRange) -> usize) {
        if self.0.load().is_empty() {
            return;
        }
        let (all, came) = (self.0.load_full(), Instant::now());
        for allowance in all.iter() {
            let bytes = u32::try_from(within(&allowance.range)).unwrap_or(u32::MAX);
            let until = came.min(**allowance.granted.load()) + LONGEST_WAIT;
            if bytes > 0
                && until > came
                && let Ok(Ok(spent)) = timeout_at(until, allowance.bytes.acquire_many(bytes)).await
            {
                spent.forget();
            }
        }
    }
}

impl Throttle<'_> {
    /// Lets so many bytes be written; what is left of earlier grants lapses.
    pub(crate) fn grant(&self, bytes: usize) {
        self.allowance.granted.store(Arc::new(Instant::now()));
        self.allowance.bytes.forget_permits(usize::MAX);
        self.allowance.bytes.add_permits(bytes);
    }
}

impl Drop for Throttle<'_> {
    fn drop(&mut self) {
        let is_other = |it: &&Arc<Allowance>| !Arc::ptr_eq(it, &self.allowance);
        self.all.0.rcu(|all| all.iter().filter(is_other).cloned().collect::<Vec<_>>());
        self.allowance.bytes.close();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt as _, poll};

    use super::*;

    fn slow(throttles: &Throttles) -> Throttle<'_> {
        throttles.slow(KeyRange::new(b"a".to_vec(), b"m".to_vec()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_write_saves_up_grants_and_nobody_else_does() {
        let throttles = Throttles::default();
        let throttle = slow(&throttles);
        (0..10).for_each(|_| throttle.grant(100));
        let mut large = pin!(throttles.write(b"k", 299));
        for _ in 0..2 {
            assert!(poll!(&mut large).is_pending());
            assert!(throttles.write(b"z", 1000).now_or_never().is_some(), "of another range");
            throttle.grant(100);
        }
        assert!(poll!(large).is_ready());
        let mut next = pin!(throttles.write(b"k", 0));
        assert!(poll!(&mut next).is_pending());
        drop(throttle);
        assert!(poll!(next).is_ready() && throttles.0.load().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_that_stands_still_holds_writers_up_once() {
        let throttles = Throttles::default();
        let (throttle, began) = (slow(&throttles), Instant::now());
        for _ in 0..10 {
            throttles.write(b"k", 0).await;
        }
        assert_eq!(began.elapsed(), LONGEST_WAIT);
        throttle.grant(0);
        assert!(throttles.write(b"k", 0).now_or_never().is_none(), "it goes on");
    }
}
