//! Whether the other members respond, and how quickly.

use crate::metrics::histogram::Histogram;
use raft_core::id::NodeId;
use raft_core::request::Status;
use raft_core::telemetry::bundle::PeerStatus;
use raft_core::telemetry::history::HistoryEvent;
use raft_core::time::micros;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The number of pings whose median is reported.
const PINGS_MAX: usize = 9;

/// How long a new member may take to be reached before it counts as lost.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

/// The contact with each peer. The outbound connections report to it, and the driver polls it.
#[derive(Debug, Default)]
pub struct Peers(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    connections: BTreeMap<NodeId, Connection>,
    members: BTreeMap<NodeId, Contact>,
    traffic: BTreeMap<NodeId, Arc<Traffic>>,
}

/// Totals over all connections with one peer. Each connection keeps a reference, and needs no lock.
#[derive(Debug, Default)]
pub struct Traffic {
    /// The size of the messages to the peer.
    pub sent_bytes: AtomicU64,
    /// The size of the messages from the peer.
    pub received_bytes: AtomicU64,
    /// How often the main connection has ended, or could not be opened.
    pub failures: AtomicU64,
    /// The round trips of all pings.
    pub round_trips: Histogram,
}

/// An open outbound connection.
#[derive(Debug)]
struct Connection {
    /// The time of the handshake or of the last pong.
    heard_at: Instant,
    round_trips: VecDeque<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contact {
    /// The member has not been reached since it became known at this time.
    New(Instant),
    Up,
    /// The member was last found to be unreachable at this time.
    Lost(Instant),
}

/// Marks a peer as connected until it is dropped.
#[derive(Debug)]
pub struct Connected<'a> {
    peers: &'a Peers,
    node: NodeId,
}

impl Peers {
    /// Records that the main connection to `node` is open.
    pub fn connected(&self, node: NodeId) -> Connected<'_> {
        let connection = Connection { heard_at: Instant::now(), round_trips: VecDeque::new() };
        self.lock().connections.insert(node, connection);
        Connected { peers: self, node }
    }

    /// The totals for `node`. They are kept while it is a member or has a connection.
    pub fn traffic(&self, node: NodeId) -> Arc<Traffic> {
        self.lock().traffic.entry(node).or_default().clone()
    }

    /// The totals for the other members, as of the last poll.
    pub fn traffic_of_members(&self) -> Vec<(NodeId, Arc<Traffic>)> {
        let Table { members, traffic, .. } = &mut *self.lock();
        members.keys().map(|node| (*node, traffic.entry(*node).or_default().clone())).collect()
    }

    /// Decides which members are up, and returns the changes. A leader also counts a follower as
    /// lost after `silence` without a response, which is sooner than its connection times out.
    pub fn poll(&self, status: &Status, silence: Duration, now: Instant) -> Vec<HistoryEvent> {
        let Table { connections, members, traffic } = &mut *self.lock();
        members.retain(|node, _| status.configuration.members.contains_key(node));
        traffic.retain(|node, it| members.contains_key(node) || Arc::strong_count(it) > 1);
        let mut changes = Vec::new();
        for &node in status.configuration.members.keys().filter(|node| **node != status.node) {
            let follower = status.followers.iter().find(|follower| follower.node == node);
            let last_contact = follower.and_then(|it| it.last_contact_ms);
            let responds = last_contact.map(|ms| Duration::from_millis(ms) <= silence);
            let contact = members.entry(node).or_insert(Contact::New(now));
            let is_up = match (connections.get(&node), responds, *contact) {
                (None, ..) => false,
                (Some(_), Some(responds), _) => responds,
                // A dead connection stays open for a while, so it proves nothing by itself.
                (Some(connection), None, Contact::Lost(at)) => connection.heard_at > at,
                (Some(_), None, _) => true,
            };
            match (*contact, is_up) {
                (Contact::Lost(_), true) => changes.push(HistoryEvent::PeerBack { node }),
                (Contact::New(at), false) if now < at + FIRST_CONTACT_TIMEOUT => continue,
                (Contact::New(_) | Contact::Up, false) => {
                    changes.push(HistoryEvent::PeerLost { node });
                }
                _ => {}
            }
            *contact = if is_up { Contact::Up } else { Contact::Lost(now) };
        }
        changes
    }

    /// The other members, as of the last poll.
    pub fn statuses(&self) -> Vec<PeerStatus> {
        let table = self.lock();
        let status = |(node, contact): (&NodeId, &Contact)| {
            let pings = table.connections.get(node).into_iter().flat_map(|it| &it.round_trips);
            let mut pings: Vec<Duration> = pings.copied().collect();
            pings.sort_unstable();
            let round_trip_us = pings.get(pings.len().saturating_sub(1) / 2).copied().map(micros);
            PeerStatus { node: *node, is_up: *contact == Contact::Up, round_trip_us }
        };
        table.members.iter().map(status).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connected<'_> {
    /// Records the pong for a ping that was sent at `sent_at`.
    pub fn record_pong(&self, sent_at: Instant, now: Instant) {
        self.peers.traffic(self.node).round_trips.record(now - sent_at, 1);
        if let Some(connection) = self.peers.lock().connections.get_mut(&self.node) {
            connection.heard_at = now;
            connection.round_trips.push_front(now - sent_at);
            connection.round_trips.truncate(PINGS_MAX);
        }
    }
}

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        self.peers.lock().connections.remove(&self.node);
    }
}
