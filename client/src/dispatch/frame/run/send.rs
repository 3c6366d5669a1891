//! Sending a frame's operations: segment by segment, a part for each owner.
//!
//! Invariant: an operation that was to be sent is afterwards in a part, deferred, or has its error in `unsent`.

use std::sync::Arc;

use futures::future::join_all;
use tokio::time::Instant;

use super::FrameRun;
use crate::deadline::Deadline;
use crate::dispatch::frame::kind::FrameKind;
use crate::dispatch::frame::part::{Member, Part, by_owner};
use crate::dispatch::plan::generation_of;
use crate::error::{Error, Outcome};
use crate::routes::Route;

impl<K: FrameKind> FrameRun<K> {
    /// Sends the operation whose result comes next, and what goes with it, unless that has been done.
    pub(super) async fn send_next(&mut self) {
        if self.next >= self.sent {
            self.send_segment().await;
        } else if self.owners[self.next].is_none() && !self.unsent.contains_key(&self.next) {
            let deferred = self.order.take_deferred();
            debug_assert_eq!(deferred.first(), Some(&self.next));
            self.send_first(deferred).await;
        }
    }

    /// Sends the segment that begins at `self.sent`.
    pub(super) async fn send_segment(&mut self) {
        if self.sent == self.portion_end {
            self.wait_for_portion().await;
        }
        let Self { ops, unsent, order, .. } = self;
        let valid = (self.sent..self.portion_end).filter(|index| !unsent.contains_key(index));
        let write = |index: usize| (index, &K::key(&ops[index])[..], K::has_condition(&ops[index]));
        let cut = if K::WRITE { order.begin_segment(valid.clone().map(write)) } else { None };
        let end = cut.unwrap_or(self.portion_end);
        let mut indexes = Vec::with_capacity(end - self.sent);
        indexes.extend(valid.take_while(|index| *index < end));
        self.sent = end;
        self.send_first(indexes).await;
    }

    /// The first attempt for these operations, which is a step of its own.
    async fn send_first(&mut self, indexes: Vec<usize>) {
        let began = Instant::now();
        self.start_step();
        self.send(indexes).await;
        self.sending = began.elapsed();
    }

    async fn wait_for_portion(&mut self) {
        let left = self.portion_end..self.ops.len();
        let Some(pacer) = self.pacer.as_ref().filter(|_| !left.is_empty()) else { return };
        let passed = self.deadline.bound(pacer.next_portion(left.len())).await;
        match passed.map_or_else(|| Err(Deadline::passed(K::NAME)), |passed| Ok(passed?)) {
            Ok(portion) => self.portion_end += portion.clamp(1, left.len()),
            Err(error) => {
                self.portion_end = left.end;
                let refusal = error.with_outcome(Outcome::NotApplied);
                for index in left {
                    self.unsent.entry(index).or_insert_with(|| refusal.clone());
                }
            }
        }
    }

    /// Sends operations, given ascending, split by who owns their keys.
    pub(super) async fn send(&mut self, indexes: Vec<usize>) {
        let members = self.route(indexes).await;
        if let Some(ticket) = &self.ticket {
            K::name(&mut self.extra, Some(ticket.request_id()));
        }
        let Self { plan, ops, extra, order, next, deadline, .. } = &*self;
        let is_follower = |index| order.follows(index, *next).is_some();
        let retries = self.given_up.retries_of_router(plan.deadline());
        let send = |members| Part::send(plan, members, ops, extra, *deadline, retries, is_follower);
        let parts = join_all(by_owner(members).into_iter().map(send)).await;
        for (part, followers) in parts {
            self.keep(part);
            self.order.defer(followers);
        }
    }

    /// Keeps a part in the place of a spent one, if there is any: a frame may take thousands, one after the other.
    fn keep(&mut self, part: Part<K>) {
        let owner = self.parts.iter().position(Part::is_spent).unwrap_or(self.parts.len());
        for (index, _) in part.members() {
            self.owners[*index] = Some(owner);
        }
        match self.parts.get_mut(owner) {
            Some(spent) => *spent = part,
            None => self.parts.push(part),
        }
    }

    /// Those of the operations that can be sent now; the others are deferred, or get their error.
    async fn route(&mut self, indexes: Vec<usize>) -> Vec<Member> {
        let known =
            self.core.table.cached_each(indexes.iter().map(|index| K::key(&self.ops[*index])));
        let mut members: Vec<Member> = Vec::with_capacity(indexes.len());
        for (index, known) in indexes.into_iter().zip(known) {
            self.owners[index] = None;
            let key = K::key(&self.ops[index]);
            let route = if let Some(error) = self.order.failure_of(key) {
                Err(error.clone())
            } else if let Some(before) = self.order.follows(index, self.next) {
                let Ok(at) = members.binary_search_by_key(&before, |(index, _)| *index) else {
                    self.order.defer([index]);
                    continue;
                };
                Ok(Arc::clone(&members[at].1))
            } else if let Some(route) = known {
                Ok(route)
            } else {
                self.plan.route(key).await
            };
            let check =
                |route: &Route| self.check_doubt(index, route).and(self.given_up.check(route));
            match route.and_then(|route| check(&route).map(|()| route)) {
                Ok(route) => members.push((index, route)),
                Err(error) => drop(self.unsent.insert(index, error)),
            }
        }
        members
    }

    /// M10: a server whose data has begun anew does not know what became of a request, so it could be applied
    /// twice. So could one that is sent again without its request id.
    fn check_doubt(&self, index: usize, route: &Route) -> Result<(), Error> {
        match self.unsure.get(&index) {
            Some((error, was)) if !self.named || *was != generation_of(route) => Err(error.clone()),
            _ => Ok(()),
        }
    }
}
