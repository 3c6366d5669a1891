//! [`FrameRun`]: one frame under way.
//!
//! A frame is worked on in segments, one after the other. It has only one, unless a key is written again behind a
//! write with a condition, or it has a [`Pacer`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use vmemkv_proto::ErrorKind;

use super::given_up::GivenUp;
use super::kind::FrameKind;
use super::order::KeyOrder;
use super::part::{Member, Part, Ready, by_owner};
use super::rules::Rules;
use crate::deadline::Deadline;
use crate::dispatch::core::Core;
use crate::dispatch::failure::Failure;
use crate::dispatch::pacer::Pacer;
use crate::dispatch::plan::{Plan, generation_of};
use crate::dispatch::step::Step;
use crate::error::{Error, Outcome};
use crate::routes::Route;
use crate::session::Ticket;

/// A frame under way: [`FrameRun::next`] gives its results in order.
pub(crate) struct FrameRun<K: FrameKind> {
    core: Arc<Core>,
    plan: Plan,
    ops: Vec<K::Op>,
    extra: K::Extra,
    pacer: Option<Arc<dyn Pacer>>,
    /// End of the operations that the pacer has let pass.
    portion_end: usize,
    /// Bounds the whole, and is told to servers.
    deadline: Deadline,
    /// Bounds each result that is waited for.
    step: Step,
    /// What sending has taken of the time for the next result's retries.
    sending: Duration,
    /// The next result to give.
    next: usize,
    /// End of the segment that was sent.
    sent: usize,
    /// Per operation: the index of its part, while it is in one.
    owners: Vec<Option<usize>>,
    parts: Vec<Part<K>>,
    given_up: GivenUp,
    /// Errors of operations that could not be sent at all.
    unsent: HashMap<usize, Error>,
    order: KeyOrder,
    /// Names of the writes, if they are this client's.
    ticket: Option<Ticket>,
    /// The caller has given none, so the frame may go on without.
    own: bool,
    /// The writes have names: they are applied once, however often they are sent.
    named: bool,
    /// Operations of which an attempt may have been applied, and for which generation of the data.
    unsure: HashMap<usize, (Error, u64)>,
}

impl<K: FrameKind> FrameRun<K> {
    /// Sends a frame, or its first segment. Its size must have been checked; a bad key fails alone.
    pub(crate) async fn start(
        core: &Arc<Core>,
        ops: Vec<K::Op>,
        extra: K::Extra,
        pacer: Option<Arc<dyn Pacer>>,
        deadline: Deadline,
        step: Step,
    ) -> Self {
        let mut extra = extra;
        let own = K::WRITE && !K::is_named(&extra);
        let session = core.session.as_ref().filter(|session| own && session.is_on());
        let ticket = session.map(|session| session.begin(ops.len()));
        if let Some(ticket) = &ticket {
            K::name(&mut extra, Some(ticket.request_id()));
        }
        let named = K::WRITE && K::is_named(&extra);
        let wrong = |(index, op)| Some((index, K::check(op).err()?.into()));
        let unsent = ops.iter().enumerate().filter_map(wrong).collect();
        let mut run = Self {
            core: Arc::clone(core),
            plan: Plan::new(core, K::NAME, deadline, K::WRITE),
            owners: vec![None; ops.len()],
            portion_end: if pacer.is_some() { 0 } else { ops.len() },
            ops,
            extra,
            pacer,
            deadline,
            step,
            sending: Duration::ZERO,
            next: 0,
            sent: 0,
            parts: Vec::new(),
            given_up: GivenUp::default(),
            unsent,
            order: KeyOrder::default(),
            ticket,
            own,
            named,
            unsure: HashMap::new(),
        };
        run.plan.set_named(named);
        run.send_segment().await;
        run
    }

    /// Index of the result that comes next.
    pub(crate) fn index(&self) -> usize {
        self.next
    }

    /// How many operations the frame has.
    pub(crate) fn len(&self) -> usize {
        self.ops.len()
    }

    /// The next result; none: all have been given.
    pub(crate) async fn next(&mut self) -> Option<K::Result> {
        if self.next >= self.ops.len() {
            return None;
        }
        self.send_next().await;
        // Not before: one server that hangs takes all the time for sending, and the others' results would not be read.
        self.start_step();
        let result = self.resolve(self.next).await;
        self.advance();
        Some(result)
    }

    /// The same if it has come and is no error, as most are: they need no clock.
    pub(crate) fn next_at_hand(&mut self) -> Option<K::Result> {
        let owner = (*self.owners.get(self.next)?)?;
        let part = &mut self.parts[owner];
        if K::error(&part.peek()?.result).is_some() {
            return None;
        }
        let ready = part.pop()?;
        debug_assert_eq!(ready.index, self.next);
        self.plan.progressed();
        self.advance();
        Some(ready.result)
    }

    /// Whether the next result comes by then and needs no other attempt than a redirect. It leaves the caller of the frame time to hear the
    /// results before. [`next`](Self::next) itself must not be cut off: it may be sending.
    pub(crate) async fn has_next_by(&mut self, end: Deadline) -> bool {
        let end = end.min(self.deadline.halved()).min(Deadline::within(self.step.retries));
        if self.next < self.ops.len() && !end.has_passed() {
            self.send_next().await;
        }
        let Some(&Some(owner)) = self.owners.get(self.next) else {
            return self.next < self.sent && self.unsent.contains_key(&self.next);
        };
        let filled = tokio::select! {
            biased;
            filled = self.parts[owner].fill(Deadline::none()) => filled,
            () = end.passed_by() => return false,
        };
        let part = &self.parts[owner];
        let is_near = |ready: &Ready<K>| {
            let refusal = self.rules(owner).refusal(ready);
            refusal.is_none_or(|refusal| match refusal.routing() {
                Some(_) => !end.has_passed(),
                None => self.given_up.is_final(&ready.route, &refusal),
            })
        };
        match filled {
            _ if part.is_given_up => true,
            Ok(()) => part.peek().is_some_and(is_near),
            Err(failure) => !failure.may_retry(K::WRITE && !self.named),
        }
    }

    fn advance(&mut self) {
        self.next += 1;
        if self.next == self.sent {
            self.parts.clear();
        }
    }

    fn start_step(&mut self) {
        self.plan.set_deadline(self.deadline.min(Deadline::within(self.step.whole)));
        let retries = self.step.retries.saturating_sub(std::mem::take(&mut self.sending));
        self.plan.retry_until(Deadline::within(retries));
    }

    /// Sends the operation whose result comes next, and what goes with it, unless that has been done.
    async fn send_next(&mut self) {
        if self.next >= self.sent {
            self.send_segment().await;
        } else if self.owners[self.next].is_none() && !self.unsent.contains_key(&self.next) {
            let deferred = self.order.take_deferred();
            debug_assert_eq!(deferred.first(), Some(&self.next));
            self.send_first(deferred).await;
        }
    }

    /// Sends the segment that begins at `self.sent`.
    async fn send_segment(&mut self) {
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
    async fn send(&mut self, indexes: Vec<usize>) {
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

    /// The result of one operation, whatever it takes.
    async fn resolve(&mut self, index: usize) -> K::Result {
        loop {
            if let Some(error) = self.unsent.remove(&index) {
                return self.fail(index, &error);
            }
            let Some(owner) = self.owners[index] else {
                self.send_next().await;
                continue;
            };
            let filled = self.parts[owner].fill(self.plan.deadline()).await;
            let (failure, route, came) = match filled {
                Ok(()) => {
                    let again = self.parts[owner].peek().and_then(|ready| {
                        let failure = self.rules(owner).refusal(ready)?;
                        Some((failure, Arc::clone(&ready.route)))
                    });
                    let Some((failure, route)) = again else {
                        return self.give(owner, index);
                    };
                    (failure, route, true)
                }
                Err(failure) => {
                    let Some(route) = self.parts[owner].waiting_route() else {
                        return self.fail(index, failure.error());
                    };
                    (failure, route, false)
                }
            };
            let key = K::key(&self.ops[index]).clone();
            if self.rules(owner).lacks_names(index, &failure, came) {
                // What may have been applied under its name is not sent without it.
                if came {
                    self.doubt(owner, came, &failure);
                }
                let again = self.take(owner, came);
                self.forget_names(&failure);
                self.send(again).await;
                continue;
            }
            self.plan.forget_unsure();
            let is_final =
                self.parts[owner].is_given_up || self.given_up.is_final(&route, &failure);
            let after = if is_final {
                Err(failure.error().clone())
            } else {
                self.plan.after(&key, &route, &failure).await
            };
            if let Err(error) = after {
                let timed_out = !came && failure.error().kind() == ErrorKind::DeadlineExceeded;
                if self.plan.is_late() || timed_out {
                    self.parts[owner].is_given_up = true;
                    self.given_up.note(&route, came);
                }
                if came {
                    return self.give(owner, index);
                }
                self.parts[owner].skip_waiting();
                return self.fail(index, &error);
            }
            // Behind a sure refusal may have come results that are not, and are sent again with it.
            if self.named && (came || failure.error().is_unknown()) {
                self.doubt(owner, came, &failure);
            }
            self.plan.forget_unsure();
            let again = self.take(owner, came);
            self.send(again).await;
        }
    }

    /// Takes out what is to be sent again.
    fn take(&mut self, owner: usize, came: bool) -> Vec<usize> {
        if !came {
            return self.parts[owner].take_waiting();
        }
        let Rules { own, named, .. } = self.rules(owner);
        let rules = Rules { own, named, unsure: &self.unsure };
        self.parts[owner].take_ready(|ready| rules.refusal(ready).is_some())
    }

    fn rules(&self, owner: usize) -> Rules<'_> {
        let own = self.own && self.parts[owner].was_named;
        Rules { own, named: self.named, unsure: &self.unsure }
    }

    /// Goes on without names.
    fn forget_names(&mut self, why: &Failure) {
        if let (Some(session), Some(ticket)) = (&self.core.session, &self.ticket) {
            match why.error().kind() {
                ErrorKind::Aborted => session.renew(ticket),
                _ => session.pause(why.error()),
            }
        }
        self.ticket = None;
        self.named = false;
        self.plan.set_named(false);
        K::name(&mut self.extra, None);
    }

    /// Remembers what a failure leaves in doubt, of all that is about to be sent again.
    fn doubt(&mut self, owner: usize, came: bool, failure: &Failure) {
        let (part, rules) = (&self.parts[owner], self.rules(owner));
        let mut doubts: Vec<(usize, Arc<Route>, Error)> = Vec::new();
        if came {
            for ready in part.ready() {
                if let Some(failure) = rules.refusal(ready)
                    && failure.error().is_unknown()
                    && !rules.lacks_names(ready.index, &failure, true)
                {
                    let error = failure.into_error();
                    doubts.push((ready.index, Arc::clone(&ready.route), error));
                }
            }
        } else {
            let all = part.members().map(|(index, route)| (*index, Arc::clone(route)));
            doubts.extend(all.map(|(index, route)| (index, route, failure.error().clone())));
        }
        for (index, route, error) in doubts {
            self.unsure.entry(index).or_insert_with(|| (error, generation_of(&route)));
        }
    }

    /// The error to tell: what refuses the last attempt says nothing of one before that is in doubt.
    fn settle(&mut self, index: usize, error: &Error) -> Error {
        match self.unsure.remove(&index) {
            Some((unsure, _)) if !error.is_unknown() || error.kind() == ErrorKind::Aborted => {
                unsure
            }
            _ => error.clone(),
        }
    }

    /// Gives a result that has come.
    fn give(&mut self, owner: usize, index: usize) -> K::Result {
        let Some(ready) = self.parts[owner].pop() else {
            return self.fail(index, Failure::of_lag("the result was lost").error());
        };
        debug_assert_eq!(ready.index, index);
        match K::error(&ready.result) {
            Some(error) => {
                let failure = Failure::of_wire(error, K::WRITE);
                if self.named || self.unsure.contains_key(&index) {
                    let error = self.settle(index, failure.error());
                    self.note(index, &error);
                    return K::failed(error.to_wire());
                }
                self.note(index, failure.error());
            }
            None => self.plan.progressed(),
        }
        ready.result
    }

    fn fail(&mut self, index: usize, error: &Error) -> K::Result {
        let error = &self.settle(index, error);
        self.note(index, error);
        K::failed(error.to_wire())
    }

    /// Remembers a write that has failed; one that is wrong by itself fails alone.
    fn note(&mut self, index: usize, error: &Error) {
        let op = &self.ops[index];
        if K::WRITE && K::check(op).is_ok() {
            self.order.note_failure(K::key(op), K::has_condition(op), error);
        }
    }
}
