//! Where defragment puts its copies: segments of its own, which writers never see as tail.
//!
//! A batch is laid out ([`CopyBatch::place`]), filled ([`CopyBatch::slot`]), then written, synced
//! and made base in one step ([`CopyBatch::seal`]); only then may the index point into it.
//!
//! Invariants:
//! - what a batch has not sealed lies above the tail of its segment: no mark of a checkpoint
//!   covers it, and nothing points there;
//! - from the seal on `tail == floor == base == synced`: nobody changes a copy in place;
//! - the segments of a batch are no candidates and are not reported as empty until the batch is
//!   dropped, which its owner does behind the last repoint;
//! - one batch at a time: the caller sees to it.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::atomic::Ordering;

use super::ValueLog;
use super::location::Location;
use super::placement::{LARGE_RECORD_BYTES, PAGE, place};
use super::segment::{FIRST_RECORD, Segment};
use super::tail::Purpose;
use crate::error::{Error, ErrorKind, Result};
use crate::io::{File, sync_in_pieces};

/// Bytes of one write of large records. Others go by the page, for the reason that
/// [`write_by_page`](super::tail::write_by_page) has.
const LARGE_WRITE_BYTES: u64 = 256 << 10;
/// Padding is averaged over at least so many pages: that of a few is chance.
const PADDING_PAGES: u64 = 256;

/// The part of a batch that lies in one segment, in bytes of the segment.
struct Piece {
    segment: u32,
    from: u32,
    end: u32,
    /// Where its bytes begin in the buffer.
    start: usize,
}

/// A place in a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CopySlot {
    /// Where the record will be.
    pub(crate) location: Location,
    start: usize,
}

/// Copies on their way into segments. See the [module](self).
#[must_use]
pub(crate) struct CopyBatch<'a> {
    log: &'a ValueLog,
    pieces: Vec<Piece>,
    buffer: Vec<u8>,
    records: u64,
    /// Bytes between them.
    padding: u64,
}

impl ValueLog {
    /// Begins a batch of copies, which are held in `buffer`. The last one was dropped.
    pub(crate) fn begin_copy(&self, mut buffer: Vec<u8>) -> CopyBatch<'_> {
        debug_assert!(self.tail.lock().copying.is_empty(), "one batch at a time");
        buffer.clear();
        CopyBatch { log: self, pieces: Vec::new(), buffer, records: 0, padding: 0 }
    }

    /// The largest part of their space that copies have left unused since the open: about a sixteenth at most.
    /// It counts as dead, but to copy them once more gains none of it.
    pub(crate) fn padding_ratio(&self) -> f64 {
        // Relaxed: a number that orders nothing.
        self.copy_padding.load(Ordering::Relaxed) as f64 / PAGE as f64
    }
}

impl CopyBatch<'_> {
    /// The next place, for a record of `len` allocated bytes. `DiskFull` when a segment is needed
    /// and cannot be had; what was placed before stays good.
    pub(crate) fn place(&mut self, len: u64) -> Result<CopySlot> {
        debug_assert!(len + PAGE <= self.log.segment_bytes);
        loop {
            let bytes = self.log.segment_bytes;
            if let Some(piece) = self.pieces.last_mut()
                && let Some(start) = place(u64::from(piece.end), len, bytes)
            {
                self.padding += start - u64::from(piece.end);
                piece.end = (start + len) as u32;
                self.records += 1;
                let in_buffer = piece.start + (start as u32 - piece.from) as usize;
                self.buffer.resize(in_buffer + len as usize, 0);
                let global = u64::from(piece.segment) * bytes + start;
                return Ok(CopySlot { location: Location::new(global, len), start: in_buffer });
            }
            self.open_piece()?;
        }
    }

    /// Goes on in the segment that was begun last, or in a new one.
    fn open_piece(&mut self) -> Result<()> {
        let log = self.log;
        let mut tail = log.tail.lock();
        let number = match tail.copy {
            Some(number) if self.pieces.is_empty() => number,
            _ => log.take_free(&mut tail, Purpose::Copies)?,
        };
        tail.copy = Some(number);
        tail.copying.push(number);
        let from = log.segment(number).map_or(0, |segment| segment.tail.load(Ordering::Relaxed));
        let start = self.buffer.len();
        self.pieces.push(Piece { segment: number, from, end: from, start });
        Ok(())
    }

    /// The bytes of a place, zero until filled.
    pub(crate) fn slot(&mut self, slot: CopySlot) -> &mut [u8] {
        &mut self.buffer[slot.start..][..slot.location.allocated() as usize]
    }

    /// Ends the batch; its buffer is for the next one.
    pub(crate) fn into_buffer(mut self) -> Vec<u8> {
        std::mem::take(&mut self.buffer)
    }

    /// Writes and syncs what was placed and makes it base: from here the index may point to it.
    /// `between` is called between two steps with the bytes that were written, and with those that
    /// were handed to the device; it may sleep. A failed write changes nothing; after a failed sync
    /// ([`sync_has_failed`](ValueLog::sync_has_failed)) the caller must take no more writes.
    ///
    /// `is_urgent`: writers are short of space. Large records then go to the device as they are written, and others' syncs
    /// wait behind them; else each piece waits for the last, and so behind a sync of the log.
    pub(crate) fn seal(
        &mut self,
        is_urgent: bool,
        between: &mut dyn FnMut(u64, u64),
    ) -> Result<()> {
        let log = self.log;
        if log.sync_has_failed() {
            let what = "an earlier sync of the value log failed";
            return Err(Error::new(ErrorKind::ReadOnly, what));
        }
        let failed_sync = |file: &dyn File, error| {
            log.unsynced.failed.store(true, Ordering::Relaxed);
            Error::sync(file.path(), &error)
        };
        let pages = (self.buffer.len() as u64 / PAGE).max(PADDING_PAGES);
        log.copy_padding.fetch_max(self.padding / pages, Ordering::Relaxed);
        let are_large = self.buffer.len() as u64 >= self.records * LARGE_RECORD_BYTES;
        let write_bytes = if are_large { LARGE_WRITE_BYTES } else { PAGE };
        let hands_over = are_large && is_urgent;
        for piece in self.pieces.iter().filter(|piece| piece.end > piece.from) {
            let Some(Segment { file, .. }) = log.segment(piece.segment) else { continue };
            let (mut at, mut rest) = (u64::from(piece.from), &self.buffer[piece.in_buffer()]);
            while !rest.is_empty() {
                let len = (write_bytes - at % write_bytes).min(rest.len() as u64);
                let (part, behind) = rest.split_at(len as usize);
                file.write_at(at, part).map_err(|error| Error::io("write", file.path(), &error))?;
                if hands_over {
                    file.begin_write_back(at, len).map_err(|error| failed_sync(&**file, error))?;
                }
                between(len, if hands_over { len } else { 0 });
                (at, rest) = (at + len, behind);
            }
        }
        let between = RefCell::new(between);
        for piece in self.pieces.iter().filter(|piece| piece.end > piece.from) {
            let Some(Segment { file, synced, .. }) = log.segment(piece.segment) else { continue };
            // From 0 in a new one: its header, too.
            let from = u64::from(synced.load(Ordering::Relaxed));
            let end = u64::from(piece.sealed_end());
            let synced = if hands_over {
                file.sync_range(from, end - from)
            } else {
                sync_in_pieces(&**file, from, end, &|bytes| between.borrow_mut()(0, bytes))
            };
            synced.map_err(|error| failed_sync(&**file, error))?;
            between.borrow_mut()(0, 0);
        }
        // Under the lock: a checkpoint that sees the tail sees the floor, too.
        let _tail = log.tail.lock();
        for piece in self.pieces.iter_mut().filter(|piece| piece.end > piece.from) {
            let Some(segment) = log.segment(piece.segment) else { continue };
            let end = piece.sealed_end();
            segment.raise(end);
            segment.written_at_bytes.store(log.allocated_bytes(), Ordering::Relaxed);
            piece.from = end;
            piece.end = end;
        }
        Ok(())
    }
}

impl Piece {
    fn in_buffer(&self) -> Range<usize> {
        self.start..self.start + (self.end - self.from) as usize
    }

    /// Base and tail never share a page.
    fn sealed_end(&self) -> u32 {
        self.end.next_multiple_of(PAGE as u32)
    }
}

impl Drop for CopyBatch<'_> {
    fn drop(&mut self) {
        let log = self.log;
        let mut tail = log.tail.lock();
        let mut last_sealed = None;
        for number in std::mem::take(&mut tail.copying) {
            let Some(segment) = log.segment(number) else { continue };
            if segment.tail.load(Ordering::Relaxed) > FIRST_RECORD {
                last_sealed = Some(number);
                continue;
            }
            // Taken, and nothing of it was sealed.
            segment.free.store(true, Ordering::Relaxed);
            tail.free.push(number);
            if tail.copy == Some(number) {
                // What was begun before has room yet.
                tail.copy = last_sealed;
            }
        }
    }
}
