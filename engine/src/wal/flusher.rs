//! The one thread that writes the log: all that is published and contiguous, one sync for it all, and
//! before it one for the values that it refers to.
//!
//! Invariants: `synced == durable_lsn <= head` between rounds, and both are the same unless
//! [`Durability`] lets writes go on before their sync; a round writes `[head, end)` into one segment with
//! `base = synced`, so what no later base proves durable lies in one segment; a segment is
//! begun only when everything before it is durable; after a failed write or sync nothing is
//! written or synced again (a second sync may succeed although the data is lost).

use crate::sync::primitives::atomic::Ordering;
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Shared;
use super::blank::Blank;
use super::group_delay::GroupDelay;
use super::record::{Header, PREFIX_BYTES, header_crc, len_of_first_word};
use super::reservation::Reservation;
use super::retention::LiveSegment;
use super::segment::{HEADER_BLOCK_BYTES, SegmentHeader};
use super::sync_time::{Awaited, sync_after};
use crate::error::{Error, Result};
use crate::io::File;
use crate::sync::primitives::thread::{sleep, yield_now};

/// Time between two looks at who has come, on a full disk.
const GATHER_NAP: Duration = Duration::from_micros(20);
/// Zeros for each byte of the log, in a new segment and in a new spare.
const ZEROS_IN_ACTIVE: u64 = 8;
const ZEROS_IN_SPARE: u64 = 2;
/// What a disk writes at least.
const PAGE_BYTES: u64 = 4096;

/// The segment that is being written.
pub(super) struct ActiveSegment {
    pub(super) file: Arc<dyn File>,
    pub(super) header: SegmentHeader,
    pub(super) blank: Blank,
}

impl ActiveSegment {
    /// Stands for a segment that a start on a full disk could not make: no room, never written.
    /// The first roll makes up for it, with a reopen header.
    pub(super) fn placeholder(file: Arc<dyn File>, start_lsn: u64) -> Self {
        let header = SegmentHeader::new(0, start_lsn, HEADER_BLOCK_BYTES, true);
        Self { file, header, blank: Blank::recycled(HEADER_BLOCK_BYTES) }
    }

    fn is_placeholder(&self) -> bool {
        self.header.segment_bytes == HEADER_BLOCK_BYTES
    }
}

/// The flusher's state.
pub(super) struct Flusher {
    shared: Arc<Shared>,
    active: ActiveSegment,
    /// Everything below is written; the record here is the next.
    head: u64,
    /// Everything below is durable.
    synced: u64,
    /// When the first byte that is not durable was written.
    unsynced_since: Option<Instant>,
    group_delay: GroupDelay,
    /// Zeros that are due ahead of the log.
    zeros_due: u64,
}

/// What a round found.
enum Round {
    Wrote,
    Nothing,
    Poisoned,
}

impl Flusher {
    pub(super) fn new(shared: Arc<Shared>, active: ActiveSegment, head: u64) -> Self {
        let (synced, unsynced_since) = (head, None);
        Self {
            shared,
            active,
            head,
            synced,
            unsynced_since,
            group_delay: GroupDelay::default(),
            zeros_due: 0,
        }
    }

    /// Runs until the log is closed and drained, or poisoned.
    pub(super) fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let _end = EndGuard(&shared);
        loop {
            match self.round() {
                Ok(Round::Wrote) => {}
                Ok(Round::Nothing) if self.is_drained() => return,
                Ok(Round::Nothing) => {
                    let work = || {
                        shared.ring.published(self.head) != 0
                            || shared.commit.is_poisoned()
                            || self.is_drained()
                            || self.is_sync_due()
                    };
                    shared.spin.linger(work);
                    shared.parker.sleep_unless(work, || self.sync_due_in());
                }
                Ok(Round::Poisoned) => return,
                Err(error) => return shared.poison(error.message()),
            }
        }
    }

    /// How long it is until the next sync is due; `None`: nothing is left to sync, or nobody asks for it.
    fn sync_due_in(&self) -> Option<Duration> {
        let since = self.unsynced_since?;
        let shared = &*self.shared;
        // Relaxed, both: whoever asks or closes wakes the flusher behind it, by the parker's fences.
        let is_asked = shared.syncs_asked.load(Ordering::Relaxed) > 0;
        let awaited = if is_asked || shared.closing.load(Ordering::Relaxed) {
            Awaited::Now
        } else if shared.written.is_some() && shared.commit.has_callbacks() {
            Awaited::Followed
        } else {
            Awaited::No
        };
        sync_after(shared.durability, awaited).map(|after| after.saturating_sub(since.elapsed()))
    }

    fn is_sync_due(&self) -> bool {
        self.sync_due_in().is_some_and(|time| time.is_zero())
    }

    /// Whether the log is closing and everything reserved is durable.
    fn is_drained(&self) -> bool {
        // Relaxed: `closing` is ordered by the parker's fences; a reservation that is not seen
        // here came from a permit older than the close, and its waiter gets an error.
        self.shared.closing.load(Ordering::Relaxed)
            && self.shared.reserved.load(Ordering::Relaxed) == self.synced
    }

    /// Writes what is published at `head`, as far as the segment has room, and syncs if it is time.
    fn round(&mut self) -> Result<Round> {
        let first = self.shared.ring.published(self.head);
        // After the look at the ring: a filler of a failed write is published after the poison.
        if self.shared.commit.is_poisoned() {
            return Ok(Round::Poisoned);
        }
        if first == 0 {
            if !self.is_sync_due() {
                return Ok(Round::Nothing);
            }
            self.sync()?;
            return Ok(if self.tell() { Round::Wrote } else { Round::Poisoned });
        }
        self.gather();
        if self.head + len_of_first_word(first) > self.active.header.limit_lsn() {
            self.roll(len_of_first_word(first))?;
        }
        let is_filled = self.fill_page();
        let (end, records) = self.seal();
        let records = records - u64::from(is_filled);
        // `seal` may have met a filler that was not there before.
        if self.shared.commit.is_poisoned() {
            return Ok(Round::Poisoned);
        }
        self.write(end)?;
        let shared = &*self.shared;
        // SAFETY: `[head, end)` is published, so it is the flusher's until `give`.
        unsafe { shared.ring.clear(self.head, end) };
        shared.room.wrote(&shared.space, end - self.head);
        let written = end - self.head;
        shared.counters.records.fetch_add(records, Ordering::Relaxed);
        shared.counters.bytes.fetch_add(written, Ordering::Relaxed);
        self.head = end;
        self.unsynced_since.get_or_insert_with(Instant::now);
        let started = Instant::now();
        let is_synced = self.is_sync_due();
        let had_values = is_synced && self.sync()?;
        let sync_time = if is_synced { started.elapsed() } else { Duration::ZERO };
        // Those of this group, who write again, and those who came meanwhile. Before the first of them
        // wakes up: who has written again already would count twice, and the next group wait for nobody.
        self.group_delay.wrote(records + self.published(u64::MAX).1, sync_time);
        self.shared.spin.wrote(self.group_delay.expected(), sync_time);
        if had_values {
            self.shared.spin.wrote_values(self.group_delay.expected(), sync_time);
        }
        if !self.tell() {
            return Ok(Round::Poisoned);
        }
        // While those who waited write again.
        self.write_ahead(written)?;
        Ok(Round::Wrote)
    }

    /// Tells who waits how far the log has come; `false` if it was poisoned.
    fn tell(&self) -> bool {
        let Shared { commit, written, .. } = &*self.shared;
        let is_told = commit.durable() == self.synced || commit.advance(self.synced);
        is_told && written.as_ref().is_none_or(|written| written.advance(self.head))
    }

    /// Writes zeros ahead of the log after `written` bytes of it: soon in the segment that is written, and
    /// in the spare before it is needed. On a full disk each written page costs a copy of another.
    fn write_ahead(&mut self, written: u64) -> Result<()> {
        let Self { shared, active, zeros_due, .. } = self;
        if shared.gather_us.load(Ordering::Relaxed) != 0 {
            return Ok(());
        }
        if active.blank.piece_bytes() > 0 {
            *zeros_due += ZEROS_IN_ACTIVE * written;
            while (1..=*zeros_due).contains(&active.blank.piece_bytes()) {
                *zeros_due -= active.blank.piece_bytes();
                active.blank.write_piece(&*active.file, active.header.offset_of(self.head))?;
            }
        } else {
            *zeros_due += ZEROS_IN_SPARE * written;
            *zeros_due = shared.room.write_zeros(*zeros_due)?;
        }
        Ok(())
    }

    /// Lets those who waited for the last group write again, so that they join this one, where that pays.
    fn gather(&mut self) {
        let expected = self.group_delay.expected();
        let (patience, is_full) = match self.shared.gather_us.load(Ordering::Relaxed) {
            0 => (self.group_delay.max_delay(), false),
            // Fewer groups are fewer bytes, whatever the time.
            time_us => (Duration::from_micros(if expected > 1 { time_us } else { 0 }), true),
        };
        if patience.is_zero() {
            return;
        }
        let there = self.published(expected).1;
        let (began, mut come) = (Instant::now(), there);
        while come < expected && began.elapsed() < patience {
            // A nap takes longer than it should, and those who come need the processor only briefly.
            if is_full {
                sleep(GATHER_NAP);
            } else {
                yield_now();
            }
            come = self.published(expected).1;
        }
        if there < expected {
            self.group_delay.waited(expected - there, come - there);
        }
    }

    /// On a full disk, where each written page costs a copy of another: fills up the group's last page, so
    /// that the next group does not write it again. Whether it has: not when somebody has reserved what
    /// comes next, nor when the log would be little but fillers.
    fn fill_page(&self) -> bool {
        let shared = &*self.shared;
        if shared.gather_us.load(Ordering::Relaxed) == 0 {
            return false;
        }
        let (end, _) = self.published(u64::MAX);
        let offset = self.active.header.offset_of(end);
        let rest = offset.next_multiple_of(PAGE_BYTES) - offset;
        let is_worth_it = (PREFIX_BYTES as u64..=2 * (end - self.head)).contains(&rest);
        if !is_worth_it || !shared.space.take_at_once(rest) {
            return false;
        }
        let Some(filler) = Reservation::at(shared, end, end + rest) else {
            shared.space.give(rest);
            return false;
        };
        filler.fill();
        true
    }

    /// Where the records end that are published behind `head`, and how many they are, as far as `most`.
    fn published(&self, most: u64) -> (u64, u64) {
        let ring = &self.shared.ring;
        let (mut end, mut records) = (self.head, 0);
        // Once around the ring, `published` would show the first record again.
        while records < most && end - self.head < ring.len() {
            match ring.published(end) {
                0 => break,
                word => end += len_of_first_word(word),
            }
            records += 1;
        }
        (end, records)
    }

    /// Completes the headers of the published records that fit the segment: their end and number.
    fn seal(&self) -> (u64, u64) {
        let ring = &self.shared.ring;
        let salt = self.active.header.salt;
        let (mut end, mut records) = (self.head, 0);
        // Once around the ring, `published` would show the first record again.
        while end - self.head < ring.len() {
            let word = ring.published(end);
            let len = len_of_first_word(word);
            if word == 0 || end + len > self.active.header.limit_lsn() {
                break;
            }
            let tail = ring.load_owned(end + 24);
            let header = Header {
                len: len as u32,
                kind: (word >> 32) as u8,
                flags: (word >> 40) as u8,
                sections: (word >> 48) as u16,
                lsn: ring.load_owned(end + 8),
                base: self.synced,
                body_crc: tail as u32,
                header_crc: 0,
            };
            let crc = header_crc(salt, &header.covered_bytes());
            ring.store_owned(end + 16, header.base);
            ring.store_owned(end + 24, u64::from(header.body_crc) | u64::from(crc) << 32);
            end += len;
            records += 1;
        }
        (end, records)
    }

    fn write(&self, end: u64) -> Result<()> {
        let mut offset = self.active.header.offset_of(self.head);
        self.active.blank.enter_page(&*self.active.file, offset..offset + (end - self.head))?;
        // SAFETY: `[head, end)` is published, so it is the flusher's, and nothing is written to
        // it while the slices live.
        for piece in unsafe { self.shared.ring.pieces(self.head, end) } {
            if !piece.is_empty() {
                let written = self.active.file.write_at(offset, piece);
                written.map_err(|e| Error::io("write", self.active.file.path(), &e))?;
                offset += piece.len() as u64;
            }
        }
        Ok(())
    }

    /// Makes everything durable that is written, the values that it refers to first; whether there were any.
    fn sync(&mut self) -> Result<bool> {
        let ActiveSegment { file, header, .. } = &self.active;
        let failed = |error| Error::io("sync", file.path(), &error);
        // The device takes the records while the values are synced. One that is there before its value is torn.
        let (offset, len) = (header.offset_of(self.synced), self.head - self.synced);
        let had_values = Cell::new(false);
        (self.shared.sync_values)(&|| {
            had_values.set(true);
            file.begin_write_back(offset, len).map_err(failed)
        })?;
        let started = Instant::now();
        file.sync().map_err(failed)?;
        self.shared.counters.synced(started);
        self.synced = self.head;
        self.unsynced_since = None;
        Ok(had_values.get())
    }

    /// Begins a new segment at `head`, once everything before is durable. A crash leaves a file whose
    /// header does not fit its name (not started), or an empty segment at the end of the log. It
    /// takes the spare, so a full disk does not matter here; then it makes the next spare.
    fn roll(&mut self, first_bytes: u64) -> Result<()> {
        if self.synced < self.head {
            self.sync()?;
        }
        let shared = &*self.shared;
        let spare = shared.room.roll(&shared.segments, first_bytes)?;
        let (seq, bytes, blank) = (spare.seq, spare.bytes, spare.blank);
        let header = SegmentHeader::new(seq, self.head, bytes, self.active.is_placeholder());
        let started = Instant::now();
        header.write(&*spare.file)?;
        shared.counters.synced(started);
        shared.segments.push_live(LiveSegment { seq, start_lsn: self.head, bytes });
        self.active = ActiveSegment { file: spare.file, header, blank };
        shared.room.refill(&shared.segments, &shared.space)
    }
}

/// However the flusher ends, nobody waits for it any more.
struct EndGuard<'a>(&'a Shared);

impl Drop for EndGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.poison("the log's flusher panicked");
        }
        self.0.space.stop();
        self.0.commit.end();
        if let Some(written) = &self.0.written {
            written.end();
        }
    }
}
