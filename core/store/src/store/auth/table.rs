//! The users or the roles by name, in a map whose changes take logarithmic time.

use crate::collections::cow_map::{CowMap, Summary};
use crate::collections::key::Key;
use crate::collections::packed_keys::SortedKeys;
use raft_kv_protocol::api::Name;
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// What each user, role, grant and permission counts for, apart from its names and keys.
pub(super) const ITEM_BYTES: usize = 64;

/// A user or a role.
pub(super) trait Record {
    /// What its content counts for against [`AUTH_BYTES_MAX`](super::AUTH_BYTES_MAX).
    fn size(&self) -> usize;
}

/// Records by name. Clones share what neither has changed. It is encoded as a plain map.
#[derive(Clone)]
pub(super) struct Table<R>(CowMap<Key, Arc<Row<R>>, Size, SortedKeys>);

struct Row<R> {
    name: Name,
    record: R,
    size: usize,
}

impl<R: PartialEq> PartialEq for Row<R> {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || self.record == other.record
    }
}

#[derive(Clone, Copy, Default)]
struct Size(usize);

impl<R> Summary<Arc<Row<R>>> for Size {
    fn of(row: &Arc<Row<R>>) -> Self {
        Self(row.size)
    }

    fn plus(self, other: Self) -> Self {
        Self(self.0 + other.0)
    }

    fn minus(self, part: Self) -> Self {
        Self(self.0 - part.0)
    }
}

impl<R> Table<R> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The sizes of all records and their names, in bytes.
    pub(super) fn size(&self) -> usize {
        self.0.summary_before(None).0
    }

    pub(super) fn get(&self, name: &str) -> Option<&R> {
        self.0.get(name.as_bytes()).map(|row| &row.record)
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Iterates in the order of the names.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Name, &R)> {
        self.0.iter().map(|(_, row)| (&row.name, &row.record))
    }

    pub(super) fn names(&self) -> Vec<Name> {
        self.iter().map(|(name, _)| name.clone()).collect()
    }

    /// Removes a record, and returns whether it existed.
    pub(super) fn remove(&mut self, name: &str) -> bool {
        self.0.remove(name.as_bytes()).is_some()
    }
}

impl<R: PartialEq> Table<R> {
    /// The records of an `older` table that have changed or gone, each with its present content.
    /// It skips what the two tables share.
    pub(super) fn changes_since<'a>(
        &'a self,
        older: &'a Self,
    ) -> impl Iterator<Item = (&'a Name, &'a R, Option<&'a R>)> {
        let changes = (!self.0.is_clone_of(&older.0)).then(|| self.0.changes_since(&older.0));
        changes.into_iter().flatten().filter_map(|(key, new)| {
            let old = older.0.get(&key)?;
            Some((&old.name, &old.record, new.map(|row| &row.record)))
        })
    }
}

impl<R: Record> Table<R> {
    /// Adds or replaces a record.
    pub(super) fn set(&mut self, name: &Name, record: R) {
        let size = ITEM_BYTES + name.len() + record.size();
        let row = Arc::new(Row { name: name.clone(), record, size });
        self.0.insert_with(name.as_bytes(), |_, _| row);
    }
}

impl<R: Record> FromIterator<(Name, R)> for Table<R> {
    fn from_iter<I: IntoIterator<Item = (Name, R)>>(records: I) -> Self {
        let mut table = Self::default();
        records.into_iter().for_each(|(name, record)| table.set(&name, record));
        table
    }
}

impl<R> Default for Table<R> {
    fn default() -> Self {
        Self(CowMap::default())
    }
}

impl<R: PartialEq> PartialEq for Table<R> {
    fn eq(&self, other: &Self) -> bool {
        self.0.is_clone_of(&other.0) || (self.len() == other.len() && self.iter().eq(other.iter()))
    }
}

impl<R: Eq> Eq for Table<R> {}

impl<R: Hash> Hash for Table<R> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len().hash(state);
        self.iter().for_each(|row| row.hash(state));
    }
}

impl<R: fmt::Debug> fmt::Debug for Table<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<R: Serialize> Serialize for Table<R> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.iter().try_for_each(|(name, record)| map.serialize_entry(name, record))?;
        map.end()
    }
}

impl<'de, R: Record + Deserialize<'de>> Deserialize<'de> for Table<R> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::<Name, R>::deserialize(deserializer).map(Self::from_iter)
    }
}
