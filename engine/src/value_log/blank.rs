//! Zeros that the page cache gets where a record ends that is [written once](super::once), before that record.
//!
//! A write to a part of a page that is on the disk only would read it first. And the page cache keeps a file in pieces
//! as large as the aligned writes that made them: records that end anywhere leave many small ones, each of which costs
//! the kernel and the device time at the sync.
//!
//! Invariant: zeros go only where the tail had not been, during the writer's [turn](super::write_buffer::Turn), so no record is there yet.

use std::ops::Range;

use super::placement::{LARGE_RECORD_BYTES, PAGE};
use crate::io::File;

/// What is blanked for large records. The piece in which a group ends goes to the device twice, which only a crowd makes up for.
const PIECE_BYTES: u64 = 64 << 10;

/// How the tail of a segment has moved for a record.
pub(super) struct Advance {
    pub(super) from: u64,
    pub(super) end: u64,
    pub(super) segment_bytes: u64,
    /// Above the tail are old bytes that are not in memory.
    pub(super) may_hold_old: bool,
    /// Many records are going to be synced with this one.
    pub(super) is_crowded: bool,
}

impl Advance {
    /// Writes the zeros that are due.
    pub(super) fn blank(&self, file: &dyn File) {
        static ZEROS: [u8; PIECE_BYTES as usize] = [0; _];
        if let Some(Range { start, end }) = self.due()
            && let Err(error) = file.write_at(start, &ZEROS[..(end - start) as usize])
        {
            // It costs time; if the file is broken, the write of the record says so.
            tracing::debug!(%error, "cannot blank a part of a value segment");
        }
    }

    fn due(&self) -> Option<Range<u64>> {
        let entered = |bytes: u64| {
            let start = self.end / bytes * bytes;
            (self.from..self.end)
                .contains(&start)
                .then(|| start..self.segment_bytes.min(start + bytes))
        };
        let is_large = self.end - self.from >= LARGE_RECORD_BYTES;
        let piece = entered(PIECE_BYTES).filter(|_| is_large && self.is_crowded);
        piece.or(entered(PAGE).filter(|_| self.may_hold_old))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_tail_has_just_entered_is_blanked() {
        let due = |from, end, may_hold_old, is_crowded| {
            Advance { from, end, segment_bytes: 163_840, may_hold_old, is_crowded }.due()
        };
        assert_eq!(due(5000, 70_000, false, true), Some(65_536..131_072));
        assert_eq!(due(5000, 70_000, false, false), None, "few writers");
        assert_eq!(due(5000, 70_000, true, false), Some(69_632..73_728));
        assert_eq!(due(65_000, 66_000, true, true), Some(65_536..69_632), "a small record");
        assert_eq!(due(65_552, 90_000, false, true), None, "another record is in the piece");
        assert_eq!(due(4112, 5000, true, true), None, "another record is in the page");
        assert_eq!(due(5000, 65_536, true, true), None, "nothing is written in part");
        assert_eq!(due(70_000, 140_000, false, true), Some(131_072..163_840), "the file ends");
    }
}
