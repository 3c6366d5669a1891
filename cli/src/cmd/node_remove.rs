//! `vmemkv node remove`: takes a node out for good, and waits for the end of one that is lost.
//!
//! Invariants: progress is on stderr, with `--json` too; the removal goes on without the command, until it
//! is done or somebody has ended it.

use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;
use vmemkv_proto::v1;

use super::node::{state_name, to_json};
use super::node_target::{id_of, list};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::output::count_text;

/// How often the node is looked at, and how often a line is written.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const TELL_EVERY: Duration = Duration::from_secs(15);
/// How long nobody may answer.
const PATIENCE: Duration = Duration::from_secs(30);

/// Flags of `vmemkv node remove`.
#[derive(Args, Clone, Debug)]
pub struct RemoveArgs {
    /// The node's id or HOST:PORT
    #[arg(value_name = "NODE")]
    pub node: String,
    /// Also a node that is lost with what it owns: after its lease has ended, ten minutes as a rule
    #[arg(long)]
    pub force: bool,
    /// With --force: its shards begin empty elsewhere, what they held is lost
    #[arg(long, requires = "force")]
    pub accept_data_loss: bool,
    /// Do not wait until the lease of a lost node has ended
    #[arg(long)]
    pub no_wait: bool,
}

/// Runs the command.
pub(super) async fn run(args: &RemoveArgs, context: &Context) -> Result {
    let RemoveArgs { force, accept_data_loss, no_wait, .. } = *args;
    let node_id = id_of(context, &args.node).await?;
    let request = v1::RemoveNodeRequest { node_id, force, accept_data_loss };
    let mut admin = context.admin().await?;
    let answer = admin.remove_node(context.call(request)).await?.into_inner();
    let mut node =
        answer.node.ok_or_else(|| Failure::failed("the service answered without the node"))?;
    if !no_wait {
        node = wait(context, node).await?;
    }
    context.output.either(|| to_json(&node), || format!("node {node_id} is {}", state_name(&node)))
}

/// Waits until a node that is being removed is gone.
async fn wait(context: &Context, mut node: v1::Node) -> Result<v1::Node> {
    let node_id = node.node_id;
    let goes_on = format!("the removal goes on; `vmemkv node undrain {node_id}` ends it");
    let late = Failure::timed_out(format!("node {node_id} is not removed in time"));
    context.say_at_timeout(late.with_hint(&goes_on));
    let began = Instant::now();
    let (mut answered, mut told) = (began, None::<Instant>);
    while node.state() == v1::NodeState::Removing {
        if told.is_none_or(|told| told.elapsed() >= TELL_EVERY) {
            told = Some(Instant::now());
            context.output.note(line(&node, began.elapsed(), context.output.is_json()));
        }
        tokio::time::sleep(LOOK_EVERY).await;
        match list(context).await {
            Ok(nodes) => {
                answered = Instant::now();
                let found = nodes.into_iter().find(|node| node.node_id == node_id);
                node = found.ok_or_else(|| Failure::failed(format!("no node {node_id}")))?;
            }
            Err(_) if answered.elapsed() < PATIENCE => {}
            Err(failure) => return Err(failure.with_hint(goes_on)),
        }
    }
    match node.state() {
        v1::NodeState::Removed => Ok(node),
        _ => Err(Failure::failed(format!("node {node_id} is {} instead", state_name(&node)))),
    }
}

fn line(node: &v1::Node, waited: Duration, is_json: bool) -> String {
    let (node_id, shards, waited_s) = (node.node_id, node.shards, waited.as_secs());
    if is_json {
        return json!({ "node_id": node_id, "shards": shards, "waited_s": waited_s }).to_string();
    }
    format!(
        "node {node_id}: waiting for the end of its lease, {waited_s} s; it owns {}",
        count_text(shards, "shard")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_a_line_for_people_and_an_object_for_scripts() {
        let node = v1::Node { node_id: 7, shards: 3, ..Default::default() };
        let waited = Duration::from_secs(15);
        assert!(line(&node, waited, false).ends_with("15 s; it owns 3 shards"));
        let json: serde_json::Value = serde_json::from_str(&line(&node, waited, true)).unwrap();
        assert_eq!((&json["shards"], &json["waited_s"]), (&3.into(), &15.into()));
    }
}
