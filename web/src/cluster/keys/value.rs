//! Shows a value as text, JSON or hex, one part at a time, so that a large one stays cheap to draw.

use super::escape;
use raft_core::bytes::Bytes;
use std::ops::Range;

/// The size of a part, before formatting.
const PART_BYTES: usize = 16 << 10;

/// Deeper JSON is not indented further, which bounds the output.
const INDENT_LEVELS_MAX: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Text,
    Json,
    Hex,
}

/// One formatted part of a value.
pub(super) struct Formatted {
    pub format: Format,
    pub is_json: bool,
    /// The index of this part, below `parts`.
    pub part: usize,
    pub parts: usize,
    pub text: String,
}

impl Formatted {
    /// Uses the `preferred` format if it applies to `value`, and otherwise the most readable one.
    pub(super) fn new(value: &Bytes, preferred: Option<Format>, part: usize) -> Self {
        let parts = value.len().div_ceil(PART_BYTES).max(1);
        let part = part.min(parts - 1);
        let (start, end) = (part * PART_BYTES, value.len().min((part + 1) * PART_BYTES));
        let characters = escape::char_start(value, start)..escape::char_start(value, end);
        let json = indent_json(value, &characters);
        let is_text = str::from_utf8(value).is_ok() && !value.contains(&0);
        let (format, text) = match (preferred, &json) {
            (None | Some(Format::Json), Some(json)) => (Format::Json, escape::text(json)),
            _ if preferred == Some(Format::Text) || (is_text && preferred != Some(Format::Hex)) => {
                (Format::Text, escape::text(&value[characters]))
            }
            _ => (Format::Hex, hex_dump(&value[start..end], start)),
        };
        Self { format, is_json: json.is_some(), part, parts, text }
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

/// Indents the `window` of a value that looks like a JSON object or array.
///
/// Only the white space between tokens changes, so large numbers, duplicate keys and the order of
/// keys appear as stored. The grammar is not fully checked.
fn indent_json(value: &[u8], window: &Range<usize>) -> Option<Vec<u8>> {
    let is_scalar = |byte: u8| !b"{}[]:,".contains(&byte);
    let mut rest = value.trim_ascii_start();
    rest.first().filter(|first| b"{[".contains(first))?;
    let (mut output, mut depth, mut previous) = (Vec::new(), 0_usize, b':');
    while let Some(&first) = rest.first() {
        if is_scalar(first) && is_scalar(previous) {
            return None;
        }
        let start = value.len() - rest.len();
        let end = start + token_length(rest)?;
        let is_closing = matches!(first, b'}' | b']');
        depth = depth.checked_sub(usize::from(is_closing))?;
        if window.contains(&start) {
            if previous == b',' || matches!(previous, b'{' | b'[') != is_closing {
                output.push(b'\n');
                output.resize(output.len() + 2 * depth.min(INDENT_LEVELS_MAX), b' ');
            } else if previous == b':' && depth > 0 {
                output.push(b' ');
            }
        }
        let visible = start.max(window.start)..end.min(window.end);
        output.extend_from_slice(value.get(visible).unwrap_or_default());
        depth += usize::from(matches!(first, b'{' | b'['));
        (previous, rest) = (first, value[end..].trim_ascii_start());
        if depth == 0 {
            return rest.is_empty().then_some(output);
        }
    }
    None
}

/// The length of the JSON token at the start of `bytes`, if there is one.
fn token_length(bytes: &[u8]) -> Option<usize> {
    match bytes {
        [b'{' | b'}' | b'[' | b']' | b':' | b',', ..] => Some(1),
        [b'-' | b'0'..=b'9', ..] => bytes.iter().position(|it| !b"0123456789+-.eE".contains(it)),
        [b'"', ..] => {
            let mut index = 1;
            while *bytes.get(index)? != b'"' {
                index += if bytes[index] == b'\\' { 2 } else { 1 };
            }
            Some(index + 1)
        }
        _ => {
            let mut literals = ["true", "false", "null"].into_iter();
            literals.find(|literal| bytes.starts_with(literal.as_bytes())).map(str::len)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_indented_with_its_tokens_unchanged() {
        let shown = Formatted::new(&r#" {"z":[1.50e+99, null],"a\", [" : { }} "#.into(), None, 0);
        let expected = "{\n  \"z\": [\n    1.50e+99,\n    null\n  ],\n  \"a\\\", [\": {}\n}";
        assert_eq!((shown.format, &*shown.text), (Format::Json, expected));
    }

    #[test]
    fn other_values_fall_back_to_text_or_hex() {
        for text in ["", "7", "[section]", "[1 2]", "[1]]", "[[1]", "[\"a\\"] {
            let shown = Formatted::new(&text.into(), Some(Format::Json), 0);
            assert_eq!((shown.format, &*shown.text), (Format::Text, text));
        }
        let shown = Formatted::new(&b"a\xff".to_vec().into(), None, 0);
        assert_eq!(shown.text, format!("000000  {:49}a.\n", "61 ff"));
    }

    #[test]
    fn parts_cover_the_value_without_splitting_characters() {
        let euros = "€".repeat(20_000);
        let value = Bytes::from(format!("[\"{euros}\"]"));
        let join = |format| -> String {
            (0..4).map(|part| Formatted::new(&value, Some(format), part).text).collect()
        };
        assert_eq!(join(Format::Text).as_bytes(), &value[..]);
        assert_eq!(join(Format::Json), format!("[\n  \"{euros}\"\n]"));
        assert_eq!(Formatted::new(&value, None, 9).part, 3);
    }

    #[test]
    fn deep_json_has_bounded_output() {
        let value = "[".repeat(750_000) + &"]".repeat(750_000);
        let shown = Formatted::new(&value.into(), None, 40);
        assert!(shown.is_json && shown.text.len() < 1 << 20);
    }
}
