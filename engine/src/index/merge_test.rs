//! Merges against a map, over and over, with nasty keys and cut ranges.

use std::cell::Cell;
use std::collections::BTreeMap;

use super::append_region::AppendRegion;
use super::entry::Entry;
use super::merge::{Tombstones, merge};
use super::sorted_region::{BLOCK_ENTRIES, SortedBuilder, SortedRegion};
use super::test_keys::{Random, nasty_keys, short_key};
use crate::types::KeyRange;

type Model = BTreeMap<Vec<u8>, Entry>;

fn contents(region: &SortedRegion) -> Model {
    let mut all = Model::new();
    let mut cursor = region.cursor();
    cursor.seek_first();
    while let (Some(key), Some(cell)) = (cursor.key(), cursor.cell()) {
        assert!(all.last_key_value().is_none_or(|(last, _)| last.as_slice() < key));
        all.insert(key.to_vec(), cell.load());
        cursor.next();
    }
    assert_eq!(all.len(), region.len());
    all
}

fn random_entry(random: &mut Random) -> Entry {
    match random.below(4) {
        0 => Entry::tombstone(),
        1 => Entry::inline(&random.next().to_le_bytes()[..random.below(9)]).unwrap(),
        _ => Entry::value(random.next()),
    }
}

#[test]
fn newest_wins_and_tombstones_go() {
    let keys = nasty_keys();
    for bloom in [false, true] {
        let mut random = Random(3 + u64::from(bloom));
        let mut sorted = SortedRegion::empty();
        let mut model = Model::new();
        for round in 0..60 {
            let frozen = AppendRegion::new(1000);
            // Some rounds touch a small part of the keys only.
            let from = random.below(keys.len());
            let span = if round % 3 == 0 { keys.len() } else { 1 + random.below(40) };
            for _ in 0..random.below(400) {
                let key = if random.below(5) == 0 {
                    short_key(&mut random)
                } else {
                    keys[(from + random.below(span)) % keys.len()].clone()
                };
                let entry = random_entry(&mut random);
                match frozen.find(&key) {
                    Some(cell) => cell.store(entry),
                    None => {
                        assert!(frozen.try_reserve(1));
                        frozen.insert(&key, entry);
                    }
                }
                model.insert(key, entry);
            }
            // In-place changes of the sorted region, as between two freezes.
            for _ in 0..random.below(20) {
                let key = &keys[random.below(keys.len())];
                if let (None, Some(cell)) = (frozen.find(key), sorted.find(key)) {
                    let entry = random_entry(&mut random);
                    cell.store(entry);
                    model.insert(key.clone(), entry);
                }
            }
            sorted =
                merge(Some(&frozen), &sorted, &KeyRange::all(), bloom, Tombstones::Drop, &|| ());
            model.retain(|_, entry| !entry.is_tombstone());
            assert!(contents(&sorted) == model, "round {round}");
            assert!(keys.iter().chain(model.keys()).all(|key| {
                sorted.find(key).map(|cell| cell.load()) == model.get(key).copied()
            }));
            assert_eq!(sorted.live(), model.len());
            assert_eq!(sorted.filter().is_some(), bloom);
        }
    }
}

#[test]
fn a_range_cuts_both_regions() {
    let keys = nasty_keys();
    let frozen = AppendRegion::new(keys.len());
    let mut first = AppendRegion::new(keys.len());
    for region in [&frozen, &first] {
        assert!(region.try_reserve(keys.len()));
    }
    for (n, key) in keys.iter().enumerate() {
        first.insert(key, Entry::value(n as u64));
        if n % 7 == 0 {
            frozen.insert(key, Entry::value(1_000_000 + n as u64));
        }
    }
    let sorted = merge(
        Some(&first),
        &SortedRegion::empty(),
        &KeyRange::all(),
        true,
        Tombstones::Drop,
        &|| (),
    );
    let whole =
        contents(&merge(Some(&frozen), &sorted, &KeyRange::all(), true, Tombstones::Drop, &|| ()));
    first = AppendRegion::new(1);
    let mut random = Random(5);
    for _ in 0..100 {
        let (a, b) = (&keys[random.below(keys.len())], &keys[random.below(keys.len())]);
        let range = KeyRange::new(a.min(b).clone(), a.max(b).clone());
        for frozen in [Some(&frozen), Some(&first), None] {
            let merged = contents(&merge(frozen, &sorted, &range, true, Tombstones::Drop, &|| ()));
            let source = match frozen {
                Some(region) if region.len() > 0 => &whole,
                _ => &contents(&sorted),
            };
            let inside = |(key, _): &(&Vec<u8>, &Entry)| range.contains(key);
            let expected: Model =
                source.iter().filter(inside).map(|(k, e)| (k.clone(), *e)).collect();
            assert!(merged == expected);
        }
    }
}

#[test]
fn a_small_merge_shares_what_it_does_not_touch() {
    let first = AppendRegion::new(64_000);
    assert!(first.try_reserve(64_000));
    (0..64_000u64).for_each(|n| first.insert(format!("{n:08}").as_bytes(), Entry::value(n)));
    let old = merge(
        Some(&first),
        &SortedRegion::empty(),
        &KeyRange::all(),
        true,
        Tombstones::Drop,
        &|| (),
    );
    let frozen = AppendRegion::new(10);
    assert!(frozen.try_reserve(10));
    (0..10).for_each(|n| frozen.insert(format!("00030000/{n}").as_bytes(), Entry::value(n)));
    let new = merge(Some(&frozen), &old, &KeyRange::all(), true, Tombstones::Drop, &|| ());
    assert_eq!(new.len(), 64_010);
    let shared =
        new.blocks().iter().filter(|block| old.blocks().iter().any(|old| old.is(block))).count();
    assert!(shared >= old.blocks().len() - 2, "{shared} of {} blocks", old.blocks().len());
    // Deletions must not leave crumbs behind.
    let mut region = new;
    for round in 0..20 {
        let frozen = AppendRegion::new(4000);
        assert!(frozen.try_reserve(3200));
        (0..64_000u64)
            .filter(|n| n % 20 == round)
            .for_each(|n| frozen.insert(format!("{n:08}").as_bytes(), Entry::tombstone()));
        region = merge(Some(&frozen), &region, &KeyRange::all(), true, Tombstones::Drop, &|| ());
        let average = region.len() / region.blocks().len();
        assert!(average >= BLOCK_ENTRIES / 3 || region.len() < 64, "{average} entries a block");
    }
    assert_eq!(region.len(), 10);
}

/// An entry, and whether it is in no index file yet.
type Filed = BTreeMap<Vec<u8>, (Entry, bool)>;

/// What a merge of these is to give: entry by entry, as the module's text says it.
fn merged_by_rule(old: &Filed, newer: &Model, range: &KeyRange, tombstones: Tombstones) -> Filed {
    let mut all = old.clone();
    all.extend(newer.iter().map(|(key, entry)| (key.clone(), (*entry, true))));
    all.retain(|key, (entry, changed)| {
        let waits = tombstones == Tombstones::KeepUnsaved && *changed && old.contains_key(key);
        range.contains(key) && (!entry.is_tombstone() || waits)
    });
    all
}

#[test]
fn changed_bits_and_waiting_tombstones_pass_through_any_merge() {
    let keys = nasty_keys();
    for seed in 1..=200 {
        let mut random = Random(seed);
        // From blocks that stay whole to ones of which each entry is replaced.
        let rarity = [1, 3, 40, 500][random.below(4)];
        let (mut old, mut newer) = (Filed::new(), Model::new());
        for key in &keys {
            if random.below(4) > 0 {
                let is_plain = random.below(rarity) > 0;
                let entry = if is_plain { Entry::value(7) } else { random_entry(&mut random) };
                old.insert(key.clone(), (entry, random.below(2) == 0));
            }
            if random.below(rarity) == 0 {
                newer.insert(key.clone(), random_entry(&mut random));
            }
        }
        // With room in the filter it goes on, without it is made anew.
        let mut builder = SortedBuilder::new(old.len() / (1 + random.below(2)), seed % 5 > 0);
        old.iter().for_each(|(key, (entry, changed))| builder.push(key, *entry, *changed));
        let sorted = builder.finish();
        let frozen = AppendRegion::new(keys.len());
        assert!(frozen.try_reserve(newer.len()));
        newer.iter().for_each(|(key, entry)| frozen.insert(key, *entry));
        let (a, b) = (&keys[random.below(keys.len())], &keys[random.below(keys.len())]);
        let cut = KeyRange::new(a.min(b).clone(), a.max(b).clone());
        for range in [KeyRange::all(), cut] {
            for tombstones in [Tombstones::KeepUnsaved, Tombstones::Drop] {
                let merged =
                    merge(Some(&frozen), &sorted, &range, seed % 7 > 0, tombstones, &|| ());
                let expected = merged_by_rule(&old, &newer, &range, tombstones);
                let mut cursor = merged.cursor();
                cursor.seek_first();
                for (key, (entry, changed)) in &expected {
                    assert!(cursor.key() == Some(key), "seed {seed}: a key is lost, or left over");
                    assert_eq!(cursor.is_changed(), *changed, "seed {seed}");
                    // By way of the filter and the marks.
                    assert_eq!(
                        merged.find(key).map(|cell| cell.load()),
                        Some(*entry),
                        "seed {seed}"
                    );
                    cursor.next();
                }
                let dead = expected.values().filter(|(entry, _)| entry.is_tombstone()).count();
                assert_eq!(
                    (merged.len(), merged.tombstones()),
                    (expected.len(), dead),
                    "seed {seed}"
                );
            }
        }
    }
}

#[test]
fn a_merge_lets_others_in_every_few_hundred_entries() {
    let mut builder = SortedBuilder::new(10_000, true);
    (0..10_000).for_each(|n| builder.push(format!("{n:05}").as_bytes(), Entry::value(n), false));
    let old = builder.finish();
    // One for each block: all old entries are copied, in few runs.
    let frozen = AppendRegion::new(200);
    assert!(frozen.try_reserve(200));
    for n in 0..200 {
        frozen.insert(format!("{:05}/", 50 * n + 25).as_bytes(), Entry::value(n));
    }
    let calls = Cell::new(0);
    let between = || calls.set(calls.get() + 1);
    merge(Some(&frozen), &old, &KeyRange::all(), true, Tombstones::Drop, &between);
    assert!((30..60).contains(&calls.get()), "{calls:?}");
}
