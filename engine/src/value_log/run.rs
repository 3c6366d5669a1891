//! [`Run`]: large records that a scan is going to read one behind the other, and how they come from the disk.
//!
//! The index says where a run ends, so it is read in a few large requests and none beyond it. Where memory is short most of
//! them go [past the page cache](super::admission): the kernel then has no pages to find,
//! fill and copy from, which takes it longer than the device needs for the read.
//!
//! Invariants: a window holds whole records below the base of one segment, about [`MOST_WINDOW`] bytes of them at most;
//! each record of a window that stays in memory is verified before the scan goes on, for later readers
//! trust what they find there.

use std::collections::VecDeque;
use std::ops::Range;

use super::ValueLog;
use super::location::Location;
use super::placement::PAGE;
use super::read_policy::is_large;
use super::record::check_record;
use super::segment::Segment;
use crate::io::ReadBuffer;
use crate::sync::primitives::atomic::Ordering;

/// The largest window: with the rest of its first and its last page it fits a buffer.
const MOST_WINDOW: u64 = ReadBuffer::BYTES as u64 - 2 * PAGE;
/// Of so much the kernel is asked at once whether it is in memory.
const STRETCH: u64 = 1 << 20;

/// What one scan knows of its runs.
#[derive(Default)]
pub(super) struct Run {
    /// Records that follow the one before them, in the order of the scan.
    expected: VecDeque<Location>,
    /// This part of the value log was in memory a moment ago.
    resident: Range<u64>,
    buffer: Option<ReadBuffer>,
    /// The part of the value log that the buffer begins with.
    filled: Range<u64>,
}

impl Run {
    /// The scan will come to this record, which [fits a run](ValueLog::fits_a_run), from one close before it.
    pub(super) fn expect(&mut self, at: Location) {
        self.expected.push_back(at);
    }

    /// The record's bytes, if they have been read.
    #[inline]
    pub(super) fn shown(&self, at: Location) -> Option<&[u8]> {
        let buffer = self.buffer.as_ref().filter(|_| at.end() <= self.filled.end)?;
        let from = at.offset().checked_sub(self.filled.start)? as usize;
        buffer.get(from..from + at.allocated() as usize)
    }

    /// The records to read together with `first`, itself included: those that follow it and are `wanted`, as far as a
    /// window goes.
    fn plan(&mut self, first: Location, wanted: impl Fn(Location) -> bool) -> Vec<Location> {
        let mut records = vec![first];
        let Some(place) = self.expected.iter().position(|at| *at == first) else { return records };
        self.expected.drain(..=place);
        let mut last = first;
        for &at in &self.expected {
            if !at.is_close_behind(last) || at.end() - first.offset() > MOST_WINDOW || !wanted(at) {
                break;
            }
            records.push(at);
            last = at;
        }
        records
    }

    /// Memory for a part of the value log, if there is any.
    fn room(&mut self, part: Range<u64>) -> Option<&mut [u8]> {
        if self.buffer.is_none() {
            self.buffer = ReadBuffer::take();
        }
        let room = self.buffer.as_mut()?.get_mut(..(part.end - part.start) as usize)?;
        self.filled = part;
        Some(room)
    }
}

impl ValueLog {
    /// Whether a record of a run is in memory. The kernel is asked for what follows it, too.
    pub(super) fn run_is_resident(&self, run: &mut Run, segment: &Segment, at: Location) -> bool {
        if at.offset() < run.resident.start || run.resident.end < at.end() {
            let end = at.end().max(at.offset() + STRETCH).min(segment.start + self.segment_bytes);
            run.resident = at.offset()..self.mapping.resident_end(at.offset()..end);
        }
        at.end() <= run.resident.end
    }

    /// Reads a large record that is not in memory, and those that the scan is going to want next. `None`: it is to be read
    /// by itself, for it fits no run, all buffers are in use, or the read has failed.
    pub(super) fn read_run<'a>(
        &self,
        run: &'a mut Run,
        segment: &Segment,
        first: Location,
    ) -> Option<&'a [u8]> {
        if !self.fits_a_run(first) {
            return None;
        }
        let end = segment.start + self.segment_bytes;
        let records = run.plan(first, |at| at.end() <= end && self.is_cold_base(at));
        let start = first.offset() / PAGE * PAGE;
        let len = records.last()?.end().next_multiple_of(PAGE) - start;
        let (file, within) = (&*segment.file, start - segment.start);
        let Some(room) = run.room(start..start + len) else {
            file.fetch(within, len);
            return None;
        };
        let is_admitted = self.admits(&self.scan_admission, segment, first, len);
        let direct = if is_admitted { None } else { file.direct() };
        let read = match direct {
            Some(direct) => direct.read(within, room),
            None => file.read_at(within, room).ok(),
        };
        if read.is_none() {
            // What cannot be read may be another record: each tries for itself.
            run.filled = 0..0;
            run.expected.clear();
        }
        if direct.is_none() {
            for &at in &records {
                segment.residency.swap_admitted(segment.within(at).into(), true);
                if run.shown(at).is_none_or(|bytes| check_record(bytes).is_err()) {
                    self.doubt(at);
                }
            }
        }
        run.shown(first)
    }

    /// Whether a record can be part of a run.
    pub(crate) fn fits_a_run(&self, at: Location) -> bool {
        is_large(at) && at.allocated() <= MOST_WINDOW && self.is_among_base(at)
    }

    /// Whether a record lies below the base of its segment, where nothing beside it changes either.
    pub(super) fn is_among_base(&self, at: Location) -> bool {
        self.segment(self.segment_of(at)).is_some_and(|segment| {
            // Acquire: with the Release of who raises it.
            at.end() <= segment.start + u64::from(segment.base.load(Ordering::Acquire))
        })
    }
}
