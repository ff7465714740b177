//! Converts the gateway's responses from protobuf to JSON.
//!
//! A [`DynamicMessage`] takes about a kilobyte for each key, so a large response is converted piece
//! by piece, and off the HTTP threads.

use crate::inbox::Hold;
use crate::net::limits::Usage;
use prost::bytes::Bytes;
use prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, SerializeOptions};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::Status;

/// A message of up to this many bytes is converted in one piece, on the calling thread.
const PIECE_BYTES_MAX: usize = 32 << 10;

/// How long a large response waits for room. After that, sending it evicts slow clients.
const ROOM_TIMEOUT: Duration = Duration::from_secs(10);

/// Held while a response without a [`Hold`] is converted, so that those occupy at most one thread.
static CONVERTING: Semaphore = Semaphore::const_new(1);

/// Converts a `message` of the type `descriptor` for the connection with this `usage`.
pub(super) async fn convert(
    descriptor: MessageDescriptor,
    message: Bytes,
    usage: Option<Usage>,
    hold: Option<Hold>,
) -> Result<String, Status> {
    let length = message.len();
    let to_json = move || {
        let mut json = Vec::new();
        write_message(&descriptor, &message, &mut json)?;
        String::from_utf8(json).map_err(internal)
    };
    if length <= PIECE_BYTES_MAX {
        return to_json();
    }
    let (permit, charge) = if hold.is_some() {
        (None, None)
    } else {
        let charge = usage.as_ref().map(|usage| usage.force_charge(length));
        (CONVERTING.acquire().await.ok(), charge)
    };
    // The thread holds the guards, because it continues if the client goes away.
    let converting = spawn_blocking(move || {
        let _guards = (permit, charge);
        to_json().map(|json| (json, hold))
    });
    let (json, hold) = converting.await.map_err(internal)??;
    if let Some(usage) = usage.filter(|_| hold.is_some()) {
        let _ = timeout(ROOM_TIMEOUT, usage.limits().wait_for_room(json.len())).await;
    }
    Ok(json)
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
