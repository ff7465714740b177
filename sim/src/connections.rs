//! Simulated TCP connections between nodes: ordered, with limited bandwidth and unlimited buffers.

use crate::checker::Stamp;
use crate::options::Options;
use crate::random::{Purpose, Random};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::link::{ConnectionId, Failure, Lane, PeerFrame, Settings};
use raft_kv_replica::{Envelope, PeerBody};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// One end of a connection. The two ends differ in their lowest bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SocketId(u64);

impl SocketId {
    pub(crate) fn other(self) -> Self {
        Self(self.0 ^ 1)
    }
}

/// An open end of a connection. If the other end no longer exists, it is half-open.
#[derive(Clone, Debug)]
pub(crate) struct Socket {
    pub(crate) node: NodeId,
    /// The node at the other end, and its start count.
    pub(crate) remote: (NodeId, u64),
    /// `None` at the accepting node until the hello has arrived.
    pub(crate) connection: Option<ConnectionId>,
    /// The frames on their way here, or the end of the connection, each with its earliest arrival.
    pub(crate) incoming: VecDeque<(Instant, Result<PeerFrame, Failure>)>,
    /// When the last of them has left the sender.
    pub(crate) busy_until: Instant,
    /// Whether frames for this end vanish.
    pub(crate) is_black_hole: bool,
}

/// A message that a node has given to a link.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    body: PeerBody,
    pub(crate) number: u64,
    pub(crate) at: Instant,
    pub(crate) stamp: Stamp,
}

#[derive(Clone, Debug)]
pub(crate) struct Connections {
    pub(crate) random: Random,
    pub(crate) settings: Settings,
    pub(crate) sockets: BTreeMap<SocketId, Socket>,
    opened: u64,
    /// The bandwidth of each direction of a connection, unless it is unlimited.
    pub(crate) bytes_per_heartbeat: Option<u32>,
    /// A node whose outgoing directions have a lower bandwidth, and that bandwidth.
    pub(crate) slow_uplink: Option<(NodeId, u32)>,
    /// The pairs in which the first node cannot dial the second, as behind a firewall.
    pub(crate) blocked: BTreeSet<(NodeId, NodeId)>,
    /// The messages that have not arrived, by sending process, recipient and lane. Forwarded writes
    /// have no lane here, because they may overtake each other.
    sent: BTreeMap<(NodeId, u64, NodeId, Option<u8>), VecDeque<Sent>>,
}

impl Connections {
    pub(crate) fn new(options: &Options) -> Self {
        let mut random = Random::new(options.seed, Purpose::Connections);
        let timing = &options.timing;
        let settings = Settings {
            ping_interval: timing.election_timeout_max / 2,
            silence_timeout: timing.election_timeout_max * 3,
            backoff_max: timing.election_timeout_min,
            refused_backoff_max: timing.election_timeout_min,
            piece_bytes_min: random.pick(&[64, 128, 256]),
            ..Settings::new(timing)
        };
        let (nodes, blocked_ppm) = (options.nodes + options.spares, random.pick(&[0, 500_000]));
        let mut blocked = BTreeSet::new();
        for (one, other) in
            (1..=nodes).flat_map(|one| (1..one).map(move |it| (NodeId(one), NodeId(it))))
        {
            if random.chance(blocked_ppm) {
                blocked.insert(random.pick(&[(one, other), (other, one)]));
            }
        }
        let bytes_per_heartbeat = random.pick(&[None, Some(10_000), Some(1_000)]);
        let slow = (NodeId(random.between(1, options.nodes)), random.pick(&[300, 1_000]));
        let slow_uplink = random.pick(&[None, None, Some(slow)]);
        let (sockets, sent) = Default::default();
        Self {
            random,
            settings,
            sockets,
            opened: 0,
            bytes_per_heartbeat,
            slow_uplink,
            blocked,
            sent,
        }
    }

    /// The bandwidth from `node` to each peer in bytes per heartbeat, unless it is unlimited.
    pub(crate) fn bandwidth_from(&self, node: NodeId) -> Option<u32> {
        let slow = self.slow_uplink.filter(|(slow, _)| *slow == node);
        slow.map(|(_, rate)| rate).or(self.bytes_per_heartbeat)
    }

    /// Opens a connection between two processes, and returns the dialing end.
    pub(crate) fn open(
        &mut self,
        from: (NodeId, u64),
        to: (NodeId, u64),
        connection: ConnectionId,
    ) -> SocketId {
        self.opened += 1;
        let id = SocketId(2 * self.opened);
        let socket = |node, remote, connection| Socket {
            node,
            remote,
            connection,
            incoming: VecDeque::new(),
            busy_until: Instant(0),
            is_black_hole: false,
        };
        self.sockets.insert(id, socket(from.0, to, Some(connection)));
        self.sockets.insert(id.other(), socket(to.0, from, None));
        id
    }

    pub(crate) fn find(&self, node: NodeId, connection: ConnectionId) -> Option<SocketId> {
        let mut sockets = self.sockets.iter();
        sockets.find(|(_, it)| it.node == node && it.connection == Some(connection)).map(|it| *it.0)
    }

    /// The sockets that satisfy `filter`.
    pub(crate) fn select(&self, filter: impl Fn(&Socket) -> bool) -> Vec<SocketId> {
        self.sockets.iter().filter(|(_, socket)| filter(socket)).map(|(id, _)| *id).collect()
    }

    /// Whether `node` has exactly one connection with `peer`, which works in both directions.
    pub(crate) fn is_intact(&self, node: NodeId, peer: NodeId) -> bool {
        let works = |id: SocketId| self.sockets.get(&id).is_some_and(|it| !it.is_black_hole);
        let sockets = self.select(|it| (it.node, it.remote.0) == (node, peer));
        matches!(sockets[..], [id] if works(id) && works(id.other()))
    }

    fn lane(&mut self, envelope: &Envelope, start: u64) -> &mut VecDeque<Sent> {
        let Envelope { from, to, body, .. } = envelope;
        // The size decides only the lane of a forwarded write.
        let lane = (!matches!(body, PeerBody::Forward { .. })).then(|| Lane::of(body, 0) as u8);
        self.sent.entry((*from, start, *to, lane)).or_default()
    }

    /// Records that the process with the count `start` has given a message to its link.
    pub(crate) fn on_sent(
        &mut self,
        envelope: &Envelope,
        start: u64,
        number: u64,
        at: Instant,
        stamp: Stamp,
    ) {
        self.lane(envelope, start).push_back(Sent {
            body: envelope.body.clone(),
            number,
            at,
            stamp,
        });
    }

    /// Finds the origin of a message that a link has delivered. It has none if it was altered,
    /// duplicated, or overtaken in its lane.
    pub(crate) fn on_delivered(&mut self, envelope: &Envelope, start: u64) -> Option<Sent> {
        let lane = self.lane(envelope, start);
        if let PeerBody::Forward { .. } = envelope.body {
            return lane.remove(lane.iter().position(|sent| sent.body == envelope.body)?);
        }
        std::iter::from_fn(|| lane.pop_front()).find(|sent| match (&sent.body, &envelope.body) {
            // The link leaves out the writes that it still holds.
            (PeerBody::Inquire { tickets: all }, PeerBody::Inquire { tickets }) => {
                tickets.iter().all(|ticket| all.contains(ticket))
            }
            (sent, delivered) => sent == delivered,
        })
    }
}
