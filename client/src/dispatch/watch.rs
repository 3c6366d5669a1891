//! Watch: the changes of a range, put together from those of its parts.
//!
//! Each part lies within one shard, and is followed at its owner. Where a shard is cut the part is, too;
//! parts of shards that were merged stay apart until the watch begins again: servers put their positions
//! together.
//!
//! Invariants: the changes of a key come in order: its part is followed at one server at a time, from where
//! the last answer has led; every answer has a token for the whole range, so nothing is given before each
//! part has a position; one answer of each part is held at most, and
//! none for long: who takes nothing for [`PATIENCE`] costs no connection, and goes on from its token.

mod part;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{BoxStream, FuturesUnordered, StreamExt as _, once};
use tokio::sync::mpsc::{self, Sender};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use vmemkv_proto::check::invalid;
use vmemkv_proto::convert::{KeyRange, WatchToken};
use vmemkv_proto::limits::MAX_WATCH_PARTS;
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::unwind::feed;

use self::part::{Came, Part};
use super::core::Core;
use crate::deadline::Deadline;
use crate::error::Result;

/// How long the answers of servers wait for whoever takes none. Less than servers wait before they cut.
const PATIENCE: Duration = Duration::from_secs(10);

/// How often a watch begins again because it has too many parts, at most.
const BEGIN_EVERY: Duration = Duration::from_secs(60);

/// Changes as they come.
pub type WatchEvents = BoxStream<'static, Result<v1::WatchResponse>>;

/// Follows a range; what refuses it at once is the error of this call.
pub(super) async fn start(
    core: &Arc<Core>,
    request: v1::WatchRequest,
    deadline: Deadline,
) -> Result<WatchEvents> {
    let range = KeyRange::checked(request.start, request.end)?;
    if range.is_empty() {
        return Err(invalid("end", "must be above start, or empty").into());
    }
    let token = match request.token.is_empty() {
        true => None,
        false => Some(WatchToken::decode(&request.token)?.within(&range)?),
    };
    let mut watch = Watch {
        core: Arc::clone(core),
        deadline,
        range,
        tokens: BTreeMap::new(),
        running: FuturesUnordered::new(),
        waiting: Vec::new(),
        begun: Instant::now(),
    };
    watch.begin(token);
    let Some(first) = watch.next().await else { return Ok(futures::stream::empty().boxed()) };
    let first = first?;
    let (out, rest) = mpsc::channel(1);
    tokio::spawn(feed(watch.deliver(out.clone()), out));
    Ok(once(async { Ok(first) }).chain(ReceiverStream::new(rest)).boxed())
}

/// The parts of a range.
struct Watch {
    core: Arc<Core>,
    deadline: Deadline,
    range: KeyRange,
    /// By the start of each part, how far it has been given; none: it has no position yet.
    tokens: BTreeMap<Bytes, Option<WatchToken>>,
    running: FuturesUnordered<BoxFuture<'static, (Part, Result<Came>)>>,
    /// Those that have a position, while others have none.
    waiting: Vec<Part>,
    /// Since when these parts are followed.
    begun: Instant,
}

impl Watch {
    /// Follows all of the range from here on, as one part: it is cut where the shards are now. Connections to
    /// servers end, and what those have sent ahead is forgotten.
    fn begin(&mut self, token: Option<WatchToken>) {
        (self.tokens, self.waiting, self.begun) = (BTreeMap::new(), Vec::new(), Instant::now());
        self.running = FuturesUnordered::new();
        self.follow(Part::new(&self.core, self.range.clone(), token, self.deadline));
    }

    /// How far the whole range has been given; none: a part has no position yet.
    fn token(&self) -> Option<WatchToken> {
        let tokens: Option<Vec<_>> = self.tokens.values().map(Option::as_ref).collect();
        WatchToken::join(tokens?)
    }

    /// Follows a part, from its position on.
    fn follow(&mut self, part: Part) {
        self.tokens.insert(part.range().start().clone(), part.token().cloned());
        self.running.push(part.next().boxed());
    }

    /// Gives answers as they are taken, until the one who takes them has gone.
    async fn deliver(mut self, out: Sender<Result<v1::WatchResponse>>) {
        loop {
            let answer = tokio::select! {
                answer = self.next() => answer,
                () = out.closed() => return,
            };
            let Some(answer) = answer else { return };
            let is_last = answer.is_err();
            let room = match timeout(PATIENCE, out.reserve()).await {
                Ok(room) => room,
                Err(_) => {
                    self.begin(self.token());
                    out.reserve().await
                }
            };
            match room {
                Ok(room) => room.send(answer),
                Err(_) => return,
            }
            if is_last {
                return;
            }
        }
    }

    /// The next answer; nothing after an error.
    async fn next(&mut self) -> Option<Result<v1::WatchResponse>> {
        let answer = self.answer().await?;
        if answer.is_err() {
            self.running = FuturesUnordered::new();
        }
        Some(answer)
    }

    async fn answer(&mut self) -> Option<Result<v1::WatchResponse>> {
        loop {
            let (part, came) = self.running.next().await?;
            let events = match came {
                Err(error) => return Some(Err(error)),
                Ok(Came::Cut(rest)) => {
                    self.follow(part);
                    self.follow(*rest);
                    if self.tokens.len() <= MAX_WATCH_PARTS {
                        continue;
                    }
                    // They may be parts of what was merged long ago: then they become fewer.
                    let token = self.token().filter(|_| self.begun.elapsed() > BEGIN_EVERY);
                    if token.is_none() {
                        let how = format!("lies in more than {MAX_WATCH_PARTS} shards");
                        return Some(Err(invalid("range", &how).into()));
                    }
                    self.begin(token);
                    continue;
                }
                Ok(Came::Answer(events)) => events,
            };
            self.tokens.insert(part.range().start().clone(), part.token().cloned());
            if self.tokens.values().any(Option::is_none) {
                if !events.is_empty() {
                    let strange = "the server sent changes before it said where they begin";
                    return Some(Err(ApiError::internal(strange).into()));
                }
                self.waiting.push(part);
                continue;
            }
            self.running.push(part.next().boxed());
            for part in std::mem::take(&mut self.waiting) {
                self.running.push(part.next().boxed());
            }
            return Some(Ok(self.combined(events)));
        }
    }

    /// An answer of one part as one of the whole.
    fn combined(&self, mut events: Vec<v1::WatchEvent>) -> v1::WatchResponse {
        if self.tokens.len() > 1 {
            // Those of a part say nothing of the others.
            events.iter_mut().for_each(|event| event.token = Bytes::new());
        }
        let token = WatchToken::join(self.tokens.values().flatten());
        v1::WatchResponse { events, token: token.map(|token| token.encode()).unwrap_or_default() }
    }
}
