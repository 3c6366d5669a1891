//! Finds, among ascending keys, the last that is not greater than a given one, by 8 bytes of each.
//!
//! Invariants: the bytes are those behind what all the keys have in common; where they are equal
//! they say nothing, and the caller compares in full.

use std::cmp::Ordering as Order;

/// The decisive bytes of some ascending keys.
#[derive(Clone, Default)]
pub(super) struct Heads {
    /// What all the keys begin with.
    prefix: Box<[u8]>,
    heads: Box<[u64]>,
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
        Self { heads: heads.collect(), prefix }
    }

    /// The last key that is not greater than `key`; `compare` says how the key of an index
    /// compares to `key`.
    #[inline]
    pub(super) fn last_not_greater(
        &self,
        key: &[u8],
        compare: impl Fn(usize) -> Order,
    ) -> Option<usize> {
        let Some(rest) = behind(&self.prefix, key) else {
            // The prefix decides, the same way for all.
            return if key < &*self.prefix { None } else { self.heads.len().checked_sub(1) };
        };
        let head = head_of(rest);
        let mut low = self.heads.partition_point(|&first| first < head);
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
        size_of::<Self>() + self.prefix.len() + size_of_val(&*self.heads)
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
        for keys in [&all[..0], &all[..1], &all[..], &all[1000..1300], &all[700..702]] {
            let heads = Heads::new(keys.len(), |n, key| key.clone_from(&keys[n]));
            for bound in &around {
                let expected = keys.partition_point(|key| key <= bound).checked_sub(1);
                assert_eq!(heads.last_not_greater(bound, |n| keys[n].cmp(bound)), expected);
            }
        }
    }
}
