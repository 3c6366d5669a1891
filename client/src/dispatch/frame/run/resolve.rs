//! Getting one operation's result: further attempts, and the error to tell when none is left.
//!
//! Invariant: a write of which some attempt may have been applied never fails as not applied.

use std::sync::Arc;

use vmemkv_proto::ErrorKind;

use super::FrameRun;
use crate::dispatch::failure::Failure;
use crate::dispatch::frame::kind::FrameKind;
use crate::dispatch::frame::rules::Rules;
use crate::dispatch::plan::generation_of;
use crate::error::Error;
use crate::routes::Route;

impl<K: FrameKind> FrameRun<K> {
    /// The result of one operation, whatever it takes.
    pub(super) async fn resolve(&mut self, index: usize) -> K::Result {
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

    pub(super) fn rules(&self, owner: usize) -> Rules<'_> {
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
