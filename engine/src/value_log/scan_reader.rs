//! Reading the records of a scan: what lies together is read together, by the scan's own measure.
//!
//! The kernel's read-ahead is a setting of the device, from nothing to many megabytes, and a scan of
//! records that lie apart would read all of that for each of them. So a scan reads by itself: one
//! record where it jumps; where the next lies close to the last, a window that doubles. Large records
//! that follow each other are a [run](super::run).
//!
//! Invariants: a window shows immutable bytes only, below the base of one segment as it was when
//! they were read, and lives no longer than the guard of its scan; a record from it has its checksum
//! verified, and so has one that was asked for ahead.

use std::ops::Range;

use super::ValueLog;
use super::fetch::Fetched;
use super::location::Location;
use super::placement::PAGE;
use super::run::Run;
use super::segment::Segment;
use crate::error::{Error, Result};

/// The first window of records that lie together.
const FIRST_WINDOW: u64 = 16 << 10;
/// The largest: about what a device reads while it would wait for one place.
const MOST_WINDOW: u64 = 256 << 10;

/// What one scan has read and not used up yet.
#[derive(Default)]
pub(crate) struct ScanReader {
    bytes: Vec<u8>,
    /// Where the bytes begin, in the whole value log.
    start: u64,
    /// The last window of records that lie together; 0 after a jump.
    window: u64,
    last: Option<Location>,
    /// Large records that follow each other.
    pub(super) run: Run,
    /// Records that lie apart, read ahead.
    pub(crate) fetched: Fetched,
    /// A record was not in memory since somebody asked.
    pub(super) has_waited: bool,
    /// The next record was asked for ahead: it has its checksum verified wherever it is found.
    is_fetched: bool,
    /// Which records it verifies.
    pub(crate) checksums: Checksums,
}

/// Which base records have their checksum verified by a scan.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Checksums {
    /// Those that any read would verify.
    #[default]
    Usual,
    /// Those in memory too: for values that are stored again, under a new checksum that would hide their damage.
    All,
}

/// Where a scan comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Way {
    /// From elsewhere.
    Jump,
    /// From a record close before.
    Forward,
    /// From a record close behind.
    Backward,
}

impl ScanReader {
    /// The scan comes to a record.
    #[inline]
    pub(super) fn arrive(&mut self, at: Location) -> Way {
        match self.last.replace(at) {
            Some(last) if at.is_close_behind(last) => Way::Forward,
            Some(last) if last.is_close_behind(at) => Way::Backward,
            _ => Way::Jump,
        }
    }

    /// The scan will come to this large record from one close before it.
    pub(crate) fn expect_in_run(&mut self, at: Location) {
        self.run.expect(at);
    }

    /// The record's bytes, if they have been read.
    #[inline]
    pub(super) fn shown(&self, at: Location) -> Option<&[u8]> {
        self.in_window(at).or_else(|| self.fetched.shown(at)).or_else(|| self.run.shown(at))
    }

    #[inline]
    fn in_window(&self, at: Location) -> Option<&[u8]> {
        let from = usize::try_from(at.offset().checked_sub(self.start)?).ok()?;
        self.bytes.get(from..from + at.allocated() as usize)
    }

    /// Whether the scan has read from the disk since [`take_waited`](Self::take_waited).
    #[inline]
    pub(crate) fn has_waited(&self) -> bool {
        self.has_waited
    }

    /// The same, and forgets it.
    #[inline]
    pub(crate) fn take_waited(&mut self) -> bool {
        std::mem::take(&mut self.has_waited)
    }

    /// Whether the scan has asked the disk for the record that it comes to now.
    #[inline]
    pub(crate) fn expect_fetched(&mut self, is_fetched: bool) {
        self.is_fetched = is_fetched;
    }

    /// Whether the large record that the scan has come to in this way is being fetched into the page cache.
    pub(super) fn is_on_its_way(&self, way: Way) -> bool {
        self.is_fetched && way != Way::Forward
    }

    /// Whether the next record is verified even if it is in memory.
    #[inline]
    pub(super) fn verifies(&self) -> bool {
        self.is_fetched || self.checksums == Checksums::All
    }

    /// How much to read with a record, from one record or a window.
    fn grow(&mut self, way: Way) -> u64 {
        self.window = match way {
            Way::Jump => 0,
            _ => (2 * self.window).clamp(FIRST_WINDOW, MOST_WINDOW),
        };
        self.window
    }
}

/// The pages of a segment to read for a record at `record`, a window of `window` bytes in the way of
/// the scan, within `limits`.
fn pages(record: Range<u64>, window: u64, way: Way, limits: Range<u64>) -> Range<u64> {
    let (mut start, mut end) = (record.start, record.end);
    match way {
        Way::Jump => {}
        Way::Forward => end = end.max(start + window),
        Way::Backward => start = start.min(end.saturating_sub(window)),
    }
    let start = (start / PAGE * PAGE).max(limits.start);
    start..end.next_multiple_of(PAGE).min(limits.end)
}

impl ValueLog {
    /// Reads a record below the `base` of its segment that is not in memory, and what the scan is
    /// going to want next.
    pub(super) fn read_window<'a>(
        &self,
        reader: &'a mut ScanReader,
        way: Way,
        segment: &Segment,
        at: Location,
        base: u64,
    ) -> Result<&'a [u8]> {
        let within = at.offset() % self.segment_bytes;
        let record = within..within + at.allocated();
        let window = reader.grow(way);
        reader.has_waited = true;
        let mut read = |wanted: Range<u64>| {
            reader.bytes.resize((wanted.end - wanted.start) as usize, 0);
            reader.start = at.offset() - within + wanted.start;
            segment.residency.forget_missing(wanted.start, wanted.end - wanted.start);
            segment.file.read_at(wanted.start, &mut reader.bytes)
        };
        let result = read(pages(record.clone(), window, way, 0..base)).or_else(|error| match way {
            Way::Jump => Err(error),
            // What cannot be read may be another record.
            _ => read(pages(record, 0, Way::Jump, 0..base)),
        });
        if let Err(error) = result {
            reader.bytes.clear();
            return Err(Error::io("read", segment.file.path(), &error));
        }
        Ok(reader.shown(at).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::epoch;
    use crate::sync::primitives::atomic::Ordering;
    use crate::value_log::Access;
    use crate::value_log::value_log_test::{Bench, fill_segment, make_base, open, put};

    /// Scans records; the values, and how often the device was asked for a window.
    fn scan<'a>(
        log: &ValueLog,
        records: impl Iterator<Item = &'a (Location, Vec<u8>)>,
    ) -> (Vec<Vec<u8>>, usize) {
        let (guard, mut reader) = (epoch::pin(), ScanReader::default());
        let (mut values, mut windows) = (Vec::new(), 0);
        for (location, key) in records {
            let (mut value, before) = (Vec::new(), (reader.start, reader.bytes.len()));
            log.read(*location, key, Access::Scan(&mut reader), &mut value, &guard).unwrap();
            values.push(value);
            windows += usize::from((reader.start, reader.bytes.len()) != before);
        }
        (values, windows)
    }

    #[test]
    fn a_cold_scan_reads_each_record_once_both_ways_and_across_segments() {
        let bench = Bench::new();
        let log = open(&bench.disk, &[]);
        let value = |number: usize| vec![number as u8; 100 + 37 * (number % 60)];
        let mut records = Vec::new();
        for number in 0..2000 {
            let key = format!("key{number:05}").into_bytes();
            records.push((put(&log, &key, &value(number)), key));
            if number == 1000 {
                fill_segment(&log);
            }
        }
        make_base(&log, &[]);
        // Some that are tail, between the others in key order.
        for number in (5..2000).step_by(50) {
            records[number].0 = put(&log, &records[number].1.clone(), &value(number));
        }
        log.all_cold.store(true, Ordering::Relaxed);
        let expected: Vec<Vec<u8>> = (0..2000).map(value).collect();
        let bytes: usize = expected.iter().map(Vec::len).sum();
        let (forward, windows) = scan(&log, records.iter());
        assert!(forward == expected);
        assert!(windows < 2 * 40 + bytes / 10_000, "{windows} reads of {bytes} bytes");
        let (mut backward, windows) = scan(&log, records.iter().rev());
        backward.reverse();
        assert!(backward == expected);
        assert!(windows < 2 * 40 + bytes / 10_000, "{windows} reads of {bytes} bytes");
        // Apart: a read for each.
        let (apart, windows) = scan(&log, records.iter().step_by(20).skip(1));
        assert!(apart.iter().zip(expected.iter().step_by(20).skip(1)).all(|(a, b)| a == b));
        assert!(windows > 80, "{windows}");
    }

    #[test]
    fn a_damaged_record_in_a_window_fails_alone() {
        let bench = Bench::new();
        let log = open(&bench.disk, &[]);
        let records: Vec<(Location, Vec<u8>)> =
            (0..20u8).map(|number| (put(&log, &[number], &[number; 1000]), vec![number])).collect();
        make_base(&log, &[]);
        let at = records[7].0.offset() as usize + 500;
        let mut file = std::fs::read(bench.path(0)).unwrap();
        file[at] ^= 1;
        std::fs::write(bench.path(0), file).unwrap();
        log.all_cold.store(true, Ordering::Relaxed);
        let (guard, mut reader) = (epoch::pin(), ScanReader::default());
        for (number, (location, key)) in records.iter().enumerate() {
            let mut value = Vec::new();
            let read = log.read(*location, key, Access::Scan(&mut reader), &mut value, &guard);
            assert_eq!(read.is_err(), number == 7);
            assert!(number == 7 || value == [number as u8; 1000]);
        }
    }

    #[test]
    fn what_was_asked_for_ahead_is_verified_in_memory_too() {
        let bench = Bench::new();
        let log = open(&bench.disk, &[]);
        let location = put(&log, b"key", &[7; 1000]);
        make_base(&log, &[]);
        let mut file = std::fs::read(bench.path(0)).unwrap();
        file[location.offset() as usize + 500] ^= 1;
        std::fs::write(bench.path(0), file).unwrap();
        let read = |is_fetched| {
            let (guard, mut reader) = (epoch::pin(), ScanReader::default());
            reader.expect_fetched(is_fetched);
            let access = Access::Scan(&mut reader);
            log.read(location, b"key", access, &mut Vec::new(), &guard).map(drop)
        };
        read(false).unwrap();
        assert_eq!(read(true).unwrap_err().kind(), crate::error::ErrorKind::Corrupt);
    }

    #[test]
    fn a_jump_reads_the_pages_of_one_record() {
        assert_eq!(pages(5000..6000, 0, Way::Jump, 0..1 << 20), 4096..8192);
        assert_eq!(pages(8000..9000, 0, Way::Jump, 0..1 << 20), 4096..12_288);
    }

    #[test]
    fn a_window_lies_in_the_way_of_the_scan_and_below_the_base() {
        let kib = 1 << 10;
        assert_eq!(pages(5000..6000, 16 * kib, Way::Forward, 0..1 << 20), 4096..24_576);
        assert_eq!(pages(5000..6000, 16 * kib, Way::Forward, 0..8192), 4096..8192);
        assert_eq!(pages(60_000..61_000, 16 * kib, Way::Backward, 0..1 << 20), 40_960..61_440);
        assert_eq!(pages(5000..6000, 16 * kib, Way::Backward, 0..1 << 20), 0..8192);
    }

    #[test]
    fn windows_double_up_to_a_limit_and_end_with_a_jump() {
        let mut reader = ScanReader::default();
        let mut at = |offset: u64| {
            let way = reader.arrive(Location::new(offset, 1024));
            (way, reader.grow(way))
        };
        assert_eq!(at(1 << 20), (Way::Jump, 0));
        assert_eq!(at((1 << 20) + 1024), (Way::Forward, FIRST_WINDOW));
        assert_eq!(at((1 << 20) + 2048), (Way::Forward, 2 * FIRST_WINDOW));
        assert_eq!(at((1 << 20) + 1024), (Way::Backward, 4 * FIRST_WINDOW));
        assert_eq!(at(1 << 20), (Way::Backward, 8 * FIRST_WINDOW));
        assert_eq!(at(1 << 10), (Way::Jump, 0));
        for number in 1..10 {
            at((1 << 10) * (1 + number));
        }
        assert_eq!(at(11 << 10), (Way::Forward, MOST_WINDOW));
    }
}
