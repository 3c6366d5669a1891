//! The command line: global flags and the list of commands. Each command's own flags are in its file
//! under `cmd/`.
//!
//! Invariants: a command that is listed works, or asks the service and reports its answer; help texts
//! show an example.

mod tip;

use std::convert::Infallible;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgAction, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use vmemkv_secure::{TlsFiles, Token};

use crate::cmd;
use crate::cmd::shard::ShardCommand;
use crate::failure::{self, Failure};

const EXAMPLES: &str = "\
Examples:
  vmemkv dev                                  the whole service on this machine
  vmemkv put user:1 Ada                       write a key
  vmemkv get user:1                           read it
  vmemkv scan --prefix user: --limit 10       read a range, in byte order
  vmemkv import people.jsonl                  load {\"key\": \"..\", \"value\": \"..\"} lines
  vmemkv status                               the cluster at a glance

Exit status: 0 done, 1 failed, 2 wrong use, 3 not found (get).";

/// vmemkv: a larger-than-memory key-value service
#[derive(Parser, Clone, Debug)]
#[command(name = "vmemkv", version, after_help = EXAMPLES, subcommand_required = true)]
#[command(arg_required_else_help = true, max_term_width = 100)]
pub struct Cli {
    /// Flags of every command.
    #[command(flatten)]
    pub globals: Globals,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// Flags of every command.
#[derive(Args, Clone, Debug)]
pub struct Globals {
    /// The router to talk to (for data and `node` commands also a server)
    #[arg(long, global = true, value_name = "HOST:PORT", env = "VMEMKV_ADDR")]
    #[arg(default_value = "127.0.0.1:7400", value_parser = parse_address)]
    #[arg(help_heading = "Global options")]
    pub addr: String,
    /// Speak TLS: who signs the service's certificates, PEM
    #[arg(long, global = true, value_name = "FILE", env = "VMEMKV_CA")]
    #[arg(help_heading = "Global options")]
    pub ca: Option<PathBuf>,
    /// With --ca: the certificate to show to the service, PEM
    #[arg(long, global = true, value_name = "FILE", env = "VMEMKV_CERT")]
    #[arg(help_heading = "Global options")]
    pub cert: Option<PathBuf>,
    /// With --cert: its private key, PEM
    #[arg(long = "key", global = true, value_name = "FILE", env = "VMEMKV_KEY")]
    #[arg(help_heading = "Global options")]
    pub cert_key: Option<PathBuf>,
    /// Say who calls, to a service that asks for it; the variable keeps it out of the list of processes
    #[arg(long, global = true, value_name = "TOKEN", env = "VMEMKV_TOKEN", hide_env_values = true)]
    #[arg(value_parser = Secret::read, help_heading = "Global options")]
    pub token: Option<Secret>,
    /// One of --ca, --cert and --key is a flag, not only a variable.
    #[arg(skip)]
    pub tls_is_by_flag: bool,
    /// Print JSON, for scripts; errors on stderr too
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
    /// How long the command may take, such as 500ms, 5s or 2m; a bare number is seconds [default: 10s a call]
    #[arg(long, global = true, value_name = "TIME", value_parser = parse_duration)]
    #[arg(help_heading = "Global options")]
    pub timeout: Option<Duration>,
    /// What to log to stderr: a level or a filter such as info,vmemkv_engine=debug
    #[arg(long, global = true, value_name = "FILTER", help_heading = "Global options")]
    pub log_level: Option<String>,
    /// Send the traces of requests to an OpenTelemetry collector (OTLP by gRPC), such as http://127.0.0.1:4317
    #[arg(long, global = true, value_name = "URL", help_heading = "Global options")]
    pub traces: Option<String>,
    /// The command's name.
    #[arg(skip)]
    pub command: String,
    /// Log more: -v debug, -vv trace
    #[arg(short, long, global = true, action = ArgAction::Count, conflicts_with = "log_level")]
    #[arg(help_heading = "Global options")]
    pub verbose: u8,
}

/// Text that no debug output shows.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Takes anything: an error here would show it.
    fn read(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.to_owned()))
    }

    /// The text.
    pub fn text(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl Cli {
    /// Reads the command line, with the program's name first.
    pub fn read(arguments: &[OsString]) -> Result<Self, clap::Error> {
        let mut command = Self::command();
        let matches = command
            .try_get_matches_from_mut(arguments)
            .map_err(|error| tip::with_tip(error, arguments))?;
        let mut cli =
            Self::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
        cli.globals.command = matches.subcommand_name().unwrap_or_default().to_owned();
        let is_flag = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        cli.globals.tls_is_by_flag = ["ca", "cert", "cert_key"].into_iter().any(is_flag);
        // It meant the key of a shard before certificates had one, and still does if there is none.
        if let Command::Shard(shard) = &mut cli.command
            && let ShardCommand::Split { at, .. } = &mut shard.command
            && at.is_none()
            && cli.globals.cert.is_none()
            && is_flag("cert_key")
        {
            let key = cli.globals.cert_key.take();
            *at = key.map(|key| key.to_string_lossy().into_owned());
        }
        if let Command::Put(put) = &cli.command
            && let Some(flag) = put.value_like_a_flag()
            && !arguments.iter().any(|argument| argument == "--")
        {
            let message =
                format!("there is no flag {flag:?}; if it is the value, write -- before it\n");
            return Err(clap::Error::raw(clap::error::ErrorKind::UnknownArgument, message));
        }
        Ok(cli)
    }
}

impl Globals {
    /// The files for TLS; `None`: clear text.
    pub fn tls(&self) -> failure::Result<Option<TlsFiles>> {
        match (&self.ca, &self.cert, &self.cert_key) {
            (None, None, None) => Ok(None),
            (Some(ca), None, None) => Ok(Some(TlsFiles::signed_by(ca))),
            (Some(ca), Some(cert), Some(key)) => {
                Ok(Some(TlsFiles::signed_by(ca).with_identity(cert, key)))
            }
            (None, ..) => Err(Failure::usage(
                "--cert and --key need --ca: who signs the service's certificates",
            )),
            _ => Err(Failure::usage("--cert and --key are a pair: the one is missing")),
        }
    }

    /// The token to show; an empty variable is none.
    pub fn token(&self) -> failure::Result<Option<Token>> {
        let text = self.token.as_ref().map(Secret::text).filter(|text| !text.is_empty());
        let token = text.map(Token::new).transpose();
        token.map_err(|error| Failure::usage(format!("--token: {error}")))
    }

    /// The filter of the log that flags ask for.
    pub fn log_filter(&self) -> Option<String> {
        match (&self.log_level, self.verbose) {
            (Some(filter), _) => Some(filter.clone()),
            (None, 0) => None,
            (None, 1) => Some("debug".to_owned()),
            (None, _) => Some("trace".to_owned()),
        }
    }
}

/// The commands.
#[derive(Subcommand, Clone, Debug)]
pub enum Command {
    /// Run the whole service on this machine: a router and a server in one process
    Dev(cmd::dev::DevArgs),
    /// Run a server: it stores the data
    Server(cmd::server::ServerArgs),
    /// Run a router, which knows who owns which keys; or list routers
    Router(cmd::router::RouterArgs),
    /// Read a key
    Get(cmd::get::GetArgs),
    /// Write a key
    Put(cmd::put::PutArgs),
    /// Remove a key, or all keys with a prefix
    Delete(cmd::delete::DeleteArgs),
    /// Add to a counter
    Increment(cmd::increment::IncrementArgs),
    /// Read a range of keys in byte order
    Scan(cmd::scan::ScanArgs),
    /// Count the keys of a range
    Count(cmd::count::CountArgs),
    /// Sum up a range, to compare two copies of the data
    Checksum(cmd::checksum::ChecksumArgs),
    /// Follow the changes of a range
    Watch(cmd::watch::WatchArgs),
    /// Load a file of keys and values
    Import(cmd::import::ImportArgs),
    /// Write keys and values to a file
    Export(cmd::export::ExportArgs),
    /// Show the cluster at a glance; exit status 1 if it is not healthy
    Status(cmd::status::StatusArgs),
    /// Show the settings in force and where each came from
    Config(cmd::config::ConfigArgs),
    /// The servers: list, statistics, jobs, drain, remove
    Node(cmd::node::NodeArgs),
    /// The shards: list, split, merge, move
    Shard(cmd::shard::ShardArgs),
    /// Operations on shards: list, cancel
    Operation(cmd::operation::OperationArgs),
    /// Copy the whole cluster while it is in use, or fill an empty one from such a copy
    Backup(cmd::backup::BackupArgs),
    /// Look into a closed data directory, copy it, or make one from a copy
    Engine(cmd::engine::EngineArgs),
    /// Make certificates for TLS
    Cert(cmd::cert::CertArgs),
    /// Make tokens, which say who calls
    Token(cmd::token::TokenArgs),
    /// Print a script that completes commands in a shell
    Completions(cmd::completions::CompletionsArgs),
    /// Write the manual pages
    Man(cmd::man::ManArgs),
}

/// HOST:PORT, also in a URL as people paste it.
fn parse_address(text: &str) -> Result<String, String> {
    let text = text.strip_prefix("http://").or(text.strip_prefix("https://")).unwrap_or(text);
    let text = text.trim_end_matches('/');
    let (host, port) = text.rsplit_once(':').unwrap_or((text, ""));
    if host.is_empty() || port.parse::<u16>().is_err() {
        return Err("expected HOST:PORT, such as 127.0.0.1:7400".to_owned());
    }
    Ok(text.to_owned())
}

/// A time with a unit: 500ms, 5s, 2m, 1h, 7d; without one, seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let wrong = || "expected a time such as 500ms, 5s or 2m".to_owned();
    let text = text.trim();
    let split = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(split);
    let seconds = match unit {
        "ms" => 1e-3,
        "" | "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        "d" => 86400.0,
        _ => return Err(wrong()),
    };
    let number: f64 = number.parse().map_err(|_| wrong())?;
    let time = Duration::try_from_secs_f64(number * seconds).map_err(|_| wrong())?;
    if time.is_zero() { Err("the time must be above 0".to_owned()) } else { Ok(time) }
}

#[cfg(test)]
mod args_test;
