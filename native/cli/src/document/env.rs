//! `.env` files, by the rules of Docker Compose, except that `${NAME}` stays as it is.
//!
//! The libraries for this format substitute the caller's variables, take `A=#fff` for a comment, or
//! drop backslashes, and none says where an entry is.

use super::entry::{Document, Entry, Unfit, malformed};

const BLANKS: [char; 2] = [' ', '\t'];

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_.-".contains(c)
}

pub(super) fn read(text: &str) -> Result<Document, String> {
    if let Some(offset) = text.find('\r') {
        let cause = "a carriage return without a line feed; save the file with other line ends";
        return Err(malformed("in a .env file", text, offset, cause));
    }
    let (mut document, mut rest) = (Document::default(), text.trim_start());
    while !rest.is_empty() {
        let offset = text.len() - rest.len();
        if !rest.starts_with('#') {
            let entry = assignment(&mut rest);
            let entry = entry.map_err(|cause| malformed("in a .env file", text, offset, cause))?;
            document.entries.push(Entry { offset, ..entry });
        }
        rest = rest.split_once('\n').map_or("", |(_, next)| next.trim_start());
    }
    Ok(document)
}

/// Reads `NAME=VALUE` or `NAME: VALUE`, and leaves `rest` in its last line.
fn assignment(rest: &mut &str) -> Result<Entry, &'static str> {
    let exported = rest.strip_prefix("export").filter(|it| it.starts_with(BLANKS));
    let start = exported.map_or(*rest, |it| it.trim_start_matches(BLANKS));
    let (name, after) = start.split_at(start.find(|c| !is_in_name(c)).unwrap_or(start.len()));
    let after = after.trim_start_matches(BLANKS);
    let after = after.strip_prefix('=').or(after.strip_prefix(": ")).filter(|_| !name.is_empty());
    *rest = after.ok_or("expected NAME=VALUE")?;
    let mut chars = rest.trim_start_matches(BLANKS).chars();
    let Some(quote @ ('\'' | '"')) = chars.next() else {
        let line = rest.split('\n').next().unwrap_or_default();
        let comment = line.match_indices('#').find(|(at, _)| line[..*at].ends_with(BLANKS));
        return Ok(Entry::new(name, line[..comment.map_or(line.len(), |it| it.0)].trim_ascii()));
    };
    let mut value = String::new();
    let mut next = || chars.next().ok_or("the quote is never closed");
    loop {
        match next()? {
            '\\' => match (quote, next()?) {
                (_, c) if c == quote => value.push(c),
                ('"', c @ ('\\' | '$' | '`')) => value.push(c),
                ('"', 'n') => value.push('\n'),
                ('"', 'r') => value.push('\r'),
                ('"', 't') => value.push('\t'),
                (_, c) => value.extend(['\\', c]),
            },
            c if c == quote => break,
            c => value.push(c),
        }
    }
    *rest = chars.as_str().trim_start_matches(BLANKS);
    if !(rest.is_empty() || rest.starts_with(['\n', '#'])) {
        return Err("there is text after the closing quote");
    }
    Ok(Entry::new(name, value))
}

/// A shell that sources the result runs nothing that a value has.
pub(super) fn write(entries: &[Entry]) -> Result<String, Unfit> {
    let mut text = String::new();
    for entry in entries {
        let (name, value) = (entry.name_as_text()?, entry.value_as_text()?);
        if name.is_empty() || !name.chars().all(is_in_name) {
            return Err(entry.unfit("a variable cannot have its name (raft-cli exec converts it)"));
        } else if value.contains('\0') {
            return Err(entry.unfit("its value has a NUL byte"));
        }
        // A shell would take an assignment to such a name for a command.
        if name.contains(['.', '-']) || name.starts_with(|c: char| c.is_ascii_digit()) {
            text.push_str("export ");
        }
        text.extend([name, "="]);
        if value.chars().all(|c| is_in_name(c) || "/:,@+=%".contains(c)) {
            text.push_str(value);
        } else if !value.contains(['\'', '\\', '\r', '\n']) {
            text.extend(["'", value, "'"]);
        } else {
            text.push('"');
            for c in value.chars() {
                match c {
                    '"' | '\\' | '$' | '`' => text.extend(['\\', c]),
                    '\r' => text.push_str("\\r"),
                    c => text.push(c),
                }
            }
            text.push('"');
        }
        text.push('\n');
    }
    Ok(text)
}
