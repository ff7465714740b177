//! Removes an invalid `:authority` from HTTP/2 requests before h2 sees them.
//!
//! Some gRPC clients send their whole target in that header: a list of addresses, a socket's path,
//! or `#initially=[...]`. etcd ignores it, but h2 resets the stream, and has no setting for that.
//!
//! A client sends the same authority in every call, so the first header block decides. If it needs
//! no repair, the connection's bytes pass unchanged and are not looked at again. Otherwise every
//! block is decoded and encoded anew, because the client's HPACK table and h2's then differ.
//!
//! The header is removed and not replaced: a page whose origin equals the authority is trusted, so
//! any substitute would be a trusted origin.

use super::frame::{
    self, CONTINUATION, END_HEADERS, HEAD_BYTES, HEADERS, Head, PADDED, PAYLOAD_BYTES_MAX, PREFACE,
    PRIORITY, PUSH_PROMISE,
};
use crate::api::server::HEAD_BYTES_MAX;
use compcol::hpack::{DEFAULT_TABLE_SIZE, HeaderField, HpackDecoder, HpackEncoder};
use hyper::http::uri::Authority;
use prost::bytes::{Buf as _, BytesMut};
use tokio::io::ReadBuf;

/// The limit on a header block, both with its framing and decoded. Exceeding it ends the
/// connection, so it is above h2's limit, which refuses only the one request.
const BLOCK_BYTES_MAX: usize = 2 * HEAD_BYTES_MAX;

/// The length of the priority fields in a HEADERS frame.
const PRIORITY_BYTES: usize = 5;

/// How a client has broken the protocol.
type Violation = &'static str;

const TOO_LARGE: Violation = "the request's headers are too large";

/// Filters what an HTTP/2 client sends. It does no I/O.
///
/// It holds one header block in each direction, the last input, and two HPACK tables of 4 KiB.
pub(super) struct Repair {
    mode: Mode,
    input: BytesMut,
    /// How many of the next input bytes pass unchanged.
    passing: usize,
    /// The header block at the start of the input, as far as it has arrived.
    block: Option<Block>,
    /// A repaired block, which comes before the input.
    output: BytesMut,
    decoder: HpackDecoder,
    encoder: HpackEncoder,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Undecided,
    Repairing,
    Unneeded,
}

/// A HEADERS frame and its CONTINUATION frames.
struct Block {
    head: Head,
    priority: Vec<u8>,
    fragments: Vec<u8>,
    /// The length of the frames in the input.
    input_bytes: usize,
}

impl Repair {
    pub(super) fn new() -> Self {
        let mut encoder = HpackEncoder::new();
        encoder.set_huffman(false);
        Self {
            mode: Mode::Undecided,
            input: BytesMut::new(),
            passing: PREFACE.len(),
            block: None,
            output: BytesMut::new(),
            decoder: HpackDecoder::with_limits(DEFAULT_TABLE_SIZE, BLOCK_BYTES_MAX),
            encoder,
        }
    }

    /// Adds bytes from the client. Call it only after [`Repair::read`] has produced nothing.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// The memory of the header block that is being received or forwarded, in bytes.
    pub(super) fn block_bytes(&self) -> usize {
        let receiving =
            self.block.as_ref().map(|it| it.fragments.capacity() + self.input.capacity());
        receiving.unwrap_or(0) + self.output.capacity()
    }

    /// Whether the rest of the connection can bypass the filter.
    pub(super) fn is_finished(&self) -> bool {
        self.mode == Mode::Unneeded && self.input.is_empty()
    }

    /// Fills `buffer` with bytes for h2, or with none if more input is needed. One call decodes at
    /// most one block, because a few bytes of input can stand for a large one.
    ///
    /// # Errors
    /// A block after a repaired one is invalid. The connection must be closed.
    pub(super) fn read(&mut self, buffer: &mut ReadBuf<'_>) -> Result<(), Violation> {
        while self.output.is_empty() && self.passing == 0 {
            match self.next_frame() {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                // Nothing has been changed yet, so h2 can give the client the proper error.
                Err(_) if self.mode == Mode::Undecided => self.pass_everything(),
                Err(violation) => return Err(violation),
            }
        }
        if self.output.is_empty() {
            self.passing -= transfer(&mut self.input, self.passing, buffer);
        } else {
            transfer(&mut self.output, usize::MAX, buffer);
        }
        Ok(())
    }

    fn pass_everything(&mut self) {
        (self.mode, self.passing) = (Mode::Unneeded, usize::MAX);
    }

    /// Handles the next frame. Returns `false` if too little of it has arrived.
    fn next_frame(&mut self) -> Result<bool, Violation> {
        let start = self.block.as_ref().map_or(0, |block| block.input_bytes);
        let Some(head) = Head::parse(&self.input[start..]) else { return Ok(false) };
        let end = start + HEAD_BYTES + head.length;
        match (&self.block, head.kind) {
            (None, HEADERS) => {}
            (Some(block), CONTINUATION) if head.stream == block.head.stream => {}
            (Some(_), _) | (None, CONTINUATION | PUSH_PROMISE) => {
                return Err("a frame is out of place");
            }
            (None, _) => {
                self.passing = end;
                return Ok(true);
            }
        }
        if head.length > PAYLOAD_BYTES_MAX || end > BLOCK_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        let Some(payload) = self.input.get(start + HEAD_BYTES..end) else { return Ok(false) };
        match &mut self.block {
            Some(block) => {
                block.fragments.extend_from_slice(payload);
                block.input_bytes = end;
            }
            None => self.block = Some(Block::start(head, payload).ok_or("a frame is too short")?),
        }
        if let Some(block) = self.block.take_if(|_| head.has(END_HEADERS)) {
            self.repair(&block)?;
        }
        Ok(true)
    }

    fn repair(&mut self, block: &Block) -> Result<(), Violation> {
        let mut fields = self.decoder.decode(&block.fragments).map_err(|error| match error {
            compcol::Error::OutputLimitExceeded => TOO_LARGE,
            _ => "the request's headers are not valid HPACK",
        })?;
        if self.mode == Mode::Undecided && !fields.iter().any(is_invalid_authority) {
            self.pass_everything();
            return Ok(());
        }
        self.mode = Mode::Repairing;
        fields.retain(|field| !is_invalid_authority(field));
        self.input.advance(block.input_bytes);
        block.write(&self.encoder.encode(&fields), &mut self.output);
        Ok(())
    }
}

impl Block {
    /// Parses a HEADERS frame. Returns `None` if it is too short for its padding and priority.
    fn start(head: Head, mut payload: &[u8]) -> Option<Self> {
        let padding = if head.has(PADDED) { *payload.split_off_first()? } else { 0 };
        let priority = if head.has(PRIORITY) { payload.split_off(..PRIORITY_BYTES)? } else { &[] };
        let fragments = payload[..payload.len().checked_sub(padding.into())?].to_vec();
        let input_bytes = HEAD_BYTES + head.length;
        Some(Self { head, priority: priority.to_vec(), fragments, input_bytes })
    }

    /// Writes the block with the `encoded` fields instead of its own, and without padding.
    fn write(&self, encoded: &[u8], output: &mut BytesMut) {
        let mut rest = &[&self.priority, encoded].concat()[..];
        let (mut kind, mut flags) = (HEADERS, self.head.flags & !(PADDED | END_HEADERS));
        while let Some(payload) = rest.split_off(..PAYLOAD_BYTES_MAX) {
            output.extend_from_slice(&frame::encode(kind, flags, self.head.stream, payload));
            (kind, flags) = (CONTINUATION, 0);
        }
        output.extend_from_slice(&frame::encode(kind, flags | END_HEADERS, self.head.stream, rest));
    }
}

/// Applies the same parser as h2.
fn is_invalid_authority(field: &HeaderField) -> bool {
    field.name == b":authority" && Authority::try_from(&field.value[..]).is_err()
}

/// Moves up to `limit` bytes, and returns their number.
fn transfer(source: &mut BytesMut, limit: usize, buffer: &mut ReadBuf<'_>) -> usize {
    let count = limit.min(source.len()).min(buffer.remaining());
    buffer.put_slice(&source[..count]);
    source.advance(count);
    if source.is_empty() {
        // An idle connection keeps no buffer.
        *source = BytesMut::new();
    }
    count
}

#[cfg(test)]
mod tests;
