//! Cells to judge, for the tests of verdict and report.

use crate::output::CellResult;
use crate::output::tests::example;
use crate::results::{MeasuredCell, MeasuredStore};
use crate::statistics::median;

/// A store by its name and configuration, as in `lmdb:seed`, with these rounds.
pub(super) fn store(name: &str, rounds: &[f64]) -> MeasuredStore {
    let (store, config) = name.split_once(':').expect("a name and a configuration");
    MeasuredStore {
        store: store.into(),
        config: config.into(),
        ops_per_s: median(rounds),
        rounds: rounds.to_vec(),
        verified: true,
        ..MeasuredStore::default()
    }
}

/// The store with what 100 operations of its median round took.
pub(super) fn used(
    store: MeasuredStore,
    cpu_s: f64,
    device_reads: u64,
    device_read_bytes: u64,
) -> MeasuredStore {
    let round = CellResult { operations: 100, cpu_s, device_reads, device_read_bytes, ..example() };
    MeasuredStore { median_round: Some(round), ..store }
}

/// A cell of the flavour seed by its scenario and workload, as in `1kb-mem insert`.
pub(super) fn cell(place: &str, stores: Vec<MeasuredStore>) -> MeasuredCell {
    let (scenario, workload) = place.split_once(' ').expect("a scenario and a workload");
    MeasuredCell {
        scenario: scenario.into(),
        workload: workload.into(),
        flavour: "seed".into(),
        threads: 2,
        stores,
        ..MeasuredCell::default()
    }
}

/// The same with stores that were as fast in each of three rounds.
pub(crate) fn steady(place: &str, stores: &[(&str, f64)]) -> MeasuredCell {
    let stores = stores.iter().map(|&(name, rate)| store(name, &[rate; 3]));
    cell(place, stores.collect())
}
