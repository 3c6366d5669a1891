//! Reading records.
//!
//! Invariants: the caller holds the guard since before it looked the location up, so the segment is
//! not reused meanwhile; a value that may change is handed out only after it was copied and found to be
//! one whole version of the right key's record; a record that its reader has brought from the disk has its
//! checksum verified, and so has every record of a segment where one was found damaged, so that an error stays
//! one when the damage is in memory; a reader gets the value itself, however it is stored.

use std::ops::Range;

use crate::sync::primitives::atomic::{AtomicU64, Ordering};

use super::ValueLog;
use super::location::Location;
use super::read_policy::{Access, ReadPath, decide, is_large};
use super::record::{FORM_WORD, HEADER, Record, plain_len};
use super::scan_reader::Way;
use super::segment::{Segment, path_of};
use super::seqlock;
use crate::compression::{Packed, plain};
use crate::error::{Error, Result};
use crate::io::File;
use crate::sync::epoch::Guard;
use crate::types::Value;

/// Longer values take some 0.1 ms to unpack, and more.
const QUICKLY_UNPACKED_BYTES: usize = 64 << 10;

const OTHER_KEY: &str = "it belongs to another key";

/// Where a value is that was looked for.
pub(crate) enum View<'a> {
    /// Here, where it does not change.
    Still(&'a [u8]),
    /// Here in the caller's buffer.
    Copied(Range<usize>),
}

impl ValueLog {
    /// Copies the value of `key` into `out`, replacing what is there; answers its expiry (0: none).
    pub(crate) fn read(
        &self,
        location: Location,
        key: &[u8],
        access: Access<'_>,
        out: &mut Vec<u8>,
        guard: &Guard,
    ) -> Result<u64> {
        let (view, expiry_ms) = self.view(location, key, access, out, guard)?;
        match view {
            View::Still(value) => {
                out.clear();
                out.extend_from_slice(value);
            }
            View::Copied(at) => {
                out.truncate(at.end);
                out.drain(..at.start);
            }
        }
        Ok(expiry_ms)
    }

    /// Finds the value of `key`: where it lies if it is in memory and nobody changes it there, else, and if it
    /// is packed, it is put into `out`, replacing what is there. Answers its expiry, too (0: none).
    pub(crate) fn view<'a>(
        &'a self,
        location: Location,
        key: &[u8],
        access: Access<'a>,
        out: &mut Vec<u8>,
        guard: &'a Guard,
    ) -> Result<(View<'a>, u64)> {
        let is_point = matches!(access, Access::Point);
        if is_point {
            // All of it at once, and during the checks: else the value is waited for after the header.
            self.prefetch_whole(location);
        }
        let (segment, within) = self.locate(location)?;
        let wrong = |what| self.bad_record(location, what);
        if !is_base(segment, within, location) {
            let read = seqlock::read(self.words(location, guard), key, out);
            let (packed, expiry_ms) = read.map_err(wrong)?;
            return Ok((copied(out, 0..out.len(), packed).map_err(wrong)?, expiry_ms));
        }
        // Acquire: with the Release of who raises it; what lies below does not change any more.
        let base = u64::from(segment.base.load(Ordering::Acquire));
        // In a segment where nothing is changed in place there are records above the base, and beside them what may
        // still be written.
        let is_among_base = within + location.allocated() <= base;
        if !is_among_base {
            self.write_policy.note_read();
            self.bring_to_file(segment, location)?;
        }
        let known_resident = match access {
            // It comes from the disk, though it may be there by now.
            Access::Fetched => Some(false),
            Access::AtHand => Some(true),
            Access::Read(bytes) => return still(bytes, key, true, out).map_err(wrong),
            Access::Point | Access::Scan(_) => None,
        };
        let mut scan = match access {
            Access::Point | Access::AtHand | Access::Fetched | Access::Read(_) => None,
            Access::Scan(reader) => {
                let way = reader.arrive(location);
                if reader.shown(location).is_some() {
                    let bytes = reader.shown(location).unwrap_or_default();
                    return still(bytes, key, true, out).map_err(wrong);
                }
                Some((way, reader))
            }
        };
        let way = scan.as_ref().map(|(way, _)| *way);
        let is_resident = || match &mut scan {
            Some((Way::Forward, reader)) if is_large(location) && !self.is_all_cold() => {
                self.run_is_resident(&mut reader.run, segment, location)
            }
            _ => known_resident.unwrap_or_else(|| self.base_is_resident(segment, within, location)),
        };
        let path = decide(self.read_policy, way, location.allocated(), is_resident);
        match (path, scan) {
            (ReadPath::Window, Some((way, reader))) if is_among_base => {
                let bytes = self.read_window(reader, way, segment, location, base)?;
                still(bytes, key, true, out).map_err(wrong)
            }
            (ReadPath::Pread, None) if is_point => {
                self.copy_cold(segment, location, out)?;
                of_record(out, key).map_err(wrong)
            }
            (ReadPath::Pread | ReadPath::Window | ReadPath::Run, scan) => {
                if let Some((way, reader)) = scan {
                    reader.has_waited = true;
                    if path == ReadPath::Run
                        && !reader.is_on_its_way(way)
                        && let Some(bytes) = self.read_run(&mut reader.run, segment, location)
                    {
                        return still(bytes, key, true, out).map_err(wrong);
                    }
                }
                copy(&*segment.file, within, location, out)?;
                of_record(out, key).map_err(wrong)
            }
            (ReadPath::RandomMapping | ReadPath::SequentialMapping, scan) => {
                let bytes = self.bytes(location, path == ReadPath::SequentialMapping, guard);
                // Relaxed: see the field.
                let verify = segment.is_doubtful.load(Ordering::Relaxed)
                    || scan.is_some_and(|(_, reader)| reader.verifies());
                still(bytes, key, verify, out).map_err(wrong)
            }
        }
    }

    /// Reads the record of a single key from the disk: into the page cache if it is [admitted](super::admission).
    fn copy_cold(&self, segment: &Segment, location: Location, out: &mut Vec<u8>) -> Result<()> {
        let (file, within) = (&*segment.file, u64::from(segment.within(location)));
        if self.admits(&self.get_admission, segment, location, location.allocated()) {
            segment.residency.forget_missing(within, location.allocated());
            return copy(file, within, location, out);
        }
        out.resize(location.allocated() as usize, 0);
        file.read_direct(within, out).map_err(|error| Error::io("read", file.path(), &error))
    }

    /// Whether a read would be quick: it waits for no disk, as far as can be told, and has not much to unpack.
    pub(crate) fn is_at_hand(&self, location: Location, guard: &Guard) -> bool {
        let Ok((segment, within)) = self.locate(location) else {
            // The read answers at once, with an error.
            return true;
        };
        let len = location.allocated();
        let kernel = || self.mapping.is_resident(location.offset(), len);
        let ask = || {
            if is_large(location) {
                segment.sightings.check(within, len, self.clock.now_ms(), kernel)
            } else {
                kernel()
            }
        };
        if self.is_buffered(segment, location)
            || !self.base_is_resident_by(segment, within, location, ask)
        {
            return false;
        }
        // Relaxed: a guess. The read checks what it finds.
        let form =
            self.words(location, guard).get(FORM_WORD).map(|word| word.load(Ordering::Relaxed));
        form.is_none_or(|form| plain_len(u64::from_le(form)) <= QUICKLY_UNPACKED_BYTES)
    }

    /// Whether a read of a base record would wait for the disk, as the kernel says: the hints are
    /// neither asked nor changed.
    pub(crate) fn is_cold_base(&self, location: Location) -> bool {
        let Ok((segment, within)) = self.locate(location) else { return false };
        if !is_base(segment, within, location) {
            return false;
        }
        self.is_all_cold() || !self.mapping.is_resident(location.offset(), location.allocated())
    }

    /// Verifies a record, from the disk if it is base: its checksum, its key, and that its value can be
    /// unpacked; answers the length of that.
    pub(crate) fn read_full_verify(
        &self,
        location: Location,
        key: &[u8],
        guard: &Guard,
    ) -> Result<usize> {
        let (segment, within) = self.locate(location)?;
        self.bring_to_file(segment, location)?;
        let mut bytes = Vec::new();
        if is_base(segment, within, location) {
            copy(&*segment.file, within, location, &mut bytes)?;
        } else {
            seqlock::snapshot(self.words(location, guard), &mut bytes);
        }
        let value_len = find_value(&bytes, key, true).and_then(|value| match value.packed {
            None => Ok(value.bytes.len()),
            Some(packed) => {
                packed.unpack(value.bytes, &mut Vec::new()).map(|()| packed.plain_len())
            }
        });
        value_len.map_err(|what| self.bad_record(location, what))
    }

    /// The error for a damaged record.
    #[cold]
    pub(crate) fn bad_record(&self, location: Location, what: &str) -> Error {
        self.doubt(location);
        let path = self.disk.root().join(path_of(self.segment_of(location)));
        Error::corrupt(&path, self.offset_in_segment(location), what)
    }

    /// A record is damaged. Whoever found that has brought it to memory, so from now on every read of its segment is
    /// verified.
    pub(super) fn doubt(&self, location: Location) {
        if let Some(segment) = self.segment(self.segment_of(location)) {
            // Relaxed: it orders nothing else; whoever hears of the error reads later.
            segment.is_doubtful.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_above_base(&self, location: Location) -> bool {
        let found = self.locate(location);
        found.is_ok_and(|(segment, within)| !is_base(segment, within, location))
    }

    pub(super) fn base_is_resident(
        &self,
        segment: &Segment,
        within: u64,
        location: Location,
    ) -> bool {
        let kernel = || self.mapping.is_resident(location.offset(), location.allocated());
        self.base_is_resident_by(segment, within, location, kernel)
    }

    /// The same with another way to ask the kernel.
    #[inline]
    pub(super) fn base_is_resident_by(
        &self,
        segment: &Segment,
        within: u64,
        location: Location,
        kernel: impl FnOnce() -> bool,
    ) -> bool {
        // Hints without an age will not do for a large record: a wrong one means a fault, and a read of the device,
        // for each of its pages.
        !self.is_all_cold()
            && if is_large(location) {
                kernel()
            } else {
                segment.residency.check(within, location.allocated(), kernel)
            }
    }

    /// The record as words, wherever in a segment it lies.
    #[inline]
    pub(super) fn words<'a>(&'a self, location: Location, _guard: &'a Guard) -> &'a [AtomicU64] {
        // SAFETY: a published record in a mapped segment: since it was published it is changed by
        // words only, and the guard keeps its place from being allocated anew.
        unsafe { self.mapping.words(location.offset(), location.allocated()) }
    }

    /// The record as bytes: for a location below the base.
    #[inline]
    pub(super) fn bytes<'a>(
        &'a self,
        location: Location,
        sequential: bool,
        _guard: &'a Guard,
    ) -> &'a [u8] {
        // SAFETY: below a published base, which no writer changes; the guard keeps the segment
        // from being reused.
        unsafe { self.mapping.bytes(location.offset(), location.allocated(), sequential) }
    }
}

/// One read of exactly the record's bytes.
fn copy(file: &dyn File, within: u64, location: Location, out: &mut Vec<u8>) -> Result<()> {
    out.resize(location.allocated() as usize, 0);
    file.read_at(within, out).map_err(|error| Error::io("read", file.path(), &error))
}

/// The value of `key` in its record's bytes, as it is stored. `verify`: the checksum too, for what comes from
/// the disk.
fn find_value<'a>(
    bytes: &'a [u8],
    key: &[u8],
    verify: bool,
) -> std::result::Result<Value<'a>, &'static str> {
    let record = Record::decode(bytes)?;
    if verify {
        record.verify()?;
    }
    if record.key != key {
        return Err(OTHER_KEY);
    }
    Ok(record.value)
}

/// The same as a view of bytes that do not change; a packed value is unpacked into `out`.
fn still<'a>(
    bytes: &'a [u8],
    key: &[u8],
    verify: bool,
    out: &mut Vec<u8>,
) -> std::result::Result<(View<'a>, u64), &'static str> {
    let Value { bytes, packed, expiry_ms } = find_value(bytes, key, verify)?;
    let Some(packed) = packed else { return Ok((View::Still(bytes), expiry_ms)) };
    packed.unpack(bytes, out)?;
    Ok((View::Copied(0..out.len()), expiry_ms))
}

/// A view of the value of `key` in a record that was copied into `out`; its checksum is verified.
fn of_record<'a>(
    out: &mut Vec<u8>,
    key: &[u8],
) -> std::result::Result<(View<'a>, u64), &'static str> {
    let Value { bytes, packed, expiry_ms } = find_value(out, key, true)?;
    let start = HEADER + key.len();
    let at = start..start + bytes.len();
    Ok((copied(out, at, packed)?, expiry_ms))
}

/// A view of a value whose stored bytes are in a part of `out`; a packed one is unpacked in their place.
fn copied<'a>(
    out: &mut Vec<u8>,
    at: Range<usize>,
    packed: Option<Packed>,
) -> std::result::Result<View<'a>, &'static str> {
    let Some(packed) = packed else { return Ok(View::Copied(at)) };
    *out = plain(&out[at], Some(packed))?;
    Ok(View::Copied(0..out.len()))
}

/// Whether the record is one that readers take for immutable: below the base, or in a segment where
/// nothing is changed in place.
pub(super) fn is_base(segment: &Segment, within: u64, location: Location) -> bool {
    // Relaxed: set before any record there was published.
    if segment.once.load(Ordering::Relaxed) {
        return true;
    }
    // Acquire: with the Release in `publish_base`.
    within + location.allocated() <= u64::from(segment.base.load(Ordering::Acquire))
}
