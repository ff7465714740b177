//! Rewrites what etcd's gateway accepts, but the JSON mapping of protobuf does not.

use prost_reflect::{Kind, MessageDescriptor};
use serde_json::Value;

/// Rewrites the messages in `body`, which have the type `message`. Returns `None` if it is no JSON.
pub(super) fn normalize(message: &MessageDescriptor, body: &[u8]) -> Option<Vec<u8>> {
    let mut rewritten = Vec::with_capacity(body.len());
    for json in serde_json::Deserializer::from_slice(body).into_iter() {
        let mut json = json.ok()?;
        rewrite(&Kind::Message(message.clone()), &mut json);
        serde_json::to_writer(&mut rewritten, &json).ok()?;
    }
    Some(rewritten)
}

/// Rewrites `json`, which has the type `kind` or is a list of it.
fn rewrite(kind: &Kind, json: &mut Value) {
    match (kind, &mut *json) {
        (_, Value::Array(items)) => items.iter_mut().for_each(|item| rewrite(kind, item)),
        (Kind::Message(message), Value::Object(fields)) => {
            for (name, value) in fields {
                let field = message.get_field_by_name(name);
                if let Some(field) = field.or_else(|| message.get_field_by_json_name(name)) {
                    rewrite(&field.kind(), value);
                }
            }
        }
        // The base64 command and Python's encodebytes break their lines.
        (Kind::Bytes, Value::String(text)) => text.retain(|c| !matches!(c, '\r' | '\n')),
        // A quoted number may have an exponent too.
        (Kind::Int64 | Kind::Uint64, Value::String(text)) => {
            if let Ok(number) = text.parse() {
                *json = Value::Number(number);
            }
        }
        _ => {}
    }
}
