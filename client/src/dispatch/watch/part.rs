//! [`Part`]: a range within one shard, followed at whoever owns it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tonic::Streaming;
use vmemkv_proto::convert::{KeyRange, WatchToken};
use vmemkv_proto::v1;
use vmemkv_proto::v1::kv_client::KvClient;

use crate::channel_pool::Connection;
use crate::deadline::Deadline;
use crate::dispatch::core::Core;
use crate::dispatch::failure::Failure;
use crate::dispatch::plan::Plan;
use crate::error::Result;
use crate::limited;
use crate::remote_routers::timed;
use crate::routes::Route;

/// tonic's decoder keeps the memory of its largest message. So a stream that has had one of this size is replaced, once
/// none has come for [`RENEW_AFTER`]: a router has thousands, which live for weeks.
const LARGE_BYTES: usize = 256 << 10;
const RENEW_AFTER: Duration = Duration::from_secs(5);

/// A part of a range that is watched.
pub(super) struct Part {
    core: Arc<Core>,
    plan: Plan,
    deadline: Deadline,
    range: KeyRange,
    /// How far its answers have led; none: it has had none, and begins with what comes from now on.
    token: Option<WatchToken>,
    open: Option<Open>,
}

/// A watch at a server.
struct Open {
    connection: Connection,
    route: Arc<Route>,
    answers: Streaming<v1::WatchResponse>,
    /// When it is replaced: see [`LARGE_BYTES`].
    renewal: Deadline,
}

/// What comes of a part.
pub(super) enum Came {
    /// These changes, perhaps none; the part has their token.
    Answer(Vec<v1::WatchEvent>),
    /// It lies in two shards, and ends with the first now: this is the rest of it.
    Cut(Box<Part>),
}

impl Part {
    /// A part that is not empty.
    pub(super) fn new(
        core: &Arc<Core>,
        range: KeyRange,
        token: Option<WatchToken>,
        deadline: Deadline,
    ) -> Self {
        let plan = Plan::new(core, "watch", deadline, false);
        Self { core: Arc::clone(core), plan, deadline, range, token, open: None }
    }

    pub(super) fn range(&self) -> &KeyRange {
        &self.range
    }

    pub(super) fn token(&self) -> Option<&WatchToken> {
        self.token.as_ref()
    }

    /// Waits for what comes next, wherever the shard is; an error is one that another attempt does not cure.
    pub(super) async fn next(mut self) -> (Self, Result<Came>) {
        let came = self.advance().await;
        (self, came)
    }

    async fn advance(&mut self) -> Result<Came> {
        loop {
            let Some(open) = &mut self.open else {
                let route = self.plan.route(self.range.start()).await?;
                if let Some(rest) = self.cut(&route)? {
                    return Ok(Came::Cut(Box::new(rest)));
                }
                match self.connect(&route).await {
                    Ok(open) => self.open = Some(open),
                    Err(failure) => self.recover(&route, &failure).await?,
                }
                continue;
            };
            let next = tokio::select! {
                biased;
                next = self.deadline.bound(open.answers.message()) => next,
                () = open.renewal.passed_by() => {
                    self.open = None;
                    continue;
                }
            };
            let failure = match next {
                Some(Ok(Some(answer))) => {
                    if answer.encoded_len() >= LARGE_BYTES {
                        open.renewal = Deadline::within(RENEW_AFTER);
                    }
                    // A copy: the original shares the memory of its whole message.
                    let token = Bytes::copy_from_slice(&answer.token);
                    let token = WatchToken::decode(&token)?.within(&self.range)?;
                    // The first answer repeats the token: by itself it is no reason for another quick attempt.
                    if self.token.as_ref() != Some(&token) {
                        self.plan.progressed();
                        self.token = Some(token);
                    }
                    return Ok(Came::Answer(answer.events));
                }
                Some(Ok(None)) => Failure::of_lag("the server has ended the watch"),
                Some(Err(status)) => Failure::of_status(&status, false),
                None => Failure::timed_out("watch", false),
            };
            if failure.is_broken() {
                open.connection.broken();
            }
            let route = Arc::clone(&open.route);
            self.open = None;
            self.recover(&route, &failure).await?;
        }
    }

    /// Returns once another attempt may be made.
    async fn recover(&mut self, route: &Route, failure: &Failure) -> Result<()> {
        self.plan.after(self.range.start(), route, failure).await
    }

    /// Leaves out what lies behind the shard, and gives it as a part of its own.
    fn cut(&mut self, route: &Route) -> Result<Option<Self>> {
        let shard = route.shard().range();
        let Some(end) = shard.end().filter(|_| !shard.contains_range(&self.range)) else {
            return Ok(None);
        };
        let (start, last) = self.range.clone().into_wire();
        let parts = [KeyRange::new(start, end.clone()), KeyRange::new(end.clone(), last)];
        let token = |range| self.token.as_ref().map(|token| token.within(range)).transpose();
        let [mine, rest] = [token(&parts[0])?, token(&parts[1])?];
        let [range, behind] = parts;
        (self.range, self.token) = (range, mine);
        Ok(Some(Self::new(&self.core, behind, rest, self.deadline)))
    }

    async fn connect(&self, route: &Arc<Route>) -> Result<Open, Failure> {
        let connection = self.plan.connect(route).await?;
        connection.is_watched();
        let (start, end) = self.range.clone().into_wire();
        let token = self.token.as_ref().map(WatchToken::encode).unwrap_or_default();
        let request = v1::WatchRequest { start, end, token, route: route.hint() };
        let mut client = limited!(KvClient::new(connection.channel()));
        match self.deadline.bound(client.watch(timed(request, self.deadline))).await {
            Some(Ok(answers)) => {
                let answers = answers.into_inner();
                Ok(Open {
                    connection,
                    route: Arc::clone(route),
                    answers,
                    renewal: Deadline::none(),
                })
            }
            Some(Err(status)) => {
                let failure = Failure::of_status(&status, false);
                if failure.is_broken() {
                    connection.broken();
                }
                Err(failure)
            }
            None => Err(Failure::timed_out("watch", false)),
        }
    }
}
