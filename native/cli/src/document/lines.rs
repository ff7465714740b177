//! JSON Lines, the format that holds any key and value.
//!
//! An export has each `name` without the prefix, so that it can be applied to another one. The page
//! and `raft-cli --json list` write a whole `key` instead.

use super::entry::{Document, Entry, at, malformed};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::LeaseId;
use raft_kv_protocol::text;
use serde::{Deserialize, Serialize};
use std::ops::Not;

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Line {
    #[serde(with = "text::option")]
    name: Option<Bytes>,
    #[serde(with = "text::option", skip_serializing)]
    key: Option<Bytes>,
    #[serde(with = "text::option")]
    value: Option<Bytes>,
    #[serde(skip_serializing)]
    lease: Option<LeaseId>,
    /// These mark both ends of an export, so that a missing end can be noticed.
    #[serde(skip_serializing_if = "Not::not")]
    first: bool,
    #[serde(skip_serializing_if = "Not::not")]
    last: bool,
}

pub(super) fn read(text: &str, prefix: &[u8]) -> Result<Document, String> {
    let (mut document, mut end, mut is_open) = (Document::default(), 0, false);
    for source in text.split_inclusive('\n') {
        let offset = end;
        end += source.len();
        if source.trim().is_empty() {
            continue;
        }
        let line: Line = serde_json::from_str(source.trim_end()).map_err(|error| {
            let message = error.to_string();
            // The message about a wrong type would repeat the value, which may be a secret.
            let cause = if error.is_data() {
                "expected an object whose name, key and value are strings"
            } else {
                message.rsplit_once(" at line ").map_or(&*message, |(cause, _)| cause)
            };
            malformed("JSON Lines", text, offset + error.column().saturating_sub(1), cause)
        })?;
        is_open = (is_open || line.first) && !line.last;
        document.may_lack_secrets |= line.key.is_some();
        let entry = match (line.name, line.key, line.value) {
            (Some(name), None, Some(value)) => Ok(Entry::new(name, value)),
            (None, Some(key), Some(value)) => Entry::of_key(&key, value, prefix),
            _ => Err(r#"expected a value, and a name or a key; write {"name": "a", "value": "1"}"#
                .into()),
        };
        let entry = entry.map_err(|problem| at(text, offset, problem))?;
        match line.lease {
            Some(_) => document.leased += 1,
            None => document.entries.push(Entry { offset, ..entry }),
        }
    }
    document.doubt = is_open.then_some("it lacks the line with which an export ends");
    Ok(document)
}

pub(super) fn write(entries: &[Entry]) -> String {
    let mut text = Vec::new();
    for (index, Entry { name, value, .. }) in entries.iter().enumerate() {
        let (name, value) = (Some(name.clone()), Some(value.clone()));
        let (first, last) = (index == 0, index + 1 == entries.len());
        let line = Line { name, value, first, last, ..Line::default() };
        serde_json::to_writer(&mut text, &line).expect("a line is JSON");
        text.push(b'\n');
    }
    String::from_utf8(text).expect("JSON is UTF-8")
}
