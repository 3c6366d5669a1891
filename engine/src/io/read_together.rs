//! [`Reads`]: parts of files that are read past the page cache, all under way at the same time.
//!
//! Invariants: as [`Direct`], a short cut only; the device works on the first parts while the caller looks for more.

use std::marker::PhantomData;
use std::ops::Range;

use super::read_queue::ReadQueue;
use super::{Direct, ReadBuffer};

/// Parts of files that are being read.
#[derive(Default)]
pub(crate) struct Reads<'a> {
    /// From the first part on, if there was one to be had then.
    queue: Option<ReadQueue>,
    has_asked: bool,
    /// Where each part will be in its memory.
    places: Vec<Range<usize>>,
    files: PhantomData<&'a Direct>,
}

/// Those parts, read.
pub(crate) struct ReadTogether {
    memory: ReadBuffer,
    places: Vec<Range<usize>>,
    /// For each part whether its read has succeeded.
    are_whole: Vec<bool>,
}

impl<'a> Reads<'a> {
    /// One more part, which need not be aligned; they are numbered from 0. `false`: there is no room for it, the system
    /// has no such reads, or too many others use them.
    pub(crate) fn add(&mut self, direct: &'a Direct, start: u64, len: u64) -> bool {
        let align = direct.align as u64;
        let offset = start / align * align;
        let bytes = (start + len).next_multiple_of(align) - offset;
        if !std::mem::replace(&mut self.has_asked, true) {
            self.queue = ReadQueue::take();
        }
        let Some(at) = self.queue.as_mut().and_then(|queue| queue.push(direct, offset, bytes))
        else {
            return false;
        };
        let place = at + (start - offset) as usize;
        self.places.push(place..place + len as usize);
        true
    }

    /// Waits for all of them. `None`: none can be shown.
    pub(crate) fn read(self) -> Option<ReadTogether> {
        let (memory, are_whole) = self.queue?.finish()?;
        Some(ReadTogether { memory, places: self.places, are_whole })
    }
}

impl ReadTogether {
    /// The bytes of a part, unless its read has failed.
    pub(crate) fn part(&self, number: usize) -> Option<&[u8]> {
        self.are_whole.get(number)?.then(|| &self.memory[self.places[number].clone()])
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::io::read_queue::MOST_READS;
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
