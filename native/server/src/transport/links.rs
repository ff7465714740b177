//! Outbound queues: one link to each member of the configuration, and to each non-member that has
//! connected to this node and expects responses.

use crate::transport::LocalNode;
use crate::transport::dial::{self, Batch, PeerAddress, is_bulk};
use raft_core::id::{Index, NodeId};
use raft_core::raft::membership::Configuration;
use raft_core::raft::message::Body;
use raft_core::replica::{Envelope, PeerBody};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// Capacity of a link's main queue. A batch that does not fit is dropped, and Raft retransmits.
const QUEUE_BATCHES_MAX: usize = 128;

/// Capacity of a link's bulk queue. It fits the core's window of forwarded writes.
const BULK_BATCHES_MAX: usize = 512;

/// How long a link to a non-member is kept after that node was last connected: long enough for a
/// removed node to learn of its removal.
const NON_MEMBER_TTL: Duration = Duration::from_secs(10);

/// Maximum number of links to non-members.
const NON_MEMBERS_MAX: usize = 16;

/// The outbound links of a node.
#[derive(Debug)]
pub(crate) struct Links {
    node: Arc<LocalNode>,
    links: BTreeMap<NodeId, Link>,
    /// When to next check for expired and failed links.
    next_sweep: Instant,
}

#[derive(Debug)]
struct Link {
    address: String,
    /// The address that the peer advertised in its latest hello.
    advertised: watch::Sender<String>,
    queue: mpsc::Sender<Batch>,
    bulk: mpsc::Sender<Batch>,
    /// Dropping the link aborts these tasks.
    _tasks: JoinSet<()>,
    /// When the link expires. `None` for members.
    expires_at: Option<Instant>,
}

impl Links {
    /// Creates an empty set of links.
    pub(crate) fn new(node: &Arc<LocalNode>) -> Self {
        Self { node: node.clone(), links: BTreeMap::new(), next_sweep: Instant::now() }
    }

    /// Opens links to the members of `configuration`. Links to former members expire after a while.
    pub(crate) fn set_members(&mut self, configuration: &Configuration) {
        for (id, link) in &mut self.links {
            if !configuration.members.contains_key(id) {
                link.expires_at.get_or_insert_with(|| Instant::now() + NON_MEMBER_TTL);
            }
        }
        for member in configuration.members.values() {
            if member.id == self.node.identity.node {
                continue;
            }
            match self.links.get_mut(&member.id) {
                Some(link) if link.address == member.address => link.expires_at = None,
                previous => {
                    let link = Link::start(&self.node, member.id, &member.address, None);
                    // A member runs at its old address until it restarts, and the change of its
                    // address may need its acknowledgement to commit.
                    if let Some(previous) = previous {
                        link.advertised.send_replace(previous.advertised.borrow().clone());
                    }
                    self.links.insert(member.id, link);
                }
            }
        }
    }

    /// Handles a peer's hello: makes sure that there is a link on which to respond.
    pub(crate) fn peer_connected(&mut self, id: NodeId, address: &str) {
        let expires_at = Instant::now() + NON_MEMBER_TTL;
        match self.links.get_mut(&id) {
            // A member may have moved, in a configuration that this node has not received yet.
            Some(Link { expires_at: None, advertised, .. }) => {
                advertised.send_replace(address.to_owned());
            }
            Some(link) if link.address == address => link.expires_at = Some(expires_at),
            known => {
                let is_new = known.is_none();
                let non_members = self.links.values().filter(|link| link.expires_at.is_some());
                if !is_new || non_members.count() < NON_MEMBERS_MAX {
                    let link = Link::start(&self.node, id, address, Some(expires_at));
                    self.links.insert(id, link);
                }
            }
        }
    }

    /// Queues the envelopes, as one batch per recipient and connection. Never blocks: a batch is
    /// dropped if its queue is full.
    pub(crate) fn send(&mut self, mut envelopes: Vec<Envelope>) {
        let now = Instant::now();
        self.sweep(now);
        let stale_at = now + self.node.inbox.timing().request_timeout / 2;
        for (id, Link { queue, bulk, .. }) in &self.links {
            let mut batch: Vec<Envelope> =
                envelopes.extract_if(.., |envelope| envelope.to == *id).collect();
            let bulk_batch = take_bulk(&mut batch);
            if !batch.is_empty() {
                let _ = queue.try_send((batch, stale_at));
            }
            if !bulk_batch.is_empty() {
                let _ = bulk.try_send((bulk_batch, stale_at));
            }
        }
    }

    /// Removes expired links and restarts failed ones, at most once per second.
    fn sweep(&mut self, now: Instant) {
        if now < self.next_sweep {
            return;
        }
        self.next_sweep = now + NON_MEMBER_TTL / 10;
        self.links.retain(|id, link| {
            if link.expires_at.is_some() && self.node.peers.is_connected(*id) {
                link.expires_at = Some(now + NON_MEMBER_TTL);
            }
            link.expires_at.is_none_or(|expiry| expiry > now)
        });
        for (id, link) in &mut self.links {
            // A task ends only if it panics, when no thread can be spawned for a DNS lookup.
            if link.queue.is_closed() || link.bulk.is_closed() {
                *link = Link::start(&self.node, *id, &link.address, link.expires_at);
            }
        }
    }
}

impl Link {
    fn start(
        node: &Arc<LocalNode>,
        id: NodeId,
        address: &str,
        expires_at: Option<Instant>,
    ) -> Self {
        let (queue, queue_receiver) = mpsc::channel(QUEUE_BATCHES_MAX);
        let (bulk, bulk_receiver) = mpsc::channel(BULK_BATCHES_MAX);
        let (advertised, advertised_receiver) = watch::channel(address.to_owned());
        let peer = PeerAddress {
            address: address.to_owned(),
            advertised: advertised_receiver,
            connected: Arc::default(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(dial::run_main(node.clone(), id, peer.clone(), queue_receiver));
        tasks.spawn(dial::run_bulk(node.clone(), id, peer, bulk_receiver));
        Self { address: address.to_owned(), advertised, queue, bulk, _tasks: tasks, expires_at }
    }
}

/// Removes and returns the envelopes for the bulk connection.
///
/// Entries never go there, however large, because they must stay in order. Instead, the core adds
/// an empty heartbeat when the regular one may be stuck behind entries, and that one is diverted.
fn take_bulk(batch: &mut Vec<Envelope>) -> Vec<Envelope> {
    let replicates = batch.iter().any(|envelope| is_empty_heartbeat(envelope) == Some(false));
    let overtakes = |envelope: &Envelope| replicates && is_empty_heartbeat(envelope) == Some(true);
    batch.extract_if(.., |envelope| is_bulk(envelope) || overtakes(envelope)).collect()
}

/// Whether an AppendEntries matches any log and carries no entries. `None` for other messages.
fn is_empty_heartbeat(envelope: &Envelope) -> Option<bool> {
    let PeerBody::Raft(message) = &envelope.body else { return None };
    let Body::AppendEntries { prev, entries, .. } = &message.body else { return None };
    Some(prev.index == Index(0) && entries.is_empty())
}
