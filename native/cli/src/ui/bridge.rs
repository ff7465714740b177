//! Joins one WebSocket of the page to a node. To the page, the bridge looks like a node.
//!
//! Its history reaches further, though. If the node refuses a read of changes as too old, the
//! bridge answers from the other nodes or from the archive.

use crate::error::CliError;
use crate::past::Past;
use futures_util::stream::FuturesUnordered;
use futures_util::{SinkExt as _, StreamExt as _};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use raft_kv_admin::health::NODES_MAX;
use raft_kv_client::{Client, ClientError, ConnectOptions, Connection, Error};
use raft_kv_net::websocket::{self, Encoding};
use raft_kv_protocol::api::{ChangePage, ChangeQuery, Moment, Read};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::{Reply, Request, Response, Status};
use raft_kv_protocol::wire::{CLIENT_FRAME_BYTES_CEILING, Frame};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

/// How long one node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The same for a member's own address, which is tried before a relay.
const DIRECT_TIMEOUT: Duration = Duration::from_millis(500);

const READ_BUFFER_BYTES: usize = 8 << 10;

/// How many reads of changes one connection may have at its node, and all at the archive.
const QUESTIONS_MAX: usize = 64;

type Question = (ChangeQuery, oneshot::Sender<Response>);

type Page = WebSocketStream<TokioIo<Upgraded>>;

/// The way to the cluster.
pub(super) struct Bridge {
    options: ConnectOptions,
    /// The addresses to try, in order. One that has failed goes to the end.
    addresses: Mutex<Vec<String>>,
    questions: mpsc::Sender<Question>,
}

impl Bridge {
    /// Also returns the reads that are left to [`answer`].
    pub(super) fn new(client: &Client) -> (Self, mpsc::Receiver<Question>) {
        let (options, addresses) = (client.options().clone(), Mutex::new(client.addresses()));
        let (questions, receiver) = mpsc::channel(QUESTIONS_MAX);
        (Self { options, addresses, questions }, receiver)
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
        let (mut queries, mut answers) = (BTreeMap::new(), FuturesUnordered::new());
        loop {
            let is_from_page;
            let message = tokio::select! {
                message = page.next() => { is_from_page = true; message }
                message = node.socket.next() => { is_from_page = false; message }
                Some(frame) = answers.next() => { send(page, &frame).await; continue }
            };
            let message = match message {
                Some(Ok(message @ Message::Binary(_))) => message,
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
                _ => return Ok(()),
            };
            let frame = (is_from_page || !queries.is_empty()).then(|| decode(&message)).flatten();
            if let Some(Frame::Request { id, request: Request::Read { read, .. } }) = &frame
                && let Read::Changes(query) = read
                && queries.len() < QUESTIONS_MAX
            {
                queries.insert(*id, query.clone());
            } else if let Some(Frame::Response { id, ref response }) = frame
                && let (Some(query), Err(Error::Compacted { .. })) = (queries.remove(&id), response)
                && let (sender, answer) = oneshot::channel()
                && self.questions.try_send((query, sender)).is_ok()
            {
                answers.push(async move {
                    Frame::Response {
                        id,
                        response: answer.await.unwrap_or(Err(Error::Unavailable)),
                    }
                });
                continue;
            } else if is_from_page && let Some(Frame::Relay { to }) = frame {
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

fn decode(message: &Message) -> Option<Frame> {
    let Message::Binary(bytes) = message else { return None };
    Frame::decode(bytes).ok()
}

/// Serves the reads that were too old for a node, one at a time.
pub(super) async fn answer(mut questions: mpsc::Receiver<Question>, mut past: Past<'_>) {
    while let Some((query, sender)) = questions.recv().await {
        if sender.is_closed() {
            continue;
        }
        let _ = sender.send(match (read(&mut past, query).await, past.take_obstacle()) {
            (Ok(page), _) => Ok(Reply::Changes(Box::new(page))),
            (_, Some(reason)) | (Err(CliError::Other { message: reason, .. }), _) => {
                Err(Error::Invalid { reason })
            }
            (Err(CliError::Request(ClientError::Api(error))), _) => Err(error),
            (Err(_), _) => Err(Error::Unavailable),
        });
        past.progress.erase();
    }
}

async fn read(past: &mut Past<'_>, mut query: ChangeQuery) -> Result<ChangePage, CliError> {
    if let Some(time @ Moment::Time(_)) = query.since {
        let since = past.resolve(&query.keys, time).await?;
        query.since = Some(Moment::Revision(since));
        // A query without keys only looks the time up, and needs no replay up to the present.
        query.until = query.until.or(query.keys.is_empty().then_some(since));
    }
    past.changes(query).await
}

/// A page that has left is noticed by the next read.
async fn send(page: &mut Page, frame: &Frame) {
    let _ = page.send(websocket::encode(frame, Encoding::Binary)).await;
}
