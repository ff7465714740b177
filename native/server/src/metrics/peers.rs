//! Whether the other members respond, and how quickly.

use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::Status;
use raft_kv_protocol::telemetry::bundle::PeerStatus;
use raft_kv_protocol::telemetry::node_history::NodeEvent;
use raft_kv_protocol::time::micros;
use raft_kv_replica::link::Failure;
use raft_kv_system::histogram::Histogram;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The number of pings whose median is reported.
const PINGS_MAX: usize = 9;

/// How long a new member may take to be reached before it counts as lost.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

/// The contact with each peer. The links report to it, and the driver polls it.
#[derive(Debug, Default)]
pub struct Peers(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    connections: BTreeMap<NodeId, Connection>,
    members: BTreeMap<NodeId, Contact>,
    traffic: BTreeMap<NodeId, Arc<Traffic>>,
    /// The peers without a link, each with the rejection that has caused that, if any.
    outages: BTreeMap<NodeId, Option<Error>>,
}

/// Totals over all connections with one peer. Each connection keeps a reference, and needs no lock.
#[derive(Debug, Default)]
pub struct Traffic {
    /// The size of the messages to the peer.
    pub sent_bytes: AtomicU64,
    /// The size of the messages from the peer.
    pub received_bytes: AtomicU64,
    /// How often the link has ended, or could not be opened.
    pub failures: AtomicU64,
    /// The round trips of all pings.
    pub round_trips: Histogram,
}

/// A link.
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

impl Peers {
    /// Records a new link to `node`.
    pub fn on_linked(&self, node: NodeId) {
        let connection = Connection { heard_at: Instant::now(), round_trips: VecDeque::new() };
        let mut table = self.lock();
        table.connections.insert(node, connection);
        table.outages.remove(&node);
    }

    /// Records that the link to `node` has ended, or a dial has failed. Returns whether that is
    /// news: all faults of the network count as one outage, but each distinct rejection as another.
    pub fn on_unlinked(&self, node: NodeId, failure: &Failure) -> bool {
        self.traffic(node).failures.fetch_add(1, Ordering::Relaxed);
        let rejection = if let Failure::Rejected(it) = failure { Some(it.clone()) } else { None };
        let mut table = self.lock();
        table.connections.remove(&node);
        table.outages.insert(node, rejection.clone()) != Some(rejection)
    }

    /// Records that `node` has answered a ping after `round_trip`.
    pub fn on_round_trip(&self, node: NodeId, round_trip: Duration) {
        self.traffic(node).round_trips.record(round_trip, 1);
        if let Some(connection) = self.lock().connections.get_mut(&node) {
            connection.heard_at = Instant::now();
            connection.round_trips.push_front(round_trip);
            connection.round_trips.truncate(PINGS_MAX);
        }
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
    pub fn poll(&self, status: &Status, silence: Duration, now: Instant) -> Vec<NodeEvent> {
        let Table { connections, members, traffic, outages } = &mut *self.lock();
        outages.retain(|node, _| status.configuration.members.contains_key(node));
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
                (Contact::Lost(_), true) => changes.push(NodeEvent::PeerBack { node }),
                (Contact::New(at), false) if now < at + FIRST_CONTACT_TIMEOUT => continue,
                (Contact::New(_) | Contact::Up, false) => {
                    changes.push(NodeEvent::PeerLost { node });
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
