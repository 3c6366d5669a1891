//! [`GetAnswer`]: the answer to one frame of BatchGet, written in wire format while its values are read. Pure.
//!
//! A value is copied once, from where the engine shows it to the bytes that go to the socket. Only the field of a value
//! is encoded by hand; the rest is prost's, since encodings that follow each other in a message are merged
//! (protobuf.dev, "Encoding").
//!
//! Invariants: results are in the order they are given; a message holds at most [`BATCH_GET_MESSAGE_BYTES`] of them, unless a
//! single one is larger, and takes at most twice its length of memory; the last one, and no other, says `done`; errors of
//! one frame share one budget for their texts.

use std::collections::VecDeque;

use bytes::{BufMut as _, Bytes};
use prost::{Message as _, length_delimiter_len};
use vmemkv_proto::limits::{ENTRY_OVERHEAD_BYTES, HTTP2_FRAME_BYTES};
use vmemkv_proto::status::ErrorBudget;
use vmemkv_proto::v1::batch_get_result;
use vmemkv_proto::{ApiError, v1};
use vmemkv_secure::transport::encoded::PREFIX_BYTES;

/// Bytes of results in a message of BatchGet, unless one alone is larger: so many fit a frame of HTTP/2.
pub const BATCH_GET_MESSAGE_BYTES: usize = HTTP2_FRAME_BYTES as usize - CLOSING_BYTES;

/// `id`, `first` and `done`, at most.
const CLOSING_BYTES: usize = 24;
/// `BatchGetResponse.results`: field 3, with a length.
const RESULT_TAG: u8 = 3 << 3 | 2;
/// `BatchGetResult.value`: field 1, with a length.
const VALUE_TAG: u8 = 1 << 3 | 2;
/// A whole result that says `missing`: field 2, true.
const MISSING: [u8; 4] = [RESULT_TAG, 2, 2 << 3, 1];

/// The messages of one frame that have not been taken yet.
pub(super) struct GetAnswer {
    id: u64,
    keys: usize,
    results: usize,
    /// The first result of the open message.
    first: usize,
    /// Empty, or room for the prefix, and results.
    open: Vec<u8>,
    closed: VecDeque<Bytes>,
    errors: ErrorBudget,
}

impl GetAnswer {
    /// For the frame `id` with so many keys.
    pub(super) fn new(id: u64, keys: usize) -> Self {
        let (open, closed) = (Vec::new(), VecDeque::new());
        Self { id, keys, results: 0, first: 0, open, closed, errors: ErrorBudget::new() }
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
        message.extend_from_slice(value);
    }

    /// The next key has failed.
    pub(super) fn push_error(&mut self, error: &ApiError) {
        let result = Some(batch_get_result::Result::Error(self.errors.encode(error)));
        let results = vec![v1::BatchGetResult { result }];
        let encoded = v1::BatchGetResponse { results, ..Default::default() }.encode_to_vec();
        self.room_for(encoded.len()).extend_from_slice(&encoded);
    }

    /// Whether a value of so many bytes would join the results that are in no message yet.
    pub(super) fn has_room_for(&self, value_bytes: usize) -> bool {
        self.open.len() + value_bytes + ENTRY_OVERHEAD_BYTES <= BATCH_GET_MESSAGE_BYTES
    }

    /// Makes a message of the results that are in none yet, if there are any.
    pub(super) fn flush(&mut self) {
        if !self.open.is_empty() {
            self.close(false);
        }
    }

    /// Makes the last message.
    pub(super) fn finish(&mut self) {
        if self.open.is_empty() {
            self.begin(0);
        }
        self.close(true);
    }

    /// The next whole message, with gRPC's prefix.
    pub(super) fn take(&mut self) -> Option<Bytes> {
        self.closed.pop_front()
    }

    /// Counts a result of at most so many bytes; the message to append it to.
    #[inline]
    fn room_for(&mut self, bytes: usize) -> &mut Vec<u8> {
        if self.open.len() + bytes > BATCH_GET_MESSAGE_BYTES {
            self.flush();
        }
        if self.open.is_empty() {
            // Values of a frame tend to be alike, and a message that grows is copied.
            let expected = bytes.saturating_mul(self.keys.saturating_sub(self.results));
            self.begin(expected.min(BATCH_GET_MESSAGE_BYTES).max(bytes));
        }
        self.results += 1;
        &mut self.open
    }

    fn begin(&mut self, expected_bytes: usize) {
        self.open = Vec::with_capacity(PREFIX_BYTES + expected_bytes + CLOSING_BYTES);
        self.open.extend_from_slice(&[0; PREFIX_BYTES]);
    }

    fn close(&mut self, done: bool) {
        let mut message = std::mem::take(&mut self.open);
        let first = std::mem::replace(&mut self.first, self.results) as u64;
        let closing = v1::BatchGetResponse { id: self.id, first, results: Vec::new(), done };
        message.extend_from_slice(&closing.encode_to_vec());
        let length = (message.len() - PREFIX_BYTES) as u32;
        (&mut message[1..PREFIX_BYTES]).put_u32(length);
        // The transport bounds what waits for a slow reader by length.
        message.shrink_to(2 * message.len());
        self.closed.push_back(message.into());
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

    /// Ends an answer; the results of each message, as prost reads them.
    fn decoded(mut answer: GetAnswer) -> Vec<Vec<batch_get_result::Result>> {
        answer.finish();
        let (mut messages, mut first) = (Vec::new(), 0);
        while let Some(message) = answer.take() {
            let mut message = message.try_into_mut().unwrap();
            assert!(message.capacity() <= 2 * message.len());
            assert_eq!(message.get_u8(), 0);
            let length = message.get_u32() as usize;
            assert_eq!(length, message.len());
            let message = v1::BatchGetResponse::decode(message).unwrap();
            assert!(
                message.results.len() == 1 || length <= BATCH_GET_MESSAGE_BYTES + CLOSING_BYTES
            );
            let expected = (answer.id, first, answer.closed.is_empty());
            assert_eq!((message.id, message.first, message.done), expected);
            first += message.results.len() as u64;
            messages.push(message.results.into_iter().map(|one| one.result.unwrap()).collect());
        }
        messages
    }

    #[test]
    fn prost_reads_what_was_written_at_every_width_of_a_length() {
        let lengths = (0..140).chain(16_375..16_390).chain((1 << 21) - 6..(1 << 21) + 1);
        let (mut answer, mut expected) = (GetAnswer::new(u64::MAX, 500), Vec::new());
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
            let mut answer = GetAnswer::new(0, lengths.len());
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
        let (mut answer, value) = (GetAnswer::new(0, 20), [1; 16 << 10]);
        for number in 0..20 {
            let has_room = answer.has_room_for(value.len());
            answer.push(Some(&value));
            assert_eq!(has_room, answer.take().is_none(), "{number}");
            assert_eq!(has_room, ![7, 14].contains(&number));
        }
    }

    #[test]
    fn a_flush_makes_no_empty_message() {
        let mut answer = GetAnswer::new(1, 2);
        answer.flush();
        answer.push(None);
        answer.flush();
        answer.flush();
        answer.push(None);
        assert_eq!(decoded(answer), [[Missing(true)], [Missing(true)]]);
    }
}
