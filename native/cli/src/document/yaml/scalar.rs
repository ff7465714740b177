//! What readers make of a scalar without quotes. Helm and PyYAML follow YAML 1.1, and others 1.2,
//! so a scalar has a type here if either version gives it one.

use super::reader::documents;
use crate::document::tree::{Kind, Node, Quotes, Type};

pub(in crate::document) fn type_of(text: &str) -> Option<Type> {
    let booleans = ["true", "false", "yes", "no", "on", "off", "y", "n"];
    if booleans.iter().any(|word| text.eq_ignore_ascii_case(word)) {
        Some(Type::Boolean)
    } else if is_number(text) {
        Some(Type::Number)
    } else if is_time(text) {
        Some(Type::Time)
    } else {
        None
    }
}

fn is_number(text: &str) -> bool {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if !unsigned.starts_with(|c: char| c == '.' || c.is_ascii_digit()) {
        return false;
    }
    let digits = unsigned.replace('_', "").to_ascii_lowercase();
    for (prefix, radix) in [("0x", 16), ("0o", 8), ("0b", 2)] {
        if let Some(rest) = digits.strip_prefix(prefix) {
            return are_digits(rest, radix);
        }
    }
    // YAML 1.1 reads `22:22` in base 60.
    if let Some((first, others)) = digits.split_once(':') {
        let (others, fraction) = others.split_once('.').unwrap_or((others, ""));
        let is_place =
            |it: &str| it.len() <= 2 && are_digits(it, 10) && (it.len() < 2 || it < "60");
        return are_digits(first, 10)
            && others.split(':').all(is_place)
            && (fraction.is_empty() || are_digits(fraction, 10));
    }
    digits == ".inf" || digits == ".nan" || digits.parse::<f64>().is_ok()
}

/// A date, with or without a time of day.
fn is_time(text: &str) -> bool {
    let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "0:0"));
    let parts = Vec::from_iter(date.splitn(4, '-'));
    let is_date = matches!(parts[..], [year, month, day]
        if year.len() == 4 && month.len() <= 2 && day.len() <= 2);
    is_date
        && parts.iter().all(|part| are_digits(part, 10))
        && time.contains(':')
        && !time.contains(": ")
        && !time.ends_with([':', ' '])
        && time.chars().all(|c| c.is_ascii_digit() || ":.+- Z".contains(c))
}

fn are_digits(text: &str, radix: u32) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_digit(radix))
}

/// Whether `c` can stand in one line only between double quotes.
pub(super) fn needs_escape(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Whether every reader takes `text` without quotes for this very string.
pub(in crate::document) fn is_plain_string(text: &str) -> bool {
    if type_of(text).is_some() || text.contains(needs_escape) || text == "=" || text == "<<" {
        return false;
    }
    let Ok(documents) = documents(&format!("a: {text}\n")) else { return false };
    let node = documents[0].0.get("a");
    matches!(node, Some(Node { kind: Kind::Text(read), quotes: Quotes::None, .. }) if read == text)
}
