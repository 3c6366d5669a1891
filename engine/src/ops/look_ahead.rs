//! What a scan is about to read from the disk, asked for while it still reads what comes before.
//!
//! A device answers many reads in the time that one takes, but a scan reads one value after the other. So
//! a scan that had to wait for a value looks up in the index where the next ones lie, and asks for those that
//! are not in memory: by one read for each stretch of small ones.
//!
//! Invariants: a scan of values in memory pays a comparison for each entry; no more than [`MOST_ENTRIES`]
//! and about [`MOST_BYTES`] are asked for ahead, and hardly any beyond the part that is being delivered; a
//! damaged value is an error as if it had not been asked for.

use crate::api::ScanOptions;
use crate::core::Core;
use crate::index::Slot;
use crate::ops::scan::{Manner, Visited, Walk};
use crate::stats::Counters;
use crate::types::KeyRange;
use crate::value_log::{Fetch, Fetched, Location, ScanReader, ValueLog, is_large};

/// Entries that a scan looks ahead: a drive of a server answers so many reads at once, and more.
const MOST_ENTRIES: usize = 128;
/// Bytes of the values that are asked for at once.
const MOST_BYTES: u64 = 1 << 20;
/// One value that packs better says little of the next ones.
const LEAST_PACKING: f64 = 0.125;

/// What is still to be delivered, at most.
#[derive(Clone, Copy, Debug)]
pub(super) struct Left {
    pub(super) entries: usize,
    pub(super) bytes: usize,
    /// The length of the value that was delivered last.
    pub(super) last_bytes: usize,
}

/// How far a scan has looked ahead.
#[derive(Default)]
pub(super) struct LookAhead {
    /// What was not looked at; `None` until the scan has to wait for a value, and again after a look that
    /// found all of them in memory.
    rest: Option<KeyRange>,
    /// Entries looked at that the scan has not come to.
    ahead: usize,
    /// It looks again when half as many are left.
    most: usize,
    /// The value that was looked at last.
    last: Option<Location>,
    /// Stored bytes for each that is delivered, as in the value that was waited for: less than 1 if it was packed.
    packing: f64,
    /// The end of the scan was seen.
    is_over: bool,
}

impl LookAhead {
    /// Nothing is looked for, and nothing that was looked at is still to come.
    #[inline]
    pub(super) fn is_quiet(&self) -> bool {
        self.ahead == 0 && self.rest.is_none()
    }

    /// The scan goes on behind `key`. `waited_at`: where its value is, if it had to wait for it.
    #[inline]
    pub(super) fn passed(
        &mut self,
        core: &Core,
        reader: &mut ScanReader,
        key: &[u8],
        waited_at: Option<Location>,
        left: Left,
        options: &ScanOptions,
    ) {
        self.ahead = self.ahead.saturating_sub(1);
        // One that was asked for may still be on its way.
        if let Some(at) = waited_at
            && self.ahead == 0
            && self.rest.is_none()
        {
            self.rest = Some(behind(key, &options.range, options.reverse));
            self.last = waited_at;
            self.packing =
                (at.allocated() as f64 / left.last_bytes as f64).clamp(LEAST_PACKING, 1.0);
        }
        if self.rest.is_some() && !self.is_over && 2 * self.ahead <= self.most {
            self.look(core, reader, key, left, options);
        }
    }

    #[cold]
    fn look(
        &mut self,
        core: &Core,
        reader: &mut ScanReader,
        key: &[u8],
        left: Left,
        options: &ScanOptions,
    ) {
        let ScanOptions { reverse, keys_only, .. } = *options;
        let most = left.entries.min(MOST_ENTRIES).saturating_sub(self.ahead);
        let Some(rest) = self.rest.as_mut().filter(|_| most > 0) else { return };
        let (mut entries, mut fetched, mut bytes, mut run_bytes) = (0, 0, 0, 0);
        let wanted_bytes = (left.bytes as f64 * self.packing) as u64;
        let (log, last, mut fetch) = (&core.store.value_log, &mut self.last, Fetch::default());
        // Before the next is taken, so that a scan holds one buffer for them.
        reader.fetched = Fetched::default();
        let mut small = Small::default();
        let manner = Manner { reverse, settles: false, ..Manner::SERVED };
        let walked = core.walk_over(rest, manner, |&Visited { entry, .. }| {
            entries += 1;
            if let Slot::Value(at) = entry.decode()
                && (!keys_only || entry.may_expire())
            {
                let at = Location(at);
                let before = last.replace(at);
                if !is_large(at) {
                    small.push(at, before);
                    bytes += at.allocated();
                } else if before.is_some_and(|before| at.is_close_behind(before))
                    && log.fits_a_run(at)
                {
                    reader.expect_in_run(at);
                    run_bytes += at.allocated();
                } else if !log.expect_in_scan(&[at], &mut fetch).is_empty() {
                    fetched += 1;
                    bytes += at.allocated();
                }
            }
            let is_enough = bytes >= MOST_BYTES || bytes + run_bytes >= wanted_bytes;
            Ok(if entries == most || is_enough { Walk::Stop } else { Walk::On })
        });
        let (records, jumps) = small.ask_disk(log, &mut fetch, left.entries > MOST_ENTRIES);
        fetched += records;
        core.count_cold_jumps(key, jumps);
        self.ahead += entries;
        reader.fetched = fetch.finish();
        // The next look would put others in their place.
        self.most = if reader.fetched.is_empty() { self.ahead } else { 0 };
        Counters::add(&core.store.counters.scan_fetched, fetched);
        match walked {
            Ok(walked) if !walked.done && fetched > 0 => {
                *(if reverse { &mut rest.end } else { &mut rest.start }) = walked.covered_to;
            }
            walked => {
                // The scan itself hears of errors.
                self.is_over = walked.is_ok_and(|walked| walked.done);
                self.rest = None;
            }
        }
    }

    /// Whether the next entry was looked at.
    #[inline]
    pub(super) fn has_seen_next(&self) -> bool {
        self.ahead > 0
    }
}

/// The small records that one look has found.
#[derive(Default)]
struct Small {
    all: Vec<Location>,
    /// Those that lie apart from the one before them in the scan.
    jumps: Vec<Location>,
}

impl Small {
    fn push(&mut self, at: Location, before: Option<Location>) {
        self.all.push(at);
        if before.is_none_or(|before| !at.is_close_to(before)) {
            self.jumps.push(at);
        }
    }

    /// Asks for those that are not in memory; how many they are, and how many of them are jumps. `is_long`: the
    /// scan goes on behind them.
    fn ask_disk<'a>(
        mut self,
        log: &'a ValueLog,
        fetch: &mut Fetch<'a>,
        is_long: bool,
    ) -> (u64, u64) {
        self.all.sort_unstable_by_key(|at| at.0);
        self.jumps.sort_unstable_by_key(|at| at.0);
        let is_jump =
            |at: &&Location| self.jumps.binary_search_by_key(&at.0, |jump| jump.0).is_ok();
        let (mut records, mut jumps) = (0, 0);
        for stretch in self.all.chunk_by(|one, next| log.is_stretch(*one, *next)) {
            if is_long && 2 * stretch.iter().filter(|at| !is_jump(at)).count() > self.all.len() {
                // Its main way: windows that grow take more of it at once than a look sees.
                continue;
            }
            let cold = log.expect_in_scan(stretch, fetch);
            records += cold.len() as u64;
            jumps += cold.iter().filter(is_jump).count() as u64;
        }
        (records, jumps)
    }
}

/// What of `range` comes behind `key`.
fn behind(key: &[u8], range: &KeyRange, reverse: bool) -> KeyRange {
    let mut rest = range.clone();
    if reverse {
        rest.end = key.to_vec();
    } else {
        rest.start = [key, &[0]].concat();
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Condition;
    use crate::io::OsDisk;
    use crate::options::Options;
    use crate::recovery;
    use crate::sync::primitives::atomic::Ordering;
    use std::sync::Arc;

    const KEYS: u64 = 1009;

    type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

    fn key(number: u64) -> Vec<u8> {
        format!("key{number:05}").into_bytes()
    }

    fn value(number: u64) -> Vec<u8> {
        vec![number as u8; 500 + number as usize % 700]
    }

    /// Keys whose values lie apart, all below the base.
    fn filled(dir: &tempfile::TempDir) -> Core {
        let disk = Arc::new(OsDisk::new(dir.path()));
        let core = recovery::open(disk, Options::for_tests()).unwrap();
        for step in 0..KEYS {
            let number = step * 617 % KEYS;
            core.put(&key(number), &value(number), &Condition::None).unwrap();
        }
        core.checkpoint().unwrap();
        core
    }

    /// Scans with copies or without; the entries, and how many values were asked for ahead.
    fn scan(core: &Core, options: &ScanOptions, copies: bool) -> (Pairs, u64) {
        let fetched = || core.store.counters.snapshot().scan_fetched;
        let before = fetched();
        let entries = if copies {
            core.scan(options).unwrap().entries
        } else {
            let mut entries = Vec::new();
            let mut show = |key: &[u8], value: &[u8]| entries.push((key.to_vec(), value.to_vec()));
            core.scan_with(options, &mut show).unwrap();
            entries
        };
        (entries, fetched() - before)
    }

    #[test]
    fn a_cold_scan_asks_for_what_it_delivers_and_a_warm_one_for_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let core = filled(&dir);
        let all: Vec<_> = (0..KEYS).map(|number| (key(number), value(number))).collect();
        for (copies, reverse) in [(true, false), (true, true), (false, false), (false, true)] {
            let expected = |count: usize| -> Vec<_> {
                if reverse {
                    all.iter().rev().take(count).cloned().collect()
                } else {
                    all[..count].to_vec()
                }
            };
            core.store.value_log.all_cold.store(false, Ordering::Relaxed);
            let options = ScanOptions { reverse, ..ScanOptions::default() };
            assert_eq!(scan(&core, &options, copies), (expected(KEYS as usize), 0));
            core.store.value_log.all_cold.store(true, Ordering::Relaxed);
            let (entries, fetched) = scan(&core, &options, copies);
            assert!(entries == expected(KEYS as usize));
            // All but the first, and what happens to lie together.
            assert!((KEYS * 9 / 10..KEYS).contains(&fetched), "{fetched}");
            let options = ScanOptions { limit: 10, ..options };
            let (entries, fetched) = scan(&core, &options, copies);
            assert!(entries == expected(10));
            assert!((7..10).contains(&fetched), "{fetched} of 9");
            let options = ScanOptions { limit: 0, max_bytes: 4000, ..options };
            let (entries, fetched) = scan(&core, &options, copies);
            assert!(fetched <= 2 * entries.len() as u64, "{fetched} for {}", entries.len());
        }
    }

    #[test]
    fn large_values_in_order_are_not_asked_for_one_by_one_but_in_reverse() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(OsDisk::new(dir.path()));
        let core = recovery::open(disk, Options::for_tests()).unwrap();
        for number in 0..30 {
            core.put(&key(number), &[number as u8; 20_000], &Condition::None).unwrap();
        }
        core.checkpoint().unwrap();
        core.store.value_log.all_cold.store(true, Ordering::Relaxed);
        for copies in [true, false] {
            let (entries, fetched) = scan(&core, &ScanOptions::default(), copies);
            assert_eq!((entries.len(), fetched), (30, 0));
            let options = ScanOptions { reverse: true, ..ScanOptions::default() };
            let (entries, fetched) = scan(&core, &options, copies);
            assert_eq!(entries.len(), 30);
            assert!(fetched > 20, "{fetched}");
        }
    }

    #[test]
    fn a_damaged_value_is_an_error_though_it_was_asked_for_ahead() {
        let dir = tempfile::tempdir().unwrap();
        drop(filled(&dir));
        let folder = dir.path().join("t2");
        // One of the first: later ones lie in pages that came with others.
        let damaged = key(5);
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let mut bytes = std::fs::read(&path).unwrap();
            if let Some(at) = bytes.windows(damaged.len()).position(|window| window == damaged) {
                bytes[at + 100] ^= 1;
                std::fs::write(&path, bytes).unwrap();
            }
            let file = std::fs::File::open(&path).unwrap();
            file.sync_all().unwrap();
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        }
        let disk = Arc::new(OsDisk::new(dir.path()));
        let core = recovery::open(disk, Options::for_tests()).unwrap();
        let Some(Slot::Value(at)) = core.store.slot_of(&damaged).unwrap() else { panic!() };
        if !core.store.value_log.is_cold_base(Location(at)) {
            println!("this file system does not evict: the test shows nothing");
            return;
        }
        let mut options = ScanOptions::default();
        let mut entries = 0;
        let error = loop {
            match core.scan(&options) {
                Ok(chunk) => {
                    assert!(!chunk.done, "the damage was not seen");
                    entries += chunk.entries.len();
                    options.range.start = chunk.covered_to;
                }
                Err(error) => break error,
            }
        };
        assert_eq!((error.kind(), entries), (crate::error::ErrorKind::Corrupt, 5));
    }

    #[test]
    fn what_comes_behind_a_key_is_without_it() {
        let range = KeyRange::new(b"b".to_vec(), b"y".to_vec());
        let rest = behind(b"m", &range, false);
        assert!(!rest.contains(b"m") && rest.contains(b"m\0") && !rest.contains(b"y"));
        let rest = behind(b"m", &range, true);
        assert!(!rest.contains(b"m") && rest.contains(b"lz") && !rest.contains(b"a"));
    }
}
