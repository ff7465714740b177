//! Large replies on a WebSocket connection.

use crate::inbox::{Hold, Ready};
use crate::net::limits::Usage;
use raft_core::config::Limits;
use raft_core::error::Error;
use raft_core::request::{ReplySize, Request, Response};
use raft_core::store::command::{Read, Write};
use raft_core::store::range::KeyRange;
use raft_core::store::txn::{Delete, Op, Txn};
use raft_core::wire::{CLIENT_FRAME_BYTES_MAX, Frame};
use raft_net::websocket::{self, Encoding};
use std::convert::Infallible;
use std::future::pending;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_tungstenite::tungstenite::Message;

/// The limit on the keys and values in a frame. The rest of the frame is for its other fields.
const CONTENT_BYTES_MAX: usize = CLIENT_FRAME_BYTES_MAX - (64 << 10);

/// A reply whose items take more memory than this is encoded and freed off the driver's thread.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// Moves large replies from the node's reply window to the connection's own account, so that a
/// client that reads slowly delays nobody else. It runs beside the connection.
pub(super) async fn charge(
    mut large: mpsc::Receiver<Box<(u64, Response, Hold)>>,
    ready: mpsc::Sender<Ready>,
    usage: &Usage,
) -> Infallible {
    while let Some(answer) = large.recv().await {
        let (id, response, hold) = *answer;
        let charge = usage.charge(hold.size.own_bytes).await;
        let _ = ready.try_send((id, response, Some(Box::new((hold.size, charge)))));
    }
    pending().await
}

/// Encodes a large response, or the error that replaces it if it does not fit into a frame.
pub(super) async fn encode(
    (id, mut response): (u64, Response),
    size: ReplySize,
    is_write: bool,
    encoding: Encoding,
) -> Message {
    let frame = move |response| websocket::encode(&Frame::Response { id, response }, encoding);
    let encode = move || {
        if size.encoded_bytes > CONTENT_BYTES_MAX {
            let (limit, actual) = (CONTENT_BYTES_MAX as u64, size.encoded_bytes as u64);
            let reason = Error::TooLarge { limit, actual };
            response = response.and_then(|reply| Err(reply.omitted(is_write, reason)));
        }
        frame(response)
    };
    if size.own_bytes <= INLINE_BYTES_MAX {
        return encode();
    }
    spawn_blocking(encode).await.unwrap_or_else(|_| frame(Err(Error::OutcomeUnknown)))
}

/// What a request counts for in the connection's flow control, in addition to its own size: a page
/// if it can return many keys.
pub(super) fn reserved_bytes(request: &Request, limits: &Limits) -> usize {
    let is_large = match request {
        Request::Read { read: Read::Txn(txn), .. }
        | Request::Write { write: Write::Txn(txn), .. } => returns_many_keys(txn),
        Request::Read { read: Read::Range(range), .. } => !matches!(range.keys, KeyRange::Key(_)),
        Request::Read { read: Read::Lease { keys: false, .. }, .. } => false,
        Request::Read { .. } => true,
        _ => false,
    };
    if is_large { limits.list_bytes_max } else { 0 }
}

fn returns_many_keys(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        Op::Range(range) => !matches!(range.keys, KeyRange::Key(_)),
        Op::Delete(Delete { keys, previous }) => *previous && !matches!(keys, KeyRange::Key(_)),
        Op::Put(_) | Op::Claim { .. } => false,
        Op::Txn(nested) => returns_many_keys(nested),
    })
}
