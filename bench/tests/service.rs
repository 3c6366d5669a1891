//! A small run of `service` with a real server: each operation is answered in full, the fixed fields are there, and
//! what an interrupted run has measured is kept. Redis and etcd are not asked for here: they may not be installed.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

#[test]
fn every_operation_of_a_server_of_ours() {
    for op in ["get", "put", "batch-get", "batch-put", "scan"] {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("directory");
        let output = Command::new(env!("CARGO_BIN_EXE_vmemkv-bench"))
            .args(["service", "--target", "vmemkv,proxy,client"])
            .args(["--op", op, "--value-bytes", "500"])
            .args(["--records", "1000", "--connections", "2", "--in-flight", "3"])
            .args(["--seconds", "0.3", "--rounds", "1", "--json", "-", "--dir"])
            .arg(dir.path())
            .output()
            .expect("start vmemkv-bench");
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{op}: {complaint}");
        let result: Value = serde_json::from_slice(&output.stdout).expect("json");
        assert_eq!((&result["target"], &result["op"]), (&"vmemkv".into(), &op.into()));
        let sizes = [("value_bytes", 500), ("connections", 2), ("in_flight", 3)];
        assert!(sizes.iter().all(|(field, value)| result[*field] == *value), "{result}");
        for field in ["ops_per_s", "p50_us", "p99_us"] {
            assert!(result[field].as_f64().is_some_and(|figure| figure > 0.0), "{field}: {result}");
        }
        assert_eq!(result["ratios"].as_array().map(Vec::len), Some(2), "{result}");
    }
}

#[test]
fn ours_stands_beside_a_server_without_an_engine_and_an_engine_without_a_server() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("directory");
    let output = Command::new(env!("CARGO_BIN_EXE_vmemkv-bench"))
        .args("service --target vmemkv,plain,engine --op batch-get --value-bytes 16384".split(' '))
        .args("--records 1000 --connections 2 --seconds 0.3 --rounds 1 --json - --dir".split(' '))
        .arg(dir.path())
        .output()
        .expect("start vmemkv-bench");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let result: Value = serde_json::from_slice(&output.stdout).expect("json");
    let others = result["others"].as_array().expect("others");
    assert_eq!(
        others.iter().map(|other| &other["target"]).collect::<Vec<_>>(),
        ["plain", "engine"]
    );
    assert!(others.iter().all(|other| other["ops_per_s"].as_f64() > Some(0.0)), "{result}");
    assert_eq!(result["ratios"].as_array().map(Vec::len), Some(2));
}

/// Begins or goes on with two cells, in a process group of its own as a shell does it.
fn start_series(dir: &Path) -> Child {
    Command::new(env!("CARGO_BIN_EXE_vmemkv-bench"))
        .args(
            "service --out service.json --target vmemkv --op get,put --value-bytes 100".split(' '),
        )
        .args("--records 1000 --connections 2 --seconds 0.2 --rounds 1".split(' '))
        .current_dir(dir)
        .process_group(0)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("start vmemkv-bench")
}

#[test]
fn a_series_that_is_interrupted_keeps_what_it_has_and_goes_on() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("directory");
    let names = || {
        let text = std::fs::read(dir.path().join("service.json")).expect("results");
        let results: Value = serde_json::from_slice(&text).expect("json");
        let entries = results["others"].as_array().expect("entries").iter();
        entries.map(|entry| entry["name"].as_str().expect("a name").to_owned()).collect::<Vec<_>>()
    };
    let mut series = start_series(dir.path());
    let mut said = Vec::new();
    for line in BufReader::new(series.stderr.take().expect("stderr")).lines() {
        let line = line.expect("text");
        if line.starts_with("cell 2 of 2: ") {
            let group = -i32::try_from(series.id()).expect("a process id");
            // SAFETY: sends a signal, and touches no memory.
            assert_eq!(unsafe { libc::kill(group, libc::SIGINT) }, 0);
        }
        said.push(line);
    }
    assert!(!series.wait().expect("wait").success());
    assert_eq!(said.last().map(String::as_str), Some("vmemkv-bench: interrupted"), "{said:#?}");
    assert_eq!(names(), ["service get 100 vmemkv"], "{said:#?}");

    let rest = start_series(dir.path()).wait_with_output().expect("wait");
    let said = String::from_utf8_lossy(&rest.stderr);
    assert!(
        rest.status.success() && said.contains("cell 1 of 1: service put 100 vmemkv"),
        "{said}"
    );
    assert_eq!(names(), ["service get 100 vmemkv", "service put 100 vmemkv"]);
    let again = start_series(dir.path()).wait_with_output().expect("wait");
    assert!(again.status.success() && !String::from_utf8_lossy(&again.stderr).contains("cell 1"));
}

#[test]
fn what_a_target_does_not_have_is_refused() {
    for (target, op) in [("redis", "scan"), ("etcd", "batch-get")] {
        let output = Command::new(env!("CARGO_BIN_EXE_vmemkv-bench"))
            .args(["service", "--target", target, "--op", op])
            .output()
            .expect("start vmemkv-bench");
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && complaint.contains("--op"), "{complaint}");
    }
}

#[test]
fn others_disturb_readers_a_little_only() {
    let result = crate::report_of(
        "isolation --stalled-scans 60 --cold-reads 8 --connections 2 --cold-records 8000 \
         --seconds 0.5 --rounds 1",
    );
    // Not the goal of a quiet machine and a release, but no reader waits for a scan or for the storm to end.
    let p99_us = result["disturbed"]["p99_us"].as_f64().expect("a figure");
    assert!(p99_us > 0.0 && p99_us < 250_000.0, "{result}");
    assert!(result["cold_reads_per_s"].as_f64().is_some_and(|rate| rate > 0.0), "{result}");
    let bytes = |field: &str| result[field].as_u64().expect("bytes");
    assert!(bytes("disturbed_server_bytes") <= bytes("limit_server_bytes"), "{result}");
}
