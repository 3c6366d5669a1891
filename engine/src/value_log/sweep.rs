//! Long reads of a segment, for who moves its records.
//!
//! Invariant: the caller holds the segment and reads its base, so the bytes do not change meanwhile.

use std::ops::Range;

use super::ValueLog;
use super::dead::around;
use super::placement::PAGE;
use super::segment::Segment;
use crate::error::{Error, ErrorKind, Result};
use crate::io::{ReadBuffer, Reads};

/// Shorter reads of a segment go through the page cache.
const LEAST_DIRECT_BYTES: usize = 256 << 10;

impl ValueLog {
    /// Where in a segment large records lie that are known to be dead, ascending.
    pub(crate) fn dead_in(&self, number: u32) -> Vec<Range<u64>> {
        self.segment(number).map_or_else(Vec::new, |segment| segment.dead.sorted())
    }

    /// After a replay, which may have counted a record as dead and as live again.
    pub(crate) fn forget_dead(&self) {
        let tail = self.tail.lock();
        let segments = tail.mapped.iter().filter_map(|number| self.segment(*number));
        segments.for_each(|segment| segment.dead.clear());
    }

    /// Reads `[offset, offset + out.len())` of a segment from the disk: for base records.
    pub(crate) fn read_segment(&self, number: u32, offset: u64, out: &mut [u8]) -> Result<()> {
        let segment = self.source(number)?;
        if self.read_past_cache(segment, offset, out).is_some() {
            return Ok(());
        }
        let read = segment.file.read_once(offset, out);
        read.map_err(|error| Error::io("read", segment.file.path(), &error))
    }

    /// Reads a long part that is not all in memory without the page cache, whose pages cost the kernel more time than the
    /// device needs. `None`: it is to be read as usual, which also tells of errors.
    fn read_past_cache(&self, segment: &Segment, offset: u64, out: &mut [u8]) -> Option<()> {
        let end = offset + out.len() as u64;
        let is_long = out.len() >= LEAST_DIRECT_BYTES && end <= self.segment_bytes;
        let part = segment.start + offset..segment.start + end;
        if !is_long || self.mapping.resident_end(part.clone()) >= part.end {
            return None;
        }
        let (direct, mut buffer) = (segment.file.direct()?, ReadBuffer::take()?);
        let start = offset / PAGE * PAGE;
        let pages = buffer.get_mut(..(end.next_multiple_of(PAGE) - start) as usize)?;
        direct.read(start, pages)?;
        out.copy_from_slice(&pages[(offset - start) as usize..][..out.len()]);
        Some(())
    }

    /// [`read_segment`](Self::read_segment), but for the ascending `dead`, where `out` stays as it is. Answers the bytes read.
    pub(crate) fn read_segment_around(
        &self,
        number: u32,
        offset: u64,
        out: &mut [u8],
        dead: &[Range<u64>],
    ) -> Result<u64> {
        let mut parts = around(offset..offset + out.len() as u64, dead);
        let bytes = parts.iter().map(|part| part.end - part.start).sum();
        if bytes < out.len() as u64 {
            self.read_cold_together(self.source(number)?, offset, out, &mut parts);
        }
        for part in parts {
            self.read_segment(number, part.start, place_of(&part, offset, out))?;
        }
        Ok(bytes)
    }

    /// Reads the parts that are not in memory all at once, since each wait for the device may be one behind a sync of the
    /// log. What is left in `parts` is to be read as usual.
    fn read_cold_together(
        &self,
        segment: &Segment,
        offset: u64,
        out: &mut [u8],
        parts: &mut Vec<Range<u64>>,
    ) {
        let Some(direct) = segment.file.direct() else { return };
        let mut reads = Reads::default();
        let is_taken = |part: &mut Range<u64>| {
            let len = part.end - part.start;
            !self.mapping.is_resident(segment.start + part.start, len)
                && reads.add(direct, part.start, len)
        };
        let cold: Vec<_> = parts.extract_if(.., is_taken).collect();
        let read = reads.read();
        for (number, part) in cold.into_iter().enumerate() {
            match read.as_ref().and_then(|read| read.part(number)) {
                Some(bytes) => place_of(&part, offset, out).copy_from_slice(bytes),
                None => parts.push(part),
            }
        }
    }

    fn source(&self, number: u32) -> Result<&Segment> {
        self.segment(number)
            .ok_or_else(|| Error::new(ErrorKind::Io, format!("no value segment {number}")))
    }
}

/// Where a part of a segment belongs in `out`, which shows it from `offset` on.
fn place_of<'a>(part: &Range<u64>, offset: u64, out: &'a mut [u8]) -> &'a mut [u8] {
    &mut out[(part.start - offset) as usize..(part.end - offset) as usize]
}

#[cfg(test)]
mod tests {
    use rustix::fs::{Advice, fadvise};

    use super::*;
    use crate::value_log::value_log_test::{Bench, make_base, open, put};

    #[test]
    fn a_cold_segment_is_read_as_it_is_at_any_place_and_length() {
        let bench = Bench::new();
        let log = open(&bench.disk, &[]);
        let value: Vec<u8> = (0..4 << 20).map(|at: u32| (at % 251) as u8).collect();
        put(&log, b"key", &value);
        let bases = make_base(&log, &[]);
        // Nothing of it is mapped then.
        drop(log);
        let (log, whole) = (open(&bench.disk, &bases), std::fs::read(bench.path(0)).unwrap());
        let segment = log.segment(0).unwrap();
        for (offset, len, is_past) in [
            (4096, 1 << 20, true),
            (4099, LEAST_DIRECT_BYTES + 5, true),
            (7, LEAST_DIRECT_BYTES - 1, false),
            (7, ReadBuffer::BYTES, false),
        ] {
            fadvise(segment.file.as_fd(), 0, None, Advice::DontNeed).unwrap();
            let mut out = vec![0; len];
            // Not every file system evicts, or reads so.
            if !log.mapping.is_resident(offset, len as u64) && segment.file.direct().is_some() {
                assert_eq!(log.read_past_cache(segment, offset, &mut out).is_some(), is_past);
                out.fill(0);
            }
            log.read_segment(0, offset, &mut out).unwrap();
            assert!(out == whole[offset as usize..][..len], "{len} bytes at {offset}");
        }
    }

    #[test]
    fn all_but_the_dead_is_read_from_the_disk_and_from_memory() {
        let bench = Bench::new();
        let log = open(&bench.disk, &[]);
        put(&log, b"key", &(0..4 << 20).map(|at: u32| (at % 251) as u8).collect::<Vec<_>>());
        let bases = make_base(&log, &[]);
        drop(log);
        let (log, whole) = (open(&bench.disk, &bases), std::fs::read(bench.path(0)).unwrap());
        // The last part is too long to be read together with others.
        let (dead, end) = ([5000..70_001, 200_003..300_000, 300_016..400_000], 3 << 20);
        let mut expected = whole[..end].to_vec();
        dead.iter().for_each(|part| place_of(part, 0, &mut expected).fill(255));
        for is_cold in [false, true] {
            if is_cold {
                let segment = log.segment(0).unwrap();
                fadvise(segment.file.as_fd(), 0, None, Advice::DontNeed).unwrap();
                if !log.mapping.is_resident(4100, 900) && segment.file.direct().is_some() {
                    let mut parts = around(4100..end as u64, &dead);
                    log.read_cold_together(segment, 0, &mut vec![0; end], &mut parts);
                    assert_eq!((parts.len(), parts[0].start), (1, 400_000));
                }
            }
            let mut out = vec![255; end - 4100];
            let read = log.read_segment_around(0, 4100, &mut out, &dead).unwrap();
            assert!(out == expected[4100..], "cold: {is_cold}");
            assert_eq!(read, out.len() as u64 - 65_001 - 99_997 - 99_984);
        }
    }
}
