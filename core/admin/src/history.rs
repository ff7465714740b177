//! Folds changes into rows, so that what an operator did at once is one row, and one undo.
//!
//! A row is a revision, a quick run of deletes in one folder, or the deletion of a Kubernetes
//! namespace. That takes many revisions. Its first only marks the namespace, and an undo that left
//! the mark would make Kubernetes delete everything again.

use crate::escape;
use crate::kubernetes::{self, NAMESPACES, marks_namespace, namespace_of};
use crate::plan::{Filter, Goal, Selection};
use crate::value::{Value, diff};
use raft_kv_protocol::api::{KeyRange, Stamp, StampedChange};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::UndoStatus;
use raft_kv_protocol::time::UnixTime;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The longest pause within a run of deletes.
const RUN_PAUSE_MAX: Duration = Duration::from_millis(250);

/// How many rows may wait behind a namespace whose deletion has not ended.
const WAITING_MAX: usize = 100_000;

/// Some changes that belong together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub first: Revision,
    pub last: Revision,
    /// The stamp of the first revision.
    pub stamp: Stamp,
    /// The only key, or else the folder that contains all of them.
    pub name: Bytes,
    pub puts: u64,
    pub deletes: u64,
    /// What a single put has written.
    pub detail: Option<String>,
    /// The namespace that these changes delete. `name` is then its key.
    pub namespace: Option<Bytes>,
    /// Whether that deletion may go on after `last`.
    pub is_unfinished: bool,
    last_time: UnixTime,
    /// What has become of namespaces, even by changes that the filter hides.
    phases: Vec<(Bytes, Phase)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Active,
    Terminating,
    Gone,
}

impl Row {
    /// The row of one change, unless `filter` rejects it. A change that [marks a
    /// namespace](marks_namespace) must have its previous item. A rejected change to a namespace
    /// gives a [hidden](Row::is_hidden) row, because it may end a deletion.
    pub fn of(change: &StampedChange, filter: &Filter) -> Option<Self> {
        let StampedChange { item, previous, stamp } = change;
        let is_start = marks_namespace(item) && !previous.as_ref().is_some_and(marks_namespace);
        let is_accepted = match is_start {
            true => Filter { deletes_only: false, ..filter.clone() }.accepts(change),
            false => filter.accepts(change),
        };
        let namespace = item.key.strip_prefix(NAMESPACES).map(Bytes::copy_from_slice);
        let phase = match item.value {
            Some(_) if marks_namespace(item) => Phase::Terminating,
            None if item.is_delete() => Phase::Gone,
            _ => Phase::Active,
        };
        (is_accepted || (namespace.is_some() && filter.accepts_key(&item.key))).then(|| Self {
            first: item.mod_revision,
            last: item.mod_revision,
            stamp: stamp.clone(),
            name: Bytes::copy_from_slice(&item.key),
            puts: (is_accepted && !item.is_delete()).into(),
            deletes: (is_accepted && item.is_delete()).into(),
            detail: None,
            namespace: namespace.clone().filter(|_| is_start && is_accepted),
            phases: Vec::from_iter(namespace.map(|name| (name, phase))),
            is_unfinished: false,
            last_time: stamp.time,
        })
    }

    /// Whether this has no change to show. [`Rows`] takes such rows, but returns none.
    pub fn is_hidden(&self) -> bool {
        self.puts + self.deletes == 0
    }

    /// Whether this is one change to one key.
    pub fn is_single(&self) -> bool {
        self.puts + self.deletes == 1
    }

    /// Whether this is the last change of the deletion of a namespace.
    pub fn removes_namespace(&self) -> bool {
        self.puts + self.deletes <= 1 && matches!(self.phases[..], [(_, Phase::Gone)])
    }

    /// Adds the changes of a `later` row.
    pub fn merge(&mut self, later: &Self) {
        self.phases.extend_from_slice(&later.phases);
        if self.is_hidden() {
            self.name = later.name.clone();
        } else if !later.is_hidden() && (self.namespace.is_none() || self.first == later.first) {
            let shared = self.name.iter().zip(later.name.iter()).take_while(|(a, b)| a == b);
            self.name = self.name.slice(0..folder_length(&self.name[..shared.count()]));
            self.namespace = None;
        }
        (self.last, self.last_time, self.detail) = (later.last, later.last_time, None);
        (self.puts, self.deletes) = (self.puts + later.puts, self.deletes + later.deletes);
    }

    /// What has happened, with names relative to the folder of `prefix`.
    pub fn title(&self, prefix: &[u8]) -> String {
        let name = self.name.strip_prefix(&prefix[..folder_length(prefix)]).unwrap_or(&self.name);
        let verb = match (self.puts, self.deletes) {
            (_, 0) => "Put",
            (0, _) => "Deleted",
            _ => "Changed",
        };
        match (self.namespace.as_deref().map(escape::label), self.puts + self.deletes) {
            (Some(name), _) if self.is_unfinished => format!("Began to delete namespace {name}"),
            (Some(name), _) if self.deletes < 2 => format!("Deleted namespace {name}"),
            (Some(name), _) => format!("Deleted namespace {name}, with {} keys", self.deletes),
            (_, 1) if name.is_empty() => format!("{verb} {}", escape::label(&self.name)),
            (_, 1) => format!("{verb} {}", escape::label(name)),
            (_, count) if name.is_empty() => format!("{verb} {count} keys"),
            (_, count) => format!("{verb} {count} keys in {}", escape::label(name)),
        }
    }

    /// What takes this row back, if it is from a history of `keys` with `filter`.
    pub fn undo(&self, keys: KeyRange, filter: &Filter) -> Selection {
        let goal = Goal::Undo { first: self.first, last: Some(self.last) };
        if self.namespace.is_none() {
            return Selection { filter: filter.clone(), ..Selection::new(goal, keys) };
        }
        let namespace = self.namespace.clone().map(kubernetes::namespace);
        let filter = Filter { namespace, ..Filter::default() };
        let keys = KeyRange::Prefix(filter.prefix());
        Selection { filter, ..Selection::new(goal, keys) }
    }

    /// Whether this and the `next` revision belong to one run of deletes.
    pub fn continues_with(&self, next: &Self) -> bool {
        let [ours, theirs] = [self, next].map(|row| &row.name[..folder_length(&row.name)]);
        (self.puts, next.puts, next.deletes) == (0, 0, 1)
            && (self.is_single() || self.first < self.last)
            && (ours, &self.stamp.author) == (theirs, &next.stamp.author)
            && self.last_time > UnixTime(0)
            && next.last_time - self.last_time <= RUN_PAUSE_MAX
    }
}

/// Folds rows that arrive oldest first.
#[derive(Debug, Default)]
pub struct Rows {
    rows: VecDeque<Row>,
    /// The revision that may get further changes, and the one before it.
    current: Option<Row>,
    previous: Revision,
    /// The namespaces that are being deleted, with the first revisions of their rows.
    open: BTreeMap<Bytes, Revision>,
}

impl Rows {
    /// Adds a change, or a whole revision.
    pub fn push(&mut self, row: Row) {
        match &mut self.current {
            Some(current) if current.first == row.first => current.merge(&row),
            current => current.replace(row).into_iter().for_each(|whole| self.fold(whole)),
        }
    }

    /// Removes the oldest row, if it is complete.
    pub fn pop(&mut self) -> Option<Row> {
        let is_open = self.is_open(self.rows.front()?);
        (self.rows.len() > if is_open { WAITING_MAX } else { 1 }).then(|| self.take())?
    }

    /// Returns the remaining rows.
    pub fn finish(mut self) -> Vec<Row> {
        self.current.take().into_iter().for_each(|whole| self.fold(whole));
        std::iter::from_fn(|| self.take()).collect()
    }

    fn take(&mut self) -> Option<Row> {
        let row = self.rows.pop_front()?;
        Some(Row { is_unfinished: self.is_open(&row), ..row })
    }

    fn is_open(&self, row: &Row) -> bool {
        row.namespace.as_ref().is_some_and(|name| self.open.get(name) == Some(&row.first))
    }

    /// The row of the deletion of a namespace, if that is under way.
    fn deletion(&mut self, name: &[u8]) -> Option<&mut Row> {
        let first = self.open.get(&Bytes::copy_from_slice(name))?;
        let index = self.rows.binary_search_by_key(first, |row| row.first).ok()?;
        self.rows.get_mut(index)
    }

    fn fold(&mut self, row: Row) {
        let previous = std::mem::replace(&mut self.previous, row.last);
        // Kubernetes changes one key at a time. An undo may too, but it removes the mark.
        let is_step = row.is_single()
            && row.namespace.is_none()
            && !matches!(row.phases[..], [(_, Phase::Active)]);
        let deletion = namespace_of(&row.name).filter(|_| is_step).and_then(|it| self.deletion(it));
        let is_absorbed = deletion.map(|deletion| deletion.merge(&row)).is_some();
        for (name, phase) in &row.phases {
            if let Some(deletion) = self.deletion(name).filter(|_| *phase != Phase::Active) {
                deletion.last = row.last;
            }
            if *phase != Phase::Terminating {
                self.open.remove(name);
            }
        }
        match self.rows.back_mut() {
            _ if is_absorbed || row.is_hidden() => {}
            Some(run) if run.last == previous && run.continues_with(&row) => run.merge(&row),
            _ => {
                self.open.extend(row.namespace.clone().map(|name| (name, row.first)));
                self.rows.push_back(row);
            }
        }
    }
}

/// Runs of revisions as `raft-cli undo` takes them, such as `17,20..22`.
pub fn revisions(runs: &[(Revision, Revision)]) -> String {
    let text = |(first, last): &(Revision, Revision)| match first == last {
        true => first.to_string(),
        false => format!("{first}..{last}"),
    };
    Vec::from_iter(runs.iter().map(text)).join(",")
}

/// The length of `key` up to and including its last `/`.
pub fn folder_length(key: &[u8]) -> usize {
    key.iter().rposition(|byte| *byte == b'/').map_or(0, |index| index + 1)
}

/// What a put has written, on one line: the first changed field, or else the start of the value.
pub fn detail(new: Value<'_>, previous: Option<Value<'_>>) -> String {
    let previous = previous.filter(|previous| !previous.is_purged() && !new.is_purged());
    let change = previous.and_then(|previous| diff::summary(previous, new));
    change.unwrap_or_else(|| new.preview()).replace(['\n', '\t'], " ")
}

/// How much time an undo history spans, such as `3 h 5 min, cut short`.
pub fn undo_reach(undo: UndoStatus) -> String {
    let (seconds, minutes) = (undo.reach_seconds, undo.reach_seconds / 60);
    let span = match minutes {
        0 => format!("{seconds} s"),
        1..60 => format!("{minutes} min"),
        _ => format!("{} h {} min", minutes / 60, minutes % 60),
    };
    match undo {
        UndoStatus { is_backfilling: true, .. } => span + ", growing",
        UndoStatus { is_cut_short: true, .. } => span + ", cut short",
        _ => span,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::api::Item;

    const MARKED: &str = r#"{"metadata":{"deletionTimestamp":"2027-01-01T00:00:00Z"}}"#;

    /// The rows of changes that are given as a revision, a key and a value. Revisions are 100 ms
    /// apart.
    fn rows(changes: &[(u64, &str, Option<&str>)], filter: &Filter) -> Vec<String> {
        let (mut rows, mut items, mut done) = (Rows::default(), BTreeMap::new(), Vec::new());
        for &(revision, key, value) in changes {
            let item = Item {
                key: format!("/registry/{key}").into(),
                value: value.map(Bytes::from),
                create_revision: Revision(1),
                mod_revision: Revision(revision),
                version: value.is_some().into(),
                lease: None,
            };
            let stamp = Stamp { time: UnixTime(revision * 100_000), author: None };
            let change = StampedChange { previous: items.insert(key, item.clone()), item, stamp };
            Row::of(&change, filter).into_iter().for_each(|row| rows.push(row));
            done.extend(rows.pop());
        }
        let text = |row: Row| format!("{}..{} {}", row.first, row.last, row.title(b"/registry/"));
        done.into_iter().chain(rows.finish()).map(text).collect()
    }

    #[test]
    fn a_revision_or_a_quick_run_of_deletes_is_one_row() {
        let deletes = [(2, "a/x/1"), (2, "a/y/1"), (3, "a/2"), (4, "a/3"), (9, "a/4"), (10, "b/1")];
        let found = rows(&deletes.map(|(at, key)| (at, key, None)), &Filter::default());
        assert_eq!(found[..2], ["2..2 Deleted 2 keys in a/", "3..4 Deleted 2 keys in a/"]);
        assert_eq!(found[2..], ["9..9 Deleted a/4", "10..10 Deleted b/1"]);
    }

    #[test]
    fn a_deletion_that_is_undone_or_never_ends_hides_no_other_change() {
        let changes = [
            (2, "namespaces/", Some(MARKED)),
            (3, "namespaces/shop", Some(MARKED)),
            (4, "namespaces/shop", Some(MARKED)),
            (5, "namespaces/shop", Some("{}")),
            (6, "pods/shop/b", None),
            (7, "x", None),
        ];
        let found = rows(&changes, &Filter { deletes_only: true, ..Filter::default() });
        assert_eq!(found[..2], ["2..2 Began to delete namespace ", "3..4 Deleted namespace shop"]);
        assert_eq!(found[2..], ["6..6 Deleted pods/shop/b", "7..7 Deleted x"]);
    }

    #[test]
    fn the_deletion_of_a_namespace_is_one_row_from_its_mark_on() {
        let changes = [
            (2, "namespaces/shop", Some(MARKED)),
            (3, "pods/other/a", None),
            (4, "pods/shop/a", None),
            (5, "namespaces/shop", Some(MARKED)),
            (6, "namespaces/shop", None),
            (7, "pods/shop/b", None),
        ];
        for deletes_only in [false, true] {
            let found = rows(&changes, &Filter { deletes_only, ..Filter::default() });
            assert_eq!(found[0], "2..6 Deleted namespace shop, with 2 keys");
            assert_eq!(found[1..], ["3..3 Deleted pods/other/a", "7..7 Deleted pods/shop/b"]);
        }
    }
}
