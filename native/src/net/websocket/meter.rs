//! Charges an accepted connection for the messages that it receives.
//!
//! The WebSocket library allocates for a whole fragment as soon as it sees the header, and never
//! shrinks its buffer. The meter therefore follows the headers itself (RFC 6455 §5.2), and holds
//! back those of a large message until the memory is charged.

use crate::net::limits::{Charge, UNCHARGED_BYTES_MAX, Usage};
use raft_core::wire::CLIENT_FRAME_BYTES_MAX;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::ReadBuf;

/// A message is in memory twice: encoded and decoded.
const COPIES: usize = 2;

/// The state of one connection's input.
pub struct Meter {
    usage: Usage,
    /// The incomplete header of the next fragment.
    header: Vec<u8>,
    /// The bytes that remain of the current fragment.
    remaining: u64,
    /// The length of the current message so far. `None` after its last fragment's header.
    message_bytes: Option<usize>,
    /// The length of the longest message, which the library's buffer keeps as its capacity.
    capacity: usize,
    charge: Charge,
    charging: Option<Pin<Box<dyn Future<Output = Charge> + Send + Sync>>>,
    /// Input that the library has not been given yet.
    held: Vec<u8>,
    /// Whether the library has asked for more input after all that it was given.
    is_drained: bool,
}

impl Meter {
    /// Creates the meter of a connection, of which `read` has been read already.
    pub fn new(usage: Usage, read: Vec<u8>) -> Self {
        let mut meter = Self {
            usage,
            header: Vec::new(),
            remaining: 0,
            message_bytes: None,
            capacity: 0,
            charge: Charge::default(),
            charging: None,
            held: Vec::new(),
            is_drained: false,
        };
        meter.scan(&read);
        meter.held = read;
        meter
    }

    /// Fills `buffer` through `read`, unless the connection has to wait for memory.
    pub(super) fn poll_read<E>(
        &mut self,
        context: &mut Context,
        buffer: &mut ReadBuf,
        read: impl FnOnce(&mut Context, &mut ReadBuf) -> Poll<Result<(), E>>,
    ) -> Poll<Result<(), E>> {
        if self.held.is_empty() {
            let before = buffer.filled().len();
            self.is_drained = true;
            ready!(read(context, buffer))?;
            self.is_drained = false;
            self.scan(&buffer.filled()[before..]);
            if self.charging.is_none() {
                return Poll::Ready(Ok(()));
            }
            self.held = buffer.filled()[before..].to_vec();
            buffer.set_filled(before);
        }
        if let Some(charging) = &mut self.charging {
            self.charge = ready!(charging.as_mut().poll(context));
            self.charging = None;
        }
        let rest = self.held.split_off(self.held.len().min(buffer.remaining()));
        buffer.put_slice(&std::mem::replace(&mut self.held, rest));
        Poll::Ready(Ok(()))
    }

    /// Charges for a large message that is sent or fits the buffer. The connection has made
    /// progress, so the charge gets a new deadline.
    pub fn renew(&mut self, bytes: usize) {
        self.capacity = self.capacity.max(bytes);
        drop(std::mem::take(&mut self.charge));
        self.charge = self.usage.force_charge(COPIES * self.capacity);
    }

    /// Whether the library's buffers have grown.
    pub fn has_large_buffers(&self) -> bool {
        self.capacity > 0
    }

    /// Whether the library holds no input, so that its buffers can be replaced.
    pub fn is_between_messages(&self) -> bool {
        self.is_drained
            && self.header.is_empty()
            && self.remaining == 0
            && self.message_bytes.is_none()
    }

    /// Whether some input is held back.
    pub(super) fn holds_input(&self) -> bool {
        !self.held.is_empty()
    }

    /// Records that the library's buffers have been replaced with small ones.
    pub(super) fn reset(&mut self) {
        (self.capacity, self.charge) = (0, Charge::default());
    }

    /// Follows the fragments in `bytes`, and starts charging if one begins a large message.
    fn scan(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = self.remaining.min(bytes.len() as u64);
            self.remaining -= skipped;
            let Some((byte, rest)) = bytes[skipped as usize..].split_first() else { return };
            bytes = rest;
            self.header.push(*byte);
            let Some(length) = payload_length(&self.header) else { continue };
            let (is_final, is_control) = (self.header[0] & 0x80 != 0, self.header[0] & 0x08 != 0);
            self.header.clear();
            self.remaining = length;
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            if is_control {
                // The library rejects an oversized control frame only once it has all of it.
                self.grow(length);
                continue;
            }
            let total = self.message_bytes.unwrap_or(0).saturating_add(length);
            self.message_bytes = (!is_final).then_some(total);
            if is_final
                && (UNCHARGED_BYTES_MAX + 1..=self.capacity).contains(&total)
                && self.charging.is_none()
            {
                self.renew(total);
            }
            // Rounding up saves a charge for each small fragment of a long message.
            self.grow(if is_final { total } else { total.min(1 << 30).next_power_of_two() });
        }
    }

    fn grow(&mut self, bytes: usize) {
        // Only a peer's handshake can announce more, and the library rejects the rest.
        let bytes = bytes.min(4 * CLIENT_FRAME_BYTES_MAX);
        if bytes > self.capacity.max(UNCHARGED_BYTES_MAX) {
            self.capacity = bytes;
            let usage = self.usage.clone();
            self.charging = Some(Box::pin(async move { usage.charge(COPIES * bytes).await }));
        }
    }
}

/// The payload length in `header`, or `None` if the header is incomplete.
fn payload_length(header: &[u8]) -> Option<u64> {
    let ([_, second], rest) = header.split_first_chunk()?;
    let (length, rest) = match second & 0x7f {
        126 => rest.split_first_chunk().map(|(it, rest)| (u16::from_be_bytes(*it).into(), rest))?,
        127 => rest.split_first_chunk().map(|(it, rest)| (u64::from_be_bytes(*it), rest))?,
        length => (length.into(), rest),
    };
    let mask_bytes = if second & 0x80 == 0 { 0 } else { 4 };
    (rest.len() == mask_bytes).then_some(length)
}

impl fmt::Debug for Meter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Meter").field("capacity", &self.capacity).finish_non_exhaustive()
    }
}
