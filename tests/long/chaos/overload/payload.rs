//! Messages that are encoded once and sent many times, so that an attack costs little CPU time.

use std::cell::Cell;
use std::ops::Range;
use tonic::codegen::Bytes;

/// Stands for a number that is new each time it is sent, as in the name of a new key.
pub(super) const SERIAL: &str = "@@@@@@@@@";

/// How [`SERIAL`] begins in base64, at an offset that is a multiple of 3. Digits are valid there.
const SERIAL_BASE64: &str = "QEBAQEBAQ";

const CHUNK_BYTES: usize = 16 << 10;

/// An endless cycle of messages.
pub(super) struct Payload {
    bytes: Bytes,
    /// Where each message starts.
    starts: Vec<usize>,
    /// Where each [`SERIAL`] starts.
    serials: Vec<usize>,
    next_message: Cell<usize>,
    next_serial: Cell<usize>,
}

impl Payload {
    /// There must be at least one message.
    pub(super) fn new(messages: &[Vec<u8>]) -> Self {
        let bytes = Bytes::from(messages.concat());
        let starts = messages.iter().scan(0, |at, it| Some(std::mem::replace(at, *at + it.len())));
        let (mut serials, mut at) = (Vec::new(), 0);
        while at < bytes.len() {
            let is_here = |mark: &&str| bytes[at..].starts_with(mark.as_bytes());
            if matches!(bytes[at], b'@' | b'Q') && [SERIAL, SERIAL_BASE64].iter().any(is_here) {
                serials.push(at);
                at += SERIAL.len() - 1;
            }
            at += 1;
        }
        let (next_message, next_serial) = Default::default();
        Self { starts: starts.collect(), bytes, serials, next_message, next_serial }
    }

    pub(super) fn mean_bytes(&self) -> usize {
        self.bytes.len() / self.starts.len()
    }

    /// Returns the position of the next `count` messages in the cycle, in bytes.
    pub(super) fn take(&self, count: usize) -> Range<usize> {
        let first = self.next_message.replace(self.next_message.get() + count);
        let messages = self.starts.len();
        let start = |number| number / messages * self.bytes.len() + self.starts[number % messages];
        start(first)..start(first + count)
    }

    /// Removes a chunk from the front of `range`, which must not be empty.
    pub(super) fn chunk(&self, range: &mut Range<usize>) -> Bytes {
        let start = range.start % self.bytes.len();
        let limit = self.bytes.len().min(start + range.len());
        let mut end = limit.min(start + CHUNK_BYTES);
        let before = |offset| self.serials.partition_point(|at| *at < offset);
        let serials = &self.serials[before(start)..before(end)];
        let chunk = if let Some(last) = serials.last() {
            end = end.max(last + SERIAL.len());
            let mut chunk = self.bytes[start..end].to_vec();
            for at in serials {
                let serial = self.next_serial.replace(self.next_serial.get() + 1) % 1_000_000_000;
                chunk[at - start..][..SERIAL.len()]
                    .copy_from_slice(format!("{serial:09}").as_bytes());
            }
            chunk.truncate(limit - start);
            chunk.into()
        } else {
            self.bytes.slice(start..end)
        };
        range.start += chunk.len();
        chunk
    }
}
