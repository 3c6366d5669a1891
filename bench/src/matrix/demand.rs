//! [`Demand`]: what a results file must have of a cell, so that it is not measured again. Pure.
//!
//! Invariant: more and longer rounds will do, another corpus, limit or way to read will not.

use crate::results::{Commits, MeasuredCell, MeasuredStore, Results};
use crate::workload::{Cell, name};

/// A cell as a run would measure it.
#[derive(Clone, Copy)]
pub(super) struct Demand<'a> {
    pub(super) cell: &'a Cell,
    /// Names and versions.
    pub(super) stores: &'a [MeasuredStore],
    pub(super) rounds: usize,
    pub(super) memory_limit_bytes: Option<u64>,
    /// Whose figures will do.
    pub(super) kept: &'a Commits,
    /// A failure will not do.
    pub(super) anew: bool,
}

impl Demand<'_> {
    /// The cell of the results that meets it.
    pub(super) fn find<'r>(&self, results: &'r Results) -> Option<&'r MeasuredCell> {
        results.cell(self.cell).filter(|known| {
            known.records == self.cell.records
                && known.seconds >= self.cell.seconds
                && self.kept.include(&known.origin)
                && self
                    .stores
                    .iter()
                    .all(|wanted| known.stores.iter().any(|store| self.is_met_by(wanted, store)))
        })
    }

    fn is_met_by(&self, wanted: &MeasuredStore, known: &MeasuredStore) -> bool {
        let is_alike = known.median_round.as_ref().is_none_or(|round| {
            let limit = round.limit.as_ref().map(|limit| limit.memory_limit_bytes);
            round.touch == name(self.cell.touch) && limit == self.memory_limit_bytes
        });
        let is_enough =
            if known.is_sound() { known.rounds.len() >= self.rounds } else { !self.anew };
        (&known.store, &known.config, &known.version)
            == (&wanted.store, &wanted.config, &wanted.version)
            && is_alike
            && is_enough
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::example;
    use crate::results::{COMMIT, Origin};
    use crate::workload::{Flavour, Scenario, Touch, Workload};

    const CELL: Cell = Cell {
        scenario: Scenario::Mem1Kb,
        workload: Workload::Insert,
        flavour: Flavour::Seed,
        threads: 2,
        records: 1000,
        seconds: 2.0,
        touch: Touch::Line,
    };

    fn store(name: &str) -> MeasuredStore {
        MeasuredStore {
            store: name.into(),
            rounds: vec![1.0; 3],
            verified: true,
            median_round: Some(example()),
            ..MeasuredStore::default()
        }
    }

    /// With ours, a rival that has failed, and one that lost data.
    fn results(commit: &str) -> Results {
        let failed = MeasuredStore { failure: Some("disk full".into()), ..store("rocksdb") };
        let cell = MeasuredCell {
            scenario: name(CELL.scenario),
            workload: name(CELL.workload),
            flavour: name(CELL.flavour),
            threads: CELL.threads,
            records: CELL.records,
            seconds: CELL.seconds,
            stores: vec![
                store("vmemkv"),
                failed,
                MeasuredStore { verified: false, ..store("lmdb") },
            ],
            disk_limit: None,
            origin: Origin { commit: commit.into(), ..Origin::default() },
        };
        Results { cells: vec![cell], ..Results::empty() }
    }

    fn demand(stores: &[MeasuredStore]) -> Demand<'_> {
        Demand {
            cell: &CELL,
            stores,
            rounds: 3,
            memory_limit_bytes: None,
            kept: &Commits::All,
            anew: false,
        }
    }

    #[test]
    fn a_cell_is_there_if_all_of_it_is() {
        let (results, ours) = (results("another"), [store("vmemkv")]);
        let is_met = |demand: Demand<'_>| demand.find(&results).is_some();
        let usual = demand(&ours);
        assert!(is_met(usual) && usual.find(&Results::empty()).is_none());
        assert!(is_met(Demand { rounds: 1, cell: &Cell { seconds: 1.0, ..CELL }, ..usual }));
        assert!(!is_met(Demand { rounds: 4, ..usual }));
        assert!(!is_met(Demand { memory_limit_bytes: Some(1 << 30), ..usual }));
        assert!(!is_met(Demand { kept: &Commits::OwnAnd(vec![]), ..usual }), "of another commit");
        assert!(is_met(Demand { kept: &Commits::OwnAnd(vec!["another".into()]), ..usual }));
        for cell in [
            Cell { seconds: 5.0, ..CELL },
            Cell { records: 1001, ..CELL },
            Cell { touch: Touch::Bytes, ..CELL },
        ] {
            assert!(!is_met(Demand { cell: &cell, ..usual }), "{cell:?}");
        }
        assert!(!is_met(demand(&[store("vmemkv"), store("hare")])), "a store is missing");
        assert!(!is_met(demand(&[MeasuredStore { version: "2".into(), ..store("vmemkv") }])));
    }

    #[test]
    fn a_failure_is_a_result_until_all_is_measured_anew() {
        let results = results(COMMIT);
        for (name, is_sound) in [("vmemkv", true), ("rocksdb", false), ("lmdb", false)] {
            let stores = [store(name)];
            assert!(demand(&stores).find(&results).is_some());
            assert_eq!(Demand { anew: true, ..demand(&stores) }.find(&results).is_some(), is_sound);
        }
    }
}
