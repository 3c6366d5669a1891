//! [`WriteBuffer`]: records that are [written once](super::once), on their way to the device past the page cache.
//!
//! A group of the log then takes one request out of one piece of memory, and pushes nothing out of the cache. The index may
//! point to a record that is only here, so whoever reads it, syncs it or makes it base [drains](WriteBuffer::drain) the buffer first.
//!
//! Invariants: it holds one stretch of one segment, from the beginning of a page; nobody else writes to those pages
//! meanwhile; what could not be written stays, for the next attempt; a page is written again only while records are added to it.

use std::sync::Arc;

use super::location::Location;
use super::placement::PAGE;
use super::segment::Segment;
use crate::error::{Error, Result};
use crate::io::{File, HugePage};
use crate::sync::primitives::atomic::{AtomicU64, Ordering};
use crate::sync::primitives::{Mutex, MutexGuard};

const PAGE_BYTES: usize = PAGE as usize;
static ZEROS: [u8; PAGE_BYTES] = [0; _];
/// Behind every record.
const NOTHING: u64 = u64::MAX;

/// Shared by writers, readers and the flusher of the log.
pub(super) struct WriteBuffer {
    /// The offset in the value log of the first byte that its file lacks. Release under the lock, Acquire in those who
    /// take no lock if it does not concern them: they find in the file what was drained.
    held_from: AtomicU64,
    stretch: Mutex<Option<Stretch>>,
}

/// What a file is to have from `start` on.
struct Stretch {
    file: Arc<dyn File>,
    /// Where the file begins in the value log.
    segment_start: u64,
    /// In the file; whole pages.
    start: u64,
    memory: HugePage,
    len: usize,
}

/// The buffer under its lock. A writer holds it from before its allocation, so records come in their order.
pub(super) struct Turn<'a> {
    buffer: &'a WriteBuffer,
    stretch: MutexGuard<'a, Option<Stretch>>,
}

impl WriteBuffer {
    pub(super) fn new() -> Self {
        Self { held_from: NOTHING.into(), stretch: Mutex::new(None) }
    }

    pub(super) fn turn(&self) -> Turn<'_> {
        Turn { buffer: self, stretch: self.stretch.lock() }
    }

    /// Whether the file lacks some of a record. Once it has all, it stays so.
    #[inline]
    pub(super) fn holds(&self, segment: &Segment, at: Location) -> bool {
        (segment.start..at.end()).contains(&self.held_from.load(Ordering::Acquire))
    }

    /// Brings every record into its file that was added before. Durable only by a sync.
    pub(super) fn drain(&self) -> Result<()> {
        if self.is_empty() { Ok(()) } else { self.turn().drain() }
    }

    fn is_empty(&self) -> bool {
        self.held_from.load(Ordering::Acquire) == NOTHING
    }
}

impl Turn<'_> {
    /// Takes the record that was just allocated, in its parts. `false`: it cannot begin a stretch, and the caller
    /// writes it to the file.
    pub(super) fn add(
        &mut self,
        segment: &Segment,
        file: &Arc<dyn File>,
        at: Location,
        parts: [&[u8]; 3],
    ) -> Result<bool> {
        let start = u64::from(segment.within(at));
        if let Some(gap) = self.gap_before(file, start) {
            self.extend(&ZEROS[..gap])?;
        } else if !self.begin(segment, file, start)? {
            return Ok(false);
        }
        let padding = at.allocated() as usize - parts.iter().map(|part| part.len()).sum::<usize>();
        parts.into_iter().chain([&ZEROS[..padding]]).try_for_each(|part| self.extend(part))?;
        Ok(true)
    }

    /// Ends the stretch: the caller is going to write to the file.
    pub(super) fn end(&mut self) -> Result<()> {
        self.drain()?;
        *self.stretch = None;
        Ok(())
    }

    /// Bytes between the stretch and a record that can continue it.
    fn gap_before(&self, file: &Arc<dyn File>, start: u64) -> Option<usize> {
        let stretch = self.stretch.as_ref().filter(|stretch| Arc::ptr_eq(&stretch.file, file))?;
        let gap = start.checked_sub(stretch.end())?;
        // A last page that is drained may have become base.
        (gap == 0 || gap < PAGE && !self.buffer.is_empty()).then_some(gap as usize)
    }

    /// Ends the stretch, and begins another if it can.
    fn begin(&mut self, segment: &Segment, file: &Arc<dyn File>, start: u64) -> Result<bool> {
        self.drain()?;
        let last = self.stretch.take();
        // The page cache has units of many pages, and cannot drop one that somebody is writing to.
        let is_alone = segment.pending() == 1
            || last.as_ref().is_some_and(|last| Arc::ptr_eq(&last.file, file));
        if start.is_multiple_of(PAGE)
            && is_alone
            && let Some(memory) = last.map(|last| last.memory).or_else(HugePage::new)
        {
            let (file, segment_start) = (Arc::clone(file), segment.start);
            *self.stretch = Some(Stretch { file, segment_start, start, memory, len: 0 });
        }
        Ok(self.stretch.is_some())
    }

    fn extend(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty()
            && let Some(stretch) = &mut *self.stretch
        {
            if self.buffer.is_empty() {
                let from = stretch.segment_start + stretch.end();
                self.buffer.held_from.store(from, Ordering::Release);
            }
            bytes = stretch.fill(bytes);
            if !bytes.is_empty() {
                self.drain()?;
            }
        }
        Ok(())
    }

    fn drain(&mut self) -> Result<()> {
        if let Some(stretch) = self.stretch.as_mut().filter(|_| !self.buffer.is_empty()) {
            stretch.write()?;
            self.buffer.held_from.store(NOTHING, Ordering::Release);
        }
        Ok(())
    }
}

impl Stretch {
    fn end(&self) -> u64 {
        self.start + self.len as u64
    }

    /// Answers what it has no room for.
    fn fill<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        let room = &mut self.memory.bytes_mut()[self.len..];
        let (taken, rest) = bytes.split_at(bytes.len().min(room.len()));
        room[..taken.len()].copy_from_slice(taken);
        self.len += taken.len();
        rest
    }

    /// Writes whole pages, and keeps what it has of the last one for the next record.
    fn write(&mut self) -> Result<()> {
        let pages = &mut self.memory.bytes_mut()[..self.len.next_multiple_of(PAGE_BYTES)];
        pages[self.len..].fill(0);
        let written = self.file.write_direct(self.start, pages);
        written.map_err(|error| Error::io("write", self.file.path(), &error))?;
        let done = self.len / PAGE_BYTES * PAGE_BYTES;
        pages.copy_within(done..self.len, 0);
        self.start += done as u64;
        self.len -= done;
        Ok(())
    }
}
