//! Outbound connections to one peer: dialing, reconnecting with backoff, and sending batches.

use crate::inbox::Inbound;
use crate::metrics::peers::{Connected, Traffic};
use crate::transport::{LocalNode, PEER_PATH, PING_INTERVAL, SILENCE_TIMEOUT};
use futures_util::{SinkExt, StreamExt};
use raft_client::{ClientError, ConnectOptions, open_websocket};
use raft_core::error::Error;
use raft_core::id::{NodeId, Process};
use raft_core::raft::message::{Body, Entry};
use raft_core::replica::{Envelope, PeerBody};
use raft_core::request::Request;
use raft_core::wire::{Frame, Hello, PEER_FRAME_BYTES_MAX, VERSION, Welcome, negotiate};
use raft_net::websocket::{
    self, ConnectionError, Encoding, HANDSHAKE_TIMEOUT, Socket, with_send_timeout,
};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{interval_at, timeout};
use tokio_tungstenite::tungstenite::{self, Message};
use tracing::{info, warn};

/// The timeout for establishing a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for sending one message to a peer that has stopped reading.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Bounds of the exponential backoff between connection attempts. Each delay is jittered by 50%,
/// so that nodes do not redial in lockstep.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// The first delay after an established connection has ended. A prompt refusal speeds up a
/// failover.
const BACKOFF_AFTER_LOSS: Duration = Duration::from_micros(500);

/// The longest delay between connection attempts, jitter included. An empty node waits for it
/// before it bootstraps a cluster, so a longer one would slow down every first start.
pub(crate) const REDIAL_DELAY_MAX: Duration = BACKOFF_MAX.saturating_mul(3).checked_div(2).unwrap();

/// The read buffer size of an outbound connection. It is small because only a welcome, pongs and a
/// goodbye arrive here, and because it is zeroed on every poll, which precedes every send.
const READ_BUFFER_BYTES: usize = 1 << 10;

/// Maximum size of a WebSocket header. A batch is encoded with this much headroom, so that it has
/// about the same page offset as its copy behind the header. On AMD Zen 3, a copy whose destination
/// is a few bytes further into a page than its source is 20 times slower.
const HEADER_BYTES_MAX: usize = 14;

/// Maximum number of batches per flush.
const BATCHES_MAX: usize = 32;

/// An idle bulk connection is closed after this time. Pauses in a snapshot transfer are shorter.
const BULK_IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Forwarded writes with larger values use the bulk connection. On a slow link they would
/// otherwise hold up this node's Raft responses, and the leader would consider it dead.
const BULK_VALUE_BYTES: usize = 16 << 10;

/// Envelopes for one peer, and the time after which forwarded requests among them are stale.
pub(crate) type Batch = (Vec<Envelope>, Instant);

/// A connection after its handshake, and its protocol version.
type Connection = (Socket, u8);

/// An encoded message that is waiting to be sent.
#[derive(Debug)]
struct Outgoing {
    message: Message,
    /// When it goes stale, if it contains only forwarded client requests.
    stale_at: Option<Instant>,
}

impl Outgoing {
    /// Whether these are forwarded requests that have used up half of the request timeout. They are
    /// dropped: otherwise an overloaded link would carry only requests that clients have abandoned,
    /// while their retries queue up behind them.
    fn is_stale(&self, now: Instant) -> bool {
        self.stale_at.is_some_and(|at| now > at)
    }
}

/// The addresses at which a peer may be reachable.
#[derive(Clone, Debug)]
pub(crate) struct PeerAddress {
    /// The address with which the link was created, normally from the configuration.
    pub address: String,
    /// The address that the peer advertised in its latest hello.
    pub advertised: watch::Receiver<String>,
    /// The socket address and name of the current main connection. The bulk connection reuses them
    /// to skip the DNS lookup.
    pub connected: Arc<Mutex<Option<(SocketAddr, String)>>>,
}

impl PeerAddress {
    fn connected(&self) -> MutexGuard<'_, Option<(SocketAddr, String)>> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs the main connection to peer `to`: sends the batches from `queue` and reconnects forever.
/// Logs each connect and each outage once, rather than every failed attempt.
pub(crate) async fn run_main(
    node: Arc<LocalNode>,
    to: NodeId,
    peer: PeerAddress,
    mut queue: mpsc::Receiver<Batch>,
) {
    let peer_is_up = node.peers.connect_signal(to);
    let traffic = node.metrics.peers.traffic(to);
    let (mut logged, mut last_target, mut backoff) = (None, None, BACKOFF_MIN);
    loop {
        let failure = match connect(&node, to, &peer, false).await {
            Ok(((mut socket, version), address)) => {
                info!(node = %to, %address, "connected to peer");
                logged = None;
                let since = Instant::now();
                // Discard the batches that went stale during the outage.
                while queue.try_recv().is_ok() {}
                *peer.connected() =
                    socket.get_ref().connection().tcp().peer_addr().ok().map(|at| (at, address));
                let connected = Some(node.metrics.peers.connected(to));
                let failure =
                    send_batches(&mut socket, version, &mut queue, None, connected, &traffic).await;
                last_target = peer.connected().take().map(|(target, _)| target);
                backoff =
                    if since.elapsed() > BACKOFF_MIN { BACKOFF_AFTER_LOSS } else { BACKOFF_MIN };
                failure
            }
            Err(failure) => failure,
        };
        traffic.failures.fetch_add(1, Ordering::Relaxed);
        // Once the peer's own connections have closed, all its messages precede this report.
        if last_target.is_some_and(|it| failure.refused_at.contains(&it))
            && !node.peers.is_connected(to)
        {
            node.inbox.send(Inbound::PeerGone(to)).await;
        }
        if failure.rejection == Some(Error::OlderCopy { node: node.identity.node }) {
            let _ = node.data_loss.set(Process::OLDER_COPY.to_owned());
        }
        if !logged.as_ref().is_some_and(|logged| failure.is_repeat_of(logged)) {
            let (reason, address) = (&failure.reason, &peer.address);
            warn!(node = %to, %address, reason, "no connection to peer; retrying");
            logged = Some(failure);
        }
        let _ = timeout(jitter(backoff), peer_is_up.notified()).await;
        backoff = BACKOFF_MAX.min(backoff * 2);
    }
}

/// Runs the bulk connection to peer `to`, which is opened on demand and closed when idle. If
/// messages are lost, the core retransmits them or times out.
pub(crate) async fn run_bulk(
    node: Arc<LocalNode>,
    to: NodeId,
    peer: PeerAddress,
    mut queue: mpsc::Receiver<Batch>,
) {
    let traffic = node.metrics.peers.traffic(to);
    while let Some((first, stale_at)) = queue.recv().await {
        let Ok(((mut socket, version), _)) = connect(&node, to, &peer, true).await else {
            // Discard the batches that went stale during the attempt.
            while queue.try_recv().is_ok() {}
            tokio::time::sleep(jitter(BACKOFF_MIN)).await;
            continue;
        };
        let mut messages = Vec::new();
        encode(first, stale_at, &mut messages).await;
        if send_all(&mut socket, messages, &traffic).await.is_ok() {
            send_batches(&mut socket, version, &mut queue, Some(BULK_IDLE_TIMEOUT), None, &traffic)
                .await;
        }
    }
}

/// The reason why a connection failed or ended.
#[derive(Debug, PartialEq, Eq)]
struct LinkError {
    /// Set if the remote side is up but incompatible, which usually needs an operator.
    rejection: Option<Error>,
    /// A human-readable description.
    reason: String,
    /// The addresses at which nothing was listening.
    refused_at: Vec<SocketAddr>,
}

impl LinkError {
    fn network(reason: impl ToString) -> Self {
        Self { rejection: None, reason: reason.to_string(), refused_at: Vec::new() }
    }

    fn rejected(error: Error) -> Self {
        Self { rejection: Some(error.clone()), ..Self::network(error) }
    }

    fn unexpected(reason: &str) -> Self {
        Self {
            rejection: Some(Error::Denied { reason: reason.to_owned() }),
            ..Self::network(reason)
        }
    }

    /// Combines the failures at two addresses. A rejection says more than a network error.
    fn or(self, other: Self) -> Self {
        let refused_at = [&self.refused_at[..], &other.refused_at].concat();
        let reported =
            if self.rejection.is_none() && other.rejection.is_some() { other } else { self };
        Self { refused_at, ..reported }
    }

    /// Whether logging this failure would add nothing. All network errors count as the same outage,
    /// but each distinct rejection is logged.
    fn is_repeat_of(&self, logged: &Self) -> bool {
        self == logged || (self.rejection.is_none() && logged.rejection.is_none())
    }
}

impl From<ConnectionError> for LinkError {
    fn from(error: ConnectionError) -> Self {
        match error {
            ConnectionError::Closed(reason) => Self::network(reason),
            ConnectionError::Protocol(error) => Self::rejected(error),
        }
    }
}

/// Connects to the peer's known address, or else to its advertised one. Returns the socket and the
/// address that worked.
async fn connect(
    node: &LocalNode,
    to: NodeId,
    peer: &PeerAddress,
    bulk: bool,
) -> Result<(Connection, String), LinkError> {
    let connected = peer.connected().clone().filter(|_| bulk);
    if let Some((target, name)) = connected
        && let Ok(socket) = dial_at(target, node, to, &name, bulk).await
    {
        return Ok((socket, name));
    }
    let failure = match dial(node, to, &peer.address, bulk).await {
        Ok(socket) => return Ok((socket, peer.address.clone())),
        Err(failure) => failure,
    };
    let advertised = peer.advertised.borrow().clone();
    if advertised == peer.address {
        return Err(failure);
    }
    dial(node, to, &advertised, bulk)
        .await
        .map(|socket| (socket, advertised))
        .map_err(|next| failure.or(next))
}

/// Tries each resolved address until the expected peer responds, since another program may be
/// listening on some of them. The DNS lookup has no timeout, because the resolver may need to fall
/// back to a second name server.
async fn dial(
    node: &LocalNode,
    to: NodeId,
    address: &str,
    bulk: bool,
) -> Result<Connection, LinkError> {
    let mut failure = LinkError::network("the host name has no addresses");
    for target in lookup_host(address).await.map_err(LinkError::network)? {
        match dial_at(target, node, to, address, bulk).await {
            Ok(socket) => return Ok(socket),
            Err(next) => failure = next.or(failure),
        }
    }
    Err(failure)
}

async fn dial_at(
    target: SocketAddr,
    node: &LocalNode,
    to: NodeId,
    address: &str,
    bulk: bool,
) -> Result<Connection, LinkError> {
    let stream = match timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await {
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
            return Err(LinkError { refused_at: vec![target], ..LinkError::network(error) });
        }
        Ok(connected) => connected.map_err(LinkError::network)?,
        Err(_) => return Err(LinkError::network("connect timed out")),
    };
    let (hello, options) = (node.hello(to, bulk), node.tls.connect_options());
    match timeout(HANDSHAKE_TIMEOUT, send_hello(hello, address, &options, stream)).await {
        Err(_) => Err(LinkError::network("handshake timed out")),
        Ok(Err(error)) => Err(error.into()),
        Ok(Ok((_, Frame::Goodbye(error)))) => Err(LinkError::rejected(error)),
        Ok(Ok((socket, Frame::Welcome(Welcome { version, cluster, node: responder, .. }))))
            if (cluster, responder) == (node.identity.cluster, to) =>
        {
            Ok((socket, version))
        }
        Ok(Ok((_, Frame::Welcome(Welcome { node: responder, .. })))) => {
            Err(LinkError::unexpected(&format!("the address belongs to node {responder}")))
        }
        Ok(Ok(_)) => Err(LinkError::unexpected("unexpected response to the hello")),
    }
}

/// Upgrades the connection to WebSocket, sends `hello` and returns the response.
pub(super) async fn send_hello(
    hello: Hello,
    address: &str,
    options: &ConnectOptions,
    stream: TcpStream,
) -> Result<(Socket, Frame), ConnectionError> {
    let closed = |error: tungstenite::Error| ConnectionError::Closed(error.to_string());
    let config = websocket::config(PEER_FRAME_BYTES_MAX, READ_BUFFER_BYTES);
    let mut socket = match open_websocket(stream, address, PEER_PATH, options, config).await {
        Ok(socket) => socket,
        Err(ClientError::Api(error)) => return Err(ConnectionError::Protocol(error)),
        Err(ClientError::Unreachable { reason, .. }) => {
            return Err(ConnectionError::Closed(reason));
        }
    };
    socket.send(websocket::encode(&Frame::Hello(hello), Encoding::Binary)).await.map_err(closed)?;
    let frame = match websocket::receive_hello_response(&mut socket).await? {
        Frame::Welcome(Welcome { version, .. }) if negotiate(version) != Some(version) => {
            Frame::Goodbye(Error::VersionMismatch { have: version, want: VERSION })
        }
        frame => frame,
    };
    Ok((socket, frame))
}

/// Sends batches until the connection fails or has been idle for `idle_timeout`. Returns the
/// reason. The round trips of the pings are reported to `connected`.
async fn send_batches(
    socket: &mut Socket,
    version: u8,
    queue: &mut mpsc::Receiver<Batch>,
    idle_timeout: Option<Duration>,
    connected: Option<Connected<'_>>,
    traffic: &Traffic,
) -> LinkError {
    let mut batches = Vec::with_capacity(BATCHES_MAX);
    let (mut last_received, mut last_sent) = (Instant::now(), Instant::now());
    let mut pinged_at = None;
    let mut ping = interval_at(tokio::time::Instant::now() + PING_INTERVAL, PING_INTERVAL);
    loop {
        let mut messages = Vec::new();
        tokio::select! {
            biased;
            received = socket.next() => match websocket::decode(received) {
                Ok(None) => {
                    last_received = Instant::now();
                    if let (Some(connected), Some(at)) = (&connected, pinged_at.take()) {
                        connected.record_pong(at, last_received);
                    }
                    continue;
                }
                Ok(Some((Frame::Goodbye(error), _))) => return LinkError::rejected(error),
                Ok(Some(_)) => return LinkError::unexpected("unexpected frame"),
                Err(error) => return error.into(),
            },
            _ = ping.tick() => {
                if last_received.elapsed() > SILENCE_TIMEOUT {
                    return LinkError::network("keepalive timed out");
                }
                if idle_timeout.is_some_and(|max| last_sent.elapsed() > max) {
                    return LinkError::network("idle");
                }
                pinged_at.get_or_insert_with(Instant::now);
                let message = Message::Ping(Vec::new().into());
                messages.push(Outgoing { message, stale_at: None });
            }
            // Polled last, so that a busy queue cannot starve the pings, and with them the pongs.
            _ = queue.recv_many(&mut batches, BATCHES_MAX) => {
                last_sent = Instant::now();
                for (mut batch, stale_at) in batches.drain(..) {
                    // An older peer would close the connection on a message that it does not know.
                    batch.retain(|envelope| envelope.body.version() <= version);
                    encode(batch, stale_at, &mut messages).await;
                }
            }
        }
        let started = Instant::now();
        if let Err(failure) = send_all(socket, messages, traffic).await {
            return failure;
        }
        if started.elapsed() > PING_INTERVAL {
            // The peer has read all of this, so it is alive. Our ping was stuck behind the data.
            last_received = Instant::now();
        }
    }
}

/// Sends the messages with a single flush. The timeout applies per message, to allow slow links.
async fn send_all(
    socket: &mut Socket,
    messages: Vec<Outgoing>,
    traffic: &Traffic,
) -> Result<(), LinkError> {
    for outgoing in messages {
        if !outgoing.is_stale(Instant::now()) {
            traffic.sent_bytes.fetch_add(outgoing.message.len() as u64, Ordering::Relaxed);
            websocket::feed_in_fragments(socket, outgoing.message, SEND_TIMEOUT).await?;
        }
    }
    Ok(with_send_timeout(SEND_TIMEOUT, socket.flush()).await?)
}

/// Calls [`encode_batch`], on another thread if copying an envelope would delay heartbeats.
async fn encode(batch: Vec<Envelope>, stale_at: Instant, messages: &mut Vec<Outgoing>) {
    if batch.iter().all(|it| write_bytes(it) <= websocket::WHOLE_MESSAGE_BYTES_MAX) {
        return encode_batch(batch, stale_at, messages);
    }
    let encoding = spawn_blocking(move || {
        let mut encoded = Vec::new();
        encode_batch(batch, stale_at, &mut encoded);
        encoded
    });
    messages.extend(encoding.await.unwrap_or_default());
}

/// The size of an envelope's forwarded write, or of its first entry. A large entry is sent alone.
fn write_bytes(envelope: &Envelope) -> usize {
    match &envelope.body {
        PeerBody::Raft(message) => match &message.body {
            Body::AppendEntries { entries, .. } => entries.first().map_or(0, Entry::size),
            _ => 0,
        },
        PeerBody::Forward { request, .. } => match &**request {
            Request::Write { write, .. } => write.size(),
            _ => 0,
        },
        _ => 0,
    }
}

/// Encodes a batch as one or more frames.
///
/// A frame ends after each envelope with entries or bulk data, so that the receiver can process it
/// while the rest is in transit. Frames above the size limit are split. A single envelope above the
/// limit is dropped, which Raft tolerates like any message loss.
fn encode_batch(mut batch: Vec<Envelope>, stale_at: Instant, messages: &mut Vec<Outgoing>) {
    if let Some(first) =
        batch.iter().position(|envelope| has_entries(envelope) || is_bulk(envelope))
        && first + 1 < batch.len()
    {
        let rest = batch.split_off(first + 1);
        encode_batch(batch, stale_at, messages);
        return encode_batch(rest, stale_at, messages);
    }
    let is_forwarded = |envelope: &Envelope| matches!(envelope.body, PeerBody::Forward { .. });
    let expiry = batch.iter().all(is_forwarded).then_some(stale_at);
    let frame = Frame::Peer(batch);
    let bytes = tungstenite::Bytes::from(frame.encode_with_headroom(HEADER_BYTES_MAX))
        .slice(HEADER_BYTES_MAX..);
    match frame {
        _ if bytes.len() <= PEER_FRAME_BYTES_MAX => {
            messages.push(Outgoing { message: Message::Binary(bytes), stale_at: expiry });
        }
        Frame::Peer(mut batch) if batch.len() > 1 => {
            let rest = batch.split_off(batch.len() / 2);
            encode_batch(batch, stale_at, messages);
            encode_batch(rest, stale_at, messages);
        }
        _ => {}
    }
}

/// Whether an envelope belongs on the bulk connection: a snapshot chunk or a large forwarded write.
pub(super) fn is_bulk(envelope: &Envelope) -> bool {
    match &envelope.body {
        PeerBody::Raft(message) => matches!(message.body, Body::InstallSnapshot { .. }),
        PeerBody::Forward { .. } => write_bytes(envelope) > BULK_VALUE_BYTES,
        PeerBody::Forwarded { .. }
        | PeerBody::Subscribe
        | PeerBody::Profile(_)
        | PeerBody::Quota(_)
        | PeerBody::StateCheck(_) => false,
    }
}

fn has_entries(envelope: &Envelope) -> bool {
    let PeerBody::Raft(message) = &envelope.body else { return false };
    matches!(&message.body, Body::AppendEntries { entries, .. } if !entries.is_empty())
}

/// A random duration between 50% and 150% of `backoff`.
fn jitter(backoff: Duration) -> Duration {
    let random = getrandom::u32().unwrap_or(u32::MAX / 2);
    backoff / 2 + backoff.mul_f64(f64::from(random) / f64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_core::id::{EntryId, Incarnation, Index, Round, StreamId, Term, Ticket};
    use raft_core::raft::message::{Entry, Message as Raft, Payload};
    use raft_core::store::auth::Caller;
    use raft_core::store::command::{Condition, Write};
    use raft_core::time::ClusterTime;

    fn forward(ticket: u64, value_bytes: usize) -> Envelope {
        let value = vec![0; value_bytes].into();
        let write = Write::set("key".into(), value, Condition::Any);
        let request = Request::Write { session: None, write, count_replicas: false };
        let body = PeerBody::Forward {
            flow: Default::default(),
            ticket: Ticket(ticket),
            caller: Caller::Anonymous,
            request: Box::new(request),
        };
        Envelope { from: NodeId(1), incarnation: Incarnation(1), to: NodeId(2), body }
    }

    fn append(entries: usize) -> Envelope {
        let entry = Entry { term: Term(1), time: ClusterTime(0), payload: Payload::Noop };
        let body = Body::AppendEntries {
            stream: StreamId(1),
            round: Round(1),
            prev: EntryId::default(),
            commit: Index(0),
            entries: vec![entry; entries],
        };
        let body = PeerBody::Raft(Raft {
            term: Term(1),
            cluster_incarnation: Incarnation(1),
            recipient: Incarnation(2),
            body,
        });
        Envelope { from: NodeId(1), incarnation: Incarnation(1), to: NodeId(2), body }
    }

    #[test]
    fn frame_ends_after_each_append_with_entries() {
        let frames = |batch: Vec<Envelope>| {
            let mut messages = Vec::new();
            encode_batch(batch, Instant::now(), &mut messages);
            messages.len()
        };
        assert_eq!(frames(vec![append(0), forward(1, 1), append(5)]), 1);
        assert_eq!(frames(vec![append(5), append(5), append(1)]), 3);
    }

    #[test]
    fn oversized_batch_is_split_in_order() {
        let batch: Vec<Envelope> = (0..40).map(|ticket| forward(ticket, 1 << 20)).collect();
        let mut messages = Vec::new();
        encode_batch(batch.clone(), Instant::now(), &mut messages);
        assert!(messages.len() > 1);
        let received = messages.into_iter().flat_map(|Outgoing { message, .. }| {
            let bytes = message.into_data();
            assert!(bytes.len() <= PEER_FRAME_BYTES_MAX);
            match Frame::decode(&bytes) {
                Ok(Frame::Peer(envelopes)) => envelopes,
                other => panic!("{other:?}"),
            }
        });
        assert!(received.eq(batch));
    }

    #[test]
    fn oversized_envelope_is_dropped_and_the_rest_is_sent() {
        let batch = vec![forward(1, 1), forward(2, PEER_FRAME_BYTES_MAX + 1), forward(3, 1)];
        let mut messages = Vec::new();
        encode_batch(batch, Instant::now(), &mut messages);
        assert_eq!(messages.len(), 2);
    }

    #[test]
    fn only_forwarded_requests_go_stale() {
        let is_stale = |batch, seconds| {
            let (mut messages, now) = (Vec::new(), Instant::now());
            encode_batch(batch, now + Duration::from_millis(2_500), &mut messages);
            messages[0].is_stale(now + Duration::from_secs(seconds))
        };
        assert!(!is_stale(vec![forward(1, 1)], 2));
        assert!(is_stale(vec![forward(1, 1)], 3));
        assert!(!is_stale(vec![forward(1, 1), append(0)], 3));
    }

    #[test]
    fn jitter_stays_within_50_percent() {
        let backoff = Duration::from_millis(100);
        for _ in 0..1_000 {
            assert!((backoff / 2..=backoff * 3 / 2).contains(&jitter(backoff)));
        }
    }
}
