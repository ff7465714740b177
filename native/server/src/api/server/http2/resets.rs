//! Finds the errors that h2 sends by itself.
//!
//! h2 resets a malformed stream without telling its caller, so the only trace is the frame that it
//! writes. The scanner skips from one frame header to the next.

use super::frame::{GOAWAY, HEAD_BYTES, Head, RST_STREAM};
use super::refusals::Refusal;

/// The length of a GOAWAY frame up to the end of its error code. RST_STREAM is shorter.
const START_BYTES: usize = HEAD_BYTES + 8;

/// Follows the frames that the node sends on one connection.
#[derive(Default)]
pub(super) struct ResetScanner {
    /// The start of the current frame.
    start: [u8; START_BYTES],
    /// How many bytes of the current frame have been seen.
    seen: usize,
}

impl ResetScanner {
    /// Takes the next bytes that were sent, and reports each refusal that ends in them.
    pub(super) fn scan(&mut self, mut bytes: &[u8], mut report: impl FnMut(Refusal, &'static str)) {
        while !bytes.is_empty() {
            if let Some(free) = self.start.get_mut(self.seen..) {
                let count = free.len().min(bytes.len());
                free[..count].copy_from_slice(&bytes[..count]);
            }
            let available = self.seen + bytes.len();
            let head = Head::parse(&self.start[..available.min(START_BYTES)]);
            let Some(head) = head.filter(|head| HEAD_BYTES + head.length <= available) else {
                self.seen = available;
                return;
            };
            bytes = &bytes[HEAD_BYTES + head.length - self.seen..];
            self.seen = 0;
            // All defined codes fit into the last of their four bytes.
            let (refusal, code) = match head.kind {
                RST_STREAM => (Refusal::Stream, self.start[HEAD_BYTES + 3]),
                GOAWAY => (Refusal::Connection, self.start[HEAD_BYTES + 7]),
                _ => continue,
            };
            if let Some(reason) = reason(code) {
                report(refusal, reason);
            }
        }
    }
}

/// Explains an error code. The others also occur when a call ends early or is cancelled.
fn reason(code: u8) -> Option<&'static str> {
    Some(match code {
        1 => "malformed or oversized headers or frames (PROTOCOL_ERROR)",
        3 => "the client ignores flow control (FLOW_CONTROL_ERROR)",
        6 => "a frame has an invalid size (FRAME_SIZE_ERROR)",
        7 => "too many open streams (REFUSED_STREAM)",
        9 => "the headers cannot be decoded (COMPRESSION_ERROR)",
        11 => "too many resets, frames or headers (ENHANCE_YOUR_CALM)",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::frame::{HEADERS, encode};
    use super::*;

    #[test]
    fn only_refusals_are_found_however_the_writes_are_split() {
        let reset = |code| encode(RST_STREAM, 0, 1, &[0, 0, 0, code]);
        let frames = [
            encode(HEADERS, 0, 1, &reset(1).repeat(30)),
            reset(0),
            reset(8),
            encode(HEADERS, 0, 1, &[]),
            reset(7),
            encode(GOAWAY, 0, 0, &[0, 0, 0, 1, 0, 0, 0, 0]),
            encode(GOAWAY, 0, 0, b"\0\0\0\x01\0\0\0\x0btoo_many_resets"),
        ];
        let sent = frames.concat();
        for size in 1..=sent.len() {
            let (mut scanner, mut found) = (ResetScanner::default(), Vec::new());
            for chunk in sent.chunks(size) {
                scanner.scan(chunk, |refusal, reason| found.push((refusal, Some(reason))));
            }
            assert_eq!(found, [(Refusal::Stream, reason(7)), (Refusal::Connection, reason(11))]);
        }
    }
}
