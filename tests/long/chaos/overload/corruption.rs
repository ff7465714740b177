//! Turns valid messages into malformed ones, or into ones that two parsers may read differently.

use super::protobuf::framed;
use super::values::LARGE_BYTES;
use crate::random::Random;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{Kind, MessageDescriptor};

/// Corrupts a gRPC `message` of the type `descriptor`, and adds its prefix.
pub(super) fn grpc(
    descriptor: &MessageDescriptor,
    message: Vec<u8>,
    random: &mut Random,
) -> Vec<u8> {
    let message = if random.chance(70) {
        // Protobuf merges concatenated messages, so their lists add up.
        let once = skeleton(descriptor, random.pick(&[1, 2, 8, 16]));
        once.repeat(random.pick(&[7_000, 100_000, LARGE_BYTES, LARGE_BYTES]) / once.len().max(1))
    } else {
        bytes(message, random)
    };
    match random.below(6) {
        0 | 1 => [framed(&[]), framed(&message)].concat(),
        2 => bytes(framed(&message), random),
        // The second field of the message claims one byte, but its own field takes all the rest.
        3 => framed(&[&[0x12, 1][..], &field(4, &message)].concat()),
        _ => framed(&message),
    }
}

/// A message of nothing but lists and nested messages, which are short to encode and large to hold.
fn skeleton(descriptor: &MessageDescriptor, depth: usize) -> Vec<u8> {
    let fields = descriptor.fields().filter(|_| depth > 0).filter_map(|it| {
        let content = match it.kind() {
            Kind::Message(nested) => skeleton(&nested, depth - 1),
            Kind::Enum(_) if it.is_list() => vec![0; 1_000],
            _ => Vec::new(),
        };
        (it.is_list() || !content.is_empty()).then(|| field(it.number(), &content))
    });
    fields.flatten().collect()
}

fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut out);
    encode_varint(content.len() as u64, &mut out);
    out.extend_from_slice(content);
    out
}

/// Inserts something large before one of the names or values in a JSON `message`.
pub(super) fn json(mut message: Vec<u8>, random: &mut Random) -> Vec<u8> {
    let places: Vec<_> =
        (1..message.len()).filter(|at| b":{[".contains(&message[at - 1])).collect();
    if places.is_empty() || random.chance(20) {
        return bytes(message, random);
    }
    let length = random.pick(&[7_000, LARGE_BYTES, LARGE_BYTES]);
    let inserted = match random.below(5) {
        // An error may quote this, with six bytes for each character.
        0..3 => format!("\"{}\"", "\u{7f}".repeat(length)),
        3 => "{},".repeat(length / 3),
        _ => "[".repeat(length),
    };
    let at = random.pick(&places);
    message.splice(at..at, inserted.bytes());
    message
}

/// Corrupts a `message` without regard to its format.
pub(super) fn bytes(mut message: Vec<u8>, random: &mut Random) -> Vec<u8> {
    // Types and lengths come first.
    let at = random.below(message.len().min(24) as u64) as usize;
    match random.below(3) {
        0 => message.truncate(at.max(message.len() / 2)),
        1 if at < message.len() => message[at] ^= 1 << random.below(8),
        // As a variable-length integer, this announces 40,000 elements.
        _ => drop(message.splice(at.., [0xc0, 0xb8, 2].into_iter().chain(vec![0; LARGE_BYTES]))),
    }
    message
}
