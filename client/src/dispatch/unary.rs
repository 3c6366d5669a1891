//! Single calls: one key, or a part of a range that one shard holds.
//!
//! Invariants: an attempt says whom it means (`RouteHint`) and how much time is left; a read whose
//! connection stays silent is tried on another one, a write never is. A write has a name: the session's,
//! or the one that it came with. A server that hangs leaves room for calls to the others.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use vmemkv_proto::ErrorKind;
use vmemkv_proto::v1;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_secure::Channel;

use super::core::Core;
use super::failure::Failure;
use super::gate::{GateGuard, KeyGate};
use super::gather;
use super::hear::{Awaited, hear};
use super::plan::Plan;
use crate::deadline::Deadline;
use crate::error::Result;
use crate::limited;
use crate::remote_routers::timed;
use crate::routes::Route;

/// Sessions that a write may begin because servers have forgotten the one before.
const RENEWALS_MAX: u32 = 2;

/// A call that takes longer gives its place among those under way to another one: a server that hangs would
/// soon have them all.
const PLACE_TIME: Duration = Duration::from_secs(1);

/// A request that one shard answers with one message.
pub(crate) trait Unary: Clone + Send + Sync {
    type Answer: Send;
    /// For messages.
    const NAME: &'static str;
    /// It may change something.
    const WRITE: bool;
    /// A name makes it apply once.
    const NAMED: bool;
    /// A refusal is kept under its name like any other answer.
    const REFUSED_ONCE: bool = false;
    /// It is answered at once, unless something is wrong.
    const QUICK: bool;
    /// A key of the shard that it is for.
    fn key(&self) -> &Bytes;
    fn set_route(&mut self, route: Option<v1::RouteHint>);
    /// The name of a write.
    fn request_id(&self) -> Option<v1::RequestId>;
    fn set_request_id(&mut self, id: Option<v1::RequestId>);
    /// Waits until no other write of these keys has a name, and keeps others out.
    fn enter(&self, gate: &KeyGate) -> impl Future<Output = GateGuard> + Send {
        gate.enter_key(self.key())
    }
    fn send(
        client: KvClient<Channel>,
        request: Request<Self>,
    ) -> impl Future<Output = Result<Response<Self::Answer>, Status>> + Send;
    /// One attempt along a route, by itself or together with others.
    fn try_once(
        self,
        plan: &Plan,
        route: &Arc<Route>,
    ) -> impl Future<Output = Result<Self::Answer, Failure>> + Send {
        alone(plan, route, self)
    }
}

/// Sends a request to whom it belongs. `prepare` fits it to the route of each attempt.
pub(crate) async fn call<U: Unary>(
    core: &Arc<Core>,
    request: U,
    deadline: Deadline,
    prepare: impl Fn(&mut U, &Route) + Send + Sync,
) -> Result<U::Answer> {
    let mut plan = Plan::new(core, U::NAME, deadline, U::WRITE);
    let key = request.key().clone();
    let own = U::WRITE && request.request_id().is_none();
    let session = core.session.as_ref().filter(|session| own && U::NAMED && session.is_on());
    let _inside = match session {
        Some(session) => match deadline.bound(request.enter(&session.gate)).await {
            None => return Err(Deadline::passed(U::NAME)),
            entered => entered,
        },
        None => None,
    };
    let mut ticket = session.map(|session| session.begin(1));
    let mut renewed = 0;
    plan.set_named(ticket.is_some() || request.request_id().is_some());
    loop {
        let route = plan.route(&key).await?;
        plan.check_generation(&route)?;
        let mut attempt = request.clone();
        attempt.set_route(route.hint());
        if let Some(ticket) = &ticket {
            attempt.set_request_id(Some(ticket.request_id()));
        }
        prepare(&mut attempt, &route);
        // Not while it waits for its turn or for the next attempt: calls to a server that is gone
        // would keep those to others waiting.
        let turn = vmemkv_trace::waiting(core.in_flight.acquire());
        let permit = deadline.bound(turn).await;
        let Some(Ok(place)) = permit else { return Err(plan.late(U::NAME)) };
        let failure = match in_place(place, pin!(attempt.try_once(&plan, &route))).await {
            Ok(answer) => return Ok(answer),
            Err(failure) => failure,
        };
        let refused = failure.error().kind() == ErrorKind::FailedPrecondition;
        if U::REFUSED_ONCE && refused && failure.routing().is_none() {
            // Whatever became of the attempts before: they would have had the same answer.
            return Err(failure.into_error());
        }
        if let (Some(session), Some(old)) = (session, &ticket)
            && plan.is_sure()
        {
            match failure.error().kind() {
                _ if failure.refuses_request_id() => {
                    session.pause(failure.error());
                    ticket = None;
                    plan.set_named(false);
                    continue;
                }
                // The first attempt, so it is the session that was forgotten: nothing was applied.
                ErrorKind::Aborted => {
                    session.renew(old);
                    // A server that has forgotten the next one too must have met a strange client.
                    ticket = (renewed < RENEWALS_MAX).then(|| session.begin(1));
                    renewed += 1;
                    plan.set_named(ticket.is_some());
                    continue;
                }
                _ => {}
            }
        }
        plan.after(&key, &route, &failure).await?;
    }
}

/// Does work that has a place among the calls under way, and gives it back when that takes long.
async fn in_place<T>(place: SemaphorePermit<'_>, mut work: Pin<&mut impl Future<Output = T>>) -> T {
    let done = timeout(PLACE_TIME, &mut work).await;
    drop(place);
    match done {
        Ok(done) => done,
        Err(_) => work.await,
    }
}

/// One attempt along a route, in a message of its own.
pub(super) async fn alone<U: Unary>(
    plan: &Plan,
    route: &Route,
    request: U,
) -> Result<U::Answer, Failure> {
    let connection = plan.connect(route).await?;
    let deadline = plan.deadline();
    if deadline.has_passed() {
        return Err(Failure::not_sent(Deadline::passed(U::NAME)));
    }
    let client = limited!(KvClient::new(connection.channel()));
    let patience = U::QUICK.then(|| plan.patience());
    let awaited = Awaited { name: U::NAME, write: U::WRITE, patience };
    let answer = pin!(U::send(client, timed(request, deadline)));
    hear(&connection, awaited, deadline, answer).await.map(Response::into_inner)
}

macro_rules! unary {
    (@id named) => {
        const NAMED: bool = true;
        fn request_id(&self) -> Option<v1::RequestId> {
            self.request_id
        }
        fn set_request_id(&mut self, id: Option<v1::RequestId>) {
            self.request_id = id;
        }
    };
    (@id counted) => {
        const REFUSED_ONCE: bool = true;
        unary!(@id named);
    };
    (@id nameless) => {
        const NAMED: bool = false;
        fn request_id(&self) -> Option<v1::RequestId> {
            None
        }
        fn set_request_id(&mut self, _: Option<v1::RequestId>) {}
    };
    (@way together) => {
        fn try_once(
            self,
            plan: &Plan,
            route: &Arc<Route>,
        ) -> impl Future<Output = Result<Self::Answer, Failure>> + Send {
            gather::attempt(plan, route, self)
        }
    };
    (@way alone) => {};
    ($request:ident, $answer:ident, $method:ident, $key:ident, $id:ident, write: $write:expr, quick: $quick:expr, $way:ident) => {
        impl Unary for v1::$request {
            type Answer = v1::$answer;
            const NAME: &'static str = stringify!($method);
            const WRITE: bool = $write;
            const QUICK: bool = $quick;
            unary!(@id $id);
            unary!(@way $way);
            fn key(&self) -> &Bytes {
                &self.$key
            }
            fn set_route(&mut self, route: Option<v1::RouteHint>) {
                self.route = route;
            }
            async fn send(
                mut client: KvClient<Channel>,
                request: Request<Self>,
            ) -> Result<Response<Self::Answer>, Status> {
                client.$method(request).await
            }
        }
    };
}

unary!(GetRequest, GetResponse, get, key, nameless, write: false, quick: true, together);
unary!(PutRequest, PutResponse, put, key, named, write: true, quick: true, together);
unary!(DeleteRequest, DeleteResponse, delete, key, named, write: true, quick: true, together);
unary!(IncrementRequest, IncrementResponse, increment, key, counted, write: true, quick: true, alone);
unary!(DeleteRangeRequest, DeleteRangeResponse, delete_range, start, named, write: true, quick: false, alone);
unary!(ChecksumRequest, ChecksumResponse, checksum, start, nameless, write: false, quick: false, alone);
