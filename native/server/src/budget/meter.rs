//! Charges an accepted WebSocket connection for the large messages that it receives.
//!
//! The WebSocket library allocates for a whole fragment as soon as it sees the header, and never
//! shrinks its buffer. The meter therefore follows the headers itself (RFC 6455 §5.2). It holds
//! back that of a large message until the memory is charged, and whatever follows the message until
//! the buffer has been replaced.

use crate::budget::{Charge, CurrentAccount, Tenant};
use crate::net::held::Held;
use raft_kv_net::websocket::{Gate, Socket, Stream, invalid};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_store::fair::Purpose;
use std::any::Any;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io};
use tokio::io::{AsyncRead, ReadBuf};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

/// A longer message is large. The memory of a connection covers the others.
pub(crate) const SMALL_BYTES_MAX: usize = 8 << 10;

/// A message is in memory twice: encoded and decoded.
const COPIES: usize = 2;

/// The longest payload of a ping, a pong or a close frame.
const CONTROL_BYTES_MAX: u64 = 125;

type Charging = Pin<Box<dyn Future<Output = Result<Charge, Error>> + Send + Sync>>;

/// The state of one connection's input.
pub(crate) struct Meter {
    account: CurrentAccount,
    /// Input that the library has not been given yet.
    held: Held,
    /// The bytes that remain of the current fragment, including its header.
    remaining: usize,
    /// The length of the current message so far. `None` after its last fragment's header.
    message_bytes: Option<usize>,
    message_bytes_max: usize,
    /// Set from the header of a large message until the socket is [shrunk](shrink).
    charge: Option<Charge>,
    charging: Option<Charging>,
    /// Why the meter has failed the connection.
    pub(crate) error: Option<Error>,
}

impl Meter {
    /// Creates the meter of a connection, of which `held` has been read already.
    pub(crate) fn new(account: CurrentAccount, held: Vec<u8>, message_bytes_max: usize) -> Self {
        Self {
            account,
            held: Held::new(held),
            remaining: 0,
            message_bytes: None,
            message_bytes_max,
            charge: None,
            charging: None,
            error: None,
        }
    }

    /// Follows the fragments in `input`. Returns how many bytes may pass and, if they end before a
    /// large message, the size to reserve for it.
    fn scan(&mut self, input: &[u8], limit: usize) -> (usize, Result<Option<usize>, Error>) {
        let mut at = 0;
        loop {
            let count = self.remaining.min(input.len().min(limit) - at);
            (self.remaining, at) = (self.remaining - count, at + count);
            let ends_large = at > 0 && self.charge.is_some() && self.message_bytes.is_none();
            let header = parse_header(&input[at..]).filter(|_| self.remaining == 0 && !ends_large);
            let Some((header_bytes, length)) = header else { return (at, Ok(None)) };
            let (is_final, is_control) = (input[at] & 0x80 != 0, input[at] & 0x08 != 0);
            if is_control && length > CONTROL_BYTES_MAX {
                let reason = "a control frame is too long; use the WebSocket protocol (RFC 6455)";
                return (at, Err(invalid(reason)));
            }
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            if !is_control {
                let total = self.message_bytes.unwrap_or(0).saturating_add(length);
                let fits = Error::check_size(self.message_bytes_max, total);
                if fits.is_err() || (total > SMALL_BYTES_MAX && self.charge.is_none()) {
                    // Waiting for more in the middle of a message could deadlock.
                    let bytes = if is_final { total } else { self.message_bytes_max };
                    return (at, fits.map(|()| Some(bytes)));
                }
                self.message_bytes = (!is_final).then_some(total);
            }
            self.remaining = header_bytes + length;
        }
    }

    /// Forwards held input. Returns `false` if more has to be read first.
    fn poll_held(
        &mut self,
        context: &mut Context,
        buffer: &mut ReadBuf,
    ) -> Poll<Result<bool, Error>> {
        loop {
            if let Some(charging) = &mut self.charging {
                let charge = ready!(charging.as_mut().poll(context));
                self.charging = None;
                self.charge = Some(charge?);
            }
            let mut held = std::mem::take(&mut self.held);
            let (count, wanted) = self.scan(held.bytes(), buffer.remaining());
            held.release(count, buffer);
            self.held = held;
            // Earlier messages come first, because one of them may be a log-in.
            let Some(bytes) = (if count > 0 { None } else { wanted? }) else {
                return Poll::Ready(Ok(count > 0));
            };
            let account = self.account.get();
            if account.consumer().tenant == Tenant::NoLogin {
                return Poll::Ready(Err(AuthError::LoginRequired.into()));
            }
            let charging = async move { account.wait_for(Purpose::Transfer, COPIES * bytes).await };
            self.charging = Some(Box::pin(charging));
        }
    }
}

impl Gate for Meter {
    fn poll_read(
        &mut self,
        context: &mut Context,
        buffer: &mut ReadBuf,
        mut source: Pin<&mut dyn AsyncRead>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        loop {
            match ready!(self.poll_held(context, buffer)) {
                Ok(true) => return Poll::Ready(Ok(())),
                Ok(false) => {}
                Err(error) => {
                    return Poll::Ready(Err(io::Error::other(self.error.insert(error).clone())));
                }
            }
            ready!(source.as_mut().poll_read(context, buffer))?;
            if let Some(charge) = &self.charge {
                charge.account().connection().record_progress();
            }
            let read = &buffer.filled()[start..];
            let count = if self.held.is_empty() { self.scan(read, read.len()).0 } else { 0 };
            let is_done = count > 0 || read.is_empty();
            self.held.keep_after(start + count, buffer);
            if is_done {
                return Poll::Ready(Ok(()));
            }
        }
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
/// must not have been read since it yielded a large message.
pub(crate) async fn shrink(mut socket: Socket) -> Socket {
    let config = *socket.get_config();
    if let Some(meter) = of(&mut socket) {
        meter.charge = None;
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
        f.debug_struct("Meter").field("charge", &self.charge).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::tests::accounts;
    use std::task::Waker;

    /// Returns how much has passed after each read of `size`, and the memory that is charged then.
    fn reads(tenant: Tenant, mut input: &[u8], size: usize) -> Vec<(usize, usize)> {
        let [account] = accounts(tenant);
        let (mut meter, mut total) =
            (Meter::new(CurrentAccount::new(account.clone()), Vec::new(), 4 << 20), 0);
        let read = || {
            let (context, mut bytes) = (&mut Context::from_waker(Waker::noop()), vec![0; size]);
            let buffer = &mut ReadBuf::new(&mut bytes);
            let _ = meter.poll_read(context, buffer, Pin::<&mut &[u8]>::new(&mut input));
            total += buffer.filled().len();
            (!buffer.filled().is_empty()).then(|| (total, account.budget().used()))
        };
        std::iter::from_fn(read).collect()
    }

    #[test]
    fn large_message_is_charged_before_its_header_and_separated_from_the_next() {
        let first = [&[0x02, 0xfe, 0, 200, 0, 0, 0, 0][..], &[0xff; 200]].concat();
        let (ping, last) = ([0x89, 0x80, 0, 0, 0, 0], [0x80, 0xfe, 32, 0, 0, 0, 0, 0]);
        let input = [&first[..], &ping, &last, &[0xff; 8_192], &ping].concat();
        for size in [1, 3, 215, 4_096, 20_000] {
            let passed = reads(Tenant::Address, &input, size);
            let charged = |total| if total > 214 { COPIES * 8_392 } else { 0 };
            assert!(passed.iter().all(|(total, bytes)| *bytes == charged(*total)), "{size}");
            assert!(passed.iter().any(|(total, _)| *total == input.len() - ping.len()), "{size}");
            assert_eq!(reads(Tenant::NoLogin, &input, size).last(), Some(&(214, 0)));
        }
    }
}
