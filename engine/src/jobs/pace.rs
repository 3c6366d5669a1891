//! How a job shares the machine with those who read and write: it works for a while, then it rests,
//! the longer the less urgent it is.
//!
//! Work for the processor is paced by the time that it took. What a job hands to the device is paced
//! by its bytes: a device takes them into its cache at once, and the next sync of the log waits until
//! they are through, so the job's own time says little of what they cost others.
//!
//! Invariants: a job that nobody works beside never rests; nor does one that is urgent, or an engine
//! that closes; a rest is bounded, and ends when the engine closes. How urgent a job is, is asked
//! before each rest; whoever waits for a shard that a job holds says so, and ends its rest.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::core::Core;

/// The part of the time that a job takes while others work and nothing is urgent. A job is one
/// thread of work for processor and disk; those who share two of either with it lose about half of
/// this.
pub(crate) const POLITE: f64 = 0.2;
/// The same for a merge of recent keys into sorted ones, which needs the processor and nothing else.
pub(crate) const POLITE_MERGE: f64 = 0.1;
/// The same for a checkpoint: whoever inserts meanwhile waits for the device as often as it does.
pub(crate) const POLITE_CHECKPOINT: f64 = 0.17;
/// The same for a job that moves records: much of its time is spent on waiting for the device, so that it
/// costs others less.
pub(crate) const POLITE_MOVER: f64 = 0.22;
/// Bytes a second that a job hands to the device while others work and nothing is urgent: a
/// twentieth of what a drive of a small machine takes, and 512 MiB in 14 s.
const POLITE_BYTES_PER_S: f64 = 40e6;
/// A job [on schedule](Pace::on_schedule) that was held up by the device makes good for so much time, and no
/// more.
const MOST_MADE_GOOD: Duration = Duration::from_secs(2);
/// Works for so long between two looks: less is not worth the look, and whoever needs the processor
/// waits no longer for it.
const SLICE: Duration = Duration::from_micros(200);
/// Others are at work until nothing was heard of them for so long: a step may be shorter than one of
/// their operations.
const QUIET_AFTER: Duration = Duration::from_millis(5);
/// Longest rest at once: a slice that took long has mostly waited for others.
const MOST_REST: Duration = Duration::from_millis(8);

/// One job's pace.
pub(crate) struct Pace<'a> {
    core: &'a Core,
    /// The part of the time that the job may take now, above 0 to 1.
    duty: &'a dyn Fn() -> f64,
    /// When the job went on after its last rest.
    began: Cell<Instant>,
    /// Foreground operations seen.
    seen: Cell<u64>,
    /// When a new one was seen.
    seen_at: Cell<Option<Instant>>,
    /// When the bytes handed to the device so far are to be through; `None` while nobody works beside it.
    due: Cell<Option<Instant>>,
    /// Whether the job holds what others may wait for.
    holds: bool,
    /// How much of the time that the device has held it up is made good.
    makes_good: Duration,
}

impl<'a> Pace<'a> {
    /// For a job that begins now.
    pub(crate) fn new(core: &'a Core, duty: &'a dyn Fn() -> f64) -> Self {
        let seen = Cell::new(core.foreground_operations());
        Self {
            core,
            duty,
            began: Cell::new(Instant::now()),
            seen,
            seen_at: Cell::new(None),
            due: Cell::new(None),
            holds: false,
            makes_good: Duration::ZERO,
        }
    }

    /// For a job that holds the lock of a shard: it does not rest while somebody waits for one.
    pub(crate) fn of_holder(core: &'a Core, duty: &'a dyn Fn() -> f64) -> Self {
        let mut pace = Self::new(core, duty);
        pace.holds = true;
        pace
    }

    /// Lets the job hand over more after the device has held it up, so that it ends when it would have: for
    /// one that frees the log, which grows meanwhile. Others end later, and cost less.
    pub(crate) fn on_schedule(mut self) -> Self {
        self.makes_good = MOST_MADE_GOOD;
        self
    }

    /// To be called between two pieces of work, with nothing held that a reader or writer needs.
    /// `handed`: bytes that the last one handed to the device.
    pub(crate) fn step(&self, handed: u64) {
        self.core.space.stir();
        // The explorer of schedules knows no time.
        if cfg!(shuttle) {
            return;
        }
        let now = Instant::now();
        let worked = now.duration_since(self.began.get());
        if worked < SLICE && handed == 0 {
            return;
        }
        let log_has_unsynced = self.core.wal.has_unacknowledged();
        if !log_has_unsynced && self.seen_at.get().is_none_or(|at| now - at >= QUIET_AFTER / 2) {
            // Takes from all others the lines that they count in: not more often than needed.
            let done = self.core.foreground_operations();
            if done != self.seen.replace(done) {
                self.seen_at.set(Some(now));
            }
        }
        let heard_before = self.seen_at.get().map(|at| now.duration_since(at));
        if others_work(heard_before, log_has_unsynced) {
            let duty = (self.duty)();
            let rest = if handed == 0 {
                rest_after(worked, duty)
            } else {
                let from = due_from(self.due.get(), self.began.get(), self.makes_good);
                let due = from + time_for(handed, duty);
                self.due.set(Some(due.min(now + MOST_REST)));
                rest_after_write(worked, due.saturating_duration_since(now), duty)
            };
            let requests = &self.core.requests;
            if self.holds { requests.rest(rest) } else { requests.pause(rest) }
        } else {
            self.due.set(None);
        }
        self.began.set(Instant::now());
    }

    /// Asks the caller of the job, who may hold it: that time is not the job's.
    pub(crate) fn ask<T>(&self, control: impl FnOnce() -> T) -> T {
        let before = Instant::now();
        let answer = control();
        let held = before.elapsed();
        self.began.set(self.began.get() + held);
        self.due.set(self.due.get().map(|due| due + held));
        answer
    }
}

/// Whether others are at work, `heard_before` after their last operation was seen. Writers that wait for
/// the log are, however long its sync takes: it may take so long because of the job.
fn others_work(heard_before: Option<Duration>, log_has_unsynced: bool) -> bool {
    log_has_unsynced || heard_before.is_some_and(|time| time < QUIET_AFTER)
}

/// The rest that makes `worked` the part `duty` of the time.
pub(crate) fn rest_after(worked: Duration, duty: f64) -> Duration {
    worked.mul_f64(rest_for_work(duty)).min(MOST_REST)
}

/// From when on bytes have their time that were handed over since `began`, if those before were to be through
/// at `due`. The next may have theirs `makes_good` before they were handed over, and no earlier.
fn due_from(due: Option<Instant>, began: Instant, makes_good: Duration) -> Instant {
    due.map_or(began, |due| due.max(began.checked_sub(makes_good).unwrap_or(began)))
}

/// The time that so many bytes may take.
fn time_for(handed: u64, duty: f64) -> Duration {
    Duration::from_secs_f64(handed as f64 / POLITE_BYTES_PER_S).mul_f64(rest_for_bytes(duty))
}

/// The rest after bytes that the device took `worked` to take and that are to be through in `left`: on a slow
/// device, or when the job is behind, half of the time.
fn rest_after_write(worked: Duration, left: Duration, duty: f64) -> Duration {
    left.max(worked.mul_f64(rest_for_bytes(duty))).min(MOST_REST)
}

/// How much longer bytes may take than at the duty of a [`POLITE`] job.
fn rest_for_bytes(duty: f64) -> f64 {
    rest_for_work(duty) / rest_for_work(POLITE)
}

/// Time of rest for each of work.
fn rest_for_work(duty: f64) -> f64 {
    (1.0 - duty.min(1.0)) / duty.max(0.01)
}

impl Core {
    /// Operations of readers and writers so far.
    pub(crate) fn foreground_operations(&self) -> u64 {
        let counters = self.store.counters.snapshot();
        counters.puts
            + counters.deletes
            + counters.gets_hit
            + counters.gets_miss
            + counters.scan_chunks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarter_of_the_time_means_three_quarters_of_rest() {
        let ms = Duration::from_millis;
        assert_eq!(rest_after(ms(2), 0.25), ms(6));
        assert_eq!(rest_after(ms(4), 1.0), ms(0));
        assert_eq!(rest_after(ms(4), 7.0), ms(0));
        assert_eq!(rest_after(ms(400), 0.25), MOST_REST);
        assert_eq!(rest_after(ms(4), 0.0), MOST_REST);
    }

    #[test]
    fn who_waits_for_the_log_is_at_work() {
        let ms = Duration::from_millis;
        assert!(others_work(Some(ms(4)), false) && !others_work(Some(ms(5)), false));
        assert!(others_work(Some(ms(50)), true) && others_work(None, true));
        assert!(!others_work(None, false));
    }

    #[test]
    fn bytes_take_their_time_one_after_the_other() {
        let us = Duration::from_micros;
        assert_eq!(time_for(80_000, POLITE), us(2000));
        assert_eq!(time_for(80_000, 0.5), us(500));
        assert_eq!(time_for(80_000, 1.0), us(0));
        let start = Instant::now() + 2 * MOST_MADE_GOOD;
        assert_eq!(due_from(None, start, MOST_MADE_GOOD), start);
        assert_eq!(due_from(Some(start + us(2000)), start, us(0)), start + us(2000));
    }

    #[test]
    fn only_a_job_on_schedule_makes_good_what_the_device_has_cost_it() {
        let start = Instant::now() + 2 * MOST_MADE_GOOD;
        let late = |time, makes_good| due_from(Some(start), start + time, makes_good) - start;
        assert_eq!(late(MOST_MADE_GOOD / 2, MOST_MADE_GOOD), Duration::ZERO);
        assert_eq!(late(3 * MOST_MADE_GOOD, MOST_MADE_GOOD), 2 * MOST_MADE_GOOD);
        assert_eq!(late(MOST_MADE_GOOD / 2, Duration::ZERO), MOST_MADE_GOOD / 2);
    }

    #[test]
    fn a_slow_device_rests_half_of_the_time() {
        let us = Duration::from_micros;
        assert_eq!(rest_after_write(us(500), us(1500), POLITE), us(1500));
        assert_eq!(rest_after_write(us(4000), us(1500), POLITE), us(4000));
        assert_eq!(rest_after_write(us(4000), us(0), 1.0), us(0));
        assert_eq!(rest_after_write(us(500_000), us(0), POLITE), MOST_REST);
    }
}
