//! Recognizes secrets, and masks those that are not protobuf.
//!
//! The mask protects against onlookers and screenshots. Only permissions keep a value from a user.

use super::{DECODED_BYTES_MAX, Line};
use crate::{escape, kubernetes};
use serde_json::Value as Json;

/// The fields of a Secret in JSON that are shown, and those of its metadata.
const PUBLIC: [&str; 4] = ["apiVersion", "kind", "type", "immutable"];
const PUBLIC_METADATA: [&str; 4] = ["name", "namespace", "uid", "creationTimestamp"];

/// Whether a value is in a folder named `secrets`, is a Kubernetes Secret, or contains the manifest
/// of one. The checks need no valid encoding, so a corrupt Secret is masked too.
pub(super) fn is_secret(key: &[u8], value: &[u8]) -> bool {
    let is_in_folder = key.rsplit(|byte| *byte == b'/').skip(1).any(|name| name == b"secrets");
    let is_protobuf = value.strip_prefix(kubernetes::MAGIC).is_some_and(|envelope| {
        envelope.windows(8).take(32).any(|field| field == b"\x12\x06Secret")
    });
    is_in_folder || is_protobuf || has_manifest(value)
}

/// Looks for the words of a manifest in JSON or YAML, which may be quoted within a string. A mere
/// reference to a Secret has no data.
pub(super) fn has_manifest(value: &[u8]) -> bool {
    let (mut has_kind, mut has_data, mut previous) = (false, false, &[][..]);
    for word in value.split(|byte| !byte.is_ascii_alphanumeric()).filter(|it| !it.is_empty()) {
        has_kind |= is_name(previous, b"kind") && matches!(word, b"Secret" | b"SecretList");
        has_data |= is_name(word, b"data") || is_name(word, b"stringData");
        previous = word;
    }
    has_kind && has_data
}

/// Whether `word` is `name`. It may start with the letter of an escaped line break, or with the
/// last byte of a protobuf field's length.
fn is_name(word: &[u8], name: &[u8]) -> bool {
    word.strip_suffix(name).is_some_and(|start| start.len() <= 1)
}

/// The public fields of a Secret in JSON, and the names of the others. Any other value is masked as
/// a whole.
pub(super) fn outline(value: &[u8]) -> Vec<Line> {
    let json = (value.len() <= DECODED_BYTES_MAX).then(|| serde_json::from_slice(value).ok());
    let Some(secret) = json.flatten().filter(|json: &Json| json["kind"] == "Secret") else {
        return vec![Line::masked("masked:", value)];
    };
    let mut lines = Vec::new();
    add_fields(&secret, &[], &mut lines);
    lines
}

/// Adds the fields of the object at `path`. Only fixed paths are entered, which bounds the depth.
fn add_fields(object: &Json, path: &[&str], lines: &mut Vec<Line>) {
    for (name, value) in object.as_object().into_iter().flatten() {
        let label = format!("{}{}:", "  ".repeat(path.len()), escape::label(name.as_bytes()));
        let path = [path, &[name]].concat();
        let (is_entered, is_public) = match path[..] {
            ["metadata" | "data" | "stringData"] => (true, false),
            ["metadata", "labels" | "annotations"] => (true, false),
            [name] => (false, PUBLIC.contains(&name)),
            ["metadata", name] => (false, PUBLIC_METADATA.contains(&name)),
            _ => (false, path[..2] == ["metadata", "labels"]),
        };
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        if is_entered && value.is_object() {
            lines.push(Line::new(label));
            add_fields(value, &path, lines);
        } else if is_public {
            lines.push(Line::new(format!("{label} {}", escape::label(text.as_bytes()))));
        } else {
            lines.push(Line::masked(&label, text.as_bytes()));
        }
    }
}
