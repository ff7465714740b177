//! Writes HTTP/2 frames by hand (RFC 9113), in ways that no client library would.

use crate::random::Random;
use std::fmt;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const PAYLOAD_BYTES_MAX: usize = 16 << 10;

/// The attacker reads no window updates, so a body ends within the smallest window.
pub(super) const BODY_BYTES_MAX: usize = 60_000;

// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const UNKNOWN: u8 = 0x77;

// Flags.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// How the calls of a flood are cut into frames.
pub(super) struct Framing {
    /// How many headers of one byte each are added.
    extra_headers: usize,
    /// The length of the first data frame, and the length and number of the others.
    first_bytes: usize,
    frame_bytes: usize,
    frames: usize,
    /// The type of a frame that follows each of those.
    filler: Option<u8>,
    end: End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Complete,
    Open,
    Reset,
    /// The header block never ends.
    InHeaders,
}

impl Framing {
    pub(super) fn draw(random: &mut Random) -> Self {
        let filler = random.pick(&[DATA, PRIORITY, SETTINGS, PING, WINDOW_UPDATE, UNKNOWN]);
        let filler = random.chance(35).then_some(filler);
        Self {
            extra_headers: random.pick(&[0, 0, 0, 0, 500, 30_000]),
            first_bytes: random.pick(&[0, PAYLOAD_BYTES_MAX, PAYLOAD_BYTES_MAX]),
            frame_bytes: random.pick(&[1, 1, 1, 16, 300]),
            frames: if filler == Some(UNKNOWN) {
                50
            } else {
                random.pick(&[1, 300, 1_400, 1_400, 4_000])
            },
            filler,
            end: random.pick(&[End::Complete, End::Open, End::Reset, End::Reset, End::InHeaders]),
        }
    }

    /// Encodes a call. Its `body` is repeated or cut off as needed.
    pub(super) fn call(&self, stream: u32, headers: &[(&str, String)], body: &[u8]) -> Vec<u8> {
        let (mut out, mut block) = (Vec::new(), Vec::new());
        for (name, value) in headers {
            block.push(0);
            push_string(&mut block, name);
            push_string(&mut block, value);
        }
        // `accept-encoding`, from HPACK's static table.
        block.resize(block.len() + self.extra_headers, 0x90);
        for (number, piece) in block.chunks(PAYLOAD_BYTES_MAX).enumerate() {
            push_frame(
                &mut out,
                if number == 0 { HEADERS } else { CONTINUATION },
                0,
                stream,
                piece,
            );
        }
        if self.end == End::InHeaders {
            return out;
        }
        push_frame(&mut out, CONTINUATION, END_HEADERS, stream, &[]);
        let length = BODY_BYTES_MAX.min(self.first_bytes + self.frames * self.frame_bytes);
        let body =
            if body.is_empty() { vec![0; length] } else { body.repeat(length / body.len() + 1) };
        let (first, rest) = body[..length].split_at(self.first_bytes);
        push_frame(&mut out, DATA, 0, stream, first);
        for piece in rest.chunks(self.frame_bytes) {
            push_frame(&mut out, DATA, 0, stream, piece);
            match self.filler {
                None => {}
                Some(DATA) => push_frame(&mut out, DATA, 0, stream, &[]),
                Some(PRIORITY) => push_frame(&mut out, PRIORITY, 0, stream, &[0; 5]),
                Some(SETTINGS) => push_frame(&mut out, SETTINGS, 0, 0, &[]),
                Some(PING) => push_frame(&mut out, PING, 0, 0, &[0; 8]),
                Some(WINDOW_UPDATE) => push_frame(&mut out, WINDOW_UPDATE, 0, 0, &[0, 0, 0, 1]),
                Some(kind) => push_frame(&mut out, kind, 0, 0, &[0; PAYLOAD_BYTES_MAX]),
            }
        }
        match self.end {
            End::Complete => push_frame(&mut out, DATA, END_STREAM, stream, &[]),
            End::Reset => push_frame(&mut out, RST_STREAM, 0, stream, &[0, 0, 0, 8]),
            End::Open | End::InHeaders => {}
        }
        out
    }
}

/// What a client sends before its first call.
pub(super) fn handshake() -> Vec<u8> {
    let mut out = PREFACE.to_vec();
    push_frame(&mut out, SETTINGS, 0, 0, &[]);
    push_frame(&mut out, SETTINGS, ACK, 0, &[]);
    out
}

fn push_frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

/// A string literal of HPACK (RFC 7541, section 5.2).
fn push_string(out: &mut Vec<u8>, text: &str) {
    out.push(text.len().min(127) as u8);
    if let Some(rest) = text.len().checked_sub(127) {
        prost::encoding::encode_varint(rest as u64, out);
    }
    out.extend_from_slice(text.as_bytes());
}

impl fmt::Display for Framing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { extra_headers, first_bytes, frame_bytes, frames, filler, end } = self;
        let filler = filler.map(|kind| format!(" with type {kind}")).unwrap_or_default();
        write!(f, "{extra_headers} headers, {first_bytes}+{frames}x{frame_bytes}{filler}, {end:?}")
    }
}
