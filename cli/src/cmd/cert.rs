//! `vmemkv cert`: certificates for those who have nobody else to make them.
//!
//! Invariants: no file is replaced unless that is asked for, and never those of the authority; a key can be
//! read by its owner only; a renewal makes no authority and loses no host, for running processes take it over at once.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use vmemkv_secure::Host;
use vmemkv_secure::authority::{Authority, AuthorityError, Issued};

use crate::context::Context;
use crate::failure::{Failure, Result};

const EXAMPLES: &str = "\
Makes NAME.crt and NAME.key, signed by ca.key in the same directory. The first call makes ca.crt and ca.key
too: give ca.crt to everybody, and ca.key to nobody.

Examples:
  vmemkv cert server-0 server-0.example.org 10.0.0.7    for a router or server, with all names that it is
                                                        reached by
  vmemkv cert ada                                       for a client
  vmemkv cert server-0 --renew                          for the same names; running processes take it over";

/// The authority's files.
const CA: &str = "ca";

/// Flags of `vmemkv cert`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct CertArgs {
    /// Whose certificate it is; names the files
    pub name: String,
    /// Names and addresses by which a router or server is reached
    #[arg(value_name = "HOST")]
    pub hosts: Vec<Host>,
    /// Where the files are
    #[arg(long, value_name = "DIR", default_value = "certs")]
    pub dir: PathBuf,
    /// How long it is good for
    #[arg(long, value_name = "DAYS", default_value_t = 365)]
    #[arg(value_parser = clap::value_parser!(i64).range(1..=3650))]
    pub days: i64,
    /// Replace the certificate and key that are there; without HOST for the same hosts
    #[arg(long)]
    pub renew: bool,
}

/// Runs the command.
pub fn run(args: &CertArgs, context: &Context) -> Result {
    let name = &args.name;
    if name == CA || name.is_empty() || name.contains(['/', '\0']) {
        return Err(Failure::usage(format!("{name:?} cannot name a file beside ca.crt")));
    }
    let hosts = if args.renew { hosts_of_renewal(args)? } else { args.hosts.clone() };
    std::fs::create_dir_all(&args.dir)
        .map_err(|error| Failure::io(format!("make {}", args.dir.display()), &error))?;
    let (cert, key) = files(&args.dir, name);
    if !args.renew && (cert.exists() || key.exists()) {
        let message = format!("{} or {} is there already", cert.display(), key.display());
        let hint = if cert.exists() { "--renew replaces them" } else { "remove the key first" };
        return Err(Failure::failed(message).with_hint(hint));
    }
    let authority = authority(&args.dir)?;
    let issued = authority.issue(name, &hosts, args.days).map_err(|error| refused(&error))?;
    write(&args.dir, name, &issued)?;
    let (ca, _) = files(&args.dir, CA);
    context.output.either(
        || serde_json::json!({ "cert": cert, "key": key, "ca": ca, "days": args.days }),
        || {
            format!(
                "{} and {}, good for {} days; {} is for those who are to trust them",
                cert.display(),
                key.display(),
                args.days,
                ca.display()
            )
        },
    )
}

/// Whom a renewed certificate is for. Refuses one that would shut out callers whom the old one lets in.
fn hosts_of_renewal(args: &CertArgs) -> Result<Vec<Host>> {
    let read = |path: &Path| {
        std::fs::read(path).map_err(|error| {
            Failure::io(format!("read {}", path.display()), &error).with_hint(
                "--renew needs the old certificate and its authority: are the name and --dir right?",
            )
        })
    };
    let (cert, _) = files(&args.dir, &args.name);
    let old = read(&cert)?;
    read(&files(&args.dir, CA).0)?;
    let anew = format!("remove {} and its key, and leave --renew out", cert.display());
    let old = Host::of_certificate(&old).ok_or_else(|| {
        Failure::failed(format!("{} holds no certificate", cert.display())).with_hint(&anew)
    })?;
    if args.hosts.is_empty() {
        return Ok(old);
    }
    match old.iter().find(|host| !args.hosts.contains(host)) {
        None => Ok(args.hosts.clone()),
        Some(lost) => Err(Failure::failed(format!("whoever calls {lost} would be shut out"))
            .with_hint(format!("name all hosts, or none to keep them; to give one up, {anew}"))),
    }
}

/// The authority in a directory; a new one if there is none.
fn authority(dir: &Path) -> Result<Authority> {
    let (cert, key) = files(dir, CA);
    if !cert.exists() && !key.exists() {
        let authority = Authority::create().map_err(|error| refused(&error))?;
        write(dir, CA, &authority.to_pem())?;
        return Ok(authority);
    }
    let read = |path: &Path| {
        std::fs::read_to_string(path).map_err(|error| {
            Failure::io(format!("read {}", path.display()), &error)
                .with_hint("ca.crt and ca.key belong together: restore them, or use another --dir")
        })
    };
    Authority::from_pem(&Issued { cert: read(&cert)?, key: read(&key)? })
        .map_err(|error| refused(&error).while_doing(key.display()))
}

fn files(dir: &Path, name: &str) -> (PathBuf, PathBuf) {
    (dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")))
}

/// Writes both beside their places and puts them there at once, so that nobody reads a part.
fn write(dir: &Path, name: &str, issued: &Issued) -> Result {
    let (cert, key) = files(dir, name);
    for (path, text, mode) in [(key, &issued.key, 0o600), (cert, &issued.cert, 0o644)] {
        let new = path.with_extension("new");
        // What an interrupted call has left may be open to others.
        let _ = std::fs::remove_file(&new);
        let written = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&new)
            .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
            .and_then(|()| std::fs::rename(&new, &path));
        written.map_err(|error| Failure::io(format!("write {}", path.display()), &error))?;
    }
    Ok(())
}

fn refused(error: &AuthorityError) -> Failure {
    Failure::failed(format!("no certificate can be made: {error}"))
}
