//! Input that has been read from a socket, but that a protocol's library must not see yet.

use tokio::io::ReadBuf;

/// The bytes that are held back. They take no memory while there are none.
#[derive(Debug, Default)]
pub(crate) struct Held(pub(crate) Vec<u8>);

impl Held {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes all that follows the first `end` bytes out of `buffer`.
    pub(crate) fn keep_after(&mut self, end: usize, buffer: &mut ReadBuf<'_>) {
        self.0.extend_from_slice(&buffer.filled()[end..]);
        buffer.set_filled(end);
    }

    /// Moves the first `count` bytes to `buffer`.
    pub(crate) fn release(&mut self, count: usize, buffer: &mut ReadBuf<'_>) {
        buffer.put_slice(&self.0[..count]);
        self.0 = self.0[count..].to_vec();
    }
}
