//! What peers' and clients' connections have in common: WebSocket messages as frames, in two forms.

mod reader;

use futures_util::future::poll_immediate;
use futures_util::{SinkExt, StreamExt};
use raft_core::error::Error;
use raft_core::wire::{DecodeError, Frame, VERSION};
use reader::Reader;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Join, join};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite;
use tokio_tungstenite::tungstenite::error::{CapacityError, ProtocolError};
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Message, WebSocketConfig};

/// A connection after the upgrade.
pub type Socket = WebSocketStream<Stream>;

/// Its bytes: those that come can be [rationed](ration).
pub type Stream = Join<Reader, OwnedWriteHalf>;

/// How long each step of a handshake may take.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a side that was told goodbye has to read it.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);

/// Most pings and pongs within so long: also those of one a second that waited for a quarter of an hour.
const PINGS_MAX: u32 = 1_000;
const PINGS_WITHIN: Duration = Duration::from_secs(15);

/// The longest header of a fragment (RFC 6455 §5.2).
const HEADER_BYTES_MAX: usize = 14;

/// Fragments of so many bytes are worth their headers.
const FRAGMENT_BYTES_MIN: usize = 125;

/// A close frame holds 125 bytes, two of which are its code.
const CLOSE_REASON_BYTES_MAX: usize = 123;

/// The form of a frame in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// A version byte and postcard.
    Binary,
    /// JSON.
    Text,
}

/// Why no more frames come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The connection ended; why, for people.
    Gone(String),
    /// What came is not acceptable: the other side is told, and the connection closed.
    Foul(Error),
}

/// The pings and pongs of a connection. They are six bytes each and wait for no answer of the loop, so nothing else holds
/// back who floods a node with them.
#[derive(Debug, Default)]
pub struct Pings {
    /// When the first of those came that are counted.
    since: Option<Instant>,
    count: u32,
}

impl Pings {
    /// Counts one more.
    ///
    /// # Errors
    /// If that is more than any connection needs to be kept alive.
    pub fn count(&mut self) -> Result<(), Fault> {
        if self.since.is_none_or(|since| since.elapsed() > PINGS_WITHIN) {
            *self = Self { since: Some(Instant::now()), count: 0 };
        }
        self.count += 1;
        if self.count > PINGS_MAX {
            Err(Fault::Foul(invalid("too many pings or pongs; one a second is plenty")))
        } else {
            Ok(())
        }
    }
}

/// What a [`Socket`] is made of, with no ration yet.
pub fn stream(connection: TcpStream) -> Stream {
    let (reader, writer) = connection.into_split();
    join(Reader::new(reader), writer)
}

/// Reads at most `bytes` from now on, a little at a time; with more the connection ends. `None` lifts that.
pub fn ration(socket: &mut Socket, bytes: Option<u64>) {
    socket.get_mut().reader_mut().ration(bytes);
}

/// Gives back to the ration what a message of so many `bytes` has taken: then only what carries nothing uses it up.
pub fn refund(socket: &mut Socket, bytes: usize) {
    let headers = HEADER_BYTES_MAX * (1 + bytes / FRAGMENT_BYTES_MIN);
    socket.get_mut().reader_mut().refund(bytes + headers);
}

/// Buffers for a connection: frames up to `frame_bytes_max` are read, and `read_buffer_bytes` at a time.
pub fn config(frame_bytes_max: usize, read_buffer_bytes: usize) -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(read_buffer_bytes)
        // A batch of small frames goes out in few system calls.
        .write_buffer_size(64 << 10)
        // One frame waits at a time. JSON may need six bytes for one.
        .max_write_buffer_size(2 * frame_bytes_max + (64 << 10))
        .max_message_size(Some(frame_bytes_max))
        .max_frame_size(Some(frame_bytes_max))
}

/// Sends something, unless the other side makes no room for it in `patience`: then it is gone.
pub async fn in_time(
    patience: Duration,
    sending: impl Future<Output = Result<(), tungstenite::Error>>,
) -> Result<(), Fault> {
    let mut sending = pin!(sending);
    // Most of it only goes into a buffer, and is not worth a look at the clock.
    let sent = match poll_immediate(&mut sending).await {
        Some(sent) => Ok(sent),
        None => timeout(patience, sending).await,
    };
    match sent {
        Ok(sent) => sent.map_err(|error| Fault::Gone(error.to_string())),
        Err(_) => Err(Fault::Gone("it takes nothing in".to_owned())),
    }
}

/// A frame as a message.
pub fn encode(frame: &Frame, form: Form) -> Message {
    match form {
        Form::Binary => Message::Binary(frame.encode().into()),
        Form::Text => {
            Message::Text(serde_json::to_string(frame).expect("frames always encode").into())
        }
    }
}

/// A frame from what a socket gave; `None` for pings and pongs.
pub fn decode(
    received: Option<Result<Message, tungstenite::Error>>,
) -> Result<Option<(Frame, Form)>, Fault> {
    match received {
        Some(Ok(Message::Binary(bytes))) => match Frame::decode(&bytes) {
            Ok(frame) => Ok(Some((frame, Form::Binary))),
            Err(DecodeError::Version(want)) => {
                Err(Fault::Foul(Error::VersionMismatch { have: VERSION, want }))
            }
            Err(error) => Err(Fault::Foul(invalid(&format!("{error}; see docs/formats.md")))),
        },
        Some(Ok(Message::Text(text))) => match serde_json::from_str(&text) {
            Ok(frame) => Ok(Some((frame, Form::Text))),
            Err(error) => Err(Fault::Foul(invalid(&format!(
                "no frame in JSON ({error}); see docs/formats.md"
            )))),
        },
        Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => Ok(None),
        Some(Ok(Message::Close(Some(close)))) => {
            Err(Fault::Gone(format!("it closed: {}", close.reason)))
        }
        Some(Ok(Message::Close(None))) | None => {
            Err(Fault::Gone("it closed the connection".to_owned()))
        }
        Some(Err(tungstenite::Error::Capacity(CapacityError::MessageTooLong {
            size,
            max_size,
        }))) => Err(Fault::Foul(Error::TooLarge { limit: max_size as u64, actual: size as u64 })),
        Some(Err(tungstenite::Error::Io(error))) => Err(Fault::Gone(error.to_string())),
        Some(Err(tungstenite::Error::Protocol(ProtocolError::ResetWithoutClosingHandshake))) => {
            Err(Fault::Gone("it closed the connection".to_owned()))
        }
        Some(Err(error)) => {
            Err(Fault::Foul(invalid(&format!("{error}; speak WebSocket (RFC 6455)"))))
        }
    }
}

/// The next frame; pings and pongs are passed over, unless they are a flood.
pub async fn next_frame(socket: &mut Socket) -> Result<(Frame, Form), Fault> {
    let mut pings = Pings::default();
    loop {
        match decode(socket.next().await)? {
            Some(frame) => return Ok(frame),
            None => pings.count()?,
        }
    }
}

/// What a node answers to our hello. One of another version says goodbye in that, of which we can read the first byte.
pub async fn answer_to_hello(socket: &mut Socket) -> Result<Frame, Fault> {
    match next_frame(socket).await {
        Err(Fault::Foul(Error::VersionMismatch { have: ours, want: its })) => {
            Ok(Frame::Goodbye(Error::VersionMismatch { have: its, want: ours }))
        }
        answer => answer.map(|(frame, _)| frame),
    }
}

/// Says why, closes, and lets the other side read it: a socket that is dropped with bytes unread is
/// reset, and a reset overtakes the reason.
pub async fn say_goodbye(mut socket: Socket, form: Form, error: Error) {
    let close = CloseFrame { code: close_code(&error), reason: shorten(error.to_string()).into() };
    let goodbye = encode(&Frame::Goodbye(error), form);
    if matches!(timeout(GOODBYE_TIMEOUT, socket.feed(goodbye)).await, Ok(Ok(()))) {
        end(&mut socket, close).await;
    }
}

/// Closes since this node stops: nothing is wrong with the other side.
pub async fn part(socket: &mut Socket) {
    let reason = "this node stops; ask another".into();
    end(socket, CloseFrame { code: CloseCode::Away, reason }).await;
}

async fn end(socket: &mut Socket, close: CloseFrame) {
    // What is still on its way is only thrown away.
    ration(socket, None);
    let farewell = async {
        socket.send(Message::Close(Some(close))).await?;
        let stream = socket.get_mut();
        stream.shutdown().await?;
        let mut rest = [0; 16 << 10];
        while stream.read(&mut rest).await? > 0 {}
        Ok::<(), tungstenite::Error>(())
    };
    let _ = timeout(GOODBYE_TIMEOUT, farewell).await;
}

/// Lets the answer to the other side's close leave, if it has closed: browsers report one that is missing.
pub async fn answer_close(mut socket: Socket) {
    let _ = timeout(GOODBYE_TIMEOUT, socket.flush()).await;
}

/// An [`Error::Invalid`].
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

fn shorten(mut reason: String) -> String {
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
    fn both_forms_decode_to_the_frame_they_came_from() {
        let frame = Frame::Goodbye(Error::NotFound);
        for form in [Form::Binary, Form::Text] {
            let message = encode(&frame, form);
            assert_eq!(decode(Some(Ok(message))), Ok(Some((frame.clone(), form))));
        }
    }

    #[test]
    fn what_is_no_frame_is_answered_with_a_reason() {
        let messages = [
            Message::Binary(vec![].into()),
            Message::Binary(vec![VERSION, 255].into()),
            Message::text("{}"),
        ];
        for message in messages {
            let fault = decode(Some(Ok(message)));
            assert!(matches!(fault, Err(Fault::Foul(Error::Invalid { .. }))), "{fault:?}");
        }
        let newer = decode(Some(Ok(Message::Binary(vec![VERSION + 1].into()))));
        let mismatch = Error::VersionMismatch { have: VERSION, want: VERSION + 1 };
        assert_eq!(newer, Err(Fault::Foul(mismatch)));
    }

    #[test]
    fn a_close_reason_is_cut_between_characters() {
        assert_eq!(shorten("short".to_owned()), "short");
        let long = shorten("§".repeat(100));
        assert_eq!(long, "§".repeat(61));
    }
}
