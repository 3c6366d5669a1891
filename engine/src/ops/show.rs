//! Scans that show their entries instead of copying them.
//!
//! Invariants: as those of [a scan](super::scan). An entry is shown only when it is durable; the first that
//! is not, and all behind it, are copied, so that one wait for the log does for them, with nothing held. So it
//! is with the first that has expired, which has to be deleted.

use crate::api::{ScanEnd, ScanOptions};

use crate::core::Core;
use crate::error::Result;
use crate::index::{Entry, RangeIter, Shard, Slot};
use crate::ops::look_ahead::Left;
use crate::ops::scan::{CHUNK_BYTES, Manner, Visited, Visitor, Walk};
use crate::ops::scan_path::ScanPath;
use crate::stats::Counters;
use crate::sync::WordIndex;
use crate::sync::epoch::Guard;
use crate::value_log::{Access, Location};

/// Size of a part when the caller does not say: more than of copies, for it takes no memory.
const SHOWN_BYTES: usize = 8 * CHUNK_BYTES;

/// Takes an entry.
type Show<'a> = dyn FnMut(&[u8], &[u8]) + 'a;

/// Why no more entries are shown where they lie.
enum End {
    /// The range, or what was asked for, is at its end.
    Reached,
    /// This key waits for the log, or is to be deleted.
    Undurable(Vec<u8>),
    /// This key's value cannot be read.
    Unreadable(Vec<u8>),
}

/// A record that a scan has come to.
struct Wanted {
    at: Location,
    /// What the scan comes to soon.
    ahead: Option<Entry>,
    /// Only for its expiry.
    keys_only: bool,
}

/// What a scan has shown, and what it needs to go on.
struct Shower<'a> {
    core: &'a Core,
    options: &'a ScanOptions,
    max_bytes: usize,
    show: &'a mut Show<'a>,
    entries: usize,
    bytes: usize,
    /// As many were shown as were asked for.
    full: bool,
    end: End,
    path: ScanPath,
    buffer: Vec<u8>,
}

impl Visitor for Shower<'_> {
    #[inline]
    fn visit(&mut self, visited: &Visited<'_>) -> Result<Walk> {
        let Visited { shard, key, is_filed, guard, .. } = *visited;
        let (core, keys_only) = (self.core, self.options.keys_only);
        let slot = visited.entry.decode();
        let value = match &slot {
            Slot::Tombstone => None,
            _ if keys_only && !visited.entry.may_expire() => Some(&[][..]),
            Slot::Inline(bytes, len) => Some(&bytes[..*len]),
            Slot::Value(at) => {
                let at = Wanted { at: Location(*at), ahead: visited.ahead, keys_only };
                match core.view_in_scan(at, shard, key, &mut self.path, &mut self.buffer, guard) {
                    Err(_) if self.entries > 0 => {
                        self.end = End::Unreadable(key.to_vec());
                        return Ok(Walk::Stop);
                    }
                    found => {
                        let (value, expiry_ms) = found?;
                        if core.is_past(expiry_ms) {
                            self.end = End::Undurable(key.to_vec());
                            return Ok(Walk::Stop);
                        }
                        Some(if keys_only { &[][..] } else { value })
                    }
                }
            }
        };
        // Behind the look at the value. Tombstones too: what a crash could undo must not hide a key.
        if !is_filed && !core.is_visible(WordIndex::of(key)) {
            self.end = End::Undurable(key.to_vec());
            return Ok(Walk::Stop);
        }
        let last_bytes = value.map_or(0, <[u8]>::len);
        if let Some(value) = value {
            (self.show)(key, value);
            self.entries += 1;
            self.bytes += key.len() + value.len();
        }
        self.full = self.options.limit != 0 && self.entries >= self.options.limit;
        if self.full || self.bytes >= self.max_bytes {
            return Ok(Walk::Stop);
        }
        if !self.path.is_quiet() {
            let left = Left {
                entries: self.options.left(self.entries),
                bytes: self.max_bytes - self.bytes,
                last_bytes,
            };
            core.note_scan_passed(&mut self.path, key, left, self.options);
        }
        Ok(Walk::On)
    }

    /// Values in the index need none of the above: with small ones, that is most of what a scan does.
    #[inline]
    fn visit_more(&mut self, entries: &mut RangeIter<'_>, most: usize) -> usize {
        if self.options.keys_only || !self.path.is_quiet() {
            return 0;
        }
        // The last one stops the walk.
        let most = most.min(self.options.left(self.entries) - 1);
        let (shown, bytes) =
            entries.show_inline(most, self.max_bytes - self.bytes, &mut *self.show);
        self.entries += shown;
        self.bytes += bytes;
        shown
    }
}

impl Core {
    /// Shows the next part of a scan. As with [`scan`](Self::scan), one that meets an entry which cannot be
    /// read ends before it, and the next one is an error.
    pub(crate) fn scan_with(&self, options: &ScanOptions, show: &mut Show<'_>) -> Result<ScanEnd> {
        let mut shower = Shower {
            core: self,
            options,
            max_bytes: if options.max_bytes == 0 { SHOWN_BYTES } else { options.max_bytes },
            show: &mut *show,
            entries: 0,
            bytes: 0,
            full: false,
            end: End::Reached,
            path: ScanPath::default(),
            buffer: Vec::new(),
        };
        let manner = Manner { reverse: options.reverse, settles: false, ..Manner::SERVED };
        let walked = self.walk_with(&options.range, manner, &mut shower)?;
        let Shower { max_bytes, entries, bytes, full, end, path, .. } = shower;
        // Its buffers are not held through a wait for the log.
        drop(path);
        let counters = &self.store.counters;
        // The rest of a part is counted by `scan`.
        let is_whole = !matches!(end, End::Undurable(_));
        Counters::add(&counters.scan_chunks, u64::from(is_whole));
        Counters::add(&counters.scan_entries, entries as u64);
        match end {
            End::Reached => {
                Ok(ScanEnd { covered_to: walked.covered_to, done: walked.done || full, entries })
            }
            End::Unreadable(key) => {
                let covered_to = bound_at(key, options.reverse);
                Ok(ScanEnd { covered_to, done: false, entries })
            }
            End::Undurable(key) => {
                let limit = options.limit.saturating_sub(entries);
                let most_bytes = (max_bytes - bytes).min(CHUNK_BYTES.max(options.max_bytes));
                let mut rest = ScanOptions { limit, max_bytes: most_bytes, ..options.clone() };
                let bound = bound_at(key, options.reverse);
                *(if options.reverse { &mut rest.range.end } else { &mut rest.range.start }) =
                    bound.clone();
                let chunk = match self.scan(&rest) {
                    Err(_) if entries > 0 => {
                        return Ok(ScanEnd { covered_to: bound, done: false, entries });
                    }
                    chunk => chunk?,
                };
                chunk.entries.iter().for_each(|(key, value)| show(key, value));
                let entries = entries + chunk.entries.len();
                Ok(ScanEnd { covered_to: chunk.covered_to, done: chunk.done, entries })
            }
        }
    }

    /// The value of an entry that a scan has come to.
    // Into the walk: an answer that goes through memory is stored in parts and loaded whole, and that stalls.
    #[inline(always)]
    fn view_in_scan<'a>(
        &'a self,
        Wanted { at, ahead, keys_only }: Wanted,
        shard: &Shard,
        key: &[u8],
        path: &'a mut ScanPath,
        buffer: &'a mut Vec<u8>,
        guard: &'a Guard,
    ) -> Result<(&'a [u8], u64)> {
        let ahead = match ahead.map(Entry::decode) {
            Some(Slot::Value(ahead)) => Some(Location(ahead)),
            _ => None,
        };
        if let Some(ahead) = ahead {
            self.store.value_log.prefetch(ahead);
        }
        self.note_scan_read(path, shard, at);
        if let Some(found) = self.store.value_log.view_at_once(at, key, &mut path.reader, guard) {
            // Only behind a record that was read where it lies: then the next is likely to be in memory, too.
            if let (Some(ahead), false) = (ahead, keys_only) {
                self.store.value_log.prefetch_rest(ahead);
            }
            return Ok(found);
        }
        self.store.view_value(key, at, Access::Scan(&mut path.reader), buffer, guard)
    }
}

/// The bound of a range whose next entry is `key`.
fn bound_at(mut key: Vec<u8>, reverse: bool) -> Vec<u8> {
    // The end of a range is not in it.
    if reverse {
        key.push(0);
    }
    key
}
