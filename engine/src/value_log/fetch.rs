//! [`Fetch`]: cold records that lie apart and are wanted together, by a batch of keys or by a scan.
//!
//! Those that are [admitted](super::admission) are fetched into the page cache; the others are read past it, side by side,
//! and are then [`Fetched`].
//!
//! Invariants: only records that do not change are read so, and they are used under the guard under which they were looked
//! up; whatever fails here is read again by itself, where errors are heard of.

use super::ValueLog;
use super::admission::Admission;
use super::location::Location;
use super::read::is_base;
use super::read_policy::is_large;
use super::segment::Segment;
use crate::io::{File, ReadTogether, Reads};
use crate::options::ReadPolicy;

/// Records that are going to be read past the page cache.
#[derive(Default)]
pub(crate) struct Fetch<'a> {
    reads: Reads<'a>,
    /// For each of them, with its file and its offset there.
    records: Vec<(Location, &'a dyn File, u64)>,
    /// The cold record before, whichever way it comes.
    last: Option<Location>,
}

/// Those records, read.
#[derive(Default)]
pub(crate) struct Fetched {
    read: Option<ReadTogether>,
    /// The number of each record's read, in the order of the locations.
    numbers: Vec<(u64, usize)>,
}

impl Fetch<'_> {
    /// Reads them, and waits for all. Those for which that fails are fetched like the others.
    #[inline]
    pub(crate) fn finish(self) -> Fetched {
        if self.records.is_empty() {
            return Fetched::default();
        }
        let read = self.reads.read();
        for (number, (at, file, within)) in self.records.iter().enumerate() {
            if read.as_ref().is_none_or(|read| read.part(number).is_none()) {
                file.fetch(*within, at.allocated());
            }
        }
        let mut numbers: Vec<_> = self.records.iter().map(|(at, ..)| at.0).zip(0..).collect();
        numbers.sort_unstable();
        Fetched { read, numbers }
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
        let place = self.numbers.binary_search_by_key(&at.0, |(location, _)| *location).ok()?;
        read.part(self.numbers[place].1)
    }
}

impl ValueLog {
    /// The record of a key is read soon. Has the processor fetch its beginning, or the disk all of it, and waits for
    /// neither; whether it is the disk: then read it from what is [`Fetched`], or else with
    /// [`Access::Fetched`](super::Access::Fetched).
    #[inline]
    pub(crate) fn expect<'a>(&'a self, at: Location, fetch: &mut Fetch<'a>) -> bool {
        let Ok((segment, within)) = self.locate(at) else { return false };
        let is_cold = is_base(segment, within, at) && !self.base_is_resident(segment, within, at);
        if is_cold {
            self.ask_disk(&self.get_admission, segment, at, fetch);
        } else {
            self.prefetch(at);
        }
        is_cold
    }

    /// The same for a scan, which goes by what the kernel says and leaves the processor alone.
    pub(crate) fn expect_in_scan<'a>(&'a self, at: Location, fetch: &mut Fetch<'a>) -> bool {
        let Ok((segment, _)) = self.locate(at) else { return false };
        let is_cold = self.is_cold_base(at);
        if is_cold {
            self.ask_disk(&self.scan_admission, segment, at, fetch);
        }
        is_cold
    }

    fn ask_disk<'a>(
        &self,
        admission: &Admission,
        segment: &'a Segment,
        at: Location,
        fetch: &mut Fetch<'a>,
    ) {
        let (file, within) = (&*segment.file, u64::from(segment.within(at)));
        // Small ones that lie together come in one page.
        let is_apart =
            fetch.last.replace(at).is_none_or(|last| is_large(at) || !at.is_close_to(last));
        // The other policies read through a mapping whatever happens.
        let goes_past = !self.admits(admission, segment, at, at.allocated())
            && is_apart
            && self.read_policy == ReadPolicy::Adaptive
            && file.direct().is_some_and(|file| fetch.reads.add(file, within, at.allocated()));
        if goes_past {
            fetch.records.push((at, file, within));
        } else {
            file.fetch(within, at.allocated());
        }
    }
}
