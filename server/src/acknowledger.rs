//! [`Acknowledger`]: tells single writes that they are durable, all of a group at once.
//!
//! Were the log's flusher to tell each, the thread that it wakes for the first would take its processor and answer that one
//! alone, and so for every other, while the next group waits. So it starts one task, and that tells all.
//!
//! Invariants: nobody hears of success before the engine says so of their own position; while anybody waits, exactly one
//! of them is asked for at the engine, or a task is on its way; the engine is not kept open. Callers bound their number.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::runtime::Handle;
use vmemkv_engine::{Engine, Lsn, Result};

type Tell = Box<dyn FnOnce(Result<()>) + Send>;

/// See the module. For one engine.
#[derive(Clone, Default)]
pub(crate) struct Acknowledger(Arc<Mutex<Vec<(Lsn, Tell)>>>);

impl Acknowledger {
    /// As [`Engine::on_durable`], but `tell` is called by a task of the caller's runtime, and dropped if the engine has gone
    /// by then. A write that was overtaken on its way here may hear only with the one that overtook it.
    pub(crate) fn on_durable(&self, engine: &Arc<Engine>, lsn: Lsn, tell: Tell) {
        if engine.is_durable(lsn) {
            return tell(Ok(()));
        }
        let mut waiting = self.waiting();
        waiting.push((lsn, tell));
        if waiting.len() == 1 {
            drop(waiting);
            self.ask(engine, lsn);
        }
    }

    fn ask(&self, engine: &Arc<Engine>, lsn: Lsn) {
        // Weak: the engine holds this, and its flusher cannot be the one who closes it.
        let (this, weak, runtime) = (self.clone(), Arc::downgrade(engine), Handle::current());
        let heard = move |logged| {
            runtime.spawn(async move { this.tell_all(&weak, lsn, &logged) });
        };
        engine.on_durable(lsn, Box::new(heard));
    }

    /// Tells those who wait for `asked` what has become of it, and all others who are durable; asks for the rest.
    fn tell_all(&self, engine: &Weak<Engine>, asked: Lsn, logged: &Result<()>) {
        let Some(engine) = engine.upgrade() else {
            let _dropped_without_the_lock = std::mem::take(&mut *self.waiting());
            return;
        };
        let mut waiting = self.waiting();
        let is_due = |(lsn, _): &mut (Lsn, Tell)| *lsn == asked || engine.is_durable(*lsn);
        let due: Vec<_> = waiting.extract_if(.., is_due).collect();
        let next = waiting.iter().map(|(lsn, _)| *lsn).min();
        drop(waiting);
        if let Some(next) = next {
            self.ask(&engine, next);
        }
        for (lsn, tell) in due {
            tell(if lsn == asked { logged.clone() } else { Ok(()) });
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<(Lsn, Tell)>> {
        // Nobody is told under it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustix::io::Errno;
    use tokio::sync::oneshot::{self, Receiver};
    use tokio::task::{self, Id};
    use tokio::time::timeout;
    use vmemkv_engine::io::OsDisk;
    use vmemkv_engine::io::testing::{Fault, FaultDisk, Operation};
    use vmemkv_engine::{Condition, Options};

    use super::*;
    use crate::gate::{Closed, GateDisk};

    const HANGS: Duration = Duration::from_secs(60);

    /// An engine whose log is synced when the test says so.
    struct Fixture {
        /// Dropped first: the engine ends with a sync.
        gate: Closed,
        engine: Arc<Engine>,
        faults: Arc<FaultDisk>,
        acknowledger: Acknowledger,
        _dir: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let faults = FaultDisk::new(Arc::new(OsDisk::new(dir.path())));
            let disk = GateDisk::new(faults.clone());
            let options = Options { wal_segment_bytes: 4 << 20, ..Options::for_tests() };
            let engine = Arc::new(Engine::open_on(disk.clone(), options).unwrap());
            let gate = disk.close(Operation::Sync, "wal/");
            Self { gate, engine, faults, acknowledger: Acknowledger::default(), _dir: dir }
        }

        fn put(&self, key: &str) -> Lsn {
            self.engine.put(key.as_bytes(), b"value", &Condition::None).unwrap().lsn
        }

        /// By which task it is told.
        fn wait_for(&self, lsn: Lsn) -> Receiver<Result<Option<Id>>> {
            let (tell, told) = oneshot::channel();
            let tell = |logged: Result<()>| drop(tell.send(logged.map(|()| task::try_id())));
            self.acknowledger.on_durable(&self.engine, lsn, Box::new(tell));
            told
        }

        /// A write whose sync is at the gate, and two of the next group.
        fn two_groups(&self) -> [Lsn; 3] {
            let first = self.put("a");
            self.gate.reached();
            [first, self.put("b"), self.put("c")]
        }
    }

    async fn heard<T>(told: Receiver<T>) -> T {
        timeout(HANGS, told).await.expect("nothing is told").unwrap()
    }

    #[tokio::test]
    async fn a_group_is_told_at_once_and_not_before_its_own_sync() {
        let fixture = Fixture::new();
        let [first, mut second, mut third] = fixture.two_groups().map(|lsn| fixture.wait_for(lsn));
        fixture.gate.let_one_pass();
        heard(first).await.unwrap();
        fixture.gate.reached();
        assert!(second.try_recv().is_err() && third.try_recv().is_err());
        fixture.gate.let_one_pass();
        assert_eq!(heard(second).await.unwrap(), heard(third).await.unwrap());
        // Nobody waits now, so the next one has to ask.
        let later = fixture.wait_for(fixture.put("d"));
        fixture.gate.reached();
        fixture.gate.let_one_pass();
        heard(later).await.unwrap();
    }

    #[tokio::test]
    async fn a_failed_sync_fails_all_of_its_group_and_nobody_before_it() {
        let fixture = Fixture::new();
        let [first, second, third] = fixture.two_groups();
        let [third, first, second] = [third, first, second].map(|lsn| fixture.wait_for(lsn));
        fixture.gate.let_one_pass();
        fixture.gate.reached();
        fixture
            .faults
            .inject(Fault::new(&[Operation::Sync], Errno::IO.raw_os_error()).in_path("wal/"));
        fixture.gate.let_one_pass();
        heard(first).await.unwrap();
        heard(second).await.unwrap_err();
        heard(third).await.unwrap_err();
    }

    #[tokio::test]
    async fn who_waits_does_not_keep_the_engine() {
        let fixture = Fixture::new();
        let [first, ..] = fixture.two_groups().map(|lsn| fixture.wait_for(lsn));
        let Fixture { gate, engine, .. } = fixture;
        gate.open();
        Arc::into_inner(engine).expect("it is kept").close().unwrap();
        timeout(HANGS, first).await.unwrap().unwrap_err();
    }
}
