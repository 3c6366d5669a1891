//! Which cells there are to measure, and in what order.
//!
//! Invariants: pure; cells that start from the same data follow each other, so that a corpus is loaded
//! once and there is never more than one of each store; each cell comes once.

use clap::ValueEnum;

use crate::workload::{Cell, Flavour, Scenario, Touch, Workload};

/// What to measure; an empty list means all there are.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) flavours: Vec<Flavour>,
    pub(super) scenarios: Vec<Scenario>,
    pub(super) workloads: Vec<Workload>,
    pub(super) threads: Vec<u16>,
    /// Records of every corpus [default: by scenario].
    pub(super) records: Option<u64>,
    pub(super) seconds: Option<f64>,
    pub(super) touch: Touch,
    pub(super) is_quick: bool,
}

impl Wanted {
    /// Groups of cells with the same data.
    pub(super) fn groups(&self) -> Vec<Vec<Cell>> {
        let mut groups = Vec::new();
        for flavour in all_or(&self.flavours) {
            for scenario in all_or(&self.scenarios) {
                let workloads = all_or(&self.workloads);
                let of = |workload| {
                    self.threads.iter().map(move |&threads| Cell {
                        scenario,
                        workload,
                        flavour,
                        threads: usize::from(threads),
                        records: self.records(scenario),
                        seconds: self.seconds(workload),
                        touch: self.touch,
                    })
                };
                let cells = workloads.into_iter().flat_map(of);
                let (aged, fresh): (Vec<_>, Vec<_>) = cells.partition(Cell::is_aged);
                groups.extend([fresh, aged].into_iter().filter(|cells| !cells.is_empty()));
            }
        }
        groups
    }

    fn records(&self, scenario: Scenario) -> u64 {
        let part = match (self.is_quick, scenario.is_larger_than_memory()) {
            (false, _) => 1,
            (true, true) => 2,
            (true, false) => 4,
        };
        self.records.unwrap_or_else(|| scenario.default_records() / part)
    }

    fn seconds(&self, workload: Workload) -> f64 {
        let usual = match (self.is_quick, workload) {
            (false, _) => workload.default_seconds(),
            (true, Workload::YcsbE) => 10.0,
            (true, _) => 2.0,
        };
        self.seconds.unwrap_or(usual)
    }
}

fn all_or<T: ValueEnum + Clone>(wanted: &[T]) -> Vec<T> {
    if wanted.is_empty() { T::value_variants().to_vec() } else { wanted.to_vec() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn everything() -> Wanted {
        Wanted {
            flavours: Vec::new(),
            scenarios: Vec::new(),
            workloads: Vec::new(),
            threads: vec![2, 16],
            records: None,
            seconds: None,
            touch: Touch::Line,
            is_quick: false,
        }
    }

    #[test]
    fn each_cell_comes_once_and_data_is_never_needed_again() {
        let groups = everything().groups();
        let cells: Vec<Cell> = groups.iter().flatten().copied().collect();
        assert_eq!(cells.len(), 2 * 4 * 9 * 2);
        assert!((1..cells.len()).all(|i| !cells[..i].contains(&cells[i])));
        let data = |cell: &Cell| (cell.flavour, cell.scenario, cell.is_aged());
        for group in &groups {
            assert!(group.iter().all(|cell| data(cell) == data(&group[0])));
        }
        assert_eq!(groups.len(), 4 + 2 * 4, "scans of the field have data of their own");
    }

    #[test]
    fn the_quick_form_is_small() {
        let quick = Wanted { is_quick: true, threads: vec![16], ..everything() };
        let cells: Vec<Cell> = quick.groups().into_iter().flatten().collect();
        let find = |scenario, workload| {
            let found = cells.iter().find(|c| c.scenario == scenario && c.workload == workload);
            found.map(|cell| (cell.records, cell.seconds))
        };
        assert_eq!(find(Scenario::Mem8B, Workload::Insert), Some((1_000_000, 2.0)));
        assert_eq!(find(Scenario::Ltm64Kb, Workload::YcsbE), Some((32_760, 10.0)));
    }
}
