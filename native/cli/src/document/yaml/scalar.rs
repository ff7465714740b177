//! What readers make of a scalar without quotes. Helm and PyYAML follow YAML 1.1, and others 1.2,
//! so a scalar has a type here if either version gives it one.

use super::reader::documents;
use crate::document::tree::{Kind, Node, Quotes, Type};
use regex_lite::Regex;
use std::sync::LazyLock;

/// A way to write a scalar that has a type. A reader knows all scalars of a notation, or none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::document) enum Notation {
    /// All readers agree on these.
    Common,
    Word,
    Letter,
    LeadingZero,
    Octal,
    Binary,
    Underscores,
    Base60,
    Exponent,
    Time,
}

/// The first pattern that matches counts.
const NOTATIONS: [(Notation, &str); 13] = [
    (Notation::Common, "true|True|TRUE|false|False|FALSE"),
    (Notation::Common, r"[-+]?(0|[1-9]\d*)|0x[\da-fA-F]+"),
    (Notation::Common, r"([-+]?\d+\.\d*|\.\d+)([eE][-+]\d+)?"),
    (Notation::Common, r"[-+]?\.(inf|Inf|INF)|\.(nan|NaN|NAN)"),
    (Notation::Word, "yes|Yes|YES|no|No|NO|on|On|ON|off|Off|OFF"),
    (Notation::Letter, "[yYnN]"),
    (Notation::LeadingZero, "[-+]?0[0-7]+"),
    (Notation::Octal, "0o[0-7]+"),
    (Notation::Binary, "0b[01]+"),
    (Notation::Underscores, r"[-+]?[1-9][\d_]*(\.[\d_]*)?"),
    (Notation::Base60, r"[-+]?[1-9]\d*(:[0-5]?\d)+"),
    (Notation::Exponent, r"[-+]?\d+(\.\d*)?[eE][-+]?\d+"),
    (Notation::Time, r"\d{4}-\d\d-\d\d([Tt ]([01]\d|2[0-3])(:[0-5]\d){2}([-+.Z ].*)?)?"),
];

/// Returns `None` for a string, and for an oddity such as `08` or `tRUE`.
pub(in crate::document) fn notation(text: &str) -> Option<Notation> {
    static PATTERNS: LazyLock<[(Notation, Regex); NOTATIONS.len()]> = LazyLock::new(|| {
        let whole = |pattern| Regex::new(&format!("^({pattern})$")).expect("the pattern is valid");
        NOTATIONS.map(|(notation, pattern)| (notation, whole(pattern)))
    });
    PATTERNS.iter().find(|(_, pattern)| pattern.is_match(text)).map(|(notation, _)| *notation)
}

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
