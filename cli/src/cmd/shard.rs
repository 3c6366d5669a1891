//! `vmemkv shard`: the shards of the cluster.
//!
//! Invariant: a key in a table is cut if it is long; `--json` has it whole, in hex.

use clap::{Args, Subcommand};
use serde_json::json;
use vmemkv_proto::limits::MAX_PAGE_SIZE;
use vmemkv_proto::v1;

use super::node_target::{id_of, parse_id};
use super::operation_wait::wait_for;
use crate::context::Context;
use crate::encoding::{Encoding, show_key};
use crate::failure::{Failure, Result};
use crate::output::{Grid, bytes_text};

const EXAMPLES: &str = "\
Split, merge and move wait until the operation has ended, at most for --timeout [default: 5m], unless
--no-wait is given: `vmemkv operation list` follows it then. `vmemkv operation cancel` ends a move.

Examples:
  vmemkv shard list
  vmemkv shard split 3 --at user:m
  vmemkv shard merge 7 8
  vmemkv shard move 7 4711";

const NO_KEY: &str = "`vmemkv shard list` shows its keys, its operation and notes; --at KEY splits \
                      where you say";

/// How often a list begins again because the map has changed.
const LIST_RESTARTS: u32 = 5;

/// Flags of `vmemkv shard`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ShardArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: ShardCommand,
}

/// The commands on shards.
#[derive(Subcommand, Clone, Debug)]
pub enum ShardCommand {
    /// List the shards in key order
    List {
        /// Only those of this node
        #[arg(long, value_name = "NODE")]
        node: Option<String>,
    },
    /// Split a shard in two
    Split {
        /// The shard's id
        #[arg(value_name = "SHARD", value_parser = parse_id)]
        shard: u64,
        /// The first key of the right half [default: the server chooses]
        #[arg(long, value_name = "KEY")]
        at: Option<String>,
        /// How the key is written
        #[arg(long, value_enum, default_value_t, value_name = "ENCODING")]
        encoding: Encoding,
        /// Print the operation's id as soon as it has begun
        #[arg(long)]
        no_wait: bool,
    },
    /// Merge two neighbours; if they are on two nodes, the smaller one is moved first
    Merge {
        /// The left shard's id
        #[arg(value_name = "LEFT", value_parser = parse_id)]
        left: u64,
        /// The right shard's id
        #[arg(value_name = "RIGHT", value_parser = parse_id)]
        right: u64,
        /// Print the operation's id as soon as it has begun
        #[arg(long)]
        no_wait: bool,
    },
    /// Move a shard to another node, while it is used; the routers may move others to balance the nodes
    Move {
        /// The shard's id
        #[arg(value_name = "SHARD", value_parser = parse_id)]
        shard: u64,
        /// The node that takes it: its id or HOST:PORT, as `vmemkv node list` shows them
        #[arg(value_name = "NODE")]
        node: String,
        /// Print the operation's id as soon as it has begun
        #[arg(long)]
        no_wait: bool,
    },
}

/// Runs the command.
pub async fn run(args: &ShardArgs, context: &Context) -> Result {
    let operation_id = match &args.command {
        ShardCommand::List { node } => {
            let node_id = match node {
                Some(node) => id_of(context, node).await?,
                None => 0,
            };
            return print_list(context, node_id).await;
        }
        ShardCommand::Split { shard, at, encoding, no_wait } => {
            let key = match at {
                Some(key) => Some(encoding.decode("--at", key).map_err(Failure::usage)?.into()),
                None => None,
            };
            let request = v1::SplitShardRequest { shard_id: *shard, key };
            let mut admin = context.admin().await?;
            let chosen = request.key.is_some();
            let begun = admin.split_shard(context.call(request)).await.map_err(|status| {
                // No operation has begun: the shard is held by another one, or nothing halves it.
                let is_refused = status.code() == tonic::Code::FailedPrecondition;
                Failure::from(status).with_hint_if(is_refused && !chosen, NO_KEY)
            })?;
            let begun = begun.into_inner();
            if !no_wait {
                let ended = wait_for(context, admin, begun.operation_id).await?;
                return print_split(context, &ended);
            }
            begun.operation_id
        }
        ShardCommand::Merge { left, right, no_wait } => {
            let request = v1::MergeShardsRequest { left_shard_id: *left, right_shard_id: *right };
            let mut admin = context.admin().await?;
            let begun = admin.merge_shards(context.call(request)).await?.into_inner();
            if !no_wait {
                let ended = wait_for(context, admin, begun.operation_id).await?;
                return print_merge(context, &ended);
            }
            begun.operation_id
        }
        ShardCommand::Move { shard, node, no_wait } => {
            let node_id = id_of(context, node).await?;
            let request = v1::MoveShardRequest { shard_id: *shard, node_id };
            let mut admin = context.admin().await?;
            let begun = admin.move_shard(context.call(request)).await?.into_inner();
            if !no_wait {
                let ended = wait_for(context, admin, begun.operation_id).await?;
                return print_move(context, &ended);
            }
            begun.operation_id
        }
    };
    context.output.either(
        || json!({ "operation_id": operation_id }),
        || format!("operation {operation_id} has begun"),
    )
}

/// The end of a split.
fn print_split(context: &Context, operation: &v1::Operation) -> Result {
    let (id, shard_id) = (operation.operation_id, operation.shard_id);
    let &[left, right] = &*operation.new_shard_ids else {
        let message = format!("operation {id} names no two halves");
        return Err(Failure::failed(message).of_operation(id));
    };
    if operation.phase != "done" {
        let reason = &operation.reason;
        let message = format!("shard {shard_id} is not split (operation {id}): {reason}");
        return Err(Failure::failed(message).of_operation(id));
    }
    context.output.either(
        || {
            json!({
                "operation_id": id,
                "phase": operation.phase,
                "shard_id": shard_id,
                "key_hex": hex::encode(&operation.key),
                "left_shard_id": left,
                "right_shard_id": right,
            })
        },
        || {
            let key = key_text(&operation.key, "");
            format!("shard {shard_id} is split at {key} into shards {left} and {right}")
        },
    )
}

/// The end of a merge.
fn print_merge(context: &Context, operation: &v1::Operation) -> Result {
    let v1::Operation { operation_id, shard_id, other_shard_id, reason, .. } = operation;
    let &[merged] = &*operation.new_shard_ids else {
        let message = format!("operation {operation_id} names no shard that is made");
        return Err(Failure::failed(message).of_operation(*operation_id));
    };
    if operation.phase != "done" {
        let message = format!(
            "shards {shard_id} and {other_shard_id} are not merged (operation {operation_id}): {reason}"
        );
        return Err(Failure::failed(message).of_operation(*operation_id));
    }
    context.output.either(
        || {
            json!({
                "operation_id": operation_id,
                "left_shard_id": shard_id,
                "right_shard_id": other_shard_id,
                "merged_shard_id": merged,
            })
        },
        || format!("shards {shard_id} and {other_shard_id} are merged into shard {merged}"),
    )
}

/// The end of a move.
fn print_move(context: &Context, operation: &v1::Operation) -> Result {
    let v1::Operation { operation_id, shard_id, reason, attempt, .. } = operation;
    let (from, to) = (operation.source_node_id, operation.target_node_id);
    if operation.phase != "done" {
        let message = format!("shard {shard_id} is not moved (operation {operation_id}): {reason}");
        return Err(Failure::failed(message).of_operation(*operation_id));
    }
    context.output.either(
        || {
            json!({
                "operation_id": operation_id,
                "phase": operation.phase,
                "shard_id": shard_id,
                "source_node_id": from,
                "target_node_id": to,
                "attempt": attempt,
            })
        },
        || format!("shard {shard_id} has moved from node {from} to node {to}"),
    )
}

async fn print_list(context: &Context, node_id: u64) -> Result {
    let mut admin = context.admin().await?;
    let page = async |page_token| {
        let request = v1::ListShardsRequest { page_token, page_size: MAX_PAGE_SIZE, node_id };
        Ok(admin.list_shards(context.call(request)).await?.into_inner())
    };
    let Listing { shards, map_version, is_mixed } = list(page).await?;
    if is_mixed {
        context.output.note("the map keeps changing: this list may skip or repeat keys");
    }
    context.output.either(
        || {
            let shards: Vec<_> = shards.iter().map(to_json).collect();
            json!({ "map_version": map_version, "shards": shards })
        },
        || grid(&shards),
    )
}

/// The shards of all pages.
#[derive(Default)]
struct Listing {
    shards: Vec<v1::ShardStatus>,
    /// Of the last page.
    map_version: u64,
    /// Others are of another one.
    is_mixed: bool,
}

/// Reads all pages; from the first one again if the map has changed between two.
async fn list(
    mut page_at: impl AsyncFnMut(String) -> Result<v1::ListShardsResponse>,
) -> Result<Listing> {
    let (mut listing, mut page_token, mut restarts) = (Listing::default(), String::new(), 0);
    loop {
        let is_first = page_token.is_empty();
        let page = page_at(std::mem::take(&mut page_token)).await?;
        listing.is_mixed |= !is_first && page.map_version != listing.map_version;
        if listing.is_mixed && restarts < LIST_RESTARTS {
            (listing, restarts) = (Listing::default(), restarts + 1);
            continue;
        }
        listing.shards.extend(page.shards);
        (listing.map_version, page_token) = (page.map_version, page.next_page_token);
        if page_token.is_empty() {
            return Ok(listing);
        }
    }
}

fn to_json(shard: &v1::ShardStatus) -> serde_json::Value {
    json!({
        "shard_id": shard.shard_id,
        "start_hex": hex::encode(&shard.start),
        "end_hex": hex::encode(&shard.end),
        "epoch": shard.epoch,
        "node_id": shard.node_id,
        "address": shard.address,
        "born": shard.born,
        "keys": shard.keys,
        "live_bytes": shard.live_bytes,
        "requests_per_second": shard.requests_per_second,
        "operation_id": shard.operation_id,
        "note": shard.note,
    })
}

fn grid(shards: &[v1::ShardStatus]) -> String {
    let mut grid = Grid::new(&[
        "SHARD", "START", "END", "#EPOCH", "NODE", "ADDRESS", "#KEYS", "#LIVE", "#REQ/S", "NOTE",
    ]);
    for shard in shards {
        let note = match (shard.born, shard.operation_id) {
            (_, id) if id > 0 => format!("operation {id}"),
            (true, _) => "being made".to_owned(),
            _ => shard.note.clone(),
        };
        grid.row([
            shard.shard_id.to_string(),
            key_text(&shard.start, "(lowest)"),
            key_text(&shard.end, "(unbounded)"),
            shard.epoch.to_string(),
            shard.node_id.to_string(),
            shard.address.clone(),
            shard.keys.to_string(),
            bytes_text(shard.live_bytes),
            format!("{:.0}", shard.requests_per_second),
            note,
        ]);
    }
    grid.to_text("no shards")
}

/// A bound in a table.
pub(super) fn key_text(key: &[u8], empty: &str) -> String {
    if key.is_empty() { empty.to_owned() } else { show_key(key) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists two pages of a map that changes before each of so many first calls. A shard has the id of its version.
    async fn listed(changes: u64) -> (Vec<u64>, bool) {
        let mut map_version = 0;
        let page = async |page_token: String| {
            map_version = changes.min(map_version + 1);
            let shards = vec![v1::ShardStatus { shard_id: map_version, ..<_>::default() }];
            let next_page_token = if page_token.is_empty() { "next".into() } else { String::new() };
            Ok(v1::ListShardsResponse { shards, next_page_token, map_version })
        };
        let listing = list(page).await.unwrap();
        (listing.shards.iter().map(|shard| shard.shard_id).collect(), listing.is_mixed)
    }

    #[tokio::test]
    async fn a_list_is_of_one_version_of_the_map_or_says_that_it_is_not() {
        assert_eq!(listed(1).await, (vec![1, 1], false));
        assert_eq!(listed(4).await, (vec![4, 4], false));
        assert_eq!(listed(u64::MAX).await, (vec![11, 12], true));
    }
}
