//! The lengths of the parts of etcd's watch events and items. The API encodes them with these, and
//! the driver measures a large revision with them, before it has read the cold values.

use prost::Message as _;
use raft_kv_backup::etcd_messages::numbers;
use raft_kv_etcd_api::mvccpb::{Event, event::EventType};
use raft_kv_protocol::api::{Item, KeyChange};

/// The length of a field with a tag of one byte, and with content of this length.
pub(crate) fn field_length(content: usize) -> usize {
    1 + prost::length_delimiter_len(content) + content
}

/// The length of `item` as a `KeyValue`. Its value has `cold_bytes` more than are in memory.
pub(crate) fn item_length(item: &Item, cold_bytes: usize) -> usize {
    let value_bytes = item.value.as_ref().map_or(0, |value| value.len()) + cold_bytes;
    // Protobuf leaves an empty value out.
    let value_field = if value_bytes > 0 { field_length(value_bytes) } else { 0 };
    numbers(item).encoded_len() + field_length(item.key.len()) + value_field
}

/// The event for `change`, without its items.
pub(crate) fn bare_event(change: &KeyChange) -> Event {
    let kind = if change.item.value.is_some() { EventType::Put } else { EventType::Delete };
    Event { r#type: kind.into(), ..Event::default() }
}

/// The length of `change` as an `Event`. `cold_bytes` is for its item, and for the previous one.
pub(crate) fn event_length(change: &KeyChange, cold_bytes: [usize; 2]) -> usize {
    let mut length = bare_event(change).encoded_len();
    length += field_length(item_length(&change.item, cold_bytes[0]));
    if let Some(previous) = &change.previous {
        length += field_length(item_length(previous, cold_bytes[1]));
    }
    length
}
