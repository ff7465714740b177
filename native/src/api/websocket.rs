//! Clients' connections: requests in, answers out, many at a time and in any order.

use crate::api::observers::{Sightings, next};
use crate::net::websocket::{self, Fault, Form, Pings, Socket, in_time, invalid};
use crate::node::Node;
use crate::node::driver::Arrival;
use futures_util::{FutureExt, SinkExt, StreamExt};
use hashbrown::HashMap;
use raft_core::config::Limits;
use raft_core::error::Error;
use raft_core::kv::command::Read;
use raft_core::request::{Request, Response};
use raft_core::wire::{CLIENT_FRAME_BYTES_MAX, Frame};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::time::interval_at;
use tokio_tungstenite::tungstenite::{self, Message};

/// Most requests of one connection under way; beyond it nothing more is read, so the client waits.
const REQUESTS_MAX: usize = 1_024;

/// Most bytes of requests of one connection under way, as they came and with the pages of keys asked for; the first always
/// may be.
const REQUESTS_BYTES_MAX: usize = 4 << 20;

/// Most requests handed to the loop in one piece, so that one client keeps it from others only briefly.
const BATCH_MAX: usize = 256;

/// For so many there is room from the start.
const BATCH_USUAL: usize = 16;

/// A client that says nothing for this long is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(15);

/// A client that says nothing for this long is gone.
const SILENCE_MAX: Duration = Duration::from_secs(45);

/// Most bytes that are read from a watcher within [`PING_INTERVAL`]: it has nothing to say but that it is there.
const WATCHER_BYTES_MAX: u64 = 16 << 10;

/// The same for any other client, not counting its requests once they are whole: the longest one, and room to spare.
const UNFINISHED_BYTES_MAX: u64 = CLIENT_FRAME_BYTES_MAX as u64 + (1 << 20);

/// How long a client may take to make room for one answer.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// The read buffer of a client's connection in bytes: small, since there can be many, and it is zeroed for
/// every read.
pub const READ_BUFFER_BYTES: usize = 8 << 10;

/// Serves a client from its hello on, until the connection ends.
pub async fn serve(node: Arc<Node>, mut socket: Socket) {
    let (fault, form) = match greet(&node, &mut socket).await {
        Ok(form) => (Session::new(&node, form).run(&mut socket).await, form),
        Err(fault) => (fault, Form::Binary),
    };
    match fault {
        Fault::Foul(error) => websocket::say_goodbye(socket, form, error).await,
        Fault::Gone(_) => websocket::answer_close(socket).await,
    }
}

async fn greet(node: &Node, socket: &mut Socket) -> Result<Form, Fault> {
    let (hello, form) = node.receive_hello(socket).await?;
    if hello.peer.is_some() {
        let reason =
            format!("this is for clients; nodes connect to {}", crate::transport::PEER_PATH);
        return Err(Fault::Foul(Error::Denied { reason }));
    }
    node.send_welcome(socket, form).await.map(|()| form)
}

/// A welcomed client.
struct Session<'a> {
    node: &'a Node,
    /// The form of the hello, in which everything is answered.
    form: Form,
    /// The requests under way, each with its length.
    under_way: HashMap<u64, usize>,
    under_way_bytes: usize,
    replies: mpsc::Sender<(u64, Response)>,
    answers: mpsc::Receiver<(u64, Response)>,
    /// What the node shows, if the client asked for that.
    sightings: Option<Sightings>,
    pings: Pings,
}

impl<'a> Session<'a> {
    fn new(node: &'a Node, form: Form) -> Self {
        let (replies, answers) = mpsc::channel(REQUESTS_MAX);
        let (under_way, under_way_bytes) = (HashMap::new(), 0);
        let (sightings, pings) = (None, Pings::default());
        Self { node, form, under_way, under_way_bytes, replies, answers, sightings, pings }
    }

    async fn run(mut self, socket: &mut Socket) -> Fault {
        let mut answered = Vec::new();
        let mut heard = Instant::now();
        let mut ping = interval_at(tokio::time::Instant::now() + PING_INTERVAL, PING_INTERVAL);
        self.renew_ration(socket);
        loop {
            let sent = tokio::select! {
                biased;
                _ = self.answers.recv_many(&mut answered, REQUESTS_MAX) => {
                    self.send_answers(socket, &mut answered).await
                }
                () = self.node.budget.ends(), if self.under_way.is_empty() => {
                    websocket::part(socket).await;
                    return Fault::Gone("this node stops".to_owned());
                }
                received = socket.next(), if self.has_room() && !self.node.budget.has_ended() => {
                    heard = Instant::now();
                    if let Err(fault) = self.take_requests(socket, received).await {
                        return fault;
                    }
                    continue;
                }
                sighting = next(&mut self.sightings) => {
                    let frame = websocket::encode(&Frame::StatusReport(Box::new(sighting)), self.form);
                    in_time(SEND_TIMEOUT, socket.send(frame)).await
                }
                _ = ping.tick() => {
                    // While answers are owed it is for us to speak.
                    if self.under_way.is_empty() && heard.elapsed() > SILENCE_MAX {
                        return Fault::Gone("silence".to_owned());
                    }
                    self.renew_ration(socket);
                    in_time(SEND_TIMEOUT, socket.send(Message::Ping(Vec::new().into()))).await
                }
            };
            if let Err(fault) = sent {
                return fault;
            }
        }
    }

    /// Hands the requests that have arrived to the loop, beginning with `received`.
    async fn take_requests(
        &mut self,
        socket: &mut Socket,
        mut received: Option<Result<Message, tungstenite::Error>>,
    ) -> Result<(), Fault> {
        let mut requests = Vec::with_capacity(BATCH_USUAL);
        let result = loop {
            match self.take_request(socket, received) {
                Ok(request) => requests.extend(request),
                Err(fault) => break Err(fault),
            }
            if !self.has_room() || requests.len() == BATCH_MAX {
                break Ok(());
            }
            match socket.next().now_or_never() {
                Some(next) => received = next,
                None => break Ok(()),
            }
        };
        // What came before a fault was in order. A loop that sleeps is woken for who begins to watch.
        if !requests.is_empty() || self.sightings.is_some() {
            self.node.inbox.put(Arrival::Client { requests, replies: self.replies.clone() }).await;
        }
        result
    }

    fn take_request(
        &mut self,
        socket: &mut Socket,
        received: Option<Result<Message, tungstenite::Error>>,
    ) -> Result<Option<(u64, Request)>, Fault> {
        let bytes =
            received.as_ref().and_then(|message| message.as_ref().ok()).map_or(0, Message::len);
        match websocket::decode(received)? {
            Some((Frame::Goodbye(error), _)) => Err(Fault::Gone(error.to_string())),
            Some(_) if self.sightings.is_some() => {
                Err(Fault::Foul(invalid("who watches only listens; ask on another connection")))
            }
            Some((Frame::Request { id, request }, _)) => {
                websocket::refund(socket, bytes);
                let bytes = bytes + page_bytes_max(&request);
                if self.under_way.insert(id, bytes).is_some() {
                    let reason = format!("request {id} is under way already; number each anew");
                    return Err(Fault::Foul(Error::Invalid { reason }));
                }
                self.under_way_bytes += bytes;
                Ok(Some((id, request)))
            }
            Some((Frame::Observe, _)) => {
                self.sightings = Some(self.node.watchers.subscribe().map_err(Fault::Foul)?);
                self.renew_ration(socket);
                Ok(None)
            }
            Some(_) => {
                Err(Fault::Foul(invalid("a client sends requests, or wants to watch, and no more")))
            }
            None => self.pings.count().map(|()| None),
        }
    }

    /// Sends answers with one flush.
    async fn send_answers(
        &mut self,
        socket: &mut Socket,
        answered: &mut Vec<(u64, Response)>,
    ) -> Result<(), Fault> {
        for (id, response) in answered.drain(..) {
            self.under_way_bytes -= self.under_way.remove(&id).unwrap_or_default();
            let frame = websocket::encode(&Frame::Response { id, response }, self.form);
            in_time(SEND_TIMEOUT, socket.feed(frame)).await?;
        }
        in_time(SEND_TIMEOUT, socket.flush()).await
    }

    fn renew_ration(&self, socket: &mut Socket) {
        let watches = self.sightings.is_some();
        let bytes = if watches { WATCHER_BYTES_MAX } else { UNFINISHED_BYTES_MAX };
        websocket::ration(socket, Some(bytes));
    }

    fn has_room(&self) -> bool {
        self.under_way.len() < REQUESTS_MAX && self.under_way_bytes < REQUESTS_BYTES_MAX
    }
}

/// How much more than the request its answer may take: a page of keys is long, however short the question.
fn page_bytes_max(request: &Request) -> usize {
    match request {
        Request::Read { read: Read::List { .. }, .. } => Limits::default().list_bytes_max,
        _ => 0,
    }
}
