//! Which segments are worth emptying, and how many at once. Pure.
//!
//! A young segment gets emptier if it is left alone; an old one keeps its dead bytes for long, which are room that the young
//! ones lack. So age counts beside gain and cost, as in Rosenblum and Ousterhout, "The Design and Implementation of a
//! Log-Structured File System" (1992), section 3.6.
//!
//! Invariants: of segments of one age, and of all on a disk that is short, first that with the most dead bytes for each that is
//! to be copied; age outweighs no more than eight times the gain, so that a burst of writes never waits for old segments that are
//! nearly full; the copies of a choice fit a batch, except that one segment alone always does.

use crate::value_log::SegmentUse;

/// The greatest age that counts is so many times the least.
const AGE_SPAN: u64 = 64;

/// What a choice is bounded by.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// At least this part of a segment is dead, from 0 to 1.
    pub(super) min_dead_ratio: f64,
    /// Most bytes of a batch that may have to be copied.
    pub(super) batch_bytes: u64,
    /// The disk is nearly full: what counts is to have space back soon.
    pub(super) is_short: bool,
}

/// Whether enough of a segment is dead.
pub(super) fn is_worth(segment: &SegmentUse, min_dead_ratio: f64) -> bool {
    let dead = segment.dead_bytes();
    dead > 0 && dead as f64 >= segment.used_bytes as f64 * min_dead_ratio
}

/// Dead bytes for each live one, by the root of the age. With the age itself cold segments are copied too early.
fn merit(segment: &SegmentUse, oldest_bytes: u64) -> f64 {
    let age_bytes = segment.age_bytes.clamp(oldest_bytes / AGE_SPAN, oldest_bytes).max(1);
    segment.dead_bytes() as f64 / segment.live_bytes.max(1) as f64 * (age_bytes as f64).sqrt()
}

/// The next segments to empty.
pub(super) fn choose(mut candidates: Vec<SegmentUse>, limits: &Limits) -> Vec<SegmentUse> {
    // What has outlasted writes of twice all that is live is as cold as can be.
    let held_bytes: u64 = candidates.iter().map(|segment| segment.held_bytes).sum();
    let oldest_bytes = if limits.is_short { 0 } else { 2 * held_bytes };
    let merit = |segment: &SegmentUse| merit(segment, oldest_bytes);
    candidates.retain(|segment| is_worth(segment, limits.min_dead_ratio));
    // By number among equals, so that the choice is one.
    candidates.sort_by(|one, other| {
        merit(other).total_cmp(&merit(one)).then(one.number.cmp(&other.number))
    });
    let mut bytes = 0;
    let mut is_first = true;
    let mut fits = |segment: &SegmentUse| {
        bytes += segment.held_bytes;
        std::mem::take(&mut is_first) || bytes <= limits.batch_bytes
    };
    let count = candidates.iter().take_while(|segment| fits(segment)).count();
    candidates.truncate(count);
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(number: u32, live_bytes: u64) -> SegmentUse {
        SegmentUse { number, used_bytes: 100, live_bytes, held_bytes: live_bytes, age_bytes: 0 }
    }

    const LIMITS: Limits = Limits { min_dead_ratio: 0.2, batch_bytes: 100, is_short: false };

    fn numbers(chosen: &[SegmentUse]) -> Vec<u32> {
        chosen.iter().map(|segment| segment.number).collect()
    }

    #[test]
    fn most_dead_first_and_nothing_that_is_hardly_dead() {
        let all = vec![segment(1, 90), segment(2, 60), segment(3, 10), segment(4, 81)];
        assert_eq!(numbers(&choose(all, &LIMITS)), [3, 2]);
        assert!(
            choose(vec![segment(1, 100)], &Limits { min_dead_ratio: 0.0, ..LIMITS }).is_empty()
        );
    }

    #[test]
    fn an_old_segment_goes_before_a_young_one_that_is_somewhat_emptier_unless_the_disk_is_short() {
        let first = |old_age_bytes, young_live_bytes, is_short| {
            let old = SegmentUse { age_bytes: old_age_bytes, ..segment(1, 70) };
            let young = SegmentUse { age_bytes: 10, ..segment(2, young_live_bytes) };
            choose(vec![old, young], &Limits { is_short, ..LIMITS })[0].number
        };
        assert_eq!([first(160, 40, false), first(160, 35, false), first(160, 60, true)], [1, 2, 2]);
    }

    #[test]
    fn no_age_makes_up_for_a_segment_that_is_nearly_full() {
        let ancient = SegmentUse { age_bytes: 1 << 50, ..segment(1, 90) };
        let limits = Limits { min_dead_ratio: 0.03, ..LIMITS };
        assert_eq!(choose(vec![ancient, segment(2, 50)], &limits)[0].number, 2);
    }

    #[test]
    fn a_batch_fits_its_buffer_but_one_segment_is_always_taken() {
        let all: Vec<_> = (0..9).map(|number| segment(number, 50)).collect();
        assert_eq!(numbers(&choose(all.clone(), &LIMITS)), [0, 1]);
        // What has expired is dead, and may have to be copied all the same.
        let expired = |number| SegmentUse { live_bytes: 0, ..segment(number, 60) };
        assert_eq!(numbers(&choose(vec![expired(1), expired(2)], &LIMITS)), [1]);
        // Else a large one would never be.
        assert_eq!(numbers(&choose(all, &Limits { batch_bytes: 10, ..LIMITS })), [0]);
    }
}
