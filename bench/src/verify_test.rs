//! Whole cells on a store in memory: every workload in both flavours passes on a right store and
//! is caught on a wrong one.

use std::time::Duration;

use clap::ValueEnum;
use vmemkv_engine::{Durability, Options};

use super::verify;
use crate::corpus::{AGED, is_aged_delete, is_aged_update};
use crate::keygen::{KeyKind, Keys};
use crate::operations::{Bench, Ran};
use crate::plan::Plan;
use crate::random::Stream;
use crate::store::memory::{Fault, MemoryStore};
use crate::store::{Store, VmemkvStore};
use crate::system::Device;
use crate::values::Values;
use crate::workload::{Cell, Flavour, Scenario, Touch, Workload};

const RECORDS: u64 = 2000;

fn cell(workload: Workload, flavour: Flavour) -> Cell {
    let (scenario, touch) = (Scenario::Mem1Kb, Touch::Line);
    Cell { scenario, workload, flavour, threads: 3, records: RECORDS, seconds: 0.05, touch }
}

fn problems(workload: Workload, flavour: Flavour, fault: Fault) -> Vec<String> {
    let store = MemoryStore::new(fault);
    // Those of the process are of all tests that are running.
    problems_of(cell(workload, flavour), &store, |ran| ran.outcome.usage.syncs = store.syncs())
}

/// Loads the store, runs a window, and verifies what `then` makes of it.
fn problems_of(cell: Cell, store: &dyn Store, then: impl FnOnce(&mut Ran)) -> Vec<String> {
    let values = Values::new(cell.scenario, cell.flavour);
    load(&cell, store, &values);
    let plan = |thread| Plan::new(&cell, Stream::Window, thread).expect("plan");
    let plans: Vec<_> = (0..cell.threads).map(plan).collect();
    let device = Device::default();
    // As it may be for a get.
    let batch = if cell.flavour == Flavour::Field { 7 } else { 1 };
    let clock = &crate::turns::Clock::new().expect("clock");
    let bench = Bench { cell, store, values: &values, device: &device, clock, batch };
    let mut ran = bench.run(&plans, Duration::from_secs_f64(cell.seconds)).expect("run");
    then(&mut ran);
    verify(&bench, &plans, &ran).expect("verify")
}

fn load(cell: &Cell, store: &dyn Store, values: &Values) {
    let keys = Keys::new(cell.flavour, RECORDS);
    let pairs = (0..cell.loaded_records()).filter_map(|record| {
        let value = match cell.is_aged() {
            true if is_aged_delete(record) => return None,
            true if is_aged_update(record) => values.updated(record, AGED).to_vec(),
            _ => values.loaded(record),
        };
        Some((keys.key(KeyKind::Existing, record), value))
    });
    store.load(pairs.collect()).expect("load");
}

fn all_cells() -> impl Iterator<Item = (Workload, Flavour)> {
    let workloads = Workload::value_variants().iter();
    workloads.flat_map(|&workload| [(workload, Flavour::Seed), (workload, Flavour::Field)])
}

#[test]
fn every_workload_passes_on_a_right_store() {
    for (workload, flavour) in all_cells() {
        let found = problems(workload, flavour, Fault::None);
        assert!(found.is_empty(), "{workload:?} {flavour:?}: {found:?}");
    }
}

#[test]
fn a_lost_write_is_found() {
    for workload in [Workload::Insert, Workload::UpdateZipf, Workload::Delete, Workload::YcsbE] {
        for flavour in [Flavour::Seed, Flavour::Field] {
            let found = problems(workload, flavour, Fault::LosesWrites);
            assert!(!found.is_empty(), "{workload:?} {flavour:?}");
        }
    }
}

#[test]
fn a_skipped_sync_is_found() {
    for workload in [Workload::Insert, Workload::UpdateZipf, Workload::Delete, Workload::YcsbE] {
        let found = problems(workload, Flavour::Seed, Fault::SkipsSyncs);
        assert!(found.iter().any(|problem| problem.contains("syncs")), "{workload:?}: {found:?}");
    }
}

/// In a process of its own, where no other test syncs: the calls to the kernel are what is counted.
#[test]
fn an_engine_that_is_told_not_to_sync_is_found() {
    const ALONE: &str = "VMEMKV_TEST_ALONE";
    if std::env::var_os(ALONE).is_none() {
        let name = std::thread::current().name().expect("the name of the test").to_owned();
        let mut alone = std::process::Command::new(std::env::current_exe().expect("this program"));
        let output = alone.args(["--exact", &name]).env(ALONE, "1").output().expect("start it");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && text.contains("1 passed"), "{text}");
        return;
    }
    let cell = Cell { threads: 1, seconds: 0.5, ..cell(Workload::Insert, Flavour::Seed) };
    let problems = |durability| {
        let dir = tempfile::tempdir().expect("dir");
        let options = Options { durability, ..Options::default() };
        problems_of(cell, &VmemkvStore::open(dir.path(), options).expect("open"), |_| ())
    };
    assert_eq!(problems(Durability::Sync), [""; 0]);
    let found = problems(Durability::Os);
    assert!(found.len() == 1 && found[0].contains("not durable"), "{found:?}");
}

#[test]
fn a_timeline_that_ends_early_is_found() {
    // The field has no more new keys than records.
    let cell = Cell { seconds: 600.0, ..cell(Workload::YcsbE, Flavour::Field) };
    let store = MemoryStore::new(Fault::None);
    let found = problems_of(cell, &store, |ran| ran.outcome.usage.syncs = store.syncs());
    assert!(found.len() == 1 && found[0].contains("ran out"), "{found:?}");
}

#[test]
fn wrong_bytes_are_found() {
    for workload in [Workload::GetHitZipf, Workload::GetHitUniform, Workload::UpdateZipf] {
        let found = problems(workload, Flavour::Seed, Fault::WrongBytes);
        assert!(!found.is_empty(), "{workload:?}");
    }
}

#[test]
fn entries_missing_from_scans_are_found() {
    for workload in [Workload::ScanZipf, Workload::ScanUniform, Workload::YcsbE] {
        for flavour in [Flavour::Seed, Flavour::Field] {
            let found = problems(workload, flavour, Fault::ShortScans);
            assert!(!found.is_empty(), "{workload:?} {flavour:?}");
        }
    }
}
