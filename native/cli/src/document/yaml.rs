//! YAML. A scalar is stored as it was written, and a later document gets a folder.

mod reader;
mod scalar;

pub(super) use reader::documents;
pub(super) use scalar::{is_plain_string, type_of};

use super::tree::{Kind, Node, Quotes};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use saphyr::{Scalar, ScalarStyle, Tag, Yaml, YamlEmitter};
use std::borrow::Cow;

pub(super) fn parse(text: &str) -> Result<Node, String> {
    let mut documents = documents(text)?.into_iter().map(|(node, _)| node);
    let mut root = documents.next().unwrap_or(Kind::Null.into());
    if let Kind::Map(members) = &mut root.kind {
        members.extend((2..).map(folder_of_document).zip(documents));
    }
    Ok(root)
}

/// A later document, such as a profile of Spring, repeats names of the first, so it gets a folder.
pub(super) fn folder_of_document(number: usize) -> String {
    format!("---{number}")
}

pub(super) fn write(mut root: Node) -> String {
    let mut later = Vec::new();
    while let Kind::Map(members) = &mut root.kind
        && let name = folder_of_document(later.len() + 2)
        && let Some(at) = members.iter().position(|(own, it)| *own == name && it.is_folder())
        && members.len() > 1
    {
        later.push(members.remove(at).1);
    }
    let documents = [&root].into_iter().chain(&later);
    Vec::from_iter(documents.map(|document| emit(document, true))).join("---\n")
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
