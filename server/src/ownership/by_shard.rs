//! The keys of a frame, checked and counted once for each shard, however they alternate between shards.
//!
//! Invariant: each key is refused, or counted, as if it were checked alone.

use vmemkv_proto::ApiError;
use vmemkv_proto::v1::RouteHint;

use super::table::{OwnedShard, ShardTable};

/// So many keys are sorted out at a time: a set of them is a word.
const TOGETHER: usize = u64::BITS as usize;

/// Tells `refuse` the place of each key that is not served here; counts the others as load of their shards.
pub(super) fn check(
    table: &ShardTable,
    keys: &[impl AsRef<[u8]>],
    routes: &[RouteHint],
    mut refuse: impl FnMut(usize, ApiError),
) {
    let shards = table.shards();
    for (part, keys) in keys.chunks(TOGETHER).enumerate() {
        let key = |place: usize| keys[place].as_ref();
        let mut homes = [0; TOGETHER];
        let homes = &mut homes[..keys.len()];
        homes.iter_mut().zip(keys).for_each(|(home, key)| *home = table.homes().of(key.as_ref()));
        let mut left = u64::MAX >> (TOGETHER - keys.len());
        while let Some(first) = places(left).next() {
            let mut alike = 1 << first;
            match table.check_key_of_frame(key(first), routes) {
                Err(error) => refuse(part * TOGETHER + first, error),
                Ok(owned) => {
                    // Halves have routes of their own.
                    if owned.is_whole() {
                        alike = those(left, |place| homes[place] == homes[first]);
                        if has_gap(shards, homes[first]) {
                            alike = those(alike, |place| owned.shard.contains(key(place)));
                        }
                    }
                    owned.requests.count_all(alike.count_ones(), places(alike).map(key));
                }
            }
            left &= !alike;
        }
    }
}

/// Whether keys can have this [home](super::homes) and lie outside it.
fn has_gap(shards: &[OwnedShard], home: usize) -> bool {
    let shard = &shards[home].shard;
    let reaches_next =
        shards.get(home + 1).map_or(shard.end.is_empty(), |next| next.shard.start == shard.end);
    !reaches_next || (home == 0 && !shard.start.is_empty())
}

/// The places in a set, ascending.
fn places(mut set: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let place = set.trailing_zeros() as usize;
        set &= set.checked_sub(1)?;
        Some(place)
    })
}

/// Those of a set of which something holds.
fn those(set: u64, holds: impl Fn(usize) -> bool) -> u64 {
    places(set).fold(0, |found, place| found | u64::from(holds(place)) << place)
}
