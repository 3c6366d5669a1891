//! [`Rates`]: so many operations a second on the keys of a prefix, whoever asks for them.
//!
//! Invariants: a key counts for every prefix that it has; whoever waits here is not admitted to a shard yet, so no
//! split or move waits for it; without prefixes nothing is counted.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use vmemkv_proto::ApiError;
use vmemkv_proto::convert::KeyRange;
use vmemkv_secure::Pace;

/// Parts of a scan that a second's worth of entries makes.
const PARTS_PER_S: u32 = 10;

/// A limit of what is done with some keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PrefixRate {
    /// What the keys begin with; empty: all keys.
    pub prefix: String,
    /// Keys that are read or written in a second, at this server.
    pub operations_per_s: NonZeroU32,
}

/// The limits of a server.
pub(crate) struct Rates(Vec<(KeyRange, Pace)>);

impl Rates {
    pub(crate) fn new(limits: &[PrefixRate]) -> Self {
        let rate = |PrefixRate { prefix, operations_per_s }: &PrefixRate| {
            let pace = Pace::new(format!("the prefix {prefix:?}"), *operations_per_s);
            (KeyRange::of_prefix(prefix.clone().into()), pace)
        };
        Self(limits.iter().map(rate).collect())
    }

    /// Waits until a single call may have this key; refused if that would take more than a second.
    pub(crate) async fn key(&self, key: &[u8]) -> Result<(), ApiError> {
        self.call(|keys| keys.contains(key)).await
    }

    /// The same for a call about a range, which counts once for each prefix that it touches.
    pub(crate) async fn range(&self, range: &KeyRange) -> Result<(), ApiError> {
        self.call(|keys| keys.overlaps(range)).await
    }

    /// Waits until a stream may have these keys, for as long as that takes.
    pub(crate) async fn frame<'a>(&self, keys: impl Iterator<Item = &'a [u8]> + Clone) {
        for (range, pace) in &self.0 {
            let count = keys.clone().filter(|key| range.contains(key)).count();
            if count > 0 {
                pace.frame(count).await;
            }
        }
    }

    /// Most entries that a scan of this range is to take at once: whoever comes behind waits for them.
    pub(crate) fn entries_at_once(&self, range: &KeyRange) -> u64 {
        let touched = self.0.iter().filter(|(keys, _)| keys.overlaps(range));
        let slowest = touched.map(|(_, pace)| pace.per_s().get()).min();
        slowest.map_or(u64::MAX, |per_s| per_s.div_ceil(PARTS_PER_S).into())
    }

    async fn call(&self, counts: impl Fn(&KeyRange) -> bool) -> Result<(), ApiError> {
        for (keys, pace) in &self.0 {
            if counts(keys) {
                pace.call().await?;
            }
        }
        Ok(())
    }
}
