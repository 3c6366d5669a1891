//! The numbers and ranges that every layer shares, each with a type of its own.
//!
//! Invariants: a [`Lsn`] counts bytes of the log since it was made and never goes back, not even
//! over a restart; [`ShardId`]s and [`InstanceId`]s are never used twice.

use std::fmt;

use crate::api::{InstanceState, MoveId};
use crate::compression::{Packed, Smaller};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A position in the write-ahead log, in bytes since the log was made. A write's LSN is the
    /// *end* of its record: the write is durable once `durable_lsn >= lsn`.
    Lsn
}
number! {
    /// One key range for ever; a split or merge makes new ids. Given by the router, or by the
    /// engine when it runs alone.
    ShardId
}
number! {
    /// One copy of a shard's data on this node, numbered locally. The same shard may come back to
    /// a node: as another instance.
    InstanceId
}
number! {
    /// Counts the changes of one shard, in log order; goes on over splits and moves.
    Revision
}
number! {
    /// Numbers the attempts to make a checkpoint; never reused, failed attempts included.
    CheckpointId
}

/// A range of keys `[start, end)` in byte order; an empty `end` means no upper bound.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct KeyRange {
    /// The first key that may be in the range.
    pub start: Vec<u8>,
    /// The first key beyond the range; empty = unbounded.
    pub end: Vec<u8>,
}

impl KeyRange {
    /// The range `[start, end)`.
    pub fn new(start: impl Into<Vec<u8>>, end: impl Into<Vec<u8>>) -> Self {
        Self { start: start.into(), end: end.into() }
    }

    /// Every key.
    pub fn all() -> Self {
        Self::default()
    }

    /// Whether `key` lies in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= self.start.as_slice() && self.is_before_end(key)
    }

    /// Whether `key` lies below the upper bound.
    pub fn is_before_end(&self, key: &[u8]) -> bool {
        self.bounds().is_before_end(key)
    }

    /// Whether no key can be in the range.
    pub fn is_empty(&self) -> bool {
        self.bounds().is_empty()
    }

    /// The keys that are in both ranges. May be [empty](Self::is_empty).
    pub fn intersect(&self, other: &KeyRange) -> KeyRange {
        let Bounds { start, end } = self.overlap(other);
        KeyRange::new(start, end)
    }

    /// The same without a copy.
    #[inline]
    pub(crate) fn overlap<'a>(&'a self, other: &'a KeyRange) -> Bounds<'a> {
        // An empty bound is not compared: `memcmp` takes long over an address at which nothing is.
        let start =
            if other.start.is_empty() { &self.start } else { (&self.start).max(&other.start) };
        let end = match (self.end.is_empty(), other.end.is_empty()) {
            (true, _) => &other.end,
            (_, true) => &self.end,
            _ => (&self.end).min(&other.end),
        };
        Bounds { start, end }
    }

    /// The range, borrowed.
    #[inline]
    pub(crate) fn bounds(&self) -> Bounds<'_> {
        Bounds { start: &self.start, end: &self.end }
    }
}

/// A [`KeyRange`] whose keys lie elsewhere.
#[derive(Clone, Copy)]
pub(crate) struct Bounds<'a> {
    pub(crate) start: &'a [u8],
    /// Empty: unbounded.
    pub(crate) end: &'a [u8],
}

impl Bounds<'_> {
    /// Whether `key` lies below the upper bound.
    #[inline]
    pub(crate) fn is_before_end(self, key: &[u8]) -> bool {
        self.end.is_empty() || key < self.end
    }

    /// Whether no key can be between them.
    #[inline]
    pub(crate) fn is_empty(self) -> bool {
        !self.is_before_end(self.start)
    }
}

impl fmt::Debug for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}, ", self.start.escape_ascii())?;
        if self.end.is_empty() {
            write!(f, "..)")
        } else {
            write!(f, "{})", self.end.escape_ascii())
        }
    }
}

/// Names one write, so that a retry of it is recognised: it is applied once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RequestId {
    /// The client's session; never 0. Later sessions should have greater ids: one that is not known
    /// and not above every one that was forgotten is refused.
    pub session: u64,
    /// The request's number in the session; never 0, and never used for another request.
    pub serial: u64,
    /// The client has the answers of all requests below, and will not repeat them.
    pub ack_below: u64,
}

/// What an instance may be used for, and since when.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Life {
    pub(crate) state: InstanceState,
    /// The attempt that has brought it to this state; none for a shard that never moved.
    pub(crate) by: MoveId,
    /// Of an import the revision of its copy, once that is complete; of a ready or sealed instance
    /// the revision that it ends with.
    pub(crate) at: Revision,
    /// The highest time that the shard has honoured when it expired values.
    pub(crate) expiry_ms: u64,
}

/// The `at` of an import whose copy is not complete.
const NOT_COPIED: Revision = Revision(u64::MAX);

impl Life {
    /// Of an import of which nothing is here yet.
    pub(crate) fn copying(by: MoveId) -> Self {
        Self { state: InstanceState::Import, by, at: NOT_COPIED, expiry_ms: 0 }
    }

    /// Whether it is an import whose copy is not complete.
    pub(crate) fn is_copying(&self) -> bool {
        self.state == InstanceState::Import && self.at == NOT_COPIED
    }

    /// Whether it takes the changes of its source.
    pub(crate) fn takes_changes(&self) -> bool {
        matches!(self.state, InstanceState::Import | InstanceState::Ready) && !self.is_copying()
    }
}

/// Where the value of a put is that was written to the value log only: the log refers to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ValueAt {
    /// The location of its record, as the index has it.
    pub(crate) location: u64,
    /// The checksum of that record.
    pub(crate) crc: u32,
}

/// A value on its way to a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Value<'a> {
    /// Its bytes, as they are stored.
    pub(crate) bytes: &'a [u8],
    /// How they are packed; `None`: they are the value itself.
    pub(crate) packed: Option<Packed>,
    /// When it expires, in milliseconds since 1970; 0: never.
    pub(crate) expiry_ms: u64,
}

impl<'a> Value<'a> {
    /// One that stays.
    pub(crate) fn lasting(bytes: &'a [u8]) -> Self {
        Self::expiring(bytes, 0)
    }

    /// One that goes at this time; 0: never.
    pub(crate) fn expiring(bytes: &'a [u8], expiry_ms: u64) -> Self {
        Self { bytes, packed: None, expiry_ms }
    }

    /// The same in its smaller form, if there is one.
    pub(crate) fn or_smaller(self, smaller: Option<&'a Smaller>) -> Self {
        match smaller {
            Some(Smaller { bytes, packed }) => Self { bytes, packed: Some(*packed), ..self },
            None => self,
        }
    }
}
