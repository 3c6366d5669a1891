//! From empty to free: when a segment may be used again.
//!
//! Invariants: a segment that was reported as empty takes no allocation from then on, so it stays
//! empty; it is freed by the caller, after a checkpoint that leaves it out is committed; it is
//! reused when every reader that was pinned at the time of `free` is gone.

use crate::sync::primitives::atomic::Ordering;
use std::collections::HashSet;
use std::ops::Range;

use super::ValueLog;
use super::location::Location;
use super::segment::{FIRST_RECORD, Segment, path_of};
use super::tail::Tail;
use crate::sync::epoch::Grace;

/// How much of a segment is used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SegmentUse {
    /// Its number.
    pub(crate) number: u32,
    /// Bytes behind its header, live and dead.
    pub(crate) used_bytes: u64,
    /// Bytes that the index points to, less those that have expired.
    pub(crate) live_bytes: u64,
    /// Bytes that the index points to.
    pub(crate) held_bytes: u64,
    /// Bytes of new records in other segments since it got its last one, or since the open.
    pub(crate) age_bytes: u64,
}

impl SegmentUse {
    /// Bytes that nothing points to.
    pub(crate) fn dead_bytes(&self) -> u64 {
        self.used_bytes.saturating_sub(self.live_bytes)
    }

    /// Where in the segment its records lie.
    pub(crate) fn records(&self) -> Range<u64> {
        let first = u64::from(FIRST_RECORD);
        first..first + self.used_bytes
    }
}

/// Segments that are not used anew meanwhile.
#[must_use]
pub(crate) struct Sources<'a> {
    log: &'a ValueLog,
    segments: HashSet<u32>,
}

impl Sources<'_> {
    /// Whether a segment is held.
    pub(crate) fn holds(&self, segment: u32) -> bool {
        self.segments.contains(&segment)
    }

    /// Lets go of some of them.
    pub(crate) fn release(&mut self, segments: &[u32]) {
        let mut tail = self.log.tail.lock();
        for number in segments {
            if self.segments.remove(number) {
                tail.sources.remove(number);
            }
        }
    }
}

impl Drop for Sources<'_> {
    fn drop(&mut self) {
        let rest: Vec<u32> = self.segments.iter().copied().collect();
        self.release(&rest);
    }
}

/// Whether a segment holds, or held, records. Under the tail's lock.
fn is_used(segment: &Segment) -> bool {
    let used = segment.tail.load(Ordering::Relaxed) > FIRST_RECORD;
    used && !segment.free.load(Ordering::Relaxed)
}

impl ValueLog {
    /// The segments that nothing points into and that are not open: a checkpoint asks at its
    /// start and may [`free`](Self::free) them at its end. If it fails, the next one gets them
    /// again.
    pub(crate) fn empty_segments(&self) -> Vec<u32> {
        let mut tail = self.tail.lock();
        let mut empty = Vec::new();
        for &number in &tail.mapped {
            let Some(segment) = self.segment(number) else { continue };
            let is_wanted = tail.is_taken(number) || tail.held.contains(&number);
            if is_used(segment) && !is_wanted && segment.is_empty() {
                empty.push(number);
            }
        }
        // From here on nothing is allocated there.
        tail.close(&empty);
        empty
    }

    /// The segments that defragment may take records from: all base, nobody writes there, and
    /// something is left in them. One without anything live is a checkpoint's to free, perhaps of
    /// one that is under way and noted it already: it may be another segment at any moment.
    pub(crate) fn candidates(&self) -> Vec<SegmentUse> {
        let tail = self.tail.lock();
        let of = |number: &u32| self.candidate(&tail, *number);
        tail.mapped.iter().filter_map(of).collect()
    }

    fn candidate(&self, tail: &Tail, number: u32) -> Option<SegmentUse> {
        let segment = self.segment(number)?;
        let end = segment.tail.load(Ordering::Relaxed);
        // Acquire: with the Release of the checkpoint. Readers may rely on what is below.
        let is_base = segment.base.load(Ordering::Acquire) == end;
        // What a backup holds would be emptied for nothing.
        let is_open =
            tail.is_taken(number) || tail.copy == Some(number) || tail.held.contains(&number);
        let live_bytes = segment.lasting(self.clock.now_ms());
        let is_candidate = is_used(segment) && is_base && !is_open && segment.live() > 0;
        let used_bytes = u64::from(end.saturating_sub(FIRST_RECORD));
        let held_bytes = segment.live();
        let age_bytes = self.allocated_bytes() - segment.written_at_bytes.load(Ordering::Relaxed);
        is_candidate.then_some(SegmentUse { number, used_bytes, live_bytes, held_bytes, age_bytes })
    }

    /// Holds segments that are to be read whole: nothing is allocated in them any more, and they
    /// are not used anew before they are [released](Sources::release). Those that are no
    /// candidates any more are left out: see [`Sources::holds`].
    pub(crate) fn hold_sources(&self, segments: &[u32]) -> Sources<'_> {
        let mut tail = self.tail.lock();
        let is_candidate = |number: &u32| self.candidate(&tail, *number).is_some();
        let segments: Vec<u32> = segments.iter().copied().filter(is_candidate).collect();
        tail.close(&segments);
        tail.sources.extend(&segments);
        Sources { log: self, segments: segments.into_iter().collect() }
    }

    /// None of the segments that are in use now is used anew before it is [let go](Self::let_go): a
    /// backup copies them. While no checkpoint runs, which may have found some of them empty.
    pub(crate) fn hold_all(&self) {
        let mut tail = self.tail.lock();
        let is_free = |segment: &Segment| segment.free.load(Ordering::Relaxed);
        let used = tail.mapped.iter().copied();
        let used = used.filter(|number| self.segment(*number).is_some_and(|s| !is_free(s)));
        tail.held = used.collect();
    }

    /// Ends [`hold_all`](Self::hold_all) for one segment, or for all.
    pub(crate) fn let_go(&self, segment: Option<u32>) {
        let mut tail = self.tail.lock();
        match segment {
            Some(number) => tail.held.retain(|held| *held != number),
            None => tail.held.clear(),
        }
    }

    /// Segments have lower numbers than this.
    pub(crate) fn segments_made(&self) -> u32 {
        self.tail.lock().mapped.iter().max().map_or(0, |last| last + 1)
    }

    /// Bytes that the index points to in a segment.
    pub(crate) fn live_in(&self, segment: u32) -> u64 {
        self.segment(segment).map_or(0, Segment::live)
    }

    /// Which segment a location lies in.
    pub(crate) fn segment_of(&self, location: Location) -> u32 {
        (location.offset() / self.segment_bytes) as u32
    }

    /// Whether any record in the segment of a location is known to have expired.
    pub(crate) fn any_expired_near(&self, location: Location, now_ms: u64) -> bool {
        let segment = self.segment(self.segment_of(location));
        segment.is_some_and(|segment| segment.expiries.expired(now_ms) > 0)
    }

    /// Where in its segment a location lies.
    pub(crate) fn offset_in_segment(&self, location: Location) -> u64 {
        location.offset() % self.segment_bytes
    }

    /// The location of `allocated` bytes at an offset in a segment.
    pub(crate) fn location_in(&self, segment: u32, offset: u64, allocated: u64) -> Location {
        Location::new(u64::from(segment) * self.segment_bytes + offset, allocated)
    }

    /// Whether a sync has failed: no more writes then.
    pub(crate) fn sync_has_failed(&self) -> bool {
        // Relaxed: whoever sees it late fails at its own next sync.
        self.unsynced.failed.load(Ordering::Relaxed)
    }

    /// Counts as live what has its place and is about to be published: a sealed copy, or a record of a
    /// [`TailWriter`](super::TailWriter). Under the key's stripe.
    pub(crate) fn add_live_placed(&self, location: Location) {
        match self.locate(location) {
            Ok((segment, _)) => segment.add_live(location.allocated()),
            Err(error) => debug_assert!(false, "{error}"),
        }
    }

    /// Gives the blocks of free segments beyond `keep` back to the disk, `most` of them at most; answers how many.
    /// Their files stay as names without content, or go.
    pub(crate) fn trim(&self, keep: usize, most: usize) -> usize {
        let mut trimmed = 0;
        while trimmed < most {
            let mapped = {
                let mut tail = self.tail.lock();
                tail.collect_freed();
                if tail.free.len() + tail.files.len() <= keep {
                    return trimmed;
                }
                match tail.files.pop() {
                    // Under the lock: once its number is no found file, a roll may make it anew.
                    Some(number) => {
                        if let Err(error) = self.disk.remove(&path_of(number)) {
                            tracing::warn!(segment = number, %error, "cannot remove a free value segment");
                        }
                        None
                    }
                    None => tail.free.pop(),
                }
            };
            // Without the lock: it takes a while, and nobody else knows of the segment meanwhile.
            if let Some(number) = mapped
                && let Some(segment) = self.segment(number)
            {
                let cut = segment.file.set_len(0);
                // Also after a failure, which may have left a part: it is filled before it is used.
                self.tail.lock().cut.push(number);
                if let Err(error) = cut {
                    tracing::warn!(segment = number, %error, "cannot cut a free value segment");
                    return trimmed;
                }
            }
            trimmed += 1;
        }
        trimmed
    }

    /// Bytes of disk that new records can take without asking the disk: free segments.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.tail.lock().spare_segments() * self.segment_bytes
    }

    /// Bytes given out for records since the open. Only grows.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.allocated.load(Ordering::Relaxed)
    }

    /// Bytes of segments that the next checkpoint can free.
    pub(crate) fn empty_bytes(&self) -> u64 {
        let tail = self.tail.lock();
        let is_empty = |number: &&u32| {
            let segment = self.segment(**number);
            let is_wanted = tail.is_taken(**number) || tail.held.contains(number);
            segment.is_some_and(|s| is_used(s) && !is_wanted && s.is_empty())
        };
        tail.mapped.iter().filter(is_empty).count() as u64 * self.segment_bytes
    }

    /// Gives segments up for reuse, once no reader can hold a location in them: readers keep a
    /// [guard](crate::sync::epoch::pin) from the look-up to the end of the read. `segments` are from the
    /// [`empty_segments`](Self::empty_segments) of a checkpoint that is committed now.
    pub(crate) fn free(&self, segments: &[u32]) {
        let grace = Grace::begin();
        // The first question goes to the kernel: not under the lock that writers need.
        grace.is_over();
        for &number in segments {
            let Some(segment) = self.segment(number) else { continue };
            let mut tail = self.tail.lock();
            debug_assert!(segment.is_empty(), "segment {number} is not empty");
            if !segment.free.swap(true, Ordering::Relaxed) {
                segment.dead.clear();
                tail.freeing.push((number, grace));
            }
        }
    }
}

impl Tail {
    /// Moves what no reader can hold to the free list.
    pub(super) fn collect_freed(&mut self) {
        let freed = self.freeing.iter().take_while(|(_, grace)| grace.is_over()).count();
        self.free.extend(self.freeing.drain(..freed).map(|(number, _)| number));
    }

    /// How many segments take records without new space of the disk, now or when their readers are gone.
    pub(super) fn spare_segments(&self) -> u64 {
        (self.free.len() + self.files.len() + self.freeing.len()) as u64
    }
}
