//! The links between a node and its peers, without I/O.
//!
//! Each peer has at most one *link*: a connection that carries messages in both directions.
//! [`Links`] decides when to dial, which connection becomes the link, what is sent next, and when a
//! link has failed. Its driver opens the connections, checks their certificates and moves the
//! frames. A connection must deliver its frames in order, and may end at any time.
//!
//! # The handshake
//!
//! A node dials every member to which it has no link, so one reachable side is enough.
//!
//! ```text
//! dialer                     acceptor
//!    | ------- hello ---------> |    checks the dialer
//!    | <------ hello ---------- |
//!    | --- packet (offer) ----> |    the connection is now the acceptor's link
//!    | <------ packet --------- |    and now the dialer's
//! ```
//!
//! A new link ends all other connections with that peer. If two offers cross, the node with the
//! lower ID declines the one that it receives, so both settle on the connection that it dialed.
//! A hello alone replaces nothing, because it may have waited in a backlog since its sender gave
//! up.
//!
//! # Processes
//!
//! Raft is unsafe if two processes act as one node, or if a node runs on an old copy of its data
//! directory. A second process is therefore refused while the first one responds, and one that has
//! been started no more often than its predecessor is told that its directory is stale. The driver
//! stores each [linked](Output::Linked) process, and [recalls](Links::recall) it after a restart.
//! A [namesake](is_namesake) is the exception, and yields to the process at the member's address.
//!
//! # Non-members
//!
//! A *non-member* is a peer that this node's configuration does not list. It gets a link, because
//! it may be a leader that the node has yet to learn of. But all non-members together may take only
//! the memory of one large message.
//!
//! # The order of forwarded writes
//!
//! Forwarded writes overtake each other: the small ones the large, and those of a light tenant
//! those of a heavy one. None overtakes an earlier [`PeerBody::Withdraw`]. A write that its client
//! has given up therefore never takes effect after a later write through the same node.

mod channel;
mod frame;
mod lane;
mod packet;
mod peer;
#[cfg(test)]
mod tests;
mod trial;
mod window;

pub use frame::PeerFrame;
pub use packet::{Lane, PACKET_BYTES_MAX, Packet, Part, Prefix};

use crate::Envelope;
use crate::Input;
use crate::PeerBody;
use crate::Replica;
use crate::link::packet::{MESSAGE_BYTES_MAX, MESSAGE_OVERHEAD_BYTES};
use peer::Peer;
use raft_kv_consensus::{Configuration, Member};
use raft_kv_protocol::config::Timing;
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId, Process, Term};
use raft_kv_protocol::time::Instant;
use raft_kv_protocol::wire::{Frame, Hello, PeerId, VERSION, negotiate};
use raft_kv_store::capacity::write_bytes_max;
use rand_core::SeedableRng as _;
use rand_pcg::Pcg32;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use trial::Trial;

/// Maximum number of peers that are tracked. It exceeds the size of any cluster.
const PEERS_MAX: usize = 64;

/// The timeouts and sizes of a node's links. Nodes need not agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Raft's heartbeat interval. A link aims to delay an urgent message by no more than this.
    pub heartbeat_interval: Duration,
    /// How often a link is pinged.
    pub ping_interval: Duration,
    /// A link has failed when nothing has arrived on it for this long.
    pub silence_timeout: Duration,
    /// The longest backoff between two dials, before a jitter of 50 %.
    pub backoff_max: Duration,
    /// The same after a dial that was [refused](Failure::Refused).
    pub refused_backoff_max: Duration,
    /// A forwarded write is dropped if it has waited this long for its turn. Otherwise an
    /// overloaded link would carry only writes that their clients have given up on.
    pub forward_wait_max: Duration,
    /// The size of a piece on a slow or idle link, in bytes.
    pub piece_bytes_min: usize,
    /// The size of the largest message that this node receives, in bytes.
    pub message_bytes_max: usize,
}

impl Settings {
    /// The settings of a real node. At 256 kbit/s, its smallest piece takes 128 ms.
    pub fn new(timing: &Timing) -> Self {
        Self {
            heartbeat_interval: timing.heartbeat_interval,
            ping_interval: Duration::from_millis(500),
            silence_timeout: Duration::from_secs(3).max(timing.election_timeout_max),
            backoff_max: Duration::from_millis(250),
            refused_backoff_max: Duration::from_millis(250),
            forward_wait_max: timing.request_timeout / 2,
            piece_bytes_min: 4 << 10,
            message_bytes_max: MESSAGE_BYTES_MAX,
        }
    }

    /// Bounds the messages by what a node with this capacity can hold. The cluster's capacity is no
    /// larger, so no node admits a write that this one cannot receive.
    #[must_use]
    pub fn with_capacity(self, bytes: u64) -> Self {
        Self { message_bytes_max: write_bytes_max(Some(bytes)) + MESSAGE_OVERHEAD_BYTES, ..self }
    }

    /// Redials sooner if all peers are on this machine, where a refused dial costs next to nothing.
    /// A sole member that [expects no peer](crate::lifecycle::Flags::expects_no_peer) waits only
    /// for [`Settings::redial_delay_max`], and this leaves most of that time for a busy machine.
    #[must_use]
    pub fn with_local_peers(self, are_local: bool) -> Self {
        let divisor = if are_local { 5 } else { 1 };
        Self { refused_backoff_max: self.backoff_max / divisor, ..self }
    }

    /// The time from a dial to the end of its handshake, which takes five round trips with TLS.
    pub(crate) fn handshake_timeout(&self) -> Duration {
        2 * self.silence_timeout
    }

    /// The longest pause between two dials. An empty node waits for it before it bootstraps a
    /// cluster, so that the members of an existing one can reach it first.
    pub fn redial_delay_max(&self) -> Duration {
        self.backoff_max * 3 / 2
    }
}

/// Identifies a connection. Whatever the driver reports about one that has ended is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId {
    /// The node at its other end.
    pub peer: NodeId,
    number: u64,
}

/// Why a connection has ended, or could not be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The peer's host is up, and nothing listens on its port.
    Refused,
    /// Any other fault of the network, described for a person.
    Network(String),
    /// One side has rejected the other, which usually needs an operator.
    Rejected(Error),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused => f.write_str("connection refused"),
            Self::Network(reason) => f.write_str(reason),
            Self::Rejected(error) => error.fmt(f),
        }
    }
}

/// What the driver of [`Links`] must do or may report, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "nearly every output is a step")]
pub enum Output {
    /// Open a connection to this `host:port`, and verify the host's certificate. Report a failure
    /// with [`Links::closed`].
    Dial(ConnectionId, String),
    /// Close a connection, after a goodbye with this error if there is one.
    Close(ConnectionId, Option<Error>),
    /// Step the replica with this input.
    Step(Input),
    /// There is a new link to this process.
    Linked(PeerId),
    /// The link to a peer has ended, or a dial has failed.
    Unlinked(NodeId, Failure),
    /// A peer has answered a ping after this time.
    RoundTrip(NodeId, Duration),
    /// This peer says that it has seen a later start of this node's data directory. The driver
    /// [reports](crate::lifecycle::Event::OlderCopy) that.
    StaleDirectory(NodeId),
}

/// The links of one process. After each call that changes them, the driver handles the
/// [outputs](Self::take_outputs), and sends the frames of the [ready](Self::ready) connections.
#[derive(Clone, Debug)]
pub struct Links {
    local: Local,
    peers: BTreeMap<NodeId, Peer>,
    /// The term of the queued messages, and whether this node sent them as its leader.
    role: (Term, bool),
    trial: Trial,
}

/// Whether a process with the ID of `member` has neither its address nor its data directory. It may
/// be left from an earlier cluster with the same ID, and must not keep the member from its link.
pub fn is_namesake(member: &Member, address: &str, incarnation: Incarnation) -> bool {
    member.address != address && member.incarnation != incarnation
}

/// What the links to all peers share.
#[derive(Clone, Debug)]
struct Local {
    settings: Settings,
    cluster: ClusterId,
    identity: PeerId,
    cluster_version: u32,
    rng: Pcg32,
    last_connection: u64,
    outputs: Vec<Output>,
}

impl Links {
    /// Creates the links of the process `identity`, whose field `to` is ignored.
    pub fn new(settings: Settings, cluster: ClusterId, identity: PeerId) -> Self {
        let local = Local {
            settings,
            cluster,
            rng: Pcg32::seed_from_u64(identity.start.0 ^ identity.node.0.rotate_right(8)),
            identity,
            cluster_version: 0,
            last_connection: 0,
            outputs: Vec::new(),
        };
        Self { local, peers: BTreeMap::new(), role: (Term(0), false), trial: Trial::default() }
    }

    /// Tells the links of the process of `node` that had the latest link before this one started.
    pub fn recall(&mut self, node: NodeId, process: Process) {
        if node != self.local.identity.node && self.peers.len() < PEERS_MAX {
            let peer =
                self.peers.entry(node).or_insert_with(|| Peer::new(node, self.local.settings));
            peer.recalled = Some(process);
        }
    }

    /// Announces another capacity in the hellos from now on, and accepts the messages that it
    /// allows on new connections.
    pub fn set_capacity(&mut self, bytes: u64) {
        let Local { identity, settings, .. } = &mut self.local;
        identity.capacity_bytes = Some(bytes);
        let allowed_bytes = settings.with_capacity(bytes).message_bytes_max;
        settings.message_bytes_max = settings.message_bytes_max.max(allowed_bytes);
    }

    /// Sets whom to dial. A link outlasts a removal or a change of address, so that the peer can
    /// learn of it.
    pub fn set_members(&mut self, configuration: &Configuration) {
        let own_id = self.local.identity.node;
        for id in configuration.members.keys().filter(|id| **id != own_id) {
            self.peers.entry(*id).or_insert_with(|| Peer::new(*id, self.local.settings));
        }
        for (id, peer) in &mut self.peers {
            peer.member = configuration.members.get(id).cloned();
        }
    }

    /// Queues the messages of `replica`. Those for a peer without a
    /// link are dropped. Call it with all effects of the replica, even without messages.
    ///
    /// A change of term or leadership cancels the entries and writes that are still queued. Their
    /// recipient would ignore them, or would keep following a leader that has stepped down.
    pub fn send(&mut self, now: Instant, replica: &Replica, envelopes: Vec<Envelope>) {
        let raft = replica.raft();
        self.local.cluster_version = replica.cluster_version();
        let role = (raft.term(), raft.leader() == Some(raft.id()));
        if std::mem::replace(&mut self.role, role) != role {
            self.peers.values_mut().for_each(Peer::cancel_data);
            self.trial = Trial::default();
        }
        for Envelope { to, body, .. } in envelopes {
            let Some(peer) = self.peers.get_mut(&to) else { continue };
            match (peer.channel(), body) {
                (Some(channel), body) => channel.push(now, body),
                // The next link would continue that write.
                (None, PeerBody::Withdraw { ticket }) => peer.withdraw(ticket),
                (None, _) => {}
            }
        }
        self.trial.poll(now, &self.local.settings, raft, &mut self.peers);
    }

    /// Returns the process that `hello` claims to be from. The driver must check that claim against
    /// the connection's certificate. The process need not be a member: a node that joins has no
    /// configuration yet, and so cannot know the leader that adds it.
    ///
    /// # Errors
    /// The hello is from a client, another cluster or an incompatible build, or for another node.
    pub fn check_hello(&self, hello: Hello) -> Result<PeerId, Error> {
        self.local.check_hello(hello)
    }

    /// Checks whether `process` may act as its node. A starting node asks this before it writes to
    /// its disk.
    ///
    /// # Errors
    /// - [`Error::NodeTaken`] if the link to another process may be alive. That link is pinged, so
    ///   a successor that asks again is accepted within a few heartbeats.
    /// - [`Error::OlderCopy`] if it runs on a stale copy of its data directory.
    pub fn check_process(&mut self, now: Instant, process: &PeerId) -> Result<(), Error> {
        self.peers.get_mut(&process.node).map_or(Ok(()), |peer| peer.check_process(now, process))
    }

    /// Takes over a connection on which `process` has sent a [valid](Self::check_hello) hello.
    ///
    /// # Errors
    /// [`Error::NodeTaken`] as for [`Links::check_process`], or [`Error::Overloaded`] if there are
    /// too many peers.
    pub fn accept(&mut self, now: Instant, process: PeerId) -> Result<ConnectionId, Error> {
        let id = process.node;
        self.peers.get_mut(&id).map_or(Ok(()), |peer| peer.check_vacancy(now, &process))?;
        if !self.peers.contains_key(&id) && self.peers.len() >= PEERS_MAX {
            // A long-lived cluster goes through many node IDs.
            let evicted = self.peers.extract_if(.., |_, peer| peer.is_unused()).next();
            evicted.ok_or(Error::Overloaded { retry_after_ms: 1_000 })?;
        }
        let peer = self.peers.entry(id).or_insert_with(|| Peer::new(id, self.local.settings));
        Ok(peer.accept(&mut self.local, now, process))
    }

    /// Handles a frame that has arrived on `connection`.
    pub fn receive(&mut self, now: Instant, connection: ConnectionId, frame: PeerFrame) {
        let Some(peer) = self.peers.get_mut(&connection.peer) else { return };
        peer.receive(&mut self.local, now, connection, frame);
        if peer.non_member_memory() == 0 {
            return;
        }
        // The limit leaves room for the small lanes.
        let memory: usize = self.peers.values().map(Peer::non_member_memory).sum();
        if memory > self.local.settings.message_bytes_max + (1 << 20)
            && let Some(peer) = self.peers.get_mut(&connection.peer)
        {
            let error = Error::Overloaded { retry_after_ms: 1_000 };
            peer.end(
                &mut self.local,
                now,
                connection,
                Failure::Rejected(error.clone()),
                Some(error),
            );
        }
    }

    /// Reports that `connection` has ended, or could not be opened.
    pub fn closed(&mut self, now: Instant, connection: ConnectionId, failure: Failure) {
        if let Some(peer) = self.peers.get_mut(&connection.peer) {
            peer.end(&mut self.local, now, connection, failure, None);
        }
    }

    /// The connections that may have a frame to send.
    pub fn ready(&self) -> impl Iterator<Item = ConnectionId> {
        self.peers.values().flat_map(Peer::ready)
    }

    /// Takes the next frame for `connection`. Call it only once the connection has accepted the
    /// previous frame, so that an urgent message can still overtake what is queued.
    pub fn next_frame(&mut self, now: Instant, connection: ConnectionId) -> Option<PeerFrame> {
        self.peers.get_mut(&connection.peer)?.next_frame(&self.local, now, connection)
    }

    /// Dials, pings and times out, as far as that is due. Pass on the frames that have arrived
    /// first: after a pause of the process, they show that its links are alive.
    pub fn wake(&mut self, now: Instant) {
        self.peers.values_mut().for_each(|peer| peer.wake(&mut self.local, now));
    }

    /// The latest time at which the driver must call [`Links::wake`].
    pub fn deadline(&self) -> Instant {
        self.peers.values().map(Peer::deadline).min().unwrap_or(Instant::MAX)
    }

    /// Takes the outputs of all calls so far.
    pub fn take_outputs(&mut self) -> impl Iterator<Item = Output> {
        self.local.outputs.drain(..)
    }

    /// Whether there is a link to `node`.
    pub fn is_linked(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(Peer::is_linked)
    }

    /// The process of `node` that had the latest link.
    pub fn process_of(&self, node: NodeId) -> Option<&PeerId> {
        self.peers.get(&node)?.process()
    }
}

impl Local {
    fn new_connection(&mut self, peer: NodeId) -> ConnectionId {
        self.last_connection += 1;
        ConnectionId { peer, number: self.last_connection }
    }

    /// How this process introduces itself to the node `to`.
    fn process(&self, to: NodeId) -> PeerId {
        PeerId { to, ..self.identity.clone() }
    }

    fn hello(&self, to: NodeId) -> Frame {
        let peer = Some(self.process(to));
        Frame::Hello(Hello { version: VERSION, cluster: Some(self.cluster), peer })
    }

    fn check_hello(&self, Hello { version, cluster, peer }: Hello) -> Result<PeerId, Error> {
        let denied = |reason: String| Err(Error::Denied { reason });
        let own_id = self.identity.node;
        if let Some(want) = cluster.filter(|cluster| *cluster != self.cluster) {
            return Err(Error::ClusterMismatch { have: self.cluster, want });
        }
        let Some(peer) = peer else {
            return denied("this endpoint is for peers; clients connect to /v1/client".to_owned());
        };
        if cluster.is_none() {
            return denied("the hello has no cluster id; a peer must send one".to_owned());
        }
        if peer.to != own_id {
            let to = peer.to;
            return denied(format!("this is node {own_id}, not node {to}; check the addresses"));
        }
        if peer.node == own_id {
            return denied(format!("node {own_id} is this node; give each node its own --id"));
        }
        if negotiate(version).is_none() {
            return Err(Error::VersionMismatch { have: VERSION, want: version });
        }
        let (supported, required) = (peer.cluster_version_max, self.cluster_version);
        if supported < required {
            let reason = ConfChangeError::TooOld { node: peer.node, supported, required };
            return Err(Error::Refused { reason });
        }
        Ok(peer)
    }
}

/// The error for a peer that breaks the link's protocol.
fn violation(what: &str) -> Error {
    Error::Invalid { reason: format!("{what}; see raft-cli manual formats") }
}
