//! A version of a key, its position in the history, and the change that wrote it.

use crate::api::{Item, Key, Stamp};
use crate::bytes::{Bytes, allocated};
use crate::collections::cow_map::Summary;
use crate::config::SMALL_BYTES_MAX;
use crate::id::{LeaseId, Revision};
use crate::time::ClusterTime;
use crate::values::{CorruptFile, Handle, Value, ValueReader, Values};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The approximate memory of a version apart from its key and value, in bytes.
pub(super) const VERSION_OVERHEAD_BYTES: usize = 160;

/// The approximate memory of a history entry in bytes, with its share of the other indexes.
const CHANGE_BYTES: usize = 80;

/// What a value of `length` bytes counts for if it is large, and otherwise 0.
pub(super) fn large_bytes(length: usize) -> usize {
    if length > SMALL_BYTES_MAX { allocated(length) } else { 0 }
}

/// A position in the history. A read at a position sees the changes before it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct Position {
    pub(crate) revision: Revision,
    /// The change's number within its revision, from 0.
    pub(crate) sub: u64,
}

impl Position {
    /// The position before all changes of `revision`.
    pub(crate) fn start_of(revision: Revision) -> Self {
        Self { revision, sub: 0 }
    }

    /// The position after all changes of `revision`.
    pub(crate) fn after(revision: Revision) -> Self {
        Self::start_of(revision.next())
    }

    /// The revision of the last change before this position.
    pub(crate) fn last_revision(self) -> Revision {
        if self.sub > 0 { self.revision } else { self.revision.prev() }
    }

    pub(crate) fn next(self) -> Self {
        Self { sub: self.sub.saturating_add(1), ..self }
    }
}

/// One version of a key, or a tombstone.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) key: Key,
    /// `None` in a tombstone, whose remaining fields are zero except for `position`.
    #[serde(with = "crate::values::encoding")]
    pub(crate) value: Option<Value>,
    /// The change that wrote this version. Its revision is the key's `mod_revision`.
    pub(crate) position: Position,
    pub(crate) create_revision: Revision,
    pub(crate) version: u64,
    /// [`LeaseId::NONE`] if the key has no lease.
    pub(crate) lease: LeaseId,
    /// A snapshot stores it at the end of the [part](super::state::Part), and etcd's hash omits it.
    #[serde(skip)]
    pub(crate) stamp: Stamp,
}

impl Version {
    pub(crate) fn is_live(&self) -> bool {
        self.value.is_some()
    }

    /// The handle of its value, if that is large.
    pub(crate) fn handle(&self) -> Option<Handle> {
        self.value.as_ref()?.handle()
    }

    /// Replaces its handle with the bytes, so that it can be encoded for other nodes. Blocks if
    /// they are cold.
    pub(crate) fn inline_value(
        self: &mut Arc<Self>,
        values: &Values,
        reader: &mut ValueReader,
    ) -> Result<(), CorruptFile> {
        if let Some(value @ Value::Stored(handle)) = &self.value {
            let bytes = values.read(value, reader)?;
            let checksum = handle.checksum;
            Arc::make_mut(self).value = Some(Value::Inline { bytes, checksum });
        }
        Ok(())
    }

    /// The version as an item that has `value`.
    pub(crate) fn item_with(&self, value: Option<Bytes>) -> Item {
        Item {
            key: self.key.to_bytes(),
            value,
            create_revision: self.create_revision,
            mod_revision: self.position.revision,
            version: self.version,
            lease: Some(self.lease).filter(|lease| *lease != LeaseId::NONE),
        }
    }

    /// The length of the key and the value in bytes.
    pub(crate) fn data_bytes(&self) -> usize {
        self.key.as_bytes().len() + self.value_bytes()
    }

    pub(crate) fn value_bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Value::len)
    }

    /// The [size](Item::size) of its item.
    pub(crate) fn item_size(&self) -> usize {
        Item::FIELD_BYTES + self.data_bytes()
    }

    /// The approximate memory that it would take with its value.
    pub(crate) fn size(&self) -> usize {
        let key_bytes = self.key.as_bytes().len();
        VERSION_OVERHEAD_BYTES + allocated(key_bytes) + allocated(self.value_bytes())
    }

    /// The part of its [size](Version::size) that needs no memory once it is flushed.
    pub(crate) fn large_bytes(&self) -> usize {
        large_bytes(self.value_bytes())
    }

    /// The length of its value if that is large, and otherwise 0.
    pub(super) fn large_length(&self) -> usize {
        let length = self.value_bytes();
        if length > SMALL_BYTES_MAX { length } else { 0 }
    }
}

/// A put or a delete in the history.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) new: Arc<Version>,
    /// The version or tombstone that `new` replaced, until it is garbage collected.
    pub(crate) previous: Option<Arc<Version>>,
    /// When the change was proposed, for retention by age.
    pub(crate) time: ClusterTime,
    /// `Mvcc::freeable_total` before this change.
    pub(super) freeable_before: u64,
    /// `Mvcc::large_total` before this change.
    pub(super) large_before: u64,
}

impl Change {
    /// The key's version before the change, if the key existed.
    pub(crate) fn replaced(&self) -> Option<&Version> {
        self.previous.as_deref().filter(|old| old.is_live())
    }

    /// The part of the [garbage](Change::garbage_bytes) that is a large value.
    pub(super) fn large_bytes(&self) -> usize {
        self.replaced().map_or(0, Version::large_bytes)
    }

    /// The large value that this change has replaced, if any, and the revision at which that
    /// [dies](crate::values). Only consecutive versions of a key share a value.
    ///
    /// An imported history can change a key twice in a revision. A watch that starts there sees
    /// both versions, so the first lives until the next revision.
    pub(super) fn death(&self) -> Option<(Revision, Handle)> {
        let old = self.replaced()?;
        let handle = old.handle().filter(|handle| self.new.handle() != Some(*handle))?;
        Some((self.new.position.revision.max(old.position.revision.next()), handle))
    }

    /// The memory that this change adds, without a large value.
    pub(super) fn added_bytes(&self) -> usize {
        CHANGE_BYTES + self.new.size() - self.new.large_bytes()
    }

    pub(super) fn creates_or_deletes(&self) -> bool {
        self.new.is_live() != self.previous.as_ref().is_some_and(|old| old.is_live())
    }

    /// The memory that compacting this change frees.
    pub(crate) fn garbage_bytes(&self) -> usize {
        self.own_bytes() + self.replaced().map_or(0, Version::size)
    }

    /// The memory of the history entry and of its tombstone, if it has one.
    pub(super) fn own_bytes(&self) -> usize {
        CHANGE_BYTES + if self.new.is_live() { 0 } else { self.new.size() }
    }
}

/// The most versions of a key from one landmark to the next.
const LANDMARK_INTERVAL: u64 = 8;

/// What the index knows about a run of adjacent keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Subtree {
    /// The number of keys, including tombstones.
    pub(super) entries: usize,
    pub(super) live: usize,
    /// No key has a later version.
    pub(super) newest: Position,
}

impl Summary<Arc<Version>> for Subtree {
    fn of(version: &Arc<Version>) -> Self {
        Self { entries: 1, live: usize::from(version.is_live()), newest: version.position }
    }

    fn plus(self, other: Self) -> Self {
        let newest = self.newest.max(other.newest);
        Self { entries: self.entries + other.entries, live: self.live + other.live, newest }
    }

    fn minus(self, part: Self) -> Self {
        Self { entries: self.entries - part.entries, live: self.live - part.live, ..self }
    }
}

impl Change {
    /// A delete restarts the numbering, so the version after a tombstone is a landmark too.
    pub(super) fn is_landmark(&self) -> bool {
        let is_recreated = self.previous.as_ref().is_some_and(|old| !old.is_live());
        is_recreated || (self.new.is_live() && self.new.version.is_multiple_of(LANDMARK_INTERVAL))
    }
}

impl Version {
    /// The work of visiting this version and comparing its key.
    pub(crate) fn work(&self) -> usize {
        self.key.work()
    }
}
