//! Filling the tail for a replay: records are laid out in memory and written a stretch at a time.
//!
//! A call for each record, or a page that is stored to for the first time, costs more than all else that
//! replay does with a record of 1 KiB. So each worker has a stretch of the tail for itself, and the bytes
//! of its records lie in a buffer until the stretch is full.
//!
//! Invariants: nobody reads or changes a record before it is written: the caller alone works with its keys
//! and calls [`TailWriter::settle`] before it changes one in place, and nobody else reads values; a stretch
//! is an allocation under way until all of it is written, at the latest by [`TailWriter::finish`].

use super::ValueLog;
use super::location::Location;
use super::placement::place;
use super::record::{allocated_len, encode_header};
use super::tail::{Allocation, Purpose};
use crate::error::{Error, ErrorKind, Result};
use crate::types::Value;

/// Bytes of a stretch.
const STRETCH_BYTES: u64 = 64 << 10;
/// Records of at least so many bytes have a place of their own: no more than that is lost at the end of a
/// stretch, a sixteenth, as at the end of a page.
const ALONE_FROM: u64 = STRETCH_BYTES / 16;

/// Writes new records into the tail, for one worker of a replay.
pub(crate) struct TailWriter<'a> {
    log: &'a ValueLog,
    stretch: Option<Allocation<'a>>,
    /// The records of the stretch so far, from its beginning.
    bytes: Vec<u8>,
    /// How much of that is written.
    written: usize,
    /// There was no room for a stretch.
    is_short: bool,
}

impl<'a> TailWriter<'a> {
    /// For a worker that begins.
    pub(crate) fn new(log: &'a ValueLog) -> Self {
        Self { log, stretch: None, bytes: Vec::new(), written: 0, is_short: false }
    }

    /// Gives a record a place. It does not count as live: the caller does that before it publishes the
    /// location. After a failure there is nothing of it.
    pub(crate) fn put(&mut self, key: &[u8], value: Value<'_>) -> Result<Location> {
        let len = allocated_len(key.len(), value.bytes.len());
        let location = match self.next_place(len) {
            Some(location) => location,
            None if len >= ALONE_FROM || self.is_short => {
                return self.put_alone(key, value);
            }
            None => {
                self.end_stretch()?;
                match self.log.allocate_len(Purpose::Records, STRETCH_BYTES) {
                    Ok(stretch) => self.stretch = Some(stretch),
                    Err(error) if error.kind() == ErrorKind::DiskFull => self.is_short = true,
                    Err(error) => return Err(error),
                }
                return self.put(key, value);
            }
        };
        let end = self.bytes.len() + len as usize;
        self.bytes.extend_from_slice(&encode_header(key, value, len));
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value.bytes);
        self.bytes.resize(end, 0);
        Ok(location)
    }

    fn put_alone(&self, key: &[u8], value: Value<'_>) -> Result<Location> {
        let mut allocation = self.log.allocate(key.len(), value.bytes.len())?;
        self.log.fill(&mut allocation, key, value);
        let location = self.log.write(allocation, key, value);
        // The caller counts it.
        self.log.sub_live(location);
        Ok(location)
    }

    /// The next place in the stretch; the buffer reaches up to it then.
    fn next_place(&mut self, len: u64) -> Option<Location> {
        let stretch = self.stretch.as_ref()?;
        let first = u64::from(stretch.segment().within(stretch.location()));
        let end = first + stretch.location().allocated();
        let start = place(first + self.bytes.len() as u64, len, end)?;
        self.bytes.resize((start - first) as usize, 0);
        Some(Location::new(stretch.segment().start + start, len))
    }

    /// Sees to it that a record is written.
    pub(crate) fn settle(&mut self, location: Location) -> Result<()> {
        if let Some(stretch) = self.stretch.as_ref().map(Allocation::location)
            && let Some(within) = location.offset().checked_sub(stretch.offset())
            && (self.written as u64..self.bytes.len() as u64).contains(&within)
        {
            return self.write();
        }
        Ok(())
    }

    /// Writes what is left. Without it that is lost: after a failure nobody wants it.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.write()
    }

    fn write(&mut self) -> Result<()> {
        let Some(stretch) = &self.stretch else { return Ok(()) };
        let (segment, rest) = (stretch.segment(), &self.bytes[self.written..]);
        if rest.is_empty() {
            return Ok(());
        }
        let at = u64::from(segment.within(stretch.location())) + self.written as u64;
        // Not by page, as the tail is else: workers would spin for the file's lock, and the large units of the page
        // cache that this makes are full, so that one checkpoint writes them for good.
        segment
            .file
            .write_at(at, rest)
            .map_err(|error| Error::io("write", segment.file.path(), &error))?;
        self.written = self.bytes.len();
        Ok(())
    }

    fn end_stretch(&mut self) -> Result<()> {
        self.write()?;
        self.stretch = None;
        self.bytes.clear();
        self.written = 0;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::value_log_test::{Bench, get, open};
    use super::*;
    use crate::io::testing::SeededRandom;
    use crate::options::Options;

    /// What is put, and changed in place at some time, is found when the writer is gone, beside what others
    /// put meanwhile; nothing of it is live that nobody counted.
    #[test]
    fn records_are_found_where_the_writer_says() {
        let bench = Bench::new();
        let log = open(&bench.disk, &[]);
        let mut random = SeededRandom(3);
        let mut writers = [TailWriter::new(&log), TailWriter::new(&log)];
        let mut records = Vec::new();
        for number in 0..3000u32 {
            let writer = &mut writers[random.below(2) as usize];
            let len = [0, 9, 100, 1024, 5000, 20_000][random.below(6) as usize];
            let (key, value) = (number.to_le_bytes(), vec![number as u8; len]);
            let location = writer.put(&key, Value::lasting(&value)).unwrap();
            records.push((location, key, value));
            if number % 3 == 0 {
                let (location, key, value) = records.last_mut().unwrap();
                value.fill(99);
                writer.settle(*location).unwrap();
                log.overwrite(*location, &*key, Value::lasting(value));
            }
        }
        writers.into_iter().for_each(|writer| writer.finish().unwrap());
        assert_eq!(log.stats().live_bytes, 0);
        let mut taken: Vec<_> =
            records.iter().map(|(at, ..)| at.offset()..at.offset() + at.allocated()).collect();
        taken.sort_unstable_by_key(|range| range.start);
        assert!(taken.windows(2).all(|pair| pair[0].end <= pair[1].start), "places overlap");
        for (location, key, value) in &records {
            assert!(get(&log, *location, key) == *value, "{location:?}");
        }
    }

    #[test]
    fn a_full_disk_leaves_room_for_single_records() {
        let bench = Bench::new();
        let options = Options::for_tests();
        let options = Options { value_log_max_bytes: 4 * options.value_segment_bytes, ..options };
        let log = ValueLog::open(Arc::clone(&bench.disk), &options, &[]).unwrap();
        let mut writer = TailWriter::new(&log);
        let put = |writer: &mut TailWriter<'_>| writer.put(b"key", Value::lasting(&[1; 1000]));
        let first = put(&mut writer).unwrap();
        let mut last = first;
        let error = loop {
            match put(&mut writer) {
                Ok(location) => last = location,
                Err(error) => break error,
            }
        };
        assert_eq!(error.kind(), ErrorKind::DiskFull);
        writer.finish().unwrap();
        assert_eq!(get(&log, first, b"key"), [1; 1000]);
        assert_eq!(get(&log, last, b"key"), [1; 1000]);
        // Less than a record is left at the end of its segment.
        let end = last.offset() + last.allocated();
        assert!(log.segment_bytes - end % log.segment_bytes < 2000, "{end}");
    }
}
