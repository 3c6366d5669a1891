//! Up to 64 neighbouring entries: keys cut to what they do not have in common, and their cells.
//!
//! Invariants: a key is the block's prefix followed by its suffix; keys ascend strictly and never
//! change; a block is never empty. A region and the one that replaces it share blocks: the last owner
//! frees one. A changed bit is set while its entry is in no index file of the shard.
//!
//! A block is one piece of memory: [`Head`], then the payloads, then the keys. A look-up follows one
//! pointer to it, and a merge allocates once for 64 entries.

use std::cmp::Ordering as Order;
use std::iter::Zip;
use std::ops::Range;
use std::ptr::NonNull;
use std::slice::{self, Iter};

use super::keys::{Keys, SHORT};
use super::slabs;
use crate::index::cell::{CellRef, Sequence, Stamp};
use crate::index::entry::{Entry, Tag};
use crate::index::key_hash;
use crate::sync::prefetch;
use crate::sync::primitives::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering, fence};

/// Most entries of a block.
pub(crate) const BLOCK_ENTRIES: usize = 64;
/// Most bytes of suffixes in a block; `u16` offsets reach them.
pub(crate) const BLOCK_SUFFIX_BYTES: usize = 60_000;

/// What a full block of short keys takes.
const PREFETCHED: usize = 1024;

const _: () = assert!(BLOCK_SUFFIX_BYTES <= u16::MAX as usize);
// A bit for each entry.
const _: () = assert!(BLOCK_ENTRIES == u64::BITS as usize);

/// A block, or a share in it: cloning makes another owner.
pub(crate) struct Block(NonNull<Head>);

// SAFETY: as an `Arc<Head>`: what is shared changes through atomics alone, and whichever thread the last
// owner is on frees it.
unsafe impl Send for Block {}
// SAFETY: as above.
unsafe impl Sync for Block {}

/// What a block begins with.
#[repr(C)]
struct Head {
    /// A byte of each key's hash.
    marks: [u8; BLOCK_ENTRIES],
    owners: AtomicUsize,
    /// A bit for each entry: it is in no index file yet.
    changed: AtomicU64,
    /// One sequence lock for all cells of the block.
    sequence: Sequence,
    /// Length of the keys' part.
    key_bytes: u32,
    count: u16,
    prefix_len: u16,
    /// Length of each key behind the prefix; 0 if they differ.
    suffix_len: u16,
    tags: [AtomicU8; BLOCK_ENTRIES],
}

// The payloads follow the head without a gap, and both fit where they are put.
const _: () = assert!(align_of::<Head>() >= align_of::<AtomicU64>() && align_of::<Head>() <= 64);

/// Length of a block's memory.
fn piece_bytes(count: usize, key_bytes: usize) -> usize {
    size_of::<Head>() + count * size_of::<AtomicU64>() + key_bytes
}

/// The byte of a hash that marks its key.
#[inline]
pub(super) fn mark_of(hash: u64) -> u8 {
    (hash >> 24) as u8
}

impl Block {
    /// A block of parts that fit together. `keys`: where each suffix ends (`u16`, little-endian,
    /// counted from the first suffix), then the prefix, then the suffixes; one entry for each key, and
    /// the changed bits.
    ///
    /// Checked: what memory safety and freedom from panics need; ascending keys are the caller's
    /// duty.
    pub(crate) fn from_parts(
        prefix_len: usize,
        keys: &[u8],
        entries: impl ExactSizeIterator<Item = Entry>,
        changed: u64,
    ) -> Option<Self> {
        let count = entries.len();
        let (ends, rest) = keys.split_at_checked(2 * count)?;
        let (prefix, suffixes) = rest.split_at_checked(prefix_len)?;
        let mut marks = [0; BLOCK_ENTRIES];
        let (mut end, mut key) = (0, prefix.to_vec());
        for (index, at) in ends.as_chunks::<2>().0.iter().enumerate() {
            let next = usize::from(u16::from_le_bytes(*at));
            key.truncate(prefix_len);
            key.extend_from_slice(suffixes.get(end..next)?);
            *marks.get_mut(index)? = mark_of(key_hash(&key));
            end = next;
        }
        if end != suffixes.len() {
            return None;
        }
        Self::from_marked_parts(prefix_len, keys, marks, entries, changed)
    }

    /// The same for keys that are known to be laid out well, with the [mark](mark_of) of each.
    pub(super) fn from_marked_parts(
        prefix_len: usize,
        keys: &[u8],
        marks: [u8; BLOCK_ENTRIES],
        entries: impl ExactSizeIterator<Item = Entry>,
        changed: u64,
    ) -> Option<Self> {
        let count = entries.len();
        if count == 0 || count > BLOCK_ENTRIES || prefix_len > u16::MAX as usize {
            return None;
        }
        let ends = keys.get(..2 * count)?;
        let tags = [const { AtomicU8::new(0) }; BLOCK_ENTRIES];
        let mut payloads = [0; BLOCK_ENTRIES];
        for ((entry, tag), payload) in entries.zip(&tags).zip(&mut payloads) {
            // Relaxed: the block is published by whoever publishes its region.
            tag.store(entry.tag.bits(), Ordering::Relaxed);
            *payload = entry.payload;
        }
        let head = Head {
            marks,
            owners: AtomicUsize::new(1),
            changed: AtomicU64::new(changed),
            sequence: Sequence::default(),
            key_bytes: u32::try_from(keys.len()).ok()?,
            count: count as u16,
            prefix_len: prefix_len as u16,
            suffix_len: Keys::length_of_each(ends.as_chunks().0),
            tags,
        };
        Some(Self::new(head, &payloads[..count], keys))
    }

    /// Puts the parts together; their lengths are as the head says.
    fn new(head: Head, payloads: &[u64], keys: &[u8]) -> Self {
        let at = slabs::allocate(piece_bytes(payloads.len(), keys.len())).cast::<Head>();
        // SAFETY: the memory is ours, and long and aligned enough for the three, one behind the other.
        unsafe {
            at.write(head);
            let first = at.add(1).cast::<AtomicU64>();
            for (index, payload) in payloads.iter().enumerate() {
                first.add(index).write(AtomicU64::new(*payload));
            }
            let behind = first.add(payloads.len()).cast::<u8>();
            behind.copy_from_nonoverlapping(NonNull::from(keys).cast(), keys.len());
        }
        Self(at)
    }

    #[inline]
    fn head(&self) -> &Head {
        // SAFETY: initialised by `new`, and there as long as it has an owner: this one.
        unsafe { self.0.as_ref() }
    }

    #[inline]
    fn payloads(&self) -> &[AtomicU64] {
        // SAFETY: `new` has put so many behind the head; there as long as the head.
        unsafe { slice::from_raw_parts(self.0.add(1).cast().as_ptr(), self.count()) }
    }

    /// Whether it is the same one, and no copy.
    #[cfg(test)]
    pub(crate) fn is(&self, other: &Self) -> bool {
        self.0 == other.0
    }

    /// Entries.
    #[inline]
    pub(crate) fn count(&self) -> usize {
        usize::from(self.head().count)
    }

    /// Has the processor fetch all of it.
    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch(self.0.as_ptr(), PREFETCHED);
    }

    /// Has it fetch what tells where a key is, and the tags: all lines at once.
    #[inline]
    pub(crate) fn prefetch_head(&self) {
        prefetch(self.0.as_ptr(), size_of::<Head>());
    }

    /// The entries that may be of a key with this hash, a bit for each: mostly one at most. Has the processor fetch
    /// the first one's key and payload. Each is in a line of its own, and together they come as fast as one.
    #[inline(always)]
    pub(crate) fn candidates(&self, hash: u64) -> u64 {
        let candidates =
            self.marked(mark_of(hash)) & u64::MAX >> (u64::BITS as usize - self.count());
        if candidates != 0 {
            let index = candidates.trailing_zeros() as usize;
            self.keys().prefetch(index);
            prefetch(self.0.as_ptr().wrapping_add(1).cast::<AtomicU64>().wrapping_add(index), 1);
        }
        candidates
    }

    /// The keys, to look at several of them.
    #[inline]
    pub(super) fn keys(&self) -> Keys<'_> {
        let head = self.head();
        let (prefix_len, each) = (usize::from(head.prefix_len), usize::from(head.suffix_len));
        Keys::new(self.key_bytes(), self.count(), prefix_len, each)
    }

    /// What all keys begin with.
    #[inline]
    pub(crate) fn prefix(&self) -> &[u8] {
        self.keys().prefix()
    }

    /// The ends, prefix and suffixes, as stored.
    #[inline]
    pub(crate) fn key_bytes(&self) -> &[u8] {
        let (count, len) = (self.count(), self.head().key_bytes as usize);
        // SAFETY: `new` has put so many bytes behind the payloads; they never change.
        unsafe {
            let payloads = self.0.add(1).cast::<AtomicU64>();
            slice::from_raw_parts(payloads.add(count).cast().as_ptr(), len)
        }
    }

    /// How the key at `index` compares to `key`.
    pub(crate) fn compare(&self, index: usize, key: &[u8]) -> Order {
        self.keys().compare(index, key)
    }

    /// Which of its [`candidates`](Self::candidates) the key is.
    #[inline(always)]
    pub(crate) fn find(&self, mut candidates: u64, key: &[u8]) -> Option<usize> {
        let keys = self.keys();
        while candidates != 0 {
            let index = candidates.trailing_zeros() as usize;
            if keys.is(index, key) {
                return Some(index);
            }
            candidates &= candidates - 1;
        }
        None
    }

    /// The mark of the key at `index`.
    #[inline]
    pub(super) fn mark(&self, index: usize) -> u8 {
        self.head().marks[index]
    }

    /// The entries with this mark, a bit for each; bits beyond the count mean nothing. Without
    /// branches, since where a mark is cannot be foreseen.
    #[inline]
    fn marked(&self, mark: u8) -> u64 {
        const LOW: u64 = u64::from_le_bytes([0x7f; 8]);
        /// Moves bits 0, 8, 16, .. 56 to bits 56, 57, .. 63.
        const GATHER: u64 = 0x0102_0408_1020_4080;
        let mark = u64::from_le_bytes([mark; 8]);
        self.head().marks.as_chunks().0.iter().rev().fold(0, |all, marks| {
            let differ = u64::from_le_bytes(*marks) ^ mark;
            // The top bit of each byte that is zero, and of no other.
            let equal = !(((differ & LOW) + LOW) | differ | LOW);
            all << 8 | (equal >> 7).wrapping_mul(GATHER) >> 56
        })
    }

    /// Where `key` is (`Ok`), or where it would be (`Err`).
    #[inline]
    pub(crate) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        self.keys().search(key)
    }

    /// Writes the key at `index` into `key`.
    pub(crate) fn read_key(&self, index: usize, key: &mut Vec<u8>) {
        let keys = self.keys();
        let (prefix, suffix) = (keys.prefix(), keys.suffix(index));
        key.clear();
        // With room to change it into its neighbours.
        key.reserve(prefix.len() + suffix.len() + SHORT);
        key.extend_from_slice(prefix);
        key.extend_from_slice(suffix);
    }

    /// The cell at `index`; `tombstones` is the region's count.
    #[inline]
    pub(crate) fn cell<'a>(&'a self, index: usize, tombstones: &'a AtomicUsize) -> CellRef<'a> {
        let head = self.head();
        CellRef::new(&head.sequence, &self.payloads()[index], &head.tags[index], tombstones)
            .with_changed(&head.changed, index)
    }

    /// To read several [cells](Self::cells) as they are now; `None` while one is being changed.
    #[inline]
    pub(super) fn stamp(&self) -> Option<Stamp<'_>> {
        self.head().sequence.stamp()
    }

    /// The payloads and tags at `places`, to be loaded by a [stamp](Self::stamp).
    #[inline]
    pub(super) fn cells(
        &self,
        places: Range<usize>,
    ) -> Zip<Iter<'_, AtomicU64>, Iter<'_, AtomicU8>> {
        self.payloads()[places.clone()].iter().zip(&self.head().tags[places])
    }

    /// The changed bits. Final only while the shard is frozen and the stripes have been passed.
    #[inline]
    pub(crate) fn changed(&self) -> u64 {
        // Relaxed, here and below: ordered by that pass, or by a stamp or the read of an entry, see the cell.
        self.head().changed.load(Ordering::Relaxed)
    }

    /// The changed bit of the entry at `index`.
    #[inline]
    pub(crate) fn is_changed(&self, index: usize) -> bool {
        self.changed() >> index & 1 == 1
    }

    /// Clears the changed bits, and tells which were set.
    pub(crate) fn take_changed(&self) -> u64 {
        self.head().changed.swap(0, Ordering::Relaxed)
    }

    /// Sets these changed bits again.
    pub(crate) fn restore_changed(&self, bits: u64) {
        self.head().changed.fetch_or(bits, Ordering::Relaxed);
    }

    /// The entry at `index`.
    #[inline]
    pub(crate) fn entry(&self, index: usize) -> Entry {
        static UNUSED: AtomicUsize = AtomicUsize::new(0);
        self.cell(index, &UNUSED).load()
    }

    /// Whether a merge would drop tombstones of this block: all of them, or those that are in an
    /// index file.
    pub(crate) fn loses_tombstones(&self, all: bool) -> bool {
        let keep = if all { 0 } else { self.changed() };
        (0..self.count()).any(|at| keep >> at & 1 == 0 && self.is_tombstone(at))
    }

    /// Entries that are tombstones now.
    pub(crate) fn tombstones(&self) -> usize {
        (0..self.count()).filter(|&index| self.is_tombstone(index)).count()
    }

    /// Whether the entry at `index` is a tombstone now. Looks at its tag alone, which is one cache line
    /// for the whole block; relaxed, as the bits above.
    fn is_tombstone(&self, index: usize) -> bool {
        Tag::trusted(self.head().tags[index].load(Ordering::Relaxed)).is_tombstone()
    }

    /// Memory in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        slabs::place_bytes(piece_bytes(self.count(), self.key_bytes().len()))
    }
}

impl Clone for Block {
    fn clone(&self) -> Self {
        // Relaxed: whoever clones has an owner in hand. More than fit into memory there cannot be.
        self.head().owners.fetch_add(1, Ordering::Relaxed);
        Self(self.0)
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        // Release: pairs with the fence below of the last owner, so that nobody uses what it frees.
        if self.head().owners.fetch_sub(1, Ordering::Release) != 1 {
            return;
        }
        fence(Ordering::Acquire);
        let (count, bytes) = (self.count(), piece_bytes(self.count(), self.key_bytes().len()));
        // SAFETY: nobody else has it any more; allocated by `new` with this length.
        unsafe {
            NonNull::slice_from_raw_parts(self.0.add(1).cast::<AtomicU64>(), count).drop_in_place();
            self.0.drop_in_place();
            slabs::free(self.0.cast(), bytes);
        }
    }
}
