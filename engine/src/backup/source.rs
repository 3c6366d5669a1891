//! The side that is copied: a directory in use, read file by file.
//!
//! A copy is what a crash would leave at one position of the log: the files of a checkpoint, and the log
//! from there to that position with the values that it refers to. So it opens like any directory after
//! a crash, and has all changes of a shard up to one revision, and none behind it.
//!
//! Invariants: readers and writers wait for nothing but the checkpoint's own freeze; of what the older copy
//! has, nothing is read: an index file has a name for ever, and a value segment never changes below its
//! base as long as every manifest names it.

use std::collections::BTreeMap;
use std::path::Path;

use super::held::{Held, Position};
use super::state::{BackupShard, BackupState, STATE};
use super::{BackupOptions, BackupPart, ledger};
use crate::checkpoint::manifest::{MANIFEST, Manifest, ManifestShard, index_path};
use crate::core::Core;
use crate::error::{Error, ErrorKind, Result};
use crate::identity::{self, IDENTITY, read_whole};
use crate::index::{RevisionCounter, Shard, decode};
use crate::jobs::ReadLimit;
use crate::jobs::pace::{POLITE, Pace};
use crate::types::Lsn;
use crate::value_log::{Location, segment_path};
use crate::wal::Wal;

/// Bytes that are read at once.
const PIECE_BYTES: u64 = 256 << 10;

/// Takes the parts of a copy, one after the other; an error ends it.
pub(super) type Take<'a> = dyn FnMut(&BackupPart<'_>) -> Result<()> + 'a;

impl Core {
    /// See [`Engine::backup`](crate::Engine::backup).
    pub(crate) fn backup(
        &self,
        options: &BackupOptions,
        take: &mut Take<'_>,
    ) -> Result<BackupState> {
        let was_full = self.space.is_full();
        let (held, manifest, (lsn, shards)) = Held::begin(self)?;
        self.wal.wait(lsn)?;
        let identity = {
            // Held so that nobody stores another one meanwhile.
            let _identity = self.identity.lock();
            (identity::load(&*self.disk)?, read_whole(&*self.disk, IDENTITY.as_ref())?)
        };
        let state = BackupState {
            id: identity::new_id()?,
            node_id: identity.0.node_id,
            cluster_id: identity.0.cluster_id,
            lineage: manifest.revision_floor.0,
            checkpoint: manifest.checkpoint.0,
            lsn,
            segments: manifest.segments.iter().map(|s| (s.segment, s.base_bytes)).collect(),
            shards,
        };
        let known = ledger::enter(&*self.disk, state.id);
        let older = options.older.as_ref().filter(|older| {
            let is_of_this = (older.node_id, older.lineage) == (state.node_id, state.lineage);
            is_of_this && older.checkpoint <= state.checkpoint && known.contains(&older.id)
        });
        if options.older.is_some() && older.is_none() {
            tracing::warn!("the backup before is not known to this directory: all is copied anew");
        }
        let none = BackupState::default();
        let older = older.unwrap_or(&none);
        let duty = || if self.space.holds_up_writers() { 1.0 } else { POLITE };
        let limit = ReadLimit::new(options.bytes_per_second);
        let pace = Pace::new(self, &duty);
        let mut out = Out { core: self, pace, take, was_full, limit };

        let ends = self.copy_log(&manifest, lsn, &mut out)?;
        held.let_log_go();
        self.copy_index(&manifest, older, &mut out)?;
        held.let_index_go();
        self.copy_values(&manifest, older, ends, &held, &mut out)?;
        out.whole(IDENTITY, &identity.1)?;
        out.whole(STATE, state.encode().as_bytes())?;
        out.whole(MANIFEST, &manifest.encode())?;
        Ok(state)
    }

    /// The end of the log at a moment at which nobody takes a revision, and the shards that are served
    /// then, with theirs.
    pub(super) fn position(&self) -> Position {
        // Held so that these are the shards of that position.
        let _state = self.table_lock.lock();
        let table = self.store.table.load_full();
        let counters: Vec<&RevisionCounter> =
            table.shards().iter().map(|shard| &shard.revision).collect();
        RevisionCounter::lock_all(&counters, |locked| {
            let describe = |(at, shard): (usize, &std::sync::Arc<Shard>)| BackupShard {
                id: shard.id,
                epoch: shard.epoch(),
                revision: locked.last(at),
                range: shard.range.clone(),
            };
            let shards = table.shards().iter().enumerate();
            let served = shards.filter(|(_, shard)| shard.gate.serves());
            (self.wal.appended_lsn(), served.map(describe).collect())
        })
    }

    /// Copies the log from the checkpoint to `lsn`; how far it refers into which value segments.
    fn copy_log(
        &self,
        manifest: &Manifest,
        lsn: Lsn,
        out: &mut Out<'_, '_>,
    ) -> Result<BTreeMap<u32, u64>> {
        let from = manifest.checkpoint_lsn;
        let (name, bytes) = (Wal::extract_path(), Wal::extract_bytes(from, lsn));
        let name = name.display().to_string();
        let log = &self.store.value_log;
        let (mut ends, mut at) = (BTreeMap::new(), 0);
        let mut see = |location: Location| {
            let end = log.offset_in_segment(location) + location.allocated();
            let known: &mut u64 = ends.entry(log.segment_of(location)).or_default();
            *known = end.max(*known);
        };
        self.wal.extract(
            from,
            lsn,
            &mut |found| see(Location(found.at.location)),
            &mut |data| {
                // One record may be longer than a part.
                for data in data.chunks(out.piece_bytes()) {
                    let (file, offset) = (name.as_str(), at);
                    at += data.len() as u64;
                    let ends = at == bytes;
                    out.send(&BackupPart {
                        file,
                        offset,
                        data,
                        kept_bytes: 0,
                        ends,
                        file_bytes: bytes,
                    })?;
                }
                Ok(())
            },
        )?;
        Ok(ends)
    }

    fn copy_index(
        &self,
        manifest: &Manifest,
        older: &BackupState,
        out: &mut Out<'_, '_>,
    ) -> Result<()> {
        let mut outcome = Ok(());
        for shard in &manifest.shards {
            for index_file in &shard.files {
                let path = index_path(shard.instance, index_file.attempt);
                let (name, bytes) = (path.display().to_string(), index_file.bytes);
                if index_file.attempt.0 <= older.checkpoint {
                    out.kept(&name, bytes, bytes)?;
                    continue;
                }
                match self.read_index(&path, bytes) {
                    Ok(content) if outcome.is_ok() => out.whole(&name, &content)?,
                    // Goes on, so that one more backup does for all that is damaged.
                    Ok(_) => {}
                    Err(damage) => outcome = Err(self.heal_index(shard, &damage)),
                }
            }
        }
        outcome
    }

    /// An index file, checked. Only an open reads it otherwise: a copy that does not open would take the place of one
    /// that does.
    fn read_index(&self, path: &Path, bytes: u64) -> Result<Vec<u8>> {
        let wrong = |error| Error::io("read", self.disk.root().join(path), &error);
        let file = self.disk.open(path).map_err(wrong)?;
        let mut content = vec![0; bytes as usize];
        for (piece, number) in content.chunks_mut(PIECE_BYTES as usize).zip(0..) {
            file.read_once(number * PIECE_BYTES, piece).map_err(wrong)?;
        }
        decode(&file.path(), &content)?;
        Ok(content)
    }

    /// Has the next checkpoint write a shard's index anew, from memory; what to tell of the `damage`.
    fn heal_index(&self, shard: &ManifestShard, damage: &Error) -> Error {
        let mut committed = self.checkpointing.lock();
        if let Some(chain) = committed.files.get_mut(&shard.instance)
            && let Some(shard) = self.store.table.load().get(shard.id)
        {
            chain.rewrite = true;
            shard.mark_dirty();
        }
        let what = format!(
            "{}; back up again, which writes it anew, and check the drive",
            damage.message()
        );
        Error::new(damage.kind(), what)
    }

    /// Copies of each value segment what never changes, and behind it what the log refers to.
    fn copy_values(
        &self,
        manifest: &Manifest,
        older: &BackupState,
        mut ends: BTreeMap<u32, u64>,
        held: &Held<'_>,
        out: &mut Out<'_, '_>,
    ) -> Result<()> {
        let segment_bytes = manifest.value_segment_bytes;
        let mut copy = |segment: u32, kept: u64, base: u64, end: u64| -> Result<()> {
            let name = segment_path(segment).display().to_string();
            let log = &self.store.value_log;
            let mut read =
                |offset: u64, buffer: &mut [u8]| log.read_segment(segment, offset, buffer);
            if kept > 0 {
                out.kept(&name, kept, segment_bytes)?;
            }
            // Two runs: only the first one is of use to the next copy.
            for run in [kept..base, base..end] {
                if run.start < run.end {
                    out.run(&name, run, segment_bytes, &mut read)?;
                }
            }
            held.let_segment_go(segment);
            Ok(())
        };
        for (base, birth) in manifest.segments_born() {
            let bytes = u64::from(base.base_bytes);
            let kept = u64::from(older.has_of_segment(base.segment, birth.0));
            let kept = if kept > bytes { 0 } else { kept };
            copy(base.segment, kept, bytes, ends.remove(&base.segment).unwrap_or(0))?;
        }
        ends.into_iter().try_for_each(|(segment, end)| copy(segment, 0, 0, end))
    }
}

/// Where the parts go, and how fast.
struct Out<'a, 't> {
    core: &'a Core,
    pace: Pace<'a>,
    take: &'a mut Take<'t>,
    /// Puts were refused for want of space when it began.
    was_full: bool,
    limit: ReadLimit,
}

impl Out<'_, '_> {
    fn send(&mut self, part: &BackupPart<'_>) -> Result<()> {
        if self.core.requests.is_closed() {
            return Err(Error::new(ErrorKind::Unavailable, "the engine closes"));
        }
        if !self.was_full && self.core.space.is_full() {
            let what = "the disk has become full while a backup held what could be freed: it is given up; \
                        try again when there is space";
            return Err(Error::new(ErrorKind::DiskFull, what));
        }
        self.pace.ask(|| (self.take)(part))?;
        let bytes = part.data.len() as u64;
        self.pace.step(bytes);
        let requests = &self.core.requests;
        self.limit.after(bytes, |rest| {
            requests.pause(rest);
            !requests.is_closed()
        });
        Ok(())
    }

    /// Bytes of a part: so few that a slow copy hears soon that nobody wants it any more.
    fn piece_bytes(&self) -> usize {
        let most = match self.limit.bytes_per_second() {
            0 => PIECE_BYTES,
            limit => limit / 8,
        };
        most.clamp(1, PIECE_BYTES) as usize
    }

    /// The older copy has the first `bytes` of a file.
    fn kept(&mut self, file: &str, bytes: u64, file_bytes: u64) -> Result<()> {
        let kept =
            BackupPart { file, offset: 0, data: &[], kept_bytes: bytes, ends: true, file_bytes };
        self.send(&kept)
    }

    fn whole(&mut self, file: &str, data: &[u8]) -> Result<()> {
        let bytes = data.len() as u64;
        self.run(file, 0..bytes, bytes, &mut |offset, buffer| {
            let from = offset as usize;
            buffer.copy_from_slice(&data[from..from + buffer.len()]);
            Ok(())
        })
    }

    /// Sends a run of bytes of a file.
    fn run(
        &mut self,
        file: &str,
        run: std::ops::Range<u64>,
        file_bytes: u64,
        read: &mut dyn FnMut(u64, &mut [u8]) -> Result<()>,
    ) -> Result<()> {
        let mut buffer = vec![0; self.piece_bytes()];
        let mut offset = run.start;
        loop {
            let len = (run.end - offset).min(buffer.len() as u64) as usize;
            let data = &mut buffer[..len];
            read(offset, data)?;
            let next = offset + data.len() as u64;
            let ends = next == run.end;
            self.send(&BackupPart { file, offset, data, kept_bytes: 0, ends, file_bytes })?;
            if ends {
                return Ok(());
            }
            offset = next;
        }
    }
}
