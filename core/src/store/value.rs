//! A stored value with its checksum.

use crate::bytes::Bytes;
use crate::checksum::crc32;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::Deref;

/// A value in the store. State checks hash its checksum, so that they need not read its bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Value {
    pub(super) bytes: Bytes,
    /// The CRC-32 of the bytes when they were written or loaded.
    pub(super) checksum: u32,
}

impl From<Bytes> for Value {
    fn from(bytes: Bytes) -> Self {
        Self { checksum: crc32(0, &bytes), bytes }
    }
}

impl Deref for Value {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A snapshot has a checksum of its own, so it stores only the bytes.
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.bytes.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Bytes::deserialize(deserializer).map(Self::from)
    }
}
