//! The requests for one shard: how many there were, and a sample of the keys that they were for.
//!
//! Invariants: a request that is not sampled costs an addition and a comparison, no lock and no memory;
//! only the keys of shards with at least [`SAMPLED_ABOVE`] requests a second are sampled, at most
//! [`KEYS`] of each; a key gives way to a later one by chance, so that a sample tells of the last
//! [`RENEWED_SECONDS`] or so, however many requests there are.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// Keys in a sample. More would halve the requests better than anybody needs.
const KEYS: usize = 64;
/// A sample with fewer keys says nothing yet.
const ENOUGH_KEYS: usize = KEYS / 2;
/// Shards with fewer requests per second are no load: what a sample of theirs would take is saved.
const SAMPLED_ABOVE: f64 = 500.0;
/// In about this time as many keys are sampled as a sample has.
const RENEWED_SECONDS: f64 = 5.0;
/// A key must leave one part of this many of the requests on either side.
const LEAST_PART: usize = 4;
/// The number of no request.
const NEVER: u64 = u64::MAX;

/// The requests for a shard since this server has it.
#[derive(Debug)]
pub(crate) struct Requests {
    count: AtomicU64,
    /// The number of the request whose key is sampled next.
    next: AtomicU64,
    sample: Mutex<Sample>,
}

/// Keys of some of the requests, in no order.
#[derive(Debug, Default)]
struct Sample {
    keys: Vec<Vec<u8>>,
    /// How far apart sampled requests are, on average; 0: none is sampled.
    gap: u64,
}

impl Default for Requests {
    fn default() -> Self {
        Self { count: AtomicU64::new(0), next: AtomicU64::new(NEVER), sample: Mutex::default() }
    }
}

impl Requests {
    /// How many there were.
    pub(crate) fn total(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Counts a request for this key, or for a range that begins with it.
    pub(super) fn count(&self, key: &[u8]) {
        self.count_all(1, [key]);
    }

    /// Counts a request for each of `count` keys, with one addition.
    pub(super) fn count_all(&self, count: u32, keys: impl IntoIterator<Item: AsRef<[u8]>>) {
        let first = self.count.fetch_add(count.into(), Ordering::Relaxed);
        if first + u64::from(count) <= self.next.load(Ordering::Relaxed) {
            return;
        }
        for (number, key) in (first..).zip(keys) {
            if number >= self.next.load(Ordering::Relaxed) {
                self.take(number, key.as_ref());
            }
        }
    }

    #[cold]
    fn take(&self, number: u64, key: &[u8]) {
        // Whoever has it takes another key, which is as good, or reads it.
        let Ok(mut sample) = self.sample.try_lock() else { return };
        if sample.gap == 0 {
            return;
        }
        // Not at even distances: a caller whose requests repeat in turn would always show the same one.
        let distance = rand::random_range(1..=2 * sample.gap);
        self.next.store(number.saturating_add(distance), Ordering::Relaxed);
        if sample.keys.len() < KEYS {
            sample.keys.push(key.to_vec());
        } else {
            let old = &mut sample.keys[rand::random_range(0..KEYS)];
            old.clear();
            old.extend_from_slice(key);
        }
    }

    /// The key at which the shard would be cut into two with about as many requests each, if there is
    /// one and enough is known; samples keys from now on if there are so many requests `per_second`.
    pub(crate) fn balance_key(&self, per_second: f64) -> Option<Vec<u8>> {
        let is_load = per_second >= SAMPLED_ABOVE;
        if !is_load && self.next.load(Ordering::Relaxed) == NEVER {
            return None;
        }
        let mut sample = self.sample.lock().unwrap_or_else(PoisonError::into_inner);
        if !is_load {
            *sample = Sample::default();
            self.next.store(NEVER, Ordering::Relaxed);
            return None;
        }
        sample.gap = ((per_second * RENEWED_SECONDS) as u64 / KEYS as u64).max(1);
        // The first one, or the next of a time with many more requests.
        self.next.fetch_min(self.total().saturating_add(2 * sample.gap), Ordering::Relaxed);
        sample.balance_key().map(<[u8]>::to_vec)
    }
}

impl Sample {
    fn balance_key(&self) -> Option<&[u8]> {
        let all = self.keys.len();
        if all < ENOUGH_KEYS {
            return None;
        }
        let mut keys: Vec<&[u8]> = self.keys.iter().map(Vec::as_slice).collect();
        keys.sort_unstable();
        // Equal keys stay together, to the right of the cut.
        let cuts = (1..all).filter(|at| keys[at - 1] < keys[*at]);
        let smaller = |at: usize| at.min(all - at);
        let best = cuts.max_by_key(|at| smaller(*at))?;
        (smaller(best) * LEAST_PART >= all).then(|| keys[best])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A rate at which some 256 of [`TIMES`] requests are sampled.
    const MANY: f64 = 10_000.0;
    const TIMES: u32 = 200_000;

    /// Requests for ten keys of a byte, from this one on.
    fn count(requests: &Requests, from: u8) {
        let keys: Vec<_> = (from..from + 10).map(|key| [key]).collect();
        (0..TIMES / 10).for_each(|_| requests.count_all(keys.len() as u32, &keys));
    }

    fn sampled(requests: &Requests) -> usize {
        requests.sample.lock().unwrap().keys.len()
    }

    #[test]
    fn a_cut_leaves_about_as_much_on_either_side() {
        let cut = |keys: &[(&str, usize)]| {
            let of = |(key, times): &(&str, usize)| vec![key.as_bytes().to_vec(); *times];
            let sample = Sample { keys: keys.iter().flat_map(of).collect(), gap: 1 };
            sample.balance_key().map(|key| String::from_utf8(key.to_vec()).unwrap())
        };
        assert_eq!(cut(&[("z", 32), ("a", 32)]).unwrap(), "z");
        assert_eq!(cut(&[("c", 20), ("b", 20), ("a", 10), ("d", 14)]).unwrap(), "c");
        // One with many of the requests has a shard of its own.
        assert_eq!(cut(&[("m", 48), ("z", 16)]).unwrap(), "z");
        assert_eq!(cut(&[("a", 16), ("m", 48)]).unwrap(), "m");
        // No cut helps if it has nearly all, or too little is known.
        assert_eq!(cut(&[("a", 2), ("m", 60), ("z", 2)]), None);
        assert_eq!(cut(&[("m", 64)]), None);
        assert_eq!(cut(&[("a", 10), ("z", 10)]), None);
        assert_eq!(cut(&[]), None);
    }

    #[test]
    fn a_sample_forgets_what_is_over() {
        let requests = Requests::default();
        assert_eq!(requests.balance_key(MANY), None, "nothing is known yet");
        count(&requests, b'a');
        let key = requests.balance_key(MANY).unwrap();
        assert!((b'b'..=b'j').contains(&key[0]), "{key:?}");
        count(&requests, b'p');
        let key = requests.balance_key(MANY).unwrap();
        assert!((b'q'..=b'y').contains(&key[0]), "{key:?}");
    }

    #[test]
    fn keys_of_quiet_shards_are_not_kept() {
        let requests = Requests::default();
        for per_second in [0.0, SAMPLED_ABOVE - 1.0] {
            assert_eq!(requests.balance_key(per_second), None);
            count(&requests, b'a');
            assert_eq!(sampled(&requests), 0);
        }
        requests.balance_key(SAMPLED_ABOVE);
        count(&requests, b'a');
        assert_eq!(sampled(&requests), KEYS);
        // It is quiet again.
        assert_eq!(requests.balance_key(1.0), None);
        count(&requests, b'a');
        assert_eq!((sampled(&requests), requests.total()), (0, 4 * u64::from(TIMES)));
    }
}
