//! [`Part`]: the operations of a frame that one server answers.
//!
//! Invariants: results are taken in the order in which the operations were sent, which is that of the
//! frame; once the server has failed, the rest of the part has that failure.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::StreamExt as _;
use vmemkv_proto::v1;

use super::kind::{Answers, FrameKind};
use crate::channel_pool::Connection;
use crate::deadline::Deadline;
use crate::dispatch::failure::Failure;
use crate::dispatch::plan::Plan;
use crate::routes::Route;

/// An operation, by its index in the frame, and the route that it is sent along.
pub(crate) type Member = (usize, Arc<Route>);

/// Operations that were sent to one server.
pub(crate) struct Part<K: FrameKind> {
    /// Ascending; without those whose results have come.
    waiting: VecDeque<Member>,
    /// Results that have come and were not taken.
    ready: VecDeque<Ready<K>>,
    source: Source<K>,
    /// It was sent with names, which its frame may have given up since.
    pub(super) was_named: bool,
    /// One operation was waited for in vain: the others are not tried again.
    pub(super) is_given_up: bool,
}

/// A result that has come.
pub(crate) struct Ready<K: FrameKind> {
    pub(crate) index: usize,
    pub(crate) route: Arc<Route>,
    pub(crate) result: K::Result,
}

enum Source<K: FrameKind> {
    Open { connection: Connection, answers: Answers<K::Result>, came: u64 },
    Failed(Failure),
}

impl<K: FrameKind> Part<K> {
    /// Sends the members' operations of a frame; a failure to do so is that of the part. Also answers the
    /// [followers](super::order) that were left out, since the server is not known to keep their order.
    pub(crate) async fn send(
        plan: &Plan,
        mut members: Vec<Member>,
        frame: &[K::Op],
        extra: &K::Extra,
        total: Deadline,
        retries: Option<Duration>,
        is_follower: impl Fn(usize) -> bool,
    ) -> (Self, Vec<usize>) {
        let mut left_out = Vec::new();
        let opened = async {
            let (_, first) = members.first().ok_or_else(|| Failure::of_lag("an empty part"))?;
            let connection = plan.connect(first).await?;
            if K::WRITE && !connection.keeps_key_order() {
                let followers = members.extract_if(.., |(index, _)| is_follower(*index));
                left_out.extend(followers.map(|(index, _)| index));
                members.shrink_to_fit();
            }
            Self::open(plan, connection, &members, frame, extra, total, retries).await
        };
        let source = opened.await.unwrap_or_else(Source::Failed);
        let was_named = K::is_named(extra);
        let (waiting, ready) = (members.into(), VecDeque::new());
        (Self { waiting, ready, source, was_named, is_given_up: false }, left_out)
    }

    async fn open(
        plan: &Plan,
        connection: Connection,
        members: &[Member],
        frame: &[K::Op],
        extra: &K::Extra,
        total: Deadline,
        retries: Option<Duration>,
    ) -> Result<Source<K>, Failure> {
        if plan.deadline().has_passed() {
            return Err(Failure::not_sent(Deadline::passed(K::NAME)));
        }
        let routes = hints(members.iter().map(|(_, route)| &**route));
        let indexes: Vec<_> = members.iter().map(|(index, _)| *index).collect();
        let ops = indexes.iter().map(|index| frame[*index].clone()).collect();
        // Only a router is sent no routes.
        let retries = retries.filter(|_| routes.is_empty());
        let sent = K::send(&connection, ops, routes, K::part(extra, &indexes), total, retries);
        let sent = plan.deadline().bound(sent).await;
        match sent {
            Some(Ok(answers)) => Ok(Source::Open { connection, answers, came: 0 }),
            Some(Err(status)) => {
                let failure = Failure::of_status(&status, K::WRITE);
                if failure.is_broken() {
                    connection.broken();
                }
                Err(failure)
            }
            None => {
                connection.silent();
                Err(Failure::timed_out(K::NAME, K::WRITE))
            }
        }
    }

    /// Waits until the result of the next operation is there; the error is that of all the rest.
    pub(crate) async fn fill(&mut self, deadline: Deadline) -> Result<(), Failure> {
        while self.ready.is_empty() {
            let failure =
                match &mut self.source {
                    Source::Failed(failure) => return Err(failure.clone()),
                    Source::Open { connection, answers, came } => {
                        match deadline.bound(answers.next()).await {
                            Some(Some(Ok((first, results)))) => {
                                if first != *came || results.len() > self.waiting.len() {
                                    nonsense::<K>()
                                } else {
                                    *came += results.len() as u64;
                                    let pairs = self.waiting.drain(..results.len()).zip(results);
                                    self.ready.extend(pairs.map(|((index, route), result)| {
                                        Ready { index, route, result }
                                    }));
                                    continue;
                                }
                            }
                            Some(Some(Err(status))) => {
                                let failure = Failure::of_status(&status, K::WRITE);
                                if failure.is_broken() {
                                    connection.broken();
                                }
                                failure.half_way(K::WRITE && *came > 0)
                            }
                            Some(None) => nonsense::<K>(),
                            None => {
                                connection.silent();
                                Failure::timed_out(K::NAME, K::WRITE)
                            }
                        }
                    }
                };
            self.source = Source::Failed(failure);
        }
        Ok(())
    }

    /// Whether all its operations have been taken out.
    pub(crate) fn is_spent(&self) -> bool {
        self.waiting.is_empty() && self.ready.is_empty()
    }

    /// The next result, if it has come.
    pub(crate) fn peek(&self) -> Option<&Ready<K>> {
        self.ready.front()
    }

    pub(crate) fn pop(&mut self) -> Option<Ready<K>> {
        self.ready.pop_front()
    }

    /// Takes out what has come and is to be tried again.
    pub(crate) fn take_ready(&mut self, again: impl Fn(&Ready<K>) -> bool) -> Vec<usize> {
        let (again, keep): (VecDeque<_>, VecDeque<_>) = self.ready.drain(..).partition(again);
        self.ready = keep;
        again.into_iter().map(|ready| ready.index).collect()
    }

    /// All that is still waited for, with the routes.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.waiting.iter()
    }

    /// All that has come and was not taken.
    pub(crate) fn ready(&self) -> impl Iterator<Item = &Ready<K>> {
        self.ready.iter()
    }

    /// Takes out all that is still waited for.
    pub(crate) fn take_waiting(&mut self) -> Vec<usize> {
        self.waiting.drain(..).map(|(index, _)| index).collect()
    }

    /// The next operation that is waited for has been answered otherwise.
    pub(crate) fn skip_waiting(&mut self) {
        self.waiting.pop_front();
    }

    /// The route of the next operation that is waited for.
    pub(crate) fn waiting_route(&self) -> Option<Arc<Route>> {
        self.waiting.front().map(|(_, route)| Arc::clone(route))
    }
}

/// Splits members by the server that their routes lead to; each server's keep their order.
pub(crate) fn by_owner(members: Vec<Member>) -> Vec<Vec<Member>> {
    let mut parts: Vec<Vec<Member>> = Vec::new();
    for member in members {
        let route = &member.1;
        let place = parts.binary_search_by(|part| part[0].1.owner().cmp(&route.owner()));
        match place {
            Ok(at) => parts[at].push(member),
            Err(at) => parts.insert(at, vec![member]),
        }
    }
    parts
}

/// What requests along these routes say. Of two that name one shard, a server looks at the first: the
/// newer one.
pub(crate) fn hints<'a>(routes: impl Iterator<Item = &'a Route>) -> Vec<v1::RouteHint> {
    let mut hints: Vec<v1::RouteHint> = Vec::new();
    for hint in routes.filter_map(Route::hint) {
        if hints.last() != Some(&hint) {
            hints.push(hint);
        }
    }
    hints.sort_unstable_by_key(|hint| (Reverse(hint.epoch), hint.shard_id, hint.node_id));
    hints.dedup();
    hints
}

/// An end without all results, or results that do not fit: what happened is not known.
pub(crate) fn nonsense<K: FrameKind>() -> Failure {
    let broken = format!("{}: the server's answers end early or do not fit", K::NAME);
    Failure::of_status(&tonic::Status::from_error(broken.into()), K::WRITE)
}
