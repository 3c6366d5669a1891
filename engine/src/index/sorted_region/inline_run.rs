//! [`InlineRun`]: neighbouring entries of a block, shown as long as their values are in the index.
//!
//! With small values this loop is half of a scan, so all that can be is settled before it: how far the entries
//! are filed, that they fit, and how a key is changed into the next.
//!
//! Invariants: what is shown is as it was at one moment, and was in an index file then; a change of any entry of
//! the block ends the run. To end early is always right: the caller goes on entry by entry.

use std::ops::Range;

use super::block::{BLOCK_ENTRIES, Block};
use super::keys::Keys;
use crate::index::cell::Stamp;
use crate::index::entry::Slot;
use crate::options::MAX_INLINE_BYTES;

/// Entries that may be shown: from the last one down with `REVERSE`.
pub(super) struct InlineRun<'a, const REVERSE: bool> {
    block: &'a Block,
    keys: &'a Keys<'a>,
    stamp: Stamp<'a>,
    places: Range<usize>,
}

impl<'a, const REVERSE: bool> InlineRun<'a, REVERSE> {
    /// The `most` entries that come after the one at `index`, up to the first that is in no index file. `None` while
    /// the block is being changed, or if they might come to `bytes`.
    #[inline]
    pub(super) fn after(
        (block, keys): (&'a Block, &'a Keys<'a>),
        index: usize,
        most: usize,
        bytes: usize,
    ) -> Option<Self> {
        if most == 0 {
            return None;
        }
        let stamp = block.stamp()?;
        // Behind the stamp: who has stored an entry before it has set the bit, too.
        let changed = block.changed();
        let places = if REVERSE {
            let filed = (changed << (BLOCK_ENTRIES - index)).leading_zeros() as usize;
            index - most.min(filed)..index
        } else {
            let filed = (changed >> (index + 1)).trailing_zeros() as usize;
            index + 1..index + 1 + most.min(filed)
        };
        let fits = keys.bytes_of(&places) + MAX_INLINE_BYTES * places.len() < bytes;
        fits.then_some(Self { block, keys, stamp, places })
    }

    /// Shows them, up to the first that has its value elsewhere. `key` is one of the block, and afterwards the last
    /// that was shown. Returns how many, and the bytes of their keys and values.
    #[inline]
    pub(super) fn show(
        &self,
        key: &mut Vec<u8>,
        show: &mut dyn FnMut(&[u8], &[u8]),
    ) -> (usize, usize) {
        let (shown, value_bytes) = match self.keys.even_suffixes().0 {
            1 => self.show_even::<1>(key, show),
            2..4 => self.show_even::<2>(key, show),
            4..8 => self.show_even::<4>(key, show),
            8..=16 => self.show_even::<8>(key, show),
            _ => self.show_any(key, show),
        };
        let Range { start, end } = self.places;
        let places = if REVERSE { end - shown..end } else { start..start + shown };
        (shown, self.keys.bytes_of(&places) + value_bytes)
    }

    /// For suffixes of one length, from `HALF` to twice that: two halves that may overlap are copied.
    // On its own, so that the loop has all registers.
    #[inline(never)]
    fn show_even<const HALF: usize>(
        &self,
        key: &mut [u8],
        show: &mut dyn FnMut(&[u8], &[u8]),
    ) -> (usize, usize) {
        let (each, suffixes) = self.keys.even_suffixes();
        let prefix_len = self.keys.prefix().len();
        // Once, instead of at each copy.
        assert!(each >= HALF && key.len().checked_sub(prefix_len) == Some(each));
        let suffixes = &suffixes[self.places.start * each..self.places.end * each];
        self.for_each(suffixes.chunks_exact(each), |suffix, value| {
            let old = &mut key[prefix_len..];
            old[..HALF].copy_from_slice(&suffix[..HALF]);
            old[each - HALF..].copy_from_slice(&suffix[each - HALF..]);
            show(key, value);
        })
    }

    /// For all others.
    #[inline(never)]
    fn show_any(&self, key: &mut Vec<u8>, show: &mut dyn FnMut(&[u8], &[u8])) -> (usize, usize) {
        let keys = *self.keys;
        self.for_each(self.places.clone(), |index, value| {
            keys.change_to(index, key);
            show(key, value);
        })
    }

    /// Visits each value with its own of `items`, which has one for each place. Returns how many, and their bytes.
    #[inline(always)]
    fn for_each<I: DoubleEndedIterator + ExactSizeIterator>(
        &self,
        items: I,
        mut visit: impl FnMut(I::Item, &[u8]),
    ) -> (usize, usize) {
        let (stamp, mut visited, mut bytes) = (self.stamp, 0, 0);
        let mut all = self.block.cells(self.places.clone()).zip(items);
        while let Some(((payload, tag), item)) = if REVERSE { all.next_back() } else { all.next() }
            && let Some(entry) = stamp.load(payload, tag)
            && let Slot::Inline(value, len) = entry.decode()
        {
            visit(item, &value[..len]);
            (visited, bytes) = (visited + 1, bytes + len);
        }
        (visited, bytes)
    }
}

#[cfg(test)]
mod tests {
    use crate::index::entry::Entry;
    use crate::index::sorted_region::{BLOCK_ENTRIES, SortedBuilder, SortedRegion};

    type Pair = (Vec<u8>, Vec<u8>);

    /// A block's worth, whose suffixes differ in every byte and have these lengths.
    fn pairs(suffix_len: impl Fn(usize) -> usize) -> Vec<Pair> {
        let suffix = |n: usize| (0..suffix_len(n)).map(move |at| (n + 67 * at) as u8);
        let key = |n: usize| b"key/".iter().copied().chain(suffix(n)).collect();
        (0..BLOCK_ENTRIES).map(|n| (key(n), vec![!(n as u8); n % 9])).collect()
    }

    fn region(pairs: &[Pair], changed: Option<usize>) -> SortedRegion {
        let mut builder = SortedBuilder::new(pairs.len(), false);
        for (n, (key, value)) in pairs.iter().enumerate() {
            builder.push(key, Entry::inline(value).unwrap(), changed == Some(n));
        }
        let region = builder.finish();
        assert_eq!(region.blocks.len(), 1);
        region
    }

    /// What is shown from either end of the block on, in key order; `meanwhile` is called with each entry.
    fn shown(region: &SortedRegion, reverse: bool, mut meanwhile: impl FnMut()) -> Vec<Pair> {
        let (mut cursor, mut all) = (region.cursor(), Vec::<Pair>::new());
        if reverse {
            cursor.seek_last();
        } else {
            cursor.seek_first();
        }
        let told = cursor.show_inline(BLOCK_ENTRIES - 1, usize::MAX, reverse, &mut |key, value| {
            all.push((key.to_vec(), value.to_vec()));
            meanwhile();
        });
        let bytes = all.iter().map(|(key, value)| key.len() + value.len()).sum();
        assert_eq!(told, (all.len(), bytes));
        if let Some((key, value)) = all.last() {
            assert_eq!((cursor.key(), cursor.entry()), (Some(&key[..]), Entry::inline(value)));
        }
        if reverse {
            all.reverse();
        }
        all
    }

    #[test]
    fn keys_of_any_length_are_whole() {
        let even = (1..=18).map(|len| pairs(|_| len));
        for pairs in even.chain([pairs(|n| 1 + n % 19)]) {
            let region = region(&pairs, None);
            assert_eq!(shown(&region, false, || ()), pairs[1..]);
            assert_eq!(shown(&region, true, || ()), pairs[..BLOCK_ENTRIES - 1]);
        }
    }

    #[test]
    fn a_run_ends_before_what_is_in_no_index_file() {
        let pairs = pairs(|_| 2);
        for changed in 1..BLOCK_ENTRIES - 1 {
            let region = region(&pairs, Some(changed));
            assert_eq!(shown(&region, false, || ()), pairs[1..changed]);
            assert_eq!(shown(&region, true, || ()), pairs[changed + 1..BLOCK_ENTRIES - 1]);
        }
    }

    #[test]
    fn what_is_written_during_a_run_is_not_shown_by_it() {
        for (pairs, reverse) in [(pairs(|_| 2), false), (pairs(|n| 1 + n % 3), true)] {
            let region = region(&pairs, None);
            let cell = region.blocks[0].cell(30, &region.tombstones);
            let write = || cell.store(Entry::inline(b"unsynced").unwrap());
            let first = if reverse { BLOCK_ENTRIES - 2 } else { 1 };
            assert_eq!(shown(&region, reverse, write), pairs[first..=first]);
        }
    }
}
