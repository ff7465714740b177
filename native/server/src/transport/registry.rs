//! Tracks which process of each peer is connected to this node.
//!
//! A process is one start of one incarnation of a data directory. Raft is unsafe if two processes
//! act as the same node, or if a node runs from a stale copy of its directory, so the registry
//! rejects both.

use crate::transport::SILENCE_TIMEOUT;
use raft_core::error::Error;
use raft_core::id::{NodeId, Process};
use raft_core::wire::PeerId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot};

/// A process that was active within this time counts as alive. Peers ping more often than this.
pub(crate) const ALIVE_TIMEOUT: Duration = SILENCE_TIMEOUT.checked_div(2).unwrap();

/// Maximum number of peers tracked. It exceeds any cluster's size; further peers are rejected.
const PEERS_MAX: usize = 64;

/// The registry of inbound peer connections. Its lock is only ever held briefly.
#[derive(Debug, Default)]
pub struct PeerRegistry {
    table: Arc<Mutex<Table>>,
}

#[derive(Debug, Default)]
struct Table {
    nodes: BTreeMap<NodeId, Peer>,
    /// Numbers the connections, so that a closing one does not unregister its replacement.
    next_connection_id: u64,
}

#[derive(Debug, Default)]
struct Peer {
    /// The latest process that sent Raft messages, as opposed to only a hello.
    last_process: Option<Process>,
    /// The main connection and the bulk connection.
    connections: [Option<Connection>; 2],
    /// Notified when the peer connects, which means that it is up and worth dialing.
    connected: Arc<Notify>,
}

#[derive(Debug)]
struct Connection {
    process: Process,
    id: u64,
    last_active: Instant,
    /// Dropped when the connection is replaced, which tells its task to stop.
    _replaced: oneshot::Sender<()>,
}

/// A connection's entry in the registry. Dropping it unregisters the connection.
#[derive(Debug)]
pub struct Registration {
    node: NodeId,
    slot: usize,
    process: Process,
    connection_id: u64,
    replaced: oneshot::Receiver<()>,
    table: Arc<Mutex<Table>>,
}

impl PeerRegistry {
    /// Registers a peer's connection. It replaces an earlier connection of the same process, which
    /// may be dead without this node knowing.
    ///
    /// # Errors
    /// - [`Error::NodeTaken`] if another process with that node id is alive.
    /// - [`Error::OlderCopy`] if the peer runs from a stale copy of its data directory.
    /// - [`Error::Overloaded`] if the registry is full.
    pub fn register(&self, peer: &PeerId) -> Result<Registration, Error> {
        let PeerId { node, incarnation, start, .. } = *peer;
        let process = Process { incarnation, start };
        let mut table = self.lock();
        if !table.nodes.contains_key(&node) && table.nodes.len() >= PEERS_MAX {
            // Evict a departed peer: a long-lived cluster goes through many node ids.
            let evicted = table.nodes.extract_if(.., |_, entry| entry.is_unused()).next();
            evicted.ok_or(Error::Overloaded { retry_after_ms: 1_000 })?;
        }
        table.next_connection_id += 1;
        let connection_id = table.next_connection_id;
        let entry = table.nodes.entry(node).or_default();
        let is_other_alive = |connection: &Connection| {
            connection.process != process && connection.last_active.elapsed() <= ALIVE_TIMEOUT
        };
        if entry.connections.iter().flatten().any(is_other_alive) {
            return Err(Error::NodeTaken { node });
        }
        if entry.last_process.is_some_and(|last| process.is_stale_copy_of(last)) {
            return Err(Error::OlderCopy { node });
        }
        let (_replaced, replaced) = oneshot::channel();
        let slot = usize::from(peer.bulk);
        let last_active = Instant::now();
        entry.connections[slot] =
            Some(Connection { process, id: connection_id, last_active, _replaced });
        if !peer.bulk {
            entry.connected.notify_one();
        }
        Ok(Registration { node, slot, process, connection_id, replaced, table: self.table.clone() })
    }

    /// Whether `node` has a connection to this node.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.lock()
            .nodes
            .get(&node)
            .is_some_and(|entry| entry.connections.iter().any(Option::is_some))
    }

    /// Returns the signal that is notified when `node` opens its main connection.
    pub fn connect_signal(&self, node: NodeId) -> Arc<Notify> {
        self.lock().nodes.entry(node).or_default().connected.clone()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Peer {
    /// Whether the peer has no connection and no link is waiting for one.
    fn is_unused(&self) -> bool {
        self.connections.iter().all(Option::is_none) && Arc::strong_count(&self.connected) == 1
    }
}

impl Registration {
    /// Records traffic on the connection. `has_messages` is false for a ping.
    pub fn record_activity(&self, has_messages: bool) {
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = table.nodes.get_mut(&self.node) else { return };
        if let Some(connection) = &mut entry.connections[self.slot]
            && connection.id == self.connection_id
        {
            connection.last_active = Instant::now();
            if has_messages {
                entry.last_process = Some(self.process);
            }
        }
    }

    /// Resolves when a newer connection of the same node replaces this one.
    pub async fn replaced(&mut self) {
        let _ = (&mut self.replaced).await;
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = table.nodes.get_mut(&self.node) else { return };
        let connection = &mut entry.connections[self.slot];
        if connection.as_ref().is_some_and(|connection| connection.id == self.connection_id) {
            *connection = None;
        }
        // Forget a peer that never sent messages, such as a startup probe.
        if entry.last_process.is_none() && entry.is_unused() {
            table.nodes.remove(&self.node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use raft_core::id::{Incarnation, StartId};

    const NODE: NodeId = NodeId(2);

    /// The process of the `count`-th start of an incarnation, distinguished by `random`.
    fn peer(incarnation: u64, count: u32, random: u32) -> PeerId {
        let (incarnation, start) = (Incarnation(incarnation), StartId::new(count, random));
        PeerId {
            node: NODE,
            to: NodeId(1),
            incarnation,
            start,
            address: String::new(),
            bulk: false,
            cluster_version_max: 1,
            quota_bytes: None,
        }
    }

    #[test]
    fn second_process_is_rejected_while_the_first_is_alive() {
        let registry = PeerRegistry::default();
        let registration = registry.register(&peer(1, 1, 0)).unwrap();
        for other in [peer(2, 1, 0), peer(1, 2, 0), PeerId { bulk: true, ..peer(2, 1, 0) }] {
            assert_eq!(registry.register(&other).unwrap_err(), Error::NodeTaken { node: NODE });
        }
        assert!(registry.register(&PeerId { node: NodeId(3), ..peer(2, 1, 0) }).is_ok());
        let bulk = registry.register(&PeerId { bulk: true, ..peer(1, 1, 0) }).unwrap();
        drop(registration);
        assert!(registry.register(&peer(2, 1, 0)).is_err(), "its other connection is alive");
        drop(bulk);
        assert!(registry.register(&peer(2, 1, 0)).is_ok());
    }

    #[test]
    fn new_connection_of_the_same_process_replaces_the_old_one() {
        let registry = PeerRegistry::default();
        let mut first = registry.register(&peer(1, 1, 0)).unwrap();
        assert_eq!(first.replaced().now_or_never(), None);
        let mut second = registry.register(&peer(1, 1, 0)).unwrap();
        assert_eq!(first.replaced().now_or_never(), Some(()));
        drop(first);
        assert_eq!(second.replaced().now_or_never(), None);
        // Dropping the first connection has not unregistered the second.
        assert!(registry.register(&peer(2, 1, 0)).is_err());
    }

    #[test]
    fn stale_copy_is_rejected_but_restart_is_accepted() {
        let registry = PeerRegistry::default();
        let seen = registry.register(&peer(1, 5, 77)).unwrap();
        seen.record_activity(true);
        drop(seen);
        for stale in [peer(1, 4, 99), peer(1, 5, 99), peer(1, 5, 1)] {
            assert_eq!(registry.register(&stale).unwrap_err(), Error::OlderCopy { node: NODE });
        }
        for valid in [peer(1, 5, 77), peer(1, 6, 0), peer(2, 1, 0)] {
            assert!(registry.register(&valid).is_ok(), "{valid:?}");
        }
    }

    #[test]
    fn peer_that_only_sent_a_hello_is_forgotten() {
        let registry = PeerRegistry::default();
        drop(registry.register(&peer(1, 5, 77)).unwrap());
        assert!(registry.register(&peer(1, 5, 99)).is_ok());
        assert!(registry.lock().nodes.is_empty());
    }
}
