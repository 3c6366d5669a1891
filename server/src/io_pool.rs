//! Work that may block: cold reads, writes that wait for space, scans, jobs.
//!
//! Invariants: no task of the async runtime ever blocks on the engine; each class of work has its
//! own bound, so that stalled puts cannot starve reads, nor the deletes that they wait for, nor long jobs
//! either; a panic of the work becomes INTERNAL.

mod cold_limit;
mod relay;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::available_parallelism;
use std::time::Instant;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use vmemkv_proto::ApiError;
use vmemkv_secure::Load;

use self::cold_limit::ColdLimit;
pub(crate) use self::relay::Length;
use self::relay::Relay;

/// Most long jobs of operators (verifications, checkpoints) at a time, and as many checksums.
const LONG_JOBS: usize = 4;

/// Most splits, or searches for their keys, at a time.
const STRUCTURE_JOBS: usize = 2;

/// Most pieces of moves that are read or taken at a time.
const MOVE_JOBS: usize = 4;

/// Which bound work counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Chunks of scans, and changes for watchers.
    Read,
    /// Reads of single values from the disk. See [`IoPool::read_cold`].
    Cold,
    /// Writes that take space. On a full disk each may wait for seconds until there is some.
    Write,
    /// Writes that give space back: never behind those that wait for it.
    Delete,
    /// Checksums of ranges, which every reader may ask for: never before what operators ask for.
    Checksum,
    /// Jobs of operators, which take long by nature.
    Long,
    /// Splits of shards, and the search for where: never behind long jobs.
    Structure,
    /// Pieces of moves of shards: never behind long jobs, nor before reads and writes.
    Move,
    /// What keeps the lease: one at a time, never behind other work.
    Control,
}

/// Runs work that may block on threads for it, a bounded number at a time.
pub(crate) struct IoPool {
    read: Arc<Semaphore>,
    cold: Arc<Semaphore>,
    write: Arc<Semaphore>,
    delete: Arc<Semaphore>,
    checksum: Arc<Semaphore>,
    long: Arc<Semaphore>,
    structure: Arc<Semaphore>,
    moves: Arc<Semaphore>,
    control: Arc<Semaphore>,
    writes: Relay,
    /// How many cold reads may be under way now.
    pub(crate) cold_limit: Arc<ColdLimit>,
}

impl Class {
    /// That of writes, of which some put something or none does.
    pub(crate) fn of_writes(puts: bool) -> Self {
        if puts { Self::Write } else { Self::Delete }
    }
}

impl IoPool {
    /// A pool with at most `threads` for scans, and as many each for cold reads, puts and deletes.
    pub(crate) fn new(threads: usize) -> Self {
        let processors = available_parallelism().map_or(1, usize::from);
        Self {
            read: Arc::new(Semaphore::new(threads)),
            cold: Arc::new(Semaphore::new(threads)),
            write: Arc::new(Semaphore::new(threads)),
            delete: Arc::new(Semaphore::new(threads)),
            checksum: Arc::new(Semaphore::new(LONG_JOBS)),
            long: Arc::new(Semaphore::new(LONG_JOBS)),
            structure: Arc::new(Semaphore::new(STRUCTURE_JOBS)),
            moves: Arc::new(Semaphore::new(MOVE_JOBS)),
            control: Arc::new(Semaphore::new(1)),
            writes: Relay::default(),
            cold_limit: Arc::new(ColdLimit::new(threads, processors)),
        }
    }

    /// Runs `work` once there is room. Work that has begun runs to its end, also if this future is
    /// dropped; work that has not is never run then.
    pub(crate) async fn run<T, F>(&self, class: Class, work: F) -> Result<T, ApiError>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let permit = self.room(class).await?;
        let work = vmemkv_trace::carried(move || {
            let result = work();
            drop(permit);
            result
        });
        let ended = match class {
            Class::Write | Class::Delete => self.writes.run(work).await,
            _ => match tokio::task::spawn_blocking(work).await {
                Ok(result) => Some(Ok(result)),
                Err(error) => error.try_into_panic().ok().map(Err),
            },
        };
        match ended {
            Some(Ok(result)) => Ok(result),
            Some(Err(_)) => {
                tracing::error!(?class, "a job panicked");
                Err(failed())
            }
            None => Err(closing()),
        }
    }

    /// Runs a read of one value from the disk as by [`run`](Self::run), once the [limit](ColdLimit) lets it.
    pub(crate) async fn read_cold<T: Send + 'static>(
        &self,
        connection: &Load,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let place = vmemkv_trace::waiting(self.cold_limit.place(connection, Instant::now()));
        let place = place.await.map_err(|_| closing())?;
        // With its place: a read goes on when its caller has gone.
        let timed = move || {
            let began = Instant::now();
            (read(), began.elapsed(), place)
        };
        let began = Instant::now();
        let (found, work, place) = self.run(Class::Cold, timed).await?;
        let now = Instant::now();
        place.done(now - began, work, now);
        Ok(found)
    }

    /// Has a write run as by [`run`](Self::run), and does not wait for its end: it tells its caller by itself, who is
    /// then woken once, when it is durable. After a panic it has told nothing.
    pub(crate) async fn hand_write(
        &self,
        class: Class,
        length: Length,
        write: impl FnOnce() + Send + 'static,
    ) -> Result<(), ApiError> {
        let permit = self.room(class).await?;
        let job = vmemkv_trace::carried(move || {
            if catch_unwind(AssertUnwindSafe(write)).is_err() {
                tracing::error!(?class, "a job panicked");
            }
            drop(permit);
        });
        self.writes.hand(length, job);
        Ok(())
    }

    async fn room(&self, class: Class) -> Result<OwnedSemaphorePermit, ApiError> {
        let semaphore = match class {
            Class::Read => &self.read,
            Class::Cold => &self.cold,
            Class::Write => &self.write,
            Class::Delete => &self.delete,
            Class::Checksum => &self.checksum,
            Class::Long => &self.long,
            Class::Structure => &self.structure,
            Class::Move => &self.moves,
            Class::Control => &self.control,
        };
        let room = vmemkv_trace::waiting(Arc::clone(semaphore).acquire_owned());
        room.await.map_err(|_| closing())
    }

    /// Refuses work from now on; what has begun goes on.
    pub(crate) fn close(&self) {
        self.read.close();
        self.cold.close();
        self.cold_limit.close();
        self.write.close();
        self.delete.close();
        self.checksum.close();
        self.long.close();
        self.structure.close();
        self.moves.close();
        self.control.close();
    }
}

/// The refusal of a server that ends.
pub(crate) fn closing() -> ApiError {
    ApiError::unavailable("the server is shutting down", 500)
}

/// The error for work that has panicked.
pub(crate) fn failed() -> ApiError {
    ApiError::internal("a job of the server failed; its log says more")
}

/// Tells work on another thread that nobody waits for it any more: once this is dropped.
#[derive(Debug, Default)]
pub(crate) struct CancelOnDrop(Arc<AtomicBool>);

impl CancelOnDrop {
    /// A flag that becomes true when the guard is dropped.
    pub(crate) fn flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.0)
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use vmemkv_proto::ErrorKind;

    use super::*;

    #[tokio::test]
    async fn ff18_one_class_does_not_starve_another() {
        let pool = Arc::new(IoPool::new(1));
        let (release, blocked) = mpsc::channel::<()>();
        let writer = tokio::spawn({
            let pool = Arc::clone(&pool);
            async move { pool.run(Class::Write, move || blocked.recv().is_ok()).await }
        });
        assert_eq!(pool.run(Class::Read, || 7).await, Ok(7));
        release.send(()).unwrap();
        assert_eq!(writer.await.unwrap(), Ok(true));
    }

    #[tokio::test]
    async fn cold_reads_give_way_for_the_runtime_and_not_for_the_disk() {
        const MOST: usize = 10_000;
        // The limit once it has fallen, if a read takes so long, and the runtime is busy for so long meanwhile.
        let limit = async |disk_ms, busy_ms| {
            let (pool, storm) = (IoPool::new(MOST), Load::default());
            let pause = |ms| move || std::thread::sleep(Duration::from_millis(ms));
            for _ in 0..1000 {
                pool.cold_limit.note_request(&Load::default());
                let read = pool.read_cold(&storm, pause(disk_ms));
                tokio::join!(biased; read, async { pause(busy_ms)() }).0.unwrap();
                if pool.cold_limit.limit() < MOST {
                    break;
                }
            }
            pool.cold_limit.limit()
        };
        assert!(limit(0, 2).await < MOST);
        assert!(limit(10, 12).await >= 10 * available_parallelism().unwrap().get());
    }

    #[tokio::test]
    async fn a_panic_is_an_error_and_frees_its_place() {
        let pool = IoPool::new(1);
        let error = pool.run(Class::Read, || panic!("on purpose")).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Internal);
        assert_eq!(pool.run(Class::Read, || 1).await, Ok(1));
    }

    #[tokio::test]
    async fn a_closed_pool_refuses() {
        let pool = IoPool::new(1);
        pool.close();
        let error = pool.run(Class::Write, || 1).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Unavailable);
        assert!(error.not_applied);
    }

    #[test]
    fn dropping_the_guard_sets_the_flag() {
        let guard = CancelOnDrop::default();
        let flag = guard.flag();
        assert!(!flag.load(Ordering::Relaxed));
        drop(guard);
        assert!(flag.load(Ordering::Relaxed));
    }
}
