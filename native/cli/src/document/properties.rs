//! Java's `.properties` files, in UTF-8. A name keeps its dots.

use super::entry::{Entry, Unfit, malformed};
use super::flat::{self, Assignment};
use super::splice::{line_end, next_line};
use java_properties::{LineContent, PropertiesIter};
use std::io::Read as _;
use std::ops::Range;

const SPACES: [char; 3] = [' ', '\t', '\x0c'];

pub(super) fn read(text: &str) -> Result<Vec<Assignment>, String> {
    let invalid = |offset, cause: &str| malformed("in a .properties file", text, offset, cause);
    if let Some((offset, _)) =
        text.match_indices('\r').find(|(at, _)| !text[at + 1..].starts_with('\n'))
    {
        let cause = "a carriage return without a line feed; save the file with other line ends";
        return Err(invalid(offset, cause));
    }
    let mut starts = vec![0];
    starts.extend(text.match_indices('\n').map(|(at, _)| at + 1));
    let start = |number: usize| starts.get(number - 1).copied().unwrap_or(text.len());
    // The library would drop a last line that ends with a backslash.
    let input = text.as_bytes().chain(&b"\n"[..]);
    let mut assignments = Vec::new();
    for line in PropertiesIter::new_with_encoding(input, encoding_rs::UTF_8) {
        match line {
            Ok(line) => {
                let offset = start(line.line_number());
                if let LineContent::KVPair(name, value) = line.consume_content() {
                    let entry = Entry { offset, ..Entry::new(&*name, value) };
                    assignments.push(Assignment { entry, value: after_name(text, offset) });
                }
            }
            Err(error) => {
                let offset = start(error.line_number().unwrap_or(1));
                // Unlike Java, the library looks for escapes in comments too.
                if !text[offset..].trim_start_matches(SPACES).starts_with(['#', '!']) {
                    let cause = "\\u needs the four hexadecimal digits of a whole character; \
                                 write the character itself, or \\\\ for a backslash";
                    return Err(invalid(offset, cause));
                }
            }
        }
    }
    Ok(assignments)
}

/// Where the assignment at `start` has its separator and its value, which may take several lines.
fn after_name(text: &str, start: usize) -> Range<usize> {
    let mut line = start;
    let end = loop {
        let content = text[line..line_end(text, line)].trim_end_matches('\r');
        let backslashes = content.len() - content.trim_end_matches('\\').len();
        if backslashes.is_multiple_of(2) || next_line(text, line) == text.len() {
            break line + content.len();
        }
        line = next_line(text, line);
    };
    let mut rest = text[start..end].trim_start_matches(SPACES);
    while let Some(at) = rest.find([' ', '\t', '\x0c', '=', ':', '\\']) {
        let Some(escaped) = rest[at..].strip_prefix('\\') else {
            return end - rest[at..].len()..end;
        };
        rest = match escaped.trim_start_matches('\r').strip_prefix('\n') {
            Some(continued) => continued.trim_start_matches(SPACES),
            None => &escaped[escaped.ceil_char_boundary(1)..],
        };
    }
    end..end
}

pub(super) fn write(entries: &[Entry]) -> Result<String, Unfit> {
    entries.iter().map(|entry| Ok(line(entry)? + "\n")).collect()
}

pub(super) fn edit(text: &str, old: &[Assignment], entries: &[Entry]) -> Result<String, Unfit> {
    let rewrite = |old: &Assignment, new: &Entry| {
        if old.entry.value == new.value {
            return Ok(None);
        }
        let written = &text[old.value.clone()];
        let separator = match written.trim_start_matches(SPACES).strip_prefix(['=', ':']) {
            Some(value) => &written[..written.len() - value.trim_start_matches(SPACES).len()],
            None => "=",
        };
        Ok(Some(format!("{separator}{}", value(new)?)))
    };
    flat::edit(text, old, entries, rewrite, line)
}

fn line(entry: &Entry) -> Result<String, Unfit> {
    Ok(format!("{}={}", escape(entry.name_as_text()?, " =:#!"), value(entry)?))
}

fn value(entry: &Entry) -> Result<String, Unfit> {
    let value = escape(entry.value_as_text()?, "");
    Ok(if value.starts_with(' ') { format!("\\{value}") } else { value })
}

/// The library's writer is not used, because it gives `\u` fewer than four digits.
fn escape(text: &str, signs: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        match c {
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            c if c == '\\' || signs.contains(c) => escaped.extend(['\\', c]),
            // The library could not read the two escapes that such a character would take.
            ' '..='~' | '\u{10000}'.. => escaped.push(c),
            // Readers that expect ISO 8859-1 understand this too.
            c => escaped.push_str(&format!("\\u{:04x}", u32::from(c))),
        }
    }
    escaped
}
