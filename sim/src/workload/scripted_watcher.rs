//! A scripted client that watches one key, and resumes its watch at the node that a command names.

use raft_core::bytes::Bytes;
use raft_core::id::{NodeId, Revision, Ticket};
use raft_core::store::range::{Item, KeyRange};
use raft_core::store::watch::{Watch, WatchEvent, WatchRequest, WatchResponse};
use std::collections::VecDeque;

/// The number of received changes that the watcher retains.
const RECEIVED_MAX: usize = 64;

/// The state of the client that [`Command::Watch`](crate::Command::Watch) controls.
#[derive(Clone, Debug, Default)]
pub struct ScriptedWatcher {
    /// The watched key. It is empty before the first command.
    pub key: Bytes,
    /// The first revision that the watcher has not seen, once a node has confirmed the watch.
    pub next_revision: Option<Revision>,
    /// The latest changes in order of arrival, unfiltered, each with the node that sent it.
    pub received: VecDeque<(NodeId, Item)>,
    /// The open stream and its node.
    pub(crate) stream: Option<(NodeId, Ticket)>,
    is_running: bool,
    pub(crate) unacknowledged_bytes: usize,
}

impl ScriptedWatcher {
    /// Returns the node at which the watch is running, if any.
    pub fn node(&self) -> Option<NodeId> {
        self.stream.filter(|_| self.is_running).map(|(node, _)| node)
    }

    /// Switches to a new stream and returns its first request. The watch resumes if `key` is
    /// unchanged.
    pub(crate) fn connect(&mut self, key: Bytes, node: NodeId, stream: Ticket) -> WatchRequest {
        if key != self.key {
            *self = Self { key: key.clone(), ..Self::default() };
        }
        self.stream = Some((node, stream));
        (self.is_running, self.unacknowledged_bytes) = (false, 0);
        let watch = Watch { from_revision: self.next_revision, ..Watch::new(KeyRange::Key(key)) };
        WatchRequest::Create { id: 1, watch }
    }

    pub(crate) fn on_crash(&mut self, crashed: NodeId) {
        self.stream.take_if(|(node, _)| *node == crashed);
    }

    /// Handles a response. Returns `false` if it is for another stream.
    pub(crate) fn on_response(&mut self, stream: Ticket, response: &WatchResponse) -> bool {
        let Some((node, _)) = self.stream.filter(|(_, own)| *own == stream) else { return false };
        self.unacknowledged_bytes += response.size();
        match &response.event {
            WatchEvent::Created { .. } => {
                self.next_revision.get_or_insert(response.revision.next());
                self.is_running = true;
            }
            // A key changes at most once per revision, so partial responses need no special care.
            WatchEvent::Changes { changes, .. } => {
                for change in changes {
                    self.next_revision = Some(change.item.mod_revision.next());
                    if self.received.len() == RECEIVED_MAX {
                        self.received.pop_front();
                    }
                    self.received.push_back((node, change.item.clone()));
                }
            }
            WatchEvent::Progress { .. } => {}
            WatchEvent::Rejected { .. }
            | WatchEvent::Compacted { .. }
            | WatchEvent::Canceled { .. }
            | WatchEvent::Denied { .. } => self.is_running = false,
        }
        true
    }
}
