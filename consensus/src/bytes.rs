//! Immutable, reference-counted byte strings.
//!
//! A state machine can hold millions of them, so the reference count is stored next to the data:
//! one allocation and one cache miss each. (The `bytes` crate allocates its count separately.)

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::iter::repeat_n;
use std::ops::{Deref, Range};
use std::sync::Arc;

/// An immutable slice of a shared buffer of less than 4 GiB. Cloning and slicing do not copy.
#[derive(Clone, Default)]
pub struct Bytes {
    buffer: Arc<[u8]>,
    start: u32,
    end: u32,
}

impl Bytes {
    /// Creates an empty byte string.
    pub fn new() -> Self {
        Self::default()
    }

    /// Copies `bytes` into a new buffer.
    #[inline]
    pub fn copy_from_slice(bytes: &[u8]) -> Self {
        Self::from(Arc::from(bytes))
    }

    /// Allocates `length` zero bytes and lets `fill` initialize them.
    pub fn filled(length: usize, fill: impl FnOnce(&mut [u8])) -> Self {
        let mut buffer: Arc<[u8]> = repeat_n(0, length).collect();
        fill(Arc::get_mut(&mut buffer).expect("a new buffer is not shared"));
        Self::from(buffer)
    }

    /// The number of bytes. It takes no check of bounds, as the length of the slice would.
    #[inline]
    pub fn len(&self) -> usize {
        (self.end - self.start) as usize
    }

    /// Whether there are no bytes.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.start == self.end
    }

    /// Returns a subrange that shares the buffer.
    ///
    /// # Panics
    ///
    /// If `range` is out of bounds.
    #[inline]
    pub fn slice(&self, range: Range<usize>) -> Self {
        assert!(range.start <= range.end && range.end <= self.len(), "range out of bounds");
        let at = |offset: usize| self.start + offset as u32;
        Self { buffer: self.buffer.clone(), start: at(range.start), end: at(range.end) }
    }

    /// Converts a slice borrowed from `self` into `Bytes` that share the buffer.
    ///
    /// # Panics
    ///
    /// If `part` does not point into `self`.
    #[inline]
    pub fn slice_ref(&self, part: &[u8]) -> Self {
        let start = (part.as_ptr() as usize).wrapping_sub(self.as_ptr() as usize);
        self.slice(start..start.wrapping_add(part.len()))
    }
}

impl From<Arc<[u8]>> for Bytes {
    fn from(buffer: Arc<[u8]>) -> Self {
        let end = u32::try_from(buffer.len()).expect("buffers are smaller than 4 GiB");
        Self { buffer, start: 0, end }
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self::copy_from_slice(&bytes)
    }
}

impl From<String> for Bytes {
    fn from(text: String) -> Self {
        Self::copy_from_slice(text.as_bytes())
    }
}

impl From<&str> for Bytes {
    fn from(text: &str) -> Self {
        Self::copy_from_slice(text.as_bytes())
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.buffer[self.start as usize..self.end as usize]
    }
}

impl AsRef<[u8]> for Bytes {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl PartialEq for Bytes {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Bytes {}

impl PartialOrd for Bytes {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Bytes {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl Hash for Bytes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for Bytes {
    /// Formats as a byte string literal.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b\"{}\"", self.escape_ascii())
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(BytesVisitor)
    }
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "bytes")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(Bytes::copy_from_slice(bytes))
    }

    /// JSON has no byte strings and uses an array of numbers instead.
    fn visit_seq<A: SeqAccess<'de>>(self, mut numbers: A) -> Result<Bytes, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = numbers.next_element()? {
            bytes.push(byte);
        }
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_slices_share_the_buffer_and_compare_by_content() {
        let buffer = Bytes::from("0123456789");
        let part = buffer.slice(2..8);
        assert_eq!((&part[..], &part.slice(1..3)[..]), (&b"234567"[..], &b"34"[..]));
        assert_eq!(part.slice_ref(&part[2..]), Bytes::from("4567"));
        assert!(buffer.as_ptr_range().contains(&part.slice_ref(&part[2..]).as_ptr()));
        assert!(part.slice(6..6).is_empty() && part.slice_ref(&part[..0]) == Bytes::new());
        assert_eq!(part.cmp(&Bytes::from("23456")), Ordering::Greater);
        assert_eq!(Bytes::filled(3, |buffer| buffer[1] = b'-'), Bytes::from("\0-\0"));
        assert_eq!(format!("{:?}", Bytes::from("a\"\0")), "b\"a\\\"\\x00\"");
    }

    #[test]
    fn slicing_out_of_bounds_panics() {
        let (bytes, other) = (Bytes::from("0123456789"), Bytes::from("0123456789"));
        let part = bytes.slice(2..8);
        let panics = |attempt: &dyn Fn() -> Bytes| {
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(attempt)).is_err()
        };
        assert!(panics(&|| part.slice(0..7)));
        assert!(panics(&|| part.slice_ref(&bytes[1..3])), "starts too early");
        assert!(panics(&|| part.slice_ref(&bytes[7..9])), "ends too late");
        assert!(panics(&|| part.slice_ref(&other[3..4])), "in another buffer");
    }

    #[test]
    fn serialization_round_trips() {
        let bytes = Bytes::from(vec![0, 127, 255]);
        let binary = postcard::to_vec(&bytes).unwrap();
        assert_eq!(binary, [3, 0, 127, 255]);
        assert_eq!(postcard::from_bytes(&binary), Ok(bytes));
    }
}
