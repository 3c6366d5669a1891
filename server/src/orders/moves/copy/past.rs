//! What the source of a move sends for those who follow the shard and are behind: the changes from before the
//! copy that its log still has.
//!
//! Invariant: a shard moves without them too; a target that does not take them, or is of an older release,
//! costs its followers their place and the move nothing.

use std::time::Instant;

use vmemkv_engine::{Change, Changes, Stretch};
use vmemkv_proto::internal::v1::import_shard_request as pieces;
use vmemkv_proto::internal::v1::import_shard_request::Piece;

use super::convert::changes_since;
use super::{CHANGES_BYTES, CONNECTIONS, Copy, End, Result};

impl Copy<'_> {
    /// Sends the newest of them, behind the copy: before it, a large one would push them out of the target's log.
    pub(super) async fn past(&mut self) -> Result<()> {
        let (copied, max_bytes) = (self.after, self.node.config.limits.moved_changes_bytes);
        if max_bytes == 0 {
            return Ok(());
        }
        let stretches =
            self.must(move |engine, job| engine.history(&job.range, copied, max_bytes)).await?;
        for mut left in stretches {
            while left.after < left.next {
                let began = Instant::now();
                let wanted = left.clone();
                let (part, changes) =
                    self.must(move |engine, _| engine.past_changes(&wanted, CHANGES_BYTES)).await?;
                left.after = part.next;
                // Lost since, to the end.
                if part.after == part.next {
                    continue;
                }
                if !self.deliver_past(past_piece(part, changes)).await? {
                    return Ok(());
                }
                // It brings the copy no nearer to the writers.
                self.catch_up.grant(0);
                self.be_polite(began).await;
            }
        }
        Ok(())
    }

    /// Whether the target takes such pieces.
    async fn deliver_past(&mut self, piece: Piece) -> Result<bool> {
        for _ in 0..CONNECTIONS {
            self.connect().await?;
            match self.try_deliver(piece.clone(), self.after.0).await {
                Ok(true) => return Ok(true),
                // It may have come: then it is taken again, and changes nothing.
                Ok(false) => {}
                Err(End::Failed(reason)) => {
                    tracing::info!(
                        shard_id = self.job.shard.0,
                        reason,
                        "a shard moves without its past: watchers that are behind begin anew"
                    );
                    self.stream = None;
                    return Ok(false);
                }
                Err(end) => return Err(end),
            }
        }
        Err(End::Failed("the connection to the target is lost again and again".to_owned()))
    }
}

fn past_piece(part: Stretch, records: Vec<Change>) -> Piece {
    let Stretch { range, after, next } = part;
    let changes = changes_since(after, Changes { records, next, caught_up: false });
    Piece::Past(pieces::Past {
        changes: Some(changes),
        start: range.start.into(),
        end: range.end.into(),
    })
}
