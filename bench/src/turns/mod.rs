//! Windows of several stores in short turns, so that a machine whose speed drifts is the same for all of them.
//!
//! Invariants: one process runs at a time, the others are stopped with all their threads; a turn lasts until its process
//! has stopped and the device has done what it was asked for. Only what the kernel writes back later, by itself, may fall
//! into another's time.

mod clock;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::cell_task::CellTask;
use crate::output::CellResult;
use crate::runner::{self, Limit, Measured};
use crate::system::{Device, DeviceReads};
use crate::task::Task;

pub(crate) use clock::Clock;

/// Long beside the time in which the processor's caches fill, short beside the moods of a shared machine.
const TURN: Duration = Duration::from_millis(200);
const LOOK_AT_THE_DEVICE_EVERY: Duration = Duration::from_micros(200);

/// What a window found, and what is wrong with it.
pub(crate) type Checked = (CellResult, Vec<String>);

/// The process of one window.
pub(crate) struct Player {
    process: Measured,
    clock: Clock,
    device: Device,
    uses_device: bool,
    stopped_at: Instant,
    /// The device counts the reads of all processes: these were in its own turns.
    device_reads: Option<DeviceReads>,
    result: Option<CellResult>,
}

impl Player {
    /// Starts the process, lets it open and warm up its store, and stops it.
    pub(crate) fn start(task: CellTask, limit: Option<&Limit>) -> Result<Self> {
        let clock = Clock::new().context("make a clock")?;
        let data = task.data.clone();
        let uses_device = !(task.is_in_memory && task.cell.workload.only_reads());
        let mut process = Measured::start(&Task::Cell { task, clock: clock.path() }, limit)?;
        process.answer::<()>()?;
        let mut player = Self {
            process,
            clock,
            device: Device::of(&data)?,
            uses_device,
            stopped_at: Instant::now(),
            device_reads: None,
            result: None,
        };
        player.stop()?;
        player.process.let_go_on()?;
        Ok(player)
    }

    /// Lets it run for so long, or to the end of its window.
    fn take_turn(&mut self, length: Option<Duration>) -> Result<()> {
        runner::check_interrupt()?;
        let reads_before = self.device.reads();
        self.clock.leave_out(self.stopped_at.elapsed());
        self.process.resume()?;
        if length.is_none_or(|length| self.process.answers_within(length)) {
            self.result = Some(self.process.answer()?);
        }
        self.stop()?;
        if let Some((now, before)) = self.device.reads().zip(reads_before) {
            self.device_reads.get_or_insert_default().add(before, now);
        }
        Ok(())
    }

    fn stop(&mut self) -> Result<()> {
        self.process.stop()?;
        // Bounded: other programs may keep the device busy.
        let given_up = Instant::now() + TURN;
        while self.uses_device && self.device.is_busy() && Instant::now() < given_up {
            std::thread::sleep(LOOK_AT_THE_DEVICE_EVERY);
        }
        self.stopped_at = Instant::now();
        Ok(())
    }

    /// Lets it verify its store.
    fn release(mut self) -> Result<(Measured, CellResult)> {
        let result = self.result.context("the window has not ended")?;
        // Under it, a store that reads far ahead takes minutes to be verified.
        let limit = self.process.lift_limit()?;
        self.process.let_go_on()?;
        self.process.resume()?;
        let device_reads = self.device_reads.map_or(result.device_reads, |reads| reads.count);
        let reads_in_flight = self.device_reads.map(|reads| reads.in_flight(result.seconds));
        Ok((self.process, CellResult { limit, device_reads, reads_in_flight, ..result }))
    }
}

/// Measures and verifies the windows of all; one that is alone has a single turn. Who fails drops out.
pub(crate) fn play(mut players: Vec<Result<Player>>) -> Vec<Result<Checked>> {
    let turn = (players.iter().flatten().count() > 1).then_some(TURN);
    let mut order: Vec<usize> = (0..players.len()).collect();
    while players.iter().flatten().any(|player| player.result.is_none()) {
        // So that it is not always the same who comes after ours.
        order[1..].reverse();
        for &number in &order {
            let place = &mut players[number];
            if let Ok(player @ Player { result: None, .. }) = place
                && let Err(error) = player.take_turn(turn)
            {
                *place = Err(error);
            }
        }
    }
    // Nothing is timed any more: all verify at once.
    let released: Vec<_> = players.into_iter().map(|player| player?.release()).collect();
    released.into_iter().map(|released| verified(released?)).collect()
}

fn verified((mut process, result): (Measured, CellResult)) -> Result<Checked> {
    let problems: Vec<String> = process.answer()?;
    process.finish()?;
    Ok((CellResult { verified: problems.is_empty(), ..result }, problems))
}
