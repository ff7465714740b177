//! JSON. The parser keeps the text of numbers, and permits comments and trailing commas.

use super::entry::{Entry, Unfit, malformed};
use super::tree::{self, DEPTH_MAX, Kind, Node};
use jsonc_parser::ast::Value;
use jsonc_parser::common::Ranged as _;
use jsonc_parser::{CollectOptions, ParseOptions, parse_to_ast};

const OPTIONS: ParseOptions = ParseOptions {
    allow_comments: true,
    allow_trailing_commas: true,
    allow_loose_object_property_names: false,
    allow_missing_commas: false,
    allow_single_quoted_strings: false,
    allow_hexadecimal_numbers: false,
    allow_unary_plus_numbers: false,
    allow_bare_decimal_point_numbers: false,
    allow_non_finite_numbers: false,
    allow_extended_string_escapes: false,
};

pub(crate) fn parse(text: &str) -> Result<Node, String> {
    let parsed = parse_to_ast(text, &CollectOptions::default(), &OPTIONS)
        .map_err(|error| malformed("JSON", text, error.range().start, error.kind()))?;
    Ok(parsed.value.map_or(Kind::Null.into(), convert))
}

fn convert(value: Value<'_>) -> Node {
    let offset = value.start();
    let kind = match value {
        Value::NullKeyword(_) => Kind::Null,
        Value::StringLit(text) => Kind::Text(text.value.into_owned()),
        Value::NumberLit(number) => Kind::Literal(number.value.to_owned()),
        Value::BooleanLit(boolean) => Kind::Literal(boolean.value.to_string()),
        Value::Array(array) => Kind::List(array.elements.into_iter().map(convert).collect()),
        Value::Object(object) => {
            Kind::Map(Vec::from_iter(object.properties.into_iter().map(|it| {
                let offset = it.start();
                (it.name.into_string(), Node { offset, ..convert(it.value) })
            })))
        }
    };
    Node { kind, offset }
}

/// The list or the empty map that is stored as exactly `value`, if there is one.
pub(super) fn structure(value: &str) -> Option<Node> {
    if !(value.starts_with('[') || value == "{}") {
        return None;
    }
    let (node, mut stored) = (parse(value).ok()?, String::new());
    node.write_json(&mut stored, None).ok()?;
    (stored == value && node.depth() <= DEPTH_MAX && node.check_names("").is_ok()).then_some(node)
}

pub(super) fn write(entries: &[Entry]) -> Result<String, Unfit> {
    let root = tree::nest(entries, |entry| {
        let value = entry.value_as_text()?;
        Ok(structure(value).map_or_else(|| Kind::Text(value.to_owned()), |node| node.kind))
    })?;
    let mut text = String::new();
    root.write_json(&mut text, Some(0)).expect("no value is binary");
    Ok(text + "\n")
}
