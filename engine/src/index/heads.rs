//! Finds, among ascending keys, the last that is not greater than a given one, by 8 bytes of each.
//!
//! Invariants: the bytes are those behind what all the keys have in common; where they are equal
//! they say nothing, and the caller compares in full.
//!
//! A search has two steps, so that it waits for memory once: the ends of the runs are few enough to stay in the
//! processor's cache, and of all heads it then needs one run.

use std::cmp::Ordering as Order;

use crate::sync::prefetch;

/// Heads in a run: as many as fill a cache line.
const RUN: usize = 8;

/// The decisive bytes of some ascending keys.
#[derive(Clone, Default)]
pub(super) struct Heads {
    /// What all the keys begin with.
    prefix: Box<[u8]>,
    heads: Box<[u64]>,
    /// The last head of each full run.
    run_ends: Box<[u64]>,
}

/// A search after its first step.
#[derive(Clone, Copy)]
pub(super) enum Narrowed {
    /// The prefix has decided.
    To(Option<usize>),
    /// The heads before `start` are less than the key's `head`, and those behind that run are not.
    Run { start: usize, head: u64 },
}

impl Heads {
    /// Of `count` keys, which `read` writes into its buffer.
    pub(super) fn new(count: usize, read: impl Fn(usize, &mut Vec<u8>)) -> Self {
        let (mut key, mut last) = (Vec::new(), Vec::new());
        if count > 0 {
            read(0, &mut key);
            read(count - 1, &mut last);
        }
        let common = common_prefix(&key, &last);
        let prefix = key[..common].into();
        let heads = (0..count).map(|index| {
            read(index, &mut key);
            head_of(&key[common..])
        });
        let heads: Box<[u64]> = heads.collect();
        let run_ends = heads.chunks_exact(RUN).map(|run| run[RUN - 1]).collect();
        Self { prefix, heads, run_ends }
    }

    /// The last key that is not greater than `key`; `compare` says how the key of an index
    /// compares to `key`.
    #[inline]
    pub(super) fn last_not_greater(
        &self,
        key: &[u8],
        compare: impl Fn(usize) -> Order,
    ) -> Option<usize> {
        self.finish(self.narrow(key), compare)
    }

    /// The first step of [that](Self::last_not_greater).
    #[inline(always)]
    pub(super) fn narrow(&self, key: &[u8]) -> Narrowed {
        let Some(rest) = behind(&self.prefix, key) else {
            let last = self.heads.len().checked_sub(1);
            return Narrowed::To(last.filter(|_| key > &*self.prefix));
        };
        let head = head_of(rest);
        Narrowed::Run { start: RUN * self.run_ends.partition_point(|&end| end < head), head }
    }

    /// Has the processor fetch what the second step needs, and what the caller will of `items`, one for each key.
    #[inline]
    pub(super) fn expect<T>(&self, narrowed: Narrowed, items: &[T]) {
        if let Narrowed::Run { start, .. } = narrowed {
            // One more than a run: it need not begin with a line, and the answer may be the key before it.
            prefetch(self.heads.as_ptr().wrapping_add(start), (RUN + 1) * size_of::<u64>());
            prefetch(
                items.as_ptr().wrapping_add(start).wrapping_sub(1),
                (RUN + 1) * size_of::<T>(),
            );
        }
    }

    /// The second step.
    #[inline(always)]
    pub(super) fn finish(
        &self,
        narrowed: Narrowed,
        compare: impl Fn(usize) -> Order,
    ) -> Option<usize> {
        let (start, head) = match narrowed {
            Narrowed::To(answer) => return answer,
            Narrowed::Run { start, head } => (start, head),
        };
        let run = &self.heads[start..self.heads.len().min(start + RUN)];
        let mut low = start + run.partition_point(|&first| first < head);
        let mut high = self.heads.len();
        // Equal heads are few as a rule, and next to each other.
        if self.heads.get(low) != Some(&head) {
            high = low;
        } else if self.heads.get(low + 1) != Some(&head) {
            high = low + 1;
        } else {
            high = low + self.heads[low..high].partition_point(|&first| first == head);
        }
        while low < high {
            let middle = usize::midpoint(low, high);
            if compare(middle).is_le() { low = middle + 1 } else { high = middle }
        }
        low.checked_sub(1)
    }

    /// Memory in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.prefix.len()
            + size_of_val(&*self.heads)
            + size_of_val(&*self.run_ends)
    }
}

/// The first 8 bytes as a number whose order never contradicts the order of keys.
#[inline]
pub(crate) fn head_of(key: &[u8]) -> u64 {
    // Of a short one its first and last bytes, which may overlap: to call a function that copies takes longer.
    let little_endian = if let Some(first) = key.first_chunk::<8>() {
        u64::from_le_bytes(*first)
    } else if let (Some(first), Some(last)) = (key.first_chunk::<4>(), key.last_chunk::<4>()) {
        let (first, last) = (u32::from_le_bytes(*first), u32::from_le_bytes(*last));
        u64::from(first) | u64::from(last) << (8 * (key.len() - 4))
    } else if let (Some(first), Some(last)) = (key.first_chunk::<2>(), key.last_chunk::<2>()) {
        let (first, last) = (u16::from_le_bytes(*first), u16::from_le_bytes(*last));
        u64::from(first) | u64::from(last) << (8 * (key.len() - 2))
    } else {
        key.first().map_or(0, |&only| u64::from(only))
    };
    little_endian.swap_bytes()
}

/// `a == b`, without a call for what is short: a look-up compares half a dozen parts of keys.
#[inline]
pub(super) fn is_same(a: &[u8], b: &[u8]) -> bool {
    // Both ends, which may overlap.
    fn by_ends<const N: usize>(a: &[u8], b: &[u8]) -> bool {
        a.first_chunk::<N>() == b.first_chunk() && a.last_chunk::<N>() == b.last_chunk()
    }
    a.len() == b.len()
        && match a.len() {
            0 => true,
            len @ 1..4 => by_ends::<1>(a, b) && a[len / 2] == b[len / 2],
            4..8 => by_ends::<4>(a, b),
            8..=16 => by_ends::<8>(a, b),
            17..=32 => by_ends::<16>(a, b),
            _ => a == b,
        }
}

/// What `key` has behind `prefix`, if it begins so.
#[inline]
pub(super) fn behind<'a>(prefix: &[u8], key: &'a [u8]) -> Option<&'a [u8]> {
    let (start, rest) = key.split_at_checked(prefix.len())?;
    is_same(start, prefix).then_some(rest)
}

/// How many bytes two keys have in common at the start.
pub(crate) fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(x, y)| x == y).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::test_keys::{bounds, nasty_keys};

    #[test]
    fn a_difference_is_found_at_every_place_of_every_length() {
        for len in 0..40 {
            let key = vec![7; len];
            assert!(is_same(&key, &key.clone()) && !is_same(&key, &vec![7; len + 1]));
            for place in 0..len {
                let mut other = key.clone();
                other[place] = 8;
                assert!(!is_same(&key, &other), "{place} of {len}");
            }
        }
    }

    #[test]
    fn heads_never_contradict_the_order() {
        let keys = nasty_keys();
        assert!(keys.windows(2).all(|pair| head_of(&pair[0]) <= head_of(&pair[1])));
    }

    #[test]
    fn a_head_is_the_first_eight_bytes() {
        let key = [0x81, 0x92, 0xa3, 0xb4, 0xc5, 0xd6, 0xe7, 0xf8, 0x09];
        for len in 0..=key.len() {
            let mut bytes = [0; 8];
            bytes[..len.min(8)].copy_from_slice(&key[..len.min(8)]);
            let expected = bytes.iter().fold(0, |head, byte| head << 8 | u64::from(*byte));
            assert_eq!(head_of(&key[..len]), expected, "{len}");
        }
    }

    #[test]
    fn finds_the_last_that_is_not_greater() {
        let all = nasty_keys();
        let around = bounds(&all);
        let runs = (0..=2 * RUN + 1).map(|len| &all[700..700 + len]);
        for keys in runs.chain([&all[..1], &all[..], &all[1000..1300]]) {
            let heads = Heads::new(keys.len(), |n, key| key.clone_from(&keys[n]));
            for bound in &around {
                let expected = keys.partition_point(|key| key <= bound).checked_sub(1);
                assert_eq!(heads.last_not_greater(bound, |n| keys[n].cmp(bound)), expected);
            }
        }
    }
}
