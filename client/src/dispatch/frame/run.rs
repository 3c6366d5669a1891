//! [`FrameRun`]: one frame under way.
//!
//! A frame is worked on in segments, one after the other. It has only one, unless a key is written again behind a
//! write with a condition, or it has a [`Pacer`]. [`send`] makes parts of a segment; [`resolve`] gets an operation's
//! result out of them, by further attempts if need be.

mod resolve;
mod send;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::given_up::GivenUp;
use super::kind::FrameKind;
use super::order::KeyOrder;
use super::part::{Part, Ready};
use crate::deadline::Deadline;
use crate::dispatch::core::Core;
use crate::dispatch::pacer::Pacer;
use crate::dispatch::plan::Plan;
use crate::dispatch::step::Step;
use crate::error::Error;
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
}
