//! Builds any message of the etcd API from its descriptor.

use super::values::Values;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, Value};

pub(super) fn message(descriptor: &MessageDescriptor, values: &mut Values) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    let has = |name: &str| descriptor.get_field_by_name(name).is_some();
    for field in descriptor.fields() {
        if let Some(oneof) = field.containing_oneof() {
            let name_of = |at| oneof.fields().nth(at).expect("in range").name().to_owned();
            if name_of(values.variant(oneof.name(), oneof.fields().len(), name_of)) != field.name()
            {
                continue;
            }
        }
        let name = match field.name() {
            "key" if has("range_end") => "start",
            // Both together are invalid.
            "value" if has("ignore_value") && values.flag("ignore_value") => continue,
            "lease" if has("ignore_lease") && values.flag("ignore_lease") => continue,
            name => name,
        };
        let kind = field.kind();
        let value = if field.is_list() {
            values.list(name, |values, length| {
                Value::List((0..length).map(|_| value(name, &kind, values)).collect())
            })
        } else {
            value(name, &kind, values)
        };
        message.set_field(&field, value);
    }
    message
}

fn value(name: &str, kind: &Kind, values: &mut Values) -> Value {
    match kind {
        Kind::Message(descriptor) => Value::Message(message(descriptor, values)),
        Kind::Enum(it) => {
            Value::EnumNumber(values.random(name).below(it.values().len() as u64) as i32)
        }
        Kind::Bool => Value::Bool(values.flag(name)),
        Kind::String => Value::String(values.text(name)),
        Kind::Bytes => Value::Bytes(values.text(name).into()),
        Kind::Int64 => Value::I64(values.number(name).cast_signed()),
        Kind::Uint64 => Value::U64(values.number(name)),
        other => Value::default_value(other),
    }
}

/// Adds gRPC's prefix to an encoded message.
pub(super) fn framed(message: &[u8]) -> Vec<u8> {
    [&[0], &(message.len() as u32).to_be_bytes()[..], message].concat()
}
