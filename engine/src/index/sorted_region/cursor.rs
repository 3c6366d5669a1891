//! A place in a sorted region, movable both ways; rebuilds keys in a buffer of its own.
//!
//! Invariant: while there is a place, the buffer holds the key there.

use super::SortedRegion;
use super::block::Block;
use super::inline_run::InlineRun;
use super::keys::Keys;
use crate::index::cell::CellRef;
use crate::index::entry::Entry;

/// How many entries ahead one looks for what is to be fetched.
const AHEAD: usize = 2;
/// Whoever goes over so many entries more of a block is taken to go on with the next one.
const GOES_ON: usize = 8;

/// A cursor. Made without a place: seek first.
pub(crate) struct SortedCursor<'a> {
    region: &'a SortedRegion,
    block: usize,
    index: usize,
    /// The block with that number, and its keys; `None`: no place.
    here: Option<(&'a Block, Keys<'a>)>,
    key: Vec<u8>,
}

impl<'a> SortedCursor<'a> {
    pub(super) fn new(region: &'a SortedRegion) -> Self {
        Self { region, block: 0, index: 0, here: None, key: Vec::new() }
    }

    /// To the first entry.
    pub(crate) fn seek_first(&mut self) {
        self.place(Some((0, 0)));
    }

    /// To the first entry of a block.
    pub(super) fn seek_block(&mut self, block: usize) {
        self.place(Some((block, 0)));
    }

    /// To the last entry.
    pub(crate) fn seek_last(&mut self) {
        self.place(self.last_of(self.region.blocks.len()));
    }

    /// To the first entry whose key is not less than `key`.
    pub(crate) fn seek_at_or_after(&mut self, key: &[u8]) {
        let (block, index) = self.region.lower_bound(key);
        match self.region.blocks.get(block) {
            Some(full) if index == full.count() => self.place(Some((block + 1, 0))),
            _ => self.place(Some((block, index))),
        }
    }

    /// To the last entry whose key is less than `key`.
    pub(crate) fn seek_before(&mut self, key: &[u8]) {
        match self.region.lower_bound(key) {
            (block, 0) => self.place(self.last_of(block)),
            (block, index) => self.place(Some((block, index - 1))),
        }
    }

    /// To the next entry; off the end, there is no place.
    #[inline(always)]
    pub(crate) fn next(&mut self) {
        let Some((_, keys)) = &self.here else { return };
        self.index += 1;
        if self.index < keys.count() {
            keys.change_to(self.index, &mut self.key);
        } else {
            self.skip_block();
        }
    }

    /// To the first entry of the next block.
    fn skip_block(&mut self) {
        self.place(Some((self.block + 1, 0)));
    }

    /// To the entry before; off the start, there is no place.
    #[inline]
    pub(crate) fn prev(&mut self) {
        let Some((_, keys)) = &self.here else { return };
        if self.index == 0 {
            self.place(self.last_of(self.block));
            return;
        }
        self.index -= 1;
        keys.change_to(self.index, &mut self.key);
    }

    /// Goes on in this block, which has `most` entries more that way, and shows some of them: an [`InlineRun`] of
    /// less than `bytes`. Returns how many, and what they took.
    #[inline]
    pub(crate) fn show_inline(
        &mut self,
        most: usize,
        bytes: usize,
        reverse: bool,
        show: &mut dyn FnMut(&[u8], &[u8]),
    ) -> (usize, usize) {
        let Self { here: Some((block, keys)), index, key, .. } = self else { return (0, 0) };
        let shown = if reverse {
            InlineRun::<true>::after((block, keys), *index, most, bytes)
                .map(|run| run.show(key, show))
        } else {
            InlineRun::<false>::after((block, keys), *index, most, bytes)
                .map(|run| run.show(key, show))
        };
        let Some((shown, taken)) = shown else { return (0, 0) };
        *index = if reverse { *index - shown } else { *index + shown };
        (shown, taken)
    }

    /// The key here.
    #[inline]
    pub(crate) fn key(&self) -> Option<&[u8]> {
        self.here.is_some().then_some(self.key.as_slice())
    }

    /// The key here, in the cursor's buffer.
    pub(crate) fn into_key(self) -> Vec<u8> {
        self.key
    }

    /// The entry's cell here.
    #[inline]
    pub(crate) fn cell(&self) -> Option<CellRef<'a>> {
        self.here.map(|(block, _)| block.cell(self.index, &self.region.tombstones))
    }

    /// The entry here.
    #[inline]
    pub(crate) fn entry(&self) -> Option<Entry> {
        self.here.map(|(block, _)| block.entry(self.index))
    }

    /// An entry of this block that comes soon, as it is now.
    #[inline]
    pub(crate) fn entry_ahead(&self, reverse: bool) -> Option<Entry> {
        let (block, keys) = self.here.as_ref()?;
        let at = if reverse { self.index.checked_sub(AHEAD) } else { Some(self.index + AHEAD) };
        at.filter(|&at| at < keys.count()).map(|at| block.entry(at))
    }

    /// Has the processor fetch the next block, for one who goes over `run` entries more of this one.
    pub(crate) fn prefetch_behind(&self, run: usize, reverse: bool) {
        let next = if reverse { self.block.checked_sub(1) } else { Some(self.block + 1) };
        if let (GOES_ON.., Some(next)) = (run, next.and_then(|next| self.region.blocks.get(next))) {
            next.prefetch();
        }
    }

    /// Whether the entry here is in no index file yet. Final only while the shard is frozen; else it may be
    /// told of one that was just filed.
    #[inline]
    pub(crate) fn is_changed(&self) -> bool {
        self.here.is_some_and(|(block, _)| block.is_changed(self.index))
    }

    /// Entries of this block behind the one here.
    pub(crate) fn count_behind(&self) -> usize {
        self.here.map_or(0, |(_, keys)| keys.count() - 1 - self.index)
    }

    /// Of those, how many are less than `key`.
    pub(crate) fn count_up_to(&self, key: &[u8]) -> usize {
        let Some((_, keys)) = &self.here else { return 0 };
        if keys.compare(keys.count() - 1, key).is_lt() {
            return self.count_behind();
        }
        let (Ok(end) | Err(end)) = keys.search(key);
        end.saturating_sub(self.index + 1)
    }

    /// Entries of this block before the one here that are greater than `key`, or with `inclusive` equal.
    pub(crate) fn count_down_to(&self, key: &[u8], inclusive: bool) -> usize {
        let Some((_, keys)) = self.here.as_ref().filter(|_| self.index > 0) else { return 0 };
        let start = match keys.search(key) {
            Ok(at) if !inclusive => at + 1,
            Ok(at) | Err(at) => at,
        };
        self.index.saturating_sub(start)
    }

    /// The block here, when the place is its first entry.
    pub(crate) fn whole_block(&self) -> Option<&'a Block> {
        self.here.filter(|_| self.index == 0).map(|(block, _)| block)
    }

    /// The last entry before a block.
    fn last_of(&self, block: usize) -> Option<(usize, usize)> {
        let before = block.checked_sub(1)?;
        Some((before, self.region.blocks.get(before)?.count() - 1))
    }

    fn place(&mut self, at: Option<(usize, usize)>) {
        let found = at.and_then(|(block, index)| Some((self.region.blocks.get(block)?, index)));
        self.here = found.map(|(block, _)| (block, block.keys()));
        if let (Some((block, index)), Some(at)) = (found, at) {
            (self.block, self.index) = at;
            block.read_key(index, &mut self.key);
        }
    }
}
