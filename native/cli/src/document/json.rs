//! JSON. The parser keeps the text of numbers, and permits comments and trailing commas.

use super::entry::{Entry, Unfit, malformed};
use super::syntax::{Element, Form, Member, Name, Syntax};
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

/// How deep a list from the store may be for an update. The parsers of all formats take that.
const LIST_DEPTH_MAX: usize = 48;

pub(crate) fn parse(text: &str) -> Result<Node, String> {
    Ok(parse_value(text)?.map_or(Kind::Null.into(), convert))
}

fn parse_value(text: &str) -> Result<Option<Value<'_>>, String> {
    let parsed = parse_to_ast(text, &CollectOptions::default(), &OPTIONS)
        .map_err(|error| malformed("JSON", text, error.range().start, error.kind()))?;
    Ok(parsed.value)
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
    Node { offset, ..kind.into() }
}

/// How `text` writes its value, if it has one.
pub(super) fn document(text: &str) -> Result<Option<Syntax>, String> {
    Ok(parse_value(text)?.map(syntax))
}

fn syntax(value: Value<'_>) -> Syntax {
    let span = value.start()..value.end();
    let form = match value {
        Value::Array(array) => {
            let element = |it: Value<'_>| Element { start: it.start(), value: syntax(it) };
            Form::List(array.elements.into_iter().map(element).collect())
        }
        Value::Object(object) => {
            let mut members = Vec::new();
            for property in object.properties {
                let start = property.start();
                let name = Name::Own(property.name.into_string());
                members.push(Member { name, start, value: syntax(property.value) });
            }
            Form::Map(members)
        }
        scalar => Form::Scalar(convert(scalar)),
    };
    let start = span.start;
    Syntax { form, offset: start, head: start, span, is_block: false, anchor: None, tag: None }
}

/// The list that `value` has, however it is spaced.
pub(super) fn list(value: &str) -> Option<Node> {
    if !value.trim_start().starts_with('[') {
        return None;
    }
    let node = parse(value).ok()?;
    if node.depth() <= LIST_DEPTH_MAX && node.check_names("").is_ok() { Some(node) } else { None }
}

/// The list or the empty map that is stored as exactly `value`, if there is one.
pub(super) fn structure(value: &str) -> Option<Node> {
    let node = if value == "{}" { Kind::Map(Vec::new()).into() } else { list(value)? };
    if node.depth() <= DEPTH_MAX && node.to_json() == value { Some(node) } else { None }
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
