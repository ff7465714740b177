//! Erases the old values of some keys, for a [purge](raft_kv_protocol::api::Write::PurgeKeys).
//!
//! The versions stay, with their revisions, times and authors. Applying the purge erases their
//! values in memory. A range that needs such a value fails as compacted, and so does a watch. The
//! next checkpoint erases them in the [journal](super::journal), and has the value files rewritten.
//! Until then, reads of the undo history apply the erasure themselves.

use crate::store::Store;
use crate::store::version::{Position, Version, VersionData};
use crate::values::{Handle, Value};
use raft_kv_protocol::api::KeyRange;
use raft_kv_protocol::id::{Index, Revision};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The purges of keys that a node has applied, but that no checkpoint has yet, oldest first. A
/// restart applies them again.
#[derive(Clone, Debug, Default)]
pub(super) struct Erasures(Vec<Arc<Erasure>>);

#[derive(Debug)]
struct Erasure {
    index: Index,
    revision: Revision,
    keys: KeyRange,
    /// The versions of the `keys` that were current, and so keep their values.
    current: BTreeSet<Position>,
    /// The large values that it has erased in memory.
    handles: Vec<Handle>,
}

impl Erasure {
    /// What is left of `version`, if this erases its value.
    fn erase(&self, version: Version<'_>) -> Option<VersionData> {
        let length = version.value.as_ref().filter(|_| version.erased_at().is_none())?.len() as u32;
        let is_old = version.position.revision <= self.revision
            && self.keys.contains(version.key.as_bytes())
            && !self.current.contains(&version.position);
        let value = Some(Value::Erased { length, at: self.revision });
        is_old.then(|| VersionData { value, ..version.data.clone() })
    }
}

impl Erasures {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the record of a change to `key` may have a value to erase.
    pub(super) fn concerns(&self, key: &[u8]) -> bool {
        self.0.iter().any(|erasure| erasure.keys.contains(key))
    }

    /// What is left of `version`, if its value has to be erased.
    pub(super) fn erase(&self, version: Version<'_>) -> Option<VersionData> {
        self.0.iter().find_map(|erasure| erasure.erase(version))
    }

    /// The large values that were erased in memory.
    pub(super) fn handles(&self) -> impl Iterator<Item = Handle> {
        self.0.iter().flat_map(|erasure| erasure.handles.iter().copied())
    }

    /// Forgets those up to entry `index`.
    pub(super) fn finish(&mut self, index: Index) {
        self.0.retain(|erasure| erasure.index > index);
    }
}

impl Store {
    /// Applies the purge of `keys` in entry `index`. Visits the whole history.
    pub(super) fn purge_keys(&mut self, index: Index, keys: &KeyRange) {
        let newest = self.mvcc.newest_from(keys.start());
        let newest = newest.take_while(|version| keys.contains(version.key.as_bytes()));
        let (current, kept): (BTreeSet<_>, BTreeSet<_>) =
            newest.map(|version| (version.position, version.handle())).unzip();
        let (revision, keys) = (self.revision(), keys.clone());
        let mut erasure = Erasure { index, revision, keys, current, handles: Vec::new() };
        let mut handles = Vec::new();
        self.mvcc.replace_versions(|version| {
            let erased = erasure.erase(version)?;
            // Consecutive versions can share a value.
            handles.extend(version.handle().filter(|_| !kept.contains(&version.handle())));
            Some(erased)
        });
        handles.iter().for_each(|handle| self.values.release(*handle));
        erasure.handles = handles;
        self.erasures.0.push(Arc::new(erasure));
        self.last_purge.index = index;
    }

    /// The lowest revision from which on every range can be read. Visits the whole history.
    pub fn intact_revision(&self) -> Revision {
        let changes = self.mvcc.history().iter_from(Position::after(self.compact_revision()));
        let erased = changes.filter_map(|change| change.previous?.erased_at());
        erased.fold(self.compact_revision(), Revision::max)
    }
}
