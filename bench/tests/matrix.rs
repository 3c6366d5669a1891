//! `matrix` and `report` on real stores: a run goes on where the last one ended, and a loss is told
//! wherever a win would be.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

const CELLS: &str = "matrix --scenario 1kb-mem --workload get-miss,insert --flavour seed --threads 1 \
                     --records 3000 --seconds 0.2 --rounds 2 --stores vmemkv,vmemkv:bf";

/// Runs it in `dir`: what it printed, and what it said meanwhile.
fn bench(dir: &Path, arguments: &str) -> (String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_vmemkv-bench"))
        .args(arguments.split_whitespace())
        .current_dir(dir)
        .output()
        .expect("start vmemkv-bench");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{arguments}: {said}");
    (String::from_utf8(output.stdout).expect("text"), said)
}

fn read(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).expect("read")).expect("JSON")
}

#[cfg(rivals)]
#[test]
fn cells_that_write_remove_the_corpus_that_gets_left_on_lmdb() {
    const CELL: &str = "--scenario 1kb-mem --flavour seed --threads 1 --records 3000 --seconds 0.1 \
                        --rounds 2 --stores vmemkv,lmdb --dir data";
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("directory");
    let corpora = || -> Vec<_> {
        let entries = fs::read_dir(dir.path().join("data")).expect("list");
        let names = entries.map(|entry| entry.expect("an entry").file_name());
        names.filter(|name| name.to_string_lossy().starts_with("corpus-")).collect()
    };
    bench(dir.path(), &format!("compare --workload get-miss {CELL}"));
    assert_eq!(corpora().len(), 3, "{:?}", corpora());
    bench(dir.path(), &format!("matrix --workload delete {CELL}"));
    assert!(corpora().is_empty(), "{:?}", corpora());
}

#[test]
fn a_cell_that_cannot_be_measured_keeps_nobody_from_the_next() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("directory");
    // Too little memory for the first cell, or no right to limit it; the second one has no limit.
    let output = Command::new(env!("CARGO_BIN_EXE_vmemkv-bench"))
        .args(
            "matrix --scenario 1kb-ltm,1kb-mem --workload insert --flavour seed --threads 1"
                .split(' '),
        )
        .args("--records 3000 --seconds 5 --rounds 1 --stores vmemkv --swap-bytes 0".split(' '))
        .args(["--memory-limit", "16777216"])
        .current_dir(dir.path())
        .output()
        .expect("start vmemkv-bench");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success());
    assert!(
        text.contains("not sound: seed 1kb-ltm insert, 1 threads: no store could be"),
        "{text}"
    );
    let results = read(&dir.path().join("results.json"));
    let cells = results["cells"].as_array().expect("cells").iter();
    assert_eq!(cells.map(|cell| &cell["scenario"]).collect::<Vec<_>>(), ["1kb-mem"]);
}

#[test]
fn a_run_goes_on_where_the_last_one_ended_and_a_loss_is_told() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("directory");
    let results = dir.path().join("results.json");
    let (text, said) = bench(dir.path(), CELLS);
    assert!(text.contains("2 cells: 0 won, 0 even, 0 lost, 2 without a rival, 0 failed"), "{text}");
    assert!(said.contains("cell 2 of 2: seed 1kb-mem insert, 1 threads"), "{said}");
    let first = read(&results);
    for cell in first["cells"].as_array().expect("cells") {
        assert_eq!(cell["stores"].as_array().map(Vec::len), Some(2), "{cell}");
        assert!(cell["stores"][0]["median_round"]["p99_us"].as_f64() > Some(0.0), "{cell}");
        assert_eq!(cell["stores"][1]["verified"], true);
        let command = cell["command"].as_str().expect("command");
        let again = command.strip_prefix("vmemkv-bench ").expect("the name of the program");
        assert!(bench(dir.path(), again).0.contains("vmemkv:bf"), "{command}");
    }
    let (_, said) = bench(dir.path(), CELLS);
    assert!(!said.contains("cell 1 of"), "nothing is missing: {said}");
    assert_eq!(read(&results), first);

    let fewer = CELLS.replace("--rounds 2 --stores vmemkv,vmemkv:bf", "--rounds 3 --stores vmemkv");
    let mut run = Command::new(env!("CARGO_BIN_EXE_vmemkv-bench"));
    let refused = run.args(fewer.split_whitespace()).current_dir(&dir).output().expect("start");
    assert!(String::from_utf8_lossy(&refused.stdout).contains("with vmemkv:bf too"));
    assert_eq!(read(&results), first, "a store's figures are not given up unasked");

    // A store that was measured elsewhere, a hundred times as fast.
    let mut foreign = first.clone();
    let stores = foreign["cells"][0]["stores"].as_array_mut().expect("stores");
    stores.truncate(1);
    stores[0]["store"] = json!("hare");
    for rate in stores[0]["rounds"].as_array_mut().expect("rounds") {
        *rate = json!(100.0 * rate.as_f64().expect("a rate"));
    }
    stores[0]["ops_per_s"] = json!(100.0 * stores[0]["ops_per_s"].as_f64().expect("a rate"));
    fs::write(dir.path().join("foreign.json"), foreign.to_string()).expect("write");
    fs::write(dir.path().join("README.md"), "<!-- matrix:begin -->\n<!-- matrix:end -->\n")
        .expect("write");
    // Into cells that this very run measures.
    fs::remove_file(&results).expect("remove");
    let (text, _) = bench(dir.path(), &format!("{CELLS} --merge foreign.json"));
    let (report, _) = bench(dir.path(), "report results.json --out report.html --readme README.md");
    let readme = fs::read_to_string(dir.path().join("README.md")).expect("readme");
    for place in [&text, &report, &readme] {
        assert!(place.contains("LOSE") && place.contains("hare"), "{place}");
    }
    let page = fs::read_to_string(dir.path().join("report.html")).expect("page");
    assert!(page.contains(r#""badge":"lose-clearly""#) && page.contains("hare"));
}
