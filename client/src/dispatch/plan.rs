//! [`Plan`]: route, send, and what to do after a failure.
//!
//! Invariants: everything ends at the deadline; redirects to newer shards are followed at once, but
//! not for ever; who sends us back to what is older than we know lags, and is given time; after some
//! rounds the routers are asked for at least the version that was spoken of. A write with a name is tried
//! again after an unknown outcome, but never for another generation of the data (M10); from then on its
//! outcome stays unknown until an attempt is answered.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vmemkv_proto::ErrorKind;
use vmemkv_proto::limits::EPOCH_GENERATION_SHIFT;
use vmemkv_proto::v1::routing_error::Kind;
use vmemkv_trace::Call;

use super::core::Core;
use super::failure::Failure;
use super::hear::SILENCE;
use crate::channel_pool::Connection;
use crate::deadline::Deadline;
use crate::error::{Error, Result};
use crate::retry::{Cause, Retry};
use crate::routes::Route;

/// Redirects that are followed without a wait.
const FREE_REDIRECTS: u32 = 4;
/// After this many rounds without news the routers are asked.
const ROUNDS_BEFORE_REFRESH: u32 = 3;
/// How long the routers may take then; the next round comes anyway.
const REFRESH_PATIENCE: Duration = Duration::from_secs(2);

/// The attempts of one call, or of one step of a stream.
#[derive(Debug)]
pub(crate) struct Plan {
    core: Arc<Core>,
    /// How traces show it.
    call: Call,
    retry: Retry,
    deadline: Deadline,
    /// No attempt is waited for beyond it.
    retries_end: Deadline,
    write: bool,
    redirects: u32,
    rounds: u32,
    /// Attempts to which a server has said nothing.
    silences: u32,
    /// The last failure after which another attempt was made.
    last: Option<Error>,
    /// There was no time for another attempt.
    late: bool,
    /// The write has a name: it is applied once, however often it is sent.
    named: bool,
    /// An attempt of which nobody knows what became, and the generation of the data that it was for.
    unsure: Option<(Error, u64)>,
}

impl Plan {
    /// `name` is for traces.
    pub(crate) fn new(
        core: &Arc<Core>,
        name: &'static str,
        deadline: Deadline,
        write: bool,
    ) -> Self {
        Self {
            core: Arc::clone(core),
            call: Call::begin(name),
            retry: Retry::new(core.jitter.clone()),
            deadline,
            retries_end: Deadline::none(),
            write,
            redirects: 0,
            rounds: 0,
            silences: 0,
            last: None,
            late: false,
            named: false,
            unsure: None,
        }
    }

    /// What all calls share.
    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    /// Whether it is a part of a trace that is shown.
    pub(crate) fn is_traced(&self) -> bool {
        self.call.is_sampled()
    }

    /// Whether the write has a name.
    pub(crate) fn set_named(&mut self, named: bool) {
        self.named = named;
    }

    /// What comes now is about other writes.
    pub(crate) fn forget_unsure(&mut self) {
        self.unsure = None;
    }

    /// Whether every attempt so far surely changed nothing.
    pub(crate) fn is_sure(&self) -> bool {
        self.unsure.is_none()
    }

    /// An error if an earlier attempt was for data that was given up since, the results of requests with
    /// it.
    pub(crate) fn check_generation(&self, route: &Route) -> Result<()> {
        match &self.unsure {
            Some((error, generation)) if *generation != generation_of(route) => Err(error.clone()),
            _ => Ok(()),
        }
    }

    /// How long a server may say nothing that answers at once as a rule: twice as long as the one before. It may
    /// be busy, or the answer large and the way long.
    pub(crate) fn patience(&self) -> Duration {
        SILENCE.saturating_mul(1 << self.silences.min(16))
    }

    /// Until when this step may take.
    pub(crate) fn deadline(&self) -> Deadline {
        self.deadline
    }

    /// Whether this step has ended for want of time for another attempt.
    pub(crate) fn is_late(&self) -> bool {
        self.late
    }

    /// Another step begins.
    pub(crate) fn set_deadline(&mut self, deadline: Deadline) {
        self.late = false;
        self.deadline = deadline;
    }

    /// Ends retries before the deadline; an attempt still has all the time.
    pub(crate) fn retry_until(&mut self, end: Deadline) {
        self.retries_end = end;
    }

    /// Something went well: what comes now is a new matter.
    pub(crate) fn progressed(&mut self) {
        self.retry.reset();
        self.redirects = 0;
        self.rounds = 0;
        self.last = None;
    }

    /// The route for a key; look-ups that fail are retried.
    pub(crate) async fn route(&mut self, key: &Bytes) -> Result<Arc<Route>> {
        loop {
            if let Some(route) = self.core.table.cached(key) {
                return Ok(route);
            }
            let error = match self.core.table.route(key, self.deadline).await {
                Ok(route) => return Ok(route),
                Err(error) => error,
            };
            let failure = Failure::of_wire(&error.to_wire(), false);
            // A look-up has a deadline of its own, which may come sooner.
            let is_late = error.kind() == ErrorKind::DeadlineExceeded;
            let lookup_ended = is_late && !self.deadline.has_passed();
            let cause = failure.cause().or(lookup_ended.then_some(Cause::Silence));
            let Some(cause) = cause else { return Err(self.verdict(error)) };
            self.wait(cause, failure.retry_after(), error).await?;
        }
    }

    /// A connection along a route. An error means that nothing was sent.
    pub(crate) async fn connect(&self, route: &Route) -> Result<Connection, Failure> {
        let connection = self.core.connect(route, self.deadline).await?;
        Ok(connection.for_call(&self.call))
    }

    /// What follows a failure: returns once another attempt may be made, or with the error.
    pub(crate) async fn after(
        &mut self,
        key: &Bytes,
        route: &Route,
        failure: &Failure,
    ) -> Result<()> {
        self.call.attempt_failed(failure.error().kind().name(), &route.shard().address);
        // Without a hint the one who routes might send it to other data than before.
        let named = self.named && route.hint().is_some();
        if named && self.unsure.is_none() && failure.error().is_unknown() {
            self.unsure = Some((told(failure, route), generation_of(route)));
        }
        let Some(cause) = failure.cause().filter(|_| failure.may_retry(self.write && !named))
        else {
            return Err(self.verdict(told(failure, route)));
        };
        let error = told(failure, route);
        self.last = Some(error.clone());
        self.silences += u32::from(cause == Cause::Silence);
        if failure.is_broken() {
            self.core.table.unreachable(&route.shard().address);
        }
        if let Some(routing) = failure.routing() {
            self.core.table.learn(&routing.shards, routing.map_version);
        }
        let known = self.core.table.cached(key);
        let newer = known.is_some_and(|known| known.differs(route));
        if newer && self.redirects < FREE_REDIRECTS {
            self.redirects += 1;
            return Ok(());
        }
        self.rounds += 1;
        self.wait(cause, failure.retry_after(), error).await?;
        if !newer && self.asks_routers(failure) {
            let version = failure.routing().map_or(0, |routing| routing.map_version);
            let version = version.max(route.version());
            let patience = self.deadline.min(Deadline::within(REFRESH_PATIENCE));
            let asked = self.core.table.refresh(route, key, version, patience).await;
            if let Err(error) = asked {
                tracing::debug!(%error, "no newer route");
            }
        }
        Ok(())
    }

    /// What to tell of an error that ends it all: of a lack of time for another attempt, why the one
    /// before had failed.
    fn verdict(&self, error: Error) -> Error {
        self.call.failed(error.kind().name());
        // What refuses the last attempt, or has forgotten the first, says nothing of the first.
        if let Some((unsure, _)) = &self.unsure
            && (!error.is_unknown() || error.kind() == ErrorKind::Aborted)
        {
            return unsure.clone();
        }
        let late = error.kind() == ErrorKind::DeadlineExceeded && !error.is_unknown();
        self.last.clone().filter(|_| late).unwrap_or(error)
    }

    /// What to tell when there is no time for another attempt.
    pub(crate) fn late(&self, name: &str) -> Error {
        self.verdict(Deadline::passed(name))
    }

    fn asks_routers(&self, failure: &Failure) -> bool {
        // Somebody else answers at this address, and does not know who should.
        let stranger = failure.routing().is_some_and(|routing| {
            routing.shards.is_empty()
                && matches!(routing.kind(), Kind::WrongNode | Kind::WrongShard)
        });
        stranger || failure.is_broken() || self.rounds.is_multiple_of(ROUNDS_BEFORE_REFRESH)
    }

    /// Waits as the cause's curve says, or gives up with the error.
    async fn wait(&mut self, cause: Cause, asked: Option<Duration>, error: Error) -> Result<()> {
        match self.retry.next(cause, asked, self.deadline.min(self.retries_end)) {
            Some(wait) => {
                vmemkv_trace::waiting(tokio::time::sleep(wait)).await;
                Ok(())
            }
            None => {
                self.late = true;
                Err(self.verdict(error))
            }
        }
    }
}

/// A failure for people: who has not answered is named, since it has said nothing itself.
fn told(failure: &Failure, route: &Route) -> Error {
    let (error, address) = (failure.error(), &route.shard().address);
    let is_silent = failure.is_broken() || error.kind() == ErrorKind::DeadlineExceeded;
    if !is_silent || error.message().contains(address.as_str()) {
        return error.clone();
    }
    error.clone().context(address)
}

/// The generation of the data of a route.
pub(crate) fn generation_of(route: &Route) -> u64 {
    route.shard().epoch >> EPOCH_GENERATION_SHIFT
}
