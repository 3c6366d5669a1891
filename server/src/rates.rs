//! [`Rates`]: so many operations a second on the keys of a prefix, whoever asks for them.
//!
//! Invariants: a key counts for every prefix that it has; whoever waits here is not admitted to a shard yet, so no
//! split or move waits for it; without prefixes nothing is counted.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use vmemkv_proto::ApiError;
use vmemkv_proto::convert::KeyRange;
use vmemkv_secure::{Pace, Turn};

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

    /// The place at which the [next portion](Pace::portion) of a frame ends, of whose keys these count; none: not before its end.
    pub(crate) fn end_of_portion<'k>(
        &self,
        keys: &(impl Iterator<Item = (usize, &'k [u8])> + Clone),
    ) -> Option<usize> {
        let beyond = self.0.iter().filter_map(|(range, pace)| {
            keys.clone().filter(|(_, key)| range.contains(key)).nth(pace.portion())
        });
        beyond.map(|(place, _)| place).min()
    }

    /// When a stream may have these keys, however long it is until then.
    pub(crate) fn frame<'k>(&self, keys: &(impl Iterator<Item = &'k [u8]> + Clone)) -> Turns<'_> {
        let turns = self.0.iter().filter_map(|(range, pace)| {
            let count = keys.clone().filter(|key| range.contains(key)).count();
            (count > 0).then(|| pace.frame(count))
        });
        Turns(turns.collect())
    }

    async fn call(&self, counts: impl Fn(&KeyRange) -> bool) -> Result<(), ApiError> {
        let turns = self.0.iter().filter(|(keys, _)| counts(keys)).map(|(_, pace)| pace.call());
        let turns = Turns(turns.collect::<Result<_, _>>()?);
        turns.wait().await;
        Ok(())
    }
}

/// A turn at each prefix that counts.
pub(crate) struct Turns<'a>(Vec<Turn<'a>>);

impl Turns<'_> {
    /// Whether there is nothing to wait for.
    pub(crate) fn are_now(&self) -> bool {
        self.0.iter().all(Turn::is_now)
    }

    /// Waits for all of them.
    pub(crate) async fn wait(mut self) {
        Turn::wait_for_all(&mut self.0).await;
    }
}
