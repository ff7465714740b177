//! Input that has been read from a socket, but that a protocol's library must not see yet.

use tokio::io::ReadBuf;

/// The bytes that are held back. They take no memory while there are none.
#[derive(Debug, Default)]
pub(crate) struct Held {
    buffer: Vec<u8>,
    /// How many bytes of the buffer have been released.
    start: usize,
}

impl Held {
    pub(crate) fn new(buffer: Vec<u8>) -> Self {
        Self { buffer, start: 0 }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes().is_empty()
    }

    /// Takes all that follows the first `end` bytes out of `buffer`.
    pub(crate) fn keep_after(&mut self, end: usize, buffer: &mut ReadBuf<'_>) {
        self.buffer.extend_from_slice(&buffer.filled()[end..]);
        buffer.set_filled(end);
    }

    /// Moves the first `count` bytes to `buffer`.
    pub(crate) fn release(&mut self, count: usize, buffer: &mut ReadBuf<'_>) {
        buffer.put_slice(&self.bytes()[..count]);
        self.start += count;
        if self.is_empty() {
            *self = Self::default();
        }
    }
}
