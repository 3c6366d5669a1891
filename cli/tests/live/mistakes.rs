//! Slips on the command line that must cost no data, and give none away.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::Command;

use crate::service::{Run, Service, vmemkv, write};

#[test]
fn an_export_is_resumed_only_as_it_began() {
    let (service, other) = (Service::start(), Service::start());
    service.run(&["put", "a", "1", "b1", "2", "b2", &"3".repeat(10_000)]).ok();
    let file = service.path("out");
    let export = ["export", file.to_str().unwrap(), "--resume"];
    // A limit on the size of files interrupts it in its second record.
    let mut shell = Command::new("sh");
    shell.args(["-c", "trap '' XFSZ; ulimit -f 4; exec \"$0\" \"$@\""]).arg(vmemkv().get_program());
    shell.args(export).args(["--prefix", "b", "--addr", service.address("router")]);
    Run::of(&shell.output().unwrap()).fails(1);
    for (to, flags, what) in [
        (&service, &[][..], "another range"),
        (&service, &["--prefix", "62", "--encoding", "hex"], "another --encoding"),
        (&service, &["--prefix", "b", "--format", "csv"], "another --format"),
        (&other, &["--prefix", "b"], "another cluster"),
    ] {
        let refused = to.run(&[&export, flags].concat()).fails(1);
        assert!(refused.contains(what), "{refused}");
    }
    let done = service.run(&[export, ["--prefix", "b", "--json"]].concat()).json();
    assert_eq!(done["skipped"], 1);
    assert_eq!(
        fs::read_to_string(file).unwrap(),
        service.run(&["export", "-", "--prefix", "b"]).ok()
    );
    assert!(!service.path("out.vmemkv-export").exists());
}

#[test]
fn an_export_follows_a_link_and_keeps_a_file_private() {
    let service = Service::start();
    service.run(&["put", "key", "secret"]).ok();
    let file = service.path("private");
    write(&file, "old");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o400)).unwrap();
    symlink(&file, service.path("link")).unwrap();
    service.run(&["export", "link"]).ok();
    assert!(fs::read_to_string(&file).unwrap().contains("secret"));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o400);
    symlink("circle", service.path("circle")).unwrap();
    service.run(&["export", "circle"]).fails(1);
    symlink("not-yet", service.path("latest")).unwrap();
    service.run(&["export", "latest"]).ok();
    for descriptor in ["/dev/stdout", "/dev/fd/1"] {
        let appended = fs::File::options().append(true).open(service.path("not-yet")).unwrap();
        Run::of(&service.command(&["export", descriptor]).stdout(appended).output().unwrap()).ok();
    }
    assert_eq!(fs::read_to_string(service.path("not-yet")).unwrap().matches("secret").count(), 3);
}

#[test]
fn the_state_of_an_import_replaces_no_other_file() {
    let service = Service::start();
    write(&service.path("in"), r#"{"key": "a", "value": "1"}"#);
    service.run(&["import", "in", "--resume-file", "in"]).fails(2);
    // As mktemp makes it.
    write(&service.path("empty"), "");
    service.run(&["import", "in", "--resume-file", "empty"]).ok();
}

#[test]
fn a_mistyped_flag_is_not_stored() {
    let service = Service::start();
    assert!(service.run(&["put", "key", "--stdin"]).fails(2).contains("no flag"));
    service.run(&["get", "key"]).fails(3);
    for value in [&["--", "--stdin"][..], &["-1"], &["-----BEGIN"]] {
        service.run(&[&["put", "key"], value].concat()).ok();
        assert_eq!(service.run(&["get", "key"]).ok().trim(), *value.last().unwrap());
    }
}

#[test]
fn a_variable_that_is_not_set_makes_no_token_for_all_keys() {
    for keys in
        [&["--prefix="][..], &["--start="], &["--start=a", "--end="], &["--start=a", "--end=a"]]
    {
        Run::of(&vmemkv().args(["token", "new", "shop"]).args(keys).output().unwrap()).fails(2);
    }
}
