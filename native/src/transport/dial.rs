//! The connections to one other node: dialled, kept, and restored when they are lost.

use crate::net::websocket::{self, Fault, Form, HANDSHAKE_TIMEOUT, Socket, in_time};
use crate::node::Node;
use crate::transport::links::is_long;
use crate::transport::{PEER_PATH, PING_INTERVAL, SILENCE_MAX};
use futures_util::{SinkExt, StreamExt};
use raft_core::config::Timing;
use raft_core::error::Error;
use raft_core::id::{NodeId, Process};
use raft_core::raft::message::Body;
use raft_core::replica::{Envelope, PeerBody};
use raft_core::wire::{Frame, Hello, PEER_FRAME_BYTES_MAX, VERSION, Welcome};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{mpsc, watch};
use tokio::time::{interval_at, timeout};
use tokio_tungstenite::tungstenite::{self, Message};

/// How long a host may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a node may take to make room for a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Pauses between tries double from the first to the second of these, and vary by a half, so that nodes
/// that lost each other do not dial in step.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The read buffer of a connection that this node has dialled, in bytes. Nothing but a welcome, pings and a
/// goodbye comes back, and it is zeroed whenever there is something to send, since the socket is looked at first.
const READ_BUFFER_BYTES: usize = 1 << 10;

/// The longest header of a WebSocket message, in bytes. A batch is copied behind one, and lies as far into its own memory: a copy
/// to a place a few bytes further into a page takes AMD's Zen 3 twenty times as long.
const HEADER_BYTES_MAX: usize = 14;

/// Batches taken from the queue for one flush.
const BATCHES_MAX: usize = 32;

/// How long a connection for what is long is kept without any: a snapshot under way pauses less.
const BULK_IDLE_MAX: Duration = Duration::from_secs(15);

/// Envelopes for one node, and when they were made.
pub type Batch = (Vec<Envelope>, Instant);

/// A message that waits for its turn on a connection.
#[derive(Debug)]
struct Outgoing {
    message: Message,
    /// Since when, if it holds nothing but clients' writes that are passed on.
    passed_on_at: Option<Instant>,
}

impl Outgoing {
    /// Whether half of a request's time is gone. If all were sent in their turn, a link that is too slow would carry only
    /// writes that were given up, and those that clients send in their place would wait behind them.
    fn is_stale(&self, now: Instant) -> bool {
        self.passed_on_at.is_some_and(|at| now - at > Timing::default().request_timeout / 2)
    }
}

/// Where a node is looked for.
#[derive(Clone, Debug)]
pub struct Whereabouts {
    /// Where it was when this node last heard.
    pub address: String,
    /// Where it says that it is.
    pub said: watch::Receiver<String>,
    /// Where it is connected, and by which name: what is long need not wait for that to be looked up.
    pub reached: Arc<Mutex<Option<(SocketAddr, String)>>>,
}

impl Whereabouts {
    fn reached(&self) -> MutexGuard<'_, Option<(SocketAddr, String)>> {
        self.reached.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Dials `to` for ever and sends what is put into `queue`. Says when it finds and when it loses the node,
/// once each time.
pub async fn keep_connected(
    node: Arc<Node>,
    to: NodeId,
    place: Whereabouts,
    mut queue: mpsc::Receiver<Batch>,
) {
    let arrival = node.seats.arrival(to);
    let (mut said, mut pause) = (None, PAUSE_MIN);
    loop {
        let trouble = match find(&node, to, &place, false).await {
            Ok((mut socket, address)) => {
                node.console.diagnostic(format!("connected to node {to} at {address}"));
                (said, pause) = (None, PAUSE_MIN);
                // What has waited while there was no connection is old by now.
                while queue.try_recv().is_ok() {}
                *place.reached() =
                    socket.get_ref().writer().peer_addr().ok().map(|at| (at, address));
                let trouble = send_batches(&mut socket, &mut queue, None).await;
                *place.reached() = None;
                trouble
            }
            Err(trouble) => trouble,
        };
        if trouble.refusal == Some(Error::OlderCopy { node: node.identity.node }) {
            let _ = node.lost.set(Process::OLDER_COPY.to_owned());
        }
        if !said.as_ref().is_some_and(|said| trouble.is_old_news_after(said)) {
            let (reason, address) = (&trouble.reason, &place.address);
            node.console.diagnostic(format!(
                "no connection to node {to} at {address}: {reason}; trying on"
            ));
            said = Some(trouble);
        }
        let _ = timeout(vary(pause), arrival.notified()).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// Sends what is put into `queue` over a connection that is there only while it is needed. What is lost
/// with it the core sends again, or gives up.
pub async fn carry_long(
    node: Arc<Node>,
    to: NodeId,
    place: Whereabouts,
    mut queue: mpsc::Receiver<Batch>,
) {
    while let Some((first, made_at)) = queue.recv().await {
        let Ok((mut socket, _)) = find(&node, to, &place, true).await else {
            // What has waited meanwhile is old by now.
            while queue.try_recv().is_ok() {}
            tokio::time::sleep(vary(PAUSE_MIN)).await;
            continue;
        };
        let mut messages = Vec::new();
        encode_batch(first, made_at, &mut messages);
        if send_all(&mut socket, messages).await.is_ok() {
            send_batches(&mut socket, &mut queue, Some(BULK_IDLE_MAX)).await;
        }
    }
}

/// Why there is no connection.
#[derive(Debug, PartialEq, Eq)]
struct Trouble {
    /// Set if the node is there and wants none, so that a person has to do something.
    refusal: Option<Error>,
    /// For people.
    reason: String,
}

impl Trouble {
    fn gone(reason: impl ToString) -> Self {
        Self { refusal: None, reason: reason.to_string() }
    }

    fn refused(error: Error) -> Self {
        Self { reason: error.to_string(), refusal: Some(error) }
    }

    fn wrong(reason: &str) -> Self {
        let reason = reason.to_owned();
        Self { refusal: Some(Error::Denied { reason: reason.clone() }), reason }
    }

    /// A node that is gone can be gone in many ways; a refusal is told again if the reason is another.
    fn is_old_news_after(&self, said: &Self) -> bool {
        self == said || (self.refusal.is_none() && said.refusal.is_none())
    }
}

impl From<Fault> for Trouble {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Gone(reason) => Self::gone(reason),
            Fault::Foul(error) => Self::refused(error),
        }
    }
}

/// A connection to the node where it is known to be, or else where it says that it is, and which of them that was.
async fn find(
    node: &Node,
    to: NodeId,
    place: &Whereabouts,
    bulk: bool,
) -> Result<(Socket, String), Trouble> {
    let reached = place.reached().clone().filter(|_| bulk);
    if let Some((at, name)) = reached
        && let Ok(socket) = dial_at(at, node, to, &name, bulk).await
    {
        return Ok((socket, name));
    }
    let trouble = match dial(node, to, &place.address, bulk).await {
        Ok(socket) => return Ok((socket, place.address.clone())),
        Err(trouble) => trouble,
    };
    let said = place.said.borrow().clone();
    if said == place.address {
        return Err(trouble);
    }
    dial(node, to, &said, bulk).await.map(|socket| (socket, said)).map_err(|_| trouble)
}

/// A connection that is welcomed by the right node, at the first of a name's addresses where it answers: something else may
/// listen at another. To look the name up takes as long as the system needs: it may have to ask a second server.
async fn dial(node: &Node, to: NodeId, address: &str, bulk: bool) -> Result<Socket, Trouble> {
    let mut trouble = Trouble::gone("its name has no address");
    for found in lookup_host(address).await.map_err(Trouble::gone)? {
        match dial_at(found, node, to, address, bulk).await {
            Ok(socket) => return Ok(socket),
            // What a person has to mend is news, also if nobody is at the next.
            Err(next) if next.refusal.is_some() || trouble.refusal.is_none() => trouble = next,
            Err(_) => {}
        }
    }
    Err(trouble)
}

async fn dial_at(
    at: SocketAddr,
    node: &Node,
    to: NodeId,
    address: &str,
    bulk: bool,
) -> Result<Socket, Trouble> {
    let stream = match timeout(CONNECT_TIMEOUT, TcpStream::connect(at)).await {
        Ok(connected) => connected.map_err(Trouble::gone)?,
        Err(_) => return Err(Trouble::gone("no answer")),
    };
    match timeout(HANDSHAKE_TIMEOUT, introduce(node.hello(to, bulk), address, stream)).await {
        Err(_) => Err(Trouble::gone("it accepts and says nothing")),
        Ok(Err(fault)) => Err(fault.into()),
        Ok(Ok((_, Frame::Goodbye(error)))) => Err(Trouble::refused(error)),
        Ok(Ok((socket, Frame::Welcome(Welcome { version, cluster, node: who, .. }))))
            if (version, cluster, who) == (VERSION, node.identity.cluster, to) =>
        {
            Ok(socket)
        }
        Ok(Ok((_, Frame::Welcome(Welcome { node: who, .. })))) => {
            Err(Trouble::wrong(&format!("node {who} answers there")))
        }
        Ok(Ok(_)) => Err(Trouble::wrong("who answers there is no node")),
    }
}

/// Upgrades the connection, says hello, and takes the first frame that comes back.
pub(super) async fn introduce(
    hello: Hello,
    address: &str,
    stream: TcpStream,
) -> Result<(Socket, Frame), Fault> {
    let gone = |error: tungstenite::Error| Fault::Gone(error.to_string());
    // A batch is on its way as soon as it is flushed.
    stream.set_nodelay(true).map_err(|error| Fault::Gone(error.to_string()))?;
    let url = format!("ws://{address}{PEER_PATH}");
    let config = websocket::config(PEER_FRAME_BYTES_MAX, READ_BUFFER_BYTES);
    let upgraded =
        tokio_tungstenite::client_async_with_config(url, websocket::stream(stream), Some(config))
            .await;
    let (mut socket, _) = upgraded.map_err(gone)?;
    socket.send(websocket::encode(&Frame::Hello(hello), Form::Binary)).await.map_err(gone)?;
    let frame = websocket::answer_to_hello(&mut socket).await?;
    Ok((socket, frame))
}

/// Sends until the connection ends, or there was nothing to send for `idle_max`, and returns why.
async fn send_batches(
    socket: &mut Socket,
    queue: &mut mpsc::Receiver<Batch>,
    idle_max: Option<Duration>,
) -> Trouble {
    let mut batches = Vec::with_capacity(BATCHES_MAX);
    let (mut heard, mut sent) = (Instant::now(), Instant::now());
    let mut ping = interval_at(tokio::time::Instant::now() + PING_INTERVAL, PING_INTERVAL);
    loop {
        let mut messages = Vec::new();
        tokio::select! {
            biased;
            received = socket.next() => match websocket::decode(received) {
                Ok(None) => {
                    heard = Instant::now();
                    continue;
                }
                Ok(Some((Frame::Goodbye(error), _))) => return Trouble::refused(error),
                Ok(Some(_)) => return Trouble::wrong("it sends what a node does not"),
                Err(fault) => return fault.into(),
            },
            _ = ping.tick() => {
                if heard.elapsed() > SILENCE_MAX {
                    return Trouble::gone("it is silent");
                }
                if idle_max.is_some_and(|max| sent.elapsed() > max) {
                    return Trouble::gone("it is not needed now");
                }
                messages.push(Outgoing { message: Message::Ping(Vec::new().into()), passed_on_at: None });
            }
            // After the ping, without which a node that always has something to take in would seem silent.
            _ = queue.recv_many(&mut batches, BATCHES_MAX) => {
                sent = Instant::now();
                batches.drain(..).for_each(|(batch, at)| encode_batch(batch, at, &mut messages));
            }
        }
        let began = Instant::now();
        if let Err(trouble) = send_all(socket, messages).await {
            return trouble;
        }
        if began.elapsed() > PING_INTERVAL {
            // Who has made room for all that is there, and its pong waits behind it.
            heard = Instant::now();
        }
    }
}

/// All messages with one flush at the end. A slow link has its time for each of them.
async fn send_all(socket: &mut Socket, messages: Vec<Outgoing>) -> Result<(), Trouble> {
    for outgoing in messages {
        if !outgoing.is_stale(Instant::now()) {
            in_time(SEND_TIMEOUT, socket.feed(outgoing.message)).await?;
        }
    }
    Ok(in_time(SEND_TIMEOUT, socket.flush()).await?)
}

/// One frame for the batch, or one for each AppendEntries with entries and all else that is long, so that who receives them
/// begins with the first while the others are on their way; and as many as it takes to keep each below the limit. An
/// envelope that is above it alone is lost, as any may be.
fn encode_batch(mut batch: Vec<Envelope>, made_at: Instant, messages: &mut Vec<Outgoing>) {
    if let Some(first) =
        batch.iter().position(|envelope| has_entries(envelope) || is_long(envelope))
        && first + 1 < batch.len()
    {
        let rest = batch.split_off(first + 1);
        encode_batch(batch, made_at, messages);
        return encode_batch(rest, made_at, messages);
    }
    let is_passed_on = |envelope: &Envelope| matches!(envelope.body, PeerBody::Forward { .. });
    let passed_on_at = batch.iter().all(is_passed_on).then_some(made_at);
    let frame = Frame::Peer(batch);
    let bytes =
        tungstenite::Bytes::from(frame.encode_behind(HEADER_BYTES_MAX)).slice(HEADER_BYTES_MAX..);
    match frame {
        _ if bytes.len() <= PEER_FRAME_BYTES_MAX => {
            messages.push(Outgoing { message: Message::Binary(bytes), passed_on_at });
        }
        Frame::Peer(mut batch) if batch.len() > 1 => {
            let rest = batch.split_off(batch.len() / 2);
            encode_batch(batch, made_at, messages);
            encode_batch(rest, made_at, messages);
        }
        _ => {}
    }
}

fn has_entries(envelope: &Envelope) -> bool {
    let PeerBody::Raft(message) = &envelope.body else { return false };
    matches!(&message.body, Body::AppendEntries { entries, .. } if !entries.is_empty())
}

/// A duration between a half and three halves of `pause`.
fn vary(pause: Duration) -> Duration {
    let random = getrandom::u32().unwrap_or(u32::MAX / 2);
    pause / 2 + pause.mul_f64(f64::from(random) / f64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_core::id::{EntryId, Incarnation, Index, Round, StreamId, Term, Ticket};
    use raft_core::kv::command::{Condition, Write};
    use raft_core::raft::message::{Entry, Message as Raft, Payload};
    use raft_core::request::Request;
    use raft_core::time::ClusterTime;

    fn forward(ticket: u64, value_bytes: usize) -> Envelope {
        let value = vec![0; value_bytes].into();
        let write = Write::Set { key: "key".into(), value, condition: Condition::Any };
        let request = Request::Write { session: None, write, count_copies: false };
        let body = PeerBody::Forward { ticket: Ticket(ticket), request: Box::new(request) };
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
        let body = PeerBody::Raft(Raft { term: Term(1), founder: Incarnation(1), body });
        Envelope { from: NodeId(1), incarnation: Incarnation(1), to: NodeId(2), body }
    }

    #[test]
    fn each_append_entries_of_many_is_a_frame_and_all_else_shares_one() {
        let frames = |batch: Vec<Envelope>| {
            let mut messages = Vec::new();
            encode_batch(batch, Instant::now(), &mut messages);
            messages.len()
        };
        assert_eq!(frames(vec![append(0), forward(1, 1), append(5)]), 1);
        assert_eq!(frames(vec![append(5), append(5), append(1)]), 3);
    }

    #[test]
    fn a_batch_over_the_frame_limit_goes_in_several_frames_in_order() {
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
    fn an_envelope_that_fits_no_frame_is_dropped_and_the_others_go() {
        let batch = vec![forward(1, 1), forward(2, PEER_FRAME_BYTES_MAX + 1), forward(3, 1)];
        let mut messages = Vec::new();
        encode_batch(batch, Instant::now(), &mut messages);
        assert_eq!(messages.len(), 2);
    }

    #[test]
    fn only_writes_that_are_passed_on_go_stale() {
        let is_stale = |batch, seconds| {
            let (mut messages, made_at) = (Vec::new(), Instant::now());
            encode_batch(batch, made_at, &mut messages);
            messages[0].is_stale(made_at + Duration::from_secs(seconds))
        };
        assert!(!is_stale(vec![forward(1, 1)], 2));
        assert!(is_stale(vec![forward(1, 1)], 3));
        assert!(!is_stale(vec![forward(1, 1), append(0)], 3));
    }

    #[test]
    fn pauses_vary_by_a_half() {
        let pause = Duration::from_millis(100);
        for _ in 0..1_000 {
            assert!((pause / 2..=pause * 3 / 2).contains(&vary(pause)));
        }
    }
}
