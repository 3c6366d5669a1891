//! [`Spin`]: one or two writers and the flusher stay awake for each other.
//!
//! To wake a thread on an idle processor takes a third of a fast sync, and a lone writer pays for two: the flusher's
//! and its own. With many writers a group shares them, and the processors have better things to do.
//!
//! Invariants: only a hint: whoever spins in vain sleeps as it would have; nobody spins for a slow disk; a spinning
//! thread lets others have its processor, and once one has kept it, nobody spins for some [`BUSY_GROUPS`]; after a
//! [`STOP`], two writers of large values do not for [`REST_PER_STOP`] times as long.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use crate::sync::primitives::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::sync::primitives::thread::{available_parallelism, yield_now};

/// Most writers of a group that spin.
const MOST_WRITERS: u64 = 2;
/// Beside a longer sync the wake-ups do not count. That of a group with large values is two, the first of them long.
const LONGEST_SYNC: Duration = Duration::from_micros(900);
/// How long the flusher waits for a writer that it has just acknowledged.
const LINGER: Duration = Duration::from_micros(50);
/// Longer than the flusher needs a processor, shorter than the scheduler lends one to who has work.
const KEPT: Duration = Duration::from_micros(500);
/// Groups without spinning then: few after a single hiccup, four times as many each time that it happens again soon, for a
/// trial costs a writer some milliseconds.
const BUSY_GROUPS: RangeInclusive<u64> = 16..=1024;
/// No other thread keeps a processor for so long: the machine, or its control group, has used up its quota.
const STOP: Duration = Duration::from_millis(10);
/// Time of syncs without spinning for each of a stop. A virtual disk takes its share of the quota by the byte, and beside
/// large values two who spin lose more by stops than by waking up.
const REST_PER_STOP: u32 = 32;
/// The process may have been suspended, too.
const LONGEST_REST: Duration = Duration::from_secs(1);

/// What writers and the flusher know of each other. All is relaxed: it orders nothing.
pub(super) struct Spin {
    most_writers: u64,
    /// How long a writer spins; 0: not at all.
    patience_ns: AtomicU64,
    /// A writer has spun since the flusher last lingered.
    has_spun: AtomicBool,
    /// Groups that are left until the processors are tried again.
    busy_groups: AtomicU64,
    /// How many they were last, less the groups that were spun for since.
    last_busy_groups: AtomicU64,
    /// What is left of the rest after a stop.
    rest_ns: AtomicU64,
}

impl Spin {
    /// For this machine. The explorer's schedules must not depend on a clock.
    pub(super) fn new() -> Self {
        let has_company = available_parallelism().is_ok_and(|cores| cores.get() > 1);
        Self::of(if has_company && !cfg!(shuttle) { MOST_WRITERS } else { 0 })
    }

    fn of(most_writers: u64) -> Self {
        Self {
            most_writers,
            patience_ns: AtomicU64::new(0),
            has_spun: AtomicBool::new(false),
            busy_groups: AtomicU64::new(0),
            last_busy_groups: AtomicU64::new(0),
            rest_ns: AtomicU64::new(0),
        }
    }

    /// The flusher has written a group, and expects so many writers in the next one.
    pub(super) fn wrote(&self, writers: u64, sync: Duration) {
        let is_busy = self.busy_groups.load(Ordering::Relaxed) > 0;
        if is_busy {
            // Nobody else lowers it.
            self.busy_groups.fetch_sub(1, Ordering::Relaxed);
        } else {
            let last = self.last_busy_groups.load(Ordering::Relaxed);
            self.last_busy_groups.store(last.saturating_sub(1), Ordering::Relaxed);
        }
        let pays = !is_busy && (1..=self.most_writers).contains(&writers) && sync <= LONGEST_SYNC;
        let patience = if pays { 2 * sync } else { Duration::ZERO };
        self.patience_ns.store(patience.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Behind [`wrote`](Self::wrote), if that group had values that are written once.
    pub(super) fn wrote_values(&self, writers: u64, sync: Duration) {
        let rest_ns = self.rest_ns.load(Ordering::Relaxed);
        if rest_ns > 0 && writers > 1 {
            self.rest_ns.store(rest_ns.saturating_sub(sync.as_nanos() as u64), Ordering::Relaxed);
            self.patience_ns.store(0, Ordering::Relaxed);
        }
    }

    /// A writer waits for its group without sleeping, for a while, if that pays.
    pub(super) fn wait(&self, is_done: impl Fn() -> bool) {
        let patience_ns = self.patience_ns.load(Ordering::Relaxed);
        if patience_ns > 0 && !is_done() {
            self.has_spun.store(true, Ordering::Relaxed);
            self.until(Duration::from_nanos(patience_ns), is_done);
        }
    }

    /// The flusher waits likewise for the next record of a writer that is awake.
    pub(super) fn linger(&self, has_work: impl Fn() -> bool) {
        if self.has_spun.swap(false, Ordering::Relaxed) {
            self.until(LINGER, has_work);
        }
    }

    fn until(&self, patience: Duration, is_done: impl Fn() -> bool) {
        let began = Instant::now();
        let mut looked = Duration::ZERO;
        while looked < patience && !is_done() {
            yield_now();
            let before = std::mem::replace(&mut looked, began.elapsed());
            if looked - before > KEPT {
                self.back_off(looked - before);
            }
        }
    }

    /// A thread that spun was without a processor for the time `away`.
    fn back_off(&self, away: Duration) {
        if away >= STOP {
            let rest = away.saturating_mul(REST_PER_STOP).min(LONGEST_REST);
            self.rest_ns.store(rest.as_nanos() as u64, Ordering::Relaxed);
        }
        if self.busy_groups.load(Ordering::Relaxed) == 0 {
            let groups = 4 * self.last_busy_groups.load(Ordering::Relaxed);
            let groups = groups.clamp(*BUSY_GROUPS.start(), *BUSY_GROUPS.end());
            self.last_busy_groups.store(groups, Ordering::Relaxed);
            self.busy_groups.store(groups, Ordering::Relaxed);
        }
        self.patience_ns.store(0, Ordering::Relaxed);
        self.has_spun.store(false, Ordering::Relaxed);
    }
}

#[cfg(all(test, not(shuttle)))]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::wal::reference::{SyncValues, no_values};
    use crate::wal::testing::{append, options, os_disk, replay};

    const SYNC: Duration = Duration::from_micros(150);

    /// Whether a writer, and then the flusher, look for what is there at the second look.
    fn who_spins(spin: &Spin) -> [bool; 2] {
        let looks = Cell::new(0);
        let is_done = || looks.replace(looks.get() + 1) > 0;
        spin.wait(is_done);
        let writer = looks.replace(1) > 0;
        spin.linger(is_done);
        [writer, looks.get() > 1]
    }

    #[test]
    fn few_writers_of_a_fast_disk_spin_and_the_flusher_only_for_them() {
        let after = |writers, sync| {
            let spin = Spin::of(MOST_WRITERS);
            spin.wrote(writers, sync);
            who_spins(&spin)
        };
        assert_eq!([after(1, SYNC), after(2, SYNC)], [[true; 2]; 2]);
        assert_eq!(after(2, 3 * SYNC), [true; 2], "large values");
        assert_eq!(after(3, SYNC), [false; 2]);
        assert_eq!(after(1, Duration::from_millis(5)), [false; 2], "a slow disk");
        assert_eq!(after(1, Duration::ZERO), [false; 2], "no sync");
    }

    #[test]
    fn a_processor_that_was_kept_ends_all_spinning_the_longer_the_more_often() {
        let spin = Spin::of(MOST_WRITERS);
        let groups_without = |spun_for| {
            (0..spun_for).for_each(|_| spin.wrote(1, SYNC));
            spin.wait(|| {
                std::thread::sleep(2 * KEPT);
                false
            });
            let is_quiet = |_: &u64| {
                spin.wrote(1, SYNC);
                spin.patience_ns.load(Ordering::Relaxed) == 0
            };
            assert_eq!(who_spins(&spin), [false; 2]);
            (0..).take_while(is_quiet).count()
        };
        assert_eq!([1, 0, 0, 0, 0, 2000].map(groups_without), [16, 60, 236, 940, 1024, 16]);
    }

    #[test]
    fn after_a_stop_two_writers_of_large_values_rest_for_many_times_as_long() {
        let groups_without = |away_ms, writers| {
            let spin = Spin::of(MOST_WRITERS);
            spin.back_off(Duration::from_millis(away_ms));
            (0..=*BUSY_GROUPS.start()).for_each(|_| spin.wrote(2, SYNC));
            assert_eq!(who_spins(&spin), [true; 2], "small values");
            let is_quiet = |_: &u64| {
                spin.wrote(writers, SYNC);
                spin.wrote_values(writers, SYNC);
                spin.patience_ns.load(Ordering::Relaxed) == 0
            };
            (0..).take_while(is_quiet).count()
        };
        assert_eq!([9, 15, 60_000].map(|away_ms| groups_without(away_ms, 2)), [0, 3200, 6667]);
        assert_eq!(groups_without(15, 1), 0);
    }

    #[test]
    fn the_flusher_takes_only_groups_with_values_off_the_rest() {
        // Far more than a real stop of this machine would leave.
        const REST_NS: u64 = u64::MAX;
        let is_shortened = |sync_values: SyncValues| {
            let dir = tempfile::tempdir().unwrap();
            let wal = replay(&os_disk(&dir), 0, 0).unwrap().start(&options(), sync_values).unwrap();
            let rest_ns = &wal.shared.spin.rest_ns;
            // The flusher may be so quick that a group has one record.
            (0..50).any(|_| {
                rest_ns.store(REST_NS, Ordering::Relaxed);
                let last = (0..8).map(|_| append(&wal, b"value").unwrap()).max().unwrap();
                wal.wait(last).unwrap();
                (REST_NS / 2..REST_NS).contains(&rest_ns.load(Ordering::Relaxed))
            })
        };
        assert!(is_shortened(Box::new(|first| first())));
        assert!(!is_shortened(no_values()));
    }
}
