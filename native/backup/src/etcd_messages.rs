//! Keys and permissions as etcd's protobuf messages, which its snapshots share with its API.

use raft_kv_etcd_api::authpb::{self, permission::Type};
use raft_kv_etcd_api::mvccpb::KeyValue;
use raft_kv_protocol::api::{Access, Item, KeyRange, Permission};
use raft_kv_protocol::bytes::Bytes;

/// Copies bytes out of a request, so that the store does not keep the connection's buffer alive.
#[inline]
pub fn copied(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// Puts the store's bytes into a response. Short ones are copied, which takes less memory.
#[inline]
pub fn shared(bytes: Bytes) -> prost::bytes::Bytes {
    if bytes.len() <= size_of::<Bytes>() {
        return prost::bytes::Bytes::copy_from_slice(&bytes);
    }
    prost::bytes::Bytes::from_owner(bytes)
}

/// The keys that a message selects with `start` and `range_end`.
#[inline]
pub fn key_range(start: Bytes, range_end: &[u8]) -> KeyRange {
    match range_end {
        [] => KeyRange::Key(start),
        [0] => KeyRange::From(start),
        end => KeyRange::Between { start, end: copied(end) },
    }
}

/// The message for an item.
#[inline]
pub fn key_value(item: Item) -> KeyValue {
    let numbers = numbers(&item);
    KeyValue { key: shared(item.key), value: item.value.map(shared).unwrap_or_default(), ..numbers }
}

/// An item without its key and its value.
#[inline]
pub fn numbers(item: &Item) -> KeyValue {
    KeyValue {
        create_revision: item.create_revision.0.cast_signed(),
        mod_revision: item.mod_revision.0.cast_signed(),
        version: item.version.cast_signed(),
        lease: item.lease.map_or(0, |lease| lease.0.cast_signed()),
        ..KeyValue::default()
    }
}

/// Returns `None` for an unknown type. The store checks the range.
/// The permission in a message, or `None` if its type is unknown.
pub fn permission(message: &authpb::Permission) -> Option<Permission> {
    let access = match Type::try_from(message.perm_type).ok()? {
        Type::Read => Access::Read,
        Type::Write => Access::Write,
        Type::Readwrite => Access::ReadWrite,
    };
    let keys = key_range(copied(&message.key), &message.range_end);
    Some(Permission { access, keys })
}

/// The message for a permission.
pub fn permission_message(Permission { access, keys }: Permission) -> authpb::Permission {
    let perm_type = match access {
        Access::Read => Type::Read,
        Access::Write => Type::Write,
        Access::ReadWrite => Type::Readwrite,
    };
    let range_end = match &keys {
        KeyRange::Key(_) => Bytes::new(),
        keys => keys.end().unwrap_or_else(|| "\0".into()),
    };
    authpb::Permission {
        perm_type: perm_type.into(),
        key: shared(keys.start().clone()),
        range_end: shared(range_end),
    }
}
