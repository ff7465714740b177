//! Encodes watch events and the items of a range, piece by piece and without copying large values.
//!
//! A protobuf message is the concatenation of its fields in any order, so events can be appended as
//! they arrive, and a value can stay in the store's buffer, which all watchers share.

use super::convert;
use super::framing::Encoded;
use crate::event_layout::{bare_event, event_length, field_length, item_length};
use crate::inbox::FRAGMENT_BYTES_MAX;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use raft_kv_etcd_api::etcdserverpb::RangeResponse;
use raft_kv_protocol::api::{Item, KeyChange};

// The numbers of `WatchResponse.events`, `Event.kv`, `Event.prev_kv`, and the key and the value.
const EVENTS: u32 = 11;
const KV: u32 = 2;
const PREV_KV: u32 = 3;
const KEY: u32 = 1;
const VALUE: u32 = 5;

// The numbers of `RangeResponse.kvs` and `RangeStreamResponse.range_response`.
const KVS: u32 = 2;
const RANGE_RESPONSE: u32 = 1;

fn begin_field(out: &mut Encoded, number: u32, content: usize) {
    encode_key(number, WireType::LengthDelimited, out.tail());
    encode_varint(content as u64, out.tail());
}

/// Appends an event to the last of `fragments`, or to a new one. A fragment has at least one event.
pub(super) fn append_event(
    fragments: &mut Vec<Encoded>,
    change: &KeyChange,
    allows_fragments: bool,
) {
    let length = event_length(change, [0; 2]);
    let has_room = |last: &mut Encoded| {
        !allows_fragments || last.len() + field_length(length) <= FRAGMENT_BYTES_MAX
    };
    let mut out = fragments.pop_if(has_room).unwrap_or_default();
    begin_field(&mut out, EVENTS, length);
    out.push_fields(&bare_event(change));
    append_item(&mut out, KV, &change.item);
    if let Some(previous) = &change.previous {
        append_item(&mut out, PREV_KV, previous);
    }
    fragments.push(out);
}

fn append_item(out: &mut Encoded, number: u32, item: &Item) {
    begin_field(out, number, item_length(item, 0));
    out.push_fields(&convert::numbers(item));
    begin_field(out, KEY, item.key.len());
    out.push_shared(&item.key);
    if let Some(value) = &item.value
        && !value.is_empty()
    {
        begin_field(out, VALUE, value.len());
        out.push_shared(value);
    }
}

/// Encodes `response` with `items` as its `kvs`. For a stream, wraps it in a `RangeStreamResponse`.
pub(super) fn encode_range(response: &RangeResponse, items: Vec<Item>, is_stream: bool) -> Encoded {
    let mut out = Encoded::default();
    if is_stream {
        let length: usize = items.iter().map(|item| field_length(item_length(item, 0))).sum();
        begin_field(&mut out, RANGE_RESPONSE, response.encoded_len() + length);
    }
    out.push_fields(response);
    for item in items {
        append_item(&mut out, KVS, &item);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::super::framing::PREFIX_BYTES;
    use super::*;
    use raft_kv_etcd_api::etcdserverpb::WatchResponse;
    use raft_kv_etcd_api::mvccpb::{Event, event::EventType};
    use raft_kv_protocol::id::{LeaseId, Revision};

    fn item(value_bytes: Option<usize>) -> Item {
        let (key, value) = ("key".into(), value_bytes.map(|bytes| vec![7; bytes].into()));
        let (create_revision, mod_revision) = (Revision(1), Revision(300));
        Item { key, value, create_revision, mod_revision, version: 2, lease: Some(LeaseId(9)) }
    }

    fn events(fragment: Encoded) -> Vec<Event> {
        let bytes = fragment.into_segments().concat();
        WatchResponse::decode(&bytes[PREFIX_BYTES..]).unwrap().events
    }

    #[test]
    fn events_decode_to_their_items_and_large_values_are_not_copied() {
        for (kind, bytes) in
            [(EventType::Delete, None), (EventType::Put, Some(0)), (EventType::Put, Some(200))]
        {
            let (item, previous, mut fragments) = (item(bytes), item(Some(70_000)), Vec::new());
            let change = KeyChange { item: item.clone(), previous: Some(previous.clone()) };
            append_event(&mut fragments, &change, false);
            assert_eq!(fragments[0].len(), field_length(event_length(&change, [0; 2])));
            let (mut draft, mut cold_bytes) = (change.clone(), [0; 2]);
            for (item, cold) in
                [&mut draft.item].into_iter().chain(&mut draft.previous).zip(&mut cold_bytes)
            {
                *cold = item.value.as_mut().map_or(0, |value| std::mem::take(value).len());
            }
            assert_eq!(fragments[0].len(), field_length(event_length(&draft, cold_bytes)));
            let value = previous.value.as_ref().unwrap().as_ptr();
            assert!(fragments[0].clone().into_segments().iter().any(|it| it.as_ptr() == value));
            let [kv, prev_kv] = [item, previous].map(convert::key_value).map(Some);
            assert_eq!(events(fragments.remove(0)), [Event { r#type: kind.into(), kv, prev_kv }]);
        }
    }

    #[test]
    fn fragments_fit_the_message_limit_unless_one_event_exceeds_it() {
        let mut fragments = Vec::new();
        for kibibytes in [1_000, 1_000, 100, 3_000, 1] {
            let change = KeyChange { item: item(Some(kibibytes << 10)), previous: None };
            append_event(&mut fragments, &change, true);
        }
        assert_eq!(
            fragments.into_iter().map(|it| events(it).len()).collect::<Vec<_>>(),
            [2, 1, 1, 1]
        );
    }
}
