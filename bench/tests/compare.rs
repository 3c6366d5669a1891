//! `compare` on real stores: one store under two names is as fast as itself, and a rival that is not
//! built in is left out and not beaten.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

/// The result, and what was said meanwhile.
fn compare(arguments: &str) -> (Value, String) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("directory");
    let output = Command::new(env!("CARGO_BIN_EXE_vmemkv-bench"))
        .args("compare --scenario 1kb-mem --records 3000 --json -".split(' '))
        .args(arguments.split(' '))
        .arg("--dir")
        .arg(dir.path())
        .output()
        .expect("start vmemkv-bench");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{arguments}: {said}");
    (serde_json::from_slice(&output.stdout).expect("one JSON object"), said)
}

/// A true ratio lies outside of its 95 % interval now and then, by definition: five times in a row that is a bias.
#[test]
fn one_store_under_two_names_is_as_fast_as_itself() {
    let is_within_its_interval = |_| {
        let (found, said) =
            compare("--workload get-hit-zipf --seconds 0.6 --rounds 6 --stores a=vmemkv,b=vmemkv");
        eprintln!("{found}");
        assert_eq!((&found["fastest_rival"], &found["verified"]), (&"b".into(), &true.into()));
        for store in found["stores"].as_array().expect("stores") {
            assert_eq!(store["rounds"].as_array().map(Vec::len), Some(6));
        }
        assert_eq!(said.matches("loading: done").count(), 1, "the corpus is loaded once: {said}");
        let figure = |field: &str| found[field].as_f64().expect("a number");
        (figure("ratio_low")..=figure("ratio_high")).contains(&1.0)
    };
    assert!((0..5).any(is_within_its_interval));
}

#[test]
fn stores_take_turns_and_each_has_its_whole_window() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("directory");
    let mut run = Command::new(env!("CARGO_BIN_EXE_vmemkv-bench"))
        .args("matrix --quick --scenario 8b-mem --workload get-miss --records 3000".split(' '))
        .args("--threads 1 --seconds 2 --stores a=vmemkv,b=vmemkv".split(' '))
        .current_dir(dir.path())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("start vmemkv-bench");
    let lines = BufReader::new(run.stderr.take().expect("a pipe")).lines();
    let said: Vec<_> = lines.map(|line| (line.expect("text"), Instant::now())).collect();
    assert!(run.wait().expect("wait").success(), "{said:?}");
    let when = |what| said.iter().filter(move |(line, _)| line.contains(what)).map(|(_, at)| *at);
    let second_began = when("measuring for").nth(1).expect("two windows");
    let first_ended = when("verifying").next().expect("a verification");
    // Nearly both windows. One after the other, or both at once, it would be one.
    assert!(first_ended - second_began > Duration::from_millis(2600), "{said:?}");
}

#[test]
fn windows_that_write_begin_anew() {
    let (found, _) =
        compare("--workload delete --seconds 0.2 --rounds 2 --stores a=vmemkv,b=vmemkv:baseline");
    assert_eq!(found["verified"], true, "{found}");
    assert_eq!(found["limit"]["name"], "durable writes");
    assert!(found["limit"]["ours_share"].as_f64() > Some(0.0), "{found}");
}

#[test]
fn what_a_round_wrote_beyond_the_disk_budget_is_told_and_parts_the_stores_in_the_next() {
    let run = |flags: &str| {
        let cell = "--workload insert --seconds 0.2 --rounds 2 --stores a=vmemkv,b=vmemkv";
        let (_, said) = compare(&format!("{cell}{flags}"));
        let step = |line: &str| {
            [("of 2: ", '('), ("verifying", ')'), ("more than --disk-bytes", '!')]
                .into_iter()
                .find_map(|(words, sign)| line.contains(words).then_some(sign))
        };
        (said.lines().filter_map(step).collect::<String>(), said)
    };
    // A store's window is a pair of brackets; those in turns are open together.
    for (flags, expected) in [("", "(())(())"), (" --disk-bytes 1", "(())!()()")] {
        let (steps, said) = run(flags);
        assert_eq!(steps, expected, "{said}");
    }
}

#[cfg(not(rivals))]
#[test]
fn without_rivals_there_is_no_ratio_and_the_feature_is_named() {
    let (found, said) = compare("--workload get-miss --seconds 0.2 --rounds 2");
    assert!(found["ratio"].is_null() && found["fastest_rival"].is_null(), "{found}");
    assert!(found["ours_ops_per_s"].as_f64() > Some(0.0));
    assert!(said.contains("--features rivals"), "{said}");
}

#[cfg(rivals)]
#[test]
fn rivals_are_measured_in_both_configurations() {
    let (found, _) = compare("--workload get-miss --seconds 0.2 --rounds 2");
    let stores = found["stores"].as_array().expect("stores");
    let names: Vec<_> = stores.iter().map(|store| (&store["store"], &store["config"])).collect();
    assert_eq!(names.len(), 7, "{names:?}");
    for field in ["ratio", "ratio_low", "ratio_high", "seed_ratio", "tuned_ratio"] {
        assert!(found[field].as_f64() > Some(0.0), "{field}: {found}");
    }
    assert_eq!(found["verified"], true, "{found}");
}
