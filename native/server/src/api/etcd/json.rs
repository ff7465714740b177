//! Converts the gateway's responses from protobuf to JSON.
//!
//! A [`DynamicMessage`] takes about a kilobyte for each key, so a large response is converted piece
//! by piece.

use prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, SerializeOptions};
use tonic::Status;

/// A message of up to this many bytes is converted in one piece.
const PIECE_BYTES_MAX: usize = 32 << 10;

/// Converts a `message` of the type `descriptor`.
pub(super) fn convert(descriptor: &MessageDescriptor, message: &[u8]) -> Result<String, Status> {
    let mut json = Vec::with_capacity(message.len() * 3 / 2 + 256);
    write_message(descriptor, message, &mut json)?;
    String::from_utf8(json).map_err(internal)
}

/// Appends `message` to `json`. The elements of a list must be adjacent, as prost encodes them.
fn write_message(
    descriptor: &MessageDescriptor,
    mut message: &[u8],
    json: &mut Vec<u8>,
) -> Result<(), Status> {
    if message.len() <= PIECE_BYTES_MAX {
        return write_whole(descriptor, message, json);
    }
    json.push(b'{');
    while !message.is_empty() {
        let (number, mut encoded) = split_field(&mut message)?;
        let field = descriptor.get_field(number).ok_or_else(|| internal("unknown field"))?;
        if let (Kind::Message(element), false) = (field.kind(), field.is_map()) {
            let (open, close) = if field.is_list() { ("[", "],") } else { ("", ",") };
            json.extend(format!("\"{}\":{open}", field.name()).bytes());
            while !encoded.is_empty() {
                decode_key(&mut encoded).map_err(internal)?;
                let length = decode_varint(&mut encoded).map_err(internal)? as usize;
                let content = encoded.split_off(..length).ok_or_else(|| internal("cut off"))?;
                write_message(&element, content, json)?;
                json.push(b',');
            }
            json.pop();
            json.extend(close.bytes());
        } else {
            // Converts a message that has only this field, and removes its braces.
            let start = json.len();
            write_whole(descriptor, encoded, json)?;
            json.remove(start);
            json.pop();
            json.extend((json.len() > start).then_some(b','));
        }
    }
    json.pop_if(|last| *last == b',');
    json.push(b'}');
    Ok(())
}

/// Splits off the first field with all its elements, and returns its number and its encoding.
fn split_field<'a>(message: &mut &'a [u8]) -> Result<(u32, &'a [u8]), Status> {
    let whole = *message;
    let (first, _) = decode_key(&mut { whole }).map_err(internal)?;
    let mut rest = whole;
    while !rest.is_empty() {
        let (number, kind) = decode_key(&mut rest).map_err(internal)?;
        if number != first {
            break;
        }
        skip_field(kind, number, &mut rest, DecodeContext::default()).map_err(internal)?;
        *message = rest;
    }
    Ok((first, &whole[..whole.len() - message.len()]))
}

fn write_whole(
    descriptor: &MessageDescriptor,
    message: &[u8],
    json: &mut Vec<u8>,
) -> Result<(), Status> {
    let message = DynamicMessage::decode(descriptor.clone(), message).map_err(internal)?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut serializer = serde_json::Serializer::new(json);
    message.serialize_with_options(&mut serializer, &options).map_err(internal)
}

fn internal(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}
