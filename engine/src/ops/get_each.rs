//! Point reads of several keys at once: their ways through memory, and their reads of the disk, go side by side.
//!
//! Invariants: those of [one read](super::get), for each key; keys are looked up [`TOGETHER`] at a time, and the disk
//! is asked for about [`MOST_BYTES`] before the first of them is read.

use smallvec::SmallVec;

use crate::core::Core;
use crate::error::Result;
use crate::index::{Approach, Entry, ShardTable, Slot, key_hash};
use crate::store::Store;
use crate::sync::epoch::{self, Guard};
use crate::sync::{WordIndex, far_prefetch_pays};
use crate::value_log::{Access, Fetch, Fetched, Half, Location};

/// Keys that are looked up side by side. More would push what comes first out of the processor's cache; a drive answers
/// so many reads at once.
const TOGETHER: usize = 64;
/// If the filter rules out none of the first so many, it is not asked about the others.
const SAMPLED: usize = 8;
/// So many keys before it is read, the rest of a record is asked for.
const AHEAD: usize = 2;
/// So many keys before it is read, it is asked into the second level of the cache, where that pays.
const FAR_AHEAD: usize = 4;
/// Bytes of values that the disk is asked for ahead.
const MOST_BYTES: u64 = 4 << 20;

/// What is known of a key.
#[derive(Clone, Copy, Default)]
struct Sought<'a> {
    hash: u64,
    /// `None`: the key is for [`Core::get`], which says what is wrong with it.
    approach: Option<Approach<'a>>,
    entry: Option<Entry>,
    /// The disk was asked for its value.
    is_fetched: bool,
}

/// The look-ups that are under way, each with its key.
fn approaches<'s, 'a>(
    all: &'s mut [Sought<'a>],
    keys: &'s [impl AsRef<[u8]>],
) -> impl Iterator<Item = (&'s mut Approach<'a>, &'s [u8])> {
    all.iter_mut()
        .zip(keys)
        .filter_map(|(sought, key)| Some((sought.approach.as_mut()?, key.as_ref())))
}

impl Core {
    /// Shows the durable value of each key to `show`, with its number, in any order.
    pub(crate) fn get_each<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
        show: &mut impl FnMut(usize, Result<Option<&[u8]>>),
    ) {
        for (part, some) in keys.chunks(TOGETHER).enumerate() {
            let first = part * TOGETHER;
            // They wait for the log, or are to be deleted: with nothing held.
            for number in self.get_some(some, first, true, show) {
                match self.get(keys[number].as_ref()) {
                    Ok(value) => show(number, Ok(value.as_deref())),
                    Err(error) => show(number, Err(error)),
                }
            }
        }
    }

    /// The same of what needs no waiting for disk or log; answers the numbers of the others.
    pub(crate) fn try_get_each<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
        show: &mut impl FnMut(usize, Result<Option<&[u8]>>),
    ) -> Vec<usize> {
        let parts = keys.chunks(TOGETHER).enumerate();
        parts.flat_map(|(part, some)| self.get_some(some, part * TOGETHER, false, show)).collect()
    }

    /// Shows what can be shown without waiting for the log, and unless it `reads` without the disk; answers the numbers
    /// of the others.
    fn get_some<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
        first: usize,
        reads: bool,
        show: &mut impl FnMut(usize, Result<Option<&[u8]>>),
    ) -> Vec<usize> {
        let guard = epoch::pin();
        let table = self.store.table.view(&guard);
        let mut all = [Sought::default(); TOGETHER];
        let all = &mut all[..keys.len()];
        let sampled = keys.len().min(SAMPLED);
        let (sample, rest) = all.split_at_mut(sampled);
        self.approach(table, sample, &keys[..sampled], true, &guard);
        let filter_pays = approaches(sample, keys).any(|(approach, _)| approach.is_ruled_out());
        self.approach(table, rest, &keys[sampled..], filter_pays, &guard);
        approaches(all, keys).for_each(|(approach, key)| approach.find_block(key));
        approaches(all, keys).for_each(|(approach, _)| approach.find_place());
        let mut fetch = Fetch::default();
        let (mut asked_bytes, mut records) = (0, SmallVec::<[Location; TOGETHER]>::new());
        for (sought, key) in all.iter_mut().zip(keys) {
            sought.entry =
                sought.approach.as_ref().and_then(|approach| approach.entry(key.as_ref()));
            if let Some(Slot::Value(at)) = sought.entry.map(Entry::decode) {
                sought.is_fetched = reads
                    && asked_bytes < MOST_BYTES
                    && self.store.value_log.expect(Location(at), &mut fetch);
                if sought.is_fetched {
                    asked_bytes += Location(at).allocated();
                } else {
                    records.push(Location(at));
                }
            }
        }
        let fetched = fetch.finish();
        // In a loop of their own: each misses the TLB, and only those that follow closely wait for that side by side.
        records.iter().for_each(|record| self.store.value_log.prefetch_ends(*record));
        let record_at = |place: usize| match all.get(place)?.entry?.decode() {
            Slot::Value(at) => Some(Location(at)),
            _ => None,
        };
        let prefetch = |place, half| {
            if let Some(record) = record_at(place) {
                self.store.value_log.prefetch_half(record, half);
            }
        };
        let goes_far = far_prefetch_pays() && !records.is_empty();
        let prefetch_far = |place| {
            if goes_far && let Some(record) = record_at(place) {
                self.store.value_log.prefetch_far(record);
            }
        };
        (0..FAR_AHEAD).for_each(prefetch_far);
        for place in 0..AHEAD {
            prefetch(place, Half::First);
            prefetch(place, Half::Second);
        }
        let (mut later, mut buffer) = (Vec::new(), Vec::new());
        let (mut hits, mut misses) = (0, 0);
        for ((sought, key), number) in all.iter().zip(keys).zip(first..) {
            prefetch_far(number - first + FAR_AHEAD);
            // Half before and half behind the look at this record: the processor has work while each comes.
            prefetch(number - first + AHEAD, Half::First);
            let (key, slot) = (key.as_ref(), sought.entry.map(Entry::decode));
            let hot = match slot {
                Some(Slot::Value(at)) if !sought.is_fetched => {
                    self.store.value_log.view_hot(Location(at), key, &mut buffer, &guard)
                }
                _ => None,
            };
            prefetch(number - first + AHEAD, Half::Second);
            let value = if hot.is_some() {
                hot
            } else {
                let Some(access) = self.access_to(sought, reads.then_some(&fetched), &guard) else {
                    later.push(number);
                    continue;
                };
                let view = match &slot {
                    Some(slot) => self.store.view_slot(key, slot, access, &mut buffer, &guard),
                    None => Ok(None),
                };
                match view {
                    Ok(value) => value,
                    Err(error) => {
                        show(number, Err(error));
                        continue;
                    }
                }
            };
            // Behind the look at the value, as everywhere.
            let is_due = value.is_some_and(|(_, expiry_ms)| self.is_past(expiry_ms));
            if is_due || !self.is_visible(WordIndex::of_hash(sought.hash)) {
                later.push(number);
                continue;
            }
            *(if value.is_some() { &mut hits } else { &mut misses }) += 1;
            show(number, Ok(value.map(|(value, _)| value)));
        }
        self.count_gets(hits, misses);
        later
    }

    /// Takes the first two steps of the look-ups.
    fn approach<'a>(
        &self,
        table: &'a ShardTable,
        all: &mut [Sought<'a>],
        keys: &[impl AsRef<[u8]>],
        asks_filter: bool,
        guard: &'a Guard,
    ) {
        for (sought, key) in all.iter_mut().zip(keys) {
            let key = key.as_ref();
            sought.hash = key_hash(key);
            self.stripes.expect(WordIndex::of_hash(sought.hash));
            let shard = table.find(key).filter(|shard| shard.gate.serves());
            sought.approach = shard
                .filter(|_| Store::check_key(key).is_ok())
                .map(|shard| Approach::new(shard.view(guard), sought.hash, asks_filter));
        }
        approaches(all, keys).for_each(|(approach, key)| approach.find_vicinity(key));
    }

    /// How the value of a key is read now; `None`: later. Without `fetched` nothing may wait for the disk.
    fn access_to<'a>(
        &self,
        sought: &Sought<'_>,
        fetched: Option<&'a Fetched>,
        guard: &Guard,
    ) -> Option<Access<'a>> {
        sought.approach?;
        match (sought.entry.map(Entry::decode), fetched) {
            (Some(Slot::Value(at)), None) => {
                self.store.value_log.is_at_hand(Location(at), guard).then_some(Access::AtHand)
            }
            (Some(Slot::Value(at)), Some(fetched)) if sought.is_fetched => {
                Some(fetched.shown(Location(at)).map_or(Access::Fetched, Access::Read))
            }
            _ => Some(Access::Point),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::api::Condition;
    use crate::error::ErrorKind;
    use crate::io::OsDisk;
    use crate::options::Options;
    use crate::recovery;
    use crate::sync::primitives::atomic::Ordering;

    const KEYS: usize = 200;

    fn key(number: usize) -> Vec<u8> {
        format!("key{number:05}").into_bytes()
    }

    fn value_of(number: usize) -> Vec<u8> {
        vec![number as u8; 5 + 40 * (number % 50)]
    }

    #[test]
    fn all_come_from_memory_and_from_the_disk_and_a_wrong_key_fails_alone() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(OsDisk::new(dir.path()));
        let core = recovery::open(disk, Options::for_tests()).unwrap();
        for number in (0..KEYS).step_by(2) {
            core.put(&key(number), &value_of(number), &Condition::None).unwrap();
        }
        core.checkpoint().unwrap();
        let mut keys: Vec<Vec<u8>> = (0..KEYS).map(key).collect();
        keys[77] = Vec::new();
        let counted = || {
            let counters = core.store.counters.snapshot();
            (counters.gets_hit, counters.gets_miss, core.store.value_log.stats().cold_reads)
        };
        let tried = |is_cold| {
            core.store.value_log.all_cold.store(is_cold, Ordering::Relaxed);
            let mut shown = Vec::new();
            let later = core.try_get_each(&keys, &mut |number, value| {
                let value = value.unwrap().map(<[u8]>::to_vec);
                assert_eq!(value, (number % 2 == 0).then(|| value_of(number)));
                shown.push(number);
            });
            assert!(later.contains(&77), "what is wrong with it, a read says");
            assert_eq!(shown.len() + later.len(), KEYS);
            later.len()
        };
        assert_eq!((tried(false), tried(true)), (1, 97));
        for is_cold in [false, true] {
            core.store.value_log.all_cold.store(is_cold, Ordering::Relaxed);
            let before = counted();
            let mut found = vec![None; KEYS];
            core.get_each(&keys, &mut |number, value| {
                found[number] = Some(value.map(|value| value.map(<[u8]>::to_vec)));
            });
            for (number, found) in found.into_iter().enumerate() {
                match found.unwrap() {
                    Err(error) => {
                        assert_eq!((number, error.kind()), (77, ErrorKind::InvalidArgument));
                    }
                    Ok(found) => {
                        assert_eq!(found, (number % 2 == 0).then(|| value_of(number)), "{number}");
                    }
                }
            }
            let after = counted();
            assert_eq!((after.0 - before.0, after.1 - before.1), (100, 99));
            // All but the four whose values are in the index.
            assert_eq!(after.2 - before.2, if is_cold { 96 } else { 0 });
        }
    }
}
