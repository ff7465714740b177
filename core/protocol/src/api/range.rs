//! Key ranges, and range reads with etcd's filters, sorting and limits.

use crate::bytes::Bytes;
use crate::config::Limits;
use crate::id::{LeaseId, Revision};
use crate::text;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// A set of adjacent keys. Keys are ordered bytewise.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyRange {
    /// Exactly this key.
    Key(#[serde(with = "text")] Bytes),
    /// All keys with this prefix. The empty prefix selects every key.
    Prefix(#[serde(with = "text")] Bytes),
    /// This key and all keys after it.
    From(#[serde(with = "text")] Bytes),
    /// The keys from `start` up to but excluding `end`. Empty unless `start < end`.
    Between {
        /// The first key.
        #[serde(with = "text")]
        start: Bytes,
        /// The first key after the range.
        #[serde(with = "text")]
        end: Bytes,
    },
}

impl KeyRange {
    /// The keys from `start` on, up to `end` if there is one.
    pub fn new(start: Bytes, end: Option<Bytes>) -> Self {
        match end {
            Some(end) => Self::Between { start, end },
            None => Self::From(start),
        }
    }

    /// The lower bound, inclusive.
    pub fn start(&self) -> &Bytes {
        match self {
            Self::Key(start) | Self::Prefix(start) | Self::From(start) => start,
            Self::Between { start, .. } => start,
        }
    }

    /// The upper bound, exclusive, or `None` if there is none.
    pub fn end(&self) -> Option<Bytes> {
        match self {
            Self::Key(key) => Some([key, &[0][..]].concat().into()),
            Self::Prefix(prefix) => {
                let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
                Some([&prefix[..last], &[prefix[last] + 1]].concat().into())
            }
            Self::From(_) => None,
            Self::Between { end, .. } => Some(end.clone()),
        }
    }

    /// The part of the range that follows `last`, such as the last key of a page.
    pub fn after(&self, last: &[u8]) -> Self {
        Self::new(Bytes::from([last, &[0]].concat()).max(self.start().clone()), self.end())
    }

    /// Whether `key` is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(only) => key == &only[..],
            Self::Prefix(prefix) => key.starts_with(prefix),
            Self::From(start) => key >= &start[..],
            Self::Between { start, end } => key >= &start[..] && key < &end[..],
        }
    }

    /// Whether `key` is below the [end](KeyRange::end). It reads no more of a bound than of `key`.
    pub fn ends_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Between { end, .. } => key < &end[..],
            _ => key < &self.start()[..] || self.contains(key),
        }
    }

    /// Whether no key can be in the range.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Key(key) => key.is_empty(),
            Self::Prefix(_) | Self::From(_) => false,
            Self::Between { start, end } => start >= end,
        }
    }

    /// The total length of the bounds in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Between { start, end } => start.len() + end.len(),
            _ => self.start().len(),
        }
    }
}

/// The exclusive upper bound of a range. `Unbounded` is above every key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum End {
    /// The range ends before this key.
    Before(Bytes),
    /// The range has no end.
    Unbounded,
}

impl End {
    /// The end of `keys`.
    pub fn of(keys: &KeyRange) -> Self {
        keys.end().map_or(Self::Unbounded, Self::Before)
    }

    /// Whether `key` lies before the end.
    pub fn is_above(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < &end[..],
            Self::Unbounded => true,
        }
    }
}

/// One version of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Item {
    /// The key.
    #[serde(with = "text")]
    pub key: Bytes,
    /// The value, or `None` in a keys-only read, in the event of a delete, and if it is
    /// [purged](Item::is_purged).
    #[serde(with = "text::option")]
    pub value: Option<Bytes>,
    /// The revision that created the key. Deleting and recreating the key resets it.
    pub create_revision: Revision,
    /// The revision that last modified the key.
    pub mod_revision: Revision,
    /// The number of puts since the key was created, starting at 1.
    pub version: u64,
    /// The lease whose expiry deletes the key, if any.
    pub lease: Option<LeaseId>,
}

impl Item {
    /// The memory of an item on its way to a client, in addition to its [size](Item::size).
    pub const OVERHEAD_BYTES: usize = 192;

    /// What [`Item::size`] counts apart from the key and the value.
    pub const FIELD_BYTES: usize = 48;

    /// The lengths of the keys that an item has its own copy of. The store shares only longer keys
    /// with its results, and [`Item::OVERHEAD_BYTES`] covers a shorter one.
    pub const COPIED_KEY_LENGTHS: RangeInclusive<usize> = 23..=96;

    /// The memory that an item needs for its own copy of `key`, in bytes.
    pub fn key_copy_bytes(key: &[u8]) -> usize {
        if Self::COPIED_KEY_LENGTHS.contains(&key.len()) { key.len() } else { 0 }
    }

    /// Whether this item of a change or of a key's history stands for a delete.
    pub fn is_delete(&self) -> bool {
        self.value.is_none() && self.version == 0
    }

    /// Whether such an item stands for a put whose value a
    /// [purge](crate::api::Write::PurgeKeys) has erased.
    pub fn is_purged(&self) -> bool {
        self.value.is_none() && self.version > 0
    }

    /// The approximate size in bytes, in memory or encoded.
    pub fn size(&self) -> usize {
        Self::FIELD_BYTES + self.key.len() + self.value.as_ref().map_or(0, |value| value.len())
    }
}

/// A read of the keys in a range (etcd's `RangeRequest`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Range {
    /// The keys to read.
    pub keys: KeyRange,
    /// Read the store as it was at this revision. The default is the current state.
    #[serde(default)]
    pub revision: Option<Revision>,
    /// The maximum number of items, applied after filtering and sorting.
    #[serde(default)]
    pub limit: Option<u64>,
    /// The field to sort by. Ties stay in ascending key order.
    #[serde(default)]
    pub sort_by: SortBy,
    /// Whether to sort in descending order.
    #[serde(default)]
    pub descending: bool,
    /// Whether to omit the values.
    #[serde(default)]
    pub keys_only: bool,
    /// Whether to return only the count.
    #[serde(default)]
    pub count_only: bool,
    /// Return only the items whose `mod_revision` is within these bounds.
    #[serde(default)]
    pub mod_revision: RevisionBounds,
    /// Return only the items whose `create_revision` is within these bounds.
    #[serde(default)]
    pub create_revision: RevisionBounds,
    /// The maximum total length of the returned keys and values in bytes. It applies like `limit`,
    /// except that the first item always fits.
    #[serde(default)]
    pub bytes_max: Option<u64>,
    /// Whether to count only the returned items. Counting the whole range at an earlier revision
    /// takes a step for each key that has been created or deleted since.
    #[serde(default)]
    pub skip_count: bool,
}

impl Range {
    /// Reads the current items in `keys`, in key order.
    pub fn new(keys: KeyRange) -> Self {
        Self {
            keys,
            revision: None,
            limit: None,
            sort_by: SortBy::Key,
            descending: false,
            keys_only: false,
            count_only: false,
            mod_revision: RevisionBounds::default(),
            create_revision: RevisionBounds::default(),
            bytes_max: None,
            skip_count: false,
        }
    }

    /// Reads the first page of `keys`: up to `limit` items, within the size of a page in `limits`.
    /// A page is empty only if the range is. [`KeyRange::after`] gives the keys of the next one.
    pub fn page(keys: KeyRange, limit: u64, limits: &Limits) -> Self {
        let limit = Some(limit.min(limits.list_keys_max as u64).max(1));
        let bytes_max = Some(limits.list_bytes_max as u64);
        Self { limit, bytes_max, skip_count: true, ..Self::new(keys) }
    }
}

/// The field by which a [`Range`] is sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SortBy {
    /// [`Item::key`].
    #[default]
    Key,
    /// [`Item::version`].
    Version,
    /// [`Item::create_revision`].
    CreateRevision,
    /// [`Item::mod_revision`].
    ModRevision,
    /// [`Item::value`].
    Value,
}

/// Inclusive bounds on a revision. The default admits every revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RevisionBounds {
    /// The lowest revision admitted.
    pub min: Revision,
    /// The highest revision admitted, if there is a limit.
    pub max: Option<Revision>,
}

impl RevisionBounds {
    /// Whether `revision` is within the bounds.
    pub fn admits(self, revision: Revision) -> bool {
        self.min <= revision && self.max.is_none_or(|max| revision <= max)
    }
}

/// The result of a [`Range`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeResult {
    /// The store's current revision, even if an earlier one was read.
    pub revision: Revision,
    /// The selected items.
    pub items: Vec<Item>,
    /// The number of keys in the whole range, before the revision bounds and the limits. With
    /// [`Range::skip_count`], the number of items.
    pub count: u64,
    /// Whether a limit cut off any items.
    pub more: bool,
}
