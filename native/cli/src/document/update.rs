//! Brings the tree of a file up to date with the store.
//!
//! The file is the only record of the types of its values, and of which slashes belong to a name.
//! So each key that has not changed keeps its node, and a changed one is modelled on its old node.

mod list;

use super::entry::{Entry, Unfit};
use super::format::Format;
use super::tree::{self, Kind, Node};
use super::{json, types, yaml};
use raft_kv_protocol::bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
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
        let modelled = match &old.kind {
            Kind::List(_) => json::list(text)
                .filter(|new| types::can_hold(self.format, new))
                .map(|new| list::model(self.format, old, new)),
            _ => types::like(self.format, old, text),
        };
        let Some((node, is_guess)) = modelled else { return Ok(self.guess(entry)?.into()) };
        if is_guess {
            self.guessed.push(entry.name.clone());
        }
        Ok(node)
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
            let is_document = self.format == Format::Yaml
                && self.path.is_empty()
                && folder.and_then(yaml::number_of_document).is_some();
            let stays_whole =
                folder.is_some_and(|it| (has_slashes && !is_document) || taken.contains(it));
            // Any slash of a new key may belong to a name, as in `node_modules/left-pad/version`.
            let may_nest = name.matches('/').count() > usize::from(is_document);
            if may_nest || types::is_ambiguous(self.format, name.as_bytes(), &entry.value) {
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

#[cfg(test)]
mod tests;
