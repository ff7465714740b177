//! A bare client of our WebSocket protocol. It pipelines requests, and has no sessions or retries.

use crate::calls::TIMEOUT;
use crate::matrix::Result;
use futures_util::{SinkExt as _, StreamExt as _};
use raft_kv_client::{ConnectOptions, Connection, Reply, Request};
use raft_kv_net::websocket::{self, Encoding};
use raft_kv_protocol::api::WatchEvent;
use raft_kv_protocol::request::Response;
use raft_kv_protocol::wire::Frame;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::time::Instant;

const CLOSED: &str = "the WebSocket has closed";

/// Who waits for the response to each request.
type Pending = Arc<Mutex<BTreeMap<u64, oneshot::Sender<Response>>>>;

/// A connection. It closes when `frames` and its clones are dropped.
pub(super) struct Socket {
    pub(super) frames: UnboundedSender<Frame>,
    /// The connection's one stream of watches, until it is taken.
    pub(super) events: Cell<Option<UnboundedReceiver<WatchEvent>>>,
    pending: Pending,
    last_id: Cell<u64>,
}

impl Socket {
    pub(super) async fn open(address: &str, options: &ConnectOptions) -> Result<Self> {
        let deadline = Instant::now() + TIMEOUT;
        let opened = Connection::open(address, options, None, Encoding::Binary, deadline, TIMEOUT);
        let ((frames, outgoing), (watched, events)) = (unbounded_channel(), unbounded_channel());
        let pending = Pending::default();
        tokio::spawn(exchange(opened.await?, outgoing, watched, pending.clone()));
        Ok(Self { frames, events: Cell::new(Some(events)), pending, last_id: Cell::new(0) })
    }

    pub(super) async fn request(&self, request: Request) -> Result<Reply> {
        let (id, (sender, response)) = (self.last_id.get() + 1, oneshot::channel());
        self.last_id.set(id);
        self.pending.lock().expect("nothing has panicked").insert(id, sender);
        self.frames.send(Frame::Request { id, request }).map_err(|_| CLOSED)?;
        Ok(response.await.map_err(|_| CLOSED)??)
    }
}

/// Sends and receives frames until either side closes the connection.
async fn exchange(
    connection: Connection,
    mut outgoing: UnboundedReceiver<Frame>,
    watched: UnboundedSender<WatchEvent>,
    pending: Pending,
) {
    let (mut sink, mut stream) = connection.socket.split();
    let pending = || pending.lock().expect("nothing has panicked");
    let send = async {
        while let Some(frame) = outgoing.recv().await {
            sink.feed(websocket::encode(&frame, Encoding::Binary)).await.ok()?;
            if outgoing.is_empty() {
                sink.flush().await.ok()?;
            }
        }
        Some(())
    };
    let receive = async {
        while let Ok(received) = websocket::decode(stream.next().await) {
            match received {
                Some((Frame::Response { id, response }, _)) => {
                    pending().remove(&id)?.send(response).ok()?;
                }
                Some((Frame::Watched(response), _)) => watched.send(response.event).ok()?,
                _ => {}
            }
        }
        Some(())
    };
    tokio::select! { _ = send => {}, _ = receive => {} }
    pending().clear();
}
