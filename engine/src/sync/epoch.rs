//! When nobody can look any more at what was taken out of reach: readers [`pin`], others wait out a [`Grace`].
//!
//! A reader notes, in a cache line of its own, the epoch in which it began. That note must be visible before it reads
//! on, which takes a fence. Readers are many and graces few, so whoever asks about a grace has the kernel run that fence
//! on all threads (`membarrier(2)`); only where the kernel refuses do readers run their own. After Desnoyers et al.,
//! "User-Level Implementations of Read-Copy Update" (2012). These epochs have nothing to do with those of shards.
//!
//! Invariants:
//! - between the begin of a grace and the look at the readers lies a fence that pairs with that of each pin. So either
//!   the reader's note is seen, or the reader sees all that was done before the grace began;
//! - a [`Reader`] is written by one thread at a time, and goes to another only when it has no guard;
//! - there are no more of them than there were threads at once.

use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering, compiler_fence, fence};
use std::sync::{LazyLock, Once};

use crossbeam_utils::CachePadded;
use rustix::io::Errno;
use rustix::thread::{MembarrierCommand, membarrier};

use super::primitives::PlainMutex;

/// In [`Reader::since`]: it has no guard. Later than every epoch, so that it holds up no grace.
const IDLE: u64 = u64::MAX;

static EPOCHS: LazyLock<Epochs> = LazyLock::new(|| Epochs::new(Fencing::best()));

thread_local! {
    static OWN: Claim = EPOCHS.claim();
}

/// Asks the kernel for its fences, once a process. That takes some milliseconds, which the first reader would wait.
pub(crate) fn prepare() {
    LazyLock::force(&EPOCHS);
}

/// Keeps all that this thread can reach from now on, until the guard is dropped. Guards may overlap in any way.
#[inline]
pub(crate) fn pin() -> Guard {
    OWN.try_with(Claim::pin).unwrap_or_else(|_| pin_while_thread_ends())
}

#[cold]
fn pin_while_thread_ends() -> Guard {
    EPOCHS.claim().pin()
}

/// See [`pin`]. No space is used again while it is held, so it is not kept over a wait.
pub(crate) struct Guard {
    reader: &'static Reader,
    /// Only the reader's thread may write to it.
    _stays: PhantomData<*const ()>,
}

impl Drop for Guard {
    #[inline]
    fn drop(&mut self) {
        let guards = self.reader.guards.load(Ordering::Relaxed) - 1;
        self.reader.guards.store(guards, Ordering::Relaxed);
        if guards == 0 {
            self.reader.since.store(IDLE, Ordering::Release);
        }
    }
}

/// The time until all guards are gone that were there when it began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grace {
    /// The first epoch whose readers cannot see what it is for.
    epoch: u64,
}

impl Grace {
    /// For what has been taken out of the readers' reach before this call.
    pub(crate) fn begin() -> Self {
        EPOCHS.begin()
    }

    /// Whether what it is for may be dropped or used again. Waits for no reader; the first call is one to the kernel.
    pub(crate) fn is_over(self) -> bool {
        EPOCHS.is_over(self)
    }
}

/// Who runs the fence between a reader's note and its reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fencing {
    Kernel,
    Readers,
}

impl Fencing {
    fn best() -> Self {
        // A sandbox may allow the one and refuse the other.
        let tried = membarrier(MembarrierCommand::RegisterPrivateExpedited)
            .and_then(|()| membarrier(MembarrierCommand::PrivateExpedited));
        match tried {
            Ok(()) => Self::Kernel,
            Err(error) => {
                tracing::info!(%error, "membarrier is refused: reads in memory are a little slower");
                Self::Readers
            }
        }
    }

    /// The readers' half.
    #[inline]
    fn light(self) {
        match self {
            Self::Kernel => compiler_fence(Ordering::SeqCst),
            Self::Readers => fence(Ordering::SeqCst),
        }
    }

    /// The other half; whether it was run. The kernel may lack the memory for a moment. Readers cannot take over then:
    /// some are under way without a fence.
    fn heavy(self) -> bool {
        fence(Ordering::SeqCst);
        static TOLD: Once = Once::new();
        let tell = |error: &Errno| {
            TOLD.call_once(|| {
                tracing::error!(%error, "membarrier fails: no memory or disk is used again while it does. \
                    A filter of system calls must allow it, or be there before the first engine is opened");
            });
        };
        self == Self::Readers
            || membarrier(MembarrierCommand::PrivateExpedited).inspect_err(tell).is_ok()
    }
}

/// What one thread notes.
struct Reader {
    /// The epoch of its oldest guard, or [`IDLE`]. Release, and acquire by others: its earlier reads are over.
    since: AtomicU64,
    /// Relaxed: only its thread looks, and `since` hands it to the next one.
    guards: AtomicUsize,
}

/// The epoch and all readers: one a process, and others in tests.
struct Epochs {
    /// Release when a grace begins, and acquire: whoever has an epoch sees what was done before it.
    now: CachePadded<AtomicU64>,
    fencing: Fencing,
    registry: PlainMutex<Registry>,
}

#[derive(Default)]
struct Registry {
    readers: Vec<&'static Reader>,
    /// Those of them whose thread has ended, or is ending.
    spare: Vec<&'static Reader>,
    /// A heavy fence was run after this epoch had begun.
    fenced: u64,
}

impl Epochs {
    fn new(fencing: Fencing) -> Self {
        Self { now: CachePadded::default(), fencing, registry: PlainMutex::default() }
    }

    fn claim(&'static self) -> Claim {
        let mut registry = self.registry.lock();
        // A guard may outlive the claim of a thread that ends.
        let is_idle = |reader: &&Reader| reader.since.load(Ordering::Acquire) == IDLE;
        let reader = match registry.spare.iter().position(is_idle) {
            Some(index) => registry.spare.swap_remove(index),
            None => {
                let reader = Reader { since: IDLE.into(), guards: 0.into() };
                let reader: &Reader = Box::leak(Box::new(CachePadded::new(reader)));
                registry.readers.push(reader);
                reader
            }
        };
        Claim { epochs: self, reader }
    }

    fn begin(&self) -> Grace {
        Grace { epoch: self.now.fetch_add(1, Ordering::Release) + 1 }
    }

    fn is_over(&self, grace: Grace) -> bool {
        let mut registry = self.registry.lock();
        if registry.fenced < grace.epoch {
            let now = self.now.load(Ordering::Acquire);
            if !self.fencing.heavy() {
                return false;
            }
            registry.fenced = now;
        }
        registry.readers.iter().all(|reader| reader.since.load(Ordering::Acquire) >= grace.epoch)
    }
}

/// A thread's right to a [`Reader`].
struct Claim {
    epochs: &'static Epochs,
    reader: &'static Reader,
}

impl Claim {
    #[inline]
    fn pin(&self) -> Guard {
        let Self { epochs, reader } = *self;
        let guards = reader.guards.load(Ordering::Relaxed);
        reader.guards.store(guards + 1, Ordering::Relaxed);
        if guards == 0 {
            reader.since.store(epochs.now.load(Ordering::Acquire), Ordering::Release);
            epochs.fencing.light();
        }
        Guard { reader, _stays: PhantomData }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.epochs.registry.lock().spare.push(self.reader);
    }
}

#[cfg(all(test, not(shuttle)))]
#[path = "epoch_test.rs"]
mod tests;
