//! How RocksDB is set. `docs/benchmarks/rivals.md` has the same lists in words.
//!
//! Invariant: both configurations store values uncompressed, as ours does, for they are random bytes.

use std::ffi::{c_int, c_uchar};
use std::path::Path;

use anyhow::Result;

use super::ffi;
use crate::store::rival::Configuration;
use crate::system;

const MIB: u64 = 1 << 20;
/// A write buffer of `tuned`, and so about the length of a log.
pub(super) const TUNED_BUFFER_BYTES: usize = 64 << 20;
const YES: c_uchar = 1;
const NO_COMPRESSION: c_int = 0;
const SKIP_WHAT_CANNOT_BE_READ: c_int = 3;
/// In the index of a block: positions by hash beside those by order.
const BINARY_SEARCH_AND_HASH: c_int = 1;

/// Before version 9 an open could search for ever in a log that had been used again
/// (<https://github.com/facebook/rocksdb/issues/11968>).
pub(super) fn opens_what_was_used_again(version: &str) -> bool {
    let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
    major.is_some_and(|major| major >= 9)
}

/// Options of a database, until it is open.
pub(super) struct Options(*mut ffi::Options);

impl Options {
    /// Those of a configuration, for a database in `dir`; with `blobs`, values have files of their own.
    pub(super) fn new(configuration: Configuration, dir: &Path, blobs: bool) -> Result<Self> {
        // SAFETY: makes options, which `drop` destroys.
        let options = Self(unsafe { ffi::rocksdb_options_create() });
        options.set(ffi::rocksdb_options_set_create_if_missing, YES);
        options.set(ffi::rocksdb_options_set_compression, NO_COMPRESSION);
        options.set(ffi::rocksdb_options_set_level_compaction_dynamic_level_bytes, YES);
        if blobs {
            options.set(ffi::rocksdb_options_set_enable_blob_files, YES);
            options.set(ffi::rocksdb_options_set_min_blob_size, 256);
            options.set(ffi::rocksdb_options_set_blob_file_size, 256 * MIB);
            options.set(ffi::rocksdb_options_set_blob_compression_type, NO_COMPRESSION);
            options.set(ffi::rocksdb_options_set_enable_blob_gc, YES);
        }
        match configuration {
            Configuration::Seed => options.set_as_the_seeds(),
            Configuration::Tuned => options.tune(system::memory_bytes()?, bytes_below(dir)?, blobs),
        }
        Ok(options)
    }

    /// What the seeds' harness sets; the rest is as RocksDB has it.
    fn set_as_the_seeds(&self) {
        self.set(ffi::rocksdb_options_set_write_buffer_size, 256 << 20);
        self.set(ffi::rocksdb_options_set_max_write_buffer_number, 16);
        self.set(ffi::rocksdb_options_set_min_write_buffer_number_to_merge, 4);
        self.set(ffi::rocksdb_options_set_target_file_size_base, 256 * MIB);
        self.set(ffi::rocksdb_options_set_level0_file_num_compaction_trigger, 16);
        self.set(ffi::rocksdb_options_set_level0_slowdown_writes_trigger, 128);
        self.set(ffi::rocksdb_options_set_level0_stop_writes_trigger, 256);
        self.set(ffi::rocksdb_options_set_max_background_jobs, 8);
        self.set(ffi::rocksdb_options_set_max_subcompactions, 4);
        self.set(ffi::rocksdb_options_set_max_open_files, 256);
    }

    /// What somebody sets who knows RocksDB, the machine and the size of the data.
    fn tune(&self, memory_bytes: u64, data_bytes: u64, blobs: bool) {
        let cache_bytes = memory_bytes / 8 * 5;
        // Few and small ones: each that is not flushed is searched by every read.
        self.set(ffi::rocksdb_options_set_write_buffer_size, TUNED_BUFFER_BYTES);
        self.set(ffi::rocksdb_options_set_max_write_buffer_number, 4);
        // A sync of a log that grows writes its new length as well. RocksDB uses logs again only if it
        // may skip what it cannot read, and ignores the option otherwise.
        if opens_what_was_used_again(env!("ROCKSDB_VERSION")) {
            self.set(ffi::rocksdb_options_set_recycle_log_file_num, 4);
            self.set(ffi::rocksdb_options_set_wal_recovery_mode, SKIP_WHAT_CANNOT_BE_READ);
        }
        // The log of one group is written while the one before goes into the write buffer.
        self.set(ffi::rocksdb_options_set_enable_pipelined_write, YES);
        // Or a flush leaves its whole file to the kernel, and syncs of the log wait behind that.
        self.set(ffi::rocksdb_options_set_bytes_per_sync, MIB);
        self.set(ffi::rocksdb_options_set_max_background_jobs, 4);
        // All: opening a file again costs several reads.
        self.set(ffi::rocksdb_options_set_max_open_files, -1);
        if data_bytes > cache_bytes {
            // The page cache would hold again what the block cache has, and take its memory.
            self.set(ffi::rocksdb_options_set_use_direct_reads, YES);
        }
        // SAFETY: all three objects are there until they are destroyed below or given away; RocksDB
        // keeps its own references to the cache, owns the filter policy from the call that hands it
        // over, and copies the table options.
        unsafe {
            // It takes no lock for a hit, and with 0 finds the size of entries itself.
            #[cfg(feature = "rivals")]
            let cache = ffi::rocksdb_cache_create_hyper_clock(cache_bytes as usize, 0);
            #[cfg(feature = "rivals-system")]
            let cache = ffi::rocksdb_cache_create_lru(cache_bytes as usize);
            let table = ffi::rocksdb_block_based_options_create();
            ffi::rocksdb_block_based_options_set_block_cache(table, cache);
            // 1 % of the files that lack a key are read for it.
            let filter = ffi::rocksdb_filterpolicy_create_bloom_full(10.0);
            ffi::rocksdb_block_based_options_set_filter_policy(table, filter);
            ffi::rocksdb_block_based_options_set_data_block_index_type(
                table,
                BINARY_SEARCH_AND_HASH,
            );
            ffi::rocksdb_options_set_block_based_table_factory(self.0, table);
            if blobs {
                ffi::rocksdb_options_set_blob_cache(self.0, cache);
            }
            ffi::rocksdb_block_based_options_destroy(table);
            ffi::rocksdb_cache_destroy(cache);
        }
    }

    /// Sets one option: `setter` is one of the `rocksdb_options_set_*` that take a number.
    fn set<T>(&self, setter: unsafe extern "C" fn(*mut ffi::Options, T), value: T) {
        // SAFETY: the options are there until `drop`, no other thread has them, and such a setter
        // stores the number and nothing else.
        unsafe { setter(self.0, value) };
    }

    /// For `rocksdb_open`, which copies them.
    pub(super) fn as_ptr(&self) -> *const ffi::Options {
        self.0
    }
}

impl Drop for Options {
    fn drop(&mut self) {
        // SAFETY: made by `new`, and nobody has them any more.
        unsafe { ffi::rocksdb_options_destroy(self.0) };
    }
}

/// The bytes of the files in a directory.
fn bytes_below(dir: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir)? {
        bytes += entry?.metadata()?.len();
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_used_again_by_versions_that_can_open_them() {
        assert!(!opens_what_was_used_again("7.8.3") && !opens_what_was_used_again("8.11.4"));
        assert!(opens_what_was_used_again("9.0.0") && opens_what_was_used_again("10.4.2"));
    }
}
