//! What the engine gives of a shard, as pieces for its target, and how many bytes of keys and values that is.

use std::iter::repeat;

use bytes::Bytes;
use vmemkv_engine::{ChangeKind, Changes, CopyChunk, Revision};
use vmemkv_proto::internal::v1::import_shard_request as pieces;
use vmemkv_proto::internal::v1::import_shard_request::Piece;

pub(super) fn bytes_of(chunk: &CopyChunk) -> u64 {
    chunk.entries.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
}

pub(super) fn changed_bytes(changes: &Changes) -> u64 {
    let bytes = |kind: &ChangeKind| match kind {
        ChangeKind::Put(value) => value.len(),
        ChangeKind::Delete => 0,
    };
    changes.records.iter().map(|change| (change.key.len() + bytes(&change.kind)) as u64).sum()
}

pub(super) fn entries(chunk: CopyChunk, revision: Revision) -> Piece {
    let expiries = chunk.expiries.into_iter().chain(repeat(0));
    let entry = |((key, value), expiry_ms): ((Vec<u8>, Vec<u8>), u64)| pieces::Entry {
        key: key.into(),
        value: value.into(),
        expiry_ms,
    };
    Piece::Entries(pieces::Entries {
        entries: chunk.entries.into_iter().zip(expiries).map(entry).collect(),
        from: chunk.from.into(),
        covered_to: chunk.covered_to.into(),
        done: chunk.done,
        revision: revision.0,
    })
}

pub(super) fn changes_since(after: Revision, changes: Changes) -> pieces::Changes {
    let next = changes.next.0;
    let change = |change: vmemkv_engine::Change| pieces::Change {
        revision: change.revision.0,
        key: change.key.into(),
        value: match change.kind {
            ChangeKind::Put(value) => Some(Bytes::from(value)),
            ChangeKind::Delete => None,
        },
        expiry_ms: change.expiry_ms,
    };
    let changes = changes.records.into_iter().map(change).collect();
    pieces::Changes { changes, after: after.0, next }
}
