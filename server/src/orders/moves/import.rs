//! The target of a move: makes room, takes the copy, and wipes what is over.
//!
//! Invariants: what is acknowledged is durable, `ready` only after everything (M5); a piece that is not
//! the next one is refused by the engine, which takes nothing of it (M7); one piece is held at a time;
//! nothing that is copied here is served before a committed map gives the shard to this node.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use vmemkv_engine::{
    Change, ChangeKind, CopyChunk, Engine, ErrorKind, InstanceState, KeyRange, Lsn, MoveId,
    PrepareImport, Revision, ShardEnd, ShardId, Stretch,
};
use vmemkv_failpoint::{breaks, reach};
use vmemkv_proto::internal::v1 as internal;
use vmemkv_proto::internal::v1::import_shard_request::{Header, Piece};
use vmemkv_proto::internal::v1::import_shard_response::{Answer as Told, Ready};
use vmemkv_proto::v1::Shard;
use vmemkv_proto::{ApiError, ErrorKind as ApiKind};
use vmemkv_secure::unwind::feed;

use super::late;
use crate::engine_error::{self, Effect};
use crate::io_pool::Class;
use crate::node::Node;
use crate::orders::Answer;
use crate::ownership::{OwnedShard, ShardState, ShardTable};

/// Makes room for an attempt, durably, or says why there is none.
pub(crate) async fn prepare_import(
    node: &Arc<Node>,
    order: internal::PrepareImportRequest,
) -> Result<Answer, ApiError> {
    let engine = node.engine()?;
    node.orders.check(&engine.identity(), order.to.as_ref())?;
    let under_way = node.orders.begin(order.operation_id)?;
    let import = PrepareImport {
        shard: ShardId(order.shard_id),
        range: KeyRange::new(order.start.to_vec(), order.end.to_vec()),
        epoch: order.epoch,
        by: MoveId { operation: order.operation_id, attempt: order.attempt },
        bytes: order.bytes,
    };
    let work = move || {
        reach("move.prepare");
        let prepared =
            check_memory(&engine, import.shard).and_then(|()| engine.prepare_import(&import));
        reach("move.prepared");
        drop(under_way);
        prepared
    };
    match node.pool.run(Class::Move, work).await? {
        Ok(()) => Ok(Answer::Done),
        Err(error) => match error.kind() {
            ErrorKind::DiskFull | ErrorKind::MemoryFull | ErrorKind::InvalidArgument => {
                Ok(Answer::Refused(engine_error::reason(&error).to_owned()))
            }
            ErrorKind::Superseded | ErrorKind::AlreadyDone => Err(late(error.message().to_owned())),
            _ => Err(to_api(node, &error)),
        },
    }
}

/// The last tenth of the index's memory is for the shards that are here: without it all of them would refuse new keys.
fn check_memory(engine: &Engine, shard: ShardId) -> vmemkv_engine::Result<()> {
    let index = engine.stats().index;
    let (used, budget) = (index.memory_bytes, index.budget_bytes);
    // The copy of an earlier attempt is counted, and about to be replaced.
    let was_let_in = || engine.instances().iter().any(|instance| instance.shard == shard);
    if used < budget - budget / 10 || was_let_in() {
        return Ok(());
    }
    let why = format!(
        "its index takes {used} of memory_budget_bytes = {budget}, and from nine tenths on it \
         takes no shard"
    );
    Err(vmemkv_engine::Error::new(ErrorKind::MemoryFull, why))
}

/// Wipes, durably, what this attempt of a move and older ones have left here.
pub(crate) async fn end_import(
    node: &Arc<Node>,
    shard_id: u64,
    by: MoveId,
) -> Result<(), ApiError> {
    let engine = node.engine()?;
    let work = move || {
        let over = |instance: &vmemkv_engine::InstanceInfo| {
            instance.shard.0 == shard_id
                && matches!(instance.state, InstanceState::Import | InstanceState::Ready)
                && instance.by.operation == by.operation
                && instance.by <= by
        };
        let over: Vec<_> = engine.instances().into_iter().filter(over).collect();
        over.iter().try_for_each(|instance| engine.drop_import(instance.shard, instance.by))
    };
    match node.pool.run(Class::Move, work).await? {
        Ok(()) => Ok(()),
        // It is this node's since.
        Err(error) if error.kind() == ErrorKind::AlreadyDone => Ok(()),
        Err(error) => Err(to_api(node, &error)),
    }
}

/// The answers to a source's pieces.
pub(crate) type Answers = ReceiverStream<Result<internal::ImportShardResponse, Status>>;

/// Takes a copy, piece by piece, until the source ends it.
pub(crate) fn import_shard(
    node: Arc<Node>,
    pieces: Streaming<internal::ImportShardRequest>,
) -> Answers {
    let (out, answers) = mpsc::channel(2);
    let fed = out.clone();
    let work = async move {
        let stopping = node.stopping.clone();
        let taken = tokio::select! {
            taken = take(&node, pieces, &out) => taken,
            () = stopping.cancelled() => Err(crate::io_pool::closing()),
            () = out.closed() => return,
        };
        if let Err(error) = taken {
            // Nobody hears it any more: the source has gone.
            let _ = out.send(Err(error.to_status())).await;
        }
    };
    tokio::spawn(feed(work, fed));
    ReceiverStream::new(answers)
}

async fn take(
    node: &Arc<Node>,
    mut pieces: Streaming<internal::ImportShardRequest>,
    out: &mpsc::Sender<Result<internal::ImportShardResponse, Status>>,
) -> Result<(), ApiError> {
    let first = pieces.message().await.map_err(ApiError::from)?.and_then(|first| first.piece);
    let Some(Piece::Header(header)) = first else {
        return Err(invalid("a copy begins with a header"));
    };
    let (position, mut lsn) = begin(node, &header)?;
    let tell = async |answer| {
        let answer = internal::ImportShardResponse { answer: Some(answer) };
        out.send(Ok(answer)).await.is_ok()
    };
    let mut goes_on = tell(Told::DurableRevision(position)).await;
    while goes_on {
        let message = pieces.message().await.map_err(ApiError::from)?;
        let Some(piece) = message.map(|message| message.piece) else { break };
        let piece = piece.ok_or_else(|| invalid("a piece of a copy is none"))?;
        let revision = match &piece {
            Piece::Sync(sync) => Some(Told::DurableRevision(sync.revision)),
            Piece::Ready(ready) => Some(Told::Ready(Ready { revision: ready.revision })),
            _ => None,
        };
        let engine = node.engine()?;
        let work = move || take_piece(&engine, &header, piece, lsn);
        lsn = node.pool.run(Class::Move, work).await?.map_err(|error| to_api(node, &error))?;
        if matches!(revision, Some(Told::Ready(_))) && breaks("fence") {
            serve_too_early(node, &header).map_err(|error| to_api(node, &error))?;
            // Longer than the source stops writes for.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        if let Some(answer) = revision {
            goes_on = tell(answer).await;
        }
    }
    Ok(())
}

/// For tests, which must notice: serves a copy that no committed map gives to this node.
fn serve_too_early(node: &Node, header: &Header) -> vmemkv_engine::Result<()> {
    let Ok(engine) = node.engine() else { return Ok(()) };
    let (shard_id, epoch) = (header.shard_id, header.epoch + 1);
    engine.own_shard(ShardId(shard_id), by(header), epoch)?;
    let instances = engine.instances();
    let Some(ours) = instances.into_iter().find(|it| it.shard.0 == shard_id) else { return Ok(()) };
    let _change = node.ownership.change();
    let table = node.ownership.table();
    let shard = Shard {
        shard_id,
        epoch,
        start: ours.range.start.into(),
        end: ours.range.end.into(),
        node_id: table.node_id(),
        address: node.address.clone(),
    };
    let early = OwnedShard {
        shard,
        state: ShardState::Serving,
        requests: Arc::default(),
        halves: Vec::new(),
        merged: None,
    };
    let shards = table.shards().iter().cloned().chain([early]).collect();
    node.ownership.set_table(ShardTable::new(table.node_id(), table.map_version(), shards));
    Ok(())
}

/// What the instance of the attempt has, and up to where the log must be durable before that is
/// acknowledged.
fn begin(node: &Node, header: &Header) -> Result<(u64, Lsn), ApiError> {
    let engine = node.engine()?;
    node.orders.check(&engine.identity(), header.to.as_ref())?;
    node.orders.check_open(header.operation_id)?;
    let instances = engine.instances();
    let by = by(header);
    let ours = instances.iter().find(|instance| {
        instance.shard.0 == header.shard_id
            && instance.by == by
            && instance.epoch == header.epoch
            && matches!(instance.state, InstanceState::Import | InstanceState::Ready)
    });
    let Some(ours) = ours else {
        let MoveId { operation, attempt } = by;
        let message = format!(
            "attempt {attempt} of operation {operation} has no room for shard {} here",
            header.shard_id
        );
        return Err(late(message));
    };
    Ok((ours.revision.0, engine.stats().wal.appended_lsn))
}

fn by(header: &Header) -> MoveId {
    MoveId { operation: header.operation_id, attempt: header.attempt }
}

/// Takes a piece; the log is durable up to `lsn` once all pieces so far are.
fn take_piece(
    engine: &Engine,
    header: &Header,
    piece: Piece,
    lsn: Lsn,
) -> vmemkv_engine::Result<Lsn> {
    let (shard, by) = (ShardId(header.shard_id), by(header));
    // Changes from before the copy have a range.
    let (piece, past) = match piece {
        Piece::Past(past) => {
            let range = KeyRange::new(past.start.to_vec(), past.end.to_vec());
            (Piece::Changes(past.changes.unwrap_or_default()), Some(range))
        }
        piece => (piece, None),
    };
    let taken = match piece {
        Piece::Header(_) | Piece::Past(_) => {
            return Err(vmemkv_engine::Error::new(
                ErrorKind::InvalidArgument,
                "a copy has one header",
            ));
        }
        Piece::Entries(part) => {
            let expiries = part.entries.iter().map(|entry| entry.expiry_ms).collect();
            let chunk = CopyChunk {
                expiries,
                from: part.from.into(),
                entries: part
                    .entries
                    .into_iter()
                    .map(|entry| (entry.key.into(), entry.value.into()))
                    .collect(),
                covered_to: part.covered_to.into(),
                done: part.done,
            };
            engine.import_entries(shard, by, Revision(part.revision), &chunk)?
        }
        Piece::Changes(part) => {
            let change = |change: internal::import_shard_request::Change| Change {
                revision: Revision(change.revision),
                key: change.key.into(),
                kind: match change.value {
                    Some(value) => ChangeKind::Put(value.into()),
                    None => ChangeKind::Delete,
                },
                expiry_ms: change.expiry_ms,
            };
            let changes: Vec<_> = part.changes.into_iter().map(change).collect();
            let (after, next) = (Revision(part.after), Revision(part.next));
            match past {
                None => engine.import_changes(shard, by, after, &changes, next)?,
                Some(range) => {
                    let stretch = Stretch { range, after, next };
                    engine.import_past(shard, by, &stretch, &changes)?
                }
            }
        }
        Piece::Results(part) => engine.import_results(&part.results)?,
        Piece::Sync(_) => {
            engine.wait_synced(lsn)?;
            reach("move.import.synced");
            lsn
        }
        Piece::Ready(ready) => {
            // Its record lies behind all others, and is durable when this returns.
            let end = ShardEnd { revision: Revision(ready.revision), expiry_ms: 0 };
            engine.make_ready(shard, by, &end)?;
            reach("move.import.ready");
            lsn
        }
    };
    Ok(lsn.max(taken))
}

fn invalid(message: &str) -> ApiError {
    ApiError::new(ApiKind::InvalidArgument, message)
}

fn to_api(node: &Node, error: &vmemkv_engine::Error) -> ApiError {
    engine_error::to_api(error, Effect::Unknown, &node.ownership.table())
}
