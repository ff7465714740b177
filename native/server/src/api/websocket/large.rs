//! Executes the requests whose replies may be [large](large_replies), beside the connection.

use super::size;
use crate::api::{Api, large_replies, reply_size};
use crate::inbox::Replies;
use crate::net::limits::{Charge, Usage};
use raft_core::error::Error;
use raft_core::id::Revision;
use raft_core::request::{Reply, Request};
use raft_core::store::auth::Caller;
use raft_core::wire::Frame;
use raft_net::websocket::{Encoding, encode};
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio_tungstenite::tungstenite::Message;

/// Keeps a reply charged while it waits to be sent. Dropping it also cancels the request.
///
/// A large reply arrives here, already encoded. The connection then sends that message in place of
/// the response, which only tells it that the request has succeeded.
pub(super) type Reservation = oneshot::Receiver<(Option<Message>, Charge)>;

/// Whether the reply to `request` can have many keys.
pub(super) fn may_be_large(request: &Request) -> bool {
    match request {
        Request::Read { read, .. } => large_replies::read_may_be_large(read),
        Request::Write { write, .. } => large_replies::write_may_be_large(write),
        _ => false,
    }
}

/// Starts a task that executes the request with this `id`, and sends the response to `replies`.
pub(super) fn start(
    api: Arc<Api>,
    usage: Usage,
    caller: Caller,
    (id, request): (u64, Request),
    replies: Replies,
    encoding: Encoding,
) -> Reservation {
    let (mut charges, reservation) = oneshot::channel();
    tokio::spawn(async move {
        let is_write = matches!(request, Request::Write { .. });
        let call = |request| api.node.inbox.call(caller.clone(), request);
        let executing = async {
            match request {
                Request::Read { read, consistency } => {
                    let call = |read| call(Request::Read { read, consistency });
                    large_replies::read(&api, read, call).await
                }
                Request::Write { session, write, count_replicas } => {
                    let call = |write| call(Request::Write { session, write, count_replicas });
                    large_replies::write(&api, write, call).await
                }
                request => call(request).await.map(|reply| (reply, None)),
            }
        };
        let (mut response, turn) = tokio::select! {
            result = executing => match result {
                Ok((reply, turn)) => (Ok(reply), turn),
                Err(error) => (Err(error), None),
            },
            () = charges.closed() => return,
        };
        if size::within_frame(&response).is_none() {
            response = Err(size::replace(response, is_write).await);
        }
        let mut bytes = response.as_ref().map_or(0, reply_size::memory);
        let mut message = None;
        if turn.is_some() && response.is_ok() {
            let frame = Frame::Response { id, response };
            message = spawn_blocking(move || encode(&frame, encoding)).await.ok();
            bytes = message.as_ref().map_or(0, Message::len);
            let done = Reply::Done { revision: Revision::default() };
            response = message.is_some().then_some(done).ok_or(Error::OutcomeUnknown);
        }
        let _ = charges.send((message, usage.charge(bytes).await));
        let _ = replies.try_send((id, response));
    });
    reservation
}
