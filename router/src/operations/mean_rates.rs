//! [`MeanRates`]: the requests of shards over the last minutes. A move costs too much to follow a load that comes and goes.
//!
//! Invariants: a shard's mean begins with its first requests, so the halves of a busy shard count as busy at once; nothing is
//! kept of shards that have had none. No clock of its own.

use std::collections::HashMap;
use std::time::Duration;

/// What is older counts less and less: the time constant of the mean.
const MEMORY: Duration = Duration::from_secs(600);

/// By shard.
#[derive(Debug, Default)]
pub(super) struct MeanRates(HashMap<u64, Mean>);

#[derive(Debug, Default)]
struct Mean {
    per_second: f64,
    /// The time that it is the mean of, up to [`MEMORY`].
    over: Duration,
}

impl MeanRates {
    /// Takes a shard's rate as that of the last `period`, which is not zero; answers its mean.
    pub(super) fn add(&mut self, shard_id: u64, per_second: f64, period: Duration) -> f64 {
        if per_second == 0.0 && !self.0.contains_key(&shard_id) {
            return 0.0;
        }
        let mean = self.0.entry(shard_id).or_default();
        let over = mean.over + period;
        mean.per_second += (per_second - mean.per_second) * period.div_duration_f64(over);
        mean.over = over.min(MEMORY);
        mean.per_second
    }

    /// Forgets the shards that are gone.
    pub(super) fn retain(&mut self, exists: impl Fn(u64) -> bool) {
        self.0.retain(|shard_id, _| exists(*shard_id));
    }
}
