//! Decodes, encodes and sends a client's messages without holding up the other clients.

use crate::budget::Account;
use crate::budget::meter::SMALL_BYTES_MAX;
use futures_util::SinkExt as _;
use raft_kv_net::websocket::{self, ConnectionError, Socket, invalid, with_send_timeout};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::Response;
use raft_kv_protocol::wire::{self, Frame, client_frame_bytes_max};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::task::yield_now;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

/// The part of a frame that is kept for fields other than keys and values.
const OVERHEAD_BYTES: usize = 64 << 10;

/// A large message is written in pieces of this size. The timeout applies to each.
const PIECE_BYTES: usize = 64 << 10;

/// Decodes a large message. Frames other than requests, watches and uploads are refused unread,
/// because their lists could take a hundred times their size.
pub(super) async fn decode_large(
    account: &Account,
    message: Message,
) -> Result<Option<Frame>, ConnectionError> {
    let is_expected = match &message {
        Message::Text(text) => {
            let name = text.trim_start().trim_start_matches('{').trim_start();
            name.starts_with("\"request\"") || name.starts_with("\"watch\"")
        }
        Message::Binary(bytes) => wire::may_be_large(bytes),
        _ => false,
    };
    if !is_expected {
        let reason = "only a request or a watch may exceed 8 KiB; see raft-cli manual frame-sizes";
        return Err(ConnectionError::Protocol(invalid(reason)));
    }
    let payer = account.clone();
    let decoding = account.convert(4 * message.len(), move || {
        let json = if let Message::Text(text) = &message { text.as_bytes() } else { &[] };
        let _charge = payer.charge_for_parsing(json).map_err(ConnectionError::Protocol)?;
        websocket::decode(Some(Ok(message)))
    });
    Ok(decoding.await.map_err(ConnectionError::Protocol)??.map(|(frame, _)| frame))
}

/// Replaces a reply that does not fit into a frame with an error. An item that was written
/// under a higher limit gets a larger frame, so that it stays readable.
pub(super) fn fit(response: Response, is_write: bool, frame_bytes_max: usize) -> Response {
    let reply = response?;
    let size = reply.size();
    let bytes_max = frame_bytes_max.max(client_frame_bytes_max(size.largest_item_bytes));
    let fits = Error::check_size(bytes_max - OVERHEAD_BYTES, size.encoded_bytes);
    fits.map_err(|reason| reply.omitted(is_write, reason))?;
    Ok(reply)
}

/// Queues a small message, or sends a large one. That bypasses the library, which would copy it
/// into a buffer that never shrinks.
pub(super) async fn feed(
    socket: &mut Socket,
    account: &Account,
    message: Message,
    limit: Duration,
) -> Result<(), ConnectionError> {
    account.consumer().count_sent(message.len());
    account.connection().record_progress();
    if message.len() <= SMALL_BYTES_MAX {
        return with_send_timeout(limit, socket.feed(message)).await;
    }
    with_send_timeout(limit, socket.flush()).await?;
    let opcode = OpCode::Data(if message.is_text() { Data::Text } else { Data::Binary });
    let (payload, mut head) = (message.into_data(), Vec::new());
    let header = FrameHeader { opcode, is_final: true, ..FrameHeader::default() };
    header.format(payload.len() as u64, &mut head).expect("a vector grows as needed");
    for piece in [&head[..]].into_iter().chain(payload.chunks(PIECE_BYTES)) {
        with_send_timeout(limit, async { Ok(socket.get_mut().write_all(piece).await?) }).await?;
        account.connection().record_progress();
        if piece.len() == PIECE_BYTES {
            yield_now().await;
        }
    }
    Ok(())
}
