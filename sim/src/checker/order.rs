//! Checks that a write which its client has given up never takes effect after a later write through
//! the same node. Linearizability allows that, but it would overwrite an acknowledged value.
//!
//! An entry does not name its request, so only writes that were requested exactly once are judged.

use crate::checker::clients::identify;
use crate::checker::violation::{Check, Property, ensure};
use crate::sometimes::{Point, Sometimes};
use raft_kv_protocol::api::{Caller, Command};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::request::Request;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    /// Only links keep this order, so a run without them is not checked.
    pub(super) has_links: bool,
    /// How many writes have reached any node.
    count: u64,
    /// `None` for a write that was requested more than once.
    writes: BTreeMap<Bytes, Option<Requested>>,
    /// For each node, the number of the latest of its writes that has taken effect.
    executed: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Copy, Debug)]
struct Requested {
    node: NodeId,
    number: u64,
    /// The count of writes when this one was released, was answered, or lost its node.
    ended_at: Option<u64>,
}

impl Order {
    fn key(&self, caller: &Caller, request: &Request) -> Option<Bytes> {
        match request {
            Request::Write { write, .. } if self.has_links => identify(caller, write),
            _ => None,
        }
    }

    pub(super) fn on_request(&mut self, node: NodeId, caller: &Caller, request: &Request) {
        let Some(key) = self.key(caller, request) else { return };
        self.count += 1;
        let first = Requested { node, number: self.count, ended_at: None };
        self.writes.entry(key).and_modify(|repeated| *repeated = None).or_insert(Some(first));
    }

    /// Records that nobody waits for a request any more.
    pub(super) fn on_end(&mut self, caller: &Caller, request: &Request) {
        if let Some(Some(write)) = self.key(caller, request).and_then(|it| self.writes.get_mut(&it))
        {
            write.ended_at.get_or_insert(self.count);
        }
    }

    /// Checks a command that has taken effect at `index`.
    pub(super) fn on_executed(
        &mut self,
        index: Index,
        Command { caller, write, .. }: &Command,
        sometimes: &mut Sometimes,
    ) -> Check {
        let key = self.has_links.then(|| identify(caller, write)).flatten();
        let Some(Requested { node, number, ended_at }) =
            key.and_then(|it| *self.writes.get(&it)?)
        else {
            return Ok(());
        };
        let latest = self.executed.entry(node).or_default();
        let is_overtaken = ended_at.is_some_and(|ended_at| *latest > ended_at);
        *latest = number.max(*latest);
        sometimes.hit_if(ended_at.is_some(), Point::AbandonedWriteExecuted);
        ensure(!is_overtaken, Property::Linearizability, || {
            format!(
                "entry {index} executes a write that was given up at node {node}, after a later \
                 write through that node"
            )
        })
    }
}
