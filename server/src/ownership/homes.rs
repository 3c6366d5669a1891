//! [`Homes`]: for any key, the number of the only shard that can have it. Pure.
//!
//! Invariant: it is the last shard that does not start behind the key, or else the first.

use bytes::Bytes;

/// The starts of all shards but the first, each with its [head](head_of).
#[derive(Clone, Debug, Default)]
pub(super) struct Homes(Vec<(u128, Bytes)>);

impl Homes {
    /// Of shards with these starts, which ascend.
    pub(super) fn new(starts: impl Iterator<Item = Bytes>) -> Self {
        Self(starts.skip(1).map(|start| (head_of(&start), start)).collect())
    }

    #[inline]
    pub(super) fn of(&self, key: &[u8]) -> usize {
        if self.0.is_empty() {
            return 0;
        }
        let own = head_of(key);
        self.0.partition_point(
            |(head, start)| if *head == own { **start <= *key } else { *head < own },
        )
    }
}

/// The first 16 bytes as a number whose order never contradicts that of keys: compared without a call or a branch.
#[inline]
fn head_of(key: &[u8]) -> u128 {
    u128::from_le_bytes(key.first_chunk().copied().unwrap_or_else(|| {
        let mut padded = [0; 16];
        padded[..key.len()].copy_from_slice(key);
        padded
    }))
    .swap_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_that_are_alike_leave_it_to_the_keys() {
        let ends: [&[u8]; 6] = [b"", b"\0", b"\0\0", b"\0a", b"a", b"\xff"];
        let with_ends = |shared| ends.map(|end| Bytes::from([&vec![b'k'; shared], end].concat()));
        let mut keys: Vec<Bytes> = [0, 7, 14, 15, 16, 17].into_iter().flat_map(with_ends).collect();
        keys.sort();
        for every in 1..=keys.len() {
            let starts = || keys.iter().skip(1).step_by(every).cloned();
            let homes = Homes::new(starts());
            for key in &keys {
                let begun = starts().filter(|start| start <= key).count();
                assert_eq!(homes.of(key), begun.saturating_sub(1), "{key:?}, every {every}");
            }
        }
    }
}
