//! The keys of a block: their common prefix, and what each has behind it.
//!
//! Invariant: a view of bytes that never change. Made once for what looks at several keys, since to find
//! the parts takes longer than to read one.

use std::cmp::Ordering;
use std::ops::Range;

use crate::index::heads::{behind, head_of, is_same};
use crate::sync::prefetch;

/// The keys of a block.
#[derive(Clone, Copy)]
pub(super) struct Keys<'a> {
    /// Where each suffix ends, little-endian, counted from the first suffix.
    ends: &'a [[u8; 2]],
    prefix: &'a [u8],
    suffixes: &'a [u8],
    /// The length of each suffix; 0 if they differ: then the ends tell.
    each: usize,
}

impl<'a> Keys<'a> {
    /// The parts of a block's key bytes: `count` ends, a prefix of `prefix_len`, and the suffixes, all of length
    /// `each` unless that is 0.
    #[inline]
    pub(super) fn new(bytes: &'a [u8], count: usize, prefix_len: usize, each: usize) -> Self {
        let (ends, rest) = bytes.split_at(2 * count);
        let (prefix, suffixes) = rest.split_at(prefix_len);
        Self { ends: ends.as_chunks().0, prefix, suffixes, each }
    }

    /// The length that all suffixes have, if that is one, by their ends.
    pub(super) fn length_of_each(ends: &[[u8; 2]]) -> u16 {
        let ends = ends.iter().map(|end| u16::from_le_bytes(*end));
        let first = ends.clone().next().unwrap_or(0);
        let is_one = ends.zip(1..).all(|(end, number)| u32::from(end) == u32::from(first) * number);
        if is_one { first } else { 0 }
    }

    /// How many they are.
    #[inline]
    pub(super) fn count(&self) -> usize {
        self.ends.len()
    }

    /// What all keys begin with.
    #[inline]
    pub(super) fn prefix(&self) -> &'a [u8] {
        self.prefix
    }

    /// What the key at `index` has behind it.
    #[inline]
    pub(super) fn suffix(&self, index: usize) -> &'a [u8] {
        &self.suffixes[self.span(index)]
    }

    /// Where that is among the suffixes.
    #[inline(always)]
    fn span(&self, index: usize) -> Range<usize> {
        // Mostly so: the ends are in a line of memory that is not needed for anything else.
        if self.each > 0 {
            return index * self.each..(index + 1) * self.each;
        }
        let end = |index: usize| usize::from(u16::from_le_bytes(self.ends[index]));
        (if index == 0 { 0 } else { end(index - 1) })..end(index)
    }

    /// Has the processor fetch the key at `index` from where it is if all are of about one length: where it really is,
    /// the ends say, for which one waits as long.
    #[inline]
    pub(super) fn prefetch(&self, index: usize) {
        let at = match self.each {
            // A division takes as long as a good part of the look-up.
            0 => self.suffixes.len() * index / self.ends.len().max(1),
            each => each * index,
        };
        prefetch(self.prefix.as_ptr(), 1);
        prefetch(self.suffixes.as_ptr().wrapping_add(at), 1);
    }

    /// The length of each suffix, and all of them in a row; the length is 0 if they differ.
    #[inline]
    pub(super) fn even_suffixes(&self) -> (usize, &'a [u8]) {
        (self.each, self.suffixes)
    }

    /// How long the keys at `places` are together.
    #[inline]
    pub(super) fn bytes_of(&self, places: &Range<usize>) -> usize {
        if places.is_empty() {
            return 0;
        }
        let suffixes = self.span(places.start).start..self.span(places.end - 1).end;
        self.prefix.len() * places.len() + suffixes.len()
    }

    /// Whether the key at `index` is `key`.
    #[inline]
    pub(super) fn is(&self, index: usize, key: &[u8]) -> bool {
        behind(self.prefix, key).is_some_and(|rest| is_same(rest, self.suffix(index)))
    }

    /// How the key at `index` compares to `key`.
    #[inline]
    pub(super) fn compare(&self, index: usize, key: &[u8]) -> Ordering {
        match behind(self.prefix, key) {
            Some(rest) => self.suffix(index).cmp(rest),
            // `key` does not begin with the prefix, so the prefix alone decides.
            None => self.prefix.cmp(key),
        }
    }

    /// Where `key` is (`Ok`), or where it would be (`Err`).
    #[inline]
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(rest) = behind(self.prefix, key) else {
            return Err(if key < self.prefix { 0 } else { self.ends.len() });
        };
        let head = head_of(rest);
        let (mut low, mut high) = (0, self.ends.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            let suffix = self.suffix(middle);
            // Where the heads are equal they say nothing.
            match head_of(suffix).cmp(&head).then_with(|| suffix.cmp(rest)) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Ok(middle),
            }
        }
        Err(low)
    }

    /// Changes `key`, which is one of these, into the one at `index`.
    #[inline(always)]
    pub(super) fn change_to(&self, index: usize, key: &mut Vec<u8>) {
        let span = self.span(index);
        key.truncate(self.prefix.len());
        // More than is needed, and cut: one move, where a call or a branch on the length would take longer.
        match self.suffixes[span.start..].first_chunk::<SHORT>() {
            Some(padded) if span.len() <= SHORT => {
                key.extend_from_slice(padded);
                key.truncate(self.prefix.len() + span.len());
            }
            _ => key.extend_from_slice(&self.suffixes[span]),
        }
    }
}

/// So many bytes are copied by one instruction.
pub(super) const SHORT: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suffixes_of_one_length_are_found_without_their_ends() {
        let ends = |ends: &[u16]| ends.iter().map(|end| end.to_le_bytes()).collect::<Vec<_>>();
        for (expected, given) in [
            (3, &[3, 6, 9][..]),
            (3, &[3]),
            (0, &[]),
            (0, &[0]),
            (0, &[0, 1]),
            (0, &[3, 6, 8]),
            (0, &[1, 3, 6]),
            (60_000, &[60_000]),
            (0, &[40_000, 14_464]),
        ] {
            assert_eq!(Keys::length_of_each(&ends(given)), expected, "{given:?}");
        }
        let bytes = [&ends(&[2, 4, 6]).concat()[..], b"key/", b"aabbcc"].concat();
        for each in [0, 2] {
            let keys = Keys::new(&bytes, 3, 4, each);
            let found: Vec<&[u8]> = (0..3).map(|index| keys.suffix(index)).collect();
            assert_eq!(found, [b"aa", b"bb", b"cc"]);
        }
    }

    #[test]
    fn a_key_changes_into_any_other() {
        // Too long for one move, just not, and too close to the end.
        let suffixes = ["", "a", "bcdefghijklmnopq", "bcdefghijklmnopqr", "bcdefghijklmnopr", "c"];
        let mut bytes = Vec::new();
        let mut end = 0u16;
        for suffix in suffixes {
            end += suffix.len() as u16;
            bytes.extend(end.to_le_bytes());
        }
        bytes.extend(b"key/");
        suffixes.iter().for_each(|suffix| bytes.extend(suffix.bytes()));
        let keys = Keys::new(&bytes, suffixes.len(), 4, 0);
        for from in suffixes {
            for (index, to) in suffixes.iter().enumerate() {
                let mut key = format!("key/{from}").into_bytes();
                keys.change_to(index, &mut key);
                assert_eq!(key, format!("key/{to}").into_bytes());
            }
        }
    }
}
