//! YAML. It is read from the parser's events, so that no scalar is given a type.

use super::entry::{Entry, Unfit, at, malformed};
use super::json;
use super::tree::{self, Kind, Node};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use saphyr::{Scalar, ScalarStyle, Yaml, YamlEmitter};
use saphyr_parser::{Event, Marker, Parser, StrInput, Tag};
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

/// How deep maps and lists may be nested, also through aliases.
const DEPTH_MAX: usize = 128;

/// Anchors and aliases may copy this many times the size of the text, and at least this many bytes.
/// Aliases of aliases could otherwise turn a few lines into any size.
const EXPANSION_MAX: usize = 32;
const COPIED_BYTES_MIN: usize = 64 << 20;

pub(super) fn parse(text: &str) -> Result<Node, String> {
    let lines = [0].into_iter().chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
    let (events, anchors) = (Parser::new_from_str(text), HashMap::new());
    let bytes_left = COPIED_BYTES_MIN.max(EXPANSION_MAX * text.len());
    let mut reader = Reader { text, lines, events, anchors, bytes_left };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => break,
            (Event::DocumentStart(_), _) => documents.extend(reader.node(1)?),
            _ => {}
        }
    }
    let mut documents = documents.into_iter().filter(|it| !matches!(it.kind, Kind::Null));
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

struct Reader<'a> {
    text: &'a str,
    /// The offset of each line.
    lines: Vec<usize>,
    events: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Node>,
    bytes_left: usize,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, usize), String> {
        match self.events.next() {
            Some(Ok((event, span))) => Ok((event, self.offset(span.start))),
            Some(Err(error)) => {
                Err(malformed("YAML", self.text, self.offset(*error.marker()), error.info()))
            }
            None => Ok((Event::StreamEnd, self.text.len())),
        }
    }

    /// The parser counts characters, so this is exact only in a line of ASCII.
    fn offset(&self, marker: Marker) -> usize {
        let line = self.lines.get(marker.line().saturating_sub(1));
        line.map_or(self.text.len(), |start| start + marker.col())
    }

    /// Reads the next node, or returns `None` at the end of a map or a list.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, String> {
        let (event, offset) = self.next()?;
        self.finish_node(event, offset, depth)
    }

    fn finish_node(
        &mut self,
        event: Event<'a>,
        offset: usize,
        depth: usize,
    ) -> Result<Option<Node>, String> {
        let text = self.text;
        let refuse = |problem: &str| at(text, offset, problem);
        let too_deep = || refuse("this is nested too deeply; flatten the file");
        let (kind, anchor, tag) = match event {
            _ if depth > DEPTH_MAX => return Err(too_deep()),
            Event::Scalar(text, style, anchor, tag) => {
                let kind = scalar(&text, style, tag.as_deref());
                (kind.ok_or_else(|| refuse("this is not Base64; correct it"))?, anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => {
                let elements = std::iter::from_fn(|| self.node(depth + 1).transpose());
                (Kind::List(elements.collect::<Result<_, _>>()?), anchor, tag)
            }
            Event::MappingStart(anchor, tag) => (self.map(depth + 1)?, anchor, tag),
            Event::Alias(anchor) => {
                let node = self.anchors.get(&anchor);
                let node =
                    node.ok_or_else(|| refuse("this alias is inside its anchor; remove it"))?;
                if depth + node.depth() > DEPTH_MAX {
                    return Err(too_deep());
                }
                (copy(node, &mut self.bytes_left).map_err(refuse)?.kind, 0, None)
            }
            _ => return Ok(None),
        };
        if let Some(tag) = tag.filter(|tag| !tag.is_yaml_core_schema()) {
            return Err(refuse(&format!("the tag {tag} would be lost; put the value in quotes")));
        }
        let node = Node { kind, offset };
        if anchor != 0 {
            self.anchors.insert(anchor, copy(&node, &mut self.bytes_left).map_err(refuse)?);
        }
        Ok(Some(node))
    }

    fn map(&mut self, depth: usize) -> Result<Kind, String> {
        let (mut members, mut merged) = (Vec::new(), Vec::new());
        loop {
            let (event, offset) = self.next()?;
            let plain = match &event {
                Event::Scalar(name, ScalarStyle::Plain, ..) => Some(name.clone()),
                _ => None,
            };
            let Some(name) = self.finish_node(event, offset, depth)? else { break };
            let value = self.node(depth)?.map_or(Kind::Null, |node| node.kind);
            match (name.kind, value) {
                (_, Kind::List(maps)) if plain.as_deref() == Some("<<") => merged.extend(maps),
                (_, kind) if plain.as_deref() == Some("<<") => merged.push(Node { kind, offset }),
                (Kind::Text(name) | Kind::Literal(name), kind) => {
                    members.push((name, Node { kind, offset }));
                }
                (Kind::Null, kind) => {
                    members.push((plain.unwrap_or_default().into(), Node { kind, offset }));
                }
                _ => {
                    let problem = "a name must be text; put it, or a value like {{ x }}, in quotes";
                    return Err(at(self.text, offset, problem));
                }
            }
        }
        // A map's own members win over those that it merges in, and earlier maps over later ones.
        let own = members.iter().filter(|_| !merged.is_empty());
        let mut names = HashSet::<String>::from_iter(own.map(|(name, _)| name.clone()));
        for Node { kind, offset } in merged {
            let Kind::Map(others) = kind else {
                return Err(at(self.text, offset, "only maps can be merged; correct the alias"));
            };
            members.extend(others.into_iter().filter(|(name, _)| names.insert(name.clone())));
        }
        Ok(Kind::Map(members))
    }
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Option<Kind> {
    Some(match (tag.map(|tag| &*tag.suffix), style) {
        (Some("binary"), _) => {
            Kind::Binary(STANDARD.decode(String::from_iter(text.split_whitespace())).ok()?)
        }
        (Some("str"), _) => Kind::Text(text.to_owned()),
        (_, ScalarStyle::Plain) if ["", "~", "null", "Null", "NULL"].contains(&text) => Kind::Null,
        (_, ScalarStyle::Plain) => Kind::bare(text),
        _ => Kind::Text(text.to_owned()),
    })
}

fn copy(node: &Node, bytes_left: &mut usize) -> Result<Node, &'static str> {
    let left = bytes_left.checked_sub(size(node));
    *bytes_left = left.ok_or("the aliases make the file far larger than it is; write them out")?;
    Ok(node.clone())
}

fn size(node: &Node) -> usize {
    let own = match &node.kind {
        Kind::Text(text) | Kind::Literal(text) => text.len(),
        Kind::Binary(bytes) => bytes.len(),
        Kind::Map(members) => members.iter().map(|(name, _)| name.len()).sum(),
        Kind::Null | Kind::List(_) => 0,
    };
    size_of::<Node>() + own + node.children().map(size).sum::<usize>()
}

pub(super) fn write(entries: &[Entry]) -> Result<String, Unfit> {
    if entries.is_empty() {
        return Ok("{}\n".to_owned());
    }
    let mut root = tree::nest(entries, |entry| {
        Ok(match str::from_utf8(&entry.value) {
            Ok(value) if needs_no_quotes(value) => Kind::Literal(value.to_owned()),
            Ok(value) => {
                json::structure(value).map_or_else(|| Kind::Text(value.into()), |it| it.kind)
            }
            Err(_) => Kind::Binary(entry.value.to_vec()),
        })
    })?;
    let mut later = Vec::new();
    while let Kind::Map(members) = &mut root.kind
        && let name = folder_of_document(later.len() + 2)
        && let Some(at) = members.iter().position(|(own, it)| *own == name && it.is_folder())
        && members.len() > 1
    {
        later.push(members.remove(at).1);
    }
    let mut text = String::new();
    for document in [&root].into_iter().chain(&later) {
        let mut emitter = YamlEmitter::new(&mut text);
        emitter.multiline(true);
        emitter.dump(&to_yaml(document)).expect("writing to a string succeeds");
        text.extend((!text.ends_with('\n')).then_some('\n'));
    }
    Ok(text.split_off("---\n".len()))
}

/// Whether `value` is a boolean or a number that any reader would print in the same way. Helm, for
/// one, takes `"false"` for true.
fn needs_no_quotes(value: &str) -> bool {
    let is_exact = |number: f64| number.is_finite() && number.to_string() == value;
    let is_number = value.len() <= 15 && value != "-0" && value.parse().is_ok_and(is_exact);
    is_number || value == "true" || value == "false"
}

fn to_yaml(node: &Node) -> Yaml<'_> {
    match &node.kind {
        Kind::Null => Yaml::Value(Scalar::Null),
        Kind::Text(text) => string(text),
        Kind::Literal(text) => Yaml::Representation(text.into(), ScalarStyle::Plain, None),
        Kind::Binary(bytes) => {
            let tag = Cow::Owned(Tag { handle: "!!".into(), suffix: "binary".into() });
            Yaml::Representation(STANDARD.encode(bytes).into(), ScalarStyle::Plain, Some(tag))
        }
        Kind::List(elements) => Yaml::Sequence(elements.iter().map(to_yaml).collect()),
        Kind::Map(members) => {
            Yaml::Mapping(members.iter().map(|(name, it)| (string(name), to_yaml(it))).collect())
        }
    }
}

/// Also quotes what only readers of YAML 1.1 take for a date, a number or a boolean.
fn string(text: &str) -> Yaml<'_> {
    let is_number = text.starts_with(|c: char| c == '+' || c.is_ascii_digit());
    if is_number && !text.contains('\n') || ["y", "Y", "n", "N"].contains(&text) {
        return Yaml::Representation(text.into(), ScalarStyle::DoubleQuoted, None);
    }
    Yaml::Value(Scalar::String(text.into()))
}
