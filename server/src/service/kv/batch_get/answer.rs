//! [`Answers`]: what frames that follow each other are answered, written in wire format while their values are read. Pure.
//!
//! A value is copied once, from where the engine shows it to the bytes that go to the socket. Only the field of a value
//! is encoded by hand; the rest is prost's, since encodings that follow each other in a message are merged
//! (protobuf.dev, "Encoding").
//!
//! Messages share a *piece*, which is one write to the socket: a write and its packets cost as much as dozens of keys.
//!
//! Invariants: results are in the order they are given; a piece holds whole messages, so a stream may end behind any; it has at most
//! [`PIECE_BYTES`], unless a single result is larger, and takes at most twice its length of memory; the last message of a
//! frame, and no other, says `done`; errors of one frame share one budget for their texts.

use std::collections::VecDeque;

use bytes::{BufMut as _, Bytes};
use prost::{Message as _, length_delimiter_len};
use vmemkv_engine::append_shown;
use vmemkv_proto::limits::{ENTRY_OVERHEAD_BYTES, HTTP2_FRAME_BYTES};
use vmemkv_proto::status::ErrorBudget;
use vmemkv_proto::v1::batch_get_result;
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::transport::encoded::PREFIX_BYTES;

/// Bytes of results in a message of BatchGet, unless one alone is larger.
pub const BATCH_GET_MESSAGE_BYTES: usize = PIECE_BYTES - PREFIX_BYTES - CLOSING_BYTES;

/// One frame of HTTP/2, and no more than two of the kernel's packets, which hold a little under 64 KiB.
pub(super) const PIECE_BYTES: usize = HTTP2_FRAME_BYTES as usize - (1 << 10);
/// A frame begins in a piece with so much room: a smaller answer is not cut in two.
const UNCUT_BYTES: usize = 16 << 10;
/// A piece gets memory for so many answers like its first.
const EXPECTED_FRAMES: usize = 4;
/// `id`, `first` and `done`, at most.
const CLOSING_BYTES: usize = 24;
/// `BatchGetResponse.results`: field 3, with a length.
const RESULT_TAG: u8 = 3 << 3 | 2;
/// `BatchGetResult.value`: field 1, with a length.
const VALUE_TAG: u8 = 1 << 3 | 2;
/// A whole result that says `missing`: field 2, true.
const MISSING: [u8; 4] = [RESULT_TAG, 2, 2 << 3, 1];

/// The messages that have not been taken yet.
pub(super) struct Answers {
    /// Of the present frame, like the next four.
    id: u64,
    keys: usize,
    results: usize,
    /// The first result of the open message.
    first: usize,
    errors: ErrorBudget,
    /// Whole messages; then the open one, if it has a result: room for its prefix, and results.
    piece: Vec<u8>,
    /// Where in that the whole messages end.
    whole_bytes: usize,
    ready: VecDeque<Bytes>,
}

impl Answers {
    pub(super) fn new() -> Self {
        let (errors, piece, ready) = (ErrorBudget::new(), Vec::new(), VecDeque::new());
        Self { id: 0, keys: 0, results: 0, first: 0, errors, piece, whole_bytes: 0, ready }
    }

    /// The next results are of the frame `id`, which has so many keys.
    pub(super) fn begin(&mut self, id: u64, keys: usize) {
        (self.id, self.keys, self.results, self.first) = (id, keys, 0, 0);
        self.errors = ErrorBudget::new();
    }

    /// How many keys have their result.
    pub(super) fn results(&self) -> usize {
        self.results
    }

    /// The result of the next key: its value, or that it has none.
    #[inline]
    pub(super) fn push(&mut self, value: Option<&[u8]>) {
        let Some(value) = value else {
            return self.room_for(MISSING.len()).extend_from_slice(&MISSING);
        };
        let message = self.room_for(value.len() + ENTRY_OVERHEAD_BYTES);
        put_field_head(message, RESULT_TAG, 1 + length_delimiter_len(value.len()) + value.len());
        put_field_head(message, VALUE_TAG, value.len());
        append_shown(message, value);
    }

    /// The next key has failed.
    pub(super) fn push_error(&mut self, error: &ApiError) {
        let result = Some(batch_get_result::Result::Error(self.errors.encode(error)));
        let results = vec![v1::BatchGetResult { result }];
        let encoded = v1::BatchGetResponse { results, ..Default::default() }.encode_to_vec();
        self.room_for(encoded.len()).extend_from_slice(&encoded);
    }

    /// Bytes of results that the piece still takes.
    #[inline]
    pub(super) fn room_bytes(&self) -> usize {
        BATCH_GET_MESSAGE_BYTES.saturating_sub(self.piece.len())
    }

    /// Whether a value of so many bytes would join the piece.
    pub(super) fn has_room_for(&self, value_bytes: usize) -> bool {
        value_bytes + ENTRY_OVERHEAD_BYTES <= self.room_bytes()
    }

    /// Makes all results ready to be taken.
    pub(super) fn flush(&mut self) {
        if self.is_open() {
            self.close(false);
        }
        self.flush_finished();
    }

    /// The same for those of the frames that are finished.
    pub(super) fn flush_finished(&mut self) {
        if self.whole_bytes > 0 {
            let open = self.piece.split_off(std::mem::take(&mut self.whole_bytes));
            let mut piece = std::mem::replace(&mut self.piece, open);
            // The transport bounds what waits for a slow reader by length.
            piece.shrink_to(2 * piece.len());
            self.ready.push_back(piece.into());
        }
    }

    /// Makes the frame's last message.
    pub(super) fn finish(&mut self) {
        if !self.is_open() {
            self.open(0);
        }
        self.close(true);
        if self.room_bytes() < UNCUT_BYTES {
            self.flush_finished();
        }
    }

    /// Whether there is a piece to be taken.
    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The next piece that is ready: messages with gRPC's prefix.
    pub(super) fn take(&mut self) -> Option<Bytes> {
        self.ready.pop_front()
    }

    fn is_open(&self) -> bool {
        self.piece.len() > self.whole_bytes
    }

    /// Counts a result of at most so many bytes; the piece to append it to.
    #[inline]
    fn room_for(&mut self, bytes: usize) -> &mut Vec<u8> {
        if bytes > self.room_bytes() {
            self.flush();
        }
        if !self.is_open() {
            // Values of a frame tend to be alike, and a piece that grows is copied.
            let expected = bytes.saturating_mul(self.keys.saturating_sub(self.results));
            self.open(expected.min(self.room_bytes()).max(bytes));
        }
        self.results += 1;
        &mut self.piece
    }

    fn open(&mut self, expected_bytes: usize) {
        let needed = PREFIX_BYTES + expected_bytes + CLOSING_BYTES;
        if self.piece.capacity() - self.piece.len() < needed {
            let wanted = (EXPECTED_FRAMES * needed).min(PIECE_BYTES - self.piece.len());
            self.piece.reserve_exact(wanted.max(needed));
        }
        self.piece.extend_from_slice(&[0; PREFIX_BYTES]);
    }

    fn close(&mut self, done: bool) {
        let first = std::mem::replace(&mut self.first, self.results) as u64;
        v1::BatchGetResponse { id: self.id, first, results: Vec::new(), done }
            .encode_raw(&mut self.piece);
        let (prefix, message) = self.piece[self.whole_bytes..].split_at_mut(PREFIX_BYTES);
        (&mut prefix[1..]).put_u32(message.len() as u32);
        self.whole_bytes = self.piece.len();
    }
}

/// A field's tag, and its length as a varint.
#[inline]
fn put_field_head(message: &mut Vec<u8>, tag: u8, mut length: usize) {
    message.push(tag);
    while length >= 0x80 {
        message.push(length as u8 | 0x80);
        length >>= 7;
    }
    message.push(length as u8);
}

#[cfg(test)]
mod tests {
    use batch_get_result::Result::{Error, Missing, Value};
    use bytes::Buf as _;

    use super::*;

    fn begun(id: u64, keys: usize) -> Answers {
        let mut answers = Answers::new();
        answers.begin(id, keys);
        answers
    }

    /// The messages of each piece that is ready, as prost reads them.
    fn pieces(answers: &mut Answers) -> Vec<Vec<v1::BatchGetResponse>> {
        let messages = |piece: Bytes| {
            let (mut piece, mut all) = (piece.try_into_mut().unwrap(), Vec::new());
            let bytes = piece.len();
            assert!(piece.capacity() <= 2 * bytes);
            while !piece.is_empty() {
                assert_eq!(piece.get_u8(), 0);
                let length = piece.get_u32() as usize;
                all.push(v1::BatchGetResponse::decode(piece.split_to(length)).unwrap());
            }
            assert!(bytes <= PIECE_BYTES || (all.len(), all[0].results.len()) == (1, 1));
            all
        };
        std::iter::from_fn(|| answers.take()).map(messages).collect()
    }

    /// Ends the only frame; the results of each message.
    fn decoded(mut answers: Answers) -> Vec<Vec<batch_get_result::Result>> {
        answers.finish();
        answers.flush();
        let (all, mut first) = (pieces(&mut answers).concat(), 0);
        for (number, message) in all.iter().enumerate() {
            let expected = (answers.id, first, number + 1 == all.len());
            assert_eq!((message.id, message.first, message.done), expected);
            first += message.results.len() as u64;
        }
        let results = all.into_iter().map(|message| message.results.into_iter());
        results.map(|results| results.map(|one| one.result.unwrap()).collect()).collect()
    }

    /// Of each message its id, first result, number of results, and whether it is done.
    fn outline(answers: &mut Answers) -> Vec<Vec<(u64, u64, usize, bool)>> {
        let of = |it: &v1::BatchGetResponse| (it.id, it.first, it.results.len(), it.done);
        pieces(answers).iter().map(|piece| piece.iter().map(of).collect()).collect()
    }

    fn answered(frames: u64, keys: usize, value_bytes: usize) -> Answers {
        let mut answers = Answers::new();
        for id in 0..frames {
            answers.begin(id, keys);
            (0..keys).for_each(|_| answers.push(Some(&vec![1; value_bytes])));
            answers.finish();
        }
        answers
    }

    #[test]
    fn frames_fill_up_each_others_pieces() {
        let mut answers = answered(3, 64, 1024);
        assert_eq!(outline(&mut answers), [[(0, 0, 64, true), (1, 0, 62, false)]]);
        answers.flush_finished();
        assert_eq!(outline(&mut answers), [[(1, 62, 2, true), (2, 0, 64, true)]]);
    }

    #[test]
    fn a_small_answer_is_one_message_wherever_it_begins() {
        for (frames, keys) in [(300, 64), (30_000, 0)] {
            let found = outline(&mut answered(frames, keys, 100));
            assert!(found.len() > 1);
            assert!(found.concat().iter().all(|message| message.3));
        }
    }

    #[test]
    fn finished_frames_leave_without_the_one_that_is_begun() {
        let mut answers = answered(1, 1, 10);
        answers.begin(1, 2);
        answers.push(None);
        answers.flush_finished();
        assert_eq!(outline(&mut answers), [[(0, 0, 1, true)]]);
        answers.push(None);
        assert_eq!(decoded(answers), [[Missing(true), Missing(true)]]);
    }

    #[test]
    fn prost_reads_what_was_written_at_every_width_of_a_length() {
        let lengths = (0..140).chain(16_375..16_390).chain((1 << 21) - 6..(1 << 21) + 1);
        let (mut answer, mut expected) = (begun(u64::MAX, 500), Vec::new());
        let (error, mut budget) = (ApiError::internal("no"), ErrorBudget::new());
        for length in lengths {
            let value = vec![length as u8; length];
            answer.push(Some(&value));
            answer.push(None);
            answer.push_error(&error);
            expected.extend([Value(value.into()), Missing(true), Error(budget.encode(&error))]);
        }
        assert_eq!(answer.results(), expected.len());
        assert!(decoded(answer).concat() == expected);
    }

    #[test]
    fn messages_are_cut_by_size() {
        let counts = |lengths: &[usize]| -> Vec<usize> {
            let mut answer = begun(0, lengths.len());
            lengths.iter().for_each(|length| answer.push(Some(&vec![1; *length])));
            decoded(answer).iter().map(Vec::len).collect()
        };
        assert_eq!(counts(&[]), [0]);
        assert_eq!(counts(&[BATCH_GET_MESSAGE_BYTES / 4; 7]), [3, 3, 1]);
        assert_eq!(counts(&[10, 8 << 20, 10]), [1, 1, 1]);
        assert_eq!(counts(&[10_000, 0, 0, 0]), [4]);
    }

    #[test]
    fn it_is_known_beforehand_which_value_begins_a_message() {
        let (mut answer, value) = (begun(0, 20), [1; 16 << 10]);
        for number in 0..20 {
            let has_room = answer.has_room_for(value.len());
            answer.push(Some(&value));
            assert_eq!(has_room, answer.take().is_none(), "{number}");
            assert_eq!(has_room, ![7, 14].contains(&number));
        }
    }

    #[test]
    fn a_flush_makes_no_empty_message() {
        let mut answer = begun(1, 2);
        answer.flush();
        answer.push(None);
        answer.flush();
        answer.flush();
        answer.push(None);
        assert_eq!(decoded(answer), [[Missing(true)], [Missing(true)]]);
    }
}
