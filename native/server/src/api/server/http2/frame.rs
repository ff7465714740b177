//! The header of an HTTP/2 frame (RFC 9113, section 4.1), and how to find it in a stream.

/// What a client sends before its first frame (RFC 9113, section 3.4).
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The length of an encoded [`Head`].
pub(super) const HEAD_BYTES: usize = 9;

/// The largest payload that the node accepts, which is the protocol's default.
pub(in crate::api::server) const PAYLOAD_BYTES_MAX: usize = 16 << 10;

// Frame types.
pub(super) const HEADERS: u8 = 1;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const GOAWAY: u8 = 7;
pub(super) const CONTINUATION: u8 = 9;

// Flags.
pub(super) const END_HEADERS: u8 = 0x04;
pub(super) const PADDED: u8 = 0x08;
pub(super) const PRIORITY: u8 = 0x20;

#[derive(Clone, Copy)]
pub(super) struct Head {
    /// The length of the payload, in bytes.
    pub(super) length: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
}

impl Head {
    /// Parses the start of `bytes`. Returns `None` if they are too few.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let [high, middle, low, kind, flags, stream @ ..] = *bytes.first_chunk::<HEAD_BYTES>()?;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some(Self { length, kind, flags, stream: u32::from_be_bytes(stream) & (u32::MAX >> 1) })
    }

    pub(super) fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// Follows the frames in one direction of a connection, however their bytes are split.
#[derive(Default)]
pub(super) struct Scanner {
    /// The next head, of which `head_bytes` have arrived.
    head: [u8; HEAD_BYTES],
    head_bytes: usize,
    /// The bytes that remain of the current frame's payload.
    remaining: usize,
}

/// What a [`Scanner`] has found.
pub(super) enum Piece<'a> {
    /// The end of a head.
    Head(Head),
    /// The next bytes of a payload, or of the preface.
    Payload(&'a [u8]),
}

impl Scanner {
    /// The scanner for what a client sends.
    pub(super) fn of_client() -> Self {
        Self { remaining: PREFACE.len(), ..Self::default() }
    }

    /// Whether the last frame has arrived in full.
    pub(super) fn is_between_frames(&self) -> bool {
        self.remaining == 0
    }

    /// Takes the next piece from the start of `input`. Returns `None` if that is used up first.
    pub(super) fn next<'a>(&mut self, input: &mut &'a [u8]) -> Option<Piece<'a>> {
        if self.remaining > 0 {
            let payload = input.split_off(..self.remaining.min(input.len()))?;
            self.remaining -= payload.len();
            return (!payload.is_empty()).then_some(Piece::Payload(payload));
        }
        let part = input.split_off(..input.len().min(HEAD_BYTES - self.head_bytes))?;
        self.head[self.head_bytes..][..part.len()].copy_from_slice(part);
        self.head_bytes += part.len();
        let head = Head::parse(&self.head[..self.head_bytes])?;
        (self.head_bytes, self.remaining) = (0, head.length);
        Some(Piece::Head(head))
    }
}

/// Encodes a whole frame.
pub(super) fn encode(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}
