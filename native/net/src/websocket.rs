//! WebSocket framing shared by peer and client connections: encoding, read limits, timeouts and
//! the closing handshake.

mod arrival;
mod reader;

pub use arrival::{Arrival, Arrivals, next_frame_unless_silent};
pub use reader::Gate;

use crate::{json, tls};
use futures_util::SinkExt;
use futures_util::future::poll_immediate;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::wire::{DecodeError, Frame, VERSION, Welcome, is_handshake, negotiate};
use reader::Reader;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::error::{CapacityError, ProtocolError};
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Message, WebSocketConfig};
use tokio_tungstenite::{WebSocketStream, tungstenite};

/// An established WebSocket connection.
pub type Socket = WebSocketStream<Stream>;

/// The stream under a [`Socket`]. It supports a [read limit](set_read_limit).
pub type Stream = Reader;

/// The timeout for each step of a handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the remote side has to read a goodbye or close frame.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of pings and pongs per [`PING_WINDOW`]. It allows for one ping per second that
/// was queued for 15 minutes.
const PINGS_MAX: u32 = 1_000;
const PING_WINDOW: Duration = Duration::from_secs(15);

/// Maximum size of a fragment header (RFC 6455 §5.2).
pub const HEADER_BYTES_MAX: usize = 14;

/// The smallest fragment size for which header bytes are [refunded](refund).
const FRAGMENT_BYTES_MIN: usize = 125;

/// A close frame holds 125 bytes, of which 2 are the status code.
const CLOSE_REASON_BYTES_MAX: usize = 123;

/// The encoding of a frame in a WebSocket message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// A version byte followed by postcard.
    Binary,
    /// JSON.
    Text,
}

/// The reason why a connection yields no more frames.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionError {
    /// The connection was closed or lost. Holds a human-readable reason.
    Closed(String),
    /// The remote side violated the protocol. It is sent this error and disconnected.
    Protocol(Error),
}

/// A rate limit for pings and pongs. They are 6 bytes each and bypass the driver, so no other
/// backpressure applies to a flood of them.
#[derive(Debug, Default)]
pub struct PingLimiter {
    /// The start of the current window.
    window_start: Option<Instant>,
    count: u32,
}

impl PingLimiter {
    /// Counts one ping or pong.
    ///
    /// # Errors
    /// The rate is far above what a keepalive needs.
    pub fn count(&mut self) -> Result<(), ConnectionError> {
        if self.window_start.is_none_or(|window_start| window_start.elapsed() > PING_WINDOW) {
            *self = Self { window_start: Some(Instant::now()), count: 0 };
        }
        self.count += 1;
        if self.count > PINGS_MAX {
            Err(ConnectionError::Protocol(invalid(
                "too many pings or pongs; one a second is plenty",
            )))
        } else {
            Ok(())
        }
    }
}

/// Wraps a connection for use in a [`Socket`], without a read limit.
pub fn stream(connection: tls::Stream) -> Stream {
    Reader::new(connection)
}

/// Limits the connection to `bytes` more bytes, after which it reads as closed. While a limit is
/// set, reading also yields to other tasks regularly. `None` removes the limit.
pub fn set_read_limit(socket: &mut Socket, bytes: Option<u64>) {
    socket.get_mut().set_limit(bytes);
}

/// Credits a valid message of `bytes` bytes, and its fragment headers, back to the read limit.
/// Only traffic that carries no requests then uses up the limit.
pub fn refund(socket: &mut Socket, bytes: usize) {
    let headers = HEADER_BYTES_MAX * (1 + bytes / FRAGMENT_BYTES_MIN);
    socket.get_mut().refund(bytes + headers);
}

/// The WebSocket configuration for the given maximum frame size and read buffer size.
pub fn config(frame_bytes_max: usize, read_buffer_bytes: usize) -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(read_buffer_bytes)
        // Lets a batch of small frames go out in few system calls.
        .write_buffer_size(64 << 10)
        // At most one frame is queued at a time. JSON escaping can take 6 bytes per byte.
        .max_write_buffer_size(6 * frame_bytes_max + (64 << 10))
        .max_message_size(Some(frame_bytes_max))
        .max_frame_size(Some(frame_bytes_max))
}

/// Runs a send operation with a timeout.
///
/// # Errors
/// [`ConnectionError::Closed`] if it fails, or if the remote side stops reading for `limit`.
pub async fn with_send_timeout(
    limit: Duration,
    sending: impl Future<Output = Result<(), tungstenite::Error>>,
) -> Result<(), ConnectionError> {
    let mut sending = pin!(sending);
    // Most sends only fill a buffer and complete at once, so avoid the cost of a timer.
    let sent = match poll_immediate(&mut sending).await {
        Some(sent) => Ok(sent),
        None => timeout(limit, sending).await,
    };
    match sent {
        Ok(sent) => sent.map_err(|error| ConnectionError::Closed(error.to_string())),
        Err(_) => Err(ConnectionError::Closed("send timed out".to_owned())),
    }
}

/// The form of the frames that the other side of a connection can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dialect {
    /// Their encoding.
    pub encoding: Encoding,
    /// The highest protocol version.
    pub version: u8,
}

impl From<Encoding> for Dialect {
    /// All that this build speaks.
    fn from(encoding: Encoding) -> Self {
        Self { encoding, version: VERSION }
    }
}

impl Dialect {
    /// Encodes what this dialect can express of a node's `frame`.
    pub fn encode(self, mut frame: Frame) -> Message {
        frame.downgrade(self.version);
        encode(&frame, self.encoding)
    }
}

/// Encodes a frame as a WebSocket message.
pub fn encode(frame: &Frame, encoding: Encoding) -> Message {
    match encoding {
        Encoding::Binary => Message::Binary(frame.encode().into()),
        Encoding::Text => Message::Text(json::encode(frame).into()),
    }
}

/// Decodes an item read from a socket. Returns `None` for pings and pongs.
///
/// # Errors
/// The connection has ended, or the message is not a valid frame.
pub fn decode(
    received: Option<Result<Message, tungstenite::Error>>,
) -> Result<Option<(Frame, Encoding)>, ConnectionError> {
    Ok(match data(received)? {
        Some(Message::Binary(bytes)) => {
            let frame = Frame::decode(&bytes).map_err(|error| undecodable(&bytes, error))?;
            Some((frame, Encoding::Binary))
        }
        Some(Message::Text(text)) => {
            let frame = serde_json::from_str(&text).map_err(|error| {
                ConnectionError::Protocol(invalid(&format!(
                    "invalid JSON frame ({}); see raft-cli manual formats",
                    json::describe(&error)
                )))
            })?;
            Some((frame, Encoding::Text))
        }
        _ => None,
    })
}

/// The error for a binary `message` that is not a valid frame.
pub fn undecodable(message: &[u8], error: DecodeError) -> ConnectionError {
    ConnectionError::Protocol(match error {
        DecodeError::Version(want) if is_handshake(message) => {
            Error::VersionMismatch { have: VERSION, want }
        }
        error => invalid(&format!("{error}; see raft-cli manual formats")),
    })
}

/// The binary or text message in an item read from a socket. Returns `None` for pings and pongs.
///
/// # Errors
/// The connection has ended, or the remote side has violated the WebSocket protocol.
pub fn data(
    received: Option<Result<Message, tungstenite::Error>>,
) -> Result<Option<Message>, ConnectionError> {
    match received {
        Some(Ok(message @ (Message::Binary(_) | Message::Text(_)))) => Ok(Some(message)),
        Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => Ok(None),
        Some(Ok(Message::Close(Some(close)))) => {
            Err(ConnectionError::Closed(format!("connection closed: {}", close.reason)))
        }
        Some(Ok(Message::Close(None))) | None => {
            Err(ConnectionError::Closed("connection closed".to_owned()))
        }
        Some(Err(tungstenite::Error::Capacity(CapacityError::MessageTooLong {
            size,
            max_size,
        }))) => Err(ConnectionError::Protocol(Error::TooLarge {
            limit: max_size as u64,
            actual: size as u64,
        })),
        Some(Err(tungstenite::Error::Io(error))) => Err(ConnectionError::Closed(error.to_string())),
        Some(Err(tungstenite::Error::Protocol(ProtocolError::ResetWithoutClosingHandshake))) => {
            Err(ConnectionError::Closed("connection closed".to_owned()))
        }
        Some(Err(error)) => Err(ConnectionError::Protocol(invalid(&format!(
            "{error}; use the WebSocket protocol (RFC 6455)"
        )))),
    }
}

/// Reads the next frame, skipping pings and pongs.
///
/// # Errors
/// As for [`decode`], or the remote side floods the connection with pings.
pub async fn next_frame(socket: &mut Socket) -> Result<(Frame, Encoding), ConnectionError> {
    arrival::receive(socket, Duration::MAX).await
}

/// Reads a node's response to our hello.
///
/// A node of another version responds in its own format, of which only the version byte is
/// readable. That case is returned as the goodbye that the node must have sent, and so is a
/// welcome at a version that this build does not speak.
///
/// # Errors
/// As for [`next_frame`].
pub async fn receive_hello_response(socket: &mut Socket) -> Result<Frame, ConnectionError> {
    match next_frame(socket).await {
        Err(ConnectionError::Protocol(Error::VersionMismatch { have: ours, want: theirs })) => {
            Ok(Frame::Goodbye(Error::VersionMismatch { have: theirs, want: ours }))
        }
        Ok((Frame::Welcome(Welcome { version, .. }), _)) if negotiate(version) != Some(version) => {
            Ok(Frame::Goodbye(Error::VersionMismatch { have: version, want: VERSION }))
        }
        response => response.map(|(frame, _)| frame),
    }
}

/// Sends `error` in a goodbye frame and closes the connection.
pub async fn close_with_error(mut socket: Socket, encoding: Encoding, error: Error) {
    let close =
        CloseFrame { code: close_code(&error), reason: truncate_reason(error.to_string()).into() };
    let goodbye = encode(&Frame::Goodbye(error), encoding);
    if matches!(timeout(GOODBYE_TIMEOUT, socket.feed(goodbye)).await, Ok(Ok(()))) {
        send_close(&mut socket, close).await;
    }
}

/// Closes the connection because this node is shutting down.
pub async fn close_for_shutdown(socket: &mut Socket) {
    let reason = "node is shutting down; use another node".into();
    send_close(socket, CloseFrame { code: CloseCode::Away, reason }).await;
}

/// Sends a close frame and drains the socket. Dropping a socket with unread data would send a TCP
/// reset, which can discard our last frames before the remote side reads them.
async fn send_close(socket: &mut Socket, close: CloseFrame) {
    // The remaining input is discarded, so it needs no limit.
    set_read_limit(socket, None);
    // The gate may hold the charge for the socket's buffer, which lives on meanwhile.
    let _gate = socket.get_mut().gate.take();
    let closing = async {
        socket.send(Message::Close(Some(close))).await?;
        let stream = socket.get_mut();
        stream.shutdown().await?;
        let mut rest = vec![0; 16 << 10];
        while stream.read(&mut rest).await? > 0 {}
        Ok::<(), tungstenite::Error>(())
    };
    let _ = timeout(GOODBYE_TIMEOUT, closing).await;
}

/// Flushes the reply to the remote side's close frame, if any. Browsers report an error if it is
/// missing.
pub async fn acknowledge_close(mut socket: Socket) {
    let _ = timeout(GOODBYE_TIMEOUT, socket.flush()).await;
}

/// Shorthand for [`Error::Invalid`].
pub fn invalid(reason: &str) -> Error {
    Error::Invalid { reason: reason.to_owned() }
}

fn close_code(error: &Error) -> CloseCode {
    match error {
        Error::TooLarge { .. } => CloseCode::Size,
        Error::Invalid { .. } => CloseCode::Protocol,
        Error::Overloaded { .. } => CloseCode::Again,
        _ => CloseCode::Policy,
    }
}

fn truncate_reason(mut reason: String) -> String {
    let end = (0..=CLOSE_REASON_BYTES_MAX.min(reason.len()))
        .rev()
        .find(|end| reason.is_char_boundary(*end));
    reason.truncate(end.unwrap_or_default());
    reason
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_encodings_round_trip() {
        let frame = Frame::Goodbye(Error::NotFound);
        for encoding in [Encoding::Binary, Encoding::Text] {
            let message = encode(&frame, encoding);
            assert_eq!(decode(Some(Ok(message))), Ok(Some((frame.clone(), encoding))));
        }
    }

    #[test]
    fn invalid_frames_are_protocol_errors() {
        let messages = [
            Message::Binary(vec![].into()),
            Message::Binary(vec![VERSION, 255].into()),
            Message::text("{}"),
        ];
        for message in messages {
            let error = decode(Some(Ok(message)));
            assert!(
                matches!(error, Err(ConnectionError::Protocol(Error::Invalid { .. }))),
                "{error:?}"
            );
        }
        let newer = decode(Some(Ok(Message::Binary(vec![VERSION + 1].into()))));
        let mismatch = Error::VersionMismatch { have: VERSION, want: VERSION + 1 };
        assert_eq!(newer, Err(ConnectionError::Protocol(mismatch)));
    }

    #[test]
    fn close_reason_is_truncated_at_a_character_boundary() {
        assert_eq!(truncate_reason("short".to_owned()), "short");
        let long = truncate_reason("§".repeat(100));
        assert_eq!(long, "§".repeat(61));
    }
}
