//! [`FrameReader`]: the keys of one frame, read turn by turn.
//!
//! Invariants: results come in the order of the keys, a failing key fails itself only; what is held of an answer is bounded,
//! however large the values are; keys that need the disk are read together, a bounded number at a time.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::join_all;
use vmemkv_engine::Engine;
use vmemkv_proto::check::check_key;
use vmemkv_proto::limits::ANSWER_TARGET_BYTES;
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::Role;
use vmemkv_trace::{Phase, Timed, Trace};

use super::answer::BATCH_GET_MESSAGE_BYTES;
use super::lane::Lane;
use super::turn::Turns;
use crate::ownership::Admission;
use crate::service::kv::caller::{Caller, Stop};
use crate::service::kv::frame_writer::SLICE;
use crate::service::kv::portion;
use crate::service::kv::read::{self, Read};

/// Most keys of a frame that wait for the disk at a time.
const WINDOW_MAX: usize = 16;

/// One frame while it is answered.
pub(super) struct FrameReader {
    frame: v1::BatchGetRequest,
    engine: Arc<Engine>,
    admission: Admission,
    /// The keys before this have passed the rates.
    portion_end: usize,
    /// The keys before this have been checked, and counted.
    checked_end: usize,
    /// Keys that have failed their check and are not answered yet, by their place in the frame.
    refused: BTreeMap<usize, ApiError>,
    /// What has become of this turn's keys that are not answered yet.
    waiting: VecDeque<Read>,
    /// The first key of this turn.
    turn_start: usize,
    /// All values of this turn.
    turn_bytes: usize,
    /// How many it may have: more while keys wait for the disk, which they do side by side.
    most_turn_bytes: usize,
    /// The longest value so far.
    largest_bytes: usize,
    timed: Timed,
    /// Not one for each key: there may be thousands.
    _reading: Phase,
}

impl FrameReader {
    /// Admits a frame whose first portion has so many keys, and begins its answer.
    pub(super) fn begin(
        lane: &mut Lane,
        frame: v1::BatchGetRequest,
        first_portion: usize,
    ) -> Result<Self, ApiError> {
        let (node, keys) = (&lane.caller.node, frame.keys.len());
        lane.answers.begin(frame.id, keys);
        lane.keys_read += usize::from(keys == 0);
        Ok(Self {
            frame,
            admission: node.ownership.admit()?,
            engine: node.engine()?,
            portion_end: first_portion,
            checked_end: 0,
            refused: BTreeMap::new(),
            waiting: VecDeque::new(),
            turn_start: 0,
            turn_bytes: 0,
            most_turn_bytes: BATCH_GET_MESSAGE_BYTES,
            largest_bytes: 0,
            timed: Timed::frame(keys),
            _reading: Trace::current().phase("read").with_keys(keys),
        })
    }

    /// Goes on until a key must wait for the disk, the log or a rate; whether the frame is finished.
    pub(super) async fn read_at_hand(
        &mut self,
        lane: &mut Lane,
        turns: &Turns,
    ) -> Result<bool, Stop> {
        while self.waiting.is_empty() && lane.answers.results() < self.portion_end {
            if lane.is_pause_due() {
                lane.pause().await?;
            }
            self.begin_turn(lane, turns);
            lane.caller.node.ownership.require_lease()?;
            while self.answer_next(lane) {}
            if self.waiting.is_empty() {
                self.end_turn(lane, turns, BATCH_GET_MESSAGE_BYTES);
            }
            self.send(lane).await?;
        }
        let is_finished = lane.answers.results() == self.frame.keys.len();
        if is_finished {
            lane.answers.finish();
            self.timed.answered();
            lane.send().await?;
        }
        Ok(is_finished)
    }

    /// Goes on to the end, and tells the caller if that fails.
    pub(super) async fn finish(mut self, mut lane: Lane, turns: &Turns) {
        let read = self.read_rest(&mut lane, turns).await;
        // The last word may wait for ever for its reader: without all that was held.
        let (caller, out) = (lane.caller.clone(), lane.out.clone());
        drop((self, lane));
        match read {
            Ok(()) => {}
            Err(Stop::Gone) => caller.count_gone(),
            Err(Stop::Failed(error)) => caller.fail(&out, &error).await,
        }
    }

    async fn read_rest(&mut self, lane: &mut Lane, turns: &Turns) -> Result<(), Stop> {
        // One that was begun has come here because it must wait.
        let mut waiter = (self.checked_end > 0).then(|| turns.waiter());
        // Earlier frames do not wait with this one.
        lane.send_finished().await?;
        let mut flushed = Instant::now();
        while !self.read_at_hand(lane, turns).await? {
            waiter.get_or_insert_with(|| turns.waiter());
            if self.waiting.is_empty() || flushed.elapsed() >= SLICE {
                lane.answers.flush();
                self.send(lane).await?;
                flushed = Instant::now();
            }
            if self.waiting.is_empty() {
                self.wait_for_portion(lane).await?;
                continue;
            }
            self.wait_for_some(lane).await?;
            while self.answer_next(lane) {
                self.send(lane).await?;
            }
            if self.waiting.is_empty() {
                self.end_turn(lane, turns, ANSWER_TARGET_BYTES);
                self.send(lane).await?;
            }
        }
        lane.send_finished().await
    }

    async fn wait_for_portion(&mut self, Lane { caller, out, .. }: &Lane) -> Result<(), Stop> {
        let next = portion::next(caller, &self.frame.keys[self.portion_end..]);
        self.portion_end += caller.while_listening(out, next).await?;
        self.admission = caller.node.ownership.admit()?;
        self.engine = caller.node.engine()?;
        Ok(())
    }

    /// Notes which of the keys before `end` are refused. What an earlier turn has left is not checked, nor counted, again.
    fn check(&mut self, caller: &Caller, end: usize) {
        let end = end.max(self.checked_end);
        let mut allowed_from = self.checked_end;
        for place in self.checked_end..end {
            let key = &self.frame.keys[place];
            if let Err(error) =
                check_key("keys", key).and_then(|()| caller.access.key(Role::Read, key))
            {
                self.refused.insert(place, error);
                self.check_shards(allowed_from..place);
                allowed_from = place + 1;
            }
        }
        self.check_shards(allowed_from..end);
        self.checked_end = end;
    }

    /// The same of keys that the caller may read, which count as load of their shards.
    fn check_shards(&mut self, places: Range<usize>) {
        let (first, keys) = (places.start, &self.frame.keys[places]);
        self.admission.check_keys_of_frame(keys, &self.frame.routes, |place, error| {
            self.refused.insert(first + place, error);
        });
    }

    /// Reads what needs no waiting, up to the bytes that a turn may have. Values go straight into the answer, up to the first
    /// key that fails or must wait.
    fn begin_turn(&mut self, lane: &mut Lane, turns: &Turns) {
        let Lane { caller, answers, keys_read, .. } = lane;
        let first = answers.results();
        // A frame that fits one turn is not cut where a piece ends: few keys wait for memory almost as long as many.
        let fills_piece = first == 0 && self.portion_end > turns.keys();
        let count = if fills_piece { turns.keys_for(answers.room_bytes()) } else { turns.keys() };
        let count = count.min(self.portion_end - first);
        self.check(caller, first + count);
        *keys_read += count;
        let (mut answered, mut end, mut bytes, mut held) = (0, count, 0, Vec::new());
        self.engine.try_get_each(&self.frame.keys[first..first + count], |place, found| {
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
                    answers.push(value);
                    answered += 1;
                }
                Ok(value) => held.push((place, Ok(value.map(Bytes::copy_from_slice)))),
                Err(error) => held.push((place, Err(read::failed(&caller.node, &error)))),
            }
        });
        (self.turn_start, self.turn_bytes) = (first, bytes);
        let refusals = (answered..end).map(|place| self.refused.remove(&(first + place)));
        self.waiting.extend(
            refusals.map(|refusal| refusal.map_or(Read::Later, |error| Read::Done(Err(error)))),
        );
        for (place, found) in held {
            self.waiting[place - answered] = Read::Done(found);
        }
    }

    /// Answers the next key of the turn, if there is one that need not wait.
    fn answer_next(&mut self, lane: &mut Lane) -> bool {
        match self.waiting.front() {
            Some(Read::Done(Ok(value))) => lane.answers.push(value.as_deref()),
            Some(Read::Done(Err(error))) => lane.answers.push_error(error),
            Some(Read::Later) | None => return false,
        }
        self.waiting.pop_front();
        true
    }

    /// Reads the first few keys of the turn that are still to be read, side by side.
    async fn wait_for_some(&mut self, lane: &Lane) -> Result<(), Stop> {
        let (caller, keys) = (&lane.caller, &self.frame.keys[lane.answers.results()..]);
        let waiting = &mut self.waiting;
        // Small values wait together; of large ones only a few are held.
        let window = (ANSWER_TARGET_BYTES / self.largest_bytes.max(1)).clamp(1, WINDOW_MAX);
        let is_later = |place: &usize| matches!(waiting[*place], Read::Later);
        let places: Vec<usize> = (0..waiting.len()).filter(is_later).take(window).collect();
        let (node, engine) = (&caller.node, &self.engine);
        let connection = caller.holding.connection();
        let read = |place: &usize| read::read(node, connection, engine, &keys[*place]);
        let all = caller.while_wanted(&lane.out, join_all(places.iter().map(read))).await?;
        for (place, found) in places.into_iter().zip(all) {
            if let Ok(Some(value)) = &found {
                self.largest_bytes = self.largest_bytes.max(value.len());
                self.turn_bytes += value.len();
            }
            waiting[place] = Read::Done(found);
        }
        Ok(node.ownership.require_lease()?)
    }

    /// All keys of a turn are answered; the next one may have so many bytes.
    fn end_turn(&mut self, lane: &mut Lane, turns: &Turns, next_bytes: usize) {
        let answers = &mut lane.answers;
        if !answers.has_room_for(self.largest_bytes) && answers.results() < self.portion_end {
            // Not in the next turn: it is in the processor's cache now, and counts among the buffers once it is sent.
            answers.flush();
        }
        self.most_turn_bytes = next_bytes;
        let keys = answers.results() - self.turn_start;
        turns.note(keys, self.turn_bytes, next_bytes);
        lane.value_bytes = self.turn_bytes / keys.max(1);
    }

    async fn send(&mut self, lane: &mut Lane) -> Result<(), Stop> {
        if lane.answers.has_ready() {
            self.timed.answered();
            lane.send().await?;
        }
        Ok(())
    }
}
