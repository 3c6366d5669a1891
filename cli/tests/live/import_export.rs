//! Files in and out: formats, broken lines, interruptions.

use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use crate::service::{Run, Service, signal, wait, write};

fn lines(count: usize, value_bytes: usize) -> String {
    let mut text = String::new();
    for n in 0..count {
        let value = format!("{n}:{}", "\\u20ac\\n\\\"x".repeat(value_bytes / 7));
        text.push_str(&format!("{{\"key\": \"key:{n:06}\", \"value\": \"{value}\"}}\n"));
    }
    text
}

#[test]
fn what_is_exported_can_be_imported() {
    let (one, two) = (Service::start(), Service::start());
    write(&one.path("in.jsonl"), lines(3000, 500));
    let done = one.run(&["import", "in.jsonl", "--json"]).json();
    assert_eq!(done["entries"], 3000);
    one.run(&["put", "text", "tab\tquote\"comma,\nline\r\n"]).ok();
    let sum = one.run(&["checksum"]).ok();
    for format in ["jsonl", "csv", "tsv"] {
        for encoding in ["utf8", "hex", "base64"] {
            let file = one.path(&format!("out.{format}"));
            let file = file.to_str().unwrap();
            let mut flags = vec!["--format", format, "--encoding", encoding];
            if format != "jsonl" && encoding == "utf8" {
                flags.push("--header");
            }
            let exported =
                one.run(&[&["export", file, "--json"], flags.as_slice()].concat()).json();
            assert_eq!(exported["entries"], 3001);
            two.run(&["delete", "text"]).ok();
            two.run(&[&["import", file], flags.as_slice()].concat()).ok();
            assert_eq!(two.run(&["checksum"]).ok(), sum, "{format} {encoding}");
            let text = one.run(&[&["export", "-"], flags.as_slice()].concat()).ok();
            assert_eq!(text, std::fs::read_to_string(file).unwrap(), "{format} {encoding}");
        }
    }
    let part = one.run(&["export", "-", "--prefix", "key:00000", "--format", "tsv"]).ok();
    assert!(part.starts_with("key:000000\t"), "{part}");
    assert!(!one.path("out.jsonl.partial").exists());
}

#[test]
fn what_expires_does_so_after_an_import_too() {
    let (one, two) = (Service::start(), Service::start());
    one.run(&["put", "goes", "1", "--ttl", "1h"]).ok();
    one.run(&["put", "stays", "2"]).ok();
    let expiry_ms = |file: &str| {
        let lines: Vec<serde_json::Value> =
            file.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(lines[0]["key"], "goes");
        assert_eq!((lines.len(), lines[1].get("expiry_ms")), (2, None));
        lines[0]["expiry_ms"].as_u64().unwrap()
    };
    let file = one.run(&["export", "-"]).ok();
    let gone = r#"{"key": "gone", "value": "3", "expiry_ms": 1}"#;
    write(&two.path("in.jsonl"), format!("{file}{gone}\n"));
    let done = two.run(&["import", "in.jsonl", "--json"]).json();
    assert_eq!(done["entries"], 2);
    assert_eq!(done["expired"], 1);
    // The time between reading a line and writing its key is added, not an hour.
    let again = two.run(&["export", "-"]).ok();
    assert!(expiry_ms(&again).abs_diff(expiry_ms(&file)) < 600_000, "{file}{again}");
    // Two columns have no place for it, and whoever exports hears of that.
    let columns = one.run(&["export", "-", "--format", "csv"]);
    assert!(columns.err.contains("keys that expire: 1"), "{}", columns.err);
    assert_eq!(columns.ok(), "goes,1\nstays,2\n");
}

#[test]
fn a_broken_file_changes_nothing() {
    let service = Service::start();
    write(&service.path("in.jsonl"), format!("{}{{\"key\": \"k\"}}\n", lines(500, 10)));
    let error = service.run(&["import", "in.jsonl"]).fails(1);
    assert!(error.contains("line 501: missing field `value`"), "{error}");
    assert!(error.contains("nothing was stored"), "{error}");
    write(&service.path("in.csv"), "a,1\nb,2,3\n");
    let error = service.run(&["import", "in.csv", "--format", "csv", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&error.err).unwrap();
    assert!(json["error"]["message"].as_str().unwrap().contains("line 2: 3 columns"), "{json}");
    assert_eq!(service.run(&["count"]).ok(), "0\n");
    assert!(service.run(&["import", "missing"]).fails(1).contains("missing"));
    service.run(&["import", ".", "--json"]);
    service.run(&["import", "in.jsonl", "--header"]).fails(2);
    service.run(&["import", "-", "--resume"]).fails(2);
}

#[test]
fn stdin_is_stored_up_to_a_broken_line() {
    let service = Service::start();
    let input = format!("{}broken\n{}", lines(700, 100), lines(10, 10));
    let error = service.run_with_input(&["import", "-"], input.as_bytes()).fails(1);
    assert!(error.contains("line 701: not a JSON object"), "{error}");
    assert!(error.contains("700 entries before it were stored"), "{error}");
    assert_eq!(service.run(&["count"]).ok(), "700\n");
}

/// A pipe that stays open: what has come is stored without waiting for more.
#[test]
fn a_slow_pipe_is_stored_as_it_comes() {
    use std::io::Write as _;
    let service = Service::start();
    let mut child = service
        .command(&["import", "-", "--format", "tsv"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(b"a\t1\n").unwrap();
    assert_eq!(service.run_until_ok(&["get", "a"]).ok(), "1\n");
    input.write_all(b"a\t2\n").unwrap();
    drop(input);
    Run::of(&child.wait_with_output().unwrap()).ok();
    assert_eq!(service.run(&["get", "a"]).ok(), "2\n");
}

#[test]
fn the_last_of_equal_keys_wins() {
    let service = Service::start();
    let text: String = (0..20_000).map(|n| format!("k{},{n}\n", n % 7)).collect();
    write(&service.path("in.csv"), text);
    service.run(&["import", "in.csv", "--format", "csv"]).ok();
    for key in 0..7 {
        let last = (0..20_000).rev().find(|n| n % 7 == key).unwrap();
        assert_eq!(service.run(&["get", &format!("k{key}")]).ok(), format!("{last}\n"));
    }
}

/// Starts an import with so many entries under way at once.
fn start_import(service: &Service, batch: &str) -> Child {
    service
        .command(&["import", "in.jsonl", "--batch", batch])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Starts an import and waits for its state file: some entries are stored. It comes after half a
/// second, so the entries go one by one: a fast machine might be done by then.
fn under_way(service: &Service) -> Child {
    let mut child = start_import(service, "1");
    let since = Instant::now();
    while !service.path("in.jsonl.vmemkv-import").exists() {
        assert!(since.elapsed() < Duration::from_secs(30), "no state file");
        assert_eq!(child.try_wait().unwrap(), None, "the import was too fast to interrupt");
        std::thread::sleep(Duration::from_millis(5));
    }
    child
}

/// Interrupts an import by a signal after some entries; returns how many the state file counts.
fn interrupted(service: &Service, name: &str) -> u64 {
    let mut child = under_way(service);
    signal(child.id(), name);
    assert!(!wait(&mut child).success());
    let text = std::fs::read_to_string(service.path("in.jsonl.vmemkv-import")).unwrap();
    serde_json::from_str::<serde_json::Value>(&text).unwrap()["entries"].as_u64().unwrap()
}

#[test]
fn an_interrupted_import_goes_on_where_it_stopped() {
    let service = Service::start();
    write(&service.path("in.jsonl"), lines(20_000, 200));
    for name in ["TERM", "INT", "KILL"] {
        let stored = interrupted(&service, name);
        assert!((1..20_000).contains(&stored), "{name}: {stored}");
        let done = service.run(&["import", "in.jsonl", "--resume", "--json"]).json();
        assert_eq!(done["skipped"].as_u64().unwrap(), stored, "{name}");
        assert_eq!(done["entries"].as_u64().unwrap(), 20_000 - stored, "{name}");
        assert!(!service.path("in.jsonl.vmemkv-import").exists(), "{name}");
        assert_eq!(service.run(&["count"]).ok(), "20000\n", "{name}");
    }
    interrupted(&service, "TERM");
    let mut text = lines(20_000, 200);
    text.replace_range(9..12, "KEY");
    write(&service.path("in.jsonl"), text);
    let error = service.run(&["import", "in.jsonl", "--resume"]).fails(1);
    assert!(error.contains("the file has changed since"), "{error}");
    assert!(service.path("in.jsonl.vmemkv-import").exists());
}

/// The old state file counts entries that may have been removed since: it must not outlive the
/// start of an import from the beginning, even one that cannot write its own state.
#[test]
fn who_starts_over_and_is_killed_goes_on_from_the_beginning() {
    let service = Service::start();
    write(&service.path("in.jsonl"), lines(20_000, 200));
    assert!(interrupted(&service, "TERM") > 0);
    let state = service.path("in.jsonl.vmemkv-import");
    // Keeps it from being replaced, however late the signal comes.
    let temporary = service.path("in.jsonl.vmemkv-import.tmp");
    std::fs::create_dir(&temporary).unwrap();
    let mut child = start_import(&service, "1");
    let since = Instant::now();
    while state.exists() {
        assert!(since.elapsed() < Duration::from_secs(30), "the old state file is still valid");
        std::thread::sleep(Duration::from_millis(5));
    }
    signal(child.id(), "KILL");
    assert!(!wait(&mut child).success());
    std::fs::remove_dir(&temporary).unwrap();
    let done = service.run(&["import", "in.jsonl", "--resume", "--json"]).json();
    assert_eq!((done["skipped"].as_u64(), done["entries"].as_u64()), (Some(0), Some(20_000)));
}

#[test]
fn a_file_that_changes_while_it_is_imported_is_refused() {
    use std::os::unix::fs::FileExt as _;
    let service = Service::start();
    let (file, state) = (service.path("in.jsonl"), service.path("in.jsonl.vmemkv-import"));
    write(&file, lines(20_000, 200));
    let import = under_way(&service);
    let handle = std::fs::OpenOptions::new().write(true).open(&file).unwrap();
    handle.write_all_at(b"KEY", 9).unwrap();
    let error = Run::of(&import.wait_with_output().unwrap()).fails(1);
    assert!(error.contains("the file changed while it was imported"), "{error}");
    assert!(!state.exists(), "nothing to go on from");

    // Another file at its place is not the one that was checked, and is not read.
    write(&file, lines(20_000, 200));
    service.run(&["delete", "key:000000"]).ok();
    let import = start_import(&service, "8");
    service.run_until_ok(&["get", "key:000000"]).ok();
    write(&service.path("other"), "broken");
    std::fs::rename(service.path("other"), &file).unwrap();
    Run::of(&import.wait_with_output().unwrap()).ok();
    assert!(!state.exists());
    assert_eq!(service.run(&["count"]).ok(), "20000\n");
}

#[test]
fn an_import_goes_on_after_the_service_was_killed() {
    let service = Service::start();
    write(&service.path("in.jsonl"), lines(20_000, 200));
    let import = under_way(&service);
    let dir = service.kill();
    let error = Run::of(&import.wait_with_output().unwrap()).fails(1);
    assert!(error.contains("--resume"), "{error}");
    let service = Service::start_in(dir, &[]);
    let done = service.run(&["import", "in.jsonl", "--resume", "--json"]).json();
    let (skipped, entries) = (done["skipped"].as_u64(), done["entries"].as_u64());
    assert_eq!(skipped.unwrap() + entries.unwrap(), 20_000);
    assert!(skipped > Some(0));
    assert_eq!(service.run(&["count"]).ok(), "20000\n");
}

#[test]
fn an_import_without_a_place_for_its_state_goes_on() {
    let service = Service::start();
    let import = ["import", "in.jsonl", "--batch", "8", "--resume-file", "no/such/dir"];
    // The state is first written after half a second: a fast machine may need more entries.
    for count in [20_000, 200_000] {
        write(&service.path("in.jsonl"), lines(count, 200));
        let run = service.run(&import);
        let is_told = run.err.contains("cannot be resumed");
        run.ok();
        assert_eq!(service.run(&["count"]).ok(), format!("{count}\n"));
        if is_told {
            return;
        }
    }
    panic!("nobody was told that the import cannot be resumed");
}

#[test]
fn an_interrupted_export_goes_on_where_it_stopped() {
    let service = Service::start();
    let text = lines(1000, 100);
    service.run_with_input(&["import", "-"], text.as_bytes()).ok();
    service.run(&["export", "whole.jsonl"]).ok();
    let whole = std::fs::read(service.path("whole.jsonl")).unwrap();
    for cut in [0, 10, whole.len() / 2, whole.len() - 1, whole.len()] {
        write(&service.path("part.jsonl.partial"), &whole[..cut]);
        let done = service.run(&["export", "part.jsonl", "--resume", "--json"]).json();
        let sum = done["entries"].as_u64().unwrap() + done["skipped"].as_u64().unwrap();
        assert_eq!(sum, 1000, "{cut}");
        assert_eq!(std::fs::read(service.path("part.jsonl")).unwrap(), whole, "{cut}");
    }
}

#[test]
fn a_timeout_holds_while_entries_are_at_hand() {
    let service = Service::start();
    service.run_with_input(&["import", "-"], lines(1000, 600).as_bytes()).ok();
    let commands = [&["export", "-", "--timeout", "2s"][..], &["scan", "--timeout", "2s"]];
    let held = commands.map(|command| {
        service.command(command).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });
    // All entries arrive while the pipes are full.
    std::thread::sleep(Duration::from_secs(5));
    for child in held {
        Run::of(&child.wait_with_output().unwrap()).fails(1);
    }
}

/// As many entries as the service's users bring: 60,000, some of 76 KB, about 50 MB.
#[test]
fn a_large_file_is_imported_in_seconds() {
    let service = Service::start();
    let mut text = String::new();
    for n in 0..60_500usize {
        let bytes = if n % 400 == 0 { 76_000 } else { 400 + n % 500 };
        text.push_str(&format!("{{\"key\":\"doc:{n:08}\",\"value\":\"{}\"}}\n", "v".repeat(bytes)));
    }
    write(&service.path("in.jsonl"), &text);
    let since = Instant::now();
    let done = service.run(&["import", "in.jsonl", "--json"]).json();
    assert_eq!(done["entries"], 60_500);
    assert!(since.elapsed() < Duration::from_secs(300), "{:?}", since.elapsed());
    assert_eq!(service.run(&["count"]).ok(), "60500\n");
}
