//! Scans, a chunk at a time and in both directions.
//!
//! Invariants:
//! - between two chunks nothing is held; a chunk's memory is bounded by bytes, and its work by
//!   [`EXAMINED`] entries, tombstones included;
//! - the chunk waits for the word of every entry that it examined and no checkpoint has filed, tombstones
//!   too: a delete that a crash could undo must not hide a key;
//! - each key that is there from before the chunk to after it is delivered once;
//! - keys that have [expired](super::expire) are deleted before the chunk is delivered without them.

use std::sync::Arc;

use crate::api::{ScanChunk, ScanOptions};
use crate::core::Core;
use crate::error::{Error, ErrorKind, Result};
use crate::index::{Entry, RangeItem, RangeIter, Shard, Shut, Slot};
use crate::ops::expire::Expired;
use crate::ops::look_ahead::Left;
use crate::ops::scan_path::ScanPath;
use crate::options::Visibility;
use crate::stats::Counters;
use crate::sync::WordIndex;
use crate::sync::epoch::{self, Guard};
use crate::types::{KeyRange, Lsn};
use crate::value_log::{Access, Checksums, Location};

/// Most entries that one chunk examines.
const EXAMINED: usize = 1 << 16;
/// Size of a chunk when the caller does not say.
pub(super) const CHUNK_BYTES: usize = 1 << 20;

/// Whether a walk goes on after an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Walk {
    /// To the next entry.
    On,
    /// This was the last one.
    Stop,
}

/// An entry that a walk shows.
pub(crate) struct Visited<'a> {
    /// Its shard.
    pub(crate) shard: &'a Shard,
    /// Its key.
    pub(crate) key: &'a [u8],
    /// What the index says.
    pub(crate) entry: Entry,
    /// A checkpoint has made it durable.
    pub(crate) is_filed: bool,
    /// What the walk comes to soon, if that is known.
    pub(crate) ahead: Option<Entry>,
    /// Under which to read it.
    pub(crate) guard: &'a Guard,
}

/// Whom a walk shows what it comes to.
pub(super) trait Visitor {
    /// The next entry.
    fn visit(&mut self, visited: &Visited<'_>) -> Result<Walk>;

    /// After a value in the index that did not stop the walk: a visitor may go over those that follow by itself, at
    /// most `most` entries. Returns how many.
    #[inline]
    fn visit_more(&mut self, _entries: &mut RangeIter<'_>, _most: usize) -> usize {
        0
    }
}

impl<F: FnMut(&Visited<'_>) -> Result<Walk>> Visitor for F {
    #[inline]
    fn visit(&mut self, visited: &Visited<'_>) -> Result<Walk> {
        self(visited)
    }
}

/// How a walk goes.
#[derive(Clone, Copy)]
pub(super) struct Manner {
    /// From the end down.
    pub(super) reverse: bool,
    /// Passes over what is not served, and refuses what was sealed.
    pub(super) served_only: bool,
    /// Finds out what must be durable; else `visit` does, entry by entry.
    pub(super) settles: bool,
}

impl Manner {
    /// Forwards over what is served.
    pub(super) const SERVED: Self = Self { reverse: false, served_only: true, settles: true };
}

/// How far a walk came.
pub(crate) struct Walked {
    /// As in [`ScanChunk`].
    pub(crate) covered_to: Vec<u8>,
    /// Whether the range has been walked to its end.
    pub(crate) done: bool,
    /// What was seen is safe once this is durable; 0 if the visitor found that out.
    pub(crate) lsn: Lsn,
}

impl Core {
    /// The next part of a scan. One that meets an entry which cannot be read delivers what comes
    /// before it; the next one, which begins with it, is an error that names the key.
    pub(crate) fn scan(&self, options: &ScanOptions) -> Result<ScanChunk> {
        self.scan_noting(options, Checksums::Usual, None)
    }

    /// The same; `expiries` gets the time at which each entry expires (0: never).
    pub(crate) fn scan_noting(
        &self,
        options: &ScanOptions,
        checksums: Checksums,
        mut expiries: Option<&mut Vec<u64>>,
    ) -> Result<ScanChunk> {
        let mut expired = Vec::new();
        let (mut chunk, mut lsn) =
            self.scan_part(options, checksums, Some(&mut expired), expiries.as_deref_mut())?;
        if !expired.is_empty() {
            match self.expire(expired)? {
                Expired::Deleted(deleted) => lsn = lsn.max(deleted),
                Expired::Hidden => {}
                Expired::Stays => {
                    expiries.iter_mut().for_each(|expiries| expiries.clear());
                    (chunk, lsn) = self.scan_part(options, checksums, None, expiries)?;
                }
            }
        }
        self.wait_visible(lsn)?;
        Counters::add(&self.store.counters.scan_chunks, 1);
        Counters::add(&self.store.counters.scan_entries, chunk.entries.len() as u64);
        Ok(chunk)
    }

    /// The same without a wait for the log. Keys that have expired go to `expired`, if there is one.
    fn scan_part(
        &self,
        options: &ScanOptions,
        checksums: Checksums,
        mut expired: Option<&mut Vec<Vec<u8>>>,
        mut expiries: Option<&mut Vec<u64>>,
    ) -> Result<(ScanChunk, Lsn)> {
        let max_bytes = if options.max_bytes == 0 { CHUNK_BYTES } else { options.max_bytes };
        let mut entries: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        let mut bytes = 0;
        let mut full = false;
        let mut unreadable: Option<Vec<u8>> = None;
        let mut path = ScanPath::default();
        path.reader.checksums = checksums;
        // Before the index is looked at: a value that expires later may have been renewed by then, unseen.
        let past_ms = 1..=self.store.options.clock.now_ms();
        let mut walked = self.walk(&options.range, options.reverse, |visited| {
            let Visited { shard, key, entry, guard, .. } = *visited;
            let slot = entry.decode();
            // Whether a key is there that may expire, only its record can say.
            let is_read = !options.keys_only || entry.may_expire();
            if let (Slot::Value(at), true) = (slot, is_read) {
                self.note_scan_read(&mut path, shard, Location(at));
            }
            let value = if !is_read && !matches!(slot, Slot::Tombstone) {
                Some((Vec::new(), 0))
            } else {
                match self.store.read_slot(key, slot, Access::Scan(&mut path.reader), guard) {
                    Err(_) if !entries.is_empty() => {
                        unreadable = Some(key.to_vec());
                        return Ok(Walk::Stop);
                    }
                    value => value?,
                }
            };
            match (value, &mut expired) {
                (None, _) => {}
                (Some((_, expiry_ms)), Some(expired)) if past_ms.contains(&expiry_ms) => {
                    bytes += key.len();
                    expired.push(key.to_vec());
                }
                (Some((mut value, expiry_ms)), _) => {
                    if options.keys_only {
                        value = Vec::new();
                    }
                    bytes += key.len() + value.len();
                    entries.push((key.to_vec(), value));
                    if let Some(expiries) = &mut expiries {
                        expiries.push(expiry_ms);
                    }
                }
            }
            full = options.limit != 0 && entries.len() >= options.limit;
            if full || bytes >= max_bytes {
                return Ok(Walk::Stop);
            }
            if !path.is_quiet() {
                let last_bytes = entries.last().map_or(0, |(_, value)| value.len());
                let left = Left {
                    entries: options.left(entries.len()),
                    bytes: max_bytes - bytes,
                    last_bytes,
                };
                self.note_scan_passed(&mut path, key, left, options);
            }
            Ok(Walk::On)
        })?;
        if let Some(key) = unreadable {
            // In reverse the walk ends with the entry; what is delivered ends right behind it.
            walked.covered_to = key;
            walked.done = false;
            if options.reverse {
                walked.covered_to.push(0);
            }
        }
        let done = walked.done || full;
        Ok((ScanChunk { entries, covered_to: walked.covered_to, done }, walked.lsn))
    }

    /// Shows the entries of a range in order, tombstones included, until `visit` stops it or it
    /// has examined enough. The caller waits for the answer's LSN before it passes anything on.
    ///
    /// What is not served yet is passed over, unless gaps are refused. What was sealed ends the walk before it, or
    /// refuses it: its keys are somewhere else, and not none.
    pub(crate) fn walk(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: impl FnMut(&Visited<'_>) -> Result<Walk>,
    ) -> Result<Walked> {
        let settles = self.store.options.visibility == Visibility::Durable;
        self.walk_over(range, Manner { reverse, settles, ..Manner::SERVED }, visit)
    }

    /// With `refuse_gaps`, refuses a range of which these shards, which cover it in key order, leave keys out.
    #[inline]
    pub(super) fn check_gaps(&self, range: &KeyRange, shards: &[Arc<Shard>]) -> Result<()> {
        let reaches = |end: &Vec<u8>| end.is_empty() || !range.end.is_empty() && *end >= range.end;
        let is_whole = || {
            shards.first().is_some_and(|first| first.range.start <= range.start)
                && shards.windows(2).all(|pair| pair[0].range.end == pair[1].range.start)
                && shards.last().is_some_and(|last| reaches(&last.range.end))
        };
        if !self.store.options.refuse_gaps || range.is_empty() || is_whole() {
            return Ok(());
        }
        Err(Error::new(ErrorKind::NotServed, "keys of this range are not here: route elsewhere"))
    }

    /// The same over all that is here, served or not.
    pub(crate) fn walk_all(
        &self,
        range: &KeyRange,
        visit: impl FnMut(&Visited<'_>) -> Result<Walk>,
    ) -> Result<Walked> {
        self.walk_over(range, Manner { served_only: false, ..Manner::SERVED }, visit)
    }

    /// The same in any manner.
    pub(super) fn walk_over(
        &self,
        range: &KeyRange,
        manner: Manner,
        mut visit: impl FnMut(&Visited<'_>) -> Result<Walk>,
    ) -> Result<Walked> {
        self.walk_with(range, manner, &mut visit)
    }

    /// The same for any visitor.
    pub(super) fn walk_with(
        &self,
        range: &KeyRange,
        Manner { reverse, served_only, settles }: Manner,
        visitor: &mut impl Visitor,
    ) -> Result<Walked> {
        let mut words: Vec<WordIndex> = Vec::new();
        let mut examined = 0;
        let mut last_key: Option<Vec<u8>> = None;
        let mut sealed_at: Option<Vec<u8>> = None;
        let mut stopped = range.is_empty();
        if !stopped {
            // Held to the end of the chunk, so that what the index points to is not reused.
            let guard = epoch::pin();
            let table = self.store.table.view(&guard);
            let shards = table.covering(range);
            if served_only {
                self.check_gaps(range, shards)?;
            }
            'shards: for number in 0..shards.len() {
                let shard = &shards[if reverse { shards.len() - 1 - number } else { number }];
                if served_only && let Some(shut) = shard.gate.shut() {
                    if shut == Shut::Closed && !self.store.options.refuse_gaps {
                        continue;
                    }
                    if number == 0 {
                        return Err(shard.gate.not_served(shard.id));
                    }
                    let bound = if reverse { &shard.range.end } else { &shard.range.start };
                    sealed_at = Some(bound.clone());
                    stopped = true;
                    break;
                }
                let bundle = shard.view(&guard);
                self.note_scan(shard, bundle);
                let mut entries = RangeIter::new(bundle, range.overlap(&shard.range), reverse);
                while let Some(item) = entries.next() {
                    examined += 1;
                    if settles && !item.is_filed {
                        words.push(WordIndex::of(item.key));
                    }
                    let RangeItem { key, entry, is_filed, ahead, .. } = item;
                    let visited = Visited { shard, key, entry, is_filed, ahead, guard: &guard };
                    let walk = visitor.visit(&visited)?;
                    if walk == Walk::Stop || examined == EXAMINED {
                        last_key = Some(entries.into_key());
                        stopped = true;
                        break 'shards;
                    }
                    if entry.is_inline() {
                        examined += visitor.visit_more(&mut entries, EXAMINED - 1 - examined);
                    }
                }
            }
        }
        let covered_to = match last_key {
            _ if sealed_at.is_some() => sealed_at.unwrap_or_default(),
            Some(mut key) => {
                if !reverse {
                    key.push(0);
                }
                key
            }
            None if reverse => range.start.clone(),
            None => range.end.clone(),
        };
        words.sort_unstable();
        words.dedup();
        let lsn = words.iter().map(|word| self.stripes.settle(*word)).max().unwrap_or_default();
        // A stop may have been at the very last key that the range has room for.
        let far_end = if reverse { &range.start } else { &range.end };
        let done = !stopped || range.is_empty() || covered_to == *far_end;
        Ok(Walked { covered_to, done, lsn })
    }
}
