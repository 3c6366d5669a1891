//! Watch: the changes of a range within one shard, as they become durable.
//!
//! Invariants: between two messages nothing of the engine is held, so that a slow watcher holds up nobody,
//! and one that takes nothing for `slow_watcher_ms` is cut; every read is admitted anew; each message says
//! how far it leads, and whoever is sent elsewhere is told that first. The first message has no changes:
//! with its token nothing is missed, whatever happens before the next.
//!
//! A range has several positions while it goes on from one that is older than the merge of two shards: each had
//! changes of its own. They become one when all has been delivered.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::{self, Permit, Sender};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use vmemkv_engine::{
    ChangeKind, Changes, Engine, Error, ErrorKind as EngineKind, KeyRange as EngineRange, Revision,
};
use vmemkv_proto::check::invalid;
use vmemkv_proto::convert::{KeyRange, WatchPosition, WatchToken};
use vmemkv_proto::limits::{ANSWER_TARGET_BYTES, ENTRY_OVERHEAD_BYTES, MAX_WATCH_PARTS};
use vmemkv_proto::v1::watch_event::Kind;
use vmemkv_proto::{ApiError, ErrorKind, v1};
use vmemkv_secure::unwind::feed;

use super::caller::{Caller, Stop};
use super::refused;
use super::scan::engine_range;
use crate::engine_error::{self, Effect};
use crate::io_pool::Class;
use crate::ownership::Admission;

/// How often a watcher is told how far it has come while its range is quiet, at most; and how often it is
/// looked whether the shard is still served here.
const BOOKMARK: Duration = Duration::from_secs(1);
/// After changes of the shard that were not of the range: many may follow.
const REST: Duration = Duration::from_millis(5);

/// Starts a watch.
pub(super) fn serve(
    caller: Caller,
    request: v1::WatchRequest,
) -> Result<ReceiverStream<Answer>, ApiError> {
    let range = KeyRange::checked(request.start, request.end)?;
    if range.is_empty() {
        return Err(invalid("end", "must be above start, or empty"));
    }
    let from = match request.token.is_empty() {
        true => None,
        false => Some(WatchToken::decode(&request.token)?.within(&range)?),
    };
    // A wrong route is told at once, before the stream begins.
    caller.node.ownership.admit_range(&range, request.route.as_ref())?;
    let (out, answers) = mpsc::channel(2);
    // Who is cut has not taken the last message: there is room for a word behind it.
    let last_word = out.clone().try_reserve_owned();
    let last_word = last_word.map_err(|_| ApiError::internal("a new channel is full"))?;
    let told = WatchToken::new(range.clone(), WatchPosition { lineage: 0, revision: 0 });
    let (at, since) = (told.clone(), Instant::now());
    let mut run = Run { caller, range, route: request.route, at, told, since };
    let work = {
        let out = out.clone();
        async move {
            let caller = run.caller.clone();
            let Err(stop) = caller.while_wanted(&out, run.follow(&out, from)).await.flatten();
            match stop {
                Stop::Gone => caller.count_gone(),
                Stop::Failed(error) => {
                    last_word.send(Err(refused(&caller.node, &error)));
                }
            }
        }
    };
    vmemkv_trace::spawn(feed(work, out));
    Ok(ReceiverStream::new(answers))
}

/// A watch under way.
struct Run {
    caller: Caller,
    range: KeyRange,
    route: Option<v1::RouteHint>,
    /// All up to here has been given to the transport.
    at: WatchToken,
    /// What the last message has said of that, and when.
    told: WatchToken,
    since: Instant,
}

type Answer = Result<v1::WatchResponse, Status>;
type Out = Sender<Answer>;

impl Run {
    /// Delivers changes until there is a reason to stop.
    async fn follow(&mut self, out: &Out, from: Option<WatchToken>) -> Result<Infallible, Stop> {
        self.at = match from {
            Some(token) => token,
            None => WatchToken::new(self.range.clone(), self.now().await?),
        };
        self.send(out, Vec::new()).await?;
        loop {
            let (mut caught_up, mut is_quiet, mut part) = (true, true, 0);
            // Reading may cut a part.
            while part < self.at.parts().len() {
                // Changes had better wait in the log than in a copy for each watcher.
                drop(self.room(out).await?);
                let changes = match self.read(part).await {
                    Ok(changes) => changes,
                    Err(error) => {
                        if error.routing.is_some() {
                            self.read_to_the_end(out).await?;
                        }
                        return Err(error.into());
                    }
                };
                caught_up &= changes.caught_up;
                is_quiet &= changes.records.is_empty();
                self.deliver(out, part, changes).await?;
                part += 1;
            }
            if caught_up {
                self.at.unite();
                if is_quiet {
                    sleep(REST).await;
                }
                self.wait().await?;
            }
        }
    }

    /// The position that a watch from now on begins with.
    async fn now(&self) -> Result<WatchPosition, ApiError> {
        let node = &self.caller.node;
        let admission = node.ownership.admit_range(&self.range, self.route.as_ref())?;
        let lineage = self.lineage(&admission)?;
        let range = engine_range(&self.range);
        let position = self
            .on_pool(move |engine| {
                let position = engine.changes_position(&range);
                drop(admission);
                position
            })
            .await?;
        node.ownership.require_lease()?;
        let revision = position.map_err(|error| self.failed(&error))?.0;
        Ok(WatchPosition { lineage, revision })
    }

    /// The next changes of a part, or none. One that is of two shards from before a merge is cut first.
    async fn read(&mut self, part: usize) -> Result<Changes, ApiError> {
        loop {
            let node = &self.caller.node;
            let admission = node.ownership.admit_range(&self.range, self.route.as_ref())?;
            let (range, position) = self.part(part)?;
            if self.lineage(&admission)? != position.lineage {
                return Err(too_old(
                    "it is of another cluster, or data of this range was given up since",
                ));
            }
            // Parts that lie in several shards have nothing in common: whoever knows where those are follows each.
            let whole = (self.at.parts().len() > 1).then(|| engine_range(&self.range));
            let job = move |engine: &Engine| {
                if let Some(Err(error)) = whole.map(|whole| engine.seam(&whole)) {
                    return (Err(error), None);
                }
                let after = Revision(position.revision);
                let changes = engine.changes_since(&range, after, ANSWER_TARGET_BYTES);
                let seam = changes.as_ref().is_err_and(is_too_old).then(|| engine.seam(&range));
                drop(admission);
                (changes, seam.and_then(Result::ok).flatten())
            };
            let (changes, seam) = self.on_pool(job).await?;
            node.ownership.require_lease()?;
            if let Some(key) = seam
                && self.at.parts().len() < MAX_WATCH_PARTS
                && self.at.cut(part, &Bytes::from(key))
            {
                continue;
            }
            return changes.map_err(|error| self.failed(&error));
        }
    }

    /// Which data the range has: a cluster's id is its own, and its generations are few.
    fn lineage(&self, admission: &Admission) -> Result<u64, ApiError> {
        let generation = u64::from(admission.generation_at(self.range.start()));
        Ok(self.caller.node.engine()?.identity().cluster_id ^ generation)
    }

    fn part(&self, part: usize) -> Result<(EngineRange, WatchPosition), ApiError> {
        let (range, position) =
            self.at.parts().get(part).ok_or_else(|| ApiError::internal("a watch lost a part"))?;
        Ok((engine_range(range), *position))
    }

    /// Delivers what a sealed shard has taken, and says how far that leads: the watch goes on elsewhere.
    async fn read_to_the_end(&mut self, out: &Out) -> Result<(), Stop> {
        for part in 0..self.at.parts().len() {
            loop {
                let (range, position) = self.part(part)?;
                let after = Revision(position.revision);
                let job =
                    move |engine: &Engine| engine.last_changes(&range, after, ANSWER_TARGET_BYTES);
                // It was not sealed but cut, or it is gone: then this is the end.
                let Ok(Ok(changes)) = self.on_pool(job).await else { break };
                let caught_up = changes.caught_up;
                self.deliver(out, part, changes).await?;
                if caught_up {
                    break;
                }
            }
        }
        if self.at == self.told { Ok(()) } else { self.send(out, Vec::new()).await }
    }

    async fn on_pool<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let engine = self.caller.node.engine()?;
        self.caller.node.pool.run(Class::Read, move || job(&engine)).await
    }

    fn failed(&self, error: &Error) -> ApiError {
        match error.kind() {
            EngineKind::TooOld { .. } | EngineKind::InvalidArgument => too_old(error.message()),
            _ => engine_error::to_api(error, Effect::None, &self.caller.node.ownership.table()),
        }
    }

    /// Sends changes, in messages of bounded size, or once in a while how far the watch has come.
    async fn deliver(&mut self, out: &Out, part: usize, changes: Changes) -> Result<(), Stop> {
        let (mut events, mut bytes) = (Vec::new(), 0);
        let (_, mut position) = self.part(part)?;
        for change in changes.records {
            let (kind, value) = match change.kind {
                ChangeKind::Put(value) => (Kind::Put, value),
                ChangeKind::Delete => (Kind::Delete, Vec::new()),
            };
            position.revision = change.revision.0;
            let mut behind = self.at.clone();
            behind.advance(part, position);
            let token = behind.encode();
            let size = change.key.len() + value.len() + token.len() + ENTRY_OVERHEAD_BYTES;
            if !events.is_empty() && bytes + size > ANSWER_TARGET_BYTES {
                self.send(out, std::mem::take(&mut events)).await?;
                bytes = 0;
            }
            bytes += size;
            self.at = behind;
            let (key, value) = (change.key.into(), value.into());
            events.push(v1::WatchEvent { kind: kind.into(), key, value, token });
        }
        position.revision = changes.next.0;
        self.at.advance(part, position);
        if events.is_empty() && (self.at == self.told || self.since.elapsed() < BOOKMARK) {
            return Ok(());
        }
        self.send(out, events).await
    }

    async fn send(&mut self, out: &Out, events: Vec<v1::WatchEvent>) -> Result<(), Stop> {
        let answer = v1::WatchResponse { events, token: self.at.encode() };
        let prepared = self.caller.holding.prepare_answer(prost::Message::encoded_len(&answer))?;
        self.room(out).await?.send(Ok(answer));
        prepared.hand_over();
        (self.told, self.since) = (self.at.clone(), Instant::now());
        Ok(())
    }

    /// Waits until the watcher has taken what was sent before, or cuts it.
    async fn room<'a>(&self, out: &'a Out) -> Result<Permit<'a, Answer>, Stop> {
        let patience = Duration::from_millis(self.caller.node.config.limits.slow_watcher_ms);
        let room = self.caller.unless_stopped(timeout(patience, out.reserve())).await?;
        let Ok(room) = room else {
            let message = "the watcher takes no changes; go on behind the last token";
            return Err(ApiError::new(ErrorKind::ResourceExhausted, message)
                .with_not_applied()
                .with_retry_after_ms(1)
                .into());
        };
        room.map_err(|_| Stop::Gone)
    }

    /// Waits until the shard has changed, or for a while.
    async fn wait(&self) -> Result<(), Stop> {
        let engine: Arc<Engine> = self.caller.node.engine()?;
        let (done, changed) = oneshot::channel();
        let done = Box::new(move |outcome: vmemkv_engine::Result<()>| {
            // Nobody waits for it any more, or it will not come: then the time limits the wait.
            if outcome.is_ok() {
                let _ = done.send(());
            }
        });
        let range = engine_range(&self.range);
        // An error: too many wait, or the next read says what it is.
        let seen = self.at.parts().iter().map(|(_, position)| position.revision).min();
        let wait = engine.on_changes(&range, Revision(seen.unwrap_or_default()), done).ok();
        let changed = async {
            if changed.await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        let woken = self.caller.unless_stopped(timeout(BOOKMARK, changed)).await;
        drop(wait);
        Ok(woken.map(drop)?)
    }
}

fn is_too_old(error: &Error) -> bool {
    matches!(error.kind(), EngineKind::TooOld { .. })
}

/// What comes after the token cannot be had any more.
fn too_old(why: &str) -> ApiError {
    let message =
        format!("token: it is too old: {why}; read the range anew and watch from then on");
    ApiError::new(ErrorKind::OutOfRange, message).with_not_applied()
}
