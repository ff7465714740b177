//! TOML. A number or a date is taken from the text, so that it stays as it was written.

mod edit;

pub(super) use edit::edit;

use super::entry::{Entry, Unfit, malformed, twice};
use super::json;
use super::tree::{self, Kind, Node, Quotes, Type};
use ::toml::Spanned;
use ::toml::de::{DeTable, DeValue};
use toml_writer::{ToTomlKey as _, ToTomlValue as _};

pub(super) fn parse(text: &str) -> Result<Node, String> {
    let root_of = |table: Spanned<DeTable<'_>>| Node::from(convert_table(table.into_inner(), text));
    let error = match DeTable::parse(text) {
        Ok(table) => return Ok(root_of(table)),
        Err(error) => error,
    };
    let span = error.span().unwrap_or(0..0);
    let before = DeTable::parse_recoverable(text.get(..span.start).unwrap_or_default()).0;
    let name = text.get(span.clone()).unwrap_or_default().trim_matches(['"', '\'']);
    let is_duplicate =
        ["duplicate key", "cannot extend"].iter().any(|it| error.message().starts_with(it));
    Err(match last_named(&root_of(before), name).filter(|_| is_duplicate) {
        Some(first) => twice(name.as_bytes(), text, [first, span.start]),
        None => malformed("TOML", text, span.start, error.message()),
    })
}

/// Where the last key with this `name` is. The parser names only the second of two.
fn last_named(node: &Node, name: &str) -> Option<usize> {
    let own = node.get(name).map(|it| it.offset);
    node.children().filter_map(|child| last_named(child, name)).chain(own).max()
}

fn convert_table(table: DeTable<'_>, text: &str) -> Kind {
    let mut members = Vec::from_iter(table.into_iter().map(|(name, value)| {
        let offset = name.span().start;
        (name.into_inner().into_owned(), Node { offset, ..convert(value, text) })
    }));
    members.sort_by_key(|(_, node)| node.offset);
    Kind::Map(members)
}

fn convert(value: Spanned<DeValue<'_>>, text: &str) -> Node {
    let span = value.span();
    let node = match value.into_inner() {
        DeValue::String(string) => Kind::Text(string.into_owned()).into(),
        DeValue::Array(list) => {
            Kind::List(list.into_iter().map(|it| convert(it, text)).collect()).into()
        }
        DeValue::Table(table) => convert_table(table, text).into(),
        _ => {
            let kind = Kind::bare(text.get(span.clone()).unwrap_or_default());
            Node { quotes: Quotes::None, ..kind.into() }
        }
    };
    Node { offset: span.start, ..node }
}

/// The type of `text` as a value, unless it is none, a string, a list or a table.
pub(super) fn type_of(text: &str) -> Option<Type> {
    if text.starts_with(['[', '{', '"', '\'']) || text.trim() != text {
        return None;
    }
    match text.parse().ok()? {
        toml_edit::Value::Boolean(_) => Some(Type::Boolean),
        toml_edit::Value::Datetime(_) => Some(Type::Time),
        _ => Some(Type::Number),
    }
}

pub(super) fn write(entries: &[Entry]) -> Result<String, Unfit> {
    // Each leaf is the finished text of its value.
    let root = tree::nest(entries, |entry| {
        let value = entry.value_as_text()?;
        let list = json::structure(value).and_then(|node| inline(&node));
        Ok(Kind::Literal(list.unwrap_or_else(|| value.to_toml_value())))
    })?;
    let mut text = String::new();
    write_table(&root, "", &mut text);
    Ok(text)
}

/// Returns `None` if TOML cannot hold all that the node has.
pub(super) fn inline(node: &Node) -> Option<String> {
    Some(match &node.kind {
        Kind::Null | Kind::Binary(_) => return None,
        Kind::Text(text) if node.quotes == Quotes::None => text.clone(),
        Kind::Text(text) => text.to_toml_value(),
        // A number may be too large.
        Kind::Literal(text) => type_of(text).map(|_| text.clone())?,
        Kind::List(elements) => {
            format!("[{}]", elements.iter().map(inline).collect::<Option<Vec<_>>>()?.join(", "))
        }
        Kind::Map(members) => {
            let pair = |(name, node): &(String, Node)| {
                Some(format!("{} = {}", name.to_toml_key(), inline(node)?))
            };
            format!("{{{}}}", members.iter().map(pair).collect::<Option<Vec<_>>>()?.join(", "))
        }
    })
}

fn write_table(table: &Node, path: &str, text: &mut String) {
    let Kind::Map(members) = &table.kind else { return };
    let mut header = Some(path).filter(|path| !path.is_empty());
    for (name, node) in members {
        if let Kind::Literal(value) = &node.kind {
            text.extend(header.take().map(|path| format!("\n[{}]\n", &path[1..])));
            text.extend([&*name.to_toml_key(), " = ", value, "\n"]);
        }
    }
    for (name, node) in members.iter().filter(|(_, node)| matches!(node.kind, Kind::Map(_))) {
        write_table(node, &format!("{path}.{}", name.to_toml_key()), text);
    }
}
