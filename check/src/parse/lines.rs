//! Finds the events in a line of output, and tells a damaged event from a program's other output.

use super::fields::{Result, is_known, is_same_name};
use serde_json::{Deserializer, Map, Value};

pub(super) const EVENTS: [&str; 11] = [
    "state",
    "send",
    "recv",
    "timer",
    "apply",
    "apply-snapshot",
    "propose",
    "start",
    "crash",
    "blocked",
    "membership",
];

/// Names that can only be meant as one of the events which have no fields to recognize them by.
const MISSPELLED_EVENTS: [&str; 6] =
    ["started", "restart", "restarted", "crashed", "kill", "killed"];

const LINE_BYTES_MAX: usize = 4 << 20;

pub(super) type Object = Map<String, Value>;

/// What a line holds. Threads that print at once can put several events into one line.
#[derive(Default)]
pub(super) struct Line {
    pub events: Vec<Object>,
    /// The text around the events.
    pub rest: String,
}

/// Whether any line of a text is meant to be in the trace format. It may still be malformed.
pub fn is_trace(text: &str) -> bool {
    event_names(text).any(|name| EVENTS.contains(&name))
}

/// The value of each `"event"` key. This needs no valid JSON, so that a broken line is reported
/// instead of being taken for other output.
pub(super) fn event_names(text: &str) -> impl Iterator<Item = &str> {
    // A search for one character is several times faster than one for a string.
    let keys = text.match_indices('v').filter(|(at, _)| text.as_bytes()[..*at].ends_with(b"\"e"));
    keys.filter_map(|(at, _)| {
        let rest = text[at..].strip_prefix("vent\"")?;
        rest.trim_start().strip_prefix(':')?.trim_start().strip_prefix('"')?.split('"').next()
    })
}

/// Splits a line that names an event. It is an error if the JSON breaks before the first event.
pub(super) fn split(text: &str) -> Result<Line> {
    if text.len() > LINE_BYTES_MAX {
        return Err(format!("expected a line of at most {} MiB", LINE_BYTES_MAX >> 20));
    }
    let mut line = Line::default();
    let mut text = text.trim_end();
    let opens_object = |text: &str, at: usize| text[at + 1..].trim_start().starts_with('"');
    while let Some((start, _)) = text.match_indices('{').find(|(at, _)| opens_object(text, *at)) {
        let mut objects = Deserializer::from_str(&text[start..]).into_iter::<Object>();
        let object = match objects.next() {
            Some(Ok(object)) => object,
            Some(Err(error)) if line.events.is_empty() => {
                let cause = error.to_string().replace(" line 1 ", " its ");
                return Err(format!("expected a JSON object on one line ({cause})"));
            }
            _ => break,
        };
        let end = start + objects.byte_offset();
        let name = object.get("event").and_then(Value::as_str);
        if name.is_some_and(|name| EVENTS.contains(&name)) {
            line.events.push(object);
            line.rest += &text[..start];
        } else {
            line.rest += &text[..end];
        }
        text = &text[end..];
    }
    line.rest += text;
    Ok(line)
}

/// Each word that is followed by a quote and a colon, with the word after that colon.
fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_quote = |character| matches!(character, '"' | '\'' | '\\');
    let is_outside = |character: char| !character.is_alphanumeric() && !"-_".contains(character);
    text.match_indices(':').filter_map(move |(at, _)| {
        let quoted = text[..at].trim_end().strip_suffix(is_quote)?.trim_end_matches(is_quote);
        let value = text[at + 1..].trim_start().trim_start_matches(is_quote);
        Some((quoted.rsplit(is_outside).next()?, value.split(is_outside).next()?))
    })
}

/// If text in which no event could be read still looks like one, returns what is wrong with it.
pub(super) fn damage(text: &str) -> Option<&'static str> {
    if !text.contains(['{', '}']) {
        return None;
    }
    let pairs = Vec::from_iter(pairs(text).take(64));
    let value = |name| pairs.iter().find(|(key, _)| is_same_name(key, name)).map(|pair| pair.1);
    let has = |name| value(name).is_some();
    let is_cut = text.matches('{').count() != text.matches('}').count();
    let is_all_known = pairs.iter().all(|(key, _)| is_known(key));
    let has_event_fields = (has("role") && (has("term") || has("currentTerm")))
        || (has("type") && (has("to") || has("from")))
        || (has("index") && is_all_known);
    let is_event = match value("event") {
        Some(name) => {
            let mut names = EVENTS.iter().chain(&MISSPELLED_EVENTS);
            let is_meant = has_event_fields || names.any(|known| is_same_name(name, known));
            (has("node") || is_cut) && (is_meant || (is_cut && is_all_known))
        }
        None if is_cut => {
            // The cut may run through the first key, or leave only the end of a value.
            let end = text.trim_end().strip_suffix('}').filter(|end| !end.starts_with([' ', '\t']));
            pairs.iter().any(|(key, _)| is_known(key))
                || end.is_some_and(|end| {
                    end.contains(['"', ']']) && !end.replace(", ", ",").contains([' ', '{'])
                })
        }
        None => has("node") && (has_event_fields || is_all_known),
    };
    is_event.then(|| match value("event") {
        _ if is_cut => "a part of it is missing",
        _ if text.contains("\\\"node\\\"") => "its quotes are escaped",
        _ if text.contains("'node'") => "it has single quotes, but JSON needs double quotes",
        None => "it has no field `event`",
        Some(name) if EVENTS.contains(&name) => "`event` is not a field of an outermost object",
        Some(_) => {
            "its `event` is none of state, send, recv, timer, apply, apply-snapshot, propose, \
             start, crash, blocked and membership"
        }
    })
}
