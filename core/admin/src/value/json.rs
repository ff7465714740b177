//! Indents JSON without parsing it.

use std::ops::Range;

/// Deeper JSON is not indented further, which bounds the output.
const INDENT_LEVELS_MAX: usize = 20;

/// Indents the `window` of a value that looks like a JSON object or array.
///
/// Only the white space between tokens changes, so large numbers, duplicate keys and the order of
/// keys appear as stored. The grammar is not fully checked.
pub(super) fn indent(value: &[u8], window: &Range<usize>) -> Option<Vec<u8>> {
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
