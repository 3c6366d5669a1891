//! Zeros ahead of the log: in files that are new, and in the page that it enters.
//!
//! The first write to blocks that were only allocated changes what the file system knows of them. A sync
//! then waits for the file system's own log, and on ext4 for what others have just written to new places:
//! half as many groups a second are durable while a checkpoint runs. So the flusher writes zeros there
//! first, a little with each group, and lets the device take them when it has time. Files that are used
//! again need none.
//!
//! But those have mostly left the page cache, and a write to a part of a page would wait for the disk to read it. So
//! that page is written as a whole first.
//!
//! Invariants: zeros go only into pages in which no record is yet; a failure is one
//! of the log, which is to be written there next.

use std::ops::Range;

use crate::error::{Error, Result};
use crate::io::File;

/// Most zeros at once, and how many pieces a file has at least.
const PIECE_BYTES: u64 = 128 << 10;
const PIECES: u64 = 512;
const PAGE_BYTES: u64 = 4096;

static ZEROS: [u8; PIECE_BYTES as usize] = [0; PIECE_BYTES as usize];

/// How far a file of the log has been written to at least once.
#[derive(Clone, Copy, Debug)]
pub(super) struct Blank {
    /// Length of the file.
    bytes: u64,
    written_to: u64,
}

impl Blank {
    /// Of a file that is only allocated.
    pub(super) fn new(bytes: u64) -> Self {
        Self { bytes, written_to: 0 }
    }

    /// Of a file that held a segment before.
    pub(super) fn recycled(bytes: u64) -> Self {
        Self { bytes, written_to: bytes }
    }

    /// The file has become longer.
    pub(super) fn lengthened(&mut self, bytes: u64) {
        self.bytes = bytes;
    }

    /// Zeros at once: 0 when there is nothing left to do.
    pub(super) fn piece_bytes(&self) -> u64 {
        if self.written_to >= self.bytes {
            return 0;
        }
        (self.bytes / PIECES).clamp(PAGE_BYTES, PIECE_BYTES)
    }

    /// Before a group is written to `group` in this file: blanks the page in which it ends, if that is new to the log.
    pub(super) fn enter_page(&self, file: &dyn File, group: Range<u64>) -> Result<()> {
        let start = group.end / PAGE_BYTES * PAGE_BYTES;
        if !group.contains(&start) {
            return Ok(());
        }
        let len = PAGE_BYTES.min(self.bytes.saturating_sub(start));
        let written = file.write_at(start, &ZEROS[..len as usize]);
        written.map_err(|error| Error::io("write", file.path(), &error))
    }

    /// Writes a piece of zeros behind `end`, where the log ends in this file.
    pub(super) fn write_piece(&mut self, file: &dyn File, end: u64) -> Result<()> {
        let start = self.written_to.max(end.next_multiple_of(PAGE_BYTES));
        let len = self.piece_bytes().min(self.bytes.saturating_sub(start));
        self.written_to = start + len;
        if len == 0 {
            return Ok(());
        }
        let written = file.write_at(start, &ZEROS[..len as usize]);
        let written = written.and_then(|()| file.begin_write_back(start, len));
        written.map_err(|error| Error::io("write", file.path(), &error))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::io::{Disk, OsDisk};

    #[test]
    fn zeros_go_behind_the_page_of_the_end_and_no_further_than_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = OsDisk::new(dir.path()).create(Path::new("a")).unwrap();
        let bytes = 10 * PAGE_BYTES;
        file.write_at(0, &vec![7; bytes as usize]).unwrap();
        let mut blank = Blank::new(bytes);
        while blank.piece_bytes() > 0 {
            blank.write_piece(&*file, PAGE_BYTES + 1).unwrap();
        }
        let mut read = vec![0; bytes as usize];
        file.read_at(0, &mut read).unwrap();
        let (log, zeros) = read.split_at(2 * PAGE_BYTES as usize);
        assert!(log.iter().all(|byte| *byte == 7) && zeros.iter().all(|byte| *byte == 0));
        assert_eq!(file.len().unwrap(), bytes);
        blank.lengthened(bytes + 1);
        blank.write_piece(&*file, 0).unwrap();
        assert_eq!((file.len().unwrap(), blank.piece_bytes()), (bytes + 1, 0));
        assert_eq!(Blank::recycled(bytes).piece_bytes(), 0);
    }

    #[test]
    fn a_page_is_blanked_only_by_the_group_that_enters_it_and_leaves_a_part_of_it() {
        const BYTES: usize = 10_000;
        let dir = tempfile::tempdir().unwrap();
        let file = OsDisk::new(dir.path()).create(Path::new("a")).unwrap();
        let blanked = |group| {
            let mut bytes = [7; BYTES];
            file.write_at(0, &bytes).unwrap();
            Blank::recycled(BYTES as u64).enter_page(&*file, group).unwrap();
            assert_eq!(file.len().unwrap(), BYTES as u64);
            file.read_at(0, &mut bytes).unwrap();
            let is_zero = |byte: &u8| *byte == 0;
            Some(bytes.iter().position(is_zero)?..bytes.iter().rposition(is_zero)? + 1)
        };
        assert_eq!(blanked(4000..4104), Some(4096..8192));
        assert_eq!(blanked(4096..4104), Some(4096..8192));
        assert_eq!(blanked(4104..5000), None, "a record is there");
        assert_eq!(blanked(4000..8192), None, "nothing is written in part");
        assert_eq!(blanked(4000..9000), Some(8192..BYTES), "the file ends");
    }
}
