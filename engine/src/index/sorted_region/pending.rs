//! [`Pending`]: entries that do not belong to a block yet.
//!
//! Invariants: keys ascend strictly; a key is hashed once, when its block is made, and not at all if it comes with
//! its mark.

use super::block::{BLOCK_ENTRIES, BLOCK_SUFFIX_BYTES, Block, mark_of};
use crate::index::entry::Entry;
use crate::index::heads::common_prefix;
use crate::index::key_hash;

/// What goes with a key.
#[derive(Clone, Copy)]
pub(super) struct Item {
    pub(super) entry: Entry,
    /// It is in no index file yet.
    pub(super) changed: bool,
    /// The key's mark, if nobody needs the rest of its hash.
    pub(super) mark: Option<u8>,
}

/// Entries in the order of their keys.
#[derive(Default)]
pub(super) struct Pending {
    keys: Vec<u8>,
    ends: Vec<usize>,
    items: Vec<Item>,
    /// Where the keys of a block are laid out; kept for its memory.
    stored: Vec<u8>,
}

impl Pending {
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    #[inline]
    pub(super) fn key(&self, index: usize) -> &[u8] {
        let start = if index == 0 { 0 } else { self.ends[index - 1] };
        &self.keys[start..self.ends[index]]
    }

    /// Adds the key that `prefix` and `suffix` make together.
    #[inline]
    pub(super) fn push(&mut self, prefix: &[u8], suffix: &[u8], item: Item) {
        self.keys.extend_from_slice(prefix);
        self.keys.extend_from_slice(suffix);
        self.ends.push(self.keys.len());
        self.items.push(item);
    }

    /// Takes the first `count` entries, or fewer if their keys are too long for a block, as a block. `hashed` gets the
    /// hash of each key that came without a mark.
    pub(super) fn take_block(
        &mut self,
        mut count: usize,
        mut hashed: impl FnMut(u64),
    ) -> Option<Block> {
        let mut common = common_prefix(self.key(0), self.key(count - 1));
        while self.ends[count - 1] - count * common > BLOCK_SUFFIX_BYTES {
            count /= 2;
            common = common_prefix(self.key(0), self.key(count - 1));
        }
        let (mut marks, mut changed) = ([0; BLOCK_ENTRIES], 0);
        for (index, item) in self.items[..count].iter().enumerate() {
            changed |= u64::from(item.changed) << index;
            marks[index] = item.mark.unwrap_or_else(|| {
                let hash = key_hash(self.key(index));
                hashed(hash);
                mark_of(hash)
            });
        }
        self.store_keys(count, common);
        let entries = self.items.drain(..count).map(|item| item.entry);
        let block = Block::from_marked_parts(common, &self.stored, marks, entries, changed);
        let taken = self.ends[count - 1];
        self.keys.drain(..taken);
        self.ends.drain(..count);
        self.ends.iter_mut().for_each(|end| *end -= taken);
        block
    }

    /// Lays out the first `count` keys, which have `common` bytes in common, as a block has them.
    fn store_keys(&mut self, count: usize, common: usize) {
        let ends = &self.ends[..count];
        self.stored.clear();
        let suffix_ends = ends.iter().zip(1..).map(|(end, keys)| (end - keys * common) as u16);
        self.stored.extend(suffix_ends.flat_map(u16::to_le_bytes));
        self.stored.extend_from_slice(&self.keys[..common]);
        let mut start = 0;
        for &end in ends {
            self.stored.extend_from_slice(&self.keys[start + common..end]);
            start = end;
        }
    }
}
