//! `vmemkv put`: writes a key.
//!
//! Invariant: exit status 0 means that the value is stored; a condition that does not hold is 1.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use vmemkv_client::{Condition, Operation, PutOptions};
use vmemkv_proto::limits::MAX_VALUE_BYTES;

use super::get::key_argument;
use crate::args::parse_duration;
use crate::context::{Context, client_failure};
use crate::encoding::Encoding;
use crate::failure::{Failure, Result};
use crate::output::count_text;

const EXAMPLES: &str = "\
Examples:
  vmemkv put user:1 Ada
  vmemkv put user:1 'Ada Lovelace'               several words are one value only in quotes
  vmemkv put user:1 --file picture.jpg           the value is the file's bytes
  vmemkv put lock me --if-absent                 exit status 1 if the key exists
  vmemkv put counter 2 --if-value 1              compare and set
  vmemkv put session:7 Ada --ttl 30m             gone after half an hour
  vmemkv put alice 70 bob 30                     two keys as one: both or none
  vmemkv put 00ff 01 --encoding hex";

/// Flags of `vmemkv put`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct PutArgs {
    /// The key
    pub key: String,
    /// The value
    #[arg(required_unless_present = "file", conflicts_with = "file", allow_hyphen_values = true)]
    pub value: Option<String>,
    /// More keys, each with its value: all are written as one, or none; they must be in one shard
    #[arg(value_name = "KEY VALUE", allow_negative_numbers = true)]
    #[arg(conflicts_with_all = ["file", "if_value", "ttl"])]
    pub more: Vec<String>,
    /// Read the value's bytes from this file (-: stdin), whatever the encoding
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Only if the key does not exist
    #[arg(long, group = "condition")]
    pub if_absent: bool,
    /// Only if the key exists
    #[arg(long, group = "condition")]
    pub if_present: bool,
    /// Only if the key has this value
    #[arg(long, group = "condition", value_name = "VALUE", allow_hyphen_values = true)]
    pub if_value: Option<String>,
    /// The key expires: it is gone this long after the write, such as 500ms, 30s, 5m, 2h or 7d; a bare number is seconds
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub ttl: Option<Duration>,
    /// How key and value are written
    #[arg(long, value_enum, default_value_t, value_name = "ENCODING")]
    pub encoding: Encoding,
}

impl PutArgs {
    /// Values may begin with a hyphen, so a mistyped flag is taken for one.
    pub fn value_like_a_flag(&self) -> Option<&str> {
        let value = self.value.as_deref()?;
        value.strip_prefix("--")?.starts_with(|c: char| c.is_ascii_lowercase()).then_some(value)
    }
}

/// Runs the command.
pub async fn run(args: &PutArgs, context: &Context) -> Result {
    let key = key_argument(args.encoding, &args.key)?;
    let value = value_of(args)?;
    let mut options = PutOptions::new().condition(condition_of(args)?);
    options.ttl = args.ttl;
    if !args.more.is_empty() {
        return put_together(args, (key, value), &options, context).await;
    }
    let client = context.client().await?;
    let written = client.put_with(&key, value, options).await.map_err(client_failure)?;
    if written.applied {
        return context
            .output
            .either(|| serde_json::json!({ "applied": true }), || "ok".to_owned());
    }
    Err(not_applied(args.encoding, written.current.as_deref(), context)?)
}

/// Writes several keys as one.
async fn put_together(
    args: &PutArgs,
    first: (Vec<u8>, Bytes),
    options: &PutOptions,
    context: &Context,
) -> Result {
    // A flag that does not exist is taken for the value, and what follows it for keys.
    let value = args.value.as_deref().unwrap_or_default();
    if value.starts_with('-') && value.parse::<f64>().is_err() {
        return Err(Failure::usage(format!("there is no flag {value:?}"))
            .with_hint("a value that begins with - is written by a command of its own"));
    }
    let mut operations = vec![Operation::put_with(first.0, first.1, options)];
    for pair in args.more.chunks(2) {
        let [key, value] = pair else {
            return Err(Failure::usage(format!("name a value for the key {:?} too", pair[0]))
                .with_hint("a value of several words needs quotes around it"));
        };
        let value = args.encoding.decode("the value", value).map_err(Failure::usage)?;
        operations.push(Operation::put_with(key_argument(args.encoding, key)?, value, options));
    }
    // With their number, since a value of several words whose quotes were forgotten gets here too.
    let done = format!("ok, {}", count_text(operations.len(), "key"));
    let client = context.client().await?;
    let written = client.write_atomic(operations).await.map_err(client_failure)?;
    let Some(at) = written.refused_by else {
        return context.output.either(|| serde_json::json!({ "applied": true }), || done);
    };
    let key = at.checked_sub(1).and_then(|at| args.more.get(2 * at)).unwrap_or(&args.key);
    if context.output.is_json() {
        context.output.value(&serde_json::json!({ "applied": false, "key": key }))?;
    }
    Err(Failure::failed(format!("the condition does not hold for {key:?}; nothing was changed")))
}

/// The condition did not hold: an answer for scripts on stdout, and exit status 1.
pub(super) fn not_applied(
    encoding: Encoding,
    current: Option<&[u8]>,
    context: &Context,
) -> Result<Failure> {
    let shown = current.map(|value| encoding.encode("the value", value));
    if context.output.is_json() {
        let mut answer = serde_json::json!({ "applied": false, "exists": current.is_some() });
        if let Some(Ok(text)) = &shown {
            answer["current"] = text.as_str().into();
            answer["encoding"] = encoding.name().into();
        }
        context.output.value(&answer)?;
    }
    let state = match shown {
        None => "the key does not exist".to_owned(),
        Some(Ok(text)) if text.chars().count() <= 80 => format!("the key has the value {text:?}"),
        Some(_) => "the key has another value".to_owned(),
    };
    Ok(Failure::failed(format!("the condition does not hold: {state}; nothing was changed")))
}

fn value_of(args: &PutArgs) -> Result<Bytes> {
    let value = match (&args.value, &args.file) {
        (_, Some(path)) if path.as_os_str() == "-" => {
            let mut value = Vec::new();
            let limit = MAX_VALUE_BYTES as u64 + 1;
            std::io::Read::read_to_end(
                &mut std::io::Read::take(std::io::stdin().lock(), limit),
                &mut value,
            )
            .map_err(|error| Failure::io("read stdin", &error))?;
            value
        }
        (_, Some(path)) => {
            let failure = |error| Failure::io(format!("read {}", path.display()), &error);
            let bytes = std::fs::metadata(path).map_err(failure)?.len();
            if bytes > MAX_VALUE_BYTES as u64 {
                return Err(too_long(bytes));
            }
            std::fs::read(path).map_err(failure)?
        }
        (Some(text), None) => args.encoding.decode("the value", text).map_err(Failure::usage)?,
        (None, None) => return Err(Failure::usage("name a value, or --file")),
    };
    if value.len() > MAX_VALUE_BYTES {
        return Err(too_long(value.len() as u64));
    }
    Ok(value.into())
}

fn too_long(bytes: u64) -> Failure {
    Failure::usage(format!("the value is {bytes} bytes or more, the limit is {MAX_VALUE_BYTES}"))
}

fn condition_of(args: &PutArgs) -> Result<Condition> {
    Ok(match &args.if_value {
        Some(text) => {
            let value = args.encoding.decode("--if-value", text).map_err(Failure::usage)?;
            Condition::IfValueEquals(value.into())
        }
        None if args.if_absent => Condition::IfAbsent,
        None if args.if_present => Condition::IfPresent,
        None => Condition::default(),
    })
}
