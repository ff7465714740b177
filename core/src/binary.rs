//! Values as bytes: the binary form of all that is sent and stored.

use crate::bytes::Bytes;
use postcard::ser_flavors::Flavor;
use serde::Serialize;

/// `value` behind `prefix`, in a buffer that is made as long as it takes: one that grows on the way is copied
/// again and again, and ends longer than it need be.
pub(crate) fn encode(prefix: &[u8], value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(prefix.len() + length(value));
    bytes.extend_from_slice(prefix);
    append(value, &mut bytes);
    bytes
}

/// Puts `value` behind `bytes`.
pub(crate) fn append(value: &impl Serialize, bytes: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, Behind(bytes)).expect("our values always encode");
}

/// `value`, to be shared.
pub(crate) fn encode_shared(value: &impl Serialize) -> Bytes {
    Bytes::filled(length(value), |room| {
        postcard::to_slice(value, room).expect("there is as much room as it takes");
    })
}

/// How many bytes `value` takes.
pub(crate) fn length(value: &impl Serialize) -> usize {
    postcard::experimental::serialized_size(value).expect("our values always encode")
}

/// Where postcard writes. It makes a number byte by byte, and a copy of several at once would wait until all are in memory.
struct Behind<'a>(&'a mut Vec<u8>);

impl Flavor for Behind<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        const NUMBER_BYTES_MAX: usize = 10;
        if bytes.len() <= NUMBER_BYTES_MAX {
            bytes.iter().for_each(|byte| self.0.push(*byte))
        } else {
            self.0.extend_from_slice(bytes)
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
