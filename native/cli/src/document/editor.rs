//! Changes a text in YAML or JSON so that it has a new tree, and touches only what differs.
//!
//! JSON is edited as YAML's flow style. The editor goes through the text in order, and records what
//! each anchor means after the change. An alias or a merge key stays if it still gives the wanted
//! value, and is written out otherwise. So a key changes alone, even if others share its node.

use super::format::Format;
use super::splice::{BLANKS, Splices, indentation, line_end, line_start, next_line};
use super::syntax::{Element, Form, Member, Name, Syntax, find_sign};
use super::tree::{Kind, Node, Quotes, quote};
use super::{json, types, yaml};
use std::collections::{BTreeMap, HashMap, HashSet};

/// Changes `text` so that it has the tree `root`.
pub(super) fn edit_json(text: &str, root: Node) -> Result<String, String> {
    let Some(document) = json::document(text)? else {
        return edit_json(&(with_last_line_break(text) + "{}\n"), root);
    };
    let mut editor = Editor::new(Format::Json, text);
    editor.edit_document(&document, root);
    Ok(editor.splices.apply(text))
}

/// Changes `text` so that it has the tree `root`.
pub(super) fn edit_yaml(text: &str, root: Node) -> Result<String, String> {
    let text = &with_last_line_break(text);
    let documents = yaml::documents(text)?;
    let Some(((_, first), others)) = documents.split_first() else {
        return Ok(format!("{text}{}", yaml::write(root)));
    };
    let (own, later) = yaml::split(root, &documents);
    let last = later.iter().rposition(|node| !matches!(node.kind, Kind::Null));
    let mut editor = Editor::new(Format::Yaml, text);
    editor.edit_document(first, own);
    for (index, ((old, syntax), node)) in others.iter().zip(&later).enumerate() {
        editor.edit_document(syntax, node.clone());
        // A document that has become empty stays only if a later one needs it for its number.
        let is_gone = !matches!(old.kind, Kind::Null) && last.is_none_or(|last| last < index);
        if is_gone && text.as_bytes()[..=syntax.head].ends_with(b"\n---\n") {
            editor.splices.remove(line_start(text, syntax.head)..syntax.head + 1);
        }
    }
    Ok(editor.splices.apply(text) + &yaml::write_later(&later[others.len()..]))
}

fn with_last_line_break(text: &str) -> String {
    if text.is_empty() || text.ends_with('\n') { text.to_owned() } else { format!("{text}\n") }
}

struct Editor<'a> {
    format: Format,
    text: &'a str,
    /// One level of indentation in JSON.
    unit: &'a str,
    splices: Splices,
    anchors: BTreeMap<usize, Node>,
}

/// Where a node stands.
#[derive(Clone, Copy)]
struct Slot<'a> {
    parent: Parent<'a>,
    /// A list is stored as one text, so within it the order of a map's members matters.
    is_in_list: bool,
}

#[derive(Clone, Copy)]
enum Parent<'a> {
    Document,
    /// A block map or list, with the column of its names or dashes.
    Block(usize),
    /// A flow map or list, with the node's indentation if it has a line of its own.
    Flow(Option<&'a str>),
}

impl<'a> Editor<'a> {
    fn new(format: Format, text: &'a str) -> Self {
        let indented = text.lines().map(|line| line.split_at(blanks_before(line)));
        let mut names =
            indented.filter(|(blanks, rest)| !blanks.is_empty() && rest.starts_with('"'));
        let unit = names.next().map_or("  ", |(blanks, _)| blanks);
        Self { format, text, unit, splices: Splices::default(), anchors: BTreeMap::new() }
    }

    fn edit_document(&mut self, old: &Syntax, mut new: Node) {
        let parent = match self.format {
            Format::Json => Parent::Flow(Some("")),
            _ => Parent::Document,
        };
        self.edit(old, &mut new, Slot { parent, is_in_list: false });
    }

    /// Also puts the members of `new` into the order in which a reader will find them.
    fn edit(&mut self, old: &Syntax, new: &mut Node, slot: Slot<'a>) {
        let count = self.splices.count();
        let last_anchor = self.anchors.last_key_value().map_or(0, |(id, _)| *id);
        let is_done = match (&old.form, &mut new.kind) {
            (Form::Scalar(node), _) => is_same(node, new),
            (Form::Alias(id), _) => self.anchors.get(id).is_some_and(|node| is_same(node, new)),
            (Form::List(elements), Kind::List(new)) => self.edit_list(old, elements, new),
            (Form::Map(members), Kind::Map(new)) => self.edit_map(old, members, new, slot),
            _ => false,
        };
        if !is_done {
            // The node is replaced as a whole, with the anchors in it. Their IDs grow in order.
            self.splices.truncate(count);
            self.anchors.split_off(&(last_anchor + 1));
            self.replace(old, new, slot);
        }
        if let Some(id) = old.anchor {
            self.anchors.insert(id, new.clone());
        }
    }

    /// Returns false if the list must be replaced instead.
    fn edit_list(&mut self, list: &Syntax, old: &[Element], new: &mut [Node]) -> bool {
        let has_own_lines = list.is_block && indentation(self.text, list.span.start).is_some();
        if has_own_lines && !new.is_empty() {
            self.edit_block_list(old, new);
            return true;
        }
        if old.len() != new.len() {
            return false;
        }
        for (element, node) in old.iter().zip(new) {
            let parent = self.parent(list, element.start);
            self.edit(&element.value, node, Slot { parent, is_in_list: true });
        }
        true
    }

    /// An element of `new` with the offset of an old one takes its place.
    fn edit_block_list(&mut self, old: &[Element], new: &mut [Node]) {
        let column = self.column(old[0].start);
        let slot = Slot { parent: Parent::Block(column), is_in_list: true };
        let offsets = HashSet::<usize>::from_iter(new.iter().map(|node| node.offset));
        let mut end = line_start(self.text, old[0].start);
        let mut kept = Vec::new();
        for element in old {
            if offsets.contains(&element.value.offset) {
                kept.push(element);
            } else {
                self.remove_lines(element.start, &element.value, column);
            }
        }
        let mut kept = kept.into_iter().peekable();
        for node in new {
            if let Some(element) = kept.next_if(|it| it.value.offset == node.offset) {
                self.edit(&element.value, node, slot);
                end = self.end_of_lines(&element.value, column);
            } else {
                let list = Kind::List(vec![node.clone()]).into();
                self.splices.insert(end, self.block(&list, column, end));
            }
        }
    }

    /// Returns false if the map must be replaced instead.
    fn edit_map(
        &mut self,
        map: &Syntax,
        old: &[Member],
        new: &mut Vec<(String, Node)>,
        slot: Slot<'a>,
    ) -> bool {
        let names = new.iter().map(|(name, _)| name.clone());
        let indexes = HashMap::<String, usize>::from_iter(names.zip(0..));
        // These are indexes in `new`. A reader finds the map's own members before the merged ones.
        let mut order = Vec::new();
        let mut merged = Vec::new();
        let mut is_kept = Vec::new();
        for member in old {
            let slot = Slot { parent: self.parent(map, member.start), ..slot };
            is_kept.push(match &member.name {
                Name::Own(name) if let Some(&index) = indexes.get(name) => {
                    self.edit(&member.value, &mut new[index].1, slot);
                    order.push(index);
                    true
                }
                Name::Merge(before)
                    if let Some(mut now) = self.merged_now(&member.value, before)
                        && merged_members(&now).all(|(name, _)| indexes.contains_key(name)) =>
                {
                    self.edit(&member.value, &mut now, slot);
                    merged.push(now);
                    true
                }
                _ => false,
            });
        }
        if slot.is_in_list && map.is_block && merged.is_empty() && is_kept[0] && order[0] == 0 {
            if order.is_sorted() {
                self.change_element_members(old, &is_kept, &order, new);
            }
            return order.is_sorted();
        }
        let mut seen = HashSet::<usize>::from_iter(order.iter().copied());
        let mut inherited = Vec::new();
        for (name, node) in merged.iter().flat_map(merged_members) {
            let index = indexes[name];
            if seen.insert(index) && is_same(node, &new[index].1) {
                inherited.push(index);
            }
        }
        let present = HashSet::<usize>::from_iter(order.iter().chain(&inherited).copied());
        let missing = Vec::from_iter((0..new.len()).filter(|index| !present.contains(index)));
        let added = Vec::from_iter(missing.iter().map(|index| new[*index].clone()));
        order.extend(missing.into_iter().chain(inherited));
        let has_same_names = added.is_empty() && !is_kept.contains(&false);
        if slot.is_in_list && !order.is_sorted() {
            return false;
        }
        // The first member of an element shares its line with the dash.
        let keeps_dash = || is_kept[0] || indentation(self.text, old[0].start).is_some();
        let has_braces = || self.text[map.span.clone()].starts_with('{');
        if has_same_names {
            // Only values have changed.
        } else if map.is_block && !new.is_empty() && (!slot.is_in_list || keeps_dash()) {
            self.change_block_members(old, &is_kept, added);
        } else if !map.is_block && is_kept.contains(&true) && has_braces() {
            self.change_flow_members(old, &is_kept, &added);
        } else {
            return false;
        }
        let mut members = Vec::from_iter(new.drain(..).map(Some));
        new.extend(order.into_iter().filter_map(|index| members[index].take()));
        true
    }

    /// What a merge key brings in after the change, unless one of its anchors is gone or no map.
    fn merged_now(&self, value: &Syntax, before: &Node) -> Option<Node> {
        match &value.form {
            Form::Alias(id) => {
                let node = self.anchors.get(id)?;
                let is_map = |node: &Node| matches!(node.kind, Kind::Map(_));
                let are_maps = is_map(node)
                    || matches!(&node.kind, Kind::List(elements) if elements.iter().all(is_map));
                if are_maps { Some(node.clone()) } else { None }
            }
            Form::List(elements) => {
                let mut maps = Vec::new();
                for (element, before) in elements.iter().zip(before.children()) {
                    let map = self.merged_now(&element.value, before)?;
                    maps.push(Node { offset: element.value.offset, ..map });
                }
                Some(Kind::List(maps).into())
            }
            _ => Some(before.clone()),
        }
    }

    fn change_block_members(
        &mut self,
        old: &[Member],
        is_kept: &[bool],
        added: Vec<(String, Node)>,
    ) {
        let column = self.column(old[0].start);
        for (member, is_kept) in old.iter().zip(is_kept) {
            if !is_kept {
                self.remove_lines(member.start, &member.value, column);
            }
        }
        self.add_behind(&old[old.len() - 1], column, added);
    }

    /// Puts each added member behind the one that precedes it in `new`. `order` has the indexes in
    /// `new` of the kept members, and rises from 0.
    fn change_element_members(
        &mut self,
        old: &[Member],
        is_kept: &[bool],
        order: &[usize],
        new: &[(String, Node)],
    ) {
        self.change_block_members(old, is_kept, Vec::new());
        let column = self.column(old[0].start);
        let kept = old.iter().zip(is_kept).filter(|(_, is_kept)| **is_kept);
        for (rank, (member, _)) in kept.enumerate() {
            let next = order.get(rank + 1).copied().unwrap_or(new.len());
            self.add_behind(member, column, new[order[rank] + 1..next].to_vec());
        }
    }

    fn add_behind(&mut self, member: &Member, column: usize, added: Vec<(String, Node)>) {
        if !added.is_empty() {
            let end = self.end_of_lines(&member.value, column);
            self.splices.insert(end, self.block(&Kind::Map(added).into(), column, end));
        }
    }

    /// At least one member is kept.
    fn change_flow_members(&mut self, old: &[Member], is_kept: &[bool], added: &[(String, Node)]) {
        let text = self.text;
        let comma = |member: &Member| find_sign(text, member.value.span.end, ',');
        let end = |member: &Member| comma(member).map_or(member.value.span.end, |at| at + 1);
        let last = is_kept.iter().rposition(|is_kept| *is_kept).expect("a member is kept");
        for (index, member) in old.iter().enumerate().filter(|(index, _)| !is_kept[*index]) {
            let (start, end) = (member.start, end(member));
            self.splices.remove(match indentation(text, start) {
                Some(blanks) if self.ends_line(end) => start - blanks.len()..next_line(text, end),
                _ if index < last => start..end + blanks_before(&text[end..]),
                _ => text[..start].trim_end_matches(BLANKS).len()..end,
            });
        }
        let has_trailing_comma = comma(&old[old.len() - 1]).is_some();
        let last = &old[last];
        match (comma(last), has_trailing_comma || !added.is_empty()) {
            (None, true) => self.splices.insert(last.value.span.end, ","),
            (Some(at), false) => self.splices.remove(at..at + 1),
            _ => {}
        }
        let indent = indentation(text, last.start);
        let mut at = end(last);
        if indent.is_some() && self.ends_line(at) {
            at = line_end(text, at);
        }
        let separator = indent.map_or(" ".to_owned(), |blanks| format!("\n{blanks}"));
        for (index, (name, node)) in added.iter().enumerate() {
            let comma = if has_trailing_comma || index + 1 < added.len() { "," } else { "" };
            let member = self.flow_member(name, node, indent);
            self.splices.insert(at, format!("{separator}{member}{comma}"));
        }
    }

    fn replace(&mut self, old: &Syntax, new: &Node, slot: Slot<'a>) {
        let text = self.text;
        if let Some(tag) = &old.tag
            && !types::fits_tag(&text[tag.clone()], new)
        {
            self.splices.remove(tag.start - usize::from(text[..tag.start].ends_with(' '))..tag.end);
        }
        let was_collection = match &old.form {
            Form::List(elements) => !elements.is_empty(),
            Form::Map(members) => !members.is_empty(),
            _ => false,
        };
        let keeps_style = was_collection && new.children().next().is_some();
        let gap = if old.span.is_empty() { " " } else { "" };
        let rest_of_line = || old.span.end..line_end(text, old.span.end);
        match slot.parent {
            Parent::Flow(indent) => {
                let was_one_line = was_collection && !text[old.span.clone()].contains('\n');
                let flow = self.flow(new, if was_one_line { None } else { indent });
                self.splices.replace(old.span.clone(), format!("{gap}{flow}"));
            }
            _ if keeps_style && !old.is_block => {
                self.splices.replace(old.span.clone(), self.flow(new, None));
            }
            Parent::Document => {
                let gap = if indentation(text, old.span.start).is_some() { "" } else { "\n" };
                let end = next_line(text, old.span.end);
                let lines = match new.kind {
                    Kind::Null => String::new(),
                    _ => self.block(new, 0, end),
                };
                self.splices.replace(old.span.start..end, format!("{gap}{lines}"));
            }
            Parent::Block(column) => {
                let is_element = text[..old.head].ends_with('-') && old.anchor.is_none();
                let holder = if is_element {
                    Kind::List(vec![new.clone()])
                } else {
                    Kind::Map(vec![("k".to_owned(), new.clone())])
                };
                let lines = self.block(&holder.into(), column, next_line(text, old.span.end));
                let lines = &lines[column + if is_element { "-".len() } else { "k:".len() }..];
                let lines = lines.strip_suffix('\n').unwrap_or(lines);
                let (first, others) = lines.split_at(line_end(lines, 0));
                if !old.is_block && others.is_empty() {
                    self.splices.replace(old.span.clone(), format!("{gap}{}", &first[1..]));
                    return;
                }
                // The comment stays in the line of the name.
                let comment = if old.is_block {
                    header_comment(&text[old.head..line_end(text, old.head)])
                } else {
                    &text[rest_of_line()]
                };
                let comment = if comment.trim().is_empty() { "" } else { comment };
                let range = old.head..rest_of_line().end;
                self.splices.replace(range, format!("{first}{comment}{others}"));
            }
        }
    }

    /// The lines of `node` in block style, to stand before the line that starts at `next`.
    fn block(&self, node: &Node, column: usize, next: usize) -> String {
        let mut lines = yaml::emit(node, true);
        // A block scalar would take in the indented comments, or with `|+` the empty lines, that
        // follow it.
        if lines.contains("+\n") || self.skip_comments(next, column) > next {
            lines = yaml::emit(node, false);
        }
        let mut indented = String::new();
        for line in lines.split_inclusive('\n') {
            if line != "\n" {
                indented.push_str(&" ".repeat(column));
            }
            indented.push_str(line);
        }
        indented
    }

    /// `node` in flow style. In JSON, it has a line for each child if it has an `indent`.
    fn flow(&self, node: &Node, indent: Option<&str>) -> String {
        let indent = if self.format == Format::Json { indent } else { None };
        let inner = indent.map(|blanks| format!("{blanks}{}", self.unit));
        let inner = inner.as_deref();
        let ([open, close], children): (_, Vec<_>) = match &node.kind {
            Kind::List(elements) => {
                (['[', ']'], elements.iter().map(|it| self.flow(it, inner)).collect())
            }
            Kind::Map(members) => {
                let members = members.iter().map(|(name, it)| self.flow_member(name, it, inner));
                (['{', '}'], members.collect())
            }
            _ if self.format == Format::Json => return node.to_json(),
            _ => return yaml::flow_scalar(node),
        };
        match (indent, inner) {
            (Some(indent), Some(inner)) if !children.is_empty() => {
                let children = children.join(&format!(",\n{inner}"));
                format!("{open}\n{inner}{children}\n{indent}{close}")
            }
            _ => format!("{open}{}{close}", children.join(", ")),
        }
    }

    fn flow_member(&self, name: &str, node: &Node, indent: Option<&str>) -> String {
        let name = match self.format {
            Format::Json => quote(name),
            _ => yaml::flow_scalar(&node.name(name)),
        };
        format!("{name}: {}", self.flow(node, indent))
    }

    /// `container` as the parent of its child that starts at `start`.
    fn parent(&self, container: &Syntax, start: usize) -> Parent<'a> {
        if container.is_block {
            Parent::Block(self.column(start))
        } else {
            Parent::Flow(indentation(self.text, start))
        }
    }

    /// The column of the name or the dash at `start`, or of an anchor before that name.
    fn column(&self, start: usize) -> usize {
        let before = &self.text[line_start(self.text, start)..start];
        before.len() - before.trim_start_matches([' ', '-']).len()
    }

    fn ends_line(&self, at: usize) -> bool {
        let rest = self.text[at..].trim_start_matches(BLANKS);
        rest.starts_with(['\n', '#']) || rest.starts_with("//")
    }

    fn remove_lines(&mut self, start: usize, value: &Syntax, column: usize) {
        self.splices.remove(line_start(self.text, start)..self.end_of_lines(value, column));
    }

    /// The end of the lines of a member or an element at `column`. The comments that are indented
    /// below it belong to it.
    fn end_of_lines(&self, value: &Syntax, column: usize) -> usize {
        self.skip_comments(next_line(self.text, value.span.end), column)
    }

    /// Skips the lines from `start` on that are comments to the right of `column`.
    fn skip_comments(&self, start: usize, column: usize) -> usize {
        let mut end = start;
        let mut at = start;
        for line in self.text[start..].split_inclusive('\n') {
            at += line.len();
            let blanks = blanks_before(line);
            if blanks > column && line[blanks..].starts_with('#') {
                end = at;
            } else if &line[blanks..] != "\n" {
                break;
            }
        }
        end
    }
}

fn blanks_before(text: &str) -> usize {
    text.len() - text.trim_start_matches(BLANKS).len()
}

/// The comment in the first line of a block node, unless that line has content.
fn header_comment(line: &str) -> &str {
    match line.find(" #") {
        Some(at) if line.trim_start().starts_with(['#', '|', '>']) => {
            &line[line[..at].trim_end().len()..]
        }
        _ => "",
    }
}

/// The members that the value of a merge key offers. The first of a name wins.
fn merged_members(node: &Node) -> impl Iterator<Item = &(String, Node)> {
    let maps = match &node.kind {
        Kind::List(maps) => maps,
        _ => std::slice::from_ref(node),
    };
    maps.iter().flat_map(Node::members)
}

/// Whether two nodes have the same value and the same types.
fn is_same(one: &Node, other: &Node) -> bool {
    match (&one.kind, &other.kind) {
        (Kind::Null, Kind::Null) => true,
        (Kind::Literal(a), Kind::Literal(b)) => a == b,
        (Kind::Binary(a), Kind::Binary(b)) => a == b,
        (Kind::Text(a), Kind::Text(b)) => {
            let are_alike = (one.quotes == Quotes::None) == (other.quotes == Quotes::None);
            a == b && (are_alike || yaml::type_of(a).is_none())
        }
        (Kind::List(a), Kind::List(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b))
        }
        (Kind::Map(a), Kind::Map(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && is_same(&a.1, &b.1))
        }
        _ => false,
    }
}
