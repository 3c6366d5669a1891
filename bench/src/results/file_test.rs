//! A results file is whole, and keeps the newest of each cell.

use std::fs;

use super::super::{Environment, MeasuredCell, MeasuredStore, Origin, OtherResult, Results};

fn cell(workload: &str, stores: &[(&str, f64)]) -> MeasuredCell {
    let stores = stores.iter().map(|&(store, rate)| MeasuredStore {
        store: store.into(),
        config: "seed".into(),
        ops_per_s: Some(rate),
        rounds: vec![rate],
        ..MeasuredStore::default()
    });
    MeasuredCell { workload: workload.into(), stores: stores.collect(), ..MeasuredCell::default() }
}

fn machine(cpu: &str) -> Environment {
    Environment { cpu: cpu.into(), ..Environment::default() }
}

#[test]
fn what_is_written_is_read_again() {
    let dir = tempfile::tempdir().expect("dir");
    let path = dir.path().join("results.json");
    assert_eq!(Results::read_or_empty(&path).expect("none"), Results::empty());
    let mut results = Results::empty();
    results.write(&path).expect("write nothing");
    assert_eq!(Results::read(&path).expect("read"), results);
    results.position_of(machine("a"));
    results.put(cell("insert", &[("vmemkv", 1.5)]));
    results.put(cell("delete", &[("vmemkv", 0.1)]));
    let result = serde_json::json!({"splits": 70});
    let name = "splits".to_owned();
    results.put_other(OtherResult { name, result, origin: Origin::default() });
    results.write(&path).expect("write");
    assert_eq!(Results::read(&path).expect("read"), results);
    let text = fs::read_to_string(&path).expect("text");
    assert_eq!(text.lines().filter(|line| line.contains("\"workload\"")).count(), 2);
}

#[test]
fn figures_keep_their_last_digit() {
    let dir = tempfile::tempdir().expect("dir");
    let path = dir.path().join("results.json");
    // Of a real run; a parser that is only nearly exact reads their neighbours.
    let rates = [("vmemkv", 0.007_699_457_786_570_159_5), ("lmdb", 0.000_399_851_902_166_896_04)];
    let mut results = Results::empty();
    results.position_of(machine("a"));
    results.put(cell("insert", &rates));
    results.write(&path).expect("write");
    assert_eq!(Results::read(&path).expect("read"), results);
}

#[test]
fn a_file_that_is_none_stays_as_it_is() {
    let dir = tempfile::tempdir().expect("dir");
    let path = dir.path().join("results.json");
    for (text, complaint) in [
        ("thesis", "no results file"),
        ("{\"format\": 9, \"environments\": []}", "format 9"),
        (
            "{\"format\": 1, \"environments\": [], \"others\": [{\"name\": \"a\", \"result\": 1, \
             \"commit\": \"\", \"measured_at\": \"\", \"command\": \"\", \"environment\": 0}]}",
            "environment",
        ),
    ] {
        fs::write(&path, text).expect("write");
        let error = Results::read_or_empty(&path).expect_err("refused");
        assert!(format!("{error:#}").contains(complaint), "{error:#}");
        assert_eq!(fs::read_to_string(&path).expect("text"), text);
    }
}

#[test]
fn a_cell_is_there_once_as_it_was_measured_last() {
    let mut results = Results::empty();
    results.put(cell("insert", &[("vmemkv", 1.0)]));
    results.put(cell("insert", &[("vmemkv", 2.0)]));
    assert_eq!(results.cells.len(), 1);
    assert_eq!(results.cells[0].stores[0].ops_per_s, Some(2.0));
}

#[test]
fn foreign_rows_join_the_cells_and_replace_nothing() {
    let mut ours = Results::empty();
    ours.position_of(machine("a"));
    ours.put(cell("insert", &[("vmemkv", 2.0)]));
    let mut theirs = Results::empty();
    theirs.position_of(machine("b"));
    theirs.put(cell("insert", &[("vmemkv", 9.0), ("leanstore", 1.0)]));
    theirs.put(cell("delete", &[("leanstore", 1.0)]));
    let mut smaller = theirs.clone();
    smaller.cells = vec![MeasuredCell { records: 5, ..cell("insert", &[("hare", 99.0)]) }];
    assert_eq!(ours.merge(smaller), 0, "of another corpus");
    assert_eq!(ours.merge(theirs), 2);
    assert_eq!(ours.environments.len(), 2);
    let rates: Vec<_> = ours.cells[0].stores.iter().map(|store| store.ops_per_s).collect();
    assert_eq!(rates, [Some(2.0), Some(1.0)]);
    assert_eq!((ours.cells[1].workload.as_str(), ours.cells[1].origin.environment), ("delete", 1));
}
