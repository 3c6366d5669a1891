//! [`DeadRecords`]: where the large records of a segment lie that have died, so that defragment need not read them.
//!
//! Invariant: a hint. It lacks what died before the open; and what is live although it is listed costs a walk over the index,
//! no more, since only the count of live bytes says that a segment is empty.

use std::ops::Range;

use super::placement::LARGE_RECORD_BYTES;
use crate::sync::primitives::PlainMutex;

/// Start and end of each, in bytes of the segment: 8 bytes for 16 KiB and more.
#[derive(Default)]
pub(super) struct DeadRecords(PlainMutex<Vec<Range<u32>>>);

impl DeadRecords {
    /// A record has died. Before it is counted as dead: after that the segment may be another one.
    pub(super) fn add(&self, start: u32, len: u64) {
        if len >= LARGE_RECORD_BYTES {
            self.0.lock().push(start..start + len as u32);
        }
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = Vec::new();
    }

    /// Ascending.
    pub(super) fn sorted(&self) -> Vec<Range<u64>> {
        let widen = |record: &Range<u32>| record.start.into()..record.end.into();
        let mut records: Vec<Range<u64>> = self.0.lock().iter().map(widen).collect();
        records.sort_unstable_by_key(|record| record.start);
        records
    }
}

/// The parts of `all` that none of the ascending `dead` covers.
pub(super) fn around(all: Range<u64>, dead: &[Range<u64>]) -> Vec<Range<u64>> {
    let (mut parts, mut at) = (Vec::new(), all.start);
    for record in dead.iter().take_while(|record| record.start < all.end) {
        if at < record.start {
            parts.push(at..record.start);
        }
        at = at.max(record.end);
    }
    if at < all.end {
        parts.push(at..all.end);
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_records_are_listed_in_order() {
        let dead = DeadRecords::default();
        for (start, len) in [(90_000, 20_000), (4096, 16_368), (60_000, 16_384)] {
            dead.add(start, len);
        }
        assert_eq!(dead.sorted(), [60_000..76_384, 90_000..110_000]);
        dead.clear();
        assert_eq!(dead.sorted(), []);
    }

    #[test]
    fn what_is_around_the_dead_is_all_the_rest() {
        let dead = [0..5, 8..20, 20..30, 40..50, 60..70];
        assert_eq!(around(10..55, &dead), [30..40, 50..55]);
        assert_eq!(around(6..45, &dead), [6..8, 30..40]);
        assert_eq!(around(8..30, &dead), []);
    }
}
