//! `vmemkv token`: tokens, and their entries for the file that knows them.
//!
//! Invariants: a token is shown once, or written to a file that only its owner can read, and is nowhere else; what
//! is printed on stdout is without it, and can be appended to the file of tokens.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;
use vmemkv_secure::{new_token, sha256_of};

use crate::context::Context;
use crate::encoding::Encoding;
use crate::failure::{Failure, Result};
use crate::range::RangeArgs;

const EXAMPLES: &str = "\
Prints the entry for the file of tokens (--tokens of routers and servers) on stdout, and the
token itself, which is kept nowhere, on stderr.

Examples:
  vmemkv token new ada --role admin >> tokens.toml
  vmemkv token new shop --role write --prefix shop: >> tokens.toml
  vmemkv token new cluster --role cluster --out own.token >> tokens.toml    for --own-token";

/// Flags of `vmemkv token`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct TokenArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: TokenCommand,
}

/// The commands on tokens.
#[derive(Subcommand, Clone, Debug)]
pub enum TokenCommand {
    /// Make a token
    New(NewArgs),
}

/// Flags of `vmemkv token new`.
#[derive(Args, Clone, Debug)]
pub struct NewArgs {
    /// Whose it is
    pub name: String,
    /// What it is good for
    #[arg(long, value_enum, default_value_t = Role::Read)]
    pub role: Role,
    /// With which keys.
    #[command(flatten)]
    pub keys: RangeArgs,
    /// Most operations a second: keys of single calls and batches, and scans
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    pub operations_per_s: Option<u32>,
    /// Write the token to this new file instead of showing it
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// What a token is good for.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Reading.
    Read,
    /// Writing and reading.
    Write,
    /// Everything that clients can do; the cluster too, if it is for all keys.
    Admin,
    /// Being a router or server of the cluster.
    Cluster,
}

/// Runs the command.
pub fn run(args: &TokenArgs, context: &Context) -> Result {
    let TokenCommand::New(args) = &args.command;
    // Refuses what no request could name either.
    if args.keys.to_range(Encoding::Utf8)?.is_empty() {
        return Err(Failure::usage("--start is the same as --end: there is no key between them"));
    }
    let bounds =
        [("prefix", &args.keys.prefix), ("start", &args.keys.start), ("end", &args.keys.end)];
    // As a variable that is not set leaves it.
    if let Some((flag, _)) = bounds.iter().find(|(_, bound)| bound.as_deref() == Some("")) {
        return Err(Failure::usage(format!("--{flag} is empty, which would limit nothing"))
            .with_hint("leave it out if that is meant"));
    }
    if args.role == Role::Cluster && bounds.iter().any(|(_, bound)| bound.is_some()) {
        return Err(Failure::usage("the role cluster is for all keys"));
    }
    let token = new_token().map_err(|error| Failure::failed(error.to_string()))?;
    let sum = sha256_of(&token);
    let role = args.role.to_possible_value().map(|role| role.get_name().to_owned());
    let mut grant = format!("role = {}", quoted(&role.unwrap_or_default()));
    for (name, bound) in bounds {
        if let Some(bound) = bound {
            grant = format!("{grant}, {name} = {}", quoted(bound));
        }
    }
    let name = quoted(&args.name);
    let mut entry =
        format!("[[tokens]]\nname = {name}\nsha256 = \"{sum}\"\ngrants = [{{ {grant} }}]\n");
    if let Some(operations_per_s) = args.operations_per_s {
        entry += &format!("operations_per_s = {operations_per_s}\n");
    }
    if let Some(out) = &args.out {
        write(out, &token)?;
    } else if !context.output.is_json() {
        context.output.note(format!("the token, which is shown only now: {token}"));
    }
    context.output.either(
        || match args.out {
            Some(_) => json!({ "name": args.name, "sha256": sum, "entry": entry }),
            None => json!({ "name": args.name, "sha256": sum, "entry": entry, "token": token }),
        },
        || entry.clone(),
    )
}

/// A string as TOML has it, which writes these as JSON does but for one character.
fn quoted(text: &str) -> String {
    json!(text).to_string().replace('\u{7f}', "\\u007f")
}

fn write(path: &Path, token: &str) -> Result {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    file.and_then(|mut file| writeln!(file, "{token}").and_then(|()| file.sync_all()))
        .map_err(|error| Failure::io(format!("write {}", path.display()), &error))
}
