//! Shows the protobuf objects that Kubernetes stores as an outline that resembles YAML.

use super::schema::{self, Field, Message};
use super::{Line, secret};
use crate::escape;
use crate::kubernetes::Envelope;
use crate::protobuf::{Content, Fields};
use jiff::Timestamp;

/// Deeper messages are shown as bytes, which bounds the recursion.
const DEPTH_MAX: usize = 24;

/// The outline ends after this many lines.
const LINES_MAX: usize = 50_000;

/// How much of a binary field is shown.
const BINARY_BYTES_MAX: usize = 256;

/// The type of a field that the schema does not list.
const UNKNOWN: &str = "*";

/// The kind and the name.
pub(super) fn title(object: &Envelope<'_>) -> String {
    let name = Fields::parse(object.fields.bytes(1)).map(|metadata| metadata.bytes(1));
    format!("{} {}", escape::label(object.kind), escape::label(name.unwrap_or_default()))
}

/// Masking hides all fields that have no known meaning, and the values of all maps but labels.
/// These include a Secret's data, and the annotation in which kubectl keeps a copy of it.
pub(super) fn outline(object: &Envelope<'_>, is_masked: bool) -> Vec<Line> {
    let api_version = escape::label(object.api_version);
    let kind = escape::label(object.kind);
    let mut outline = Outline { lines: Vec::new(), is_masked };
    outline.push(0, &format!("apiVersion: {api_version}"));
    outline.push(0, &format!("kind: {kind}"));
    let message = schema::message(&format!("{api_version}/{kind}"));
    outline.message(0, message.or(schema::message("Unknown")), object.fields.clone());
    if outline.is_full() {
        outline.lines.push(Line::new("… The rest is too long. Show the value as hex.".into()));
    }
    outline.lines
}

struct Outline {
    lines: Vec<Line>,
    is_masked: bool,
}

impl Outline {
    fn is_full(&self) -> bool {
        self.lines.len() >= LINES_MAX
    }

    fn push(&mut self, depth: usize, text: &str) {
        if !self.is_full() {
            self.lines.push(Line::new("  ".repeat(depth) + text));
        }
    }

    fn mask(&mut self, depth: usize, label: &str, content: Content<'_>) {
        let label = "  ".repeat(depth) + label;
        self.lines.push(match content {
            Content::Number(number) => Line::masked(&label, &number.to_le_bytes()),
            Content::Bytes(bytes) => Line::masked(&label, bytes),
        });
    }

    fn message(&mut self, depth: usize, message: Option<&Message>, fields: Fields<'_>) {
        let mut previous = 0;
        for (number, content) in fields {
            if self.is_full() {
                return;
            }
            let is_first = std::mem::replace(&mut previous, number) != number;
            let known = message.and_then(|fields| fields.iter().find(|it| it.0 == number));
            let Some(&(_, Field { name, kind })) = known else {
                self.field(depth, &format!("{number}:"), UNKNOWN, content);
                continue;
            };
            let element = kind.trim_matches(['[', ']', '{', '}']);
            if element == kind {
                // Go's encoder also writes the strings and times that are not set. Like kubectl,
                // the outline omits managedFields, which would bury every change in a diff.
                let is_unset = content == Content::Bytes(&[]) && matches!(kind, "" | "time");
                if !is_unset && kind != "omitted" {
                    self.field(depth, &format!("{name}:"), kind, content);
                }
                continue;
            }
            if is_first {
                self.push(depth, &format!("{name}:"));
            }
            if kind.starts_with('[') {
                self.list_element(depth, element, content);
            } else {
                self.map_entry(depth + 1, element, content, self.is_masked && name != "labels");
            }
        }
    }

    fn list_element(&mut self, depth: usize, kind: &str, content: Content<'_>) {
        let start = self.lines.len();
        self.field(depth, "-", kind, content);
        // A message begins on the line of its dash.
        if let [dash, first, ..] = &mut self.lines[start..]
            && dash.text.ends_with('-')
        {
            first.text.replace_range(..dash.text.len(), &dash.text);
            self.lines.remove(start);
        }
    }

    fn map_entry(&mut self, depth: usize, kind: &str, content: Content<'_>, is_masked: bool) {
        let Some(entry) = as_message(content) else {
            return self.field(depth, "?:", UNKNOWN, content);
        };
        let (label, value) = (escape::label(entry.bytes(1)) + ":", Content::Bytes(entry.bytes(2)));
        if is_masked {
            self.mask(depth, &label, value);
        } else {
            self.field(depth, &label, kind, value);
        }
    }

    /// Adds a line that starts with `label`, and the lines of the field's own fields or text.
    fn field(&mut self, depth: usize, label: &str, kind: &str, content: Content<'_>) {
        let (message, fields) = (schema::message(kind), as_message(content));
        let is_malformed = message.is_some() && (fields.is_none() || depth >= DEPTH_MAX);
        if self.is_masked && (matches!(kind, "?" | UNKNOWN) || is_malformed) {
            return self.mask(depth, label, content);
        }
        let is_message = message.is_some() || kind == "?";
        let text = match (kind, content, fields) {
            ("bool", Content::Number(number), _) => (number != 0).to_string(),
            (_, Content::Number(number), _) => number.cast_signed().to_string(),
            ("time", _, Some(time)) => format_time(time.number(1), time.number(2)),
            ("quantity", _, Some(quantity)) => escape::label(quantity.bytes(1)),
            ("intOrString", _, Some(it)) if it.number(1) == 1 => escape::label(it.bytes(3)),
            ("intOrString", _, Some(it)) => it.number(2).cast_signed().to_string(),
            (_, Content::Bytes(bytes), Some(fields))
                if depth < DEPTH_MAX && (is_message || (kind == UNKNOWN && !is_word(bytes))) =>
            {
                self.push(depth, label);
                let end = self.lines.len();
                self.message(depth + 1, message, fields);
                if self.lines.len() == end && !self.is_full() {
                    self.lines[end - 1].text += " {}";
                }
                return;
            }
            (_, Content::Bytes(bytes), _) => return self.bytes(depth, label, bytes),
        };
        self.push(depth, &format!("{label} {text}"));
    }

    fn bytes(&mut self, depth: usize, label: &str, bytes: &[u8]) {
        if self.is_masked && secret::has_manifest(bytes) {
            return self.mask(depth, label, Content::Bytes(bytes));
        }
        if !super::is_text(bytes) {
            let start = raft_kv_protocol::text::base16(&bytes[..bytes.len().min(BINARY_BYTES_MAX)]);
            let rest = if bytes.len() > BINARY_BYTES_MAX { "…" } else { "" };
            return self.push(depth, &format!("{label} 0x{start}{rest} ({} bytes)", bytes.len()));
        }
        match &*escape::text(bytes) {
            "" => self.push(depth, &format!("{label} \"\"")),
            text if text.contains('\n') => {
                self.push(depth, &format!("{label} |"));
                text.lines().take(LINES_MAX).for_each(|line| self.push(depth + 1, line));
            }
            text => self.push(depth, &format!("{label} {text}")),
        }
    }
}

fn as_message(content: Content<'_>) -> Option<Fields<'_>> {
    if let Content::Bytes(bytes) = content { Fields::parse(bytes) } else { None }
}

/// Whether bytes that are also a valid message are more likely a string. The tags of the first
/// fields are control characters, so nearly every message has one.
fn is_word(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| !text.contains(char::is_control))
}

fn format_time(seconds: u64, nanos: u64) -> String {
    let nanos_in_second = (nanos % 1_000_000_000) as i32;
    let time = Timestamp::new(seconds.try_into().unwrap_or(i64::MAX), nanos_in_second);
    let time = time.unwrap_or(Timestamp::MAX);
    if nanos == 0 { format!("{time:.0}") } else { format!("{time:.6}") }
}
