//! BatchGet: frames of keys.
//!
//! Invariants: results come in the order of the keys, a failing key fails itself only; what is held
//! of an answer is bounded, however large the values are; values in memory are read a message at a time, when the one before
//! has been taken, so that they are still in the processor's cache when they go to the socket; keys that need the disk are read
//! together, a bounded number at a time; no message leaves unless the lease lasted after its values were read.

use std::collections::{BTreeMap, VecDeque};
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use futures::future::join_all;
use tokio::sync::mpsc::{Permit, Sender};
use tokio::sync::oneshot;
use tonic::{Status, Streaming};
use vmemkv_engine::Engine;
use vmemkv_proto::check::{check_batch_get, check_key};
use vmemkv_proto::limits::ANSWER_TARGET_BYTES;
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::Role;
use vmemkv_trace::{Timed, Trace};

use super::caller::{Caller, Stop};
use super::frame_writer::SLICE;
use super::get_answer::{BATCH_GET_MESSAGE_BYTES, GetAnswer};
use super::pipeline::{Frame, Ordered, answer_frames};
use super::portion;
use super::read::{self, Read};
use crate::ownership::Admission;

/// Most keys of a frame that wait for the disk at a time.
const WINDOW_MAX: usize = 16;
/// Keys that are read together; then other tasks get a turn.
const KEYS_PER_TURN: usize = 256;

/// Answers the frames of a stream, with messages that are [encoded](super::encoded).
pub(super) fn serve(caller: Caller, frames: Streaming<v1::BatchGetRequest>) -> Ordered<Bytes> {
    let turn_keys = Arc::new(AtomicUsize::new(KEYS_PER_TURN));
    answer_frames(caller, frames, move |caller, frame, first_portion, out| {
        // Reads need no order among frames: but for the admission all of it is the rest.
        let admitted = caller.node.ownership.admit().map_err(Stop::from);
        ready(admitted.and_then(|admission| {
            let reader = FrameReader::new(caller, &frame, out, Arc::clone(&turn_keys))?;
            Ok(reader.run(frame, admission, first_portion))
        }))
    })
}

impl Frame for v1::BatchGetRequest {
    const IS_KEPT: bool = true;

    fn check(&self) -> Result<(), ApiError> {
        check_batch_get(self)
    }

    async fn first_portion(&self, caller: &Caller) -> usize {
        portion::next(caller, &self.keys).await
    }
}

/// One frame while it is answered.
struct FrameReader {
    caller: Caller,
    engine: Arc<Engine>,
    answer: GetAnswer,
    /// Keys that have failed their check and are not answered yet, by their place in the frame.
    refused: BTreeMap<usize, ApiError>,
    out: Sender<Result<Bytes, Status>>,
    timed: Timed,
    flushed: Instant,
    /// The longest value so far.
    largest_bytes: usize,
    /// All values of this turn.
    turn_bytes: usize,
    /// How many it may have: more while keys wait for the disk, which they do side by side.
    most_turn_bytes: usize,
    /// Keys of the next turn, of any frame of the stream: their values tend to be alike. Relaxed: a guess.
    turn_keys: Arc<AtomicUsize>,
    /// Ends when the last large message has left: the transport would take two more before that.
    sent: Option<oneshot::Receiver<()>>,
}

/// A message whose end somebody may wait for.
struct Followed {
    message: Bytes,
    _until_sent: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Followed {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

impl FrameReader {
    fn new(
        caller: Caller,
        frame: &v1::BatchGetRequest,
        out: Sender<Result<Bytes, Status>>,
        turn_keys: Arc<AtomicUsize>,
    ) -> Result<Self, Stop> {
        Ok(Self {
            engine: caller.node.engine()?,
            caller,
            answer: GetAnswer::new(frame.id, frame.keys.len()),
            refused: BTreeMap::new(),
            out,
            timed: Timed::frame(frame.keys.len()),
            flushed: Instant::now(),
            largest_bytes: 0,
            turn_bytes: 0,
            most_turn_bytes: BATCH_GET_MESSAGE_BYTES,
            turn_keys,
            sent: None,
        })
    }

    async fn run(mut self, frame: v1::BatchGetRequest, admission: Admission, first_portion: usize) {
        let read = self.read_frame(&frame, admission, first_portion).await;
        // The last word may wait for ever for its reader: without all that was held.
        let (caller, out) = (self.caller.clone(), self.out.clone());
        drop((self, frame));
        match read {
            Ok(()) => {}
            Err(Stop::Gone) => caller.count_gone(),
            Err(Stop::Failed(error)) => caller.fail(&out, &error).await,
        }
    }

    async fn read_frame(
        &mut self,
        frame: &v1::BatchGetRequest,
        mut admission: Admission,
        mut portion_end: usize,
    ) -> Result<(), Stop> {
        // Not one for each key: there may be thousands.
        let _reading = Trace::current().phase("read").with_keys(frame.keys.len());
        loop {
            self.read_portion(frame, admission, portion_end).await?;
            if portion_end == frame.keys.len() {
                self.answer.finish();
                return self.send().await;
            }
            self.answer.flush();
            self.send().await?;
            let next = portion::next(&self.caller, &frame.keys[portion_end..]);
            portion_end += self.caller.while_listening(&self.out, next).await?;
            admission = self.caller.node.ownership.admit()?;
            self.engine = self.caller.node.engine()?;
        }
    }

    /// Reads the keys before `portion_end` that have no result yet.
    async fn read_portion(
        &mut self,
        frame: &v1::BatchGetRequest,
        admission: Admission,
        portion_end: usize,
    ) -> Result<(), Stop> {
        let keys = &frame.keys[..portion_end];
        let mut checked = self.answer.results();
        while self.answer.results() < keys.len() {
            let at = self.answer.results();
            if at > 0 {
                self.caller.check()?;
                if self.out.capacity() > 0 {
                    tokio::task::yield_now().await;
                } else {
                    drop(self.room().await?);
                }
                if let Some(sent) = self.sent.take().filter(|_| self.caller.holding.is_tight()) {
                    drop(self.caller.in_time(sent).await?);
                }
            }
            let end = keys.len().min(at + self.turn_keys.load(Ordering::Relaxed));
            // What an earlier turn has left is not checked, nor counted, again.
            if checked < end {
                self.check(frame, &admission, checked..end);
                checked = end;
            }
            let waiting = self.read_at_hand(&keys[at..end]);
            self.caller.node.ownership.require_lease()?;
            self.send().await?;
            let waits = waiting.iter().any(|read| matches!(read, Read::Later));
            self.read_waiting(keys, waiting).await?;
            if !self.answer.has_room_for(self.largest_bytes) && self.answer.results() < keys.len() {
                // Not in the next turn: it is in the processor's cache now, and counts among the buffers once it is sent.
                self.answer.flush();
                self.send().await?;
            }
            self.most_turn_bytes =
                if waits { ANSWER_TARGET_BYTES } else { BATCH_GET_MESSAGE_BYTES };
            let turn =
                keys_of_turn(self.answer.results() - at, self.turn_bytes, self.most_turn_bytes);
            self.turn_keys.store(turn, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Notes which of the keys at these places are refused.
    fn check(&mut self, frame: &v1::BatchGetRequest, admission: &Admission, places: Range<usize>) {
        let mut allowed_from = places.start;
        for place in places.clone() {
            let key = &frame.keys[place];
            if let Err(error) =
                check_key("keys", key).and_then(|()| self.caller.access.key(Role::Read, key))
            {
                self.refused.insert(place, error);
                self.check_shards(frame, admission, allowed_from..place);
                allowed_from = place + 1;
            }
        }
        self.check_shards(frame, admission, allowed_from..places.end);
    }

    /// The same of keys that the caller may read, which count as load of their shards.
    fn check_shards(
        &mut self,
        frame: &v1::BatchGetRequest,
        admission: &Admission,
        mut places: Range<usize>,
    ) {
        while !places.is_empty() {
            let run = admission.check_run_of_frame(&frame.keys[places.clone()], &frame.routes);
            places.start += run.unwrap_or_else(|error| {
                self.refused.insert(places.start, error);
                1
            });
        }
    }

    /// Begins a turn: reads what needs no waiting, up to the bytes that it may have. They go straight into
    /// the answer, up to the first key that fails or must wait; returns what has become of the others.
    fn read_at_hand(&mut self, keys: &[Bytes]) -> VecDeque<Read> {
        let (mut answered, mut end, mut bytes) = (0, keys.len(), 0);
        let (first, mut held) = (self.answer.results(), Vec::new());
        self.engine.try_get_each(keys, |place, found| {
            if self.refused.contains_key(&(first + place)) {
                return;
            }
            let length = found.as_ref().map_or(0, |value| value.map_or(0, <[u8]>::len));
            if bytes > 0 && bytes + length > self.most_turn_bytes {
                end = end.min(place);
            }
            if place >= end {
                return;
            }
            bytes += length;
            self.largest_bytes = self.largest_bytes.max(length);
            match found {
                Ok(value) if place == answered => {
                    self.answer.push(value);
                    answered += 1;
                }
                Ok(value) => held.push((place, Ok(value.map(Bytes::copy_from_slice)))),
                Err(error) => held.push((place, Err(read::failed(&self.caller.node, &error)))),
            }
        });
        self.turn_bytes = bytes;
        let refusals = (answered..end).map(|place| self.refused.remove(&(first + place)));
        let mut waiting: VecDeque<Read> = refusals
            .map(|refusal| refusal.map_or(Read::Later, |error| Read::Done(Err(error))))
            .collect();
        for (place, found) in held {
            waiting[place - answered] = Read::Done(found);
        }
        waiting
    }

    /// Ends a turn: answers the next of the frame's `keys`, of which `waiting` tells.
    async fn read_waiting(
        &mut self,
        keys: &[Bytes],
        mut waiting: VecDeque<Read>,
    ) -> Result<(), Stop> {
        while let Some(next) = waiting.front() {
            match next {
                Read::Done(Ok(value)) => self.answer.push(value.as_deref()),
                Read::Done(Err(error)) => self.answer.push_error(error),
                Read::Later => {
                    self.wait_for_some(&keys[self.answer.results()..], &mut waiting).await?;
                    continue;
                }
            }
            waiting.pop_front();
            self.send().await?;
        }
        Ok(())
    }

    /// Reads the first few of `keys` that are still to be read, side by side.
    async fn wait_for_some(
        &mut self,
        keys: &[Bytes],
        waiting: &mut VecDeque<Read>,
    ) -> Result<(), Stop> {
        if self.flushed.elapsed() >= SLICE {
            self.answer.flush();
            self.send().await?;
            self.flushed = Instant::now();
        }
        // Small values wait together; of large ones only a few are held.
        let window = (ANSWER_TARGET_BYTES / self.largest_bytes.max(1)).clamp(1, WINDOW_MAX);
        let is_later = |place: &usize| matches!(waiting[*place], Read::Later);
        let places: Vec<usize> = (0..waiting.len()).filter(is_later).take(window).collect();
        let (node, engine) = (&self.caller.node, &self.engine);
        let connection = self.caller.holding.connection();
        let read = |place: &usize| read::read(node, connection, engine, &keys[*place]);
        let all = self.caller.while_wanted(&self.out, join_all(places.iter().map(read))).await?;
        for (place, found) in places.into_iter().zip(all) {
            if let Ok(Some(value)) = &found {
                self.largest_bytes = self.largest_bytes.max(value.len());
                self.turn_bytes += value.len();
            }
            waiting[place] = Read::Done(found);
        }
        Ok(node.ownership.require_lease()?)
    }

    /// Sends the messages that are whole; waits if the caller does not read.
    async fn send(&mut self) -> Result<(), Stop> {
        while let Some(mut message) = self.answer.take() {
            if message.len() > ANSWER_TARGET_BYTES {
                let (_until_sent, sent) = oneshot::channel();
                (message, self.sent) =
                    (Bytes::from_owner(Followed { message, _until_sent }), Some(sent));
            }
            self.caller.holding.hold_answer(message.len())?;
            self.caller.node.ownership.require_lease()?;
            self.timed.answered();
            self.room().await?.send(Ok(message));
        }
        Ok(())
    }

    /// Waits until the message before has been taken.
    async fn room(&self) -> Result<Permit<'_, Result<Bytes, Status>>, Stop> {
        match self.out.try_reserve() {
            Ok(room) => Ok(room),
            Err(_) => self.caller.in_time(self.out.reserve()).await?.map_err(|_| Stop::Gone),
        }
    }
}

/// How many keys to read in a turn, if so many of the last one had so many bytes: more than there is room for would be
/// read again.
fn keys_of_turn(keys: usize, bytes: usize, most_bytes: usize) -> usize {
    (most_bytes * keys / bytes.max(1)).clamp(1, KEYS_PER_TURN)
}

#[cfg(test)]
mod tests {
    use vmemkv_engine::io::OsDisk;
    use vmemkv_engine::io::testing::Operation;
    use vmemkv_engine::{Condition, Options};

    use super::super::scan_test::{given_up, node};
    use super::*;
    use crate::gate::GateDisk;

    #[tokio::test]
    async fn a_frame_that_is_given_up_waits_no_longer_for_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let disk = GateDisk::new(Arc::new(OsDisk::new(dir.path())));
        let node = node(Engine::open_on(disk.clone(), Options::for_tests()).unwrap());
        let _sync = disk.close(Operation::Sync, "wal/");
        node.engine().unwrap().put(b"k", b"v", &Condition::None).unwrap();
        given_up(&node, |caller| {
            let frame = v1::BatchGetRequest { keys: vec!["k".into()], ..Default::default() };
            let (out, answers) = tokio::sync::mpsc::channel(1);
            let reader = FrameReader::new(caller, &frame, out, Arc::new(1.into())).unwrap();
            tokio::spawn(reader.run(frame, node.ownership.admit().unwrap(), 1));
            answers
        })
        .await;
    }

    #[test]
    fn a_turn_has_the_keys_that_there_is_room_for() {
        let most = 1 << 20;
        assert_eq!(keys_of_turn(KEYS_PER_TURN, 100 * KEYS_PER_TURN, most), KEYS_PER_TURN);
        assert_eq!(keys_of_turn(16, most, most), 16);
        assert_eq!(keys_of_turn(1, 8 * most, most), 1);
        assert_eq!(keys_of_turn(KEYS_PER_TURN, 0, most), KEYS_PER_TURN);
    }
}
