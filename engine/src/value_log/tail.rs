//! Where new records go, and updates in place.
//!
//! Invariants: an [`Allocation`] is a place that nobody else has; it counts as pending in its
//! segment until it is written or dropped, so the segment is not empty meanwhile. A roll that fails
//! changes nothing. The last numbers below `value_log_max_bytes` are kept for copies, so that dead
//! bytes can be reclaimed when writers have used up the rest; so is the last of the disk.

use std::collections::HashSet;

use crate::sync::primitives::atomic::Ordering;
use std::sync::Arc;

use super::ValueLog;
use super::location::Location;
use super::once::record_to_write;
use super::placement::{PAGE, place};
use super::record::{self, HEADER};
use super::segment::{FIRST_RECORD, Segment, path_of};
use super::seqlock;
use crate::error::{Error, ErrorKind, Result};
use crate::io::File;
use crate::sync::epoch::Grace;
use crate::types::Value;

/// Most segments kept in mind for having room.
const MOST_WITH_ROOM: usize = 64;
/// Segments below `value_log_max_bytes` that only copies may take.
const KEPT_FOR_COPIES: usize = 2;

/// Records of at least so many bytes are written by a call, not by stores through the mapping: a page that is
/// stored to for the first time costs as much as several calls.
const WRITTEN_FROM: usize = 512;

/// What a segment is taken for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// New records.
    Records,
    /// New records that the log only refers to.
    Once,
    /// Copies of old ones.
    Copies,
}

/// Segments that are filled with records of one kind.
#[derive(Default)]
pub(super) struct Lane {
    /// Where records go now.
    open: Option<u32>,
    /// That segment, opened for records that are written once.
    file: Option<Arc<dyn File>>,
    /// Partly filled ones, tried before a new one is taken, each with the bytes that it had left.
    pub(super) with_room: Vec<(u32, u64)>,
}

impl Lane {
    /// Notes that `segment` has `room` bytes left. Of too many, those with the least are forgotten.
    pub(super) fn add_room(&mut self, segment: u32, room: u64) {
        if room >= PAGE && self.with_room.len() < MOST_WITH_ROOM {
            self.with_room.push((segment, room));
        } else if let Some(least) = self.with_room.iter_mut().min_by_key(|(_, room)| *room)
            && least.1 < room
        {
            *least = (segment, room);
        }
    }
}

/// Which segments can take records. Everything is by segment number.
#[derive(Default)]
pub(super) struct Tail {
    /// Where records go that the log has, too.
    pub(super) records: Lane,
    /// Where records go that the log refers to.
    pub(super) once: Lane,
    /// Where defragment's next copies go: sealed up to its tail.
    pub(super) copy: Option<u32>,
    /// The segments of the batch of copies that is under way.
    pub(super) copying: Vec<u32>,
    /// What defragment reads from: not reported as empty meanwhile, so not used anew.
    pub(super) sources: HashSet<u32>,
    /// What a backup copies: not reported as empty meanwhile either.
    pub(super) held: HashSet<u32>,
    /// Given up, oldest first: free when no reader can hold a location in them.
    pub(super) freeing: Vec<(u32, Grace)>,
    /// Mapped, without content.
    pub(super) free: Vec<u32>,
    /// Mapped and without content, the file cut to nothing.
    pub(super) cut: Vec<u32>,
    /// Files found at open that are not in use, highest number first.
    pub(super) files: Vec<u32>,
    /// Files found at open that have not the length of a segment.
    pub(super) unfinished: Vec<u32>,
    /// All that are mapped.
    pub(super) mapped: Vec<u32>,
    /// No segment from here on has been made by this process.
    next: u32,
}

impl Tail {
    fn lane(&mut self, purpose: Purpose) -> &mut Lane {
        if purpose == Purpose::Once { &mut self.once } else { &mut self.records }
    }

    /// Whether somebody writes to the segment, reads it whole, or is about to point into it.
    pub(super) fn is_taken(&self, segment: u32) -> bool {
        self.records.open == Some(segment)
            || self.once.open == Some(segment)
            || self.copying.contains(&segment)
            || self.sources.contains(&segment)
    }

    /// Nothing is allocated in these segments any more.
    pub(super) fn close(&mut self, segments: &[u32]) {
        self.records.with_room.retain(|(number, _)| !segments.contains(number));
        self.once.with_room.retain(|(number, _)| !segments.contains(number));
        if self.copy.is_some_and(|number| segments.contains(&number)) {
            self.copy = None;
        }
    }
}

/// A place for one record, or for a stretch of them. Dropping it gives it up: its bytes are dead.
#[must_use]
pub(crate) struct Allocation<'a> {
    segment: &'a Segment,
    location: Location,
    /// For a record that is written once.
    file: Option<Arc<dyn File>>,
    /// The record is there already, for [`ValueLog::write`].
    is_filled: bool,
}

impl<'a> Allocation<'a> {
    pub(super) fn segment(&self) -> &'a Segment {
        self.segment
    }

    pub(super) fn file(&self) -> Option<&Arc<dyn File>> {
        self.file.as_ref()
    }

    pub(super) fn location(&self) -> Location {
        self.location
    }
}

impl Drop for Allocation<'_> {
    fn drop(&mut self) {
        self.segment.end_pending();
    }
}

/// Writes to a segment where records may be changed in place later. The page cache keeps a file in units as
/// large as the writes that made them, and a store through the mapping makes a whole unit dirty: large ones
/// are written again and again by the checkpoints while records fill the segment.
pub(super) fn write_by_page(file: &dyn File, mut at: u64, mut bytes: &[u8]) -> std::io::Result<()> {
    while !bytes.is_empty() {
        let len = bytes.len().min((PAGE - at % PAGE) as usize);
        let (piece, rest) = bytes.split_at(len);
        file.write_at(at, piece)?;
        at += len as u64;
        bytes = rest;
    }
    Ok(())
}

impl ValueLog {
    /// A place for a record. Under the key's stripe. Fails with [`ErrorKind::DiskFull`] when a new
    /// segment is needed and cannot be made; nothing is changed then.
    pub(crate) fn allocate(&self, key_len: usize, value_len: usize) -> Result<Allocation<'_>> {
        self.allocate_len(Purpose::Records, record::allocated_len(key_len, value_len))
    }

    /// The same for a purpose and so many bytes.
    pub(super) fn allocate_len(&self, purpose: Purpose, len: u64) -> Result<Allocation<'_>> {
        if len > self.segment_bytes - PAGE {
            let limit = self.segment_bytes - PAGE;
            return Err(Error::invalid(format!(
                "a record of {len} bytes; value_segment_bytes allows {limit}"
            )));
        }
        let mut tail = self.tail.lock();
        if let Some(allocation) = self.allocate_open(&mut tail, purpose, len) {
            return Ok(allocation);
        }
        let rolled = self.roll(&mut tail, purpose, len);
        let full = matches!(&rolled, Err(error) if error.kind() == ErrorKind::DiskFull);
        self.full.store(full, Ordering::Relaxed);
        rolled?;
        self.allocate_open(&mut tail, purpose, len)
            .ok_or_else(|| Error::new(ErrorKind::DiskFull, "the value log has no room"))
    }

    fn allocate_open(&self, tail: &mut Tail, purpose: Purpose, len: u64) -> Option<Allocation<'_>> {
        let segment = self.segment(tail.lane(purpose).open?)?;
        let from = u64::from(segment.tail.load(Ordering::Relaxed));
        let start = place(from, len, self.segment_bytes)?;
        segment.tail.store((start + len) as u32, Ordering::Relaxed);
        segment.begin_pending();
        let allocated = self.allocated.fetch_add(start + len - from, Ordering::Relaxed);
        segment.written_at_bytes.store(allocated, Ordering::Relaxed);
        let location = Location::new(segment.start + start, len);
        let file = if purpose == Purpose::Once { tail.once.file.clone() } else { None };
        Some(Allocation { segment, location, file, is_filled: false })
    }

    /// Opens a segment that has room for `len` bytes.
    fn roll(&self, tail: &mut Tail, purpose: Purpose, len: u64) -> Result<()> {
        let room = |number: u32| {
            let tail = self.segment(number)?.tail.load(Ordering::Relaxed);
            Some((self.segment_bytes - u64::from(tail), u64::from(tail)))
        };
        let fits = |number: &u32| {
            room(*number).is_some_and(|(_, tail)| place(tail, len, self.segment_bytes).is_some())
        };
        // What has only base below its tail may change its lane: so is all that an open has found. Only
        // a committed one: a replay writes nothing below a reference, and would need that room once more.
        let may_change = |number: &u32| {
            self.segment(*number).is_some_and(|segment| {
                let (base, tail) = (&segment.committed, &segment.tail);
                tail.load(Ordering::Relaxed) <= base.load(Ordering::Acquire).max(FIRST_RECORD)
            })
        };
        let take = |with_room: &mut Vec<(u32, u64)>, fits: &dyn Fn(&u32) -> bool| {
            with_room
                .iter()
                .position(|(number, _)| fits(number))
                .map(|i| with_room.swap_remove(i).0)
        };
        let found = take(&mut tail.lane(purpose).with_room, &fits).or_else(|| match purpose {
            Purpose::Once => take(&mut tail.records.with_room, &|n| fits(n) && may_change(n)),
            Purpose::Records | Purpose::Copies => None,
        });
        let next = match found {
            Some(number) => number,
            None => match self.take_free(tail, purpose) {
                Err(error) if error.kind() == ErrorKind::DiskFull => {
                    // Better some room that copies have left over than none.
                    let copy = tail.copy.filter(|_| tail.copying.is_empty());
                    let copy = copy.filter(fits).ok_or(error)?;
                    tail.copy = None;
                    // On a full disk it keeps its blocks, whatever is in them.
                    if let Some(segment) = self.segment(copy) {
                        segment.may_hold_old.store(false, Ordering::Relaxed);
                    }
                    copy
                }
                taken => taken?,
            },
        };
        if let Some(segment) = self.segment(next)
            && let Err(error) = self.forget_old(segment, purpose == Purpose::Once)
        {
            // The next one who wants room asks again.
            tail.records.add_room(next, self.segment_bytes);
            return Err(error);
        }
        if purpose == Purpose::Once
            && let Some(segment) = self.segment(next)
        {
            let path = path_of(next);
            match self.disk.open(&path) {
                Ok(file) => {
                    segment.once.store(true, Ordering::Relaxed);
                    self.unsynced.add_segment(&file);
                    tail.once.file = Some(file);
                }
                Err(error) => {
                    // It is as good as before for others.
                    tail.records.add_room(next, self.segment_bytes);
                    return Err(Error::io("open", self.disk.root().join(path), &error));
                }
            }
        }
        let lane = tail.lane(purpose);
        if let Some(old) = lane.open.replace(next) {
            lane.add_room(old, room(old).map_or(0, |(room, _)| room));
        }
        Ok(())
    }

    /// From now on new records leave so many bytes of the disk, free segments included.
    pub(crate) fn set_reserve(&self, bytes: u64) {
        self.reserve_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether one more segment would take of that. Puts are refused long before, but those that were let in
    /// together may be many, and large.
    fn is_down_to_reserve(&self, tail: &Tail) -> bool {
        let reserve = self.reserve_bytes.load(Ordering::Relaxed);
        let in_segments = tail.spare_segments() * self.segment_bytes;
        let lacking = (reserve + self.segment_bytes).saturating_sub(in_segments);
        reserve > 0 && lacking > 0 && self.disk.free_bytes().is_ok_and(|free| free < lacking)
    }

    /// An empty segment: a freed one, a file that was found, or a new one.
    pub(super) fn take_free(&self, tail: &mut Tail, purpose: Purpose) -> Result<u32> {
        tail.collect_freed();
        if purpose != Purpose::Copies && self.is_down_to_reserve(tail) {
            let folder = self.disk.root().display();
            let what = format!("the disk of {folder} is down to its reserve; nothing was changed");
            return Err(Error::new(ErrorKind::DiskFull, what));
        }
        if let Some(number) = tail.free.pop() {
            if let Some(segment) = self.segment(number) {
                segment.reset();
            }
            return Ok(number);
        }
        if let Some(&number) = tail.cut.last()
            && let Some(segment) = self.segment(number)
        {
            self.fill_file(&*segment.file, number)
                .map_err(|error| Error::io("allocate", segment.file.path(), &error))?;
            segment.reset();
            segment.may_hold_old.store(false, Ordering::Relaxed);
            tail.cut.pop();
            return Ok(number);
        }
        if let Some(&number) = tail.files.last() {
            self.make_segment(number)?;
            tail.files.pop();
            tail.mapped.push(number);
            return Ok(number);
        }
        while self.segment(tail.next).is_some() {
            tail.next += 1;
        }
        let number = tail.next;
        let kept = if purpose == Purpose::Copies { 0 } else { KEPT_FOR_COPIES };
        if number as usize + kept >= self.segments.len() {
            let what = "the value log has reached value_log_max_bytes";
            return Err(Error::new(ErrorKind::DiskFull, what));
        }
        self.make_segment(number)?;
        tail.mapped.push(number);
        Ok(number)
    }

    /// Spares the writers of a segment that is used again the reading of its old pages: with short
    /// memory, or after a restart of the machine, they are on the disk only, and a store to a part of
    /// one brings it back first. Copies need no such help: they are written in whole pages.
    ///
    /// `keeps_blocks`: the file is left as it is, and [each page is blanked](super::blank) when its turn comes. For a
    /// segment that is synced with each group of the log: a sync of forgotten blocks writes the file's metadata, too.
    ///
    /// An error says that the segment has not all of its blocks any more, and cannot have them: a file
    /// system may give them back before it takes them anew.
    fn forget_old(&self, segment: &Segment, keeps_blocks: bool) -> Result<()> {
        if !segment.may_hold_old.load(Ordering::Relaxed) {
            return Ok(());
        }
        let first = u64::from(segment.tail.load(Ordering::Relaxed)).next_multiple_of(PAGE);
        let len = self.segment_bytes.saturating_sub(first);
        let is_cold = len > 0
            && (self.is_all_cold() || !self.mapping.is_resident(segment.start + first, len));
        let make_whole = || {
            let whole = segment.file.allocate(self.segment_bytes);
            whole.map_err(|error| Error::io("allocate", segment.file.path(), &error))
        };
        if is_cold && keeps_blocks {
            // An earlier attempt to forget may have lost some.
            return make_whole();
        }
        if is_cold && let Err(error) = segment.file.forget(first, len) {
            tracing::debug!(segment = segment.number, %error, "cannot forget what a value segment held");
            make_whole()?;
        }
        segment.may_hold_old.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Writes a record into its place ahead of [`write`](Self::write), which then only counts it: by a call,
    /// if it is long enough. Whoever waits for the file holds up no reader yet.
    pub(crate) fn fill(&self, allocation: &mut Allocation<'_>, key: &[u8], value: Value<'_>) {
        let (location, bytes) = (allocation.location, value.bytes);
        if HEADER + key.len() + bytes.len() < WRITTEN_FROM {
            return;
        }
        assert!(Self::fits(location, key.len(), bytes.len()), "the record outgrew its allocation");
        let header = record::encode_header(key, value, location.allocated());
        let (front, behind) = record_to_write(&header, key, bytes);
        let segment = allocation.segment;
        let at = u64::from(segment.within(location));
        let written = write_by_page(&*segment.file, at, &front)
            .and_then(|()| write_by_page(&*segment.file, at + front.len() as u64, behind));
        match written {
            Ok(()) => allocation.is_filled = true,
            Err(error) => {
                let number = segment.number;
                tracing::debug!(segment = number, %error, "cannot write to a value segment by a call");
            }
        }
    }

    /// Writes a record into its place and counts it as live: the caller publishes the location, or
    /// takes it back with [`sub_live`](Self::sub_live). Cannot fail. The lengths are those that were
    /// allocated for, or less.
    pub(crate) fn write(
        &self,
        allocation: Allocation<'_>,
        key: &[u8],
        value: Value<'_>,
    ) -> Location {
        let location = allocation.location;
        if !allocation.is_filled {
            // SAFETY: an allocation is the only one of its place, and is consumed here; readers come when it
            // is published, which the index orders behind this.
            unsafe { self.store_record(location, key, value) };
        }
        allocation.segment.add_live(location.allocated());
        // Behind the count: in between, the segment must not seem empty.
        drop(allocation);
        location
    }

    /// Stores a record through the mapping.
    ///
    /// # Safety
    /// Nobody else accesses its place until it is published.
    unsafe fn store_record(&self, location: Location, key: &[u8], value: Value<'_>) {
        let fits = Self::fits(location, key.len(), value.bytes.len());
        assert!(fits, "the record outgrew its allocation");
        let header = record::encode_header(key, value, location.allocated());
        let mut at = location.offset();
        for bytes in [&header, key, value.bytes] {
            // SAFETY: inside the record's place, by the assertion, in a mapped segment.
            unsafe { self.mapping.copy_in(at, bytes) };
            at += bytes.len() as u64;
        }
    }

    /// Whether the record may be changed in place. Under the key's stripe.
    pub(crate) fn is_tail(&self, location: Location) -> bool {
        let Some(segment) = self.segment((location.offset() / self.segment_bytes) as u32) else {
            return false;
        };
        if segment.once.load(Ordering::Relaxed) {
            return false;
        }
        // The stripe orders this: the checkpoint passes it behind its store.
        segment.within(location) >= segment.floor.load(Ordering::Relaxed)
    }

    /// Whether a record of these lengths fits where `location` is.
    pub(crate) fn fits(location: Location, key_len: usize, value_len: usize) -> bool {
        (HEADER + key_len + value_len) as u64 <= location.allocated()
    }

    /// Changes value and expiry in place. Under the key's stripe, for a location of this key from
    /// the index that [`is_tail`](Self::is_tail) and [`fits`](Self::fits) under the same hold.
    /// Cannot fail.
    pub(crate) fn overwrite(&self, location: Location, key: &[u8], value: Value<'_>) {
        assert!(Self::fits(location, key.len(), value.bytes.len()), "the value does not fit");
        // The floor may have risen since the caller looked, but not what readers see: the checkpoint
        // waits for this stripe in between.
        debug_assert!(self.is_above_base(location), "an immutable record");
        // SAFETY: a published record in a mapped segment, above the base: others access it as words
        // only, and while it is in the index its segment is not reused.
        let words = unsafe { self.mapping.words(location.offset(), location.allocated()) };
        let expiry_ms = value.expiry_ms;
        let expiry_before = seqlock::overwrite(words, key, value);
        if expiry_before == expiry_ms {
            return;
        }
        if expiry_before != 0
            && let Some(segment) = self.segment(self.segment_of(location))
        {
            segment.expiries.remove(expiry_before, location.allocated());
        }
        if expiry_ms != 0 {
            self.count_expiry(location, expiry_ms);
        }
    }
}
