//! [`Gather`]: single calls that travel together, in batch frames.
//!
//! The first few calls to a server go at once, each by itself. Those that come while these are under way
//! gather, and go as one frame when one of them ends. A frame is one attempt for each of its callers;
//! route, name, deadline and what follows a failure are each caller's own, as if it had gone by itself.
//!
//! Invariants: nobody waits for company; nobody waits longer than [`PATIENCE`] for calls before its own;
//! whoever waits, or has not been under way for long, holds a permit of `in_flight`, which bounds calls and frames.

mod caller;
mod flight;
mod lane;
mod request;

use std::collections::HashMap;
use std::fmt;
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::timeout;
use vmemkv_proto::check::check_request_id;
use vmemkv_proto::{ApiError, v1};

use self::caller::{Caller, Waiting};
use self::flight::fly;
use self::lane::Lane;
use self::request::Gathered;
use super::core::Core;
use super::failure::Failure;
use super::frame::FrameKind;
use super::plan::{Plan, generation_of};
use super::unary::alone;
use crate::routes::Route;

/// A call that takes longer keeps nobody waiting any more: it may read a disk, or be far away.
const PATIENCE: Duration = Duration::from_millis(5);

/// Calls that may share a frame: what it says once holds for all of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Company {
    /// A full disk holds up puts, and deletes go on.
    method: &'static str,
    node_id: u64,
    address: String,
    /// Of the data: a server may take a call by the route of another one in its frame (M10).
    generation: u64,
    /// The session, and the upper half of the serial: a frame has the lower one for each operation.
    names: Option<(u64, u64)>,
}

impl Company {
    fn of<U: Gathered>(request: &U, route: &Route) -> Self {
        let shard = route.shard();
        Self {
            method: U::NAME,
            node_id: shard.node_id,
            address: shard.address.clone(),
            generation: generation_of(route),
            names: request.request_id().map(|id| (id.session, id.serial >> 32)),
        }
    }
}

/// The calls under way, and those that wait for them.
pub(crate) struct Gather<K: FrameKind> {
    /// None is idle.
    lanes: Mutex<HashMap<Company, Lane<Caller<K>>>>,
}

/// Calls that go as one frame.
type Frame<K> = Vec<Caller<K>>;

impl<K: FrameKind> Gather<K> {
    /// None: the call goes at once, and has a turn to end. Otherwise it waits, and a frame that is full with
    /// it is to be sent now.
    fn enter(
        &self,
        company: &Company,
        call: impl FnOnce() -> (Caller<K>, Waiting<K>),
    ) -> Option<(Waiting<K>, Option<Frame<K>>)> {
        let mut lanes = self.lanes.lock();
        let lane = lanes.entry(company.clone()).or_insert_with(Lane::new);
        if lane.begin() {
            return None;
        }
        let (caller, waiting) = call();
        let bytes = K::op_bytes(&caller.op);
        Some((waiting, lane.join(caller, bytes)))
    }

    /// A turn ends; those who have waited for it take it over.
    fn end(&self, company: &Company) -> Option<Frame<K>> {
        let mut lanes = self.lanes.lock();
        let lane = lanes.get_mut(company)?;
        let next = lane.end();
        if lane.is_idle() {
            lanes.remove(company);
        }
        next
    }
}

impl<K: FrameKind> Default for Gather<K> {
    fn default() -> Self {
        Self { lanes: Mutex::default() }
    }
}

impl<K: FrameKind> fmt::Debug for Gather<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Gather({})", K::NAME)
    }
}

/// What others wait for. When it is dropped, also with a call that is given up, they go.
struct Turn<K: FrameKind> {
    core: Arc<Core>,
    company: Company,
    kind: PhantomData<fn() -> K>,
}

impl<K: FrameKind> Turn<K> {
    fn new(core: &Arc<Core>, company: Company) -> Self {
        Self { core: Arc::clone(core), company, kind: PhantomData }
    }

    /// Does work in this turn, or begins it there.
    async fn during<T>(self, mut work: Pin<&mut impl Future<Output = T>>) -> T {
        let done = timeout(PATIENCE, &mut work).await;
        drop(self);
        match done {
            Ok(done) => done,
            Err(_) => work.await,
        }
    }
}

impl<K: FrameKind> Drop for Turn<K> {
    fn drop(&mut self) {
        let Some(frame) = K::gather(&self.core).end(&self.company) else { return };
        // No caller's own task: who gives up takes nobody along.
        let turn = Self::new(&self.core, self.company.clone());
        let core = Arc::clone(&self.core);
        self.core.runtime.spawn(async move { turn.during(pin!(fly(core, frame))).await });
    }
}

/// One attempt of a call along a route, alone or in company.
pub(super) async fn attempt<U: Gathered>(
    plan: &Plan,
    route: &Arc<Route>,
    request: U,
) -> Result<U::Answer, Failure> {
    let core = plan.core();
    // A wrong name would have the whole frame refused.
    let is_wrong = |id: &v1::RequestId| check_request_id(id).is_err();
    // Without a hint it goes to a proxy, which answers a frame in order: a shard that nobody serves would
    // keep the others waiting. A frame is in one trace at most.
    if !core.gathers
        || route.hint().is_none()
        || plan.is_traced()
        || request.request_id().as_ref().is_some_and(is_wrong)
    {
        return alone(plan, route, request).await;
    }
    let company = Company::of(&request, route);
    let entered = U::Kind::gather(core).enter(&company, || {
        let (id, patience) = (request.request_id(), plan.patience());
        Caller::new(request.clone().into_op(), route, id, plan.deadline(), patience)
    });
    let Some((waiting, full)) = entered else {
        return Turn::<U::Kind>::new(core, company).during(pin!(alone(plan, route, request))).await;
    };
    if let Some(frame) = full {
        core.runtime.spawn(fly(Arc::clone(core), frame));
    }
    let result = waiting.result(plan.deadline(), U::NAME).await?;
    U::answer(result).ok_or_else(|| {
        let strange = ApiError::internal("the server sent a result that this client does not know");
        Failure::of_wire(&strange.to_wire(), U::WRITE)
    })
}
