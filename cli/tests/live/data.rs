//! Keys and values, one at a time and in ranges.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::service::{Run, Service, signal, write};

#[test]
fn keys_are_written_read_and_removed() {
    let service = Service::start();
    assert!(service.run(&["get", "user:1"]).fails(3).contains("user:1"));
    assert_eq!(service.run(&["put", "user:1", "Ada"]).ok(), "ok\n");
    assert_eq!(service.run(&["get", "user:1"]).ok(), "Ada\n");
    let got = service.run(&["get", "user:1", "--json"]).json();
    assert_eq!((got["key"].as_str(), got["value"].as_str()), (Some("user:1"), Some("Ada")));
    let missing = service.run(&["get", "none", "--json"]);
    let error: serde_json::Value = serde_json::from_str(&missing.err).unwrap();
    assert_eq!((missing.code, error["exit"].as_i64()), (Some(3), Some(3)));

    assert!(service.run(&["put", "user:1", "B", "--if-absent"]).fails(1).contains("Ada"));
    service.run(&["put", "user:2", "B", "--if-present"]).fails(1);
    assert_eq!(service.run(&["put", "user:1", "B", "--if-value", "Ada"]).ok(), "ok\n");
    let refused = service.run(&["put", "user:1", "C", "--if-value", "Ada", "--json"]);
    let answer: serde_json::Value = serde_json::from_str(&refused.out).unwrap();
    assert_eq!((refused.code, answer["current"].as_str()), (Some(1), Some("B")));
    service.run(&["delete", "user:1", "--if-value", "Ada"]).fails(1);
    assert_eq!(service.run(&["delete", "user:1"]).ok(), "deleted\n");
    assert_eq!(service.run(&["delete", "user:1", "--json"]).json()["existed"], false);

    assert!(service.run(&["put", "", "b"]).fails(2).contains("key"));
}

#[test]
fn a_prefix_is_deleted_and_nothing_else() {
    let service = Service::start();
    for key in ["old", "old:", "old:1", "old:\nm", "old;"] {
        service.run(&["put", key, "v"]).ok();
    }
    assert!(service.run(&["delete", "--prefix", ""]).fails(2).contains("all keys"));
    for wrong in [&[][..], &["old", "--prefix", "o"], &["--prefix", "o", "--if-value", "w"]] {
        assert_eq!(service.run(&[&["delete"], wrong].concat()).code, Some(2), "{wrong:?}");
    }
    assert_eq!(service.run(&["delete", "--prefix", "old:"]).ok(), "deleted 3\n");
    assert_eq!(service.run(&["scan", "--keys-only"]).ok(), "old\nold;\n");
    let in_hex = service.run(&["delete", "--prefix", "6f", "--encoding", "hex", "--json"]);
    assert_eq!(in_hex.json()["deleted"], 2);
}

#[test]
fn keys_expire() {
    let service = Service::start();
    assert_eq!(service.run(&["put", "a", "b", "--ttl", "2h"]).ok(), "ok\n");
    assert_eq!(service.run(&["get", "a"]).ok(), "b\n");
    assert_eq!(service.run(&["put", "a", "c", "--ttl", "1ms", "--if-value", "b"]).ok(), "ok\n");
    let began = Instant::now();
    while service.run(&["get", "a"]).code != Some(3) {
        assert!(began.elapsed() < Duration::from_secs(60), "it does not expire");
    }
    assert_eq!(service.run(&["put", "a", "d", "--if-absent"]).ok(), "ok\n");
    for wrong in ["0s", "5 years"] {
        let refused = service.run(&["put", "a", "b", "--ttl", wrong]);
        assert!(refused.code == Some(2) && refused.err.contains("--ttl"), "{refused:?}");
    }
}

#[test]
fn several_keys_are_written_as_one() {
    let service = Service::start();
    assert_eq!(service.run(&["put", "from", "70", "to", "-30"]).ok(), "ok, 2 keys\n");
    assert_eq!(service.run(&["get", "to"]).ok(), "-30\n");
    let refused = service.run(&["put", "new", "1", "to", "2", "--if-absent"]).fails(1);
    assert!(refused.contains("\"to\""), "{refused}");
    service.run(&["get", "new"]).fails(3);
    assert!(service.run(&["put", "a", "two", "words"]).fails(2).contains("quotes"));
}

#[test]
fn counters_are_counted() {
    let service = Service::start();
    assert_eq!(service.run(&["increment", "n"]).ok(), "1\n");
    assert_eq!(service.run(&["increment", "n", "--by", "-3"]).ok(), "-2\n");
    assert_eq!(service.run(&["increment", "n", "--by", "258", "--json"]).json()["value"], 256);
    assert_eq!(service.run(&["get", "6e", "--encoding", "hex"]).ok(), "0001000000000000\n");
    assert_eq!(service.run(&["increment", "t", "--initial", "1000"]).ok(), "1001\n");
    service.run(&["put", "text", "12"]).ok();
    let refused = service.run(&["increment", "text"]).fails(1);
    assert!(refused.contains("2 bytes"), "{refused}");
    assert_eq!(service.run(&["get", "text"]).ok(), "12\n");
}

/// The lines of a watch that is under way, and the watch.
fn watch(
    service: &Service,
    arguments: &[&str],
) -> (impl Iterator<Item = String> + use<>, Watching) {
    let mut command = service.command(&[&["watch"][..], arguments].concat());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    (lines.map(Result::unwrap), Watching(child))
}

/// Ends with the test.
struct Watching(std::process::Child);

impl Watching {
    /// Interrupts it; what it says at the end.
    fn end(mut self) -> String {
        signal(self.0.id(), "INT");
        let mut said = String::new();
        self.0.stderr.take().unwrap().read_to_string(&mut said).unwrap();
        assert!(self.0.wait().unwrap().success(), "{said}");
        said
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_change_that_cannot_be_printed_comes_again() {
    let service = Service::start();
    let (mut lines, watching) = watch(&service, &["--keep", "seen", "--json"]);
    lines.next().unwrap();
    service.run(&["put", "6b", "ff", "--encoding", "hex"]).ok();
    assert_eq!(lines.next(), None);
    drop(watching);
    service.run(&["put", "later", "1"]).ok();
    let (mut lines, _watching) = watch(&service, &["--keep", "seen", "--encoding", "hex"]);
    assert_eq!(lines.next().unwrap(), "put\t6b\tff");
}

#[test]
fn a_watch_whose_time_is_over_says_how_to_go_on() {
    let run = Service::start().run(&["watch", "--timeout", "3s"]);
    assert!(run.code == Some(0) && run.err.contains("--from"), "{run:?}");
}

#[test]
fn changes_are_followed() {
    let service = Service::start();
    let event = |line: String| serde_json::from_str::<serde_json::Value>(&line).unwrap();
    let file = service.path("seen");
    let keep = ["--prefix", "a", "--keep", file.to_str().unwrap()];
    let (lines, watching) = watch(&service, &[&["--json"][..], &keep[..]].concat());
    let mut events = lines.map(event);
    assert_eq!(events.next().unwrap()["kind"], "begin");
    service.run(&["put", "a1", "1"]).ok();
    service.run(&["put", "b", "not seen"]).ok();
    service.run(&["delete", "a1"]).ok();
    let put = events.next().unwrap();
    assert_eq!((put["key"].as_str(), put["value"].as_str()), (Some("a1"), Some("1")));
    let deleted = events.next().unwrap();
    assert_eq!((deleted["kind"].as_str(), deleted["key"].as_str()), (Some("delete"), Some("a1")));
    assert!(deleted["value"].is_null());
    watching.end();
    service.run(&["put", "a2", "2"]).ok();
    // Behind the first change; then behind the last that was seen.
    let from = put["token"].as_str().unwrap();
    let (mut lines, watching) = watch(&service, &["--prefix", "a", "--from", from]);
    assert_eq!(lines.next().unwrap(), "delete\ta1");
    assert_eq!(lines.next().unwrap(), "put\ta2\t2");
    let said = watching.end();
    let (mut lines, watching) = watch(&service, &keep);
    assert_eq!(lines.next().unwrap(), "put\ta2\t2");
    drop(watching);
    service.run(&["put", "a3", "3"]).ok();
    let token = said.trim().rsplit(' ').next().unwrap();
    let (mut lines, _watching) = watch(&service, &["--prefix", "a", "--from", token]);
    assert_eq!(lines.next().unwrap(), "put\ta3\t3");
    service.run(&["watch", "--from", "00"]).fails(1);
    service.run(&["watch", "--from", "no hex"]).fails(2);
}

#[test]
fn bytes_are_never_printed_lossily() {
    let service = Service::start();
    service.run(&["put", "00ff", "fe", "--encoding", "hex"]).ok();
    assert_eq!(service.run(&["get", "00ff", "--encoding", "hex"]).ok(), "fe\n");
    assert_eq!(service.run(&["get", "AP8=", "--encoding", "base64"]).ok(), "/g==\n");
    for command in [&["scan"][..], &["export", "-"]] {
        let error = service.run(command).fails(1);
        assert!(error.contains("--encoding hex"), "{error}");
    }
    assert_eq!(service.run(&["scan", "--encoding", "hex"]).ok(), "00ff\tfe\n");

    let bytes: Vec<u8> = (0..=255).collect();
    write(&service.path("in"), &bytes);
    service.run(&["put", "file", "--file", "in"]).ok();
    service.run(&["get", "file", "--file", "out"]).ok();
    assert_eq!(std::fs::read(service.path("out")).unwrap(), bytes);
    service.run_with_input(&["put", "stdin", "--file", "-"], b"from stdin").ok();
    assert_eq!(service.run(&["get", "stdin"]).ok(), "from stdin\n");
}

#[test]
fn ranges_are_scanned_counted_and_summed() {
    let service = Service::start();
    assert_eq!(service.run(&["count"]).ok(), "0\n");
    assert_eq!(service.run(&["checksum"]).ok(), "0000000000000000\n");
    for (key, value) in [("a", "1"), ("b:1", "2"), ("b:2", "3"), ("c", "4")] {
        service.run(&["put", key, value]).ok();
    }
    let scan = |flags: &[&str]| service.run(&[&["scan"], flags].concat()).ok();
    assert_eq!(scan(&[]), "a\t1\nb:1\t2\nb:2\t3\nc\t4\n");
    assert_eq!(scan(&["--prefix", "b:"]), "b:1\t2\nb:2\t3\n");
    assert_eq!(scan(&["--start", "b:2", "--keys-only"]), "b:2\nc\n");
    assert_eq!(scan(&["--end", "b:1"]), "a\t1\n");
    assert_eq!(scan(&["--reverse", "--limit", "1"]), "c\t4\n");
    assert_eq!(
        scan(&["--prefix", "b:", "--limit", "1", "--json"]),
        "{\"key\":\"b:1\",\"value\":\"2\"}\n"
    );
    service.run(&["scan", "--start", "b", "--end", "a"]).fails(2);

    assert_eq!(service.run(&["count", "--prefix", "b:"]).ok(), "2\n");
    assert_eq!(service.run(&["count", "--json"]).json()["count"], 4);
    let sum = |flags: &[&str]| {
        let digits = service.run(&[&["checksum"], flags].concat()).ok();
        assert_eq!(digits.len(), 17);
        u64::from_str_radix(digits.trim(), 16).unwrap()
    };
    assert_eq!(sum(&[]), sum(&["--end", "b:2"]) ^ sum(&["--start", "b:2"]));
    let all = service.run(&["checksum", "--json"]).json();
    assert_eq!((all["count"].as_u64(), all["bytes"].as_u64()), (Some(4), Some(12)));
}

#[test]
fn a_reader_that_leaves_ends_a_scan_quietly() {
    let service = Service::start();
    let mut lines = String::new();
    for n in 0..20_000 {
        lines.push_str(&format!("{{\"key\":\"{n}\",\"value\":\"{}\"}}\n", "v".repeat(50)));
    }
    service.run_with_input(&["import", "-"], lines.as_bytes()).ok();
    for command in [&["scan"][..], &["export", "-"], &["scan", "--json"]] {
        let mut child =
            service.command(command).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        drop(child.stdout.take());
        let ended = Run::of(&child.wait_with_output().unwrap());
        assert_eq!((ended.code, ended.err.as_str()), (Some(0), ""), "{command:?}");
    }
}

#[test]
fn the_cluster_and_its_nodes_are_shown() {
    let service = Service::start();
    service.run(&["put", "a", "1"]).ok();
    // Not healthy while a heartbeat is late.
    let status = service.run_until_ok(&["status", "--json"]).json();
    assert_eq!(status["healthy"], true);
    assert!(service.run_until_ok(&["status"]).ok().starts_with("healthy\n"));
    let nodes = service.run(&["node", "list", "--json"]).json();
    let node = nodes["nodes"][0]["node_id"].as_u64().unwrap().to_string();
    let shards = service.run(&["shard", "list", "--json"]).json();
    assert_eq!(shards["shards"].as_array().unwrap().len(), 1);
    assert_eq!(service.run(&["router", "list", "--json"]).json()["routers"][0]["leader"], true);
    service.run(&["operation", "list"]).ok();
    for job in ["stats", "checkpoint", "reorganize", "defragment", "verify"] {
        let by_router = service.run(&["node", job, "--json"]).json();
        assert_eq!(by_router["node_id"].as_u64().unwrap().to_string(), node, "{job}");
        service.run(&["node", job, &node]).ok();
        service.run(&["node", job, "--addr", service.address("server")]).ok();
        service.run(&["node", job, "1"]).fails(1);
    }
    let ordered = service.run(&["node", "defragment", "--in-order", "--json"]).json();
    assert_eq!((&ordered["bytes_moved"], &ordered["short_of_space"]), (&0.into(), &false.into()));
    let both = service.run(&["node", "defragment", "--in-order", "--min-dead-ratio", "0.5"]);
    assert!(both.code == Some(2) && both.err.contains("--min-dead-ratio"), "{both:?}");
    let defragment = &service.run(&["node", "stats", "--json"]).json()["defragment"];
    assert_eq!(defragment["order_runs"], 1);
    let changed = service.run(&["node", "log-level", "debug", "--json"]).json();
    assert_eq!(changed["previous"], "warn");
    let error = service.run(&["node", "log-level", "loud"]).fails(1);
    assert!(error.contains("INVALID_ARGUMENT"), "{error}");
    let shard = shards["shards"][0]["shard_id"].as_u64().unwrap().to_string();
    let split = service.run(&["shard", "split", &shard, "--at", "b", "--json"]).json();
    assert_eq!((&split["phase"], &split["key_hex"]), (&"done".into(), &"62".into()));
    let listed = service.run(&["shard", "list", "--json"]).json();
    let ids: Vec<_> = listed["shards"].as_array().unwrap().iter().map(|s| &s["shard_id"]).collect();
    assert_eq!(ids, [&split["left_shard_id"], &split["right_shard_id"]]);
    let error = service.run(&["shard", "split", &shard]).fails(1);
    assert!(error.contains("NOT_FOUND"), "{error}");
    let left = ids[0].to_string();
    let error = service.run(&["shard", "split", &left, "--key", "c"]).fails(1);
    assert!(error.contains("INVALID_ARGUMENT") && error.contains("key"), "{error}");
    let begun = service.run(&["shard", "split", &left, "--key", "a", "--no-wait", "--json"]).json();
    assert!(begun["operation_id"].as_u64().unwrap() > split["operation_id"].as_u64().unwrap());
    service.run(&["shard", "list"]).ok();
    for later in [
        &["shard", "merge", "1", "2"][..],
        &["shard", "move", "1", "2"],
        &["node", "drain", "1"],
        &["node", "undrain", "1"],
        &["node", "remove", "1"],
        &["router", "add", "a:1", "--address", "b:1"],
        &["router", "remove", "1"],
        &["operation", "cancel", "1"],
    ] {
        service.run(later).fails(1);
    }
    // A server answers for data, and says that it is no router.
    let server = service.address("server");
    assert_eq!(service.run(&["get", "a", "--addr", server]).ok(), "1\n");
    service.run(&["status", "--addr", server]).fails(2);
}
