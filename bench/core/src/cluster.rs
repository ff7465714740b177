//! Joins the nodes to each other and to their clients, and keeps the time.

use crate::disk::Traffic;
use crate::node::{Node, Scale};
use raft_kv_protocol::api::{
    CLUSTER_VERSION_MAX, Caller, Watch, WatchEvent, WatchRequest, WatchResponse,
};
use raft_kv_protocol::config::Timing;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::{Reply, Request, Response, StoreStatus};
use raft_kv_protocol::time::{Instant, UnixTime, micros};
use raft_kv_protocol::wire::Frame;
use raft_kv_replica::link::{Packet, Part, PeerFrame};
use raft_kv_replica::{Envelope, Input};
use raft_kv_store::fair::Flow;
use std::time::Duration;

/// The time between two batches of requests. It is well within a heartbeat interval.
const BATCH_INTERVAL: Duration = Duration::from_millis(1);

/// The wall clock at the start. A date of this century takes as many bytes as a real one.
const START_TIME: UnixTime = UnixTime(1_800_000_000_000_000);

/// The only watch stream.
const STREAM: Ticket = Ticket(0);

/// An in-memory cluster. Its first node is the leader, and serves all clients.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    now: Instant,
    wall_clock: UnixTime,
    last_ticket: Ticket,
    /// The responses that the clients have not taken yet.
    responses: Vec<(Ticket, Response)>,
    /// How many changes the watch has delivered together with the previous value.
    pub(crate) watched_updates: u64,
}

impl Cluster {
    /// Starts `size` nodes, and waits until they have a leader, a cluster version and limits.
    pub fn start(size: u64, scale: Scale) -> Self {
        let start = Instant::default();
        let mut cluster = Self {
            nodes: (1..=size).map(|id| Node::start(NodeId(id), size, scale, start)).collect(),
            now: start + Timing::default().election_timeout_max,
            wall_clock: START_TIME,
            last_ticket: STREAM,
            responses: Vec::new(),
            watched_updates: 0,
        };
        // All election timeouts have passed, but the first node runs first, and so wins.
        cluster.rest(Duration::from_secs(1));
        assert_eq!(cluster.nodes[0].replica.raft().leader(), Some(NodeId(1)));
        let status = cluster.status();
        assert_eq!(status.cluster_version, CLUSTER_VERSION_MAX);
        assert!(status.memory_limit_bytes.is_some(), "the store has no limits");
        cluster
    }

    /// Submits one batch of encoded requests, as WebSocket clients do, and encodes the responses.
    /// Returns how many have succeeded.
    pub fn execute(&mut self, frames: &[Vec<u8>]) -> usize {
        for frame in frames {
            let Ok(Frame::Request { request, .. }) = Frame::decode(frame) else { continue };
            let ticket = self.next_ticket();
            let flow = Flow::default();
            self.step_leader(Input::Client {
                ticket,
                flow,
                caller: Caller::Anonymous,
                request: request.into(),
            });
        }
        self.wait_for_responses(frames.len());
        let mut succeeded = 0;
        for (Ticket(id), response) in self.responses.drain(..) {
            succeeded += usize::from(match &response {
                Ok(Reply::Txn(txn)) => txn.succeeded,
                Ok(Reply::Range(range)) => range.count > 0,
                _ => false,
            });
            std::hint::black_box(Frame::Response { id, response }.encode());
        }
        succeeded
    }

    /// Submits one batch of requests, as the gRPC API does. Returns the replies in the same order.
    pub(crate) fn call(&mut self, requests: Vec<Request>) -> Vec<Reply> {
        let count = requests.len();
        for request in requests {
            let ticket = self.next_ticket();
            let flow = Flow::default();
            self.step_leader(Input::Call {
                ticket,
                flow,
                caller: Caller::Anonymous,
                request: request.into(),
            });
        }
        self.wait_for_responses(count);
        self.responses.sort_by_key(|(ticket, _)| *ticket);
        self.responses.drain(..).map(|(_, response)| response.expect("no request fails")).collect()
    }

    /// Starts a watch whose client takes every change at once.
    pub(crate) fn watch(&mut self, watch: Watch) {
        self.send_on_stream(WatchRequest::Create { id: 1, watch });
        self.tick();
    }

    /// Has the leader write a checkpoint now.
    pub(crate) fn checkpoint(&mut self) {
        self.step_leader(Input::Snapshot);
        self.tick();
    }

    /// Lets time pass without any request, so that the nodes finish what they have deferred.
    pub(crate) fn rest(&mut self, duration: Duration) {
        let end = self.now + duration;
        self.run_until_idle();
        while self.now < end {
            let deadlines = self.nodes.iter().map(|node| node.replica.deadline());
            self.advance_to(deadlines.fold(end, Instant::min));
            self.run_until_idle();
        }
    }

    /// Moves the monotonic clock and the wall clocks forward to `now`.
    fn advance_to(&mut self, now: Instant) {
        self.wall_clock.0 += micros(now - self.now);
        self.now = now;
        for node in &mut self.nodes {
            node.replica.step(self.now, Input::WallClock(self.wall_clock));
        }
    }

    /// What the leader reports about its store.
    pub(crate) fn status(&self) -> StoreStatus {
        self.nodes[0].replica.store_status()
    }

    /// Returns what the leader has done with its files since the previous call.
    pub(crate) fn take_traffic(&self) -> Traffic {
        self.nodes[0].driver.storage.take_traffic()
    }

    fn next_ticket(&mut self) -> Ticket {
        self.last_ticket = self.last_ticket.next();
        self.last_ticket
    }

    fn step_leader(&mut self, input: Input) {
        self.nodes[0].replica.step(self.now, input);
    }

    fn send_on_stream(&mut self, request: WatchRequest) {
        let flow = Flow::default();
        self.step_leader(Input::Watch { stream: STREAM, flow, caller: Caller::Anonymous, request });
    }

    fn wait_for_responses(&mut self, count: usize) {
        let deadline = self.now + Duration::from_secs(60);
        while self.responses.len() < count {
            assert!(self.now < deadline, "the leader does not respond");
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.advance_to(self.now + BATCH_INTERVAL);
        self.run_until_idle();
    }

    fn run_until_idle(&mut self) {
        let mut is_busy = true;
        while is_busy {
            is_busy = false;
            for index in 0..self.nodes.len() {
                is_busy |= self.run_node(index);
            }
        }
    }

    /// Runs a node once, and delivers its output. Returns whether any node now has more work.
    fn run_node(&mut self, index: usize) -> bool {
        let output = self.nodes[index].run(self.now);
        let has_sent = !output.messages.is_empty() || !output.watch_responses.is_empty();
        self.responses.extend(output.responses);
        self.deliver(NodeId(index as u64 + 1), &output.messages);
        for (_, response) in &output.watch_responses {
            self.on_watch_response(response);
        }
        has_sent || output.has_results || self.nodes[index].replica.deadline() <= self.now
    }

    /// Encodes and decodes one frame per peer, as a real connection does.
    fn deliver(&mut self, from: NodeId, messages: &[Envelope]) {
        let Some(Envelope { incarnation, .. }) = messages.first() else { return };
        for (to, node) in (1..).map(NodeId).zip(&mut self.nodes) {
            let batch = messages.iter().filter(|envelope| envelope.to == to);
            let parts = Vec::from_iter(batch.map(|envelope| Part::Message(envelope.body.clone())));
            if parts.is_empty() {
                continue;
            }
            let frame = PeerFrame::Packet(Packet { parts, ..Packet::default() }).encode();
            let Ok(PeerFrame::Packet(packet)) = PeerFrame::decode(&frame) else {
                panic!("a peer's frame cannot be decoded");
            };
            for part in packet.parts {
                let Part::Message(body) = part else { continue };
                let envelope = Envelope { from, incarnation: *incarnation, to, body };
                node.replica.step(self.now, Input::Peer(envelope));
            }
        }
    }

    fn on_watch_response(&mut self, response: &WatchResponse) {
        if let WatchEvent::Changes { changes, .. } = &response.event {
            let previous_items = changes.iter().filter_map(|change| change.previous.as_ref());
            self.watched_updates +=
                previous_items.filter(|item| item.value.is_some()).count() as u64;
        }
        self.send_on_stream(WatchRequest::Acknowledge { bytes: response.size() });
    }
}
