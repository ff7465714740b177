//! `.env` files. A line is read exactly as Docker Compose reads it, or is refused.
//!
//! The libraries for this format follow other dialects: they substitute the caller's variables,
//! take `A=#fff` for a comment, or drop backslashes, and none says where an entry is.

use super::entry::{Entry, Unfit, at, expansion_bytes_max, malformed};
use super::flat::{self, Assignment};
use super::splice::{BLANKS, line_end};
use crate::names::{is_evaluated_by_shell, selects_code};
use raft_kv_protocol::bytes::Bytes;
use std::collections::HashMap;

/// What Compose skips before a value.
const SPACES: [char; 6] = [' ', '\t', '\x0b', '\x0c', '\u{85}', '\u{a0}'];

const LONE_RETURN: &str =
    "a carriage return without a line feed; save the file with other line ends";

/// The variables that a file has set so far.
struct Scope {
    values: HashMap<Vec<u8>, Bytes>,
    /// How much may still be copied from them. Each line could otherwise double the size.
    bytes_left: usize,
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_.-".contains(c)
}

pub(super) fn read(text: &str) -> Result<Vec<Assignment>, String> {
    let mut scope = Scope::new(text);
    let mut assignments = Vec::new();
    let mut end = 0;
    while let rest = text[end..].trim_start()
        && !rest.is_empty()
    {
        let offset = text.len() - rest.len();
        let invalid = |cause| malformed("in a .env file", text, offset, cause);
        if rest.starts_with('#') {
            end = line_end(text, offset);
            check_line(&text[offset..end]).map_err(invalid)?;
            continue;
        }
        let (name, after) = name(rest).ok_or_else(|| invalid("expected NAME=VALUE"))?;
        let written = written_value(after).map_err(invalid)?;
        let value = scope.evaluate(written).map_err(|problem| at(text, offset, problem))?;
        let entry = Entry { offset, ..Entry::new(name, value) };
        scope.values.insert(entry.name.to_vec(), entry.value.clone());
        let start = text.len() - after.len();
        assignments.push(Assignment { entry, value: start..start + written.len() });
        end = start + written.len();
    }
    Ok(assignments)
}

/// Compose would read all of a file from an old Mac as one line.
fn check_line(line: &str) -> Result<(), &'static str> {
    if line.trim_end().contains('\r') { Err(LONE_RETURN) } else { Ok(()) }
}

/// Splits `NAME=VALUE` or `NAME: VALUE` into the name, and the text from the value on.
fn name(text: &str) -> Option<(&str, &str)> {
    let text = match text.strip_prefix("export") {
        Some(rest) if rest.starts_with(BLANKS) => rest.trim_start_matches(BLANKS),
        _ => text,
    };
    let (name, after) = text.split_at(text.find(|c| !is_in_name(c))?);
    let after = after.trim_start_matches(BLANKS).strip_prefix(['=', ':'])?;
    if name.is_empty() { None } else { Some((name, after.trim_start_matches(SPACES))) }
}

/// The value at the start of `text`, with its quotes.
fn written_value(text: &str) -> Result<&str, &'static str> {
    let mut chars = text.chars();
    let Some(quote @ ('\'' | '"')) = chars.next() else {
        let line = &text[..line_end(text, 0)];
        if line.starts_with('\r') && !line.trim().is_empty() {
            return Err(LONE_RETURN);
        }
        check_line(line)?;
        return Ok(line.split_once(" #").map_or(line, |(value, _)| value).trim_end());
    };
    loop {
        match chars.next().ok_or("the quote is never closed")? {
            '\\' => drop(chars.next()),
            c if c == quote => break,
            _ => {}
        }
    }
    let after = chars.as_str();
    let rest_of_line = after[..line_end(after, 0)].trim();
    if !rest_of_line.is_empty() && !rest_of_line.starts_with('#') {
        return Err("there is text after the closing quote");
    }
    Ok(&text[..text.len() - after.len()])
}

impl Scope {
    fn new(text: &str) -> Self {
        Self { values: HashMap::new(), bytes_left: expansion_bytes_max(text) }
    }

    /// The value for what [`written_value`] has found.
    fn evaluate(&mut self, written: &str) -> Result<Vec<u8>, &'static str> {
        match written.chars().next() {
            Some('\'') => Ok(unescape(&written[1..written.len() - 1], '\'')?.into_bytes()),
            Some('"') => self.expand(&unescape(&written[1..written.len() - 1], '"')?),
            _ => self.expand(written),
        }
    }

    /// Replaces `$$`, `$NAME` and `${NAME}`. The result must not depend on who applies the file.
    fn expand(&mut self, mut text: &str) -> Result<Vec<u8>, &'static str> {
        let is_in_variable = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let starts_variable = |c: char| c.is_ascii_alphabetic() || c == '_';
        let mut value = Vec::new();
        while let Some((before, after)) = text.split_once('$') {
            value.extend(before.as_bytes());
            let variable;
            if let Some(braced) = after.strip_prefix('{') {
                (variable, text) = braced.split_once('}').unwrap_or(("", braced));
            } else if after.starts_with(starts_variable) {
                (variable, text) =
                    after.split_at(after.find(|c| !is_in_variable(c)).unwrap_or(after.len()));
            } else {
                value.push(b'$');
                text = after.strip_prefix('$').unwrap_or(after);
                continue;
            }
            // The message does not name the variable, which may be a part of a password.
            let is_name =
                variable.starts_with(starts_variable) && variable.chars().all(is_in_variable);
            let Some(known) = self.values.get(variable.as_bytes()).filter(|_| is_name) else {
                return Err("Compose would replace this $ from its environment; write the value \
                            itself, or $$ for a dollar sign");
            };
            let left = self.bytes_left.checked_sub(known.len());
            self.bytes_left =
                left.ok_or("the variables make the file far larger than it is; write them out")?;
            value.extend_from_slice(known);
        }
        value.extend(text.as_bytes());
        Ok(value)
    }
}

/// Resolves the backslashes between quotes. `\$` becomes `$$`, which is expanded later.
fn unescape(text: &str, quote: char) -> Result<String, &'static str> {
    let mut value = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            value.push(c);
            continue;
        }
        match chars.next().expect("a backslash before the quote would have escaped it") {
            c if c == quote => value.push(c),
            c if quote == '\'' => value.extend(['\\', c]),
            '$' => value.push_str("$$"),
            '\\' => value.push('\\'),
            'a' => value.push('\x07'),
            'b' => value.push('\x08'),
            'f' => value.push('\x0c'),
            'n' => value.push('\n'),
            'r' => value.push('\r'),
            't' => value.push('\t'),
            'v' => value.push('\x0b'),
            '0' => {
                let digits = String::from_iter(chars.by_ref().take(3));
                match u8::from_str_radix(&digits, 8) {
                    Ok(code) if digits.len() == 3 && !digits.starts_with('+') => {
                        value.push(code.into());
                    }
                    _ => return Err("\\0 needs three octal digits; write \\\\ for a backslash"),
                }
            }
            c => value.extend(['\\', c]),
        }
    }
    Ok(value)
}

pub(super) fn write(entries: &[Entry]) -> Result<String, Unfit> {
    entries.iter().map(|entry| Ok(line(entry)? + "\n")).collect()
}

pub(super) fn edit(text: &str, old: &[Assignment], entries: &[Entry]) -> Result<String, Unfit> {
    let mut scope = Scope::new(text);
    let rewrite = |old: &Assignment, new: &Entry| {
        let written = &text[old.value.clone()];
        // A value that is made of other variables may have to be written out to stay the same.
        let is_right = scope.evaluate(written).is_ok_and(|value| value == new.value[..]);
        scope.values.insert(new.name.to_vec(), new.value.clone());
        if is_right {
            return Ok(None);
        }
        // Compose would take the comment after an empty value for the value.
        let has_comment = !text[old.value.end..line_end(text, old.value.end)].trim().is_empty();
        let quote = match written.chars().next() {
            Some(quote @ ('\'' | '"')) => Some(quote),
            _ if has_comment && new.value.is_empty() => Some('\''),
            _ => None,
        };
        value(new, quote).map(Some)
    };
    flat::edit(text, old, entries, rewrite, line)
}

fn line(entry: &Entry) -> Result<String, Unfit> {
    let name = entry.name_as_text()?;
    if name.is_empty() || !name.chars().all(is_in_name) {
        return Err(entry.unfit("a variable cannot have its name (raft-cli exec converts it)"));
    }
    // A shell would take an assignment to such a name for a command.
    let is_odd = name.contains(['.', '-']) || name.starts_with(|c: char| c.is_ascii_digit());
    let export = if is_odd { "export " } else { "" };
    Ok(format!("{export}{name}={}", value(entry, None)?))
}

/// Writes a value so that Compose and a shell read the same, and the shell runs nothing. It gets
/// the preferred `quote` if that allows.
fn value(entry: &Entry, quote: Option<char>) -> Result<String, Unfit> {
    let name = entry.name_as_text()?;
    let value = entry.value_as_text()?;
    if selects_code(name) || is_evaluated_by_shell(name, value) {
        return Err(entry.unfit("it would decide what code runs in a shell that sources the file"));
    } else if value.contains('\0') {
        return Err(entry.unfit("its value has a NUL byte"));
    }
    if quote.is_none() && value.chars().all(|c| is_in_name(c) || "/:,@+=%".contains(c)) {
        return Ok(value.to_owned());
    }
    // Only Compose takes `\'` for an escape, and only a shell takes that of a backtick for one.
    let last_backslashes = value.len() - value.trim_end_matches('\\').len();
    let fits_single = !value.contains('\'') && last_backslashes.is_multiple_of(2);
    let fits_double = !value.contains('`');
    if fits_single && !(fits_double && quote == Some('"')) {
        return Ok(format!("'{value}'"));
    } else if !fits_double {
        return Err(entry.unfit("Compose and a shell would read its backtick differently"));
    }
    Ok(format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$")))
}
