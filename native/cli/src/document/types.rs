//! Gives a type to a value from the store, which has none.

use super::entry::{Entry, Unfit};
use super::format::Format;
use super::tree::{Kind, Node, Quotes, Type};
use super::yaml::Notation;
use super::{json, toml, yaml};

/// The type that readers of `format` give to `text` if it has no quotes.
pub(super) fn of_bare(format: Format, text: &str) -> Option<Type> {
    match format {
        Format::Yaml => yaml::type_of(text),
        Format::Toml => toml::type_of(text),
        _ if text == "true" || text == "false" => Some(Type::Boolean),
        _ if matches!(Kind::bare(text), Kind::Literal(_)) => Some(Type::Number),
        _ => None,
    }
}

/// Whether `format` has more than one way to write this entry, with different meanings.
pub(super) fn is_ambiguous(format: Format, name: &[u8], value: &[u8]) -> bool {
    // `nvidia.com/gpu` and `@angular/core` may each be one name.
    let mut folders = name.rsplit(|byte| *byte == b'/').skip(1);
    if folders.any(|folder| folder.contains(&b'.') || folder.starts_with(b"@")) {
        return true;
    }
    let Ok(value) = str::from_utf8(value) else { return false };
    let may_be_null = value.is_empty() && format != Format::Toml;
    may_be_null || of_bare(format, value).is_some() || json::structure(value).is_some()
}

/// The most likely node for a value of which nothing else is known.
pub(super) fn guess(format: Format, entry: &Entry) -> Result<Kind, Unfit> {
    if format == Format::Yaml && str::from_utf8(&entry.value).is_err() {
        return Ok(Kind::Binary(entry.value.to_vec()));
    }
    let value = entry.value_as_text()?;
    if is_exact(value) {
        return Ok(Kind::Literal(value.to_owned()));
    }
    Ok(match json::structure(value) {
        Some(node) if can_hold(format, &node) => node.kind,
        _ => Kind::Text(value.to_owned()),
    })
}

pub(super) fn can_hold(format: Format, node: &Node) -> bool {
    format != Format::Toml || toml::inline(node).is_some()
}

/// Whether `value` is a boolean or a number that any reader would print in the same way. Helm, for
/// one, takes `"false"` for true.
fn is_exact(value: &str) -> bool {
    let is_same = |number: f64| number.is_finite() && number.to_string() == value;
    let is_number = value.len() <= 15 && value != "-0" && value.parse().is_ok_and(is_same);
    is_number || value == "true" || value == "false"
}

/// Whether the common readers of `format` agree on what `text` is without quotes.
pub(super) fn is_read_alike(format: Format, text: &str) -> bool {
    format != Format::Yaml || yaml::notation(text) == Some(Notation::Common)
}

/// The scalar for `text` that has the type and the quotes of `old`, if the text fits that type.
/// Also returns whether it only comes close, as a float does to an integer.
pub(super) fn like(format: Format, old: &Node, text: &str) -> Option<(Node, bool)> {
    let (Kind::Text(before) | Kind::Literal(before)) = &old.kind else { return None };
    let is_bare = old.quotes == Quotes::None || matches!(old.kind, Kind::Literal(_));
    if is_bare && let Some(own) = of_bare(format, before) {
        if of_bare(format, text) != Some(own) {
            return None;
        }
        let mut is_guess =
            format != Format::Json && own == Type::Number && is_float(before) != is_float(text);
        if format == Format::Yaml {
            // PyYAML rejects the whole file for a day that the calendar lacks.
            if own == Type::Time && text.get(.."2027-01-01".len()).and_then(toml::type_of).is_none()
            {
                return None;
            }
            match yaml::notation(text)? {
                // A file that has `0644` has a reader that knows such numbers.
                new if new == Notation::Common || Some(new) == yaml::notation(before) => {}
                // With quotes, `no` would be a string to all readers, and true to Helm.
                Notation::Word => is_guess = true,
                _ => return None,
            }
        }
        return Some((Node { quotes: Quotes::None, ..Kind::bare(text).into() }, is_guess));
    }
    let quotes = match old.quotes {
        Quotes::None if yaml::is_plain_string(text) => Quotes::None,
        Quotes::None => Quotes::Any,
        quotes => quotes,
    };
    Some((Node { quotes, ..Kind::Text(text.to_owned()).into() }, false))
}

/// Whether a `number` of YAML or TOML has a fraction or an exponent, or is `inf` or `nan`.
fn is_float(number: &str) -> bool {
    !number.contains('x') && number.contains(['.', 'e', 'E', 'n'])
}

/// Whether YAML's `tag` describes the scalar `node`.
pub(super) fn fits_tag(tag: &str, node: &Node) -> bool {
    let (text, own) = match &node.kind {
        Kind::Text(text) if node.quotes != Quotes::None => (text, None),
        Kind::Text(text) | Kind::Literal(text) => (text, yaml::type_of(text)),
        _ => return false,
    };
    match (tag, own) {
        ("!!str", None) | ("!!bool", Some(Type::Boolean)) => true,
        ("!!timestamp", Some(Type::Time)) => true,
        ("!!int", Some(Type::Number)) => !is_float(text),
        ("!!float", Some(Type::Number)) => is_float(text) || text.parse::<f64>().is_ok(),
        _ => false,
    }
}
