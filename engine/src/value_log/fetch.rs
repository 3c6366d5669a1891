//! [`Fetch`]: cold records that lie apart and are wanted together, by a batch of keys or by a scan.
//!
//! Those that are [admitted](super::admission) are fetched into the page cache; the others are read past it, side by side,
//! and are then [`Fetched`]. Small records of a scan that lie together are a *stretch* and come by one read, whatever
//! the scan takes from elsewhere between them.
//!
//! Invariants: only records that do not change are read so, and they are used under the guard under which they were looked
//! up; what lies between them is not shown; whatever fails here is read again by itself, where errors are heard of.

use std::ops::Range;

use super::ValueLog;
use super::admission::Admission;
use super::location::Location;
use super::placement::PAGE;
use super::read::is_base;
use super::read_policy::is_large;
use super::residency::ASKED_PAGES;
use super::segment::Segment;
use crate::io::{File, ReadTogether, Reads};
use crate::options::ReadPolicy;
use crate::sync::primitives::atomic::Ordering;

/// Records that are being read past the page cache.
#[derive(Default)]
pub(crate) struct Fetch<'a> {
    reads: Reads<'a>,
    /// For each of them the file, and the bytes of that.
    parts: Vec<(&'a dyn File, Range<u64>)>,
    places: Vec<Place>,
    /// The cold record before, whichever way it comes.
    last: Option<Location>,
}

/// Those records, read.
#[derive(Default)]
pub(crate) struct Fetched {
    read: Option<ReadTogether>,
    /// In the order of the locations.
    places: Vec<Place>,
}

/// Where a record is in what is read.
struct Place {
    at: Location,
    /// The number of the read.
    part: usize,
    /// Bytes of that before the record.
    from: usize,
}

impl Fetch<'_> {
    /// Waits for all of them. Those whose read fails are fetched like the others.
    #[inline]
    pub(crate) fn finish(mut self) -> Fetched {
        if self.parts.is_empty() {
            return Fetched::default();
        }
        let read = self.reads.read();
        for (number, (file, bytes)) in self.parts.iter().enumerate() {
            if read.as_ref().is_none_or(|read| read.part(number).is_none()) {
                file.fetch(bytes.start, bytes.end - bytes.start);
            }
        }
        self.places.sort_unstable_by_key(|place| place.at.0);
        Fetched { read, places: self.places }
    }
}

impl Fetched {
    /// Whether there is none.
    pub(crate) fn is_empty(&self) -> bool {
        self.read.is_none()
    }

    /// The bytes of a record, if it is one of them; not verified.
    #[inline]
    pub(crate) fn shown(&self, at: Location) -> Option<&[u8]> {
        let read = self.read.as_ref()?;
        let place = self.places.binary_search_by_key(&at.0, |place| place.at.0).ok()?;
        let Place { part, from, .. } = self.places[place];
        read.part(part)?.get(from..from + at.allocated() as usize)
    }
}

impl ValueLog {
    /// The record of a key is read soon. Asks the disk for it unless it is in memory, and does not wait; whether it has asked:
    /// then read it from what is [`Fetched`], or else with [`Access::Fetched`](super::Access::Fetched).
    #[inline]
    pub(crate) fn expect<'a>(&'a self, at: Location, fetch: &mut Fetch<'a>) -> bool {
        let Ok((segment, within)) = self.locate(at) else { return false };
        let is_there = || !self.is_missing(segment, at);
        let is_cold = is_base(segment, within, at)
            && !self.base_is_resident_by(segment, within, at, is_there);
        if is_cold {
            self.ask_disk(&self.get_admission, segment, &[at], fetch);
        }
        is_cold
    }

    /// The same for a stretch of a scan, or one record. It trusts no hint that a record is in memory; answers
    /// those that the disk is asked for: from the first to the last one that is not in memory.
    pub(crate) fn expect_in_scan<'a, 'b>(
        &'a self,
        stretch: &'b [Location],
        fetch: &mut Fetch<'a>,
    ) -> &'b [Location] {
        let (Some(&first), Some(last)) = (stretch.first(), stretch.last()) else { return &[] };
        let found = self.locate(first).ok();
        let Some((segment, _)) = found.filter(|(segment, within)| is_base(segment, *within, first))
        else {
            return &[];
        };
        if stretch.len() == 1 {
            if !self.is_all_cold() && !self.is_missing(segment, first) {
                return &[];
            }
            self.ask_disk(&self.scan_admission, segment, stretch, fetch);
            return stretch;
        }
        let bytes = first.offset()..last.end();
        let resident_end = if self.is_all_cold() { 0 } else { self.mapping.resident_end(bytes) };
        let cold = &stretch[stretch.partition_point(|at| at.end() <= resident_end)..];
        let behind_first = cold.iter().skip(1).rev();
        let cold =
            &cold[..cold.len() - behind_first.take_while(|at| !self.is_cold_base(**at)).count()];
        self.ask_disk(&self.scan_admission, segment, cold, fetch);
        cold
    }

    /// Whether a stretch that ends with one record goes on with the `next`.
    pub(crate) fn is_stretch(&self, one: Location, next: Location) -> bool {
        next.is_close_behind(one)
            && self.segment_of(one) == self.segment_of(next)
            && self.is_among_base(next)
    }

    /// Whether a record is to come from the disk. To ask the kernel costs half as much processor time as the read, so of
    /// small ones that are missing this is remembered.
    fn is_missing(&self, segment: &Segment, at: Location) -> bool {
        let (within, len) = (u64::from(segment.within(at)), at.allocated());
        let hints = &segment.residency;
        if !is_large(at) && hints.is_missing(within, len) {
            return true;
        }
        let is_missing = !self.mapping.is_resident(at.offset(), len);
        // Relaxed: a hint. Pages above the base may be written yet, and are in memory then.
        let base = u64::from(segment.base.load(Ordering::Relaxed));
        if is_missing && !is_large(at) && within + len <= base {
            let count = |from: u64| ((base - from) / PAGE).min(ASKED_PAGES);
            let kernel = |from| self.mapping.missing_pages(segment.start + from, count(from));
            hints.note_missing(within, len, kernel);
        }
        is_missing
    }

    /// Asks for a stretch by one read.
    fn ask_disk<'a>(
        &self,
        admission: &Admission,
        segment: &'a Segment,
        stretch: &[Location],
        fetch: &mut Fetch<'a>,
    ) {
        let (Some(&first), Some(&last)) = (stretch.first(), stretch.last()) else { return };
        if self.is_buffered(segment, last) {
            // The disk has something else there. Its reader brings it to the file.
            return;
        }
        let (file, within) = (&*segment.file, u64::from(segment.within(first)));
        let len = last.end() - first.offset();
        // Small ones that lie together come in one page.
        let is_apart = fetch
            .last
            .replace(last)
            .is_none_or(|before| is_large(first) || !first.is_close_to(before));
        // The other policies read through a mapping whatever happens.
        let goes_past = !self.admits(admission, segment, first, len)
            && is_apart
            && self.read_policy == ReadPolicy::Adaptive
            && file.direct().is_some_and(|file| fetch.reads.add(file, within, len));
        if !goes_past {
            segment.residency.forget_missing(within, len);
            return file.fetch(within, len);
        }
        let part = fetch.parts.len();
        fetch.parts.push((file, within..within + len));
        let place =
            |&at: &Location| Place { at, part, from: (at.offset() - first.offset()) as usize };
        fetch.places.extend(stretch.iter().map(place));
    }
}
