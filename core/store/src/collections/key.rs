//! The store's key type, with a small-string optimization.

use raft_kv_protocol::bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

/// The longest key stored inline. With its length and the enum tag, it fills three words.
pub(crate) const SHORT_BYTES_MAX: usize = 22;

/// A key. Short keys are stored inline, so that comparing them follows no pointer.
#[derive(Clone)]
pub enum Key {
    Short { length: u8, bytes: [u8; SHORT_BYTES_MAX] },
    Long(Arc<[u8]>),
}

impl Key {
    /// Copies `key`, so that its source buffer can be freed.
    pub fn new(key: &[u8]) -> Self {
        if key.len() > SHORT_BYTES_MAX {
            return Self::Long(key.into());
        }
        let mut bytes = [0; SHORT_BYTES_MAX];
        bytes[..key.len()].copy_from_slice(key);
        Self::Short { length: key.len() as u8, bytes }
    }

    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Short { length, bytes } => &bytes[..usize::from(*length)],
            Self::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self.as_bytes()
    }
}

/// A key that belongs to something else, such as the index or a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyRef<'a> {
    /// To keep this key, its bytes must be copied.
    Borrowed(&'a [u8]),
    /// This one has an allocation of its own, which can be shared.
    Shared(&'a Arc<[u8]>),
}

impl<'a> KeyRef<'a> {
    #[inline]
    pub(crate) fn as_bytes(self) -> &'a [u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }

    pub(crate) fn to_key(self) -> Key {
        match self {
            Self::Borrowed(bytes) => Key::new(bytes),
            Self::Shared(bytes) => Key::Long(bytes.clone()),
        }
    }

    /// The key, if keeping it takes no copy.
    pub(crate) fn shareable(self) -> Option<Key> {
        matches!(self, Self::Shared(_)).then(|| self.to_key())
    }

    pub(crate) fn to_shared(self) -> Arc<[u8]> {
        match self {
            Self::Borrowed(bytes) => bytes.into(),
            Self::Shared(bytes) => bytes.clone(),
        }
    }

    pub(crate) fn to_bytes(self) -> Bytes {
        self.to_shared().into()
    }
}

impl<'a> From<&'a Key> for KeyRef<'a> {
    fn from(key: &'a Key) -> Self {
        match key {
            Key::Short { .. } => Self::Borrowed(key.as_bytes()),
            Key::Long(bytes) => Self::Shared(bytes),
        }
    }
}

impl Deref for KeyRef<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl Serialize for KeyRef<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.as_bytes())
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Self::new)
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Key {}

impl PartialOrd for Key {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    /// Orders keys bytewise. Two short keys are compared as big-endian integers, for speed. Their
    /// padding is zero, so the length only has to break ties.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let (Self::Short { length, bytes }, Self::Short { length: others, bytes: theirs }) =
            (self, other)
        else {
            return self.as_bytes().cmp(other.as_bytes());
        };
        let [ours, theirs] = [bytes, theirs].map(|bytes| {
            let first = bytes.first_chunk();
            let last = bytes.last_chunk();
            let first = u128::from_be_bytes(*first.expect("22 are more than 16"));
            (first, u64::from_be_bytes(*last.expect("22 are more than 8")))
        });
        (ours, length).cmp(&(theirs, others))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_bytes(), f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_keys_order_bytewise() {
        let mut keys: Vec<Vec<u8>> = vec![Vec::new()];
        for length in [1, 7, 8, 14, 15, 16, 17, SHORT_BYTES_MAX] {
            for position in 0..length {
                for byte in [0, 1, 127, 128, 255] {
                    let mut key = vec![128; length];
                    key[position] = byte;
                    keys.push(key);
                }
            }
        }
        for one in &keys {
            for other in &keys {
                assert_eq!(
                    Key::new(one).cmp(&Key::new(other)),
                    one.cmp(other),
                    "{one:?} {other:?}"
                );
            }
        }
    }

    #[test]
    fn keys_of_all_lengths_round_trip_and_order_bytewise() {
        assert_eq!(size_of::<Key>(), 24);
        let of = |length: usize| vec![b'k'; length];
        for length in 0..=SHORT_BYTES_MAX + 2 {
            let key = Key::new(&of(length));
            let next = Key::new(&of(length + 1));
            assert_eq!(key.as_bytes(), of(length));
            assert_eq!((key.cmp(&next), key == next), (Ordering::Less, false));
            let same = Key::new(&of(length));
            assert_eq!((key.cmp(&same), key == same), (Ordering::Equal, true));
        }
        assert!(Key::new(b"a") < Key::new(b"a\0"));
        assert_eq!(format!("{:?}", Key::new(b"a")), "[97]");
    }
}
