//! Postcard encoding helpers, used for everything that is sent or stored in binary form.

use crate::bytes::Bytes;
use postcard::de_flavors::{self, Slice, UnexpectedEnd};
use postcard::ser_flavors::Flavor;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;

/// Encodes `value` after `prefix`. Measures the value first, so that the buffer is allocated once
/// and has no spare capacity.
pub fn encode(prefix: &[u8], value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(prefix.len() + length(value));
    bytes.extend_from_slice(prefix);
    append(value, &mut bytes);
    bytes
}

/// Like [`encode`], but takes one pass over a value that turns out to be short.
pub fn encode_short(first: u8, value: &impl Serialize) -> Vec<u8> {
    let mut buffer = [first; 512];
    match postcard::to_slice(value, &mut buffer[1..]).map(|bytes| bytes.len()) {
        Ok(length) => buffer[..=length].to_vec(),
        Err(_) => encode(&[first], value),
    }
}

/// Appends the encoding of `value` to `bytes`.
pub fn append(value: &impl Serialize, bytes: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, Appender(bytes)).expect("encoding is infallible");
}

/// Encodes `value` directly into reference-counted [`Bytes`].
pub fn encode_shared(value: &impl Serialize) -> Bytes {
    Bytes::filled(length(value), |buffer| {
        postcard::to_slice(value, buffer).expect("the buffer has the measured size");
    })
}

/// The encoded size of `value` in bytes.
pub fn length(value: &impl Serialize) -> usize {
    postcard::serialized_size(value).expect("encoding is infallible")
}

/// Decodes the value at the start of `bytes`, and returns it with the bytes that follow.
pub fn take<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<(T, &'a [u8])> {
    postcard::take_from_bytes(bytes).ok()
}

/// Decodes exactly one value, of which at most `structure_bytes_max` are outside its strings and
/// byte strings. That bounds all its lists, whose elements can be much larger in memory than on the
/// wire.
pub fn decode_bounded<T: DeserializeOwned>(bytes: &[u8], structure_bytes_max: usize) -> Option<T> {
    let input = Metered { slice: Slice::new(bytes), allowance: structure_bytes_max };
    let mut deserializer = postcard::Deserializer::from_flavor(input);
    let value = T::deserialize(&mut deserializer).ok()?;
    deserializer.finalize().ok()?.is_empty().then_some(value)
}

/// A postcard input that allows only so many reads of single bytes: of tags, lengths and numbers.
struct Metered<'a> {
    slice: Slice<'a>,
    allowance: usize,
}

impl<'a> de_flavors::Flavor<'a> for Metered<'a> {
    type Remainder = &'a [u8];
    type PopError = UnexpectedEnd;
    type FinalizeError = Infallible;

    fn pop(&mut self) -> Result<u8, UnexpectedEnd> {
        self.allowance = self.allowance.checked_sub(1).ok_or(UnexpectedEnd)?;
        self.slice.pop()
    }

    fn size_hint(&self) -> Option<usize> {
        self.slice.size_hint()
    }

    fn try_take_n(&mut self, count: usize) -> Result<&'a [u8], UnexpectedEnd> {
        self.slice.try_take_n(count)
    }

    fn finalize(self) -> Result<&'a [u8], Infallible> {
        self.slice.finalize()
    }
}

/// A postcard output that appends to an existing vector.
struct Appender<'a>(&'a mut Vec<u8>);

impl Flavor for Appender<'_> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        // Postcard has just written a varint byte by byte. Reading it back in one wide copy would
        // stall on store forwarding, so short slices are copied bytewise.
        const VARINT_BYTES_MAX: usize = 10;
        if bytes.len() <= VARINT_BYTES_MAX {
            bytes.iter().for_each(|byte| self.0.push(*byte));
        } else {
            self.0.extend_from_slice(bytes);
        }
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}
