//! Errors of the engine as callers see them.
//!
//! Invariants: `not_applied` is said only if surely nothing was changed; names of files go to the
//! log, never to a client; keys go to the client, and to the log only under a target of their own, `vmemkv_keys`.

use vmemkv_engine::{Error, ErrorKind};
use vmemkv_proto::{ApiError, ErrorKind as ApiKind};

use crate::ownership::ShardTable;

/// How long to wait for space.
const FULL_RETRY_MS: u64 = 1000;
/// How long to wait for a shard that takes no writes for a moment.
const FROZEN_RETRY_MS: u64 = 10;
/// How long to wait for an engine that takes no writes.
const READ_ONLY_RETRY_MS: u64 = 2000;
/// How long to wait for what is under way.
const BUSY_RETRY_MS: u64 = 200;

/// What clients are told of a full disk.
const DISK_FULL: &str = "the disk of this server is full";

/// What the operation that failed may have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing: it reads, or its condition did not hold.
    None,
    /// Something, for all we know.
    Unknown,
}

/// The error for a client; what it must not see is logged.
pub(crate) fn to_api(error: &Error, effect: Effect, table: &ShardTable) -> ApiError {
    let surely_nothing = effect == Effect::None;
    let mark = |mut error: ApiError| {
        error.not_applied |= surely_nothing;
        error
    };
    let full = || {
        ApiError::new(ApiKind::ResourceExhausted, error.message())
            .with_not_applied()
            .with_retry_after_ms(FULL_RETRY_MS)
    };
    match error.kind() {
        ErrorKind::InvalidArgument => {
            ApiError::new(ApiKind::InvalidArgument, error.message()).with_not_applied()
        }
        ErrorKind::Refused | ErrorKind::AlreadyDone | ErrorKind::Superseded => {
            ApiError::new(ApiKind::FailedPrecondition, error.message()).with_not_applied()
        }
        // For the last milliseconds before a shard moves: nothing was done, also of a write that was
        // admitted before (M4).
        ErrorKind::Frozen | ErrorKind::Thawed => {
            ApiError::new(ApiKind::Unavailable, "the shard is about to move")
                .with_not_applied()
                .with_retry_after_ms(FROZEN_RETRY_MS)
        }
        // Never `not_applied`: an earlier attempt may have been.
        ErrorKind::OutcomeUnknown => ApiError::new(ApiKind::Aborted, error.message()),
        ErrorKind::NotServed => table.refuse_unserved(),
        ErrorKind::DiskFull => {
            tracing::warn!(%error, "a write was refused: the disk is full");
            ApiError { message: DISK_FULL.to_owned(), ..full() }
        }
        ErrorKind::MemoryFull => full(),
        ErrorKind::ReadOnly => {
            tracing::warn!(%error, "the engine refuses");
            let message = "the engine of this server takes no writes; its log says why";
            let error = ApiError::new(ApiKind::Unavailable, message);
            mark(error.with_retry_after_ms(READ_ONLY_RETRY_MS))
        }
        // It closes, the work was cancelled, or the first attempt of a request is still under way.
        ErrorKind::Unavailable => {
            tracing::info!(%error, "the engine asks for patience");
            let error = ApiError::new(ApiKind::Unavailable, error.message());
            mark(error.with_retry_after_ms(BUSY_RETRY_MS))
        }
        ErrorKind::Corrupt => {
            tracing::error!(%error, "stored data is damaged");
            let of = error.key().map(told_key).unwrap_or_default();
            let message =
                format!("stored data{of} is damaged; the log of this server names the file");
            mark(ApiError::new(ApiKind::DataLoss, message))
        }
        kind => {
            tracing::error!(%error, ?kind, "the engine failed");
            let of = error.key().map(told_key).unwrap_or_default();
            mark(ApiError::internal(format!(
                "the engine of this server failed{of}; its log says how"
            )))
        }
    }
}

/// Whether a write was refused for want of disk space.
pub(crate) fn is_disk_full(error: &ApiError) -> bool {
    error.kind == ApiKind::ResourceExhausted && error.message == DISK_FULL
}

/// Why the engine refuses an order, for logs and routers: without the keys by which it names ranges, `[start, end)`.
pub(crate) fn reason(error: &Error) -> &str {
    if !error.message().contains(" [") {
        return error.message();
    }
    tracing::debug!(target: "vmemkv_keys", %error, "an order is refused");
    "the ranges of the shards do not allow it; the server's log names them at vmemkv_keys=debug"
}

/// The entry that an error is about, for its caller, who may go on behind it, and for an operator who has asked.
fn told_key(key: &[u8]) -> String {
    const SHOWN: usize = 256;
    let cut = if key.len() > SHOWN { ".." } else { "" };
    let text = format!(" at key \"{}\"{cut}", key[..key.len().min(SHOWN)].escape_ascii());
    tracing::debug!(target: "vmemkv_keys", "that was{text}");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(kind: ErrorKind, effect: Effect) -> ApiError {
        to_api(&Error::new(kind, "/data/t2/1.t2 at 7"), effect, &ShardTable::default())
    }

    #[test]
    fn kinds_map_to_codes() {
        for (kind, expected, not_applied) in [
            (ErrorKind::InvalidArgument, ApiKind::InvalidArgument, true),
            (ErrorKind::NotServed, ApiKind::FailedPrecondition, true),
            (ErrorKind::DiskFull, ApiKind::ResourceExhausted, true),
            (ErrorKind::MemoryFull, ApiKind::ResourceExhausted, true),
            (ErrorKind::OutcomeUnknown, ApiKind::Aborted, false),
            (ErrorKind::ReadOnly, ApiKind::Unavailable, false),
            (ErrorKind::Unavailable, ApiKind::Unavailable, false),
            (ErrorKind::Corrupt, ApiKind::DataLoss, false),
            (ErrorKind::Io, ApiKind::Internal, false),
        ] {
            let error = map(kind, Effect::Unknown);
            assert_eq!((error.kind, error.not_applied), (expected, not_applied), "{kind:?}");
            assert_eq!(is_disk_full(&error), kind == ErrorKind::DiskFull, "{kind:?}");
            let nothing = map(kind, Effect::None).not_applied;
            assert_eq!(nothing, kind != ErrorKind::OutcomeUnknown, "{kind:?}");
        }
    }

    #[test]
    fn files_are_not_shown_to_clients() {
        for kind in [ErrorKind::Corrupt, ErrorKind::Io, ErrorKind::DiskFull, ErrorKind::ReadOnly] {
            let error = map(kind, Effect::Unknown);
            assert!(!error.message.contains("t2"), "{error}");
        }
    }

    #[test]
    fn a_reason_names_no_keys() {
        let range = vmemkv_engine::KeyRange::new("s3cret", "");
        let refusal = |message: String| Error::new(ErrorKind::InvalidArgument, message);
        assert!(!reason(&refusal(format!("shard 3 {range:?} is apart"))).contains("s3cret"));
        assert_eq!(reason(&refusal("shard 3 is busy".into())), "shard 3 is busy");
    }

    #[test]
    fn full_and_unavailable_say_when_to_retry() {
        for kind in [ErrorKind::DiskFull, ErrorKind::MemoryFull, ErrorKind::ReadOnly] {
            assert!(map(kind, Effect::Unknown).retry_after_ms.is_some());
        }
    }
}
