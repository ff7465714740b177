//! A client with one watch stream. It acknowledges late, requests progress, replaces its watches,
//! and resumes them at other nodes.
//!
//! A stream is a connection, so it loses and reorders nothing, and ends when its node crashes.

use crate::node::Node;
use crate::random::Random;
use crate::workload::requests::Generator;
use raft_core::id::{NodeId, Ticket};
use raft_core::store::watch::{Watch, WatchEvent, WatchId, WatchRequest, WatchResponse};
use std::collections::BTreeMap;

/// The number of watches that a client wants.
const WATCHES: usize = 3;

#[derive(Clone, Debug, Default)]
pub(crate) struct WatchClient {
    connection: Option<Connection>,
    /// The watches on the stream. `from_revision` follows the responses, ready for resumption.
    watches: BTreeMap<WatchId, Tracked>,
    /// The watches to create again.
    interrupted: Vec<Watch>,
    last_id: WatchId,
    unacknowledged_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Connection {
    node: NodeId,
    /// The node's number of starts, which identifies its process.
    start: u64,
    stream: Ticket,
}

#[derive(Clone, Debug)]
struct Tracked {
    watch: Watch,
    is_created: bool,
}

/// Requests for a node, on one stream.
pub(crate) type Batch = (NodeId, Ticket, Vec<WatchRequest>);

impl WatchClient {
    /// Handles the client's timer. A new stream gets the ID `ticket`. A client that `is_stopped`
    /// only acknowledges.
    pub(crate) fn on_timer(
        &mut self,
        ticket: Ticket,
        nodes: &[Node],
        (ack_ppm, is_stopped): (u32, bool),
        random: &mut Random,
    ) -> Option<Batch> {
        let node_of = |it: &Connection| nodes.iter().find(|node| node.id == it.node);
        let is_open =
            |it: &Connection| node_of(it).is_some_and(|n| n.is_up() && n.starts == it.start);
        if !self.connection.as_ref().is_some_and(is_open) {
            self.disconnect();
            let node = &nodes[random.below(nodes.len() as u64) as usize];
            let connection = Connection { node: node.id, start: node.starts, stream: ticket };
            self.connection = Some(connection).filter(|_| node.is_up() && !is_stopped);
        }
        let connection = self.connection?;
        let store = node_of(&connection)?.replica()?.store();
        let mut requests = Vec::new();
        if self.unacknowledged_bytes > 0 && (is_stopped || random.chance(ack_ppm)) {
            let bytes = std::mem::take(&mut self.unacknowledged_bytes);
            requests.push(WatchRequest::Acknowledge { bytes });
        }
        let oldest = self.watches.keys().next().copied();
        match (random.below(32), oldest) {
            _ if is_stopped => {}
            (0, _) => {
                self.disconnect();
                requests.push(WatchRequest::Close);
            }
            (1..4, Some(id)) => {
                self.watches.remove(&id);
                requests.push(WatchRequest::Cancel { id });
            }
            (4..8, _) => requests.push(WatchRequest::Progress { id: None }),
            (8..10, id) => requests.push(WatchRequest::Progress { id }),
            _ if self.watches.len() < WATCHES => {
                let mut generator = Generator::new(random, store, None);
                let watch = self.interrupted.pop().unwrap_or_else(|| generator.watch());
                self.last_id += 1;
                self.watches
                    .insert(self.last_id, Tracked { watch: watch.clone(), is_created: false });
                requests.push(WatchRequest::Create { id: self.last_id, watch });
            }
            _ => {}
        }
        Some((connection.node, connection.stream, requests))
    }

    fn disconnect(&mut self) {
        (self.connection, self.unacknowledged_bytes) = (None, 0);
        self.interrupted.extend(std::mem::take(&mut self.watches).into_values().map(|it| it.watch));
    }

    /// Handles a response, unless it is for another stream.
    pub(crate) fn on_response(&mut self, stream: Ticket, response: &WatchResponse) {
        if self.connection.is_none_or(|connection| connection.stream != stream) {
            return;
        }
        self.unacknowledged_bytes += response.size();
        let after = response.revision.next();
        match &response.event {
            WatchEvent::Created { id } => {
                let Some(Tracked { watch, is_created }) = self.watches.get_mut(id) else { return };
                watch.from_revision.get_or_insert(after);
                *is_created = true;
            }
            WatchEvent::Changes { id, changes, partial } => {
                let (Some(it), Some(last)) = (self.watches.get_mut(id), changes.last()) else {
                    return;
                };
                let revision = last.item.mod_revision;
                it.watch.from_revision = Some(if *partial { revision } else { revision.next() });
            }
            WatchEvent::Progress { id } => {
                for (own, Tracked { watch, is_created }) in &mut self.watches {
                    if *is_created && id.is_none_or(|id| id == *own) {
                        watch.from_revision = watch.from_revision.max(Some(after));
                    }
                }
            }
            WatchEvent::Compacted { id, compact_revision } => {
                let from_revision = Some(*compact_revision);
                let ended = self.watches.remove(id);
                self.interrupted.extend(ended.map(|it| Watch { from_revision, ..it.watch }));
            }
            WatchEvent::Rejected { id, .. } | WatchEvent::Denied { id, .. } => {
                self.interrupted.extend(self.watches.remove(id).map(|it| it.watch));
            }
            WatchEvent::Canceled { .. } => {}
        }
    }
}
