//! What makes a copy gain on writers that are faster than the way to its target.
//!
//! Invariants: writers are slowed only by a copy that has been behind for [`PATIENCE`] and has hardly gained on them, or from its
//! start if they have outrun an earlier attempt; then they get half of what each round has sent, until the attempt ends,
//! or it has caught up and [`SEAL_TIME`] has passed.

use std::time::{Duration, Instant};

use vmemkv_engine::Revision;
use vmemkv_proto::internal::v1::get_move_response::Phase;

use super::{Copy, Result};
use crate::throttles::Throttle;

const PATIENCE: Duration = Duration::from_secs(2);
/// Without an order to seal, as when the routers are gone, writers are not kept waiting for longer.
const SEAL_TIME: Duration = Duration::from_secs(10);
/// Well below a small round, so that rounds shrink to what a freeze has time for.
const LEAST_GRANT_BYTES: usize = 64 << 10;
/// What an operator is told.
const SLOWED: &str = "writers of the shard are slowed so that its copy catches up";

/// How a copy stands to the writers of its shard.
pub(super) enum CatchUp<'a> {
    KeepsUp,
    /// Since then, when it was there.
    Behind(Instant, Lag),
    /// With the time at which it has caught up.
    Throttled(Throttle<'a>, Option<Instant>),
}

impl CatchUp<'_> {
    /// So many bytes have reached the target: writers that are slowed may go on.
    pub(super) fn grant(&self, sent_bytes: u64) {
        if let Self::Throttled(throttle, _) = self {
            throttle.grant(LEAST_GRANT_BYTES.max(sent_bytes as usize / 2));
        }
    }
}

/// How far the copy and the writers have come.
#[derive(Clone, Copy)]
pub(super) struct Lag {
    sent: Revision,
    written: Revision,
}

impl Lag {
    /// Whether less than nine tenths as much was written as was sent.
    fn has_gained_since(self, before: Self) -> bool {
        let sent = self.sent.0.saturating_sub(before.sent.0);
        self.written.0.saturating_sub(before.written.0) < sent - sent / 10
    }
}

impl Copy<'_> {
    /// After a round that has sent so many bytes, and was [small](super::is_small) or not.
    pub(super) async fn pace_writers(&mut self, sent_bytes: u64, is_small: bool) -> Result<()> {
        self.catch_up.grant(sent_bytes);
        match self.catch_up {
            CatchUp::Throttled(_, Some(caught_up)) if caught_up.elapsed() > SEAL_TIME => {
                self.keeps_up();
            }
            CatchUp::Throttled(_, ref mut caught_up) => {
                *caught_up = caught_up.or_else(|| is_small.then(Instant::now));
            }
            _ if is_small => self.keeps_up(),
            CatchUp::KeepsUp => self.catch_up = CatchUp::Behind(Instant::now(), self.lag().await?),
            CatchUp::Behind(since, _) if since.elapsed() < PATIENCE => {}
            CatchUp::Behind(_, before) => match self.lag().await? {
                lag if lag.has_gained_since(before) => {
                    self.catch_up = CatchUp::Behind(Instant::now(), lag);
                    let changes = lag.written.0.saturating_sub(lag.sent.0);
                    self.tell(&format!("the copy is {changes} changes behind, and gains"));
                }
                _ => self.throttle(),
            },
        }
        Ok(())
    }

    async fn lag(&self) -> Result<Lag> {
        let written = self.must(|engine, job| engine.changes_position(&job.range)).await?;
        Ok(Lag { sent: self.after, written })
    }

    fn keeps_up(&mut self) {
        self.catch_up = CatchUp::KeepsUp;
        self.tell("");
    }

    /// Slows the writers from now on.
    pub(super) fn throttle(&mut self) {
        tracing::info!(shard_id = self.job.shard.0, "{SLOWED}");
        self.catch_up = CatchUp::Throttled(self.node.throttles.slow(self.job.range.clone()), None);
        self.tell(SLOWED);
    }

    fn tell(&self, reason: &str) {
        let mut progress = self.job.progress();
        if progress.phase != Phase::Failed {
            reason.clone_into(&mut progress.reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_gains_by_its_pace_however_far_behind_it_is() {
        let lag = |sent, written| Lag { sent: Revision(sent), written: Revision(written) };
        let gains =
            |written: u64| lag(200, 1_000_000 + written).has_gained_since(lag(100, 1_000_000));
        assert_eq!([0, 89, 90, 500].map(gains), [true, true, false, false]);
    }
}
