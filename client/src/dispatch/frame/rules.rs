//! [`Rules`]: which operations of a frame may be sent again. Pure.
//!
//! Invariant: a write whose outcome is unknown is sent again only under its name.

use std::collections::HashMap;

use vmemkv_proto::ErrorKind;

use super::kind::FrameKind;
use super::part::Ready;
use crate::dispatch::failure::Failure;
use crate::error::Error;

/// What of one part may be sent again.
pub(super) struct Rules<'a> {
    /// The part was sent under names of this client.
    pub(super) own: bool,
    /// Its next attempt would have names.
    pub(super) named: bool,
    pub(super) unsure: &'a HashMap<usize, (Error, u64)>,
}

impl Rules<'_> {
    pub(super) fn refusal<K: FrameKind>(&self, ready: &Ready<K>) -> Option<Failure> {
        let failure = Failure::of_wire(K::error(&ready.result)?, K::WRITE);
        let again = failure.may_retry(K::WRITE && !self.named)
            || self.lacks_names(ready.index, &failure, true);
        again.then_some(failure)
    }

    /// The server refuses names, or has forgotten the session, and nothing is in doubt: this
    /// attempt did nothing, and the next one goes as it did before there were names.
    pub(super) fn lacks_names(&self, index: usize, failure: &Failure, came: bool) -> bool {
        // Of this operation; a whole part has never ended so.
        let is_forgotten = came && failure.error().kind() == ErrorKind::Aborted;
        let lacks = is_forgotten || failure.refuses_request_id();
        self.own && lacks && !self.unsure.contains_key(&index)
    }
}
