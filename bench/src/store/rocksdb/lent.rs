//! Keys and values that RocksDB lends, without a copy.
//!
//! Invariant: each pointer is RocksDB's answer, not null, and given back before the database closes.

use std::ffi::c_char;

use super::ffi;

/// A value that RocksDB keeps for us.
pub(super) struct Pinned(pub(super) *mut ffi::PinnedSlice);

impl Pinned {
    pub(super) fn bytes(&self) -> &[u8] {
        let mut bytes = 0;
        // SAFETY: the slice is there until `drop`, and its bytes do not change until then.
        unsafe {
            let start = ffi::rocksdb_pinnableslice_value(self.0, &raw mut bytes);
            borrowed(start, bytes)
        }
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        // SAFETY: made by `rocksdb_get_pinned`, and nobody refers to it any more.
        unsafe { ffi::rocksdb_pinnableslice_destroy(self.0) };
    }
}

/// A position in the order of keys.
pub(super) struct Cursor(pub(super) *mut ffi::Iterator);

impl Cursor {
    /// The entry that it is at; none behind the last one, and after an error.
    pub(super) fn entry(&self) -> Option<(&[u8], &[u8])> {
        let (mut key_bytes, mut value_bytes) = (0, 0);
        // SAFETY: the iterator is there until `drop`; key and value are asked for only if it is at an
        // entry, and stay as they are until it moves, which `visit` does after the last use.
        unsafe {
            if ffi::rocksdb_iter_valid(self.0) == 0 {
                return None;
            }
            let key = ffi::rocksdb_iter_key(self.0, &raw mut key_bytes);
            let value = ffi::rocksdb_iter_value(self.0, &raw mut value_bytes);
            Some((borrowed(key, key_bytes), borrowed(value, value_bytes)))
        }
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        // SAFETY: made by `rocksdb_create_iterator`, and nobody refers to it any more.
        unsafe { ffi::rocksdb_iter_destroy(self.0) };
    }
}

/// Bytes as C gives them.
///
/// # Safety
///
/// `start` is the start of `bytes` bytes that do not change during `'a`; for none it may be null.
unsafe fn borrowed<'a>(start: *const c_char, bytes: usize) -> &'a [u8] {
    if bytes == 0 {
        return &[];
    }
    // SAFETY: as the caller promises.
    unsafe { std::slice::from_raw_parts(start.cast(), bytes) }
}
