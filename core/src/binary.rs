//! Postcard encoding helpers, used for everything that is sent or stored in binary form.

use crate::bytes::Bytes;
use postcard::ser_flavors::Flavor;
use serde::Serialize;

/// Encodes `value` after `prefix`. Measures the value first, so that the buffer is allocated once
/// and has no spare capacity.
pub(crate) fn encode(prefix: &[u8], value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(prefix.len() + length(value));
    bytes.extend_from_slice(prefix);
    append(value, &mut bytes);
    bytes
}

/// Appends the encoding of `value` to `bytes`.
pub(crate) fn append(value: &impl Serialize, bytes: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, Appender(bytes)).expect("encoding is infallible");
}

/// Encodes `value` directly into reference-counted [`Bytes`].
pub(crate) fn encode_shared(value: &impl Serialize) -> Bytes {
    Bytes::filled(length(value), |buffer| {
        postcard::to_slice(value, buffer).expect("the buffer has the measured size");
    })
}

/// The encoded size of `value` in bytes.
pub(crate) fn length(value: &impl Serialize) -> usize {
    postcard::experimental::serialized_size(value).expect("encoding is infallible")
}

/// A postcard output that appends to an existing vector.
struct Appender<'a>(&'a mut Vec<u8>);

impl Flavor for Appender<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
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

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
