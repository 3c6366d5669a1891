//! The ratios that the engine is to reach, and whether a cell does. Pure.
//!
//! The table is a little above the best that the seeds report of the C++ engine. It stands against the rivals as the
//! seeds set them.

use clap::ValueEnum;

use super::CellVerdict;
use super::figures::Figures;
use crate::compare::Shares;
use crate::results::MeasuredCell;
use crate::workload::{Flavour, Scenario, Workload};

/// Durable writes of two threads, which share a sync at best.
const OF_TWO_WRITERS: f64 = 1.3;

/// How a cell stands to its goal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Standing {
    Met,
    /// Ours and the rival both do nearly all that the disk can.
    AtTheLimit,
    Missed,
}

impl CellVerdict {
    /// The ratio to be reached, if the cell has one; `is_defragmented`: the stores were, before it.
    pub(crate) fn goal(&self, is_defragmented: bool) -> Option<f64> {
        let flavour = Flavour::from_str(&self.flavour, false).ok()?;
        let scenario = Scenario::from_str(&self.scenario, false).ok()?;
        let workload = Workload::from_str(&self.workload, false).ok()?;
        let only_writes =
            matches!(workload, Workload::Insert | Workload::UpdateZipf | Workload::Delete);
        match (flavour, self.threads, scenario) {
            (Flavour::Field, _, Scenario::Ltm1Kb) if is_defragmented && workload.is_scan() => {
                Some(1.2)
            }
            (Flavour::Field, _, Scenario::Ltm64Kb) if is_defragmented && workload.is_scan() => {
                Some(1.1)
            }
            (Flavour::Field, ..) => Some(1.0),
            (Flavour::Seed, 2, _) if only_writes => Some(OF_TWO_WRITERS),
            (Flavour::Seed, 2 | 16, _) => Some(by_scenario(workload)[scenario as usize]),
            (Flavour::Seed, ..) => None,
        }
    }

    /// How it stands to a goal; `cell` is what it judges.
    pub(crate) fn standing(&self, goal: f64, cell: &MeasuredCell) -> Standing {
        if self.seed_ratio >= Some(goal) {
            return Standing::Met;
        }
        let shares = self.shares(cell, "seed");
        let is_at_the_limit = shares.is_some_and(|shares| shares.are_both_at_the_limit());
        if is_at_the_limit { Standing::AtTheLimit } else { Standing::Missed }
    }

    /// Our best variant in `cell`, and the fastest rival in a configuration.
    pub(crate) fn pair<'a>(
        &self,
        cell: &'a MeasuredCell,
        config: &str,
    ) -> Option<[Figures<'a>; 2]> {
        let stores = || cell.stores.iter().filter_map(Figures::of);
        let ours = stores().find(|one| one.store.is_ours() && one.store.config == self.ours)?;
        let rivals = stores().filter(|one| !one.store.is_ours() && one.store.config == config);
        Some([ours, rivals.max_by(|one, other| one.rate.total_cmp(&other.rate))?])
    }

    /// How near those two came to what the disk can do.
    pub(crate) fn shares(&self, cell: &MeasuredCell, config: &str) -> Option<Shares> {
        let [ours, rival] = self.pair(cell, config)?.map(|one| one.store.median_round.as_slice());
        cell.disk_limit?.shares(ours, rival)
    }
}

/// In the order of [`Scenario`].
fn by_scenario(workload: Workload) -> [f64; 4] {
    match workload {
        Workload::Insert => [1.6, 1.5, 1.4, 2.0],
        Workload::UpdateZipf => [1.6, 1.6, 1.9, 2.6],
        Workload::Delete => [1.8, 1.8, 2.0, 3.9],
        Workload::GetMiss => [2.4, 2.5, 2.4, 2.3],
        Workload::GetHitZipf => [1.5, 1.4, 1.3, 1.3],
        Workload::GetHitUniform => [1.3, 1.3, 1.1, 1.05],
        Workload::ScanZipf => [1.3, 1.3, 1.4, 1.2],
        Workload::ScanUniform => [1.3, 1.3, 1.5, 1.1],
        Workload::YcsbE => [3.6, 1.8, 1.3, 1.1],
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_cells::steady;
    use super::*;
    use crate::compare::Physical;
    use crate::output::CellResult;
    use crate::output::tests::example;
    use crate::results::Environment;

    fn judged(cell: &MeasuredCell) -> CellVerdict {
        CellVerdict::of(cell, &Environment::default())
    }

    #[test]
    fn the_goal_goes_by_flavour_and_threads() {
        let goal = |place, flavour: &str, threads, is_defragmented| {
            let cell = MeasuredCell { flavour: flavour.into(), threads, ..steady(place, &[]) };
            judged(&cell).goal(is_defragmented)
        };
        assert_eq!(goal("64kb-ltm delete", "seed", 16, false), Some(3.9));
        assert_eq!(goal("64kb-ltm delete", "seed", 2, false), Some(1.3));
        assert_eq!(goal("1kb-mem get-miss", "seed", 2, false), Some(2.5));
        assert_eq!(goal("1kb-mem get-miss", "seed", 4, false), None);
        assert_eq!(goal("1kb-ltm scan-zipf", "field", 4, false), Some(1.0));
        assert_eq!(goal("1kb-ltm scan-zipf", "field", 4, true), Some(1.2));
    }

    #[test]
    fn the_disk_stands_in_for_the_goal_only_if_both_are_near_its_limit() {
        let stores = [("vmemkv:inline", 100.0), ("lmdb:seed", 90.0), ("lmdb:tuned", 200.0)];
        let mut cell = steady("8b-mem insert", &stores);
        for store in &mut cell.stores {
            store.median_round = Some(CellResult { ops_per_s: store.rounds[0], ..example() });
        }
        let mut standing = |goal, limit: Option<f64>| {
            cell.disk_limit = limit.map(Physical::Writes);
            judged(&cell).standing(goal, &cell)
        };
        assert_eq!(standing(1.1, None), Standing::Met);
        assert_eq!(standing(1.3, None), Standing::Missed);
        assert_eq!(standing(1.3, Some(105.0)), Standing::AtTheLimit);
        assert_eq!(standing(1.3, Some(110.0)), Standing::Missed);
    }
}
