//! [`ColdLimit`]: while others would suffer, no more reads from the disk at a time than the processors keep up with.
//!
//! A storm on a fast disk is bound by the processors, and all other requests then wait behind it. How long cold reads wait
//! for a processor, before and after the disk, tells how many of them do so at a time (Little's law). The limit keeps that
//! number small, as TCP Vegas does with a router's queue (Brakmo and Peterson, 1995): the rest of a storm waits here. However
//! busy the processors and slow the disk, it leaves room for a read each [`LEAST_PACE`] and processor.
//!
//! That costs the storm half of its rate and more, so it is done only for *bystanders*: connections that ask for something,
//! and have had no part in the last [`RECENT_READS`] cold reads.
//!
//! Invariants: the limit is at least 1; places are given in the order in which they were asked for; free and taken places
//! together are the limit and the surplus. All atomics are relaxed: counts that order nothing.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{AcquireError, Semaphore};
use vmemkv_secure::Load;

/// Reads between two changes of the limit.
const WINDOW_READS: u32 = 32;
/// Some seconds of a storm.
const RECENT_READS: u64 = 16 << 10;
/// A request of a bystander limits one window, and no more than so many are owed.
const MOST_WINDOWS_OWED: u32 = 8;
/// Two threads take about so long to wake up on processors that have nothing to do.
const WAKE_UP: Duration = Duration::from_micros(100);
/// Reads that may wait for each processor, on average.
const WAITING_PER_PROCESSOR: f64 = 0.125;

/// For each processor one read in so long is no storm.
const LEAST_PACE: Duration = Duration::from_millis(1);
/// If no read ends for so long, the storm is over, or the few that are under way hang: the limit is lifted.
const LULL: Duration = Duration::from_millis(100);

/// See the module.
pub(crate) struct ColdLimit {
    free: Semaphore,
    state: Mutex<State>,
    /// Numbers the reads. From [`RECENT_READS`] on, so that a connection that has had none is a bystander.
    reads: AtomicU64,
    windows_owed: AtomicU32,
    most: usize,
    processors: usize,
}

struct State {
    limit: usize,
    /// Places from before the limit fell, which are not given again.
    surplus: usize,
    window: Window,
    last_end: Option<Instant>,
}

/// Sums of the reads since the limit was last set.
#[derive(Default)]
struct Window {
    reads: u32,
    took: Duration,
    worked: Duration,
    waited: Duration,
}

/// Of a read that is under way.
pub(super) struct Place(Arc<ColdLimit>);

impl ColdLimit {
    /// One that is never above `most`.
    pub(super) fn new(most: usize, processors: usize) -> Self {
        Self {
            free: Semaphore::new(most),
            state: Mutex::new(State {
                limit: most,
                surplus: 0,
                window: Window::default(),
                last_end: None,
            }),
            reads: RECENT_READS.into(),
            windows_owed: 0.into(),
            most,
            processors,
        }
    }

    /// A call or a frame has come on a connection.
    pub(crate) fn note_request(&self, connection: &Load) {
        // Without a storm this is all: a look at a word that nobody changes.
        if self.windows_owed.load(Relaxed) < MOST_WINDOWS_OWED
            && connection.last_cold_read.load(Relaxed) + RECENT_READS <= self.reads.load(Relaxed)
        {
            self.windows_owed.fetch_add(1, Relaxed);
        }
    }

    /// The limit in force.
    pub(crate) fn limit(&self) -> usize {
        self.state().limit
    }

    /// Waits for a place; an error once it is closed.
    pub(super) async fn place(
        self: &Arc<Self>,
        connection: &Load,
        now: Instant,
    ) -> Result<Place, AcquireError> {
        connection.last_cold_read.store(self.reads.fetch_add(1, Relaxed), Relaxed);
        self.lift_after_lull(now);
        self.free.acquire().await?.forget();
        Ok(Place(Arc::clone(self)))
    }

    pub(super) fn close(&self) {
        self.free.close();
    }

    fn lift_after_lull(&self, now: Instant) {
        let mut state = self.state();
        if state.last_end.take_if(|end| now.duration_since(*end) >= LULL).is_some() {
            state.window = Window::default();
            self.windows_owed.store(0, Relaxed);
            self.set(&mut state, self.most);
        }
    }

    fn count(&self, took: Duration, work: Duration, now: Instant) {
        let mut state = self.state();
        state.last_end = Some(now);
        state.window.add(took, work);
        if state.window.reads < WINDOW_READS {
            return;
        }
        let window = std::mem::take(&mut state.window);
        let is_owed = self.windows_owed.fetch_update(Relaxed, Relaxed, |owed| owed.checked_sub(1));
        let wanted = is_owed.map_or(self.most, |_| window.fitting_limit(self.processors));
        let limit = wanted.clamp(1, self.most.min(2 * state.limit));
        self.set(&mut state, limit);
    }

    fn set(&self, state: &mut State, limit: usize) {
        let before = std::mem::replace(&mut state.limit, limit);
        let (fewer, more) = (before.saturating_sub(limit), limit.saturating_sub(before));
        state.surplus += fewer - self.free.forget_permits(fewer);
        self.free.add_permits(state.beyond_surplus(more));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing under it panics.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Place {
    /// The read is over: it `took` so long with this place, and was at `work` on its thread for a part of that.
    pub(super) fn done(self, took: Duration, work: Duration, now: Instant) {
        self.0.count(took, work, now);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.0.state();
        self.0.free.add_permits(state.beyond_surplus(1));
    }
}

impl State {
    /// How many of so many places may be given again.
    fn beyond_surplus(&mut self, places: usize) -> usize {
        let ended = places.min(self.surplus);
        self.surplus -= ended;
        places - ended
    }
}

impl Window {
    fn add(&mut self, took: Duration, work: Duration) {
        self.reads += 1;
        self.took += took;
        self.worked += work;
        self.waited += took.saturating_sub(work + WAKE_UP);
    }

    /// Of how many such reads at a time as many would wait for a processor as may.
    fn fitting_limit(&self, processors: usize) -> usize {
        if self.waited.is_zero() {
            return usize::MAX;
        }
        let may_wait = WAITING_PER_PROCESSOR * processors as f64;
        let fitting = may_wait * self.took.div_duration_f64(self.waited);
        // Others may keep the processors busy by themselves, and then no limit shortens the wait.
        let least = self.worked.div_duration_f64(LEAST_PACE * self.reads) * processors as f64;
        fitting.max(least) as usize
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    /// How long a read took, and its work, in microseconds.
    const FAST_DISK: (u64, u64) = (1100, 200);
    const SLOW_DISK: (u64, u64) = (8200, 8000);
    const SLOW_DISK_AND_BUSY: (u64, u64) = (10_000, 8200);

    /// A limit of 32 on two processors, a connection that reads from the disk, and a clock.
    struct Storm {
        limit: Arc<ColdLimit>,
        own: Load,
        now: Instant,
    }

    impl Storm {
        fn new() -> Self {
            Self {
                limit: Arc::new(ColdLimit::new(32, 2)),
                own: Load::default(),
                now: Instant::now(),
            }
        }

        fn place(&self, connection: &Load) -> Option<Place> {
            self.limit.place(connection, self.now).now_or_never().map(Result::unwrap)
        }

        fn all_places(&self) -> Vec<Place> {
            std::iter::from_fn(|| self.place(&self.own)).collect()
        }

        /// A window of reads, each with a request of `asking` beside it; the limit after it.
        fn window(&self, asking: &Load, (took, work): (u64, u64)) -> usize {
            for _ in 0..WINDOW_READS {
                let place = self.place(&self.own).unwrap();
                self.limit.note_request(asking);
                place.done(Duration::from_micros(took), Duration::from_micros(work), self.now);
            }
            self.limit.limit()
        }
    }

    #[test]
    fn a_storm_gives_way_to_bystanders_alone_and_only_for_processors() {
        let (storm, other) = (Storm::new(), Load::default());
        assert_eq!(storm.window(&storm.own, FAST_DISK), 32);
        assert_eq!(storm.window(&other, FAST_DISK), 1);
        assert_eq!([0; 6].map(|_| storm.window(&other, SLOW_DISK)), [2, 4, 8, 16, 20, 20]);
        assert_eq!(storm.window(&other, SLOW_DISK_AND_BUSY), 16);
        assert_eq!(storm.window(&other, FAST_DISK), 1);
        let alone = [0; 12].map(|_| storm.window(&storm.own, FAST_DISK));
        assert_eq!(alone, [1, 1, 1, 1, 1, 1, 1, 2, 4, 8, 16, 32]);
    }

    #[test]
    fn who_has_read_from_the_disk_is_no_bystander_for_a_while() {
        let (storm, other) = (Storm::new(), Load::default());
        drop(storm.place(&other));
        let windows = (1..1000).find(|_| storm.window(&other, FAST_DISK) == 1);
        assert_eq!(windows, Some(RECENT_READS / u64::from(WINDOW_READS)));
    }

    #[test]
    fn places_follow_the_limit_also_while_they_are_taken() {
        let storm = Storm::new();
        let mut taken = storm.all_places();
        assert_eq!(taken.len(), 32);
        taken.truncate(20);
        assert_eq!(storm.window(&Load::default(), FAST_DISK), 1);
        taken.truncate(1);
        assert!(storm.all_places().is_empty());
        taken.clear();
        for _ in 0..20 {
            let limit = storm.window(&storm.own, FAST_DISK);
            assert_eq!(storm.all_places().len(), limit);
        }
        assert_eq!(storm.limit.limit(), 32);
    }

    #[test]
    fn a_read_that_hangs_holds_up_others_for_a_moment_only() {
        let mut storm = Storm::new();
        assert_eq!(storm.window(&Load::default(), FAST_DISK), 1);
        let _hanging = storm.all_places();
        storm.now += LULL / 2;
        assert!(storm.all_places().is_empty());
        storm.now += LULL / 2;
        assert_eq!(storm.all_places().len(), 31);
        assert_eq!(storm.window(&storm.own, FAST_DISK), 32, "nothing is owed from before");
    }
}
