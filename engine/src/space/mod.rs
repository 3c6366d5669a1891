//! Disk space: how much is left, and whether puts are taken.
//!
//! Invariants: no put asks the file system; it looks at what was found last, and at most every
//! [`Space::next_look`] bytes, or every [`AGAIN`] while puts are refused, somebody looks anew; puts
//! that come near the reserve meanwhile wait for what is found. Puts resume by themselves once enough is left.
//! While space is being reclaimed, puts are slowed down and not refused.

mod log_hold;
mod look;
#[cfg(all(test, not(shuttle)))]
mod look_test;
mod reserves;
mod wait;

use std::time::{Duration, Instant};

use crate::core::Core;
use crate::error::{Error, ErrorKind, Result};
use crate::io::{Disk, memory_limit_bytes};
use crate::options::Options;
use crate::stats::{Counters, DiskStats};
use crate::sync::primitives::Mutex;
use crate::sync::primitives::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::sync::primitives::thread;
use crate::wal::Permit;
pub use log_hold::LogHold;
use log_hold::LogHolds;
pub(crate) use look::Found;
use reserves::{most_checkpoint_bytes, value_segment_bytes, wal_segment_bytes};
pub(crate) use wait::Wait;

/// How often the disk is looked at while puts are refused.
const AGAIN: Duration = Duration::from_millis(20);
/// One step of that wait.
const STEP: Duration = Duration::from_millis(5);
/// Longest wait of a write for the log's next attempt to make a segment, when the disk has room.
const MOST_WAIT_FOR_LOG: Duration = Duration::from_millis(150);
/// What the log needs besides its records, in bytes.
const LOG_SPARE: u64 = 64 << 10;
/// The value log gets at least so much address space, however small the disk is.
const ADDRESSES: u64 = 256 << 30;

/// Free segments go back to a disk no faster than this, unless it is short of space. The file system tells the drive of their blocks, and
/// syncs of the log wait behind that.
const GIVEN_BACK_BYTES_PER_S: u64 = 128 << 20;
/// What so much time allows may go back at once.
const MOST_GIVEN_BACK_US: u64 = 250_000;

/// What was found out about the disk, for those who cannot ask it each time. All atomics are
/// relaxed: hints, nothing is ordered by them.
pub(crate) struct Space {
    total: u64,
    /// What the process may have, the page cache included.
    memory_bytes: u64,
    opened: Instant,
    refused: AtomicBool,
    pause_us: AtomicU64,
    /// Puts pause, or would but for what the next checkpoint frees.
    is_slow: AtomicBool,
    /// The pause is for the allowance's sake, not the disk's.
    pause_is_debt: AtomicBool,
    /// Bytes written (see [`Core::written_bytes`]) at which a put looks again.
    next_look: AtomicU64,
    /// Bytes written up to which the last look vouches for the reserve.
    vouched: AtomicU64,
    checkpoint_bytes: AtomicU64,
    /// Bytes of all index files, and of those that hold every entry of a shard.
    index_bytes: AtomicU64,
    whole_index_bytes: AtomicU64,
    /// The least that the files had since they are larger than they may be; 0: they are not.
    least_in_debt: AtomicU64,
    /// So little headroom is left that dead space is reclaimed.
    is_short: AtomicBool,
    /// The last attempt to reclaim dead space has gained nothing.
    in_vain: AtomicBool,
    /// Files of index or log may have lost their use since the last checkpoint began.
    has_leftovers: AtomicBool,
    /// What had been reclaimed and logged, together, when a [`Wait`] last ended without progress.
    hopeless_at: AtomicU64,
    /// The least that was free on the disk since the value log found no room; the highest number: it
    /// did.
    least_without_room: AtomicU64,
    /// Pieces of work that jobs have done: while it grows, space may come back.
    stirs: AtomicU64,
    /// Bytes of index files that a checkpoint has written and not committed: they take from the
    /// disk what is kept for them.
    index_pending: AtomicU64,
    /// Until when free segments have gone back to a roomy disk, in microseconds since the open.
    given_back_us: AtomicU64,
    log_holds: LogHolds,
    last: Mutex<(Instant, Found)>,
}

impl Space {
    /// For a disk of `total` bytes, not looked at yet.
    pub(crate) fn new(total: u64, options: &Options) -> Self {
        Self {
            total,
            memory_bytes: memory_limit_bytes().unwrap_or(u64::MAX),
            opened: Instant::now(),
            refused: false.into(),
            pause_us: 0.into(),
            is_slow: false.into(),
            pause_is_debt: false.into(),
            next_look: 0.into(),
            vouched: 0.into(),
            checkpoint_bytes: options.checkpoint_wal_bytes.into(),
            index_bytes: 0.into(),
            whole_index_bytes: 0.into(),
            least_in_debt: 0.into(),
            is_short: false.into(),
            in_vain: false.into(),
            has_leftovers: false.into(),
            hopeless_at: u64::MAX.into(),
            least_without_room: u64::MAX.into(),
            stirs: 0.into(),
            index_pending: 0.into(),
            given_back_us: 0.into(),
            log_holds: LogHolds::default(),
            last: Mutex::new((Instant::now(), Found::default())),
        }
    }

    /// Whether puts are refused for want of space.
    pub(crate) fn is_full(&self) -> bool {
        self.refused.load(Ordering::Relaxed)
    }

    /// Whether writers are slowed or refused for want of space, or soon will be.
    pub(crate) fn holds_up_writers(&self) -> bool {
        self.is_full() || self.is_short.load(Ordering::Relaxed)
    }

    /// Whether writers are slowed or refused for want of space, or count on the next checkpoint.
    pub(crate) fn slows_writers(&self) -> bool {
        self.is_full() || self.is_slow.load(Ordering::Relaxed)
    }

    /// Keeps more of the log until the answer is dropped.
    pub(crate) fn hold_log(&self) -> LogHold {
        self.log_holds.begin()
    }

    /// Whether somebody [holds it](Self::hold_log).
    pub(crate) fn keeps_log_for_a_copy(&self) -> bool {
        self.log_holds.any()
    }

    /// A job has done a piece of its work.
    pub(crate) fn stir(&self) {
        self.stirs.fetch_add(1, Ordering::Relaxed);
    }

    /// A checkpoint has written so much of an index file.
    pub(crate) fn wrote_index(&self, bytes: u64) {
        self.index_pending.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The checkpoint has ended, and what it does not need is gone.
    pub(crate) fn index_settled(&self) {
        self.index_pending.store(0, Ordering::Relaxed);
    }

    /// A checkpoint is due when the log is longer than this.
    pub(crate) fn checkpoint_bytes(&self) -> u64 {
        self.checkpoint_bytes.load(Ordering::Relaxed)
    }

    /// What was found last.
    pub(crate) fn last(&self) -> DiskStats {
        self.last.lock().1.stats
    }

    /// Takes over the size of all index files, and of those that hold every entry of a shard.
    pub(crate) fn set_index_files(&self, all_bytes: u64, whole_bytes: u64) {
        self.index_bytes.store(all_bytes, Ordering::Relaxed);
        self.whole_index_bytes.store(whole_bytes, Ordering::Relaxed);
    }

    /// By how much files in use have grown since they are larger than allowed. What is deleted lowers
    /// what is allowed at once, and is no reason to hold writers up.
    fn grown_in_debt(&self, in_use: u64, allowed: u64) -> u64 {
        let before = match self.least_in_debt.load(Ordering::Relaxed) {
            0 => in_use,
            least => least,
        };
        let least = if in_use > allowed { before.min(in_use).max(1) } else { 0 };
        self.least_in_debt.store(least, Ordering::Relaxed);
        if least == 0 { 0 } else { in_use - least }
    }

    /// How many free segments may go back to a roomy disk now, for the time since some did.
    fn may_give_back(&self, segment_bytes: u64, now_us: u64) -> usize {
        let each_us = (segment_bytes * 1_000_000).div_ceil(GIVEN_BACK_BYTES_PER_S);
        // Long rests do not add up to a burst.
        let most_us = each_us.max(MOST_GIVEN_BACK_US);
        let from_us =
            self.given_back_us.load(Ordering::Relaxed).max(now_us.saturating_sub(most_us));
        let segments = now_us.saturating_sub(from_us) / each_us;
        self.given_back_us.store(from_us + segments * each_us, Ordering::Relaxed);
        segments as usize
    }

    /// Whether there is room again for a segment, which the value log has not found: nobody may write
    /// who would find out.
    fn is_room_back(&self, found_none: bool, free: u64, segment: u64) -> bool {
        let before = self.least_without_room.load(Ordering::Relaxed);
        let least = if found_none { before.min(free) } else { u64::MAX };
        self.least_without_room.store(least, Ordering::Relaxed);
        found_none && free - least >= segment
    }

    /// Files of index or log have lost their use, and go with the next checkpoint.
    pub(crate) fn note_leftovers(&self) {
        // Release: with `take_leftovers`, so that its checkpoint sees them let go.
        self.has_leftovers.store(true, Ordering::Release);
    }

    /// Whether there are such. Relaxed: a hint.
    pub(crate) fn has_leftovers(&self) -> bool {
        self.has_leftovers.load(Ordering::Relaxed)
    }

    /// The same for a checkpoint that begins, and is to remove them. Acquire: with `note_leftovers`.
    pub(crate) fn take_leftovers(&self) -> bool {
        self.has_leftovers.swap(false, Ordering::Acquire)
    }

    /// Takes over whether an attempt to reclaim dead space has gained nothing.
    pub(crate) fn set_in_vain(&self, in_vain: bool) {
        self.in_vain.store(in_vain, Ordering::Relaxed);
    }
}

/// The size of the disk; a disk that does not say is as large as can be.
pub(crate) fn total_bytes(disk: &dyn Disk) -> u64 {
    disk.total_bytes().unwrap_or(u64::MAX)
}

/// Sizes that suit the disk.
pub(crate) fn scaled(options: Options, total: u64) -> Options {
    let addresses = total.saturating_mul(2).max(ADDRESSES);
    Options {
        value_segment_bytes: value_segment_bytes(options.value_segment_bytes, total),
        value_log_max_bytes: options.value_log_max_bytes.min(addresses),
        wal_segment_bytes: wal_segment_bytes(options.wal_segment_bytes, total),
        checkpoint_wal_bytes: most_checkpoint_bytes(
            options.checkpoint_wal_bytes,
            total,
            u64::MAX,
            options.dead_space_percent,
        ),
        ..options
    }
}

/// The pause until the next multiple of `pause_us`: those who are slowed down go on together, so that
/// they share a group of the log.
fn until_tick(now_us: u64, pause_us: u64) -> u64 {
    pause_us - now_us % pause_us.max(1)
}

impl Core {
    /// Before a write that is to put something: refuses it when the disk is down to its reserve,
    /// and slows it when it soon will be. No lock is held.
    pub(crate) fn check_space(&self) -> Result<()> {
        self.look_if_due();
        if self.space.is_full() {
            self.wait_for_space()?;
        }
        let pause_us = self.space.pause_us.load(Ordering::Relaxed);
        if pause_us > 0 {
            let counters = &self.store.counters;
            let (count, time_us) = match self.space.pause_is_debt.load(Ordering::Relaxed) {
                true => (&counters.stalls_debt, &counters.stalls_debt_us),
                false => (&counters.stalls_disk, &counters.stalls_disk_us),
            };
            let now_us = self.space.opened.elapsed().as_micros() as u64;
            let pause_us = until_tick(now_us, pause_us);
            Counters::add(count, 1);
            Counters::add(time_us, pause_us);
            thread::sleep(Duration::from_micros(pause_us));
        }
        Ok(())
    }

    /// Room in the log. When its disk is full, blocks that wait to be used again for values may
    /// help, so that deletes go on. The caller holds nothing: it waits for a moment then, at most once.
    pub(crate) fn acquire_log(&self, bytes: usize) -> Result<Permit<'_>> {
        let is_full = |error: &Error| error.kind() == ErrorKind::DiskFull;
        let mut permit = self.wal.acquire(bytes);
        if !permit.as_ref().is_err_and(is_full) {
            return permit;
        }
        // Somebody has looked just now, perhaps, and before there was something to give back.
        let since = self.space.last.lock().0.elapsed();
        thread::sleep(AGAIN.saturating_sub(since));
        if self.space.last.lock().0.elapsed() >= AGAIN {
            self.look_at_disk();
        }
        permit = self.wal.acquire(bytes);
        // The log does not try at once what has just failed.
        let has_room = self.space.last().free_bytes >= LOG_SPARE.saturating_add(bytes as u64);
        let began = Instant::now();
        while has_room && permit.as_ref().is_err_and(is_full) && began.elapsed() < MOST_WAIT_FOR_LOG
        {
            thread::sleep(STEP);
            permit = self.wal.acquire(bytes);
        }
        permit
    }

    /// Looks at the disk if enough was written since the last time, and nobody else does.
    fn look_if_due(&self) {
        let has_passed = |mark: &AtomicU64| self.written_bytes() >= mark.load(Ordering::Relaxed);
        let Space { next_look, vouched, last, .. } = &self.space;
        if !has_passed(next_look) {
            return;
        }
        // Who is looking may have lost its processor. Without the reserve nothing could ever be reclaimed.
        let last = if has_passed(vouched) { Some(last.lock()) } else { last.try_lock() };
        if let Some(mut last) = last
            && has_passed(next_look)
        {
            // Removing files takes milliseconds; in the background somebody looks all the time.
            self.look_holding(&mut last, !self.store.options.background);
        }
    }

    fn wait_for_space(&self) -> Result<()> {
        let mut wait = Wait::begin(self);
        let _hurry = self.requests.hurry();
        loop {
            self.check_writable()?;
            if self.space.last.lock().0.elapsed() >= AGAIN {
                self.look_at_disk();
            }
            if !self.space.is_full() {
                return Ok(());
            }
            if !self.reclaims() || !wait.goes_on(self) {
                Counters::add(&self.store.counters.refused_disk, 1);
                let last = self.space.last();
                return Err(Error::new(
                    ErrorKind::DiskFull,
                    format!(
                        "the disk of {} is down to its reserve ({} bytes left, {} kept); nothing \
                         was changed; delete something or give it more space",
                        self.disk.root().display(),
                        last.available_bytes,
                        last.soft_reserve_bytes
                    ),
                ));
            }
            Counters::add(&self.store.counters.stalls_disk_us, STEP.as_micros() as u64);
            thread::sleep(STEP);
        }
    }

    /// Grows while space is being reclaimed: with what is read to be copied, with what a checkpoint
    /// writes and frees, and with every piece of work of either.
    fn reclaimed(&self) -> u64 {
        let counters = self.store.counters.snapshot();
        counters
            .defragment_read_bytes
            .wrapping_add(counters.defragment_segments)
            .wrapping_add(counters.checkpoint_index_bytes)
            .wrapping_add(counters.checkpoints)
            .wrapping_add(self.space.stirs.load(Ordering::Relaxed))
    }

    /// Whether space will come back by itself.
    fn reclaims(&self) -> bool {
        let dead_bytes = self.store.value_log.stats().dead_bytes;
        self.store.options.background && dead_bytes > self.store.options.value_segment_bytes
    }

    /// A put found no room for its value: whether it is to try again, after a moment in which it
    /// holds nothing. `wait` began when it failed first.
    pub(crate) fn tries_again(&self, error: &Error, wait: &mut Option<Wait>) -> bool {
        let wait = wait.get_or_insert_with(|| Wait::begin(self));
        error.kind() == ErrorKind::DiskFull && self.reclaims() && wait.goes_on(self)
    }

    /// The moment before the next try.
    pub(crate) fn wait_a_moment(&self) {
        Counters::add(&self.store.counters.stalls_disk_us, STEP.as_micros() as u64);
        thread::sleep(STEP);
        self.look_at_disk();
    }

    /// Bytes given out by log and value log: only ever grows while the engine is open.
    fn written_bytes(&self) -> u64 {
        self.wal.appended_lsn().0.wrapping_add(self.store.value_log.allocated_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_deleted_is_no_growth() {
        let space = Space::new(1000, &Options::for_tests());
        let looks = [
            (90, 100, 0),
            // It grows beyond what is allowed, is reclaimed, and grows again.
            (110, 100, 0),
            (125, 100, 15),
            (104, 100, 0),
            (106, 100, 2),
            (100, 100, 0),
            // Half of the data is deleted.
            (100, 50, 0),
            (103, 50, 3),
            (60, 50, 0),
            (40, 50, 0),
        ];
        for (in_use, allowed, grown) in looks {
            assert_eq!(space.grown_in_debt(in_use, allowed), grown, "{in_use} of {allowed}");
        }
    }

    #[test]
    fn room_for_a_segment_more_is_room_again() {
        let space = Space::new(1000, &Options::for_tests());
        let looks = [
            (false, 100, false),
            (true, 100, false),
            (true, 80, false),
            (true, 89, false),
            (true, 90, true),
            (false, 90, false),
            (true, 95, false),
        ];
        for (found_none, free, expected) in looks {
            assert_eq!(space.is_room_back(found_none, free, 10), expected, "{free}");
        }
    }

    #[test]
    fn a_roomy_disk_gets_segments_back_at_a_rate() {
        let space = Space::new(1000, &Options::for_tests());
        let mib = 1 << 20;
        let given = |segment, at_ms: &[u64]| -> Vec<usize> {
            at_ms.iter().map(|ms| space.may_give_back(segment, ms * 1000)).collect()
        };
        assert_eq!(given(8 * mib, &[62, 63, 100, 125, 250, 10_000]), [0, 1, 0, 1, 2, 4]);
        // One takes longer than most others together.
        assert_eq!(given(64 * mib, &[10_100, 10_600, 90_000, 90_400]), [0, 1, 1, 0]);
    }

    #[test]
    fn who_is_slowed_down_goes_on_together() {
        for pause_us in [1, 7, 4000] {
            let ends = (50_000..50_000 + pause_us).map(|now| now + until_tick(now, pause_us));
            let mut ends: Vec<u64> = ends.collect();
            ends.dedup();
            assert!(ends.len() <= 2 && ends.iter().all(|end| end % pause_us == 0), "{ends:?}");
        }
        assert_eq!(until_tick(12_000, 4000), 4000);
        assert_eq!(until_tick(15_999, 4000), 1);
        assert_eq!(until_tick(5, 0), 0);
    }
}
