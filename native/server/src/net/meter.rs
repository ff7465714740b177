//! Charges an accepted connection for the messages that it receives.
//!
//! The WebSocket library allocates for a whole fragment as soon as it sees the header, and never
//! shrinks its buffer. The meter therefore follows the headers itself (RFC 6455 §5.2), and holds
//! back those of a large message until the memory is charged.

use crate::net::limits::{Charge, UNCHARGED_BYTES_MAX, Usage};
use raft_core::wire::CLIENT_FRAME_BYTES_MAX;
use raft_net::websocket::{Gate, HEADER_BYTES_MAX, Socket, Stream};
use std::any::Any;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io};
use tokio::io::{AsyncRead, ReadBuf};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

/// A message is in memory twice: encoded and decoded.
const COPIES: usize = 2;

/// The state of one connection's input.
pub(crate) struct Meter {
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
    pub(crate) fn new(usage: Usage, read: Vec<u8>) -> Self {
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

    /// Charges for a large message that is sent or fits the buffer. The connection has made
    /// progress, so the charge gets a new deadline.
    pub(crate) fn renew(&mut self, bytes: usize) {
        self.capacity = self.capacity.max(bytes);
        drop(std::mem::take(&mut self.charge));
        self.charge = self.usage.force_charge(COPIES * self.capacity);
    }

    /// Whether the library's buffers have grown.
    pub(crate) fn has_large_buffers(&self) -> bool {
        self.capacity > 0
    }

    /// Whether the library holds no input, so that its buffers can be replaced.
    pub(crate) fn is_between_messages(&self) -> bool {
        self.is_drained
            && self.header.is_empty()
            && self.remaining == 0
            && self.message_bytes.is_none()
    }

    /// Follows the fragments in `bytes`, and starts charging if one begins a large message.
    fn scan(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = self.remaining.min(bytes.len() as u64);
            self.remaining -= skipped;
            bytes = &bytes[skipped as usize..];
            let known = self.header.len();
            self.header.extend_from_slice(&bytes[..bytes.len().min(HEADER_BYTES_MAX)]);
            let Some((header_bytes, length)) = parse_header(&self.header) else { return };
            bytes = &bytes[header_bytes - known..];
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

impl Gate for Meter {
    /// Fills `buffer` from `source`, unless the connection has to wait for memory.
    fn poll_read(
        &mut self,
        context: &mut Context,
        buffer: &mut ReadBuf,
        source: Pin<&mut dyn AsyncRead>,
    ) -> Poll<io::Result<()>> {
        if self.held.is_empty() {
            let before = buffer.filled().len();
            self.is_drained = true;
            ready!(source.poll_read(context, buffer))?;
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
}

/// Creates the socket of an accepted connection, whose messages `meter` charges for.
pub(crate) async fn accept(mut stream: Stream, meter: Meter, config: WebSocketConfig) -> Socket {
    stream.gate = Some(Box::new(meter));
    Socket::from_raw_socket(stream, Role::Server, Some(config)).await
}

/// The meter of an [accepted](accept) connection.
pub(crate) fn of(socket: &mut Socket) -> Option<&mut Meter> {
    let gate: &mut dyn Any = socket.get_mut().gate.as_deref_mut()?;
    gate.downcast_mut()
}

/// Stops charging for the connection's messages, unless some input is held back.
pub(crate) fn remove(socket: &mut Socket) {
    if of(socket).is_some_and(|meter| meter.held.is_empty()) {
        socket.get_mut().gate = None;
    }
}

/// Replaces the buffers of an [accepted](accept) socket with small ones. It must be flushed, and
/// [between messages](Meter::is_between_messages).
pub(crate) async fn shrink(mut socket: Socket) -> Socket {
    let config = *socket.get_config();
    if let Some(meter) = of(&mut socket) {
        (meter.capacity, meter.charge) = (0, Charge::default());
    }
    Socket::from_raw_socket(socket.into_inner(), Role::Server, Some(config)).await
}

/// The lengths of the header at the start of `bytes` and of its payload, if it is complete.
fn parse_header(bytes: &[u8]) -> Option<(usize, u64)> {
    let (end, length) = match *bytes {
        [_, 126 | 254, ref rest @ ..] => (4, u16::from_be_bytes(*rest.first_chunk()?).into()),
        [_, 127 | 255, ref rest @ ..] => (10, u64::from_be_bytes(*rest.first_chunk()?)),
        [_, second, ..] => (2, u64::from(second & 0x7f)),
        _ => return None,
    };
    let end = if bytes[1] & 0x80 == 0 { end } else { end + 4 };
    (bytes.len() >= end).then_some((end, length))
}

impl fmt::Debug for Meter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Meter").field("capacity", &self.capacity).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::limits::{Capacity, ConnectionLimits};
    use std::sync::Arc;

    #[tokio::test]
    async fn headers_are_followed_wherever_the_input_is_split() {
        let limits = Arc::new(ConnectionLimits::new(Capacity::default()));
        let permit = limits.register([10, 0, 0, 1].into()).await;
        let first = [&[0x02, 0xfe, 0, 200, 0, 0, 0, 0][..], &[0xff; 200]].concat();
        let (ping, last) =
            ([0x89, 0x80, 0, 0, 0, 0], [0x80, 0xff, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
        let input = [&first[..], &ping, &last].concat();
        for size in 1..=input.len() {
            let mut meter = Meter::new(permit.usage().clone(), Vec::new());
            input.chunks(size).for_each(|chunk| meter.scan(chunk));
            assert_eq!((meter.capacity, meter.remaining), (200 + (1 << 16), 1 << 16), "{size}");
        }
    }
}
