//! Certificates, and a service that speaks TLS.

use std::path::Path;

use crate::service::{Run, Service, vmemkv};

#[test]
fn certificates_are_made_and_a_service_speaks_tls_with_them() {
    let dir = tempfile::tempdir().unwrap();
    let certs = dir.path().join("certs");
    let cert = |arguments: &[&str]| {
        Run::of(&vmemkv().arg("cert").args(arguments).arg("--dir").arg(&certs).output().unwrap())
    };
    let made = cert(&["dev", "127.0.0.1", "localhost"]).ok();
    assert!(made.contains("dev.crt") && made.contains("ca.crt"), "{made}");
    cert(&["ada"]).ok();
    let refused = cert(&["ada"]).fails(1);
    assert!(refused.contains("--renew"), "{refused}");
    assert!(cert(&["ca"]).fails(2).contains("ca.crt"));
    assert_eq!(cert(&["x", "localhost:7400"]).code, Some(2));
    // The service below is reached by the hosts that this keeps.
    cert(&["dev", "--renew"]).ok();

    let file = |name: &str| certs.join(name).to_string_lossy().into_owned();
    let (ca, crt, key) = (file("ca.crt"), file("ada.crt"), file("ada.key"));
    let own = ["--ca", &ca, "--cert", &file("dev.crt"), "--key", &file("dev.key")];
    let service = Service::start_in(tempfile::tempdir().unwrap(), &own);
    let ada = ["--ca", &ca, "--cert", &crt, "--key", &key];
    let as_ada = |arguments: &[&str]| service.run(&[&ada[..], arguments].concat());
    as_ada(&["put", "k", "v"]).ok();
    assert_eq!(as_ada(&["get", "k"]).ok(), "v\n");
    as_ada(&["status"]).ok();
    let shards = as_ada(&["shard", "list", "--json"]).json();
    let shard = shards["shards"][0]["shard_id"].to_string();
    as_ada(&["shard", "split", &shard, "--at", "m"]).ok();

    let clear = service.run(&["get", "k"]).fails(1);
    assert!(clear.contains("--ca"), "{clear}");
    let stranger = service.run(&["--ca", &ca, "get", "k"]).fails(1);
    assert!(stranger.contains("--cert"), "{stranger}");
    let half = service.run(&["--ca", &ca, "--cert", &crt, "get", "k"]).fails(2);
    assert!(half.contains("pair"), "{half}");
}

fn run_in(dir: &Path, line: &str) -> Run {
    Run::of(&vmemkv().current_dir(dir).args(line.split(' ')).output().unwrap())
}

#[test]
fn a_renewal_that_would_shut_callers_out_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (run, path) = (|line| run_in(dir.path(), line), |name| dir.path().join(name));
    run("cert one a.org").ok();
    run("cert one A.org 10.0.0.7 --renew").ok();
    let before = std::fs::read(path("certs/one.crt")).unwrap();
    assert!(run("cert one a.org --renew").fails(1).contains("10.0.0.7"));
    assert!(run("cert on --renew").fails(1).contains("on.crt"));
    assert!(run("cert one --renew --dir cert").fails(1).contains("--dir"));
    for file in ["certs/ca.crt", "certs/ca.key"] {
        std::fs::remove_file(path(file)).unwrap();
    }
    assert!(run("cert one --renew").fails(1).contains("ca.crt"));
    assert_eq!(std::fs::read(path("certs/one.crt")).unwrap(), before);
    assert!(!path("cert").exists() && !path("certs/ca.key").exists());
}

#[test]
fn dev_does_not_start_half_protected() {
    let dir = tempfile::tempdir().unwrap();
    let (auth, tls) = ("tokens = 't'\nown_token = 'o'", "ca = 'a'\ncert = 'c'\nkey = 'k'");
    for (section, settings) in [("auth", auth), ("tls", tls)] {
        for (one, other) in [("server", "router"), ("router", "server")] {
            std::fs::write(dir.path().join("d.toml"), format!("[{one}.{section}]\n{settings}"))
                .unwrap();
            let refused = run_in(dir.path(), "dev --config d.toml --router-port 0").fails(2);
            assert!(refused.contains(&format!("but not {other}.{section}")), "{refused}");
        }
    }
}
