//! Measures a request before it is decoded, because an element of a list takes up to 300 times more
//! memory than its encoding.
//!
//! The decoder must see nothing that the measurement has not. So the walk follows the descriptors
//! from which the decoder was generated, and refuses what it cannot follow. Skipping that would not
//! do: prost decodes a field that overruns its enclosing message in full before it notices.

use super::framing::{PREFIX_BYTES, framed_length};
use super::gateway::{grpc_path, methods};
use hashbrown::HashMap;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{Kind, MessageDescriptor};
use raft_kv_net::websocket::invalid;
use raft_kv_protocol::error::Error;
use std::sync::LazyLock;

/// How deeply protobuf messages may nest before prost rejects them.
const NESTING_MAX: usize = 100;

/// The type of each method's requests, by its path.
static INPUTS: LazyLock<HashMap<String, MessageDescriptor>> =
    LazyLock::new(|| methods().map(|method| (grpc_path(&method), method.input())).collect());

/// Returns the most list elements that one of the gRPC messages in `body` has. A message that is
/// compressed, cut off or for an unknown `path` has none, because it is never decoded.
///
/// # Errors
/// [`Error::Invalid`] if a message is malformed.
pub(crate) fn most_elements(path: &str, mut body: &[u8]) -> Result<usize, Error> {
    let (Some(input), mut most) = (INPUTS.get(path), 0) else { return Ok(0) };
    while let Some(framed @ [0, ..]) = framed_length(body).and_then(|it| body.split_off(..it)) {
        let malformed = || invalid("the request is not a valid protobuf message; check the client");
        most = count(input, &framed[PREFIX_BYTES..], 0).ok_or_else(malformed)?.max(most);
    }
    Ok(most)
}

fn count(descriptor: &MessageDescriptor, mut message: &[u8], depth: usize) -> Option<usize> {
    let mut elements = 0;
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).ok().filter(|_| depth <= NESTING_MAX)?;
        let mut content = &[][..];
        if wire_type == WireType::LengthDelimited {
            let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            content = message.split_off(..length)?;
        } else {
            skip_field(wire_type, number, &mut message, DecodeContext::default()).ok()?;
        }
        let Some(field) = descriptor.get_field(number) else { continue };
        elements += usize::from(field.is_list());
        elements += match field.kind() {
            Kind::Message(nested) => count(&nested, content, depth + 1)?,
            Kind::String | Kind::Bytes => 0,
            // In a packed list, each byte can be a number.
            _ => content.len(),
        };
    }
    Some(elements)
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use raft_kv_etcd_api::etcdserverpb::{Compare, RequestOp, TxnRequest, request_op};

    const TXN: &str = "/etcdserverpb.KV/Txn";

    fn framed(message: &[u8]) -> Vec<u8> {
        [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
    }

    #[test]
    fn nested_and_packed_elements_are_counted_in_every_message() {
        let txn = |success| TxnRequest {
            compare: vec![Compare::default(); 2],
            success,
            failure: vec![RequestOp::default()],
        };
        let nested = RequestOp { request: Some(request_op::Request::RequestTxn(txn(vec![]))) };
        let unknown_number = [0x78, 1];
        let encoded = [&unknown_number[..], &txn(vec![nested; 2]).encode_to_vec()].concat();
        assert_eq!(most_elements(TXN, &[framed(&[]), framed(&encoded)].concat()), Ok(5 + 2 * 3));
        let three_filters = framed(&[0x0a, 5, 0x2a, 3, 0, 0, 0]);
        assert_eq!(most_elements("/etcdserverpb.Watch/Watch", &three_filters), Ok(4));
    }

    #[test]
    fn field_that_overruns_its_message_is_refused() {
        let overrun = framed(&[0x12, 1, 0x22, 2, 0x0a, 0]);
        assert!(matches!(most_elements(TXN, &overrun), Err(Error::Invalid { .. })));
    }
}
