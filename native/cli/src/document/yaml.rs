//! YAML. A scalar is stored as it was written, and a later document gets a folder.

mod reader;
mod scalar;

pub(super) use scalar::{is_plain_string, type_of};

use super::editor::Editor;
use super::entry::{Entry, Unfit};
use super::tree::{self, Kind, Node, Quotes};
use super::{Format, types};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use saphyr::{Scalar, ScalarStyle, Tag, Yaml, YamlEmitter};
use std::borrow::Cow;
use std::collections::HashMap;

pub(super) fn parse(text: &str) -> Result<Node, String> {
    let mut documents = reader::documents(text)?.into_iter().map(|(node, _)| node);
    let mut root = documents.next().unwrap_or(Kind::Null.into());
    if let Kind::Map(members) = &mut root.kind {
        members.extend((2..).map(folder_of_document).zip(documents));
    }
    Ok(root)
}

/// A later document, such as a profile of Spring, repeats names of the first, so it gets a folder.
fn folder_of_document(number: usize) -> String {
    format!("---{number}")
}

/// Changes `text`, which is empty or ends with a line break, so that it has the tree `root`.
pub(super) fn edit(text: &str, root: Node) -> Result<String, String> {
    let documents = reader::documents(text)?;
    let Some(((_, first), others)) = documents.split_first() else {
        return Ok(format!("{text}{}", emit(&root, true)));
    };
    let folders = (2..documents.len() + 1).map(folder_of_document);
    let indexes = HashMap::<String, usize>::from_iter(folders.zip(0..));
    let mut later = vec![Node::from(Kind::Null); others.len()];
    let mut own = Vec::new();
    for (name, node) in root.into_members() {
        match indexes.get(&name) {
            Some(index) => later[*index] = node,
            None => own.push((name, node)),
        }
    }
    let mut editor = Editor::new(Format::Yaml, text);
    editor.edit_document(first, Kind::Map(own).into());
    for ((_, syntax), node) in others.iter().zip(later) {
        editor.edit_document(syntax, node);
    }
    Ok(editor.finish())
}

pub(super) fn write(entries: &[Entry]) -> Result<String, Unfit> {
    let mut root = tree::nest(entries, |entry| types::guess(Format::Yaml, entry))?;
    let mut later = Vec::new();
    while let Kind::Map(members) = &mut root.kind
        && let name = folder_of_document(later.len() + 2)
        && let Some(at) = members.iter().position(|(own, it)| *own == name && it.is_folder())
        && members.len() > 1
    {
        later.push(members.remove(at).1);
    }
    let documents = [&root].into_iter().chain(&later);
    Ok(Vec::from_iter(documents.map(|document| emit(document, true))).join("---\n"))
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
