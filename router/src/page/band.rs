//! The key space as a band: each shard, or as many neighbours as it takes to keep the band short.
//!
//! Invariants: the parts cover all shards, in key order, each once; there are at most [`MOST`] parts, and
//! those of a long band have as many shards each, to one.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::status::Figures;
use crate::state::Shard;
use crate::text;

/// How many parts a band has at most: a phone shows each with some 3 pixels.
const MOST: usize = 120;
/// How many owners of a part are told apart.
const OWNERS: usize = 6;

/// A shard, or neighbours.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Part {
    /// The shard's id; of neighbours, that of the first.
    pub(super) shard_id: String,
    /// How many shards it stands for.
    pub(super) shards: usize,
    /// Which keys.
    pub(super) keys: String,
    /// The numbers of the nodes that own them, with how many each: those with most first.
    pub(super) owners: Vec<(usize, usize)>,
    /// What they hold and do; `None`: not known.
    pub(super) figures: Option<Figures>,
}

/// The parts of all shards, which come in key order.
pub(super) fn parts(
    shards: &[Arc<Shard>],
    number_of: impl Fn(u64) -> usize,
    figures: impl Fn(&[Arc<Shard>]) -> Option<Figures>,
) -> Vec<Part> {
    let count = shards.len().min(MOST);
    let cut = |at: usize| at * shards.len() / count;
    let groups = (0..count).map(|at| &shards[cut(at)..cut(at + 1)]);
    let part = |group: &[Arc<Shard>]| {
        let (first, last) = (group.first()?, group.last()?);
        Some(Part {
            shard_id: first.shard_id.to_string(),
            shards: group.len(),
            keys: text::range(&first.start, &last.end),
            owners: owners(group.iter().map(|shard| number_of(shard.owner))),
            figures: figures(group),
        })
    };
    groups.filter_map(part).collect()
}

/// How many shards each node has, those with most first.
fn owners(numbers: impl Iterator<Item = usize>) -> Vec<(usize, usize)> {
    let mut shards: BTreeMap<usize, usize> = BTreeMap::new();
    for number in numbers {
        *shards.entry(number).or_default() += 1;
    }
    let mut owners: Vec<_> = shards.into_iter().collect();
    owners.sort_by_key(|(number, shards)| (std::cmp::Reverse(*shards), *number));
    owners.truncate(OWNERS);
    owners
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shards(count: u64, owner: impl Fn(u64) -> u64) -> Vec<Arc<Shard>> {
        let key = |at: u64| if at == 0 || at == count { String::new() } else { format!("{at:09}") };
        let shard = |at| Shard {
            shard_id: at + 1,
            start: key(at).into(),
            end: key(at + 1).into(),
            owner: owner(at),
            ..Shard::default()
        };
        (0..count).map(|at| Arc::new(shard(at))).collect()
    }

    fn of(shards: &[Arc<Shard>]) -> Vec<Part> {
        let keys =
            |group: &[Arc<Shard>]| Figures { keys: group.len() as u64, ..Figures::default() };
        parts(shards, |owner| usize::try_from(owner).unwrap(), |group| Some(keys(group)))
    }

    #[test]
    fn few_shards_are_shown_one_by_one() {
        assert!(of(&[]).is_empty());
        let one = of(&shards(1, |_| 7));
        assert_eq!((one.len(), one[0].keys.as_str()), (1, "all keys"));
        assert_eq!(one[0].owners, [(7, 1)]);
        let parts = of(&shards(MOST as u64, |at| at % 2));
        assert!(parts.len() == MOST && parts.iter().all(|part| part.shards == 1));
        assert_eq!((parts[3].shard_id.as_str(), &parts[3].owners[..]), ("4", &[(1, 1)][..]));
    }

    #[test]
    fn many_shards_are_grouped_evenly_and_none_is_left_out() {
        for count in [121, 1_000, 100_000] {
            let parts = of(&shards(count, |at| at % 10));
            assert_eq!(parts.len(), MOST);
            let sizes: Vec<_> = parts.iter().map(|part| part.shards).collect();
            assert_eq!(sizes.iter().sum::<usize>() as u64, count);
            assert!(sizes.iter().max().unwrap() - sizes.iter().min().unwrap() <= 1, "{sizes:?}");
            let keys = parts.iter().map(|part| part.figures.unwrap().keys);
            assert_eq!(keys.sum::<u64>(), count);
            assert!(parts.iter().all(|part| part.owners.len() <= OWNERS));
            assert!(parts[0].keys.starts_with("keys below"), "{}", parts[0].keys);
            assert!(parts[MOST - 1].keys.starts_with("keys from"));
        }
    }

    #[test]
    fn the_node_with_most_shards_comes_first() {
        assert_eq!(owners([3, 1, 1, 2, 3, 1].into_iter()), [(1, 3), (3, 2), (2, 1)]);
    }
}
