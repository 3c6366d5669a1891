//! For tests of cold reads: a value log as it is where memory is short.
//!
//! Invariant: no byte of a record changes.

use super::{Location, ValueLog};

impl ValueLog {
    /// As if records that were admitted had been found evicted.
    pub(crate) fn make_memory_short(&self) {
        self.pretend_free_memory(false);
        self.get_admission.admits(0, 0, true);
        self.scan_admission.admits(0, 0, true);
    }

    /// As if the system had memory to spare, or none.
    pub(crate) fn pretend_free_memory(&self, is_there: bool) {
        *self.free_memory.pretended.lock() = Some(is_there);
    }

    /// Drops all records from the page cache.
    pub(crate) fn evict(&self) -> std::io::Result<()> {
        for segment in self.segments.iter().filter_map(|segment| segment.get()) {
            // What is mapped stays there, and so does what is not written.
            self.mapping.unmap_pages(segment.start, self.segment_bytes);
            segment.file.sync()?;
            rustix::fs::fadvise(segment.file.as_fd(), 0, None, rustix::fs::Advice::DontNeed)?;
        }
        Ok(())
    }

    /// Whether the page cache has all of a record, whatever it is taken for.
    pub(crate) fn is_in_memory(&self, at: Location) -> bool {
        self.mapping.is_resident(at.offset(), at.allocated())
    }

    /// Whether large records would be written past the page cache.
    pub(crate) fn writes_direct(&self) -> bool {
        self.write_policy.is_direct(|| true)
    }

    /// Windows of runs, and records that scans have asked for ahead.
    pub(crate) fn scan_reads(&self) -> u64 {
        self.scan_admission.reads()
    }
}
