//! What happens in the background of ycsb-e: jobs that the window forces, as the seeds do, and those
//! that the store begins by itself.
//!
//! Invariants: each forced job has the second when it was due beside the one when it began; a job of the
//! store's own is told once, as ending at the look that found it.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::output::EventResult;
use crate::store::{Jobs, JobsDone};

/// What is forced at which second of the seeds' window.
const OF_THE_SEEDS: [(u64, Event); 3] =
    [(5, Event::Reorganize), (10, Event::Checkpoint), (25, Event::Checkpoint)];
const LENGTH_OF_THE_SEEDS: Duration = Duration::from_secs(30);
/// The same in a shorter window, in fifths of it.
const IN_FIFTHS: [(u32, Event); 3] =
    [(1, Event::Reorganize), (2, Event::Checkpoint), (4, Event::Checkpoint)];
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// A background job that is forced in the window.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Event {
    /// Merge the recent keys into the sorted ones.
    Reorganize,
    /// Make all durable and drop the log.
    Checkpoint,
}

/// The events of one window, kept by one of its threads.
pub(crate) struct Events<'a> {
    jobs: &'a dyn Jobs,
    to_come: Vec<(Duration, Event)>,
    /// What the store had done at the last look.
    known: JobsDone,
    next_look: Duration,
    found: Vec<EventResult>,
}

impl<'a> Events<'a> {
    /// Of a window of that length, which begins now.
    pub(crate) fn new(jobs: &'a dyn Jobs, length: Duration) -> Self {
        let mut to_come = schedule(length);
        to_come.reverse();
        let known = jobs.done();
        Self { jobs, to_come, known, next_look: Duration::ZERO, found: Vec::new() }
    }

    /// To be called between operations: forces what is due; whether that was anything.
    pub(crate) fn pass(&mut self, now: Duration) -> Result<bool> {
        if now >= self.next_look {
            self.next_look = now + LOOK_EVERY;
            self.look(now);
        }
        let Some(&(due, event)) = self.to_come.last().filter(|(due, _)| now >= *due) else {
            return Ok(false);
        };
        self.to_come.pop();
        let began = Instant::now();
        let event = match event {
            Event::Reorganize => {
                self.jobs.reorganize()?;
                "reorganize"
            }
            Event::Checkpoint => {
                self.jobs.checkpoint()?;
                "checkpoint"
            }
        };
        self.found.push(EventResult {
            event: event.into(),
            due_s: Some(due.as_secs_f64()),
            began_s: now.as_secs_f64(),
            took_s: began.elapsed().as_secs_f64(),
        });
        // What was forced is not the store's own.
        self.known = self.jobs.done();
        Ok(true)
    }

    /// What happened.
    pub(crate) fn into_results(self) -> Vec<EventResult> {
        self.found
    }

    fn look(&mut self, now: Duration) {
        let done = self.jobs.done();
        let kinds = [
            ("organic-reorganize", self.known.reorganizes, done.reorganizes),
            ("organic-checkpoint", self.known.checkpoints, done.checkpoints),
            ("organic-split", self.known.splits, done.splits),
        ];
        self.known = done;
        for (event, known, done) in kinds {
            if done.count > known.count {
                let took = Duration::from_micros(done.time_us.saturating_sub(known.time_us));
                self.found.push(EventResult {
                    event: event.into(),
                    due_s: None,
                    began_s: now.saturating_sub(took).as_secs_f64(),
                    took_s: took.as_secs_f64(),
                });
            }
        }
    }
}

fn schedule(length: Duration) -> Vec<(Duration, Event)> {
    if length >= LENGTH_OF_THE_SEEDS {
        return OF_THE_SEEDS.map(|(second, event)| (Duration::from_secs(second), event)).to_vec();
    }
    IN_FIFTHS.map(|(fifths, event)| (length * fifths / 5, event)).to_vec()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::store::Done;

    /// Counts checkpoints, of half a second each.
    #[derive(Default)]
    struct Counted(Cell<u64>);

    impl Jobs for Counted {
        fn reorganize(&self) -> Result<()> {
            Ok(())
        }

        fn checkpoint(&self) -> Result<()> {
            self.0.update(|count| count + 1);
            Ok(())
        }

        fn done(&self) -> JobsDone {
            let checkpoints = Done { count: self.0.get(), time_us: 500_000 * self.0.get() };
            JobsDone { checkpoints, ..JobsDone::default() }
        }
    }

    #[test]
    fn a_job_of_the_stores_own_is_told_once_with_its_time() {
        let jobs = Counted::default();
        let mut events = Events::new(&jobs, Duration::from_secs(30));
        jobs.checkpoint().expect("checkpoint");
        for second in [2, 3] {
            assert!(!events.pass(Duration::from_secs(second)).expect("pass"));
        }
        let event = "organic-checkpoint".into();
        let expected = EventResult { event, due_s: None, began_s: 1.5, took_s: 0.5 };
        assert_eq!(events.into_results(), [expected]);
    }

    #[test]
    fn a_short_window_has_all_events_of_a_long_one() {
        let seconds = |length| {
            let schedule = schedule(Duration::from_secs(length));
            schedule.iter().map(|(due, _)| due.as_secs()).collect::<Vec<_>>()
        };
        assert_eq!(seconds(30), [5, 10, 25]);
        assert_eq!(seconds(60), [5, 10, 25]);
        assert_eq!(seconds(10), [2, 4, 8]);
    }

    #[test]
    fn what_is_due_is_forced_once_and_in_order() {
        let jobs = Counted::default();
        let mut events = Events::new(&jobs, Duration::from_secs(10));
        let passes = [1, 2, 3, 9, 9, 9]
            .map(|second| events.pass(Duration::from_secs(second)).expect("pass"));
        assert_eq!(passes, [false, true, false, true, true, false]);
        let found = events.into_results();
        let names: Vec<_> = found.iter().map(|one| (one.event.as_str(), one.due_s)).collect();
        let expected =
            [("reorganize", Some(2.0)), ("checkpoint", Some(4.0)), ("checkpoint", Some(8.0))];
        assert_eq!(names, expected);
    }
}
