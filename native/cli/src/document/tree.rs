//! The nested formats: converts between a tree of maps and names with slashes.
//!
//! A list is one value, in compact JSON. If its elements were keys of their own, a list that has
//! become shorter would keep its old tail in the store.

use super::entry::{BYTES_MAX, Document, Entry, Unfit, at, expansion_bytes_max, twice};
use serde::de::IgnoredAny;
use std::collections::HashMap;

/// How deep an export nests its maps, and its lists in turn. Parsers limit the depth.
pub(super) const DEPTH_MAX: usize = 16;

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) kind: Kind,
    /// Where the text has the node or, in a map, its name.
    pub(super) offset: usize,
    pub(super) quotes: Quotes,
    /// Whether its name in a map of YAML has no quotes, and so may be a number or a boolean.
    pub(super) has_bare_name: bool,
}

/// How a [`Kind::Text`] is written. Without quotes, `no` and `0644` are no strings to most readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quotes {
    /// In whatever way makes it a string.
    Any,
    None,
    Single,
    Double,
}

#[derive(Clone, Debug)]
pub(crate) enum Kind {
    Null,
    Text(String),
    /// A boolean or a number in JSON's syntax, exactly as it was written.
    Literal(String),
    Binary(Vec<u8>),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

/// What a scalar without quotes can be, besides a string or a null.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Boolean,
    Number,
    Time,
}

impl Kind {
    /// A scalar that was written without quotes.
    pub(super) fn bare(text: &str) -> Self {
        let is_number = text.starts_with(|c: char| c == '-' || c.is_ascii_digit())
            && text.ends_with(|c: char| c.is_ascii_digit())
            && serde_json::from_str::<IgnoredAny>(text).is_ok();
        let kind =
            if is_number || text == "true" || text == "false" { Self::Literal } else { Self::Text };
        kind(text.to_owned())
    }
}

impl From<Kind> for Node {
    fn from(kind: Kind) -> Self {
        Self { kind, offset: 0, quotes: Quotes::Any, has_bare_name: false }
    }
}

impl Node {
    /// The elements of a list, or the values of a map.
    pub(super) fn children(&self) -> impl Iterator<Item = &Self> {
        let (elements, members) = match &self.kind {
            Kind::List(elements) => (&elements[..], &[][..]),
            Kind::Map(members) => (&[][..], &members[..]),
            _ => (&[][..], &[][..]),
        };
        elements.iter().chain(members.iter().map(|(_, node)| node))
    }

    /// The members of a map. Other nodes have none.
    pub(super) fn members(&self) -> &[(String, Self)] {
        if let Kind::Map(members) = &self.kind { members } else { &[] }
    }

    pub(super) fn into_members(self) -> Vec<(String, Self)> {
        if let Kind::Map(members) = self.kind { members } else { Vec::new() }
    }

    /// The member of a map with this name.
    pub(super) fn get(&self, name: &str) -> Option<&Self> {
        self.members().iter().find(|(own, _)| own == name).map(|(_, node)| node)
    }

    /// The `name` that this member has, as a scalar.
    pub(super) fn name(&self, name: &str) -> Self {
        let quotes = if self.has_bare_name { Quotes::None } else { Quotes::Any };
        Self { quotes, ..Kind::Text(name.to_owned()).into() }
    }

    pub(super) fn is_folder(&self) -> bool {
        matches!(&self.kind, Kind::Map(members) if !members.is_empty())
    }

    pub(super) fn depth(&self) -> usize {
        1 + self.children().map(Self::depth).max().unwrap_or(0)
    }

    /// Fails if any map has a name twice. Most parsers would keep only the second.
    pub(super) fn check_names(&self, text: &str) -> Result<(), String> {
        if let Kind::Map(members) = &self.kind {
            let mut offsets = HashMap::with_capacity(members.len());
            for (name, node) in members {
                if let Some(first) = offsets.insert(name, node.offset) {
                    return Err(twice(name.as_bytes(), text, [first, node.offset]));
                }
            }
        }
        self.children().try_for_each(|child| child.check_names(text))
    }

    /// The compact JSON of a node that has no binary value.
    pub(super) fn to_json(&self) -> String {
        let mut json = String::new();
        self.write_json(&mut json, None).expect("only a key of its own can be binary");
        json
    }

    /// Appends the node as JSON: compact, or else in lines that are indented from this `level`.
    /// Fails with a node that JSON cannot hold.
    pub(super) fn write_json(&self, out: &mut String, level: Option<usize>) -> Result<(), &Self> {
        let (brackets, names) = match &self.kind {
            Kind::Binary(_) => return Err(self),
            Kind::List(_) => (['[', ']'], &[][..]),
            Kind::Map(members) => (['{', '}'], &members[..]),
            scalar => {
                match scalar {
                    Kind::Text(text) => out.push_str(&quote(text)),
                    Kind::Literal(text) => out.push_str(text),
                    _ => out.push_str("null"),
                }
                return Ok(());
            }
        };
        let break_line =
            |out: &mut String, level: Option<usize>| {
                out.extend(level.into_iter().flat_map(|level| {
                    std::iter::once("\n").chain(std::iter::repeat_n("  ", level))
                }));
            };
        let inner = level.map(|level| level + 1);
        out.push(brackets[0]);
        for (index, child) in self.children().enumerate() {
            out.extend((index > 0).then_some(','));
            break_line(out, inner);
            if let Some((name, _)) = names.get(index) {
                out.push_str(&quote(name));
                out.push_str(if level.is_some() { ": " } else { ":" });
            }
            child.write_json(out, inner)?;
        }
        break_line(out, level.filter(|_| self.children().next().is_some()));
        out.push(brackets[1]);
        Ok(())
    }
}

/// `text` as a string in JSON.
pub(super) fn quote(text: &str) -> String {
    serde_json::to_string(text).expect("a string is JSON")
}

/// The entries of the tree that was parsed from `text`.
pub(super) fn flatten(root: Node, text: &str) -> Result<Document, String> {
    root.check_names(text)?;
    // This is checked before any name is built, because the names could take gigabytes.
    if name_bytes(&root, 0) > expansion_bytes_max(text) {
        return Err(
            "the keys would be far larger than the file, because each repeats the names of \
                    the maps around it; shorten those"
                .to_owned(),
        );
    }
    let mut flattener = Flattener { text, entries: Vec::new(), path: String::new(), bytes: 0 };
    match root.kind {
        Kind::Null => {}
        Kind::Map(members) => flattener.add_all(members)?,
        _ => {
            let problem = "expected names with their values; for a single value, use raft-cli set";
            return Err(at(text, root.offset, problem));
        }
    }
    Ok(Document { entries: flattener.entries, ..Document::default() })
}

/// The size of the names of the keys in `map`, whose own name has `path_bytes`.
fn name_bytes(map: &Node, path_bytes: usize) -> usize {
    let mut bytes = 0;
    for (name, node) in map.members() {
        let own = path_bytes + name.len();
        bytes += if node.is_folder() { name_bytes(node, own + 1) } else { own };
    }
    bytes
}

struct Flattener<'a> {
    text: &'a str,
    entries: Vec<Entry>,
    path: String,
    /// The size of the entries. Each repeats the names of the maps around it.
    bytes: usize,
}

impl Flattener<'_> {
    fn add_all(&mut self, members: Vec<(String, Node)>) -> Result<(), String> {
        let length = self.path.len();
        for (name, node) in members {
            self.path.truncate(length);
            self.path.push_str(&name);
            self.add(node)?;
        }
        Ok(())
    }

    fn add(&mut self, node: Node) -> Result<(), String> {
        let offset = node.offset;
        let value = match node.kind {
            Kind::Map(members) if !members.is_empty() => {
                self.path.push('/');
                return self.add_all(members);
            }
            Kind::Null => Vec::new(),
            Kind::Text(text) | Kind::Literal(text) => text.into_bytes(),
            Kind::Binary(bytes) => bytes,
            Kind::List(_) | Kind::Map(_) => {
                let (mut json, problem) = (
                    String::new(),
                    "a list cannot have a binary value; give that a key of its own",
                );
                node.write_json(&mut json, None).map_err(|it| at(self.text, it.offset, problem))?;
                json.into_bytes()
            }
        };
        self.bytes += self.path.len() + value.len();
        if self.bytes > BYTES_MAX {
            return Err(at(self.text, offset, "the keys and values exceed 1 GiB; split the file"));
        }
        self.entries.push(Entry { offset, ..Entry::new(&*self.path, value) });
        Ok(())
    }
}

/// The tree of `entries`, which are in order. `leaf` converts each value.
pub(super) fn nest(
    entries: &[Entry],
    leaf: impl Fn(&Entry) -> Result<Kind, Unfit>,
) -> Result<Node, Unfit> {
    let named = entries.iter().map(|entry| Ok((entry.name_as_text()?, leaf(entry)?)));
    Ok(Kind::Map(group(&mut named.collect::<Result<Vec<_>, _>>()?, 1)).into())
}

/// The members of the map at this `depth` for `leaves`, which are in order.
pub(super) fn group(mut leaves: &mut [(&str, Kind)], depth: usize) -> Vec<(String, Node)> {
    let mut members = Vec::<(String, Node)>::new();
    let has_value = |members: &[(String, Node)], name: &str| {
        // A key sorts before its folder, and only names that start with it lie between them.
        let similar = members.iter().rev().take_while(|(own, _)| own.starts_with(name));
        similar.last().is_some_and(|(own, _)| own == name)
    };
    while let Some(&(first, _)) = leaves.first() {
        let folder = first.find('/').filter(|_| depth < DEPTH_MAX).map(|at| &first[..=at]);
        let count = folder.map_or(1, |it| leaves.partition_point(|(name, _)| name.starts_with(it)));
        let part = leaves.split_off_mut(..count).expect("the count is at most the length");
        // A name cannot have both a value and a map, so the keys below a key keep their slashes.
        match folder.map(|it| &it[..it.len() - 1]).filter(|name| !has_value(&members, name)) {
            Some(name) => {
                part.iter_mut().for_each(|(own, _)| *own = &own[name.len() + 1..]);
                members.push((name.to_owned(), Kind::Map(group(part, depth + 1)).into()));
            }
            None => members.extend(part.iter_mut().map(|(name, kind)| {
                ((*name).to_owned(), std::mem::replace(kind, Kind::Null).into())
            })),
        }
    }
    members
}
