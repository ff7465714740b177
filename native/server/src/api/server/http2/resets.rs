//! Finds the errors that h2 sends by itself.
//!
//! h2 resets a malformed stream without telling its caller, so the only trace is the frame that it
//! writes.

use super::frame::{GOAWAY, Piece, RST_STREAM, Scanner};
use crate::api::server::refusals::Refusal;

/// Follows the frames that the node sends on one connection.
#[derive(Default)]
pub(super) struct ResetScanner {
    scanner: Scanner,
    /// What the current frame may refuse, and how many bytes precede the last of its error code.
    /// All defined codes fit into that one.
    awaited: Option<(Refusal, usize)>,
}

impl ResetScanner {
    /// Takes the next bytes that were sent, and reports each refusal that ends in them.
    pub(super) fn scan(&mut self, mut bytes: &[u8], mut report: impl FnMut(Refusal, &'static str)) {
        while let Some(piece) = self.scanner.next(&mut bytes) {
            self.awaited = match (piece, self.awaited) {
                (Piece::Head(head), _) if head.kind == RST_STREAM => Some((Refusal::Stream, 3)),
                (Piece::Head(head), _) if head.kind == GOAWAY => Some((Refusal::Connection, 7)),
                (Piece::Payload(payload), Some((refusal, offset))) => {
                    if let Some(reason) = payload.get(offset).copied().and_then(reason) {
                        report(refusal, reason);
                    }
                    offset.checked_sub(payload.len()).map(|offset| (refusal, offset))
                }
                _ => None,
            };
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
