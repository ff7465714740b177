//! What the tasks of the transport share.

use crate::inbox::{Inbound, Inbox};
use crate::life::Life;
use crate::metrics::Metrics;
use crate::settings::Settings;
use crate::transport::proofs::Proofs;
use crate::transport::resolver::Resolver;
use crate::view::ReplicaView;
use raft_kv_net::clock::Clock;
use raft_kv_net::websocket::{self};
use raft_kv_protocol::error::Error;
use raft_kv_replica::link::{ConnectionId, Links, PACKET_BYTES_MAX};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::Waker;
use tokio::sync::{Notify, oneshot};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;

/// The size of a connection's read buffer. It is zeroed before every read.
const READ_BUFFER_BYTES: usize = 16 << 10;

/// The settings of a WebSocket between peers.
pub(crate) fn socket_config() -> WebSocketConfig {
    websocket::config(PACKET_BYTES_MAX, READ_BUFFER_BYTES)
}

/// A node's links, and the tasks of their connections.
#[derive(Debug)]
pub(crate) struct Transport {
    pub(super) state: Mutex<State>,
    pub(super) clock: Clock,
    /// Notified when there are inputs for the driver, or the deadline may have moved up.
    pub(super) changed: Notify,
    pub(crate) resolver: Resolver,
    pub(crate) life: Life,
    pub(super) proofs: Proofs,
    pub(super) settings: Arc<Settings>,
    pub(super) view: Arc<ReplicaView>,
    pub(super) inbox: Inbox,
    pub(super) metrics: Arc<Metrics>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) links: Links,
    pub(super) tasks: BTreeMap<ConnectionId, Task>,
    pub(super) inputs: Vec<Inbound>,
}

#[derive(Debug)]
pub(super) struct Task {
    /// Set while the task waits for a frame to send.
    pub(super) waker: Option<Waker>,
    pub(super) close: oneshot::Sender<Option<Error>>,
}

/// What the task of a connection holds.
pub(super) struct Connection {
    pub(super) transport: Arc<Transport>,
    pub(super) id: ConnectionId,
    /// Resolves when the links have ended the connection, with the error for a goodbye.
    pub(super) closed: oneshot::Receiver<Option<Error>>,
}
