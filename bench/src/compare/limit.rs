//! What the disk could do at most in a cell, for cells that it bounds: durable writes, and reads of
//! values that are not in memory.
//!
//! Invariants: measured right after the stores, on their disk; a share of it is never overstated.

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::corpus::Scratch;
use crate::output::CellResult;
use crate::probe::{PAGE_BYTES, ReadProbe, SyncProbe};
use crate::statistics::median;
use crate::workload::{Cell, Workload};

/// From this share of it on, a store is at the limit.
const AT_THE_LIMIT: f64 = 0.85;

/// What bounds a cell.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Physical {
    /// Durable writes a second: each thread waits for its write, so one sync serves one of each.
    Writes(f64),
    /// Random reads a second of `bytes`, by as many threads as the cell has.
    Reads { rate: f64, bytes: usize },
}

/// How near ours and the fastest rival came to the bound.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub(crate) struct Shares {
    name: &'static str,
    /// The bound, a second.
    value: f64,
    ours_share: f64,
    rival_share: Option<f64>,
}

impl Physical {
    /// Measures the bound of a cell; none if the disk bounds nothing there, or not by itself.
    pub(crate) fn measure(cell: &Cell, scratch: &Scratch) -> Result<Option<Self>> {
        let value_bytes = cell.scenario.value_bytes();
        let path = scratch.path("limit");
        Ok(match cell.workload {
            Workload::Insert | Workload::UpdateZipf | Workload::Delete => {
                let each = if cell.workload == Workload::Delete { 0 } else { value_bytes };
                let syncs = SyncProbe::new(&path, cell.threads * each)?.measure()?;
                Some(Self::Writes(cell.threads as f64 * syncs.per_s))
            }
            Workload::GetHitZipf | Workload::GetHitUniform
                if cell.scenario.is_larger_than_memory() =>
            {
                let bytes = value_bytes.next_multiple_of(PAGE_BYTES);
                let rate = ReadProbe::new(&path, bytes)?.by_threads(cell.threads)?;
                Some(Self::Reads { rate, bytes })
            }
            _ => None,
        })
    }

    /// The shares of two stores, from their rounds.
    pub(crate) fn shares(self, ours: &[CellResult], rival: &[CellResult]) -> Option<Shares> {
        let (name, value) = match self {
            Self::Writes(rate) => ("durable writes", rate),
            Self::Reads { rate, .. } => ("device reads", rate),
        };
        let share = |rounds: &[CellResult]| {
            let shares = rounds.iter().map(|round| self.used(round) / value);
            median(&shares.collect::<Vec<_>>())
        };
        Some(Shares { name, value, ours_share: share(ours)?, rival_share: share(rival) })
    }

    /// How much of it a round used, a second.
    fn used(self, round: &CellResult) -> f64 {
        match self {
            Self::Writes(_) => round.ops_per_s,
            // A store may read in smaller pieces, which are quicker, or in larger ones, which are fewer.
            Self::Reads { bytes, .. } => {
                let reads = round.device_reads.min(round.device_read_bytes / bytes as u64);
                reads as f64 / round.seconds
            }
        }
    }
}

impl Shares {
    /// Whether both came so near that no store could be much faster than the rival.
    pub(crate) fn are_both_at_the_limit(&self) -> bool {
        self.ours_share >= AT_THE_LIMIT && self.rival_share >= Some(AT_THE_LIMIT)
    }

    /// Ours and the rival's, for people.
    pub(crate) fn percents(&self) -> [String; 2] {
        let percent = |share: f64| format!("{:.0} %", 100.0 * share);
        [percent(self.ours_share), self.rival_share.map_or("none".into(), percent)]
    }

    /// A line for people.
    pub(super) fn text(&self) -> String {
        let [ours, rival] = self.percents();
        format!(
            "the disk's limit: {:.0} {} a second; ours {ours}, rival {rival}",
            self.value, self.name
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::example;
    use crate::workload::{Flavour, Scenario, Touch};

    fn cell(scenario: Scenario, workload: Workload) -> Cell {
        let (flavour, touch) = (Flavour::Seed, Touch::Line);
        Cell { scenario, workload, flavour, threads: 2, records: 1000, seconds: 1.0, touch }
    }

    #[test]
    fn the_disk_bounds_writes_and_not_what_is_in_memory() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("dir");
        let scratch = Scratch::new(dir.path()).expect("scratch");
        let found =
            Physical::measure(&cell(Scenario::Mem8B, Workload::Delete), &scratch).expect("writes");
        assert!(matches!(found, Some(Physical::Writes(rate)) if rate > 0.0), "{found:?}");
        let found = Physical::measure(&cell(Scenario::Mem1Kb, Workload::GetHitZipf), &scratch)
            .expect("reads");
        assert_eq!(found, None);
    }

    #[test]
    fn shares_are_of_what_counts() {
        let round = CellResult {
            ops_per_s: 50.0,
            seconds: 2.0,
            device_reads: 100,
            device_read_bytes: 40 * 4096,
            ..example()
        };
        let rounds = std::slice::from_ref(&round);
        let writes = Physical::Writes(100.0).shares(rounds, &[]).expect("writes");
        assert_eq!((writes.ours_share, writes.rival_share), (0.5, None));
        let reads = Physical::Reads { rate: 80.0, bytes: 4096 };
        let reads = reads.shares(rounds, rounds).expect("reads");
        assert_eq!((reads.ours_share, reads.rival_share), (0.25, Some(0.25)));
    }
}
