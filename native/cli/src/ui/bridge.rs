//! Joins one WebSocket of the page to a node. To the page, the bridge looks like a node.

use futures_util::{SinkExt as _, StreamExt as _};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use raft_kv_client::{ClientError, ConnectOptions, Connection};
use raft_kv_core::health::NODES_MAX;
use raft_kv_core::id::NodeId;
use raft_kv_core::request::Status;
use raft_kv_core::wire::{CLIENT_FRAME_BYTES_CEILING, Frame};
use raft_kv_net::websocket::{self, Encoding};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

/// How long one node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The same for a member's own address, which is tried before a relay.
const DIRECT_TIMEOUT: Duration = Duration::from_millis(500);

const READ_BUFFER_BYTES: usize = 8 << 10;

type Page = WebSocketStream<TokioIo<Upgraded>>;

/// The way to the cluster.
pub(super) struct Bridge {
    options: ConnectOptions,
    /// The addresses to try, in order. One that has failed goes to the end.
    addresses: Mutex<Vec<String>>,
}

impl Bridge {
    pub(super) fn new(addresses: &[String], options: &ConnectOptions) -> Self {
        Self { options: options.clone(), addresses: Mutex::new(addresses.to_vec()) }
    }

    /// Serves an upgraded connection until either side closes it.
    pub(super) async fn serve(&self, stream: TokioIo<Upgraded>) {
        let config = websocket::config(CLIENT_FRAME_BYTES_CEILING, READ_BUFFER_BYTES);
        let mut page = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await;
        if let Err(ClientError::Api(error)) = self.join(&mut page).await {
            send(&mut page, &Frame::Goodbye(error)).await;
        }
        let _ = timeout(CONNECT_TIMEOUT, page.close(None)).await;
    }

    async fn join(&self, page: &mut Page) -> Result<(), ClientError> {
        // The page's hello. This command has one of its own.
        page.next().await;
        let (address, mut node) = self.connect().await?;
        send(page, &Frame::Welcome(node.welcome.clone())).await;
        loop {
            let is_from_page;
            let message = tokio::select! {
                message = page.next() => { is_from_page = true; message }
                message = node.socket.next() => { is_from_page = false; message }
            };
            let message = match message {
                Some(Ok(message @ Message::Binary(_))) => message,
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
                _ => return Ok(()),
            };
            if is_from_page && let Some(to) = relay_target(&message) {
                match self.reach(node, &address, to).await {
                    Ok(member) => node = member,
                    Err(ClientError::Unreachable { reason, .. }) => {
                        send(page, &Frame::Relayed(Err(reason))).await;
                        return Ok(());
                    }
                    Err(refusal) => return Err(refusal),
                }
                send(page, &Frame::Relayed(Ok(node.welcome.clone()))).await;
                continue;
            }
            let sent = if is_from_page {
                node.socket.send(message).await
            } else {
                page.send(message).await
            };
            if sent.is_err() {
                return Ok(());
            }
        }
    }

    /// Connects to the first node that responds. Of the failures, a refusal tells the most.
    async fn connect(&self) -> Result<(String, Connection), ClientError> {
        let (addresses, mut failures) = (self.addresses().clone(), Vec::new());
        for address in addresses {
            match self.open(&address, CONNECT_TIMEOUT).await {
                Ok(connection) => return Ok((address, connection)),
                Err(failure) => failures.push(failure),
            }
            self.addresses().sort_by_key(|other| *other == address);
        }
        let failure = failures.into_iter().max_by_key(|it| matches!(it, ClientError::Api(_)));
        Err(failure.expect("--cluster has at least one address"))
    }

    /// Connects to member `to` at its own address, or else through `node`, which is at `address`.
    async fn reach(
        &self,
        mut node: Connection,
        address: &str,
        to: NodeId,
    ) -> Result<Connection, ClientError> {
        let reaching = async {
            if node.welcome.node != to
                && let Status { configuration, .. } = node.status(address).await?
                && let Some((_, own)) = configuration.client_addresses().find(|it| it.0 == to)
                && (self.options.may_dial_members() || self.addresses().iter().any(|it| it == own))
                && let Ok(member) = self.open(own, DIRECT_TIMEOUT).await
                && (member.welcome.cluster, member.welcome.node) == (node.welcome.cluster, to)
            {
                let mut addresses = self.addresses();
                if addresses.len() < NODES_MAX && !addresses.iter().any(|it| it == own) {
                    addresses.push(own.to_owned());
                }
                return Ok(member);
            }
            node.relay(address, to).await
        };
        timeout(2 * CONNECT_TIMEOUT, reaching).await.unwrap_or_else(|_| {
            let (address, reason) = (address.to_owned(), "timed out".to_owned());
            Err(ClientError::Unreachable { address, reason })
        })
    }

    async fn open(&self, address: &str, timeout: Duration) -> Result<Connection, ClientError> {
        // The log-in may need longer than the connection.
        let deadline = Instant::now() + timeout.max(CONNECT_TIMEOUT);
        Connection::open(address, &self.options, None, Encoding::Binary, deadline, timeout).await
    }

    fn addresses(&self) -> MutexGuard<'_, Vec<String>> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The member that `message` asks for, if it is a request for a relay.
fn relay_target(message: &Message) -> Option<NodeId> {
    let Message::Binary(bytes) = message else { return None };
    if let Ok(Frame::Relay { to }) = Frame::decode(bytes) { Some(to) } else { None }
}

/// A page that has left is noticed by the next read.
async fn send(page: &mut Page, frame: &Frame) {
    let _ = page.send(websocket::encode(frame, Encoding::Binary)).await;
}
