//! Makes a sorted region from ascending keys.
//!
//! Invariants: keys are pushed in strictly ascending order, over entries and whole blocks alike;
//! blocks come out full when keys come alone, and at least half full before a shared block (unless
//! their keys are too long for that).

use crate::sync::primitives::atomic::AtomicUsize;

use super::block::{BLOCK_ENTRIES, Block};
use super::pending::{Item, Pending};
use super::{GROUP_BLOCKS, SortedRegion};
use crate::index::entry::Entry;
use crate::index::filter::Filter;
use crate::index::heads::Heads;
use crate::index::key_hash;

/// A sorted region in the making.
pub(crate) struct SortedBuilder {
    blocks: Vec<Block>,
    pending: Pending,
    filter: Option<Filter>,
    /// Hashes of one block's keys on their way into the filter.
    hashes: Vec<u64>,
    /// The filter already has the keys of blocks that are pushed whole, and of known ones.
    filter_knows_blocks: bool,
    /// No block that is pushed whole has a tombstone.
    blocks_live: bool,
    /// Tombstones in the blocks.
    tombstones: usize,
}

impl SortedBuilder {
    /// A builder for about `expected` keys (an upper bound, for the filter's size).
    pub(crate) fn new(expected: usize, bloom: bool) -> Self {
        // A quarter more, so that the filter lasts for some merges.
        let filter = bloom.then(|| Filter::new(expected.saturating_add(expected / 4)));
        Self {
            blocks: Vec::with_capacity(expected.min(1 << 32) / BLOCK_ENTRIES + 1),
            pending: Pending::default(),
            filter,
            hashes: Vec::new(),
            filter_knows_blocks: false,
            blocks_live: false,
            tombstones: 0,
        }
    }

    /// A builder whose filter, or lack of one, is given; it knows the keys of every block that will
    /// be pushed whole, and those of [`push_known`](Self::push_known).
    pub(crate) fn with_filter(filter: Option<Filter>) -> Self {
        Self {
            blocks: Vec::new(),
            pending: Pending::default(),
            filter,
            hashes: Vec::new(),
            filter_knows_blocks: true,
            blocks_live: false,
            tombstones: 0,
        }
    }

    /// No block that will be pushed whole has a tombstone, so nobody need look for them there.
    pub(crate) fn expect_live_blocks(&mut self) {
        self.blocks_live = true;
    }

    /// Adds an entry whose key is greater than all before. `changed`: it is in no index file yet.
    pub(crate) fn push(&mut self, key: &[u8], entry: Entry, changed: bool) {
        self.push_pending(&[], key, Item { entry, changed, mark: None });
    }

    /// The same under the key at `index` of a block. It is hashed again only for a filter that is made anew.
    #[inline]
    pub(crate) fn push_known(&mut self, block: &Block, index: usize, entry: Entry, changed: bool) {
        let mark = (!self.filter_needs_blocks()).then(|| block.mark(index));
        let keys = block.keys();
        self.push_pending(keys.prefix(), keys.suffix(index), Item { entry, changed, mark });
    }

    #[inline]
    fn push_pending(&mut self, prefix: &[u8], suffix: &[u8], item: Item) {
        if self.pending.len() == 2 * BLOCK_ENTRIES {
            self.emit(BLOCK_ENTRIES);
        }
        self.pending.push(prefix, suffix, item);
        debug_assert!(self.last_is_greatest(), "keys must ascend");
    }

    /// Adds a whole block whose keys are greater than all before, sharing it. Refused (false, and
    /// the caller pushes its entries) when that would leave too small a block before it.
    pub(crate) fn push_block(&mut self, block: &Block) -> bool {
        if (1..BLOCK_ENTRIES / 2).contains(&self.pending.len()) {
            return false;
        }
        self.flush();
        if self.filter_needs_blocks() {
            let mut key = Vec::new();
            for index in 0..block.count() {
                block.read_key(index, &mut key);
                self.hashes.push(key_hash(&key));
            }
            self.add_hashes();
        }
        if !self.blocks_live {
            self.tombstones += block.tombstones();
        }
        self.blocks.push(block.clone());
        true
    }

    /// The blocks that are complete so far, which leave the builder: for output without a region.
    pub(crate) fn drain_blocks(&mut self) -> std::vec::Drain<'_, Block> {
        self.blocks.drain(..)
    }

    /// Makes blocks of all pending entries, of about equal size.
    pub(crate) fn flush(&mut self) {
        while self.pending.len() > 0 {
            let left = self.pending.len();
            self.emit(left.div_ceil(left.div_ceil(BLOCK_ENTRIES)));
        }
    }

    /// The region.
    pub(crate) fn finish(mut self) -> SortedRegion {
        self.flush();
        let blocks = &self.blocks;
        let heads_of = |blocks: &[Block], step: usize| {
            Heads::new(blocks.len().div_ceil(step), |at, key| blocks[at * step].read_key(0, key))
        };
        let top = heads_of(blocks, GROUP_BLOCKS);
        let groups: Vec<_> = blocks.chunks(GROUP_BLOCKS).map(|group| heads_of(group, 1)).collect();
        self.blocks.shrink_to_fit();
        let memory = self.blocks.iter().map(Block::memory_bytes).sum::<usize>()
            + self.blocks.len() * size_of::<Block>()
            + groups.iter().map(Heads::memory_bytes).sum::<usize>()
            + top.memory_bytes()
            + self.filter.as_ref().map_or(0, Filter::memory_bytes);
        SortedRegion {
            len: self.blocks.iter().map(Block::count).sum(),
            tombstones: AtomicUsize::new(self.tombstones),
            blocks: self.blocks,
            is_joint: false,
            groups,
            top,
            filter: self.filter,
            memory,
        }
    }

    fn emit(&mut self, count: usize) {
        // `take_block` makes parts that fit together.
        if let Some(block) = self.pending.take_block(count, |hash| self.hashes.push(hash)) {
            self.tombstones += block.tombstones();
            self.blocks.push(block);
        }
        self.add_hashes();
    }

    /// Whether keys that come from blocks are to be added to a filter.
    fn filter_needs_blocks(&self) -> bool {
        self.filter.is_some() && !self.filter_knows_blocks
    }

    fn add_hashes(&mut self) {
        if let Some(filter) = &mut self.filter {
            filter.add_all(&self.hashes);
        }
        self.hashes.clear();
    }

    /// For the debug assertion on the order, after a key was pushed.
    fn last_is_greatest(&self) -> bool {
        let last = self.pending.len() - 1;
        let key = self.pending.key(last);
        match (last.checked_sub(1), self.blocks.last()) {
            (Some(before), _) => self.pending.key(before) < key,
            (None, Some(block)) => block.compare(block.count() - 1, key).is_lt(),
            (None, None) => true,
        }
    }
}
