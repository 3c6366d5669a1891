//! [`Approach`]: a look-up in steps, between which the processor fetches what the next step needs.
//!
//! Invariant: it finds what a look-up at once does. It is for several keys: each step is done for all of them before
//! the next one, so that they wait for memory side by side, and not one after the other.

use super::bundle::Bundle;
use super::entry::Entry;
use super::sorted_region::{Block, Vicinity};

/// A look-up that has begun. Take the steps in their order.
#[derive(Clone, Copy)]
pub(crate) struct Approach<'a> {
    bundle: &'a Bundle,
    hash: u64,
    asks_filter: bool,
    /// Where the key is, if it is in the sorted region.
    vicinity: Option<Vicinity>,
    /// The same, more closely.
    block: Option<&'a Block>,
    /// Which of its entries it may be.
    candidates: u64,
}

impl<'a> Approach<'a> {
    /// First step, for a key with this hash. Without the filter a key that is there is found sooner, and one that is not, later.
    #[inline]
    pub(crate) fn new(bundle: &'a Bundle, hash: u64, asks_filter: bool) -> Self {
        bundle.recent().for_each(|region| region.expect(hash));
        if asks_filter {
            bundle.sorted.expect(hash);
        }
        Self { bundle, hash, asks_filter, vicinity: None, block: None, candidates: 0 }
    }

    /// Second step: finds where in the index the key is.
    #[inline]
    pub(crate) fn find_vicinity(&mut self, key: &[u8]) {
        self.bundle.recent().for_each(|region| region.expect_node(self.hash));
        let sorted = &self.bundle.sorted;
        let may_be_there = !self.asks_filter || sorted.may_contain(self.hash);
        self.vicinity = if may_be_there { sorted.vicinity_of(key) } else { None };
    }

    /// Whether the second step has shown that the sorted region lacks the key.
    #[inline]
    pub(crate) fn is_ruled_out(&self) -> bool {
        self.vicinity.is_none()
    }

    /// Third step: finds its block.
    #[inline]
    pub(crate) fn find_block(&mut self, key: &[u8]) {
        self.block = self.vicinity.and_then(|vicinity| self.bundle.sorted.block_in(vicinity, key));
        if let Some(block) = self.block {
            block.prefetch_head();
        }
    }

    /// Fourth step: finds where in its block the key is.
    #[inline]
    pub(crate) fn find_place(&mut self) {
        self.candidates = self.block.map_or(0, |block| block.candidates(self.hash));
    }

    /// Last step: the newest entry of the key, which may be a tombstone.
    #[inline]
    pub(crate) fn entry(&self, key: &[u8]) -> Option<Entry> {
        let Bundle { active, frozen, .. } = self.bundle;
        let recent = active
            .find_hashed(self.hash, key)
            .or_else(|| frozen.as_ref()?.find_hashed(self.hash, key));
        match (recent, self.block) {
            (Some(cell), _) => Some(cell.load()),
            (None, Some(block)) => block.find(self.candidates, key).map(|index| block.entry(index)),
            (None, None) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::index::append_region::AppendRegion;
    use crate::index::filter::Filter;
    use crate::index::key_hash;
    use crate::index::sorted_region::{SortedBuilder, SortedRegion};

    fn key(number: u64) -> Vec<u8> {
        format!("key{number:05}").into_bytes()
    }

    fn region(numbers: impl Iterator<Item = u64>, value: u64) -> Arc<AppendRegion> {
        let region = AppendRegion::new(1000);
        for number in numbers {
            assert!(region.try_reserve(1));
            region.insert(&key(number), Entry::value(value + number));
        }
        Arc::new(region)
    }

    #[test]
    fn it_finds_what_a_look_up_at_once_does() {
        let sorted = |filter: Option<Filter>| -> SortedRegion {
            let mut builder = SortedBuilder::with_filter(filter);
            (0..1000)
                .step_by(2)
                .for_each(|number| builder.push(&key(number), Entry::value(number), false));
            builder.finish()
        };
        for filter in [None, Some(Filter::new(500))] {
            for frozen in [None, Some(region((0..1000).step_by(5), 10_000))] {
                let active = region((0..1000).step_by(7), 20_000);
                let sorted = Arc::new(sorted(filter.clone()));
                let bundle = Bundle { active, frozen, sorted };
                for (number, asks_filter) in (0..1100).flat_map(|it| [(it, false), (it, true)]) {
                    let key = key(number);
                    let mut approach = Approach::new(&bundle, key_hash(&key), asks_filter);
                    approach.find_vicinity(&key);
                    approach.find_block(&key);
                    approach.find_place();
                    let expected = bundle.lookup(&key).map(|found| found.cell.load());
                    assert_eq!(approach.entry(&key), expected, "{number}");
                }
            }
        }
    }
}
