//! What a person sees: stored bytes must not steer the terminal, and pipes still get them as they are.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use rustix::pty::{self, OpenptFlags};

use crate::service::{Run, Service};

/// Clears the screen.
const HOSTILE: &str = "\x1b[2J";
const SHOWN: &str = "\\u{1b}[2J";

/// Starts a command whose stdout is a terminal: the process, and the lines that it shows.
fn on_terminal(
    service: &Service,
    arguments: &[&str],
) -> (Child, impl Iterator<Item = String> + use<>) {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let screen = pty::openpt(flags).unwrap();
    pty::unlockpt(&screen).unwrap();
    let stdout = pty::ioctl_tiocgptpeer(&screen, flags).unwrap();
    let child = service.command(arguments).stdout(stdout).stderr(Stdio::piped()).spawn().unwrap();
    // A terminal that its process has left gives an error in place of an end.
    (child, BufReader::new(File::from(screen)).lines().map_while(Result::ok))
}

/// The lines that a command shows on a terminal, and its stderr.
fn seen(service: &Service, arguments: &[&str]) -> (Vec<String>, String) {
    let (child, lines) = on_terminal(service, arguments);
    let lines = lines.collect();
    let run = Run::of(&child.wait_with_output().unwrap());
    assert_eq!(run.code, Some(0), "{run:?}");
    (lines, run.err)
}

#[test]
fn control_characters_are_shown_on_a_terminal_and_kept_in_a_pipe() {
    let service = Service::start();
    let begun = service.run(&["watch", "--timeout", "1s"]).err;
    let token = begun.split_whitespace().last().unwrap();
    let (key, value) = ("k\tk", format!("a\tb\n{HOSTILE}"));
    service.run(&["put", key, &value]).ok();

    assert_eq!(seen(&service, &["get", key]).0, ["a\tb", SHOWN]);
    let entry = format!("k\\tk\ta\\tb\\n{SHOWN}");
    assert_eq!(seen(&service, &["scan"]).0, [entry.as_str()]);
    let export = ["export", "-", "--format", "csv"];
    let exported = seen(&service, &export).0.join("\n");
    assert!(exported.contains(SHOWN) && !exported.contains(HOSTILE), "{exported:?}");
    let (mut watch, mut lines) =
        on_terminal(&service, &["watch", "--from", token, "--timeout", "60s"]);
    let change = lines.next();
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert_eq!(change, Some(format!("put\t{entry}")));

    assert_eq!(service.run(&["get", key]).ok(), format!("{value}\n"));
    assert_eq!(service.run(&["scan"]).ok(), format!("{key}\t{value}\n"));
    assert!(service.run(&export).ok().contains(HOSTILE));
}

#[test]
fn json_on_a_terminal_has_no_control_characters_and_the_same_meaning() {
    let (service, value) = (Service::start(), "\u{9b}2J\x7f\x1b");
    service.run(&["put", "k", value]).ok();
    for arguments in [&["get", "k", "--json"][..], &["scan", "--json"], &["export", "-"]] {
        let line = seen(&service, arguments).0.remove(0);
        assert!(!line.contains(char::is_control), "{line:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&line).unwrap()["value"], value);
    }
}

#[test]
fn a_get_of_a_counter_says_its_number() {
    let service = Service::start();
    service.run(&["increment", "n", "--by", "65"]).ok();
    let (lines, note) = seen(&service, &["get", "n"]);
    assert_eq!(lines, [format!("A{}", "\\u{0}".repeat(7))]);
    assert!(note.contains("counter, it is at 65"), "{note}");
    let piped = service.run(&["get", "n"]);
    assert_eq!((piped.out.as_str(), piped.err.as_str()), ("A\0\0\0\0\0\0\0\n", ""));

    service.run(&["increment", "n", "--by", "-66"]).ok();
    let refused = service.run(&["get", "n"]).fails(1);
    assert!(refused.contains("--encoding hex") && refused.contains("it is at -1"), "{refused}");

    service.run(&["put", "word", "8 letter"]).ok();
    assert_eq!(seen(&service, &["get", "word"]), (vec!["8 letter".to_owned()], String::new()));
}
