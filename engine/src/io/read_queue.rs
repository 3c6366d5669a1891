//! [`ReadQueue`]: memory, and the kernel's queue of the reads that fill it (`io_submit(2)`).
//!
//! Linux's older asynchronous reads, not `io_uring`: container runtimes forbid that by default.
//!
//! Invariants: the memory is neither shown nor freed while a read may be under way; a process makes at most
//! [`MOST_CONTEXTS`] contexts and keeps them, for to end one takes many milliseconds.

use std::os::fd::AsRawFd as _;
use std::{io, ptr};

use smallvec::SmallVec;

use super::{Direct, ReadBuffer};
use crate::sync::primitives::PlainMutex;

/// Reads of one queue.
pub(super) const MOST_READS: usize = 128;
/// So many go to the device at once. Fewer cost more calls, and for more it would be idle meanwhile.
const SUBMITTED: usize = 8;
/// Queues at the same time: more reads than a device takes, and few beside the system's limit (`fs.aio-max-nr`).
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

/// Reads that are numbered from 0 as they come. To drop it waits for those under way.
pub(super) struct ReadQueue {
    context: libc::c_ulong,
    /// Until it is finished.
    memory: Option<ReadBuffer>,
    /// Bytes of that which are given to reads.
    used: usize,
    /// The length of each read.
    lens: Vec<u64>,
    /// What goes to the device next.
    waiting: SmallVec<[Request; SUBMITTED]>,
    /// Requests that the system has taken.
    taken: usize,
}

impl ReadQueue {
    /// `None`: the system has no such reads, or too many others use them.
    pub(super) fn take() -> Option<Self> {
        let memory = Some(ReadBuffer::take()?);
        let context = CONTEXTS.lock().take()?;
        Some(Self {
            context,
            memory,
            used: 0,
            lens: Vec::new(),
            waiting: SmallVec::new(),
            taken: 0,
        })
    }

    /// One more read, aligned as the file wants it; where in the memory it will be, if there is room. The file is to
    /// stay open until the queue is finished, or the read may fail or be of another one.
    pub(super) fn push(&mut self, direct: &Direct, offset: u64, bytes: u64) -> Option<usize> {
        let at = self.used.next_multiple_of(direct.align);
        let end = at.checked_add(usize::try_from(bytes).ok()?)?;
        if self.lens.len() == MOST_READS || end > ReadBuffer::BYTES {
            return None;
        }
        let buffer = (self.memory.as_ref()?.address() + at) as u64;
        let (data, file) = (self.lens.len() as u64, direct.file.as_raw_fd().cast_unsigned());
        self.waiting.push(Request { data, file, buffer, bytes, offset, ..Request::default() });
        self.lens.push(bytes);
        self.used = end;
        if self.waiting.len() == SUBMITTED {
            self.submit();
        }
        Some(at)
    }

    /// Waits for all: the memory, and for each read whether it is whole there. `None`: the wait has failed.
    pub(super) fn finish(mut self) -> Option<(ReadBuffer, Vec<bool>)> {
        if !self.waiting.is_empty() {
            self.submit();
        }
        let (memory, events) = self.release()?;
        let mut are_whole = vec![false; self.lens.len()];
        for Event { data, result, .. } in events {
            are_whole[data as usize] = u64::try_from(result) == Ok(self.lens[data as usize]);
        }
        Some((memory, are_whole))
    }

    /// Begins the reads that wait, as far as the system takes them.
    fn submit(&mut self) {
        let requests: SmallVec<[_; SUBMITTED]> =
            self.waiting.iter_mut().map(ptr::from_mut).collect();
        let (count, first) = (requests.len(), requests.as_ptr());
        // SAFETY: so many pointers to requests, which the kernel copies. `push` has given each a piece of the memory of
        // its own, and only `release` lets go of that.
        let taken = unsafe { libc::syscall(libc::SYS_io_submit, self.context, count, first) };
        self.taken += usize::try_from(taken).unwrap_or(0);
        self.waiting.clear();
    }

    /// Waits for what is under way and gives the context back, once.
    fn release(&mut self) -> Option<(ReadBuffer, Vec<Event>)> {
        let memory = self.memory.take()?;
        let Ok(events) = self.wait() else {
            // The device may still write there.
            std::mem::forget(memory);
            return None;
        };
        CONTEXTS.lock().idle.push(self.context);
        Some((memory, events))
    }

    fn wait(&self) -> io::Result<Vec<Event>> {
        let mut events = vec![Event::default(); self.taken];
        let mut done = 0;
        while done < events.len() {
            let (rest, left) = (events[done..].as_mut_ptr(), events.len() - done);
            let (context, never) = (self.context, ptr::null::<libc::timespec>());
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
}

impl Drop for ReadQueue {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::io::{Disk as _, OsDisk};

    #[test]
    fn reads_begin_before_the_last_is_known_and_a_dropped_queue_leaves_none_to_the_next() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let file = OsDisk::new(dir.path()).create(Path::new("a")).unwrap();
        file.write_at(0, &[7; 4096]).unwrap();
        let direct = file.direct().expect("this folder's file system has O_DIRECT");
        for _ in 0..2 * MOST_CONTEXTS {
            let mut dropped = ReadQueue::take().expect("this system has io_submit");
            for _ in 0..=SUBMITTED {
                dropped.push(direct, 0, 4096).unwrap();
            }
            assert_eq!(dropped.taken, SUBMITTED);
            drop(dropped);
            let mut next = ReadQueue::take().unwrap();
            next.push(direct, 4096, 4096).unwrap();
            assert_eq!(next.finish().unwrap().1, [false], "it is beyond the end");
        }
    }
}
