//! [`CallPlaces`]: so many calls at a time; more are shed, with a time after which to come again.
//!
//! Invariants: each [kind](Kind) of call has places of its own, so that streams that stay open keep out no single
//! call, and no load of data keeps out an operator or a peer; each connection has a few for probes of health, which
//! nobody else can take.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::codegen::http::Request;
use vmemkv_proto::{ApiError, ErrorKind};

use crate::guard::Caller;

/// How long a caller should wait when all places are taken.
const RETRY_AFTER_MS: u64 = 100;
/// Most streams of reflection. They need no token, and one that is not read holds a whole window of questions, a MiB,
/// outside of the [buffers](crate::Buffers).
const MOST_REFLECTIONS: usize = 128;
const PROBE_PATH: &str = "/grpc.health.v1.Health/Check";
const PROBES_OF_CONNECTION: usize = 4;

/// The places of one port; cheap to clone.
#[derive(Clone, Debug)]
pub struct CallPlaces {
    /// By [`Kind`].
    free: Arc<[Arc<Semaphore>; Kind::ALL.len()]>,
    count: usize,
}

/// The place of a call, until it is dropped.
#[derive(Debug)]
pub struct CallPlace {
    _taken: OwnedSemaphorePermit,
}

/// The places that a connection has for its probes.
#[derive(Debug)]
pub(crate) struct ProbePlaces(Arc<Semaphore>);

impl Default for ProbePlaces {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(PROBES_OF_CONNECTION)))
    }
}

#[derive(Clone, Copy)]
enum Kind {
    Single,
    /// They stay open between their frames.
    Batches,
    /// Watches wait for changes, scans for whoever reads them, and checksums for each other.
    Lasting,
    /// Watches of health, and probes beyond the places of their connection: they need no token.
    Anonymous,
    Reflection,
    /// Of operators, routers and servers.
    Cluster,
}

impl CallPlaces {
    /// With `count` places for each kind of call.
    pub fn new(count: usize) -> Self {
        let count = count.min(Semaphore::MAX_PERMITS);
        let free = Kind::ALL.map(|kind| Arc::new(Semaphore::new(kind.places(count))));
        Self { free: Arc::new(free), count }
    }

    /// A place for a call; RESOURCE_EXHAUSTED if there is none.
    pub fn take<B>(&self, call: &Request<B>) -> Result<CallPlace, ApiError> {
        let path = call.uri().path();
        if path == PROBE_PATH
            && let Some(caller) = call.extensions().get::<Caller>()
            && let Ok(taken) = Arc::clone(&caller.load.probes.0).try_acquire_owned()
        {
            return Ok(CallPlace { _taken: taken });
        }
        let kind = Kind::of(path);
        let taken = Arc::clone(&self.free[kind as usize]).try_acquire_owned().map_err(|_| {
            let (count, what) = (kind.places(self.count), kind.name());
            let limit = if count == self.count { "max_concurrent_calls" } else { "the most" };
            let message = format!("{count} {what} are open, which is {limit}");
            ApiError::new(ErrorKind::ResourceExhausted, message)
                .with_not_applied()
                .with_retry_after_ms(RETRY_AFTER_MS)
        })?;
        Ok(CallPlace { _taken: taken })
    }
}

impl Kind {
    const ALL: [Self; 6] = [
        Self::Single,
        Self::Batches,
        Self::Lasting,
        Self::Anonymous,
        Self::Reflection,
        Self::Cluster,
    ];

    /// How many calls of it may be under way, if the setting is `count`.
    fn places(self, count: usize) -> usize {
        if matches!(self, Self::Reflection) { count.min(MOST_REFLECTIONS) } else { count }
    }

    fn of(path: &str) -> Self {
        let of_clients =
            path.strip_prefix("/vmemkv.v1.Kv/").or_else(|| path.strip_prefix("/vmemkv.v1.Router/"));
        match of_clients {
            Some(method) if method.starts_with("Watch") || method.ends_with("Scan") => {
                Self::Lasting
            }
            Some("Checksum") => Self::Lasting,
            Some("BatchGet" | "BatchPut") => Self::Batches,
            Some(_) => Self::Single,
            None if path.starts_with("/vmemkv.") => Self::Cluster,
            None if path.starts_with("/grpc.reflection.") => Self::Reflection,
            None => Self::Anonymous,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Single => "single calls",
            Self::Batches => "streams of batches",
            Self::Lasting => "watches, scans and checksums",
            Self::Anonymous => "calls about health",
            Self::Reflection => "streams of reflection",
            Self::Cluster => "calls of operators and peers",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(path: &str) -> Request<()> {
        Request::post(path).body(()).unwrap()
    }

    #[test]
    fn no_kind_keeps_out_another() {
        let places = CallPlaces::new(1);
        let kinds = [
            ["/vmemkv.v1.Kv/Get", "/vmemkv.v1.Router/Locate"],
            ["/vmemkv.v1.Kv/BatchGet", "/vmemkv.v1.Kv/BatchPut"],
            ["/vmemkv.v1.Kv/BatchScan", "/vmemkv.v1.Router/WatchShardMap"],
            ["/grpc.health.v1.Health/Watch", "/else"],
            [
                "/grpc.reflection.v1.ServerReflection/A",
                "/grpc.reflection.v1alpha.ServerReflection/B",
            ],
            ["/vmemkv.v1.Admin/Status", "/vmemkv.internal.v1.Control/Heartbeat"],
        ];
        let held = kinds.map(|[first, _]| places.take(&call(first)).unwrap());
        let are_shed = || kinds.map(|[_, second]| places.take(&call(second)).is_err());
        assert_eq!(are_shed(), [true; 6]);
        drop(held);
        assert_eq!(are_shed(), [false; 6]);
    }

    #[test]
    fn checksums_keep_out_no_single_call() {
        let places = CallPlaces::new(1);
        let _held = places.take(&call("/vmemkv.v1.Kv/Checksum")).unwrap();
        places.take(&call("/vmemkv.v1.Kv/Get")).unwrap();
        places.take(&call("/vmemkv.v1.Kv/Scan")).unwrap_err();
    }

    #[test]
    fn reflection_has_few_places_whatever_the_setting() {
        let places = CallPlaces::new(16_384);
        let take = || places.take(&call("/grpc.reflection.v1.ServerReflection/A"));
        let held: Vec<_> = std::iter::from_fn(|| take().ok()).collect();
        assert_eq!(held.len(), MOST_REFLECTIONS);
        assert!(!take().unwrap_err().message.contains("max_concurrent_calls"));
    }
}
