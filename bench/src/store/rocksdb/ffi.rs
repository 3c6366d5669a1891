//! The functions of RocksDB's C API (`rocksdb/c.h`) that the bench needs, declared by hand: the API
//! only grows, so one list serves every version that we link.
//!
//! Invariant: exactly one RocksDB is linked. `librocksdb-sys` brings its own, and its presence in the
//! program is all that we want of it; otherwise the system's is asked for by name.

use std::ffi::{c_char, c_int, c_uchar, c_void};

#[cfg(feature = "rivals")]
use librocksdb_sys as _;

/// Types that only RocksDB looks into.
macro_rules! opaque {
    ($($(#[$doc:meta])* $name:ident)*) => {
        $($(#[$doc])* #[repr(C)] pub(super) struct $name { _private: [u8; 0] })*
    };
}

opaque! {
    /// An open database.
    Database
    /// Of a database.
    Options
    /// Of its sorted files.
    TableOptions
    /// Of a read.
    ReadOptions
    /// Of a write.
    WriteOptions
    /// Of a flush.
    FlushOptions
    /// A cache of blocks, of values, or of both.
    Cache
    /// Says which keys a file does not have.
    FilterPolicy
    /// A value, held where it lies.
    PinnedSlice
    /// Writes that are made together.
    WriteBatch
    /// A position in the order of keys.
    Iterator
}

/// Where a function leaves its complaint: a string to be given to [`rocksdb_free`].
pub(super) type Complaint = *mut *mut c_char;

#[cfg_attr(feature = "rivals-system", link(name = "rocksdb"))]
unsafe extern "C" {
    pub(super) fn rocksdb_free(memory: *mut c_void);

    pub(super) fn rocksdb_open(
        options: *const Options,
        path: *const c_char,
        complaint: Complaint,
    ) -> *mut Database;
    pub(super) fn rocksdb_close(database: *mut Database);
    pub(super) fn rocksdb_put(
        database: *mut Database,
        options: *const WriteOptions,
        key: *const c_char,
        key_bytes: usize,
        value: *const c_char,
        value_bytes: usize,
        complaint: Complaint,
    );
    pub(super) fn rocksdb_delete(
        database: *mut Database,
        options: *const WriteOptions,
        key: *const c_char,
        key_bytes: usize,
        complaint: Complaint,
    );
    pub(super) fn rocksdb_write(
        database: *mut Database,
        options: *const WriteOptions,
        batch: *mut WriteBatch,
        complaint: Complaint,
    );
    pub(super) fn rocksdb_get_pinned(
        database: *mut Database,
        options: *const ReadOptions,
        key: *const c_char,
        key_bytes: usize,
        complaint: Complaint,
    ) -> *mut PinnedSlice;
    pub(super) fn rocksdb_pinnableslice_value(
        slice: *const PinnedSlice,
        bytes: *mut usize,
    ) -> *const c_char;
    pub(super) fn rocksdb_pinnableslice_destroy(slice: *mut PinnedSlice);
    pub(super) fn rocksdb_flush(
        database: *mut Database,
        options: *const FlushOptions,
        complaint: Complaint,
    );
    pub(super) fn rocksdb_property_int(
        database: *mut Database,
        name: *const c_char,
        value: *mut u64,
    ) -> c_int;
    pub(super) fn rocksdb_compact_range(
        database: *mut Database,
        start: *const c_char,
        start_bytes: usize,
        end: *const c_char,
        end_bytes: usize,
    );

    pub(super) fn rocksdb_writebatch_create() -> *mut WriteBatch;
    pub(super) fn rocksdb_writebatch_destroy(batch: *mut WriteBatch);
    pub(super) fn rocksdb_writebatch_put(
        batch: *mut WriteBatch,
        key: *const c_char,
        key_bytes: usize,
        value: *const c_char,
        value_bytes: usize,
    );
    pub(super) fn rocksdb_writebatch_put_log_data(
        batch: *mut WriteBatch,
        data: *const c_char,
        bytes: usize,
    );
    pub(super) fn rocksdb_writebatch_singledelete(
        batch: *mut WriteBatch,
        key: *const c_char,
        key_bytes: usize,
    );
    pub(super) fn rocksdb_writebatch_delete(
        batch: *mut WriteBatch,
        key: *const c_char,
        key_bytes: usize,
    );

    pub(super) fn rocksdb_create_iterator(
        database: *mut Database,
        options: *const ReadOptions,
    ) -> *mut Iterator;
    pub(super) fn rocksdb_iter_destroy(iterator: *mut Iterator);
    pub(super) fn rocksdb_iter_valid(iterator: *const Iterator) -> c_uchar;
    pub(super) fn rocksdb_iter_seek(iterator: *mut Iterator, key: *const c_char, key_bytes: usize);
    pub(super) fn rocksdb_iter_next(iterator: *mut Iterator);
    pub(super) fn rocksdb_iter_key(iterator: *const Iterator, bytes: *mut usize) -> *const c_char;
    pub(super) fn rocksdb_iter_value(iterator: *const Iterator, bytes: *mut usize)
    -> *const c_char;
    pub(super) fn rocksdb_iter_get_error(iterator: *const Iterator, complaint: Complaint);

    pub(super) fn rocksdb_readoptions_create() -> *mut ReadOptions;
    pub(super) fn rocksdb_readoptions_destroy(options: *mut ReadOptions);
    pub(super) fn rocksdb_writeoptions_create() -> *mut WriteOptions;
    pub(super) fn rocksdb_writeoptions_destroy(options: *mut WriteOptions);
    #[cfg(feature = "rivals")]
    pub(super) fn rocksdb_readoptions_set_allow_unprepared_value(
        options: *mut ReadOptions,
        value: c_uchar,
    );
    pub(super) fn rocksdb_writeoptions_set_sync(options: *mut WriteOptions, value: c_uchar);
    pub(super) fn rocksdb_writeoptions_disable_WAL(options: *mut WriteOptions, value: c_int);
    pub(super) fn rocksdb_flushoptions_create() -> *mut FlushOptions;
    pub(super) fn rocksdb_flushoptions_destroy(options: *mut FlushOptions);

    pub(super) fn rocksdb_options_create() -> *mut Options;
    pub(super) fn rocksdb_options_destroy(options: *mut Options);
    pub(super) fn rocksdb_options_set_create_if_missing(options: *mut Options, value: c_uchar);
    pub(super) fn rocksdb_options_set_compression(options: *mut Options, value: c_int);
    pub(super) fn rocksdb_options_set_write_buffer_size(options: *mut Options, value: usize);
    pub(super) fn rocksdb_options_set_max_write_buffer_number(options: *mut Options, value: c_int);
    pub(super) fn rocksdb_options_set_min_write_buffer_number_to_merge(
        options: *mut Options,
        value: c_int,
    );
    pub(super) fn rocksdb_options_set_target_file_size_base(options: *mut Options, value: u64);
    pub(super) fn rocksdb_options_set_level_compaction_dynamic_level_bytes(
        options: *mut Options,
        value: c_uchar,
    );
    pub(super) fn rocksdb_options_set_level0_file_num_compaction_trigger(
        options: *mut Options,
        value: c_int,
    );
    pub(super) fn rocksdb_options_set_level0_slowdown_writes_trigger(
        options: *mut Options,
        value: c_int,
    );
    pub(super) fn rocksdb_options_set_level0_stop_writes_trigger(
        options: *mut Options,
        value: c_int,
    );
    pub(super) fn rocksdb_options_set_max_background_jobs(options: *mut Options, value: c_int);
    pub(super) fn rocksdb_options_set_max_subcompactions(options: *mut Options, value: u32);
    pub(super) fn rocksdb_options_set_max_open_files(options: *mut Options, value: c_int);
    pub(super) fn rocksdb_options_set_recycle_log_file_num(options: *mut Options, value: usize);
    pub(super) fn rocksdb_options_set_wal_recovery_mode(options: *mut Options, value: c_int);
    pub(super) fn rocksdb_options_set_enable_pipelined_write(options: *mut Options, value: c_uchar);
    pub(super) fn rocksdb_options_set_bytes_per_sync(options: *mut Options, value: u64);
    pub(super) fn rocksdb_options_set_use_direct_reads(options: *mut Options, value: c_uchar);
    pub(super) fn rocksdb_options_set_enable_blob_files(options: *mut Options, value: c_uchar);
    pub(super) fn rocksdb_options_set_min_blob_size(options: *mut Options, value: u64);
    pub(super) fn rocksdb_options_set_blob_file_size(options: *mut Options, value: u64);
    pub(super) fn rocksdb_options_set_blob_compression_type(options: *mut Options, value: c_int);
    pub(super) fn rocksdb_options_set_enable_blob_gc(options: *mut Options, value: c_uchar);
    pub(super) fn rocksdb_options_set_blob_cache(options: *mut Options, cache: *mut Cache);
    pub(super) fn rocksdb_options_set_block_based_table_factory(
        options: *mut Options,
        table: *mut TableOptions,
    );

    pub(super) fn rocksdb_block_based_options_create() -> *mut TableOptions;
    pub(super) fn rocksdb_block_based_options_destroy(options: *mut TableOptions);
    pub(super) fn rocksdb_block_based_options_set_block_cache(
        options: *mut TableOptions,
        cache: *mut Cache,
    );
    pub(super) fn rocksdb_block_based_options_set_filter_policy(
        options: *mut TableOptions,
        policy: *mut FilterPolicy,
    );
    pub(super) fn rocksdb_block_based_options_set_data_block_index_type(
        options: *mut TableOptions,
        value: c_int,
    );
    #[cfg(feature = "rivals")]
    pub(super) fn rocksdb_cache_create_hyper_clock(bytes: usize, entry_bytes: usize) -> *mut Cache;
    #[cfg(feature = "rivals-system")]
    pub(super) fn rocksdb_cache_create_lru(bytes: usize) -> *mut Cache;
    pub(super) fn rocksdb_cache_destroy(cache: *mut Cache);
    pub(super) fn rocksdb_filterpolicy_create_bloom_full(bits_per_key: f64) -> *mut FilterPolicy;
}
