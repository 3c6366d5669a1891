//! Decoding the messages of BatchGet, in which a key has little else to pay for. Pure.
//!
//! Only keys and values are found by hand, in the form in which encoders write them. All other fields go to prost one by one,
//! since encodings that follow each other in a message are merged (protobuf.dev, "Encoding").
//!
//! Invariant: what comes out, and whether anything does, is as with prost.

use bytes::Bytes;
use prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};
use prost::{DecodeError, Message};

use crate::v1::{BatchGetRequest, BatchGetResponse, BatchGetResult, batch_get_result};

/// `BatchGetRequest.keys`: field 2, with a length.
const KEY_TAG: u8 = 2 << 3 | 2;
/// `BatchGetResponse.results`: field 3, with a length.
const RESULT_TAG: u8 = 3 << 3 | 2;
/// `BatchGetResult.value`: field 1, with a length.
const VALUE_TAG: u8 = 1 << 3 | 2;
/// Elements that room is made for at once; more come as they do.
const EXPECTED_MOST: usize = 256;

/// Adds what `message` says to a frame. Its keys share the memory of that.
pub(super) fn merge_request(
    frame: &mut BatchGetRequest,
    message: &Bytes,
) -> Result<(), DecodeError> {
    let mut rest = &message[..];
    while !rest.is_empty() {
        rest = match delimited(KEY_TAG, rest) {
            Some((key, behind)) => {
                push(&mut frame.keys, message.slice_ref(key), rest, behind);
                behind
            }
            None => merge_field(frame, message, rest)?,
        };
    }
    Ok(())
}

/// Adds what `message` says to an answer. Its values share the memory of that.
pub(super) fn merge_response(
    answer: &mut BatchGetResponse,
    message: &Bytes,
) -> Result<(), DecodeError> {
    let mut rest = &message[..];
    while !rest.is_empty() {
        rest = if let Some((result, behind)) = delimited(RESULT_TAG, rest)
            && let Some((value, [])) = delimited(VALUE_TAG, result)
        {
            let result = Some(batch_get_result::Result::Value(message.slice_ref(value)));
            push(&mut answer.results, BatchGetResult { result }, rest, behind);
            behind
        } else {
            merge_field(answer, message, rest)?
        };
    }
    Ok(())
}

/// The content of the first field and what is behind it, if it is whole and has this tag.
#[inline]
fn delimited(tag: u8, fields: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = fields.strip_prefix(&[tag])?;
    let length = decode_varint(&mut rest).ok()?;
    rest.split_at_checked(usize::try_from(length).ok()?)
}

/// Adds the element that was the first field of `rest`; with the first one, room for as many of its size as fit.
#[inline]
fn push<T>(all: &mut Vec<T>, element: T, rest: &[u8], behind: &[u8]) {
    if all.is_empty() {
        all.reserve((rest.len() / (rest.len() - behind.len())).min(EXPECTED_MOST));
    }
    all.push(element);
}

/// Has prost merge the first field of `fields`, which lie in `message`; answers what is behind it.
fn merge_field<'a>(
    into: &mut impl Message,
    message: &Bytes,
    fields: &'a [u8],
) -> Result<&'a [u8], DecodeError> {
    let mut behind = fields;
    let (number, wire_type) = decode_key(&mut behind)?;
    skip_field(wire_type, number, &mut behind, DecodeContext::default())?;
    into.merge(message.slice_ref(&fields[..fields.len() - behind.len()]))?;
    Ok(behind)
}

#[cfg(test)]
mod tests {
    use batch_get_result::Result::{Error, Missing, Value};

    use super::*;
    use crate::v1;

    /// Of the message, of each beginning of it, and of it with each byte changed to others.
    fn is_as_with_prost<M: Message + Default + PartialEq + std::fmt::Debug>(
        message: &M,
        merge: fn(&mut M, &Bytes) -> Result<(), DecodeError>,
    ) {
        let check = |bytes: &[u8]| {
            let (bytes, mut ours) = (Bytes::copy_from_slice(bytes), M::default());
            let ours = merge(&mut ours, &bytes).ok().map(|()| ours);
            assert_eq!(ours, M::decode(bytes.clone()).ok(), "{bytes:?}");
        };
        let whole = message.encode_to_vec();
        check(&whole.repeat(2));
        for at in 0..whole.len() {
            check(&whole[..=at]);
            for byte in (0..40).chain([0x7f, 0x80, 0x92, 0xff]) {
                check(&[&whole[..at], &[byte], &whole[at + 1..]].concat());
            }
        }
    }

    #[test]
    fn frames_come_out_as_with_prost_however_they_are_damaged() {
        let keys = vec!["a".into(), Bytes::new(), vec![KEY_TAG; 130].into(), "last".into()];
        let routes = vec![v1::RouteHint { shard_id: 1, epoch: 2, node_id: 3 }];
        is_as_with_prost(&BatchGetRequest { id: 300, keys, routes }, merge_request);
    }

    #[test]
    fn answers_come_out_as_with_prost_however_they_are_damaged() {
        let error = v1::Error { message: "no".into(), ..Default::default() };
        let results = [
            Some(Value("\x10\x01\x10\x01".into())),
            Some(Missing(true)),
            Some(Value(Bytes::new())),
            None,
            Some(Error(error)),
            Some(Value(vec![VALUE_TAG; 130].into())),
        ];
        let results = results.map(|result| BatchGetResult { result }).to_vec();
        is_as_with_prost(
            &BatchGetResponse { id: 7, first: 64, results, done: true },
            merge_response,
        );
    }
}
