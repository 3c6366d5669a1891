//! `vmemkv router recover`: what new routers begin with, from what the servers have.
//!
//! Invariants: nothing changes before it is known that the servers fit together and that the file can be made;
//! it is written once all of them have durably turned away from the lost routers, and never over another one.

use std::io::Write as _;
use std::path::PathBuf;

use clap::Args;
use futures::future::try_join_all;
use serde_json::json;
use tonic::Code;
use vmemkv_proto::internal::v1::node_client::NodeClient;
use vmemkv_proto::internal::v1::{RecoverRequest, RegisterRequest};
use vmemkv_proto::limits::MAX_MESSAGE_BYTES;
use vmemkv_proto::peer::endpoint;
use vmemkv_router::state::Restored;

use super::server::path_text;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::count_text;
use crate::transfer::write_failure;

/// What to do about a failure once servers have been ordered to turn away.
const HALF_DONE: &str = "servers may serve nothing any more: run this again until it succeeds";

const STEPS: &str = "\
Servers serve nothing from this command until the new routers run. Stop all old routers and put their \
data directories aside; then start them with --recovered FILE. It is for one recovery: take the setting out \
when `vmemkv status` finds nothing wrong. More: docs/operations.md, Most routers lost.";

/// Flags of `vmemkv router recover`.
#[derive(Args, Clone, Debug)]
#[command(after_help = STEPS)]
pub struct RecoverArgs {
    /// All servers of the cluster; what one that is left out has is lost
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',', required = true)]
    pub servers: Vec<String>,
    /// The file for `vmemkv router --recovered`
    #[arg(long, value_name = "FILE")]
    pub out: PathBuf,
    /// Take shards that were given away to a server that is not named as they are: they may be old
    #[arg(long)]
    pub accept_stale: bool,
}

/// Runs the command.
pub(super) async fn run(args: &RecoverArgs, context: &Context) -> Result {
    if args.out.exists() {
        let message = format!("{} exists: it is not written over", args.out.display());
        let hint = "name a new file: one that routers have begun with is out of date";
        return Err(Failure::usage(message).with_hint(hint));
    }
    let made = std::fs::File::create_new(&args.out).and_then(|_| std::fs::remove_file(&args.out));
    made.map_err(|error| write_failure(&args.out, &error).with_hint("nothing has changed"))?;
    let refused = |why: String| {
        Failure::failed(format!("no cluster can be made of these servers: {why}"))
            .with_hint("nothing has changed")
    };
    let before = ask(args, context, RecoverRequest::default()).await?;
    let known = Restored::from_servers(&before).map_err(refused)?;
    if !known.doubtful.is_empty() && !args.accept_stale {
        let shards: Vec<String> = known.doubtful.iter().map(u64::to_string).collect();
        return Err(refused(format!(
            "shards {} were given away to a server that is not named, and may have changed there: name it, \
             or take them as they are with --accept-stale",
            shards.join(", ")
        )));
    }
    let (cluster_id, generation) = (known.cluster_id, known.generation + 1);
    context.say_at_timeout(Failure::timed_out("not done within --timeout").with_hint(HALF_DONE));
    let half_done = |failure: Failure| failure.and_hint(HALF_DONE);
    let servers =
        ask(args, context, RecoverRequest { cluster_id, generation }).await.map_err(half_done)?;
    let restored = Restored::from_servers(&servers).map_err(Failure::failed).map_err(half_done)?;
    write(&args.out, &restored).map_err(half_done)?;
    let count = |lost: bool| {
        let is_lost = |owner: u64| owner == restored.lost_node_id;
        restored.shards.iter().filter(|shard| is_lost(shard.owner) == lost).count()
    };
    let (shards, lost_ranges, lost_node_id) = (count(false), count(true), restored.lost_node_id);
    let out = path_text(&args.out);
    context.output.either(
        || {
            json!({
                "cluster_id": cluster_id, "generation": generation, "servers": servers.len(),
                "shards": shards, "lost_ranges": lost_ranges, "lost_node_id": lost_node_id, "file": out,
            })
        },
        || {
            let begun = format!(
                "cluster {cluster_id}, generation {generation}: {} with {}\n\
                 start each new router with an empty --data and --recovered {out}",
                count_text(servers.len(), "server"),
                count_text(shards, "shard")
            );
            match lost_ranges {
                0 => begun,
                _ => format!(
                    "{begun}\nno server has {lost_ranges} ranges: node {lost_node_id} stands for their \
                     owner, and `vmemkv node remove {lost_node_id} --force --accept-data-loss` gives them up"
                ),
            }
        },
    )
}

/// Asks every server; the first that does not answer is the error.
async fn ask(
    args: &RecoverArgs,
    context: &Context,
    order: RecoverRequest,
) -> Result<Vec<RegisterRequest>> {
    let wire = &context.wire()?;
    let each = args.servers.iter().map(|address| async move {
        let answer = async {
            let channel = wire.connect(&endpoint(address)?).await;
            let channel = channel.map_err(|error| tonic::Status::from_error(Box::new(error)))?;
            let mut node = NodeClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            node.recover(context.call(order)).await
        };
        let answered = answer.await.map_err(|status| {
            let message = format!("the server at {address}: {}", vmemkv_proto::peer::told(&status));
            Failure::failed(message).with_hint(match status.code() {
                Code::Unauthenticated | Code::PermissionDenied => {
                    "show what routers show: their certificate, and a token of the role cluster"
                }
                _ => "leave a server out only if it is gone for good: what it has is lost",
            })
        })?;
        let server = answered.into_inner().server;
        server.ok_or_else(|| Failure::failed(format!("the server at {address} has said nothing")))
    });
    try_join_all(each).await
}

fn write(out: &std::path::Path, restored: &Restored) -> Result {
    let failed = |error: &dyn std::fmt::Display| {
        Failure::failed(format!("{} could not be written: {error}", out.display()))
    };
    let text = serde_json::to_vec_pretty(restored).map_err(|error| failed(&error))?;
    let file = std::fs::File::create_new(out);
    let written = file.and_then(|mut file| file.write_all(&text).and_then(|()| file.sync_all()));
    written.map_err(|error| failed(&error))
}
