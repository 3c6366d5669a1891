//! RocksDB as a store, through its C API.
//!
//! Invariants: a write is synced before it is acknowledged; a condition is a read before the write,
//! as in the seeds' harness, so it holds only while no other thread writes the key.

mod ffi;
mod lent;
mod options;

use std::ffi::{CStr, CString, c_char};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::ptr;

use anyhow::{Result, bail, ensure};

use lent::{Cursor, Pinned};
use options::{Options, TUNED_BUFFER_BYTES, opens_what_was_used_again};

use super::rival::Configuration;
use super::{Pair, Store};

/// The version that is linked.
pub(super) const VERSION: &str = env!("ROCKSDB_VERSION");

/// An open database.
pub(super) struct RocksDb {
    database: *mut ffi::Database,
    read: *mut ffi::ReadOptions,
    /// Blob files are not read, by versions that can leave them out.
    keys: *mut ffi::ReadOptions,
    /// The log is synced.
    durable: *mut ffi::WriteOptions,
    /// Nothing is synced: `settle` makes such writes durable.
    load: *mut ffi::WriteOptions,
    configuration: Configuration,
}

// SAFETY: RocksDB takes calls for one database from any number of threads; the options are not
// changed once it is open.
unsafe impl Sync for RocksDb {}

impl RocksDb {
    /// Opens `dir`, which is there; with `blobs`, values have files of their own.
    pub(super) fn open(dir: &Path, configuration: Configuration, blobs: bool) -> Result<Self> {
        let options = Options::new(configuration, dir, blobs)?;
        let path = CString::new(dir.as_os_str().as_bytes())?;
        // SAFETY: options and path are there until the call returns.
        let database = checked(|complaint| unsafe {
            ffi::rocksdb_open(options.as_ptr(), path.as_ptr(), complaint)
        })?;
        // SAFETY: makes four objects, which `drop` destroys, and sets them.
        let (read, keys, durable, load) = unsafe {
            let durable = ffi::rocksdb_writeoptions_create();
            ffi::rocksdb_writeoptions_set_sync(durable, 1);
            let load = ffi::rocksdb_writeoptions_create();
            // Logs that are used again leave no choice.
            let without_log = configuration == Configuration::Seed;
            ffi::rocksdb_writeoptions_disable_WAL(load, without_log.into());
            let keys = ffi::rocksdb_readoptions_create();
            #[cfg(feature = "rivals")]
            ffi::rocksdb_readoptions_set_allow_unprepared_value(keys, 1);
            (ffi::rocksdb_readoptions_create(), keys, durable, load)
        };
        Ok(Self { database, read, keys, durable, load, configuration })
    }

    /// Hands over the value of a key where it lies; none if the key is absent.
    fn pinned(&self, key: &[u8]) -> Result<Option<Pinned>> {
        let (start, bytes) = parts(key);
        // SAFETY: database, options and key are there until the call returns.
        let slice = checked(|complaint| unsafe {
            ffi::rocksdb_get_pinned(self.database, self.read, start, bytes, complaint)
        })?;
        Ok((!slice.is_null()).then(|| Pinned(slice)))
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<()> {
        let ((key, key_bytes), (value, value_bytes)) = (parts(key), parts(value));
        // SAFETY: database, options, key and value are there until the call returns.
        checked(|complaint| unsafe {
            ffi::rocksdb_put(
                self.database,
                self.durable,
                key,
                key_bytes,
                value,
                value_bytes,
                complaint,
            );
        })
    }

    /// Writes what `fill` puts into a batch, without a sync.
    fn write_batch(&self, fill: impl FnOnce(*mut ffi::WriteBatch)) -> Result<()> {
        // SAFETY: makes a batch, which is destroyed below.
        let batch = unsafe { ffi::rocksdb_writebatch_create() };
        fill(batch);
        // SAFETY: database, options and batch are there until the call returns.
        let written = checked(|complaint| unsafe {
            ffi::rocksdb_write(self.database, self.load, batch, complaint);
        });
        // SAFETY: nobody has the batch any more.
        unsafe { ffi::rocksdb_writebatch_destroy(batch) };
        written
    }

    /// Writes the write buffer to a file, and begins another log.
    fn flush(&self) -> Result<()> {
        // SAFETY: the options are there until they are destroyed, after the call that takes them.
        unsafe {
            let options = ffi::rocksdb_flushoptions_create();
            let flushed =
                checked(|complaint| ffi::rocksdb_flush(self.database, options, complaint));
            ffi::rocksdb_flushoptions_destroy(options);
            flushed
        }
    }

    fn compact(&self) {
        // SAFETY: the database is there; a range without start and end is all keys.
        unsafe { ffi::rocksdb_compact_range(self.database, ptr::null(), 0, ptr::null(), 0) };
    }

    /// One of the numbers that RocksDB keeps about itself.
    fn property(&self, name: &CStr) -> Result<u64> {
        let mut value = 0;
        // SAFETY: the database is there, the name ends with a zero, and one number is written.
        let status = unsafe { ffi::rocksdb_property_int(self.database, name.as_ptr(), &mut value) };
        ensure!(status == 0, "RocksDB has no property {name:?}");
        Ok(value)
    }

    /// Takes the log to its usual length and ends it, with no trace in the data.
    fn use_up_log(&self) -> Result<()> {
        const KEY: &[u8] = b"~";
        let filler = [0; 4096];
        for _ in 0..TUNED_BUFFER_BYTES / filler.len() {
            let (data, bytes) = parts(&filler);
            // SAFETY: the batch is there, and copies the data.
            self.write_batch(|batch| unsafe {
                ffi::rocksdb_writebatch_put_log_data(batch, data, bytes);
            })?;
        }
        // An empty buffer is not flushed. This pair syncs the log, and comes to nothing in the flush.
        self.put(KEY, b"")?;
        let (key, bytes) = parts(KEY);
        // SAFETY: the batch is there, and copies the key.
        self.write_batch(|batch| unsafe {
            ffi::rocksdb_writebatch_singledelete(batch, key, bytes);
        })?;
        self.flush()
    }

    /// Hands the entries from `start` on to `read` while it says so. `options` are ours.
    fn visit(
        &self,
        options: *const ffi::ReadOptions,
        start: &[u8],
        mut read: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<()> {
        let (start, bytes) = parts(start);
        // SAFETY: database and options outlive the iterator, which `drop` destroys.
        let cursor = Cursor(unsafe { ffi::rocksdb_create_iterator(self.database, options) });
        // SAFETY: the iterator is there, and the key until the call returns.
        unsafe { ffi::rocksdb_iter_seek(cursor.0, start, bytes) };
        while let Some((key, value)) = cursor.entry() {
            if !read(key, value) {
                return Ok(());
            }
            // SAFETY: the iterator is at an entry, and nobody refers to that any more.
            unsafe { ffi::rocksdb_iter_next(cursor.0) };
        }
        // SAFETY: the iterator is there.
        checked(|complaint| unsafe { ffi::rocksdb_iter_get_error(cursor.0, complaint) })
    }
}

impl Store for RocksDb {
    fn load(&self, pairs: Vec<Pair>) -> Result<()> {
        self.write_batch(|batch| {
            for (key, value) in &pairs {
                let ((key, key_bytes), (value, value_bytes)) = (parts(key), parts(value));
                // SAFETY: the batch is there, and copies key and value.
                unsafe { ffi::rocksdb_writebatch_put(batch, key, key_bytes, value, value_bytes) };
            }
        })
    }

    fn unload(&self, keys: Vec<Vec<u8>>) -> Result<()> {
        self.write_batch(|batch| {
            for (key, bytes) in keys.iter().map(|key| parts(key)) {
                // SAFETY: the batch is there, and copies the key.
                unsafe { ffi::rocksdb_writebatch_delete(batch, key, bytes) };
            }
        })
    }

    fn settle(&self) -> Result<()> {
        self.flush()?;
        // The seeds' harness leaves its corpus as the load left it.
        if self.configuration == Configuration::Tuned {
            self.compact();
        }
        Ok(())
    }

    fn rest(&self) -> Result<()> {
        while self.property(c"rocksdb.compaction-pending")? > 0
            || self.property(c"rocksdb.num-running-compactions")? > 0
        {
            ensure!(self.property(c"rocksdb.background-errors")? == 0, "a compaction failed");
            std::thread::sleep(std::time::Duration::from_millis(250));
        }
        Ok(())
    }

    /// Only logs of the same process are used again, from its third one on.
    fn warm_up_writes(&self) -> Result<()> {
        if self.configuration == Configuration::Tuned && opens_what_was_used_again(VERSION) {
            self.use_up_log()?;
            self.use_up_log()?;
        }
        Ok(())
    }

    fn get(&self, key: &[u8], read: &mut dyn FnMut(&[u8])) -> Result<bool> {
        let found = self.pinned(key)?;
        if let Some(value) = &found {
            read(value.bytes());
        }
        Ok(found.is_some())
    }

    fn insert(&self, key: &[u8], value: &[u8]) -> Result<bool> {
        let is_absent = self.pinned(key)?.is_none();
        if is_absent {
            self.put(key, value)?;
        }
        Ok(is_absent)
    }

    fn update(&self, key: &[u8], value: &[u8]) -> Result<bool> {
        let is_there = self.pinned(key)?.is_some();
        if is_there {
            self.put(key, value)?;
        }
        Ok(is_there)
    }

    fn delete(&self, key: &[u8]) -> Result<bool> {
        let is_there = self.pinned(key)?.is_some();
        if is_there {
            let (key, bytes) = parts(key);
            // SAFETY: database, options and key are there until the call returns.
            checked(|complaint| unsafe {
                ffi::rocksdb_delete(self.database, self.durable, key, bytes, complaint);
            })?;
        }
        Ok(is_there)
    }

    fn scan(
        &self,
        start: &[u8],
        limit: usize,
        read: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<usize> {
        let mut entries = 0;
        if limit > 0 {
            self.visit(self.read, start, |key, value| {
                read(key, value);
                entries += 1;
                entries < limit
            })?;
        }
        Ok(entries)
    }

    fn count(&self) -> Result<u64> {
        let mut keys = 0;
        self.visit(self.keys, &[], |_, _| {
            keys += 1;
            true
        })?;
        Ok(keys)
    }

    fn defragment(self: Box<Self>) -> Result<()> {
        self.compact();
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(())
    }
}

impl Drop for RocksDb {
    fn drop(&mut self) {
        // SAFETY: made by `open`; no call is under way, and so no value or iterator is left, for
        // none outlives the call that made it.
        unsafe {
            ffi::rocksdb_close(self.database);
            ffi::rocksdb_readoptions_destroy(self.read);
            ffi::rocksdb_readoptions_destroy(self.keys);
            ffi::rocksdb_writeoptions_destroy(self.durable);
            ffi::rocksdb_writeoptions_destroy(self.load);
        }
    }
}

/// Bytes as C takes them.
fn parts(bytes: &[u8]) -> (*const c_char, usize) {
    (bytes.as_ptr().cast(), bytes.len())
}

/// Makes a call that may complain, and turns the complaint into an error.
fn checked<T>(call: impl FnOnce(ffi::Complaint) -> T) -> Result<T> {
    let mut complaint: *mut c_char = ptr::null_mut();
    let answer = call(&raw mut complaint);
    if complaint.is_null() {
        return Ok(answer);
    }
    // SAFETY: RocksDB leaves a string that ends with a zero byte and is ours to free.
    let text = unsafe {
        let text = CStr::from_ptr(complaint).to_string_lossy().into_owned();
        ffi::rocksdb_free(complaint.cast());
        text
    };
    bail!("RocksDB: {text}")
}
