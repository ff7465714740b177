//! Compares keys with an earlier state, and puts that state back as new writes.
//!
//! Every write of a revert is conditional on the revision that its key had in the comparison, so it
//! never overwrites a later change. Keys that are already as they were do not differ, so a revert
//! that was interrupted can be made again.

mod plan;

pub use plan::{Progress, Revert, Skip, Summary};

use crate::bytes::Bytes;
use crate::client::lock::is_contender;
use crate::id::{LeaseId, Revision};
use crate::request::TxnLimits;
use crate::store::changes::StampedChange;
use crate::store::range::{Item, KeyRange};
use crate::store::stamp::Stamp;
use crate::store::txn::{Compare, Delete, Op, Put, Relation, Target, Txn};
use serde::Serialize;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// A key whose value or lease is not what it was.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// The key.
    #[serde(with = "crate::text")]
    pub key: Bytes,
    /// The earlier item, if the key existed.
    pub old: Option<Item>,
    /// The current item, if the key exists.
    pub new: Option<Item>,
    /// The revision and the stamp of the last change, if they are known.
    #[serde(skip)]
    pub last_change: Option<(Revision, Stamp)>,
}

/// What a revert does to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The key was deleted, and is created again.
    Create,
    /// The key gets its old value and lease back.
    Change,
    /// The key did not exist, and is deleted.
    Delete,
}

impl Action {
    /// The action as a verb.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Change => "change",
            Self::Delete => "delete",
        }
    }

    /// What has happened to the key, as a participle.
    pub fn cause(self) -> &'static str {
        match self {
            Self::Create => "deleted",
            Self::Change => "changed",
            Self::Delete => "created",
        }
    }
}

/// Collects the differences between two states. Its memory grows only with the keys that differ, or
/// that may yet turn out to.
#[derive(Clone, Debug, Default)]
pub struct Diff(BTreeMap<Bytes, Difference>);

impl Diff {
    /// Starts from the `old` items, as if all had been deleted. [`Diff::add_current`] follows.
    pub fn of(old: impl Iterator<Item = Item>) -> Self {
        let deleted = |item: Item| Difference::new(item.key.clone(), Some(item));
        Self(old.map(|item| (item.key.clone(), deleted(item))).collect())
    }

    /// Adds an item of the current state.
    pub fn add_current(&mut self, item: Item) {
        self.update(item, None, None);
    }

    /// Adds the next change since the earlier state. It must have its previous item.
    pub fn add_change(&mut self, StampedChange { item, previous, stamp }: StampedChange) {
        let last_change = Some((item.mod_revision, stamp));
        self.update(item, previous, last_change);
    }

    fn update(&mut self, item: Item, old: Option<Item>, last_change: Option<(Revision, Stamp)>) {
        let mut entry = match self.0.entry(item.key.clone()) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => entry.insert_entry(Difference::new(item.key.clone(), old)),
        };
        let difference = entry.get_mut();
        (difference.new, difference.last_change) =
            (item.value.is_some().then_some(item), last_change);
        if content(&difference.old) == content(&difference.new) {
            entry.remove();
        }
    }

    /// Returns the differences in key order.
    pub fn finish(self) -> Vec<Difference> {
        self.0.into_values().collect()
    }
}

/// What a revert can put back of an item.
fn content(item: &Option<Item>) -> Option<(&Option<Bytes>, Option<LeaseId>)> {
    item.as_ref().map(|item| (&item.value, item.lease))
}

impl Difference {
    fn new(key: Bytes, old: Option<Item>) -> Self {
        Self { key, old, new: None, last_change: None }
    }

    /// What undoes this difference.
    pub fn action(&self) -> Action {
        match (&self.old, &self.new) {
            (None, _) => Action::Delete,
            (_, None) => Action::Create,
            _ => Action::Change,
        }
    }

    /// Whether the revert attaches the key to a lease that it does not have now. The key is then
    /// deleted when that lease ends, so a preview must say so.
    pub fn gains_lease(&self) -> bool {
        self.needed_lease().is_some_and(|id| self.new.as_ref().and_then(|it| it.lease) != Some(id))
    }

    /// Whether the key belongs to a lock or an election, in either state.
    fn is_of_lock(&self) -> bool {
        self.old.iter().chain(&self.new).any(is_contender)
    }

    /// The lease that must still exist for the key to be put back.
    fn needed_lease(&self) -> Option<LeaseId> {
        self.old.as_ref()?.lease
    }

    /// Whether a transaction that reverts only this key is within `limits`. Its condition makes it
    /// longer than the put that wrote the old value.
    fn fits(&self, limits: TxnLimits) -> bool {
        self.revert().size() as u64 <= limits.bytes_max
    }

    /// The transaction that reverts this key alone.
    fn revert(&self) -> Txn {
        let keys = || KeyRange::Key(self.key.clone());
        let revision = self.new.as_ref().map_or(0, |item| item.mod_revision.0.cast_signed());
        let op = match self.old.clone() {
            Some(Item { key, value, lease, .. }) => {
                Op::Put(Put { lease, ..Put::new(key, value.unwrap_or_default()) })
            }
            None => Op::Delete(Delete { keys: keys(), previous: false }),
        };
        let target = Target::ModRevision(revision);
        Txn {
            compare: vec![Compare { keys: keys(), relation: Relation::Equal, target }],
            ..op.into()
        }
    }
}

/// The transactions that revert `differences`, in order: as few as `limits` allow. Each has one
/// operation per key, and fails as a whole if one of its keys has changed since the comparison.
fn transactions(differences: &[Difference], limits: TxnLimits) -> impl Iterator<Item = Txn> {
    let mut singles = differences.iter().map(Difference::revert).peekable();
    std::iter::from_fn(move || {
        let mut txn = singles.next()?;
        let mut bytes = txn.size() as u64;
        while (txn.success.len() as u64) < limits.operations_max
            && let Some(next) = singles.next_if(|it| bytes + it.size() as u64 <= limits.bytes_max)
        {
            bytes += next.size() as u64;
            txn.compare.extend(next.compare);
            txn.success.extend(next.success);
        }
        Some(txn)
    })
}

#[cfg(test)]
mod tests;
