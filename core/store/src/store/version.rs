//! A version of a key, its position in the history, and the change that wrote it.

use crate::collections::cow_map::Summary;
use crate::collections::key::{Key, KeyRef};
use crate::values::{CorruptFile, Handle, Value, ValueReader, Values};
use raft_kv_protocol::api::{Item, Stamp};
use raft_kv_protocol::bytes::{Bytes, allocated};
use raft_kv_protocol::config::SMALL_BYTES_MAX;
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::ops::Deref;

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
pub struct Position {
    pub revision: Revision,
    /// The change's number within its revision, from 0.
    pub sub: u64,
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

/// A version of a key or a tombstone, without the key. The index and the history keep the keys
/// apart, because that makes them faster to search.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct VersionData {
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

/// The one copy of a version, which the index and up to two changes share.
///
/// Copies in the index's leaves and in each change would save an allocation, but no time, and a
/// change would take a third more memory.
pub(crate) type SharedVersion = triomphe::Arc<VersionData>;

impl VersionData {
    pub(crate) fn is_live(&self) -> bool {
        self.value.is_some()
    }

    /// The handle of its value, if that is large.
    pub(crate) fn handle(&self) -> Option<Handle> {
        self.value.as_ref()?.handle()
    }

    /// The revision of the purge that has erased its value, if one has.
    #[inline]
    pub(crate) fn erased_at(&self) -> Option<Revision> {
        if let Some(Value::Erased { at, .. }) = self.value { Some(at) } else { None }
    }

    /// Replaces its handle with the bytes, so that it can be encoded for other nodes. Blocks if
    /// they are cold.
    pub(crate) fn inline_value(
        &mut self,
        values: &Values,
        reader: &mut ValueReader,
    ) -> Result<(), CorruptFile> {
        if let Some(value @ Value::Stored(handle)) = &self.value {
            let bytes = values.read(value, reader)?;
            self.value = Some(Value::Inline { bytes, checksum: handle.checksum });
        }
        Ok(())
    }

    pub(crate) fn value_bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Value::len)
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

/// One version of a key, or a tombstone, in the index or in the history.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Version<'a> {
    pub(crate) key: KeyRef<'a>,
    pub(crate) data: &'a VersionData,
}

impl Deref for Version<'_> {
    type Target = VersionData;

    fn deref(&self) -> &VersionData {
        self.data
    }
}

impl<'a> From<(KeyRef<'a>, &'a SharedVersion)> for Version<'a> {
    fn from((key, data): (KeyRef<'a>, &'a SharedVersion)) -> Self {
        Self { key, data }
    }
}

impl Version<'_> {
    /// The version as an item that has `value`.
    pub(crate) fn item_with(self, value: Option<Bytes>) -> Item {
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
    pub(crate) fn data_bytes(self) -> usize {
        self.key.len() + self.value_bytes()
    }

    /// The [size](Item::size) of its item.
    pub(crate) fn item_size(self) -> usize {
        Item::FIELD_BYTES + self.data_bytes()
    }

    /// The approximate memory that it would take with its value.
    #[inline]
    pub(crate) fn size(self) -> usize {
        VERSION_OVERHEAD_BYTES + allocated(self.key.len()) + allocated(self.value_bytes())
    }
}

/// A version outside the store, as in a snapshot. It has the same encoding as a `Version`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OwnedVersion {
    pub(crate) key: Key,
    pub(crate) data: VersionData,
}

impl OwnedVersion {
    pub(crate) fn view(&self) -> Version<'_> {
        Version { key: (&self.key).into(), data: &self.data }
    }
}

impl From<Version<'_>> for OwnedVersion {
    fn from(Version { key, data }: Version<'_>) -> Self {
        Self { key: key.to_key(), data: data.clone() }
    }
}

/// What a new version means for the tables that refer to its key.
#[derive(Debug)]
pub(crate) struct Written {
    /// The index's copy of the key, if others can share that.
    pub(super) shared_key: Option<Key>,
    /// The lease of the version that it has replaced, or `None` if the key did not exist.
    pub(crate) old_lease: Option<LeaseId>,
}

impl Written {
    /// The copy of the written `key` that another table should keep.
    pub(crate) fn key<'a>(&'a self, key: &'a [u8]) -> KeyRef<'a> {
        self.shared_key.as_ref().map_or(KeyRef::Borrowed(key), KeyRef::from)
    }
}

/// A put or a delete in the history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change<'a> {
    pub(crate) new: Version<'a>,
    /// The version or tombstone that `new` replaced, until it is garbage collected.
    pub(crate) previous: Option<Version<'a>>,
    /// When the change was proposed, for retention by age.
    pub(crate) time: ClusterTime,
    pub(super) totals_before: Totals,
}

/// Running totals over all changes, in bytes. Only the difference between two has a meaning.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    /// What a compaction to the current revision frees.
    pub(super) freeable: u64,
    /// The part of that which is large values.
    pub(super) large: u64,
}

impl<'a> Change<'a> {
    pub(crate) fn position(&self) -> Position {
        self.new.position
    }

    /// The key's version before the change, if the key existed.
    pub(crate) fn replaced(self) -> Option<Version<'a>> {
        self.previous.filter(|old| old.is_live())
    }

    /// The part of the [garbage](Change::garbage_bytes) that is a large value.
    pub(super) fn large_bytes(&self) -> usize {
        self.replaced().map_or(0, |old| old.large_bytes())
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
        self.new.is_live() != self.replaced().is_some()
    }

    /// The memory that compacting this change frees.
    pub(crate) fn garbage_bytes(&self) -> usize {
        self.own_bytes() + self.replaced().map_or(0, Version::size)
    }

    /// The memory of the history entry and of its tombstone, if it has one.
    pub(super) fn own_bytes(&self) -> usize {
        CHANGE_BYTES + if self.new.is_live() { 0 } else { self.new.size() }
    }

    /// A delete restarts the numbering, so the version after a tombstone is a landmark too.
    pub(super) fn is_landmark(&self) -> bool {
        let is_recreated = self.previous.is_some_and(|old| !old.is_live());
        is_recreated || (self.new.is_live() && self.new.version.is_multiple_of(LANDMARK_INTERVAL))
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
    /// No key that exists was created before this revision.
    pub(super) oldest: Oldest,
}

/// A lower bound on some revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Oldest(pub(super) Revision);

impl Default for Oldest {
    fn default() -> Self {
        Self(Revision(u64::MAX))
    }
}

impl Summary<SharedVersion> for Subtree {
    fn of(version: &SharedVersion) -> Self {
        let is_live = version.is_live();
        let oldest = if is_live { Oldest(version.create_revision) } else { Oldest::default() };
        Self { entries: 1, live: usize::from(is_live), newest: version.position, oldest }
    }

    fn plus(self, other: Self) -> Self {
        let (newest, oldest) = (self.newest.max(other.newest), self.oldest.min(other.oldest));
        Self { entries: self.entries + other.entries, live: self.live + other.live, newest, oldest }
    }

    fn minus(self, part: Self) -> Self {
        Self { entries: self.entries - part.entries, live: self.live - part.live, ..self }
    }
}
