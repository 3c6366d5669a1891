//! [`Codec`]: prost's, with a look at the size of a batch frame before it is decoded, and a [quicker way](gets) for BatchGet.
//!
//! Why the look: an empty key or operation is two bytes on the wire and up to a hundred times that in memory, so one message
//! of 16 MiB could take gigabytes before its limit is checked.
//!
//! Invariant: what it refuses, the [checks](crate::check) would refuse too.

mod gets;

use std::any::{Any, TypeId};
use std::marker::PhantomData;

use bytes::Buf as _;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, skip_field};
use tonic::Status;
use tonic::codec::{self, DecodeBuf};
use tonic_prost::ProstEncoder;

use crate::check::check_count;
use crate::{ApiError, v1};

/// A shorter message cannot become large, and is not looked at.
const HARMLESS_BYTES: usize = 16 << 10;

/// A repeated field of a frame.
struct Repeated {
    name: &'static str,
    number: u32,
    /// Of numbers, which may come many to a field.
    is_packed: bool,
}

const OF_GETS: &[Repeated] = &[
    Repeated { name: "keys", number: 2, is_packed: false },
    Repeated { name: "routes", number: 3, is_packed: false },
];
const OF_PUTS: &[Repeated] = &[
    Repeated { name: "operations", number: 2, is_packed: false },
    Repeated { name: "routes", number: 5, is_packed: false },
    Repeated { name: "serial_offsets", number: 6, is_packed: true },
];

/// Of all our services: it encodes `T` and decodes `U`.
pub(crate) struct Codec<T, U>(PhantomData<(T, U)>);

/// Of a [`Codec`].
pub(crate) struct Decoder<U>(PhantomData<U>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> codec::Codec for Codec<T, U>
where
    T: Message + 'static,
    U: Message + Default + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = Decoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::default()
    }

    fn decoder(&mut self) -> Self::Decoder {
        Decoder(PhantomData)
    }
}

impl<U: Message + Default + 'static> codec::Decoder for Decoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        if message.remaining() > HARMLESS_BYTES {
            // tonic has a message in one piece.
            check_counts::<U>(message.chunk()).map_err(|error| error.to_status())?;
        }
        let mut item = U::default();
        let mut whole = || message.copy_to_bytes(message.remaining());
        let any: &mut dyn Any = &mut item;
        let merged = if let Some(frame) = any.downcast_mut() {
            gets::merge_request(frame, &whole())
        } else if let Some(answer) = any.downcast_mut() {
            gets::merge_response(answer, &whole())
        } else {
            item.merge(message)
        };
        // As gRPC's list of status codes has it for what cannot be parsed.
        merged.map(|()| Some(item)).map_err(|error| Status::internal(error.to_string()))
    }
}

/// Refuses the encoding of a frame with too many of anything.
fn check_counts<U: 'static>(message: &[u8]) -> Result<(), ApiError> {
    let fields = match TypeId::of::<U>() {
        kind if kind == TypeId::of::<v1::BatchGetRequest>() => OF_GETS,
        kind if kind == TypeId::of::<v1::BatchPutRequest>() => OF_PUTS,
        _ => return Ok(()),
    };
    let mut counts = [0; OF_PUTS.len()];
    for (number, wire_type, bytes) in fields_of(message) {
        if let Some(at) = fields.iter().position(|field| field.number == number) {
            counts[at] += match wire_type {
                // Each varint ends with a byte below 128; the first is the length.
                WireType::LengthDelimited if fields[at].is_packed => {
                    bytes.iter().filter(|byte| **byte < 0x80).count() - 1
                }
                _ => 1,
            };
        }
    }
    fields.iter().zip(counts).try_for_each(|(field, count)| check_count(field.name, count))
}

/// The fields of a message, as far as it is well formed: prost stops there too, and says why.
fn fields_of(mut rest: &[u8]) -> impl Iterator<Item = (u32, WireType, &[u8])> {
    std::iter::from_fn(move || {
        let (number, wire_type) = decode_key(rest.has_remaining().then_some(&mut rest)?).ok()?;
        let field = rest;
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
        Some((number, wire_type, &field[..field.len() - rest.len()]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MAX_BATCH_OPERATIONS as MOST;

    fn refused<U: Message + 'static>(frame: &U) -> Option<String> {
        check_counts::<U>(&frame.encode_to_vec()).err().map(|error| error.message)
    }

    #[test]
    fn each_repeated_field_of_a_frame_is_counted_without_being_decoded() {
        for count in [MOST, MOST + 1] {
            let (gets, puts) = (v1::BatchGetRequest::default, v1::BatchPutRequest::default);
            let routes = || vec![v1::RouteHint::default(); count];
            let operations = vec![v1::BatchOperation::default(); count];
            let found = [
                ("keys", refused(&v1::BatchGetRequest { keys: vec!["".into(); count], ..gets() })),
                ("routes", refused(&v1::BatchGetRequest { routes: routes(), ..gets() })),
                ("operations", refused(&v1::BatchPutRequest { operations, ..puts() })),
                ("routes", refused(&v1::BatchPutRequest { routes: routes(), ..puts() })),
                (
                    "serial_offsets",
                    refused(&v1::BatchPutRequest { serial_offsets: vec![300; count], ..puts() }),
                ),
            ];
            for (field, found) in found {
                let expected = format!("{field}: 4097 is above the limit of 4096 in one frame");
                assert_eq!(found, (count > MOST).then_some(expected));
            }
        }
    }

    #[test]
    fn other_messages_and_broken_ones_are_left_to_prost() {
        let entries = vec![v1::Entry::default(); 2 * MOST];
        assert_eq!(refused(&v1::BatchScanResponse { entries, ..Default::default() }), None);
        for broken in [&[0x12, 0x7f, 1][..], &[0x32, 0x80], &[0xff; 20], &[0x07]] {
            assert!(check_counts::<v1::BatchPutRequest>(broken).is_ok());
        }
    }
}
