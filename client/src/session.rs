//! [`Session`]: the request ids of a client's writes, so that one whose outcome is unknown may be sent again.
//!
//! Invariants: a serial stands for one write for ever; a server is told that it may forget a result only
//! once nobody will send that write again; of the writes on one key one at a time has a request id (M23); two clients
//! that have one session by chance still have no request id in common.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tokio::time::Instant;
use vmemkv_proto::v1;

use crate::dispatch::KeyGate;
use crate::error::Error;

/// How long writes go without request ids after a server has refused one. It may be updated, or a clock set right.
const PAUSE: Duration = Duration::from_secs(60);

/// A client's session.
#[derive(Debug)]
pub(crate) struct Session {
    inner: Mutex<Inner>,
    /// Keeps writes of one key apart.
    pub(crate) gate: KeyGate,
}

#[derive(Debug)]
struct Inner {
    id: u64,
    next: u64,
    /// First serials of the tickets that are out.
    open: BTreeSet<u64>,
    paused_until: Option<Instant>,
}

impl Session {
    pub(crate) fn new() -> Arc<Self> {
        let inner =
            Inner { id: after(0), next: first_serial(), open: BTreeSet::new(), paused_until: None };
        Arc::new(Self { inner: Mutex::new(inner), gate: KeyGate::default() })
    }

    /// Whether writes get names.
    pub(crate) fn is_on(&self) -> bool {
        let mut inner = self.inner.lock();
        if inner.paused_until.take_if(|until| *until <= Instant::now()).is_some() {
            // Not above the last one, which may be of a clock that was ahead. The serials go on.
            inner.id = after(0);
        }
        inner.paused_until.is_none()
    }

    /// A server refuses this client's request ids: for a while writes get none.
    pub(crate) fn pause(&self, refusal: &Error) {
        let mut inner = self.inner.lock();
        if inner.paused_until.is_none() {
            inner.paused_until = Some(Instant::now() + PAUSE);
            drop(inner);
            tracing::warn!(%refusal, "for {PAUSE:?} writes have no request ids, and are not retried if their outcome is unknown");
        }
    }

    /// Names for so many writes.
    pub(crate) fn begin(self: &Arc<Self>, count: usize) -> Ticket {
        let count = count.max(1) as u64;
        let mut inner = self.inner.lock();
        let first = inner.next;
        inner.next += count;
        inner.open.insert(first);
        Ticket { session: Arc::clone(self), id: inner.id, first }
    }

    /// The servers have forgotten the session that a ticket is of: begin another one.
    pub(crate) fn renew(&self, gone: &Ticket) {
        let mut inner = self.inner.lock();
        if inner.id == gone.id {
            inner.id = after(inner.id);
        }
    }
}

/// An id above `last`, and above those of sessions that began earlier elsewhere.
fn after(last: u64) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let micros = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
    // The lowest bits tell clients of one moment apart.
    (micros << 8 | u64::from(rand::random::<u8>())).max(last + 1)
}

/// Where a client begins to count. Of those that begin in the same microsecond one in 256 has the session of another
/// one, and many begin at once by the clock. Would both count from 1, the second one's writes would be taken for
/// the first one's: answered and not applied. So the servers tell one of them that its session is forgotten.
fn first_serial() -> u64 {
    1 + (rand::random::<u64>() >> 20)
}

/// The names of some writes. While it is there, they may be sent again.
#[derive(Debug)]
pub(crate) struct Ticket {
    session: Arc<Session>,
    id: u64,
    first: u64,
}

impl Ticket {
    /// The name of the first write; the others count up from it.
    pub(crate) fn request_id(&self) -> v1::RequestId {
        let inner = self.session.inner.lock();
        let lowest = inner.open.first().copied().unwrap_or(self.first);
        v1::RequestId { session: self.id, serial: self.first, ack_below: lowest.min(self.first) }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.session.inner.lock().open.remove(&self.first);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_nobody_will_send_again_is_acknowledged() {
        let session = Session::new();
        let (first, frame) = (session.begin(1), session.begin(10));
        let start = first.request_id().serial;
        let name = |ticket: &Ticket| {
            let id = ticket.request_id();
            (id.serial - start, id.ack_below - start)
        };
        assert_eq!((name(&first), name(&frame)), ((0, 0), (1, 0)));
        drop(first);
        assert_eq!(name(&frame), (1, 1));
        let next = session.begin(1);
        assert_eq!(name(&next), (11, 1));
        drop(frame);
        assert_eq!(name(&next), (11, 11));
    }

    #[test]
    fn a_new_session_is_above_the_old_one_and_begun_once() {
        let session = Session::new();
        let (one, two) = (session.begin(1), session.begin(1));
        session.renew(&one);
        session.renew(&two);
        let new = session.begin(1).request_id();
        assert!(new.session > one.request_id().session);
        assert_eq!(new.serial, two.request_id().serial + 1);
        assert_ne!(Session::new().begin(1).request_id().session, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_pause_the_session_is_of_the_present_clock() {
        let session = Session::new();
        session.inner.lock().id = u64::MAX;
        let before = session.begin(1).request_id();
        for _ in 0..2 {
            session.pause(&vmemkv_proto::check::unimplemented("request_id").into());
            assert!(!session.is_on());
            tokio::time::advance(PAUSE / 2).await;
        }
        assert!(session.is_on(), "a refusal during the pause does not make it longer");
        let now = session.begin(1).request_id();
        assert!(now.session < before.session && now.serial > before.serial);
        assert!(session.is_on());
        assert_eq!(session.begin(1).request_id().session, now.session);
    }

    /// As many as a job has that starts on all machines of a fleet at the full hour.
    #[test]
    fn clients_of_one_moment_have_no_name_in_common() {
        let names = (0..1000).map(|_| Session::new().begin(1).request_id().serial);
        let names: std::collections::HashSet<u64> = names.collect();
        assert_eq!(names.len(), 1000, "whatever their sessions are");
    }
}
