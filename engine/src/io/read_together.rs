//! [`Reads`]: many reads past the page cache that are under way at the same time (`io_submit(2)`).
//!
//! Linux's older asynchronous reads, not `io_uring`: container runtimes forbid that by default.
//!
//! Invariants: as [`Direct`], a short cut only; no read is under way when a call returns, or else its memory
//! is never freed; a process makes at most [`MOST_CONTEXTS`] contexts and keeps them, for to end one takes many milliseconds.

use std::marker::PhantomData;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::{io, ptr};

use super::{Direct, ReadBuffer};
use crate::sync::primitives::PlainMutex;

/// Reads of one call.
const MOST_READS: usize = 128;
/// So many go to the device at once, which works on them while the kernel prepares the next.
const SUBMITTED: usize = 4;
/// Calls at the same time: more reads than a device takes, and few beside the system's limit (`fs.aio-max-nr`).
const MOST_CONTEXTS: usize = 32;

static CONTEXTS: PlainMutex<Contexts> =
    PlainMutex::new(Contexts { idle: Vec::new(), left: MOST_CONTEXTS });

struct Contexts {
    idle: Vec<libc::c_ulong>,
    /// So many may still be made.
    left: usize,
}

impl Contexts {
    fn take(&mut self) -> Option<libc::c_ulong> {
        self.idle.pop().or_else(|| {
            // Refusals count too, or a system that has no such reads would be asked for each.
            self.left = self.left.checked_sub(1)?;
            let mut context: libc::c_ulong = 0;
            // SAFETY: it writes the context's name, and nothing else of ours.
            let made = unsafe { libc::syscall(libc::SYS_io_setup, MOST_READS, &raw mut context) };
            (made == 0).then_some(context)
        })
    }
}

/// `struct iocb` of `linux/aio_abi.h`. Zeros are a read without flags, in either byte order.
#[derive(Default)]
#[repr(C)]
struct Request {
    data: u64,
    key_and_flags: u64,
    opcode_and_priority: u32,
    file: u32,
    buffer: u64,
    bytes: u64,
    offset: u64,
    reserved: [u64; 2],
}

/// `struct io_event` of the same.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Event {
    data: u64,
    request: u64,
    result: i64,
    reserved: i64,
}

/// Parts of files that are to be read.
#[derive(Default)]
pub(crate) struct Reads<'a> {
    /// Their buffers are offsets in one that is not there yet.
    requests: Vec<Request>,
    /// Where each part will be in it.
    places: Vec<Range<usize>>,
    files: PhantomData<&'a Direct>,
}

/// Those parts, read.
pub(crate) struct ReadTogether {
    memory: ReadBuffer,
    /// Where each part is in it, if its read has succeeded.
    parts: Vec<Option<Range<usize>>>,
}

impl<'a> Reads<'a> {
    /// One more part, which need not be aligned; they are numbered from 0. `false`: there is no room for it.
    pub(crate) fn add(&mut self, direct: &'a Direct, start: u64, len: u64) -> bool {
        let align = direct.align as u64;
        let offset = start / align * align;
        let bytes = (start + len).next_multiple_of(align) - offset;
        let used = self.requests.last().map_or(0, |last| last.buffer + last.bytes);
        let buffer = used.next_multiple_of(align);
        if self.requests.len() == MOST_READS || buffer + bytes > ReadBuffer::BYTES as u64 {
            return false;
        }
        let (data, file) = (self.requests.len() as u64, direct.file.as_raw_fd().cast_unsigned());
        self.requests.push(Request { data, file, buffer, bytes, offset, ..Request::default() });
        let place = (buffer + start - offset) as usize;
        self.places.push(place..place + len as usize);
        true
    }

    /// Reads them, and waits for all. `None`: the system has no such reads, or too many others use them.
    pub(crate) fn read(mut self) -> Option<ReadTogether> {
        let mut memory = ReadBuffer::take()?;
        let context = CONTEXTS.lock().take()?;
        let start = memory.as_mut_ptr().expose_provenance() as u64;
        self.requests.iter_mut().for_each(|request| request.buffer += start);
        // SAFETY: `add` has given each request a piece of `memory` of its own.
        let Ok(events) = (unsafe { submit_and_wait(context, &mut self.requests) }) else {
            // The device may still write there.
            std::mem::forget(memory);
            return None;
        };
        CONTEXTS.lock().idle.push(context);
        let mut parts = vec![None; self.places.len()];
        for Event { data, result, .. } in events {
            let number = data as usize;
            if u64::try_from(result) == Ok(self.requests[number].bytes) {
                parts[number] = Some(self.places[number].clone());
            }
        }
        Some(ReadTogether { memory, parts })
    }
}

impl ReadTogether {
    /// The bytes of a part, unless its read has failed.
    pub(crate) fn part(&self, number: usize) -> Option<&[u8]> {
        self.memory.get(self.parts.get(number)?.clone()?)
    }
}

/// What became of the requests that the system has taken.
///
/// # Safety
/// The requests name memory that nobody else uses until this returns, and for ever if it fails. Nobody else uses the
/// context.
unsafe fn submit_and_wait(
    context: libc::c_ulong,
    requests: &mut [Request],
) -> io::Result<Vec<Event>> {
    let pointers: Vec<*mut Request> = requests.iter_mut().map(ptr::from_mut).collect();
    let mut taken = 0;
    for some in pointers.chunks(SUBMITTED) {
        // SAFETY: so many pointers to requests; what those name is the caller's promise.
        let more =
            unsafe { libc::syscall(libc::SYS_io_submit, context, some.len(), some.as_ptr()) };
        taken += usize::try_from(more).unwrap_or(0);
    }
    let mut events = vec![Event::default(); taken];
    let mut done = 0;
    while done < events.len() {
        let (rest, left) = (events[done..].as_mut_ptr(), events.len() - done);
        let never = ptr::null::<libc::timespec>();
        // SAFETY: it writes at most `left` events.
        let got =
            unsafe { libc::syscall(libc::SYS_io_getevents, context, left, left, rest, never) };
        match usize::try_from(got).map_err(|_| io::Error::last_os_error()) {
            Ok(got) => done += got,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(events)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::io::{Disk as _, OsDisk};

    #[test]
    fn each_part_is_what_the_file_has_there_and_one_beyond_its_end_fails_alone() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let file = OsDisk::new(dir.path()).create(Path::new("a")).unwrap();
        let bytes: Vec<u8> = (0..1u32 << 20).map(|number| (number % 251) as u8).collect();
        file.write_at(0, &bytes).unwrap();
        let direct = file.direct().expect("this folder's file system has O_DIRECT");
        let part = |number: usize| number * 8009..number * 8009 + 1 + number * 37;
        let mut reads = Reads::default();
        assert!(!reads.add(direct, 1, ReadBuffer::BYTES as u64), "larger than the buffer");
        assert!(reads.add(direct, bytes.len() as u64 - 1, 2));
        for part in (1..MOST_READS).map(part) {
            assert!(reads.add(direct, part.start as u64, part.len() as u64));
        }
        assert!(!reads.add(direct, 0, 1), "one too many");
        let read = reads.read().expect("this system has io_submit");
        assert_eq!(read.part(0), None);
        for number in 1..MOST_READS {
            assert!(read.part(number) == Some(&bytes[part(number)]), "{number}");
        }
    }
}
