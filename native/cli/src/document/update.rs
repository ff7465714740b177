//! Brings the tree of a file up to date with the store.
//!
//! The file is the only record of the types of its values, and of which slashes belong to a name.
//! So each key that has not changed keeps its node, and a changed one is modelled on its old node.

use super::entry::{Entry, Unfit};
use super::format::Format;
use super::tree::{self, Kind, Node};
use super::{json, types};
use raft_kv_protocol::bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::Bound;

type Members = Vec<(String, Node)>;

/// Whether `value` is a null or an empty map, which a file replaces once there are keys below it.
pub(crate) fn is_placeholder(value: &[u8]) -> bool {
    value.is_empty() || value == b"{}"
}

/// The tree that has the `stored` entries in the shape of `root`, whose entries are `old`. Also
/// returns the names for which it had to guess.
pub(super) fn tree(
    format: Format,
    root: &Node,
    old: &[Entry],
    stored: &[Entry],
) -> Result<(Node, Vec<Bytes>), Unfit> {
    let old = HashMap::<&[u8], &Bytes>::from_iter(old.iter().map(|it| (&it.name[..], &it.value)));
    let mut added = BTreeMap::new();
    let mut kept = HashMap::new();
    for entry in stored {
        if let Some(value) = old.get(&entry.name[..]) {
            kept.insert(&entry.name[..], (entry, **value == entry.value));
        } else {
            added.insert(&entry.name[..], entry);
        }
    }
    let mut updater = Updater { format, kept, added, path: Vec::new(), guessed: Vec::new() };
    let members = updater.map(root.members())?;
    updater.guessed.sort();
    Ok((Kind::Map(members).into(), updater.guessed))
}

struct Updater<'a> {
    format: Format,
    /// The entries that the file has, and whether it has their values too.
    kept: HashMap<&'a [u8], (&'a Entry, bool)>,
    /// The entries that the file lacks. The innermost map that fits takes each.
    added: BTreeMap<&'a [u8], &'a Entry>,
    /// The name of the current node. It ends with a slash while that is a map.
    path: Vec<u8>,
    guessed: Vec<Bytes>,
}

impl Updater<'_> {
    fn map(&mut self, old: &[(String, Node)]) -> Result<Members, Unfit> {
        let length = self.path.len();
        // `exports` of a package has both `.` and `./cli`. The longer name has the first choice.
        let mut order = Vec::from_iter(0..old.len());
        order.sort_by_key(|index| Reverse(old[*index].0.len()));
        let mut nodes = vec![None; old.len()];
        for index in order {
            let (name, node) = &old[index];
            self.path.extend(name.as_bytes());
            nodes[index] = self.member(node)?;
            self.path.truncate(length);
        }
        let mut members = Vec::new();
        for ((name, old), node) in old.iter().zip(nodes) {
            if let Some(node) = node {
                members.push((name.clone(), Node { has_bare_name: old.has_bare_name, ..node }));
            }
        }
        self.add_to(&mut members)?;
        Ok(members)
    }

    fn folder(&mut self, old: &[(String, Node)]) -> Result<Members, Unfit> {
        self.path.push(b'/');
        let members = self.map(old);
        self.path.pop();
        members
    }

    /// What the member at the current path becomes, unless the store has nothing for it.
    fn member(&mut self, old: &Node) -> Result<Option<Node>, Unfit> {
        if old.is_folder() {
            let members = self.folder(old.members())?;
            return match self.added.remove(&self.path[..]) {
                None if members.is_empty() => Ok(None),
                Some(entry) if members.is_empty() => Ok(Some(self.guess(entry)?.into())),
                Some(entry) if !is_placeholder(&entry.value) => {
                    Err(entry.unfit("a map has its name"))
                }
                _ => Ok(Some(Kind::Map(members).into())),
            };
        }
        let kept = self.kept.get(&self.path[..]).copied();
        // `resources: {}` in a chart waits to be filled. A second name with a slash beside it would
        // have the same keys, but mean nothing to Helm.
        let is_empty = matches!(old.kind, Kind::Null | Kind::Map(_));
        if kept.is_none_or(|(entry, _)| is_empty && is_placeholder(&entry.value)) {
            let members = self.folder(&[])?;
            if !members.is_empty() {
                return Ok(Some(Kind::Map(members).into()));
            }
        }
        match kept {
            None => Ok(None),
            Some((_, true)) => Ok(Some(old.clone())),
            Some((entry, false)) => self.changed(old, entry).map(Some),
        }
    }

    fn changed(&mut self, old: &Node, entry: &Entry) -> Result<Node, Unfit> {
        if matches!(old.kind, Kind::Binary(_)) {
            return Ok(Kind::Binary(entry.value.to_vec()).into());
        }
        let Ok(text) = str::from_utf8(&entry.value) else {
            return Ok(types::guess(self.format, entry)?.into());
        };
        if let Some(node) = types::like(self.format, old, text) {
            return Ok(node);
        }
        if matches!(old.kind, Kind::List(_))
            && let Some(list) = json::list(text)
            && types::can_hold(self.format, &list)
        {
            return Ok(model(self.format, old, list));
        }
        self.guessed.push(entry.name.clone());
        Ok(types::guess(self.format, entry)?.into())
    }

    fn guess(&mut self, entry: &Entry) -> Result<Kind, Unfit> {
        self.guessed.push(entry.name.clone());
        types::guess(self.format, entry)
    }

    /// Appends the new keys under the current path to the `members` of its map.
    fn add_to(&mut self, members: &mut Members) -> Result<(), Unfit> {
        let from = (Bound::Included(&self.path[..]), Bound::Unbounded);
        let below = self.added.range::<[u8], _>(from).map(|(_, entry)| *entry);
        let entries = Vec::from_iter(below.take_while(|it| it.name.starts_with(&self.path)));
        if entries.is_empty() {
            return Ok(());
        }
        // A map that has `@angular/core: 1` takes `@types/node` as one name too.
        let has_slashes =
            members.iter().any(|(name, node)| name.contains('/') && !node.is_folder());
        let taken = HashSet::<String>::from_iter(members.iter().map(|(name, _)| name.clone()));
        let mut nested = Vec::new();
        for entry in entries {
            self.added.remove(&entry.name[..]);
            let name = &entry.name_as_text()?[self.path.len()..];
            let kind = types::guess(self.format, entry)?;
            let folder = name.split_once('/').map(|(folder, _)| folder);
            let stays_whole = folder.is_some_and(|folder| has_slashes || taken.contains(folder));
            // Any slash of a new key may belong to a name, as in `node_modules/left-pad/version`.
            if folder.is_some() || types::is_ambiguous(self.format, name.as_bytes(), &entry.value) {
                self.guessed.push(entry.name.clone());
            }
            if stays_whole {
                members.push((name.to_owned(), kind.into()));
            } else {
                nested.push((name, kind));
            }
        }
        members.extend(tree::group(&mut nested, 1));
        Ok(())
    }
}

/// Gives the parts of `new`, which is a list from the store or a part of one, the types and the
/// quotes that they have in `old`. JSON has lost those of `no` and `0644`.
fn model(format: Format, old: &Node, new: Node) -> Node {
    match (&old.kind, new.kind) {
        (Kind::List(old), Kind::List(new)) => Kind::List(model_list(format, old, new)).into(),
        (Kind::Map(old), Kind::Map(new)) => {
            let old = HashMap::<&str, &Node>::from_iter(old.iter().map(|(name, it)| (&**name, it)));
            let mut members = Vec::new();
            for (name, mut node) in new {
                if let Some(old) = old.get(&*name) {
                    node = Node { has_bare_name: old.has_bare_name, ..model(format, old, node) };
                }
                members.push((name, node));
            }
            Kind::Map(members).into()
        }
        (Kind::Text(before), Kind::Text(text)) if *before == text => old.clone(),
        // The store says that this is a string, so it must not become a number.
        (_, Kind::Text(text)) => match types::like(format, old, &text) {
            Some(node @ Node { kind: Kind::Text(_), .. }) => node,
            _ => Kind::Text(text).into(),
        },
        (_, kind) => kind.into(),
    }
}

/// An element that takes the place of an old one gets its offset. All others get the offset 0.
fn model_list(format: Format, old: &[Node], new: Vec<Node>) -> Vec<Node> {
    let old_texts = Vec::from_iter(old.iter().map(Node::to_json));
    let new_texts = Vec::from_iter(new.iter().map(Node::to_json));
    let wanted = HashSet::<&String>::from_iter(&new_texts);
    let mut places = HashMap::<&String, VecDeque<usize>>::new();
    for (index, text) in old_texts.iter().enumerate() {
        places.entry(text).or_default().push_back(index);
    }
    let mut elements = Vec::new();
    // The old elements before this one are kept or gone.
    let mut next = 0;
    for (node, text) in new.into_iter().zip(&new_texts) {
        if let Some(equal) = places.get_mut(text) {
            while equal.len() > 1 && equal[0] < next {
                equal.pop_front();
            }
            let index = equal[0];
            let offset = if index < next { 0 } else { old[index].offset };
            elements.push(Node { offset, ..old[index].clone() });
            next = next.max(index + 1);
        } else if next < old.len() && !wanted.contains(&old_texts[next]) {
            elements.push(Node { offset: old[next].offset, ..model(format, &old[next], node) });
            next += 1;
        } else if let (Kind::Text(_), Some(first)) = (&node.kind, old.first()) {
            elements.push(Node { offset: 0, ..model(format, first, node) });
        } else {
            elements.push(Node { offset: 0, ..node });
        }
    }
    elements
}

#[cfg(test)]
mod tests;
