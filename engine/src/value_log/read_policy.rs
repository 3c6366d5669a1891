//! Which way a record is read. Pure.
//!
//! A record in memory is copied from the random-access mapping. One that is not is one `pread` of
//! just its bytes: an I/O error is then an error and not a signal, its checksum can be verified, and
//! a record of several pages costs one read; where memory is short it may go [past the page cache](super::admission).
//! A scan of small records reads a window, see
//! [`ScanReader`]; large ones that follow each other are a [run](super::run).

use super::location::Location;
use super::placement::PAGE;
use super::scan_reader::{ScanReader, Way};
use crate::options::ReadPolicy;

/// A scan reads records up to this size in windows.
pub(super) const WINDOW_RECORD_BYTES: u64 = 2 * PAGE;

/// Whether it is more than that.
#[inline]
pub(crate) fn is_large(location: Location) -> bool {
    location.allocated() > WINDOW_RECORD_BYTES
}

/// What a read is for.
pub(crate) enum Access<'a> {
    /// One key.
    Point,
    /// One key whose record was just found [at hand](super::ValueLog::is_at_hand): the kernel is not asked again.
    AtHand,
    /// One key whose record the disk has been [asked for](super::ValueLog::expect).
    Fetched,
    /// One key whose record has come from there as these bytes.
    Read(&'a [u8]),
    /// One of many keys in order.
    Scan(&'a mut ScanReader),
}

/// A way to a base record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReadPath {
    RandomMapping,
    SequentialMapping,
    Pread,
    Window,
    Run,
}

/// The way to a base record of `allocated` bytes; `scan`: how one came to it. `is_resident` may cost a system call.
pub(super) fn decide(
    policy: ReadPolicy,
    scan: Option<Way>,
    allocated: u64,
    is_resident: impl FnOnce() -> bool,
) -> ReadPath {
    match policy {
        ReadPolicy::Random => ReadPath::RandomMapping,
        ReadPolicy::Sequential => ReadPath::SequentialMapping,
        ReadPolicy::Adaptive => {
            let is_small = allocated <= WINDOW_RECORD_BYTES;
            match (is_resident(), scan) {
                (true, _) => ReadPath::RandomMapping,
                (false, Some(_)) if is_small => ReadPath::Window,
                (false, Some(_)) => ReadPath::Run,
                (false, None) => ReadPath::Pread,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_size_operation_and_residency() {
        use ReadPolicy::{Adaptive, Random, Sequential};
        let decide = |policy, scan, len, resident| decide(policy, scan, len, || resident);
        assert_eq!(decide(Adaptive, None, 100, true), ReadPath::RandomMapping);
        assert_eq!(decide(Adaptive, None, 100, false), ReadPath::Pread);
        for way in [Way::Jump, Way::Forward, Way::Backward] {
            assert_eq!(decide(Adaptive, Some(way), 1072, false), ReadPath::Window);
            assert_eq!(decide(Adaptive, Some(way), 1072, true), ReadPath::RandomMapping);
            assert_eq!(decide(Adaptive, Some(way), 65_600, true), ReadPath::RandomMapping);
            assert_eq!(decide(Adaptive, Some(way), 65_600, false), ReadPath::Run);
        }
        assert_eq!(decide(Random, Some(Way::Forward), 100, false), ReadPath::RandomMapping);
        assert_eq!(decide(Sequential, None, 100, false), ReadPath::SequentialMapping);
    }
}
