//! YAML. A scalar is stored as it was written, and a later document gets a folder.

mod reader;
mod scalar;

pub(super) use reader::documents;
pub(super) use scalar::{Notation, is_plain_string, notation, type_of};

use super::syntax::Syntax;
use super::tree::{Kind, Node, Quotes};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use saphyr::{Scalar, ScalarStyle, Tag, Yaml, YamlEmitter};
use std::borrow::Cow;

/// The highest number of a document that is added. Each number below it takes a line.
const NEW_DOCUMENT_MAX: usize = 100_000;

pub(super) fn parse(text: &str) -> Result<Node, String> {
    let mut documents = documents(text)?.into_iter().map(|(node, _)| node);
    let mut root = documents.next().unwrap_or(Kind::Null.into());
    if let Kind::Map(members) = &mut root.kind {
        // An empty document keeps its number, so that the keys of the others keep their names.
        let later = (2..).map(folder_of_document).zip(documents);
        members.extend(later.filter(|(_, node)| !matches!(node.kind, Kind::Null)));
    }
    Ok(root)
}

/// A later document, such as a profile of Spring, repeats names of the first, so it gets a folder.
fn folder_of_document(number: usize) -> String {
    format!("---{number}")
}

pub(super) fn number_of_document(folder: &str) -> Option<usize> {
    let number = folder.strip_prefix("---")?.parse().ok()?;
    (number >= 2 && folder == folder_of_document(number)).then_some(number)
}

/// Splits `root` into the first document and the later ones, of which an empty one is a null. `old`
/// has the documents of the file so far, and the result has at least as many.
pub(super) fn split(root: Node, old: &[(Node, Syntax)]) -> (Node, Vec<Node>) {
    let mut first = Vec::new();
    let mut later = vec![Node::from(Kind::Null); old.len().saturating_sub(1)];
    for (name, node) in root.into_members() {
        let is_collection = node.children().next().is_some();
        match number_of_document(&name) {
            Some(number)
                if (number <= old.len() || (is_collection && number <= NEW_DOCUMENT_MAX))
                    && old.first().is_none_or(|(first, _)| first.get(&name).is_none()) =>
            {
                later.resize(later.len().max(number - 1), Kind::Null.into());
                later[number - 2] = node;
            }
            _ => first.push((name, node)),
        }
    }
    (Kind::Map(first).into(), later)
}

pub(super) fn write(root: Node) -> String {
    let (first, later) = split(root, &[]);
    emit(&first, true) + &write_later(&later)
}

/// The text of `documents` that follow another.
pub(super) fn write_later(documents: &[Node]) -> String {
    let text = |document: &Node| match document.kind {
        Kind::Null => "---\n".to_owned(),
        _ => format!("---\n{}", emit(document, true)),
    };
    documents.iter().map(text).collect()
}

/// The lines of `node` in block style. Without `block_scalars`, each string takes one line.
pub(super) fn emit(node: &Node, block_scalars: bool) -> String {
    let mut text = String::new();
    let mut emitter = YamlEmitter::new(&mut text);
    emitter.multiline(block_scalars);
    emitter.dump(&to_yaml(node)).expect("writing to a string succeeds");
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text.split_off("---\n".len())
}

/// A scalar between brackets, where more signs need quotes.
pub(super) fn flow_scalar(node: &Node) -> String {
    let mut node = node.clone();
    if matches!(&node.kind, Kind::Text(text) if text.contains([',', '[', ']', '{', '}', '?']))
        && node.quotes != Quotes::Single
    {
        node.quotes = Quotes::Double;
    }
    emit(&node, false).trim_end_matches('\n').to_owned()
}

fn to_yaml(node: &Node) -> Yaml<'static> {
    let written = |text: &str, style| Yaml::Representation(text.to_owned().into(), style, None);
    match &node.kind {
        Kind::Null => written("null", ScalarStyle::Plain),
        Kind::Literal(text) => written(text, ScalarStyle::Plain),
        Kind::Text(text) => match node.quotes {
            Quotes::None if !text.is_empty() => written(text, ScalarStyle::Plain),
            Quotes::Single if !text.contains(scalar::needs_escape) => {
                written(text, ScalarStyle::SingleQuoted)
            }
            Quotes::Double => written(text, ScalarStyle::DoubleQuoted),
            // The emitter does not know all that readers of YAML 1.1 take for another type.
            _ if type_of(text).is_some() => written(text, ScalarStyle::DoubleQuoted),
            _ => Yaml::Value(Scalar::String(text.clone().into())),
        },
        Kind::Binary(bytes) => {
            let tag = Cow::Owned(Tag { handle: "!!".into(), suffix: "binary".into() });
            let style =
                if bytes.is_empty() { ScalarStyle::DoubleQuoted } else { ScalarStyle::Plain };
            Yaml::Representation(STANDARD.encode(bytes).into(), style, Some(tag))
        }
        Kind::List(elements) => Yaml::Sequence(elements.iter().map(to_yaml).collect()),
        Kind::Map(members) => {
            let pair = |(name, node): &(String, Node)| (to_yaml(&node.name(name)), to_yaml(node));
            Yaml::Mapping(members.iter().map(pair).collect())
        }
    }
}
