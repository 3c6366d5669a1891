//! The source of a move: copies, follows the changes, and seals when it is told to.
//!
//! Invariants: only durable data leaves (M6), the engine shows no other; one piece is held at a time;
//! nothing is sealed before the target has said durably that it has everything (M5); writes stop
//! only for the last, small rest, and go on by themselves; an attempt that has ended seals nothing.

mod catch_up;
mod convert;
mod past;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot};
use vmemkv_engine::{Changes, Engine, ErrorKind, Lsn, Revision, ShardEnd};
use vmemkv_failpoint::{breaks, reach};
use vmemkv_proto::internal::v1::get_move_response::Phase;
use vmemkv_proto::internal::v1::import_shard_request as pieces;
use vmemkv_proto::internal::v1::import_shard_request::Piece;

use self::catch_up::CatchUp;
use self::convert::{bytes_of, changed_bytes, changes_since, entries};
use super::stream::{Lost, Stream};
use super::{Job, note_sealed};
use crate::io_pool::Class;
use crate::node::Node;

/// About the size of a piece of the bulk, and of changes: many that are tiny, with all that goes with
/// each, must fit a message.
const PIECE_BYTES: usize = 1 << 20;
const CHANGES_BYTES: usize = 512 << 10;
/// What may be left to send when writes are stopped.
const SMALL_BYTES: u64 = 256 << 10;
/// However much it was, if it took no longer than this: a part of what a freeze may last.
const SMALL_TIME: Duration = Duration::from_millis(20);
/// How long an attempt that is caught up rests between two looks.
const FOLLOW_EVERY: Duration = Duration::from_millis(20);
/// How often in a row a connection is tried, and the rest in between.
const CONNECTIONS: u32 = 20;
const RECONNECT_EVERY: Duration = Duration::from_millis(250);
/// How many orders to seal may be in vain, how often writes are stopped for each, and the rest in between.
const SEALS_IN_VAIN: u32 = 20;
const FREEZES: u32 = 5;
/// How long writes are stopped at most: first, and once that was too short for the disks of the two again
/// and again.
const FREEZE: Duration = Duration::from_millis(50);
const LONGEST_FREEZE: Duration = Duration::from_millis(800);
/// How long an order to seal goes on trying: whoever has given it waits for the answer.
const ORDER_TIME: Duration = Duration::from_secs(2);
const FREEZE_REST: Duration = Duration::from_millis(100);
/// How many rounds of changes come between the order to seal and a freeze, at most.
const LAST_ROUNDS: u32 = 200;

/// Why an attempt ends.
enum End {
    Cancelled,
    Failed(String),
}

type Result<T> = std::result::Result<T, End>;

/// One attempt, until it has ended.
pub(super) async fn run(
    node: Arc<Node>,
    job: Arc<Job>,
    mut seals: mpsc::Receiver<oneshot::Sender<()>>,
) {
    let mut copy = Copy {
        node: &node,
        job: &job,
        stream: None,
        copied: false,
        catch_up: CatchUp::KeepsUp,
        after: Revision(0),
        results: Lsn(0),
        requests: 0,
        seals_in_vain: 0,
    };
    // What changes while the bulk is copied must still be there after it.
    let _hold = node.engine().ok().map(|engine| engine.hold_log());
    if node.orders.moves.outrun().contains(&job.by.operation) {
        copy.throttle();
    }
    let ended = match copy.bulk().await {
        Ok(()) => copy.follow(&mut seals).await,
        Err(end) => Err(end),
    };
    if let Err(End::Failed(reason)) = ended {
        job.fail(reason);
    }
}

struct Copy<'a> {
    node: &'a Arc<Node>,
    job: &'a Arc<Job>,
    stream: Option<Stream>,
    /// The bulk is there: changes follow.
    copied: bool,
    catch_up: CatchUp<'a>,
    /// All up to here has been sent.
    after: Revision,
    /// All results up to here have been sent.
    results: Lsn,
    /// Requests that were served when that was last looked at.
    requests: u64,
    /// Orders to seal that the target was too slow for.
    seals_in_vain: u32,
}

impl Copy<'_> {
    /// Runs work on the engine that may block, to its end.
    async fn on_engine<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Engine, &Job) -> vmemkv_engine::Result<T> + Send + 'static,
    ) -> Result<vmemkv_engine::Result<T>> {
        if self.job.cancelled.is_cancelled() {
            return Err(End::Cancelled);
        }
        let engine = self.node.engine().map_err(|error| End::Failed(error.message))?;
        let job = Arc::clone(self.job);
        let done = self.node.pool.run(Class::Move, move || work(&engine, &job)).await;
        done.map_err(|error| End::Failed(error.message))
    }

    /// The same for work whose failure ends the attempt.
    async fn must<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Engine, &Job) -> vmemkv_engine::Result<T> + Send + 'static,
    ) -> Result<T> {
        self.on_engine(work).await?.map_err(|error| {
            if !matches!(error.kind(), ErrorKind::TooOld { .. }) {
                return End::Failed(error.message().to_owned());
            }
            tracing::info!(shard_id = self.job.shard.0, %error, "writers have outrun a copy");
            self.node.orders.moves.outrun().insert(self.job.by.operation);
            End::Failed("more was written during the copy than the source keeps of its log".into())
        })
    }

    /// Sends all entries, while the shard is served.
    async fn bulk(&mut self) -> Result<()> {
        let revision = self.must(|engine, job| engine.begin_copy(job.shard, job.epoch)).await?;
        let mut from = self.job.range.start.clone();
        let mut at_start = true;
        loop {
            let began = Instant::now();
            let at = from.clone();
            let chunk = self
                .must(move |engine, job| engine.copy_chunk(job.shard, job.epoch, &at, PIECE_BYTES))
                .await?;
            let (done, bytes) = (chunk.done, bytes_of(&chunk));
            from = chunk.covered_to.clone();
            // A first piece that the target does not take is that of an earlier run, whose copy would be
            // gone on with: what was written in between would be missing.
            let is_first = at_start;
            at_start = false;
            self.deliver(entries(chunk, revision), revision.0, !is_first).await?;
            self.job.progress().copied_bytes += bytes;
            self.catch_up.grant(bytes);
            if done {
                break;
            }
            self.be_polite(began).await;
        }
        self.after = revision;
        self.copied = true;
        self.past().await?;
        self.job.progress().phase = Phase::CatchingUp;
        reach("move.copied");
        Ok(())
    }

    /// Sends what changes until the shard is sealed.
    async fn follow(&mut self, seals: &mut mpsc::Receiver<oneshot::Sender<()>>) -> Result<()> {
        loop {
            let small = self.round().await?;
            if small && self.results == Lsn(0) {
                self.send_results().await?;
            }
            {
                let mut progress = self.job.progress();
                if small && progress.phase == Phase::CatchingUp {
                    progress.phase = Phase::CaughtUp;
                }
            }
            if !small {
                continue;
            }
            let asked = tokio::select! {
                () = self.job.cancelled.cancelled() => return Err(End::Cancelled),
                asked = seals.recv() => asked,
                () = tokio::time::sleep(FOLLOW_EVERY) => continue,
            };
            let is_sealed = self.seal().await;
            // Dropped only now: whoever has asked looks for the outcome.
            drop(asked);
            if is_sealed? {
                return Ok(());
            }
        }
    }

    /// A round of changes; whether it was [small](is_small).
    async fn round(&mut self) -> Result<bool> {
        let began = Instant::now();
        let (sent, caught_up) = self.changes().await?;
        let small = is_small(sent, caught_up, began);
        self.job.progress().lag_bytes = sent;
        self.pace_writers(sent, small).await?;
        Ok(small)
    }

    /// Sends the next changes: how many bytes, and whether that was all. After a lost connection the
    /// target says where to go on.
    async fn changes(&mut self) -> Result<(u64, bool)> {
        for _ in 0..CONNECTIONS {
            self.connect().await?;
            let changes = self.next_changes().await?;
            let bytes = changed_bytes(&changes);
            let (next, caught_up) = (changes.next, changes.caught_up);
            if next <= self.after {
                return Ok((bytes, caught_up));
            }
            let piece = Piece::Changes(changes_since(self.after, changes));
            match self.try_deliver(piece, next.0).await {
                Ok(true) => {
                    self.after = next;
                    return Ok((bytes, caught_up));
                }
                Ok(false) => {}
                Err(End::Failed(_)) if self.target_is_further().await => {}
                Err(end) => return Err(end),
            }
        }
        Err(End::Failed("the connection to the target is lost again and again".to_owned()))
    }

    /// Asks the target anew where it is: it may have taken a piece of a connection that was given up only after it had
    /// told the next one.
    async fn target_is_further(&mut self) -> bool {
        let believed = self.after;
        self.stream = None;
        self.connect().await.is_ok() && self.after > believed
    }

    async fn next_changes(&self) -> Result<Changes> {
        let after = self.after;
        self.must(move |engine, job| engine.changes_since(&job.range, after, CHANGES_BYTES)).await
    }

    /// Sends the results that have come since the last time.
    async fn send_results(&mut self) -> Result<()> {
        let since = self.results;
        let (parts, next) = self.must(move |engine, _| engine.export_results_since(since)).await?;
        for part in parts {
            let piece = Piece::Results(pieces::Results { results: part.into() });
            self.deliver(piece, self.after.0, false).await?;
        }
        self.results = next;
        Ok(())
    }

    /// Stops writes, sends the rest and seals the shard; several times, if the target is too slow. Whether
    /// it is sealed: if not, the copy is as good as before, and there may be another order.
    async fn seal(&mut self) -> Result<bool> {
        let mut why = String::new();
        let until = Instant::now() + ORDER_TIME;
        for round in 0..FREEZES {
            if round > 0 && Instant::now() > until {
                break;
            }
            self.send_results().await?;
            for _ in 0..LAST_ROUNDS {
                if self.round().await? {
                    break;
                }
            }
            match self.freeze_and_seal().await {
                Ok(Ok(())) => return Ok(true),
                Ok(Err(reason)) => why = reason,
                Err(end) => {
                    self.thaw().await;
                    return Err(end);
                }
            }
            self.thaw().await;
            tokio::time::sleep(FREEZE_REST).await;
        }
        self.seals_in_vain += 1;
        if self.seals_in_vain >= SEALS_IN_VAIN {
            return Err(End::Failed(format!("the shard could not be sealed: {why}")));
        }
        tracing::info!(shard_id = self.job.shard.0, why, "a shard is not sealed yet");
        Ok(false)
    }

    async fn thaw(&self) {
        let engine = self.node.engine();
        let job = Arc::clone(self.job);
        if let Ok(engine) = engine {
            let thaw = move || engine.thaw_shard(job.shard, job.epoch);
            // It thaws by itself, soon.
            let _ = self.node.pool.run(Class::Move, thaw).await;
        }
    }

    /// One try; the reason if it may be tried again.
    async fn freeze_and_seal(&mut self) -> Result<std::result::Result<(), String>> {
        let time = freeze_time(self.seals_in_vain);
        let frozen =
            self.must(move |engine, job| engine.freeze_shard(job.shard, job.epoch, time)).await?;
        reach("move.frozen");
        let until = Instant::now() + frozen.thaws_in;
        let rest = async {
            loop {
                let changes = self.next_changes().await?;
                let (next, caught_up) = (changes.next, changes.caught_up);
                if next > self.after {
                    let piece = Piece::Changes(changes_since(self.after, changes));
                    if let Err(lost) = self.stream()?.send(piece).await {
                        return Ok(Err(lost));
                    }
                    self.after = next;
                }
                if caught_up && self.after >= frozen.revision {
                    break;
                }
            }
            let since = self.results;
            let (parts, next) =
                self.must(move |engine, _| engine.export_results_since(since)).await?;
            for part in parts {
                let piece = Piece::Results(pieces::Results { results: part.into() });
                if let Err(lost) = self.stream()?.send(piece).await {
                    return Ok(Err(lost));
                }
            }
            // Sent again after a failure: whoever has them takes them twice.
            let sent = self.stream()?.ready(frozen.revision.0).await;
            if sent.is_ok() {
                self.results = next;
            }
            Ok(sent)
        };
        let sent = tokio::time::timeout_at(until.into(), rest).await;
        match sent {
            Ok(Ok(Ok(()))) => {}
            Ok(Ok(Err(Lost::Refused(reason)))) => return Err(End::Failed(reason)),
            Ok(Ok(Err(Lost::Connection(reason)))) => {
                self.stream = None;
                return Ok(Err(reason));
            }
            Ok(Err(end)) => return Err(end),
            Err(_) => {
                self.stream = None;
                return Ok(Err("the target has not answered in time".to_owned()));
            }
        }
        reach("move.ready");
        let end = ShardEnd { revision: frozen.revision, expiry_ms: 0 };
        let node = Arc::clone(self.node);
        let seal = move |engine: &Engine, job: &Job| {
            if breaks("epoch") {
                return Ok(());
            }
            engine.seal_shard(job.shard, job.epoch, job.by, &end)?;
            note_sealed(&node, engine, job);
            Ok(())
        };
        match self.on_engine(seal).await? {
            Ok(()) => {
                reach("move.sealed");
                let mut progress = self.job.progress();
                progress.phase = Phase::Sealed;
                progress.sealed_revision = end.revision.0;
                tracing::info!(shard_id = self.job.shard.0, by = ?self.job.by, "a shard is sealed");
                Ok(Ok(()))
            }
            Err(error) if error.kind() == ErrorKind::Thawed => Ok(Err(error.message().to_owned())),
            Err(error) => Err(End::Failed(error.message().to_owned())),
        }
    }

    fn stream(&mut self) -> Result<&mut Stream> {
        self.stream.as_mut().ok_or_else(|| End::Failed("there is no connection".to_owned()))
    }

    /// Connects if there is no connection. Where the changes go on, the target knows.
    async fn connect(&mut self) -> Result<()> {
        let mut why = String::new();
        for _ in 0..CONNECTIONS {
            if self.stream.is_some() {
                return Ok(());
            }
            let opened = tokio::select! {
                () = self.job.cancelled.cancelled() => return Err(End::Cancelled),
                opened = Stream::open(&self.node.wire, self.job) => opened,
            };
            match opened {
                Ok(stream) => {
                    if self.copied {
                        self.after = Revision(stream.position);
                    }
                    self.stream = Some(stream);
                }
                Err(Lost::Refused(reason)) => return Err(End::Failed(reason)),
                Err(Lost::Connection(reason)) => {
                    why = reason;
                    tokio::time::sleep(RECONNECT_EVERY).await;
                }
            }
        }
        Err(End::Failed(format!("the target is not reached: {why}")))
    }

    /// Sends a piece: whether it has come, durably; if not, that is not known.
    async fn try_deliver(&mut self, piece: Piece, revision: u64) -> Result<bool> {
        let job = self.job;
        let stream = self.stream()?;
        let delivered = tokio::select! {
            () = job.cancelled.cancelled() => return Err(End::Cancelled),
            delivered = stream.deliver(piece, revision) => delivered,
        };
        match delivered {
            Ok(()) => Ok(true),
            Err(Lost::Refused(reason)) => Err(End::Failed(reason)),
            Err(Lost::Connection(reason)) => {
                tracing::warn!(shard_id = job.shard.0, reason, "a copy has lost its connection");
                self.stream = None;
                tokio::time::sleep(RECONNECT_EVERY).await;
                Ok(false)
            }
        }
    }

    /// Sends a piece of the bulk, or results, until the target has it durably. `may_have_come`: the
    /// refusal of a piece that is sent again means that it has come.
    async fn deliver(&mut self, piece: Piece, revision: u64, may_have_come: bool) -> Result<()> {
        for round in 0..CONNECTIONS {
            self.connect().await?;
            match self.try_deliver(piece.clone(), revision).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                // A part of the bulk that has come is not taken twice. If it was for another reason, the
                // target refuses the next part, or the first changes, too.
                Err(End::Failed(_)) if round > 0 && may_have_come => {
                    self.stream = None;
                    return Ok(());
                }
                Err(end) => return Err(end),
            }
        }
        Err(End::Failed("the connection to the target is lost again and again".to_owned()))
    }

    /// Rests as long as a piece took, if others were served meanwhile.
    async fn be_polite(&mut self, began: Instant) {
        let table = self.node.ownership.table();
        let requests: u64 = table.shards().iter().map(|owned| owned.requests.total()).sum();
        if requests != self.requests {
            self.requests = requests;
            tokio::time::sleep(began.elapsed().min(RECONNECT_EVERY)).await;
        }
    }
}

/// Whether a round of changes leaves so little that writes may be stopped for the rest.
fn is_small(sent: u64, caught_up: bool, began: Instant) -> bool {
    caught_up && (sent <= SMALL_BYTES || began.elapsed() <= SMALL_TIME)
}

/// Each order in vain doubles it: a shard moves from a slow disk too, with a longer pause.
fn freeze_time(seals_in_vain: u32) -> Duration {
    (FREEZE * (1 << seals_in_vain.min(10))).min(LONGEST_FREEZE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freeze_grows_only_after_it_was_in_vain() {
        let times: Vec<u128> = (0..SEALS_IN_VAIN).map(|n| freeze_time(n).as_millis()).collect();
        assert_eq!(times[..6], [50, 100, 200, 400, 800, 800]);
        assert_eq!(times[times.len() - 1], 800);
    }
}
