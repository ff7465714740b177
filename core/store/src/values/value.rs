//! A value as a version holds it: either its bytes, or a handle to them.

use crate::checksum::crc32;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use serde::{Deserialize, Serialize};
use std::hash::{Hash, Hasher};

/// The number of a value among a node's [`Values`](super::Values). Numbers ascend, and are local to
/// the node, so they are never part of a result or a hash.
pub type ValueId = u64;

/// Refers to a large value, and says what its bytes must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Handle {
    pub(crate) id: ValueId,
    pub(crate) length: u32,
    /// The CRC-32 of the bytes.
    pub(crate) checksum: u32,
}

impl Handle {
    /// The length of the value in bytes.
    #[expect(clippy::len_without_is_empty, reason = "only a large value has a handle")]
    pub fn len(self) -> usize {
        self.length as usize
    }

    /// Whether `bytes` have the length and the checksum of the value.
    pub(crate) fn matches(self, bytes: &[u8]) -> bool {
        bytes.len() == self.len() && crc32(0, bytes) == self.checksum
    }
}

/// A value that something still needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference {
    pub(crate) handle: Handle,
    /// The revision at which it has [died](super::usage), or `None` if it is current.
    pub(crate) death: Option<Revision>,
}

/// A value in the store. Equality and hashing use its length and its checksum, so that comparing
/// two states reads no file. No client's result depends on them.
#[derive(Clone, Debug)]
pub enum Value {
    /// The checksum is the CRC-32 of the bytes when they were written or loaded.
    Inline {
        /// The content.
        bytes: Bytes,
        /// Its CRC-32.
        checksum: u32,
    },
    /// A value in a file.
    Stored(Handle),
    /// What a purge at revision `at` has left of an old value. It keeps counting with its length,
    /// so that the purge changes none of the store's sizes.
    Erased {
        /// The length that the value had.
        length: u32,
        /// The revision of the purge.
        at: Revision,
    },
}

impl Value {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Inline { bytes, .. } => bytes.len(),
            Self::Stored(handle) => handle.len(),
            Self::Erased { length, .. } => *length as usize,
        }
    }

    pub(crate) fn checksum(&self) -> u32 {
        match *self {
            Self::Inline { checksum, .. } | Self::Stored(Handle { checksum, .. }) => checksum,
            Self::Erased { .. } => 0,
        }
    }

    pub(crate) fn handle(&self) -> Option<Handle> {
        if let Self::Stored(handle) = self { Some(*handle) } else { None }
    }
}

impl From<Bytes> for Value {
    fn from(bytes: Bytes) -> Self {
        Self::Inline { checksum: crc32(0, &bytes), bytes }
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        (self.len(), self.checksum()) == (other.len(), other.checksum())
    }
}

impl Eq for Value {}

impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.len() as u64, self.checksum()).hash(state);
    }
}

/// The encoding of a version's value. Without a handle, it equals that of an `Option<Bytes>`. Only
/// a node's own journal has handles; everything else gets the bytes in their place.
pub mod encoding {
    use super::{Bytes, Handle, Revision, Value};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    /// Variant order is part of the snapshot format. A snapshot has a checksum of its own, so it
    /// stores none for inline bytes.
    #[derive(Serialize, Deserialize)]
    enum Encoded<B> {
        Tombstone,
        Inline(B),
        Stored(Handle),
        Erased(u32, Revision),
    }

    pub(crate) fn serialize<S: Serializer>(
        value: &Option<Value>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        let encoded = match value {
            None => Encoded::Tombstone,
            Some(Value::Inline { bytes, .. }) => Encoded::Inline(bytes),
            Some(Value::Stored(handle)) => Encoded::Stored(*handle),
            Some(Value::Erased { length, at }) => Encoded::Erased(*length, *at),
        };
        encoded.serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Value>, D::Error> {
        Ok(match Encoded::<Bytes>::deserialize(from)? {
            Encoded::Tombstone => None,
            Encoded::Inline(bytes) => Some(bytes.into()),
            Encoded::Stored(handle) => Some(Value::Stored(handle)),
            Encoded::Erased(length, at) => Some(Value::Erased { length, at }),
        })
    }
}
