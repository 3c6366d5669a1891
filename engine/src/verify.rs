//! Reading everything and checking it, while the engine serves.
//!
//! Invariants: changes nothing; a record that changes while it is examined is examined again; the
//! work between two questions to `cancelled` is bounded.

use crate::api::VerifyReport;
use crate::checkpoint::manifest::index_path;
use crate::core::Core;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind, Result};
use crate::identity::{self, read_whole};
use crate::index::{Slot, decode};
use crate::jobs::ReadLimit;
use crate::ops::Walk;
use crate::recovery::load_manifest;
use crate::store::{Store, escape};
use crate::sync::epoch;
use crate::types::{CheckpointId, InstanceId, KeyRange};
use crate::value_log::Location;
use crate::wal;

/// Keys between two questions to `cancelled`.
const STEP_KEYS: usize = 1024;

impl Engine {
    /// Reads every record and index file and checks it; `cancelled` ends it with `Unavailable`.
    pub fn verify(&self, cancelled: &dyn Fn() -> bool) -> Result<VerifyReport> {
        self.verify_slowly(0, cancelled)
    }

    /// As [`verify`](Self::verify), reading at most so many bytes a second on average, 0: no limit. The log and
    /// each index file are read at once, and rested for then.
    pub fn verify_slowly(
        &self,
        bytes_per_second: u64,
        cancelled: &dyn Fn() -> bool,
    ) -> Result<VerifyReport> {
        self.core.verify(bytes_per_second, cancelled)
    }
}

impl Core {
    /// Checks every live record, every index file, the log as far as it is needed and durable, the
    /// headers of the value segments, manifest and identity.
    pub(crate) fn verify(
        &self,
        bytes_per_second: u64,
        cancelled: &dyn Fn() -> bool,
    ) -> Result<VerifyReport> {
        let limit = ReadLimit::new(bytes_per_second);
        let mut control = Control { core: self, cancelled, limit };
        let mut report = VerifyReport::default();
        let log_bytes = self.verify_files(&mut report);
        control.step(log_bytes)?;
        self.verify_index(&mut control, &mut report)?;
        let mut rest = KeyRange::all();
        loop {
            control.step(0)?;
            let mut keys: Vec<Vec<u8>> = Vec::with_capacity(STEP_KEYS);
            let walked = self.walk_all(&rest, |visited| {
                keys.push(visited.key.to_vec());
                Ok(if keys.len() == STEP_KEYS { Walk::Stop } else { Walk::On })
            })?;
            for key in &keys {
                let before = report.bytes;
                self.store.verify_key(key, &mut report);
                control.step(report.bytes - before)?;
            }
            if walked.done {
                return Ok(report);
            }
            rest.start = walked.covered_to;
        }
    }

    /// The bytes of log that were read.
    fn verify_files(&self, report: &mut VerifyReport) -> u64 {
        // Held so that no checkpoint replaces the manifest or recycles the log meanwhile.
        let _committed = self.checkpointing.lock();
        if let Err(error) = load_manifest(&*self.disk) {
            report.problems.push(error.to_string());
        }
        {
            // Held so that nobody stores another one meanwhile.
            let identity = self.identity.lock();
            match identity::load(&*self.disk) {
                Ok(stored) if stored == *identity => {}
                Ok(_) => {
                    let path = self.disk.root().join(identity::IDENTITY);
                    let what = "another identity than that of the open directory";
                    report.problems.push(Error::corrupt(&path, 16, what).to_string());
                }
                Err(error) => report.problems.push(error.to_string()),
            }
        }
        let own = self.store.value_log.check_own_files();
        report.problems.extend(own.iter().map(ToString::to_string));
        let (from, to) = (self.wal.stats().checkpoint_lsn, self.wal.durable_lsn());
        // Not counted: the records of the report are the live ones.
        if let Err(error) = wal::check(&*self.disk, from, to) {
            report.problems.push(error.to_string());
        }
        to.0.saturating_sub(from.0)
    }

    /// Checks the index files of all shards, one at a time, so that a checkpoint waits for one at most.
    fn verify_index(&self, control: &mut Control<'_>, report: &mut VerifyReport) -> Result<()> {
        let files: Vec<(InstanceId, CheckpointId)> = {
            let committed = self.checkpointing.lock();
            let chains = committed.files.iter();
            let files = chains.flat_map(|(instance, chain)| {
                chain.files.iter().map(move |file| (*instance, file.attempt))
            });
            files.collect()
        };
        for (instance, attempt) in files {
            control.step(0)?;
            let committed = self.checkpointing.lock();
            let chain = committed.files.get(&instance);
            if !chain.is_some_and(|chain| chain.files.iter().any(|file| file.attempt == attempt)) {
                // A checkpoint has written another one in its place, and removed it.
                continue;
            }
            let path = index_path(instance, attempt);
            let full_path = self.disk.root().join(&path);
            let read = read_whole(&*self.disk, &path);
            drop(committed);
            let read_bytes = read.as_ref().map_or(0, |bytes| bytes.len() as u64);
            if let Err(error) = read.and_then(|bytes| decode(&full_path, &bytes)) {
                report.problems.push(error.to_string());
            }
            control.step(read_bytes)?;
        }
        Ok(())
    }
}

/// Whether a verification goes on, and how fast.
struct Control<'a> {
    core: &'a Core,
    cancelled: &'a dyn Fn() -> bool,
    limit: ReadLimit,
}

impl Control<'_> {
    /// To be called after so many bytes were read, with nothing held that others wait for.
    fn step(&mut self, bytes: u64) -> Result<()> {
        let (requests, cancelled) = (&self.core.requests, self.cancelled);
        self.limit.after(bytes, |rest| {
            requests.pause(rest);
            !requests.is_closed() && !cancelled()
        });
        match cancelled() {
            true => Err(Error::new(ErrorKind::Unavailable, "the verification was cancelled")),
            false => Ok(()),
        }
    }
}

impl Store {
    /// Checks what the index says of a key and the record that it points to.
    pub(crate) fn verify_key(&self, key: &[u8], report: &mut VerifyReport) {
        loop {
            let guard = epoch::pin();
            let Ok(Some(slot)) = self.slot_of(key) else { return };
            let checked = match slot {
                Slot::Tombstone => return,
                Slot::Inline(_, len) => Ok(len),
                Slot::Value(at) => self.value_log.read_full_verify(Location(at), key, &guard),
            };
            match checked {
                Ok(value_bytes) => {
                    report.records += 1;
                    report.bytes += (key.len() + value_bytes) as u64;
                    return;
                }
                Err(error) => {
                    if self.slot_of(key).ok().flatten() == Some(slot) {
                        report.records += 1;
                        report.problems.push(format!("key \"{}\": {error}", escape(key)));
                        return;
                    }
                    // It moved on while it was read: look again.
                }
            }
        }
    }
}
