//! Shows a value as text, JSON, hex or a Kubernetes object, and masks secrets.
//!
//! Every value on the screen comes from a [`Value`], so that no view can forget the mask.

mod compare;
pub mod diff;
mod json;
mod kubernetes;
pub mod line_ends;
mod schema;
mod secret;

use super::escape;
use crate::kubernetes::Envelope;
use raft_kv_protocol::api::Item;
use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;

/// The size of a part. A value is shown one part at a time, so that it stays cheap to draw.
const PART_BYTES: usize = 16 << 10;

/// A larger value is neither decoded nor compared. Kubernetes stores none.
const DECODED_BYTES_MAX: usize = 2 << 20;

const MASK: &str = "••••••••";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The outline of a Kubernetes object, or of a masked value.
    Decoded,
    Json,
    Text,
    Hex,
}

/// A line of a formatted value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Line {
    text: String,
    /// A hash of what the line masks, so that a diff can tell which secret has changed.
    masked_hash: u64,
}

impl Line {
    fn new(text: String) -> Self {
        Self { text, masked_hash: 0 }
    }

    fn masked(label: &str, secret: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(secret);
        Self { text: format!("{label} {MASK}"), masked_hash: hasher.finish() }
    }
}

/// A value to show.
#[derive(Clone, Copy)]
pub struct Value<'a> {
    bytes: &'a [u8],
    is_masked: bool,
    is_purged: bool,
}

/// One formatted part of a value.
pub struct Formatted {
    pub format: Format,
    /// The formats that apply, the most readable first.
    pub formats: Vec<Format>,
    /// The index of this part, below `parts`.
    pub part: usize,
    pub parts: usize,
    /// Whether each line break in `text` stands for CRLF.
    pub is_crlf: bool,
    pub text: String,
}

impl<'a> Value<'a> {
    /// The value of `item`, which is masked if it is a secret. That of a delete is empty.
    pub fn of(item: &'a Item) -> Self {
        let bytes = item.value.as_deref().unwrap_or_default();
        let is_masked = !bytes.is_empty() && secret::is_secret(&item.key, bytes);
        Self { bytes, is_masked, is_purged: item.is_purged() }
    }

    /// Removes the mask, if the user has asked for that.
    pub fn reveal_if(self, is_revealed: bool) -> Self {
        Self { is_masked: self.is_masked && !is_revealed, ..self }
    }

    pub fn is_masked(self) -> bool {
        self.is_masked
    }

    pub fn is_purged(self) -> bool {
        self.is_purged
    }

    /// Whether the value is neither masked nor in need of decoding.
    pub fn is_plain(self) -> bool {
        !self.is_masked && self.object().is_none()
    }

    /// The whole value in its most readable format, with spaces for its line breaks.
    pub fn on_one_line(self) -> String {
        let lines = self.lines(Format::Decoded);
        Vec::from_iter(lines.iter().map(|line| line.text.trim())).join(" ").replace('\t', " ")
    }

    /// A short description, or the start of the value.
    pub fn preview(self) -> String {
        match self.object() {
            Some(object) => kubernetes::title(&object),
            None if self.is_purged => "(purged)".to_owned(),
            None if self.is_masked => MASK.to_owned(),
            None => escape::preview(self.bytes),
        }
    }

    /// Uses the `preferred` format if it applies, and otherwise the most readable one.
    pub fn format(self, preferred: Option<Format>, part: usize) -> Formatted {
        let (formats, format) = (self.formats(), self.applicable(preferred));
        let lines = if format == Format::Decoded { self.outline() } else { Vec::new() };
        let outline = lines.into_iter().map(|line| line.text).collect::<Vec<_>>().join("\n");
        let is_crlf = format == Format::Text && line_ends::are_crlf(self.bytes);
        let bytes = match format {
            Format::Decoded => outline.as_bytes(),
            _ if is_crlf => &line_ends::to_lf(self.bytes),
            _ => self.bytes,
        };
        let parts = bytes.len().div_ceil(PART_BYTES).max(1);
        let part = part.min(parts - 1);
        let window = part * PART_BYTES..bytes.len().min((part + 1) * PART_BYTES);
        Formatted {
            text: format_window(bytes, format, window),
            format,
            formats,
            part,
            parts,
            is_crlf,
        }
    }

    fn object(self) -> Option<Envelope<'a>> {
        Envelope::parse(self.bytes).filter(|_| self.bytes.len() <= DECODED_BYTES_MAX)
    }

    fn formats(self) -> Vec<Format> {
        use Format::{Decoded, Hex, Json, Text};
        if self.is_masked {
            vec![Decoded]
        } else if self.object().is_some() {
            vec![Decoded, Text, Hex]
        } else if json::indent(self.bytes, &(0..0)).is_some() {
            vec![Json, Text, Hex]
        } else if is_text(self.bytes) {
            vec![Text, Hex]
        } else {
            vec![Hex, Text]
        }
    }

    /// The `preferred` format if it applies, and otherwise the most readable one.
    fn applicable(self, preferred: Option<Format>) -> Format {
        let formats = self.formats();
        preferred.filter(|it| formats.contains(it)).unwrap_or(formats[0])
    }

    fn outline(self) -> Vec<Line> {
        match self.object() {
            Some(object) => kubernetes::outline(&object, self.is_masked),
            None => secret::outline(self.bytes),
        }
    }

    /// The whole value in the `preferred` format if that applies, or else in the most readable.
    fn lines(self, preferred: Format) -> Vec<Line> {
        match self.applicable(Some(preferred)) {
            Format::Decoded => self.outline(),
            _ if self.bytes.is_empty() => Vec::new(),
            format => {
                let text = format_window(self.bytes, format, 0..self.bytes.len());
                text.split('\n').map(|line| Line::new(line.to_owned())).collect()
            }
        }
    }
}

fn is_text(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok() && !bytes.contains(&0)
}

fn format_window(bytes: &[u8], format: Format, window: Range<usize>) -> String {
    let characters = escape::char_start(bytes, window.start)..escape::char_start(bytes, window.end);
    match format {
        Format::Decoded | Format::Text => escape::prose(&bytes[characters]),
        Format::Json => escape::prose(&json::indent(bytes, &characters).unwrap_or_default()),
        Format::Hex => hex_dump(&bytes[window.clone()], window.start),
    }
}

fn hex_dump(bytes: &[u8], offset: usize) -> String {
    let mut text = String::new();
    for (index, line) in bytes.chunks(16).enumerate() {
        text += &format!("{:06x}  {:49}", offset + 16 * index, escape::hex(line));
        for byte in line {
            text.push(if matches!(byte, b' '..=b'~') { char::from(*byte) } else { '.' });
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests;
