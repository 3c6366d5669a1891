//! `vmemkv delete`: removes a key, or all keys with a prefix.
//!
//! Invariants: a key that was not there is no failure; a condition that does not hold is exit status 1; an empty
//! prefix, which an unset variable of a script makes, deletes nothing.

use clap::Args;
use vmemkv_client::DeleteOptions;

use super::at_work::at_work;
use super::get::key_argument;
use super::put::not_applied;
use crate::context::{Context, client_failure};
use crate::encoding::Encoding;
use crate::failure::{Failure, Result};
use crate::range::RangeArgs;

const EXAMPLES: &str = "\
Examples:
  vmemkv delete user:1
  vmemkv delete lock --if-value me      only if I hold it
  vmemkv delete --prefix old:           all that `vmemkv count --prefix old:` counts";

/// Flags of `vmemkv delete`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DeleteArgs {
    /// The key
    #[arg(required_unless_present = "prefix")]
    pub key: Option<String>,
    /// Instead, all keys that begin with this. Not atomic: if it fails, some may be gone; run it again
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["key", "if_value"])]
    pub prefix: Option<String>,
    /// Only if the key has this value
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    pub if_value: Option<String>,
    /// How key, prefix and value are written
    #[arg(long, value_enum, default_value_t, value_name = "ENCODING")]
    pub encoding: Encoding,
}

/// Runs the command.
pub async fn run(args: &DeleteArgs, context: &Context) -> Result {
    let Some(key) = &args.key else { return delete_prefix(args, context).await };
    let key = key_argument(args.encoding, key)?;
    let mut options = DeleteOptions::new();
    if let Some(text) = &args.if_value {
        let value = args.encoding.decode("--if-value", text).map_err(Failure::usage)?;
        options = options.if_value(value);
    }
    let client = context.client().await?;
    let written = client.delete_with(&key, options).await.map_err(client_failure)?;
    if !written.applied {
        return Err(not_applied(args.encoding, written.current.as_deref(), context)?);
    }
    let existed = written.existed;
    context.output.either(
        || serde_json::json!({ "applied": true, "existed": existed }),
        || if existed { "deleted" } else { "there was no such key" }.to_owned(),
    )
}

async fn delete_prefix(args: &DeleteArgs, context: &Context) -> Result {
    let flags = RangeArgs { prefix: args.prefix.clone(), ..RangeArgs::default() };
    let range = flags.to_range(args.encoding)?;
    if range.start().is_empty() {
        return Err(Failure::usage(
            "--prefix is empty, which would delete all keys: give at least one byte",
        ));
    }
    let client = context.client().await?;
    let deleted = at_work("delete", context, &client, client.delete_range(range)).await?;
    context
        .output
        .either(|| serde_json::json!({ "deleted": deleted }), || format!("deleted {deleted}"))
}
