//! [`Overflow`]: threads for the cold reads of a storm, which get the processor when nobody else wants it.
//!
//! A storm on a fast disk takes all processors, and reads from memory then wait in the runtime's queues behind it. So a few
//! cold reads at a time run as other work does, and all beyond them here (`SCHED_IDLE`, see sched(7)): while processors are
//! short the storm waits in this pool, where it is in nobody's way; while they are not, it loses nothing.
//!
//! Invariants: threads are made when they are needed; what runs here holds no lock of the engine.

use std::sync::OnceLock;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// See the module. The runtime is there for its threads alone, which cannot be shared: none may raise its priority again.
#[derive(Default)]
pub(super) struct Overflow(OnceLock<Option<Runtime>>);

impl Overflow {
    /// Begins `work`. Callers bound how much is under way.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let start = || {
            let mut threads = Builder::new_current_thread();
            threads.thread_name("vmemkv-cold").on_thread_start(give_way).build().ok()
        };
        match self.0.get_or_init(start) {
            Some(threads) => threads.spawn_blocking(work),
            None => tokio::task::spawn_blocking(work),
        }
    }
}

/// Lets this thread run after all others. A refusal costs others time only.
fn give_way() {
    // SAFETY: the call reads the parameters, which outlive it, and changes this thread alone. All zeros are valid ones.
    let refused = unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &std::mem::zeroed()) };
    if refused != 0 {
        let error = std::io::Error::last_os_error();
        tracing::debug!(%error, "cannot lower the priority of a thread for cold reads");
    }
}

impl Drop for Overflow {
    fn drop(&mut self) {
        // It may be dropped by a task, which must not wait.
        if let Some(threads) = self.0.take().flatten() {
            threads.shutdown_background();
        }
    }
}
