//! The sending ends of the connections to the other nodes: to every member of the configuration, and to
//! whoever dialled us, who waits for an answer.

use crate::node::Node;
use crate::transport::dial::{self, Batch, Whereabouts};
use raft_core::id::{Index, NodeId};
use raft_core::raft::membership::Configuration;
use raft_core::raft::message::Body;
use raft_core::replica::{Envelope, PeerBody};
use raft_core::request::Request;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// Batches that wait for a slow connection. A batch that finds no room is dropped: Raft sends again.
const QUEUE_BATCHES_MAX: usize = 128;

/// What is long and waits for a slow connection of its own; the core has little of it under way.
const BULK_BATCHES_MAX: usize = 64;

/// Clients' writes with longer values, in bytes, are passed on beside Raft's messages: on a slow link a leader would hear no
/// answer before they have come through.
const LONG_VALUE_BYTES: usize = 16 << 10;

/// How long a node that is no member is dialled after it was connected last: long enough to tell one
/// that was removed, short enough to forget it.
const LEAVER_KEPT: Duration = Duration::from_secs(10);

/// Most nodes that are dialled though they are no members.
const STRANGERS_MAX: usize = 16;

/// The links of a node.
#[derive(Debug)]
pub struct Links {
    node: Arc<Node>,
    links: BTreeMap<NodeId, Link>,
    /// When to look for links that nobody needs any more.
    look_at: Instant,
}

#[derive(Debug)]
struct Link {
    address: String,
    /// Where the node says that it is.
    said: watch::Sender<String>,
    queue: mpsc::Sender<Batch>,
    bulk: mpsc::Sender<Batch>,
    /// Ends with the link.
    _tasks: JoinSet<()>,
    /// For a node that is no member: when it is no longer dialled.
    ends_at: Option<Instant>,
}

impl Links {
    /// No links yet.
    pub fn new(node: &Arc<Node>) -> Self {
        Self { node: node.clone(), links: BTreeMap::new(), look_at: Instant::now() }
    }

    /// Dials the members of a configuration. One that left it is dialled a little longer.
    pub fn follow(&mut self, configuration: &Configuration) {
        for (id, link) in &mut self.links {
            if !configuration.members.contains_key(id) {
                link.ends_at.get_or_insert_with(|| Instant::now() + LEAVER_KEPT);
            }
        }
        for member in configuration.members.values() {
            if member.id == self.node.identity.node {
                continue;
            }
            match self.links.get_mut(&member.id) {
                Some(link) if link.address == member.address => link.ends_at = None,
                _ => {
                    let link = Link::start(&self.node, member.id, &member.address, None);
                    self.links.insert(member.id, link);
                }
            }
        }
    }

    /// Dials a node that said hello, if it is not dialled already: it waits for an answer.
    pub fn answer(&mut self, id: NodeId, address: &str) {
        let ends_at = Instant::now() + LEAVER_KEPT;
        match self.links.get_mut(&id) {
            // A member is where the configuration says, or has moved, and this node has yet to learn of it.
            Some(Link { ends_at: None, said, .. }) => drop(said.send_replace(address.to_owned())),
            Some(link) if link.address == address => link.ends_at = Some(ends_at),
            known => {
                let is_new = known.is_none();
                let strangers = self.links.values().filter(|link| link.ends_at.is_some());
                if !is_new || strangers.count() < STRANGERS_MAX {
                    let link = Link::start(&self.node, id, address, Some(ends_at));
                    self.links.insert(id, link);
                }
            }
        }
    }

    /// Sends each envelope to its node, in one batch for each; drops what finds no room.
    pub fn send(&mut self, mut envelopes: Vec<Envelope>) {
        let now = Instant::now();
        self.drop_those_that_ended(now);
        for (id, Link { queue, bulk, .. }) in &self.links {
            let mut batch: Vec<Envelope> =
                envelopes.extract_if(.., |envelope| envelope.to == *id).collect();
            let aside = take_aside(&mut batch);
            if !batch.is_empty() {
                let _ = queue.try_send((batch, now));
            }
            if !aside.is_empty() {
                let _ = bulk.try_send((aside, now));
            }
        }
    }

    /// Looks now and then which links have come to their end.
    fn drop_those_that_ended(&mut self, now: Instant) {
        if now < self.look_at {
            return;
        }
        self.look_at = now + LEAVER_KEPT / 10;
        self.links.retain(|id, link| {
            if link.ends_at.is_some() && self.node.seats.is_taken(*id) {
                link.ends_at = Some(now + LEAVER_KEPT);
            }
            link.ends_at.is_none_or(|end| end > now)
        });
        for (id, link) in &mut self.links {
            // A task ends only where the system had no thread to look a name up with.
            if link.queue.is_closed() || link.bulk.is_closed() {
                *link = Link::start(&self.node, *id, &link.address, link.ends_at);
            }
        }
    }
}

impl Link {
    fn start(node: &Arc<Node>, id: NodeId, address: &str, ends_at: Option<Instant>) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_BATCHES_MAX);
        let (bulk, long) = mpsc::channel(BULK_BATCHES_MAX);
        let (said, hears) = watch::channel(address.to_owned());
        let place =
            Whereabouts { address: address.to_owned(), said: hears, reached: Arc::default() };
        let mut tasks = JoinSet::new();
        tasks.spawn(dial::keep_connected(node.clone(), id, place.clone(), waiting));
        tasks.spawn(dial::carry_long(node.clone(), id, place, long));
        Self { address: address.to_owned(), said, queue, bulk, _tasks: tasks, ends_at }
    }
}

/// Takes out what goes on the second connection: what is long, except entries, which must stay in order. There it is the
/// heartbeat that steps aside: the one that asks for nothing, which the core adds when the usual one may be held up.
fn take_aside(batch: &mut Vec<Envelope>) -> Vec<Envelope> {
    let replicates = batch.iter().any(|envelope| asks_for_nothing(envelope) == Some(false));
    let overtakes = |envelope: &Envelope| replicates && asks_for_nothing(envelope) == Some(true);
    batch.extract_if(.., |envelope| is_long(envelope) || overtakes(envelope)).collect()
}

/// Whether an AppendEntries fits every log and adds nothing; `None` for other messages.
fn asks_for_nothing(envelope: &Envelope) -> Option<bool> {
    let PeerBody::Raft(message) = &envelope.body else { return None };
    let Body::AppendEntries { prev, entries, .. } = &message.body else { return None };
    Some(prev.index == Index(0) && entries.is_empty())
}

/// Whether it goes on the connection for what is long.
pub fn is_long(envelope: &Envelope) -> bool {
    match &envelope.body {
        PeerBody::Raft(message) => matches!(message.body, Body::InstallSnapshot { .. }),
        PeerBody::Forward { request, .. } => match &**request {
            Request::Write { write, .. } => {
                write.value().is_some_and(|value| value.len() > LONG_VALUE_BYTES)
            }
            _ => false,
        },
        PeerBody::Forwarded { .. } => false,
    }
}
