//! `vmemkv node drain`: orders it, and waits until the node has nothing any more.
//!
//! Invariants: progress is on stderr, a line for each change, with `--json` too; the wait ends when the
//! node is drained, somebody has ended the drain, or `--timeout` is over; the drain goes on without it.

use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;
use vmemkv_proto::v1;

use super::node::{state_name, to_json};
use super::node_target::{id_of, list};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::count_text;

/// How often the node is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long nobody may answer.
const PATIENCE: Duration = Duration::from_secs(30);

/// Flags of `vmemkv node drain`.
#[derive(Args, Clone, Debug)]
pub struct DrainArgs {
    /// The node's id or HOST:PORT
    #[arg(value_name = "NODE")]
    pub node: String,
    /// Do not wait until the last shard has left
    #[arg(long)]
    pub no_wait: bool,
}

/// What a node still has.
#[derive(Default, PartialEq)]
struct Left {
    shards: u64,
    /// Operations that name it.
    operations: usize,
    /// Why it takes long, if that is known.
    reason: String,
}

/// Runs the command.
pub(super) async fn run(args: &DrainArgs, context: &Context) -> Result {
    let node_id = id_of(context, &args.node).await?;
    let request = v1::DrainNodeRequest { node_id };
    let mut admin = context.admin().await?;
    let answer = admin.drain_node(context.call(request)).await?.into_inner();
    let mut node =
        answer.node.ok_or_else(|| Failure::failed("the service answered without the node"))?;
    if !args.no_wait {
        node = wait(context, node).await?;
    }
    context.output.either(
        || to_json(&node),
        || match node.shards {
            0 => format!("node {node_id} is drained: `vmemkv node remove {node_id}` takes it out"),
            shards => {
                format!("node {node_id} is being drained; it has {}", count_text(shards, "shard"))
            }
        },
    )
}

/// Waits until a node has nothing any more.
async fn wait(context: &Context, mut node: v1::Node) -> Result<v1::Node> {
    let node_id = node.node_id;
    let goes_on = format!("the drain goes on; `vmemkv node undrain {node_id}` ends it");
    let mut answered = Instant::now();
    let mut shown = None;
    loop {
        let shards = count_text(node.shards, "shard");
        let late = format!("node {node_id} is not drained in time: it has {shards}");
        context.say_at_timeout(Failure::timed_out(late).with_hint(&goes_on));
        match look(context, node_id).await {
            Ok((now, left)) => {
                answered = Instant::now();
                node = now;
                if !matches!(node.state(), v1::NodeState::Draining | v1::NodeState::Down) {
                    let message = format!("node {node_id} is {} instead", state_name(&node));
                    return Err(Failure::failed(message));
                }
                if left.shards == 0 && left.operations == 0 {
                    return Ok(node);
                }
                if shown.as_ref() != Some(&left) {
                    context.output.note(line(node_id, &left, context.output.is_json()));
                    shown = Some(left);
                }
            }
            Err(_) if answered.elapsed() < PATIENCE => {}
            Err(failure) => return Err(failure.with_hint(goes_on)),
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn look(context: &Context, node_id: u64) -> Result<(v1::Node, Left)> {
    let node = list(context).await?.into_iter().find(|node| node.node_id == node_id);
    let node = node.ok_or_else(|| Failure::failed(format!("no node {node_id}")))?;
    let request =
        v1::ListOperationsRequest { active_only: true, page_size: 1000, ..Default::default() };
    let mut admin = context.admin().await?;
    let operations = admin.list_operations(context.call(request)).await?.into_inner().operations;
    let names = |it: &&v1::Operation| it.source_node_id == node_id || it.target_node_id == node_id;
    let of_node: Vec<_> = operations.iter().filter(names).collect();
    let mut reasons = of_node.iter().map(|it| &it.reason).chain(Some(&node.drain_hindrance));
    let waits = reasons.find(|reason| !reason.is_empty()).cloned();
    let is_down = node.state() == v1::NodeState::Down;
    let reason = is_down.then(|| "the node is down".to_owned()).or(waits).unwrap_or_default();
    let left = Left { shards: node.shards, operations: of_node.len(), reason };
    Ok((node, left))
}

fn line(node_id: u64, left: &Left, is_json: bool) -> String {
    let Left { shards, operations, reason } = left;
    if is_json {
        let left = json!({ "node_id": node_id, "shards": shards, "operations": operations,
            "reason": reason });
        return left.to_string();
    }
    let waits = if reason.is_empty() { String::new() } else { format!(", waits: {reason}") };
    let (shards, operations) = (count_text(shards, "shard"), count_text(operations, "operation"));
    format!("node {node_id}: {shards} left, {operations} running{waits}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_a_line_for_people_and_an_object_for_scripts() {
        let left = Left { shards: 3, operations: 2, reason: "no\nroom".into() };
        assert!(line(7, &left, false).starts_with("node 7: 3 shards left, 2 operations running"));
        let text = line(7, &left, true);
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!((text.lines().count(), &json["shards"]), (1, &3.into()));
    }
}
