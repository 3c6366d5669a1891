//! Writes that carry a request id, the part of [`Engine`] that makes retries safe, and values that
//! expire.
//!
//! Invariants: of all calls with one id at most one applies, also over crashes, splits and merges;
//! the others answer what that one answered, or an error. A call that failed has applied nothing,
//! unless the engine became read-only in it.

use crate::api::{
    BatchWritten, Condition, ConditionalWrite, Incremented, Operation, RangeDeleted, ScanChunk,
    ScanOptions, Written,
};
use crate::engine::Engine;
use crate::error::Result;
use crate::types::{KeyRange, Lsn, RequestId, Value};
use crate::value_log::Checksums;

impl Engine {
    /// [`put`](Self::put), once: again with the same id, it answers the same and changes nothing. Of
    /// a value that made a condition fail up to 1,024 bytes are kept; of a longer one, a repeat
    /// answers the value of then.
    ///
    /// # Errors
    /// `OutcomeUnknown` when the result was given up: it is below `ack_below`, or too many others
    /// came since. `InvalidArgument` when the id was used for another request. `Unavailable` when a
    /// call with the same id is under way.
    pub fn put_once(
        &self,
        key: &[u8],
        value: &[u8],
        condition: &Condition,
        request: &RequestId,
    ) -> Result<Written> {
        self.core.write(key, Some(Value::lasting(value)), condition, Some(request))
    }

    /// [`put`](Self::put) of a value that expires `ttl_ms` milliseconds from now, by the clock of the
    /// [options](crate::Options::clock); with a request id, once: see [`put_once`](Self::put_once).
    ///
    /// From then on the key is missing for reads, scans and conditions. The first that finds it so deletes
    /// it, as does what reclaims space; the change feed has that delete. What was found to be gone stays
    /// gone, also when the clock is set back. A later put takes the expiry away, an increment keeps it.
    ///
    /// # Errors
    /// `InvalidArgument` for a `ttl_ms` of 0, or one that no clock can count.
    pub fn put_expiring(
        &self,
        key: &[u8],
        value: &[u8],
        ttl_ms: u64,
        condition: &Condition,
        request: Option<&RequestId>,
    ) -> Result<Written> {
        let expiry_ms = self.core.expiry_after(ttl_ms)?;
        self.core.write(key, Some(Value::expiring(value, expiry_ms)), condition, request)
    }

    /// [`scan`](Self::scan), and for each entry when it expires, in milliseconds since 1970; 0: never. Exports and
    /// backups are made of this, so it verifies the checksums of all that a checkpoint has made durable, in memory too.
    pub fn scan_expiring(&self, options: &ScanOptions) -> Result<(ScanChunk, Vec<u64>)> {
        let mut expiries = Vec::new();
        let chunk = self.core.scan_noting(options, Checksums::All, Some(&mut expiries))?;
        Ok((chunk, expiries))
    }

    /// [`delete`](Self::delete), once; see [`put_once`](Self::put_once).
    pub fn delete_once(
        &self,
        key: &[u8],
        condition: &Condition,
        request: &RequestId,
    ) -> Result<Written> {
        self.core.write(key, None, condition, Some(request))
    }

    /// [`write_batch`](Self::write_batch), once; see [`put_once`](Self::put_once).
    pub fn write_batch_once(&self, operations: &[Operation], request: &RequestId) -> Result<Lsn> {
        self.core.write_batch(operations, Some(request))
    }

    /// Applies all operations as one if all their conditions hold, else none of them; with a request id, once.
    /// A condition sees what the operations before it do. What [`put_once`](Self::put_once) says of ids and of
    /// long values holds here too.
    pub fn write_batch_if(
        &self,
        operations: &[ConditionalWrite<'_>],
        request: Option<&RequestId>,
    ) -> Result<BatchWritten> {
        self.core.write_batch_if(operations, request)
    }

    /// What [`write_batch_if`](Self::write_batch_if) has answered these operations under this id; `None`: they
    /// have not been applied, nor refused.
    pub fn batch_if_before(
        &self,
        operations: &[ConditionalWrite<'_>],
        request: &RequestId,
    ) -> Result<Option<BatchWritten>> {
        self.core.batch_if_before(operations, request)
    }

    /// Adds `delta` to a key's value, an integer of 8 bytes (little-endian, two's complement), or to `initial` if
    /// the key is missing; with a request id, once: see [`put_once`](Self::put_once). A value that is no such
    /// integer, and a sum beyond 64 bits, are answers, not errors.
    pub fn increment(
        &self,
        key: &[u8],
        delta: i64,
        initial: i64,
        request: Option<&RequestId>,
    ) -> Result<Incremented> {
        self.core.increment(key, delta, initial, request)
    }

    /// [`delete_range`](Self::delete_range), once, of at most 1,024 keys: go on with another id. See
    /// [`put_once`](Self::put_once). `InvalidArgument` if the range's end is more than a byte longer than a key may be.
    pub fn delete_range_once(
        &self,
        range: &KeyRange,
        max_keys: usize,
        request: &RequestId,
    ) -> Result<RangeDeleted> {
        self.core.delete_range_once(range, max_keys, request)
    }

    /// The results of all requests, durable ones only: for the node that a shard moves to.
    pub fn export_results(&self) -> Result<Vec<u8>> {
        let (bytes, lsn) = self.core.store.results.encode();
        self.core.wal.wait(lsn)?;
        Ok(bytes)
    }

    /// What came into the table since an answer of this call (`Lsn(0)`: all that is in it), durable
    /// results only, in parts of about 1 MiB, and where to go on. Whoever
    /// [imports](Self::import_results) the parts of all answers, in order, knows what this engine
    /// does.
    pub fn export_results_since(&self, since: Lsn) -> Result<(Vec<Vec<u8>>, Lsn)> {
        self.core.export_results_since(since)
    }

    /// Adds the results that another engine has exported; the parts of an export in order. Durable
    /// once the log is durable up to the answer.
    pub fn import_results(&self, bytes: &[u8]) -> Result<Lsn> {
        self.core.import_results(bytes)
    }
}
