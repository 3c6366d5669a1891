//! [`GivenUp`]: for whom a frame has waited in vain. Pure.
//!
//! Invariant: a server costs a frame one step, however many segments and answers that has. The next frame tries anew.

use std::collections::HashSet;
use std::time::Duration;

use vmemkv_proto::ApiError;

use crate::deadline::Deadline;
use crate::dispatch::failure::Failure;
use crate::error::Result;
use crate::routes::Route;

/// See the module. Servers are named by their addresses.
#[derive(Default)]
pub(super) struct GivenUp {
    /// They are asked, but their refusals are final.
    refusing: HashSet<String>,
    /// They are not asked.
    lost: HashSet<String>,
}

impl GivenUp {
    /// The step of an operation is over. `came`: its last attempt had a result.
    pub(super) fn note(&mut self, route: &Route, came: bool) {
        // A router may have said nothing since it waits for one of its servers.
        let is_lost = !came && route.hint().is_some();
        let servers = if is_lost { &mut self.lost } else { &mut self.refusing };
        servers.insert(route.shard().address.clone());
    }

    /// Whether no attempt follows this failure. Another server, or another connection, is worth one.
    pub(super) fn is_final(&self, route: &Route, failure: &Failure) -> bool {
        let is_refusal = failure.routing().is_none() && !failure.is_broken();
        is_refusal && self.refusing.contains(&route.shard().address)
    }

    /// How long a router may retry an operation that has until `deadline`. It answers in order: if it took all the time,
    /// the operations behind would fail too.
    pub(super) fn retries_of_router(&self, deadline: Deadline) -> Option<Duration> {
        if self.refusing.is_empty() { deadline.halved().remaining() } else { Some(Duration::ZERO) }
    }

    /// Refuses a route to a server that is lost.
    pub(super) fn check(&self, route: &Route) -> Result<()> {
        let address = &route.shard().address;
        if !self.lost.contains(address) {
            return Ok(());
        }
        let message =
            format!("{address} has given no result for an earlier operation of the frame");
        Err(ApiError::unavailable(message, 0).into())
    }
}
