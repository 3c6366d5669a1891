//! The program `vmemkv-bench` as its users start it, a module for each part.
//! `cargo test -p vmemkv-bench --test bench jobs::` runs the tests of one.

mod cells;
mod cluster;
mod compare;
mod jobs;
mod limit;
mod matrix;
mod refusals;
mod router_scale;
mod scaling;
mod service;

/// What a command reports that has goals: one that misses some, as it may on a busy machine, reports too, and fails.
fn report_of(arguments: &str) -> serde_json::Value {
    let (result, has_succeeded) = output_of(arguments);
    let missed = result["missed"].as_array().expect("missed");
    assert_eq!(has_succeeded, missed.is_empty(), "{result}");
    result
}

/// What a command reports, and whether it has succeeded.
fn output_of(arguments: &str) -> (serde_json::Value, bool) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("directory");
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_vmemkv-bench"))
        .args(arguments.split_whitespace())
        .args(["--json", "-", "--dir"])
        .arg(dir.path())
        .output()
        .expect("start vmemkv-bench");
    // Shown if the test fails.
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    (serde_json::from_slice(&output.stdout).expect("a report"), output.status.success())
}
