//! Reads YAML from the parser's events, so that no scalar is given a type.

use crate::document::entry::{at, expansion_bytes_max, malformed};
use crate::document::splice::line_end;
use crate::document::syntax::{Element, Form, Member, Name, Syntax, find_sign, next_token};
use crate::document::tree::{Kind, Node, Quotes};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use granit_parser::{
    Event, Marker, Parser, ScalarKind, ScalarStyle, Span, StrInput, StructureStyle, Tag,
};
use std::collections::{HashMap, HashSet};
use std::ops::Range;

/// How deep maps and lists may be nested, also through aliases.
const DEPTH_MAX: usize = 128;

/// The namespace of the tags that start with `!!`.
const STANDARD_TAGS: &str = "tag:yaml.org,2002:";

/// The documents, from the first that is not empty.
pub(in crate::document) fn documents(text: &str) -> Result<Vec<(Node, Syntax)>, String> {
    // Compose, Helm and PyYAML add no line break that the file lacks.
    let options = granit_parser::options! {
        emit_anchor_events: true,
        block_scalar_eof_without_line_feed: true,
    };
    let events = Parser::new_from_str_with_options(text, options);
    let bytes_left = expansion_bytes_max(text);
    let mut reader = Reader { text, events, anchors: HashMap::new(), bytes_left };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            (Event::StreamEnd { .. }, _) => return Ok(documents),
            (Event::DocumentStart { explicit, .. }, span) => {
                let head = if explicit { offset(span.end) } else { 0 };
                let first = reader.next()?;
                let (node, syntax) = reader.node(first, head, 1)?;
                if !documents.is_empty() || !matches!(node.kind, Kind::Null) {
                    documents.push((node, syntax));
                }
            }
            _ => {}
        }
    }
}

struct Reader<'a> {
    text: &'a str,
    events: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Node>,
    /// How much anchors and aliases may still copy.
    bytes_left: usize,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Span), String> {
        let next = self.events.next().expect("the reader stops at the end of the stream");
        next.map_err(|error| malformed("YAML", self.text, offset(*error.marker()), error.info()))
    }

    /// Reads the node that starts with this event. `head` is the end of its colon or dash.
    fn node(
        &mut self,
        (event, span): (Event<'a>, Span),
        mut head: usize,
        depth: usize,
    ) -> Result<(Node, Syntax), String> {
        let text = self.text;
        let start = offset(span.start);
        let refuse = |problem: &str| at(text, start, problem);
        let too_deep = || refuse("this is nested too deeply; flatten the file");
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let anchor = event.anchor_id();
        if anchor.is_some() {
            head = head.max(offset(self.next()?.1.end));
        }
        let mut tag = None;
        if let Some(own) = event.tag() {
            let range = bytes(span.tag_span().expect("a tag has a span"));
            head = head.max(range.end);
            match own.parts() {
                // Compose's tags say how a value combines with that of another file.
                ("!", "override") => {}
                ("!", "reset") => tag = Some(range),
                _ if own.suffix_in_namespace(STANDARD_TAGS).is_some() => tag = Some(range),
                // The message does not repeat the tag, which may be a password.
                _ => return Err(refuse("this tag (!) would be lost; put the value in quotes")),
            }
        }
        let mut range = bytes(span);
        let mut is_block = false;
        let (mut node, form) = match &event {
            Event::Scalar { value, style, .. } => {
                let node = scalar(value, *style, event.tag());
                let node = node.ok_or_else(|| refuse("this is not Base64; correct it"))?;
                is_block = style.is_literal() || style.is_folded();
                if is_block {
                    range = block_scalar(text, next_token(text, head), range.end, value);
                } else if style.is_omitted() {
                    range = head..head;
                }
                (node.clone(), Form::Scalar(node))
            }
            Event::SequenceStart { style, .. } => {
                is_block = *style == StructureStyle::Block;
                self.list(is_block, head, &mut range, depth + 1)?
            }
            Event::MappingStart { style, .. } => {
                is_block = *style == StructureStyle::Block;
                self.map(is_block, &mut range, depth + 1)?
            }
            Event::Alias { anchor_id, .. } => {
                let node = self.anchors.get(anchor_id);
                let node =
                    node.ok_or_else(|| refuse("this alias is inside its anchor; remove it"))?;
                if depth + node.depth() > DEPTH_MAX {
                    return Err(too_deep());
                }
                (copy(node, &mut self.bytes_left).map_err(refuse)?, Form::Alias(*anchor_id))
            }
            _ => unreachable!("the parser gives a node wherever one is due"),
        };
        node.offset = range.start;
        if let Some(id) = anchor {
            self.anchors.insert(id, copy(&node, &mut self.bytes_left).map_err(refuse)?);
        }
        Ok((node, Syntax { form, offset: range.start, head, span: range, is_block, anchor, tag }))
    }

    /// Reads the elements of a list, and extends its `range` over them.
    fn list(
        &mut self,
        is_block: bool,
        head: usize,
        range: &mut Range<usize>,
        depth: usize,
    ) -> Result<(Node, Form), String> {
        let mut nodes = Vec::new();
        let mut elements = Vec::<Element>::new();
        let mut end = head;
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::SequenceEnd { .. }) {
                *range = match elements.first() {
                    Some(first) if is_block => first.start..end,
                    _ => range.start..offset(span.end),
                };
                return Ok((Kind::List(nodes).into(), Form::List(elements)));
            }
            let dash = if is_block { find_sign(self.text, end, '-') } else { None };
            let start = dash.unwrap_or(offset(span.start));
            let (node, value) = self.node((event, span), dash.map_or(start, |at| at + 1), depth)?;
            end = value.span.end;
            nodes.push(node);
            elements.push(Element { start, value });
        }
    }

    /// Reads the members of a map, and extends its `range` over them.
    fn map(
        &mut self,
        is_block: bool,
        range: &mut Range<usize>,
        depth: usize,
    ) -> Result<(Node, Form), String> {
        let mut nodes = Vec::new();
        let mut merged = Vec::new();
        let mut members = Vec::new();
        loop {
            let (event, span) = self.next()?;
            let start = offset(span.start);
            if matches!(event, Event::MappingEnd { .. }) {
                // The map in `[a: 1]` has no braces.
                if !is_block && self.text[bytes(span)].ends_with('}') {
                    range.end = offset(span.end);
                }
                break;
            }
            let plain = match event.scalar() {
                Some((_, style)) if style.is_omitted() => Some(String::new()),
                Some((name, style)) if style.is_plain() => Some(name.to_owned()),
                _ => None,
            };
            let (key, key_syntax) = self.node((event, span), start, depth)?;
            let key_end = key_syntax.span.end;
            let head = find_sign(self.text, key_end, ':').map_or(key_end, |colon| colon + 1);
            let first = self.next()?;
            let (node, value) = self.node(first, head, depth)?;
            let node = Node { offset: start, has_bare_name: key.quotes == Quotes::None, ..node };
            range.end = value.span.end;
            let name = match key.kind {
                _ if plain.as_deref() == Some("<<") => {
                    let copied = copy(&node, &mut self.bytes_left);
                    let name = Name::Merge(copied.map_err(|it| at(self.text, start, it))?);
                    members.push(Member { name, start, value });
                    match node.kind {
                        Kind::List(maps) => merged.extend(maps),
                        _ => merged.push(node),
                    }
                    continue;
                }
                Kind::Text(name) | Kind::Literal(name) => name,
                Kind::Null => plain.unwrap_or_default(),
                _ => {
                    let problem = "a name must be text; put it, or a value like {{ x }}, in quotes";
                    return Err(at(self.text, start, problem));
                }
            };
            members.push(Member { name: Name::Own(name.clone()), start, value });
            nodes.push((name, node));
        }
        self.merge(&mut nodes, merged)?;
        Ok((Kind::Map(nodes).into(), Form::Map(members)))
    }

    /// A map's own members win over those that it merges in, and earlier maps over later ones.
    fn merge(&self, members: &mut Vec<(String, Node)>, maps: Vec<Node>) -> Result<(), String> {
        if maps.is_empty() {
            return Ok(());
        }
        let mut names = HashSet::<String>::from_iter(members.iter().map(|(name, _)| name.clone()));
        for Node { kind, offset, .. } in maps {
            let Kind::Map(others) = kind else {
                return Err(at(self.text, offset, "only maps can be merged; correct the alias"));
            };
            members.extend(others.into_iter().filter(|(name, _)| names.insert(name.clone())));
        }
        Ok(())
    }
}

fn offset(marker: Marker) -> usize {
    marker.byte_offset().expect("the parser reads a string")
}

fn bytes(span: Span) -> Range<usize> {
    offset(span.start)..offset(span.end)
}

/// The range of a block scalar from its `header` to the end of its last line. The parser's `end`
/// is after the empty lines that follow, which mostly are no part of the `value`.
fn block_scalar(text: &str, header: usize, end: usize, value: &str) -> Range<usize> {
    let lines = &text[header..end.max(header)];
    let last = value.strip_suffix('\n').unwrap_or(value);
    let has_blank_end = !value.is_empty() && !last.ends_with(|c: char| !c.is_ascii_whitespace());
    match lines.rfind('\n') {
        Some(length) if has_blank_end && lines[length..].trim_ascii().is_empty() => {
            header..header + length
        }
        _ => header..line_end(text, header + lines.trim_ascii_end().len()),
    }
}

/// Returns `None` for a binary value that is not Base64.
fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Option<Node> {
    let tag = tag.and_then(|tag| tag.suffix_in_namespace(STANDARD_TAGS));
    let string = |quotes| (Kind::Text(text.to_owned()), quotes);
    let text = if style.is_omitted() { "" } else { text };
    let (kind, quotes) = match (tag.as_deref(), style.kind()) {
        (Some("binary"), _) => {
            let bytes = STANDARD.decode(String::from_iter(text.split_whitespace())).ok()?;
            (Kind::Binary(bytes), Quotes::Any)
        }
        (Some("str"), _) => (Kind::Text(text.to_owned()), Quotes::Double),
        (Some("int" | "float" | "bool" | "timestamp"), _) if !text.is_empty() => {
            (Kind::bare(text), Quotes::None)
        }
        (_, ScalarKind::Plain) if ["", "~", "null", "Null", "NULL"].contains(&text) => {
            (Kind::Null, Quotes::None)
        }
        (_, ScalarKind::Plain) => (Kind::bare(text), Quotes::None),
        (_, ScalarKind::SingleQuoted) => string(Quotes::Single),
        (_, ScalarKind::DoubleQuoted) => string(Quotes::Double),
        _ => string(Quotes::Any),
    };
    Some(Node { quotes, ..kind.into() })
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
