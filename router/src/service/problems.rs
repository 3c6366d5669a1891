//! What can be wrong with a cluster, and what to do about it.
//!
//! Invariants: what is wrong is a sentence without its full stop, as `vmemkv status` lists it; the
//! advice names commands as they are typed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::text::counted;

/// Something that needs an operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Problem {
    /// What is wrong.
    pub(crate) what: String,
    /// What to do.
    pub(crate) advice: String,
}

impl Problem {
    fn new(what: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { what: what.into(), advice: advice.into() }
    }

    /// The same with the reason why the missing server is refused, if it is.
    pub(super) fn explained_by(self, refusal: Option<&str>) -> Self {
        let Some(reason) = refusal else { return self };
        let advice = format!(
            "If that server is the one you want, mend what it is refused for. If not: {}",
            self.advice
        );
        Self::new(format!("{}. A server is refused: {reason}", self.what), advice)
    }

    pub(super) fn router_failed(error: &str) -> Self {
        let advice =
            "Read the end of its log, then start it again; other routers go on without it.";
        Self::new(format!("this router has failed: {error}"), advice)
    }

    pub(super) fn no_group(reason: &str) -> Self {
        let advice = "It goes on by itself once that is changed. Do the names in `routers` fit?";
        Self::new(format!("this router belongs to no group yet: {reason}"), advice)
    }

    pub(super) fn no_leader() -> Self {
        let advice = "Start the routers that do not run: more than half of them have to reach each \
                      other. Clients that know the servers are served meanwhile.";
        Self::new("the routers have no leader", advice)
    }

    /// `router` is where servers find this router.
    pub(super) fn no_server(router: &str) -> Self {
        let advice = format!("Start one: vmemkv server --data DIR --routers {router}");
        Self::new("no server has registered yet: no key is served", advice)
    }

    pub(super) fn removing(node_id: u64, shards: usize) -> Self {
        let owned = counted(shards as u64, "shard");
        let what = format!(
            "node {node_id} is being removed: its {owned} will begin empty elsewhere once its last \
             lease has ended"
        );
        let advice = format!(
            "Wait: it ends by itself. If the server is found again before: vmemkv node undrain {node_id}"
        );
        Self::new(what, advice)
    }

    pub(super) fn stuck_drain(node_id: u64, reason: &str) -> Self {
        let advice = format!(
            "It goes on by itself once another server can take the shards: make room, or add one. To end it: \
             vmemkv node undrain {node_id}"
        );
        Self::new(format!("the drain of node {node_id} does not get on: {reason}"), advice)
    }

    pub(super) fn silent(node_id: u64, address: &str, silence: Duration, shards: usize) -> Self {
        let (seconds, owned) = (silence.as_secs(), counted(shards as u64, "shard"));
        let what = format!(
            "node {node_id} at {address} has sent no heartbeat for {seconds} s; it owns {owned}"
        );
        let force = if shards == 0 { "" } else { " --force --accept-data-loss" };
        let advice = format!(
            "Start its server again with the same data directory, or look at the network between them. \
             If it is lost for good: vmemkv node remove {node_id}{force}"
        );
        Self::new(what, advice)
    }

    pub(super) fn not_heard_yet(node_id: u64, address: &str) -> Self {
        let what =
            format!("node {node_id} at {address} has sent no heartbeat to the new leader yet");
        Self::new(what, "Wait some seconds.")
    }

    pub(super) fn ill(node_id: u64, address: &str, engine_state: &str) -> Self {
        let advice = match engine_state {
            "read-only" => {
                "Look at its drive, which has failed a sync, then restart the server. Nothing \
                 acknowledged is lost."
            }
            "disk-full" => {
                "Delete something, or give the disk more space: it takes writes again by itself."
            }
            "memory-full" => {
                "Delete keys, give the server more memory, or move shards to another one: vmemkv shard \
                 move SHARD NODE"
            }
            _ => "Read the end of its log.",
        };
        Self::new(format!("node {node_id} at {address} is {engine_state}"), advice)
    }

    pub(super) fn damaged(node_id: u64, address: &str) -> Self {
        let what = format!(
            "node {node_id} at {address} has damaged data, which `vmemkv node verify {node_id}` lists"
        );
        let advice = "Write the keys that it names again, or delete them. Then drain the server and \
                      replace its drive: with a damaged log or index file it may not start again. \
                      This is shown until a verification finds nothing.";
        Self::new(what, advice)
    }

    pub(super) fn router_not_reached(router_id: u64) -> Self {
        let advice = format!(
            "Start it again, or look at the network between the routers. If it is lost for good: vmemkv \
             router remove {router_id}"
        );
        Self::new(format!("router {router_id} is not reached"), advice)
    }

    /// Of a router that does not lead.
    pub(crate) fn leader_silent(reason: &str) -> Self {
        let what =
            format!("the router that leads has not told this one how the servers are: {reason}");
        let advice = "Wait a moment. If it stays: look at the network between the routers, and open the \
                      page of another one.";
        Self::new(what, advice)
    }
}
