//! [`Buffers`]: the memory of requests that are not done yet, and of answers that their callers have not taken.
//!
//! A connection may hold half as much as is still free: one alone a third of all, each of n an (n + 2)th, so there is
//! always room for a newcomer (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet
//! switches", 1998). A call that would take more is shed; it does not wait, for what it would wait for may never be read.
//!
//! Invariants: the first [`OWN_BYTES`] of a call, each way, are its own and touch no shared count; all that a call has
//! held is free once it has ended; bytes are in the shared counts before they are in the call's, from where another thread may
//! give them back at once. But for that all atomics are relaxed: counts that order nothing.

mod prepared;
mod request;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use bytes::Bytes;
use tokio::sync::Notify;
use tonic::body::Body;
use tonic::codegen::http::{Extensions, Request};
use vmemkv_proto::{ApiError, ErrorKind};

pub use self::prepared::Prepared;
use self::request::HeldRequest;
use crate::guard::{Caller, Load};

/// What a call has for itself: the limit of calls bounds these.
const OWN_BYTES: u64 = 16 << 10;
/// The part of the process's memory that is for buffers by default: half of what the engine leaves.
const DEFAULT_SHARE: u64 = 16;
const RETRY_AFTER_MS: u64 = 200;

/// Those of a server or a router.
#[derive(Debug)]
pub struct Buffers {
    /// The name of the setting that `limit_bytes` is.
    setting: &'static str,
    limit_bytes: u64,
    held_bytes: AtomicU64,
    shed: AtomicU64,
}

/// What one call holds of them; clones are the same call.
#[derive(Clone, Debug)]
pub struct Holding(Arc<Call>);

#[derive(Debug)]
struct Call {
    buffers: Arc<Buffers>,
    connection: Arc<Load>,
    request_bytes: AtomicU64,
    answer_bytes: AtomicU64,
    /// Of the largest request of a stream, beyond its own: the decoder keeps that memory as long as it lives.
    decoder_bytes: AtomicU64,
    /// Told when no more of the answer is held than the call's own.
    drained: Notify,
}

/// Bytes that a call holds until this is dropped.
#[derive(Debug)]
pub struct Held {
    call: Holding,
    bytes: u64,
}

impl Buffers {
    /// The least limit: at a server, the streams of one Rust client then have room for the largest values.
    pub const LEAST_BYTES: u64 = 256 << 20;

    /// The limit for a process that may take so much memory, if that is known.
    pub fn default_bytes(memory_bytes: Option<u64>) -> u64 {
        (memory_bytes.unwrap_or(0) / DEFAULT_SHARE).max(Self::LEAST_BYTES)
    }

    /// Of so many bytes; `setting` is what a caller who is refused is told to have raised.
    pub fn new(setting: &'static str, limit_bytes: u64) -> Self {
        Self { setting, limit_bytes, held_bytes: 0.into(), shed: 0.into() }
    }

    /// The end of the name, the kind and the value of each figure for Prometheus.
    pub fn figures(&self) -> [(&'static str, &'static str, u64); 3] {
        [
            ("buffer_bytes", "gauge", self.held_bytes.load(Relaxed)),
            ("buffer_limit_bytes", "gauge", self.limit_bytes),
            ("buffer_shed_total", "counter", self.shed.load(Relaxed)),
        ]
    }

    /// A call for data begins: its request counts from now on, and has the holding [in its extensions](Holding::of).
    pub fn begin(self: &Arc<Self>, mut request: Request<Body>) -> (Request<Body>, Holding) {
        let caller = request.extensions().get::<Caller>();
        let connection = caller.map(|caller| Arc::clone(&caller.load)).unwrap_or_default();
        let holding = Holding::new(self, connection);
        request.extensions_mut().insert(holding.clone());
        (request.map(|body| Body::new(HeldRequest { body, holding: holding.clone() })), holding)
    }

    fn of_a_connection(&self) -> u64 {
        self.limit_bytes.saturating_sub(self.held_bytes.load(Relaxed)) / 2
    }
}

impl Holding {
    /// Of a call that begins on a connection.
    pub fn new(buffers: &Arc<Buffers>, connection: Arc<Load>) -> Self {
        Self(Arc::new(Call {
            buffers: Arc::clone(buffers),
            connection,
            request_bytes: 0.into(),
            answer_bytes: 0.into(),
            decoder_bytes: 0.into(),
            drained: Notify::new(),
        }))
    }

    /// That of a request, by its extensions; one without a limit unless the call has [begun](Buffers::begin) under one.
    pub fn of(extensions: &Extensions) -> Self {
        let unlimited = || Arc::new(Buffers::new("", u64::MAX));
        extensions.get().cloned().unwrap_or_else(|| Self::new(&unlimited(), Arc::default()))
    }

    /// What the call's connection has under way.
    pub fn connection(&self) -> &Load {
        &self.0.connection
    }

    /// So much more of a request has come. Refused, and not held, beyond the connection's share.
    fn hold_request(&self, bytes: usize) -> Result<(), ApiError> {
        self.0.hold(&self.0.request_bytes, bytes as u64)
    }

    /// The same for so much more of the answer, until it is [sent](Self::until_sent).
    pub fn hold_answer(&self, bytes: usize) -> Result<(), ApiError> {
        self.0.hold(&self.0.answer_bytes, bytes as u64)
    }

    /// So much of what was held of the answer will not be sent.
    pub fn forgo_answer(&self, bytes: usize) {
        self.0.sent(bytes);
    }

    /// Waits until the transport has written what is held of the answer.
    pub async fn drained(&self) {
        loop {
            // Before the look: it hears of what is sent from now on.
            let told = self.0.drained.notified();
            if shared(self.0.answer_bytes.load(Relaxed)) == 0 {
                return;
            }
            told.await;
        }
    }

    /// The answer of a single call, if there is room for its value. One that has a value has changed nothing.
    pub fn with_value<T>(
        &self,
        answer: T,
        value: impl FnOnce(&T) -> &Option<Bytes>,
    ) -> Result<T, ApiError> {
        value(&answer).as_ref().map_or(Ok(()), |value| self.hold_answer(value.len()))?;
        Ok(answer)
    }

    /// Holds memory that is neither request nor answer, until the result is dropped.
    pub fn hold_aside(&self, bytes: usize) -> Result<Held, ApiError> {
        let bytes = bytes as u64;
        self.0.take_within_share(bytes).map(|()| Held { call: self.clone(), bytes })
    }

    /// A request of a stream is whole: what has come so far is held by the answer, no longer by the call.
    pub fn take_request(&self) -> Held {
        // Acquire: with the Release in `hold`.
        let bytes = shared(self.0.request_bytes.swap(0, Acquire));
        if let more @ 1.. = bytes.saturating_sub(self.0.decoder_bytes.fetch_max(bytes, Relaxed)) {
            self.0.take(more);
        }
        Held { call: self.clone(), bytes }
    }

    /// A piece of the answer for the transport, which is free when that has written it.
    pub fn until_sent(&self, piece: Bytes) -> Bytes {
        if shared(self.0.answer_bytes.load(Relaxed)) == 0 {
            self.0.sent(piece.len());
            return piece;
        }
        Bytes::from_owner(Unsent { piece, call: self.clone() })
    }

    /// Whether the connection has a fourth of its share: streams had better go on in small messages.
    pub fn is_tight(&self) -> bool {
        self.0.connection.bytes.load(Relaxed) > self.0.buffers.of_a_connection() / 4
    }
}

impl Call {
    fn hold(&self, way: &AtomicU64, bytes: u64) -> Result<(), ApiError> {
        loop {
            let before = way.load(Relaxed);
            let more = shared(before + bytes) - shared(before);
            self.take_within_share(more)?;
            // Release: with the Acquire of who gives these bytes back, so that no count goes below zero.
            if way.compare_exchange(before, before + bytes, Release, Relaxed).is_ok() {
                return Ok(());
            }
            self.give_back(more);
        }
    }

    fn take_within_share(&self, bytes: u64) -> Result<(), ApiError> {
        let held = if bytes == 0 { 0 } else { self.take(bytes) };
        if held > 0 && held > self.buffers.of_a_connection() {
            self.give_back(bytes);
            return Err(self.shed(held));
        }
        Ok(())
    }

    fn shed(&self, held: u64) -> ApiError {
        self.buffers.shed.fetch_add(1, Relaxed);
        let message = format!(
            "this connection has {} MiB of requests and unread answers here, which is its share of \
             {}: read or end open streams, or ask for less at a time",
            held >> 20,
            self.buffers.setting
        );
        ApiError::new(ErrorKind::ResourceExhausted, message)
            .with_not_applied()
            .with_retry_after_ms(RETRY_AFTER_MS)
    }

    /// Messages are a little longer than what was held for them.
    fn sent(&self, bytes: usize) {
        let less = |held: u64| held.saturating_sub(bytes as u64);
        // Acquire: with the Release in `hold`.
        let (Ok(before) | Err(before)) =
            self.answer_bytes.fetch_update(Acquire, Relaxed, |held| Some(less(held)));
        self.give_back(shared(before) - shared(less(before)));
        if shared(before) > 0 && shared(less(before)) == 0 {
            self.drained.notify_waiters();
        }
    }

    fn forget_decoder(&self) {
        self.give_back(self.decoder_bytes.swap(0, Relaxed));
    }

    /// Returns what the connection holds then.
    fn take(&self, bytes: u64) -> u64 {
        self.buffers.held_bytes.fetch_add(bytes, Relaxed);
        self.connection.bytes.fetch_add(bytes, Relaxed) + bytes
    }

    fn give_back(&self, bytes: u64) {
        if bytes > 0 {
            self.buffers.held_bytes.fetch_sub(bytes, Relaxed);
            self.connection.bytes.fetch_sub(bytes, Relaxed);
        }
    }
}

/// What of so many bytes is not the call's own.
fn shared(bytes: u64) -> u64 {
    bytes.saturating_sub(OWN_BYTES)
}

impl Drop for Call {
    fn drop(&mut self) {
        let held = shared(*self.request_bytes.get_mut()) + shared(*self.answer_bytes.get_mut());
        self.give_back(held + self.decoder_bytes.load(Relaxed));
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.call.0.give_back(self.bytes);
    }
}

struct Unsent {
    piece: Bytes,
    call: Holding,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.call.0.sent(self.piece.len());
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    fn small() -> Arc<Buffers> {
        Arc::new(Buffers::new("buffer_bytes", Buffers::default_bytes(None)))
    }

    #[test]
    fn connections_that_take_all_they_get_leave_room_for_the_next() {
        let buffers = small();
        let calls = [(); 4].map(|()| Holding::new(&buffers, Arc::default()));
        let taken = |call: &Holding| (0..).take_while(|_| call.hold_answer(MIB).is_ok()).count();
        assert_eq!(calls.each_ref().map(taken), [85, 57, 38, 25]);
        let same = Holding::new(&buffers, Arc::clone(&calls[0].0.connection));
        assert!(same.is_tight() && same.hold_request(MIB).is_err());
        same.hold_request(OWN_BYTES as usize).unwrap();
        drop(calls);
        assert_eq!(buffers.held_bytes.load(Relaxed), 0);
        assert!(!same.is_tight());
    }

    #[test]
    fn what_is_held_aside_counts_from_its_first_byte_until_it_is_dropped() {
        let buffers = small();
        let call = Holding::new(&buffers, Arc::default());
        let aside = call.hold_aside(1).unwrap();
        assert!(call.hold_aside(86 * MIB).is_err());
        assert_eq!(buffers.held_bytes.load(Relaxed), 1);
        drop(aside);
        assert_eq!(buffers.held_bytes.load(Relaxed), 0);
    }

    #[test]
    fn what_is_sent_while_it_is_being_held_never_counts_as_less_than_nothing() {
        let buffers = small();
        let call = Holding::new(&buffers, Arc::default());
        std::thread::scope(|scope| {
            let holder = scope.spawn(|| {
                for _ in 0..200_000 {
                    call.hold_answer(MIB).unwrap();
                    call.0.sent(MIB);
                }
            });
            while !holder.is_finished() {
                call.0.sent(2 * MIB);
                assert!(buffers.held_bytes.load(Relaxed) <= MIB as u64);
            }
        });
        assert_eq!(buffers.held_bytes.load(Relaxed), 0);
    }

    #[test]
    fn a_call_is_drained_when_all_is_sent_or_forgone_and_its_decoder_counts_while_it_lives() {
        let buffers = small();
        let (request, call) = buffers.begin(Request::new(Body::new("frames".to_owned())));
        call.hold_request(MIB).unwrap();
        drop(call.take_request());
        call.hold_answer(2 * MIB).unwrap();
        let mut drained = Box::pin(call.drained());
        drop(call.until_sent(vec![0; MIB].into()));
        assert!(drained.as_mut().now_or_never().is_none());
        call.forgo_answer(MIB);
        assert!(drained.now_or_never().is_some());
        assert_eq!(buffers.held_bytes.load(Relaxed), MIB as u64 - OWN_BYTES);
        drop(request);
        assert_eq!(buffers.held_bytes.load(Relaxed), 0);
    }

    #[test]
    fn what_is_sent_or_done_is_free_while_the_call_goes_on() {
        let buffers = small();
        let call = Holding::new(&buffers, Arc::default());
        let held = || buffers.held_bytes.load(Relaxed);
        let one = MIB as u64 - OWN_BYTES;
        call.hold_request(MIB).unwrap();
        call.hold_answer(MIB).unwrap();
        let (request, piece) = (call.take_request(), call.until_sent(vec![0; MIB + 9].into()));
        assert_eq!(held(), 3 * one);
        drop(piece);
        assert_eq!(held(), 2 * one);
        drop(request);
        call.hold_request(MIB / 2).unwrap();
        drop(call.take_request());
        assert_eq!(held(), one, "what the decoder keeps");
        drop(call);
        assert_eq!(held(), 0);
    }
}
