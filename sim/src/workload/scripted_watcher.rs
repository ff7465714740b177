//! A scripted client that watches one key, and resumes its watch at the node that a command names.

use crate::client::{Api, Context, Stream};
use raft_kv_protocol::api::{Item, KeyRange, Watch};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::NodeId;
use std::collections::VecDeque;

/// The number of received changes that the watcher retains.
const RECEIVED_MAX: usize = 64;

/// The state of the client that [`Command::Watch`](crate::Command::Watch) controls.
#[derive(Clone, Debug, Default)]
pub struct ScriptedWatcher {
    /// The watched key. It is empty before the first command.
    pub key: Bytes,
    /// The latest changes in order of arrival, each with the node that sent it.
    pub received: VecDeque<(NodeId, Item)>,
    /// The key and the node of a command, until the next poll.
    pub(crate) command: Option<(Bytes, NodeId)>,
    stream: Stream,
}

impl ScriptedWatcher {
    /// The client's number, which is above those of the random clients.
    pub(crate) const NUMBER: u64 = 9_999;

    /// Returns the node at which the watch is running, if any.
    pub fn node(&self) -> Option<NodeId> {
        self.stream.host().filter(|_| self.stream.is_running()).map(|host| host.node)
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if let Some(host) = self.stream.host() {
            let changes = self.stream.receive(cx).into_iter().filter_map(|(_, it)| it.ok());
            self.received.extend(changes.flatten().map(|change| (host.node, change.item.clone())));
            self.received.drain(..self.received.len().saturating_sub(RECEIVED_MAX));
            self.stream.acknowledge(cx);
        }
        if let Some((key, node)) = self.command.take().filter(|(key, _)| !key.is_empty())
            && let Some(host) = cx.connect(node, Api::Native)
        {
            if key != self.key {
                self.stream.close(cx);
                self.stream.add(cx, Watch::new(KeyRange::Key(key.clone())));
                (self.key, self.received) = (key, VecDeque::new());
            }
            self.stream.move_to(cx, Some(host));
            self.stream.resume(cx, &cx.options.trusted_caller());
        }
    }
}
