//! Goes over the entries of a bundle in key order, either way, newest entry of each key.
//!
//! Invariants: of a key in several regions only the newest entry is given; tombstones are given
//! too, since a scan has to examine their stripe words; keys that were there when the iterator was
//! made are neither missed nor repeated, later ones may or may not be met. A step costs O(1)
//! amortised, the start O(log n). Of the entries of a sorted block those that lie before the next newer entry
//! and the end of the range are shown without another comparison.
//!
//! What a checkpoint has filed is durable, and stays as it is. It has waited for the log up to the freeze of
//! the shard; from then on nobody changes a frozen entry's record in place, and behind that it lies below the
//! base, where nobody does. So whoever meets such an entry need not ask when its key was last written.

use super::append_region::{AppendCursor, AppendRegion};
use super::bundle::{Bundle, Place};
use super::entry::Entry;
use super::sorted_region::{SortedCursor, SortedRegion};
use crate::types::Bounds;

/// Regions by age, newest first.
const PLACES: [Place; 3] = [Place::Active, Place::Frozen, Place::Sorted];
/// The sorted region among them.
const SORTED: usize = 2;

/// An entry met.
#[derive(Clone, Copy)]
pub(crate) struct RangeItem<'k> {
    /// The key, in a buffer of the iterator or in its region.
    pub(crate) key: &'k [u8],
    /// The entry, loaded when it was met.
    pub(crate) entry: Entry,
    /// Whether the entry is in an index file, as it was when it was met.
    pub(crate) is_filed: bool,
    /// What is met soon, if that is known, where values are in the value log: to fetch it.
    pub(crate) ahead: Option<Entry>,
    /// Where it was met.
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests ask for it"))]
    pub(crate) place: Place,
}

/// An iterator over a range. Lends its keys: not an `Iterator`.
pub(crate) struct RangeIter<'a> {
    /// In the regions before the sorted one, in the order of [`PLACES`]; `None`: no entries.
    newer: [Option<AppendCursor<'a>>; SORTED],
    sorted: SortedCursor<'a>,
    /// Cursors that stand at the item given last, as bits.
    given: u8,
    /// So many entries of the sorted region come next, whatever is in the others.
    run: usize,
    range: Bounds<'a>,
    reverse: bool,
    done: bool,
}

/// Places a cursor of either kind at the first entry of a range.
macro_rules! seek {
    ($cursor:expr, $range:expr, $reverse:expr) => {
        match ($reverse, $range.end.is_empty()) {
            (false, _) => $cursor.seek_at_or_after($range.start),
            (true, false) => $cursor.seek_before($range.end),
            (true, true) => $cursor.seek_last(),
        }
    };
}

/// Moves one on.
macro_rules! step {
    ($cursor:expr, $reverse:expr) => {
        if $reverse { $cursor.prev() } else { $cursor.next() }
    };
}

impl<'a> RangeIter<'a> {
    /// Over the entries of `bundle` in `range`, from its end down with `reverse`. The caller cuts
    /// `range` to the shard's own: a bundle may hold more.
    pub(crate) fn new(bundle: &'a Bundle, range: Bounds<'a>, reverse: bool) -> Self {
        Self::over(Some(&bundle.active), bundle.frozen.as_deref(), &bundle.sorted, range, reverse)
    }

    /// The same over single regions.
    pub(crate) fn over(
        active: Option<&'a AppendRegion>,
        frozen: Option<&'a AppendRegion>,
        sorted: &'a SortedRegion,
        range: Bounds<'a>,
        reverse: bool,
    ) -> Self {
        let mut newer = [active, frozen]
            .map(|region| region.filter(|region| region.len() > 0).map(AppendRegion::cursor));
        let mut sorted = sorted.cursor();
        let done = range.is_empty();
        if !done {
            newer.iter_mut().flatten().for_each(|cursor| seek!(cursor, range, reverse));
            seek!(sorted, range, reverse);
        }
        Self { newer, sorted, given: 0, run: 0, range, reverse, done }
    }

    /// The next entry; `None` at the end of the range, and ever after.
    // Into the walk: a call takes as long as all that is done for most entries.
    #[inline(always)]
    pub(crate) fn next(&mut self) -> Option<RangeItem<'_>> {
        if self.run == 0 {
            let at = self.find_next()?;
            if at != SORTED {
                return self.newer_item(at);
            }
        } else {
            self.run -= 1;
            step!(self.sorted, self.reverse);
        }
        let (key, entry) = (self.sorted.key()?, self.sorted.entry()?);
        // To be asked behind the load of the entry: who has stored it has set the bit before, and a
        // checkpoint clears it when the entry is durable.
        let is_filed = !self.sorted.is_changed();
        let ahead = if entry.is_value() { self.sorted.entry_ahead(self.reverse) } else { None };
        Some(RangeItem { key, entry, is_filed, ahead, place: Place::Sorted })
    }

    /// Shows some of the entries that come next, in one go: only such as are in an index file with their values in the
    /// index. At most `most`, which take less than `bytes`; returns how many, and what they took.
    #[inline]
    pub(crate) fn show_inline(
        &mut self,
        most: usize,
        bytes: usize,
        show: &mut dyn FnMut(&[u8], &[u8]),
    ) -> (usize, usize) {
        let most = most.min(self.run);
        let shown = self.sorted.show_inline(most, bytes, self.reverse, show);
        self.run -= shown.0;
        shown
    }

    /// The key of the entry that [`next`](Self::next) has just given; as a rule with room for a byte more.
    #[inline]
    pub(crate) fn into_key(self) -> Vec<u8> {
        if self.given >> SORTED & 1 == 1 {
            return self.sorted.into_key();
        }
        let item =
            (0..SORTED).find(|at| self.given >> at & 1 == 1).and_then(|at| self.newer_item(at));
        let key = item.map_or(&[][..], |item| item.key);
        let mut owned = Vec::with_capacity(key.len() + 1);
        owned.extend_from_slice(key);
        owned
    }

    /// What is here in a region before the sorted one.
    fn newer_item(&self, at: usize) -> Option<RangeItem<'_>> {
        let cursor = self.newer[at].as_ref()?;
        let (key, entry) = (cursor.key()?, cursor.cell()?.load());
        Some(RangeItem { key, entry, is_filed: false, ahead: None, place: PLACES[at] })
    }

    /// Moves to the next entry, and tells which of [`PLACES`] has the newest one of its key.
    fn find_next(&mut self) -> Option<usize> {
        if self.done {
            return None;
        }
        for (at, cursor) in self.newer.iter_mut().enumerate() {
            if let (true, Some(cursor)) = (self.given >> at & 1 == 1, cursor) {
                step!(cursor, self.reverse);
            }
        }
        if self.given >> SORTED & 1 == 1 {
            step!(self.sorted, self.reverse);
        }
        self.given = 0;
        let mut best: Option<(usize, &[u8])> = None;
        let newer = self.newer.iter().map(|cursor| cursor.as_ref().and_then(AppendCursor::key));
        for (at, key) in newer.chain([self.sorted.key()]).enumerate() {
            let Some(key) = key else { continue };
            let order =
                best.map(|(_, best)| if self.reverse { best.cmp(key) } else { key.cmp(best) });
            match order {
                None | Some(std::cmp::Ordering::Less) => {
                    best = Some((at, key));
                    self.given = 1 << at;
                }
                // An older entry of the same key: passed over together with the newest.
                Some(std::cmp::Ordering::Equal) => self.given |= 1 << at,
                Some(std::cmp::Ordering::Greater) => {}
            }
        }
        let inside = best.filter(|(_, key)| {
            if self.reverse { *key >= self.range.start } else { self.range.is_before_end(key) }
        });
        let at = inside.map(|(at, _)| at);
        self.done = at.is_none();
        if self.given == 1 << SORTED && !self.done {
            self.run = self.next_run();
            self.sorted.prefetch_behind(self.run, self.reverse);
        }
        at
    }

    /// How many entries behind the sorted cursor's, in its block, come next in any case.
    fn next_run(&self) -> usize {
        let (sorted, newer) = (&self.sorted, self.newer.iter().flatten());
        let newer = newer.filter_map(AppendCursor::key);
        if self.reverse {
            let run = newer.map(|key| sorted.count_down_to(key, false)).min();
            run.unwrap_or(usize::MAX).min(sorted.count_down_to(self.range.start, true))
        } else {
            let end = Some(self.range.end).filter(|end| !end.is_empty());
            let run = newer.chain(end).map(|key| sorted.count_up_to(key)).min();
            run.unwrap_or_else(|| sorted.count_behind())
        }
    }
}
