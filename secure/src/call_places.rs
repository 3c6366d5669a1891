//! [`CallPlaces`]: so many calls at a time; more are shed, with a time after which to come again.
//!
//! Invariants: each [kind](Kind) of call has places of its own, so that streams that stay open keep out no single
//! call, and no load of data keeps out an operator or a peer; a probe of health always gets through.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use vmemkv_proto::{ApiError, ErrorKind};

/// How long a caller should wait when all places are taken.
const RETRY_AFTER_MS: u64 = 100;

/// The places of one port; cheap to clone.
#[derive(Clone, Debug)]
pub struct CallPlaces {
    /// By [`Kind`].
    free: Arc<[Arc<Semaphore>; 5]>,
    count: usize,
}

/// The place of a call, until it is dropped.
#[derive(Debug)]
pub struct CallPlace {
    _taken: Option<OwnedSemaphorePermit>,
}

#[derive(Clone, Copy)]
enum Kind {
    Single,
    /// They stay open between their frames.
    Batches,
    /// Watches wait for changes, and scans for whoever reads them.
    Lasting,
    /// Streams of health and reflection, which need no token.
    Anonymous,
    /// Of operators, routers and servers.
    Cluster,
}

impl CallPlaces {
    /// With `count` places for each kind of call.
    pub fn new(count: usize) -> Self {
        let count = count.min(Semaphore::MAX_PERMITS);
        Self { free: Arc::new(std::array::from_fn(|_| Arc::new(Semaphore::new(count)))), count }
    }

    /// A place for a call of the method at `path`; RESOURCE_EXHAUSTED if there is none.
    pub fn take(&self, path: &str) -> Result<CallPlace, ApiError> {
        let Some(kind) = Kind::of(path) else { return Ok(CallPlace { _taken: None }) };
        let taken = Arc::clone(&self.free[kind as usize]).try_acquire_owned().map_err(|_| {
            let (count, what) = (self.count, kind.name());
            let message = format!("{count} {what} are open, which is max_concurrent_calls");
            ApiError::new(ErrorKind::ResourceExhausted, message)
                .with_not_applied()
                .with_retry_after_ms(RETRY_AFTER_MS)
        })?;
        Ok(CallPlace { _taken: Some(taken) })
    }
}

impl Kind {
    fn of(path: &str) -> Option<Self> {
        let of_clients =
            path.strip_prefix("/vmemkv.v1.Kv/").or_else(|| path.strip_prefix("/vmemkv.v1.Router/"));
        Some(match of_clients {
            Some(method) if method.starts_with("Watch") || method.ends_with("Scan") => {
                Self::Lasting
            }
            Some("BatchGet" | "BatchPut") => Self::Batches,
            Some(_) => Self::Single,
            None if path == "/grpc.health.v1.Health/Check" => return None,
            None if path.starts_with("/vmemkv.") => Self::Cluster,
            None => Self::Anonymous,
        })
    }

    fn name(self) -> &'static str {
        match self {
            Self::Single => "single calls",
            Self::Batches => "streams of batches",
            Self::Lasting => "watches and scans",
            Self::Anonymous => "streams of health and reflection",
            Self::Cluster => "calls of operators and peers",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_kind_keeps_out_another_and_nothing_a_probe() {
        let places = CallPlaces::new(1);
        let kinds = [
            ["/vmemkv.v1.Kv/Get", "/vmemkv.v1.Router/Locate"],
            ["/vmemkv.v1.Kv/BatchGet", "/vmemkv.v1.Kv/BatchPut"],
            ["/vmemkv.v1.Kv/BatchScan", "/vmemkv.v1.Router/WatchShardMap"],
            ["/grpc.health.v1.Health/Watch", "/grpc.reflection.v1.ServerReflection/Any"],
            ["/vmemkv.v1.Admin/Status", "/vmemkv.internal.v1.Control/Heartbeat"],
            ["/grpc.health.v1.Health/Check"; 2],
        ];
        let held = kinds.map(|[first, _]| places.take(first).unwrap());
        let are_shed = || kinds.map(|[_, second]| places.take(second).is_err());
        assert_eq!(are_shed(), [true, true, true, true, true, false]);
        drop(held);
        assert_eq!(are_shed(), [false; 6]);
    }
}
