//! The roles of one node over time.

use crate::simulation::record::retention::{ITEMS_MAX, trim_oldest};
use crate::simulation::role::{Role, RoleSpan};
use raft_kv_protocol::id::{NodeId, Term};
use raft_kv_protocol::time::Instant;
use raft_kv_sim::Node;

/// The roles of one node over time.
#[derive(Clone, Debug)]
pub struct Lane {
    /// The node's ID.
    pub node: NodeId,
    /// Oldest first, and never empty.
    spans: Vec<RoleSpan>,
}

impl Lane {
    pub(super) fn new(node: &Node, now: Instant) -> Self {
        Self { node: node.id(), spans: vec![current_span(node, 0, now, Term(0))] }
    }

    /// Whether the node was ever up.
    pub fn has_run(&self) -> bool {
        self.spans.len() > 1 || self.latest().role != Role::Down
    }

    /// The spans that overlap `from..=until`.
    pub fn spans(&self, from: Instant, until: Instant) -> &[RoleSpan] {
        spans_between(&self.spans, from, until)
    }

    pub(super) fn has_led(&self, term: Term) -> bool {
        self.spans.iter().any(|span| (span.role, span.term) == (Role::Leader, term))
    }

    pub(super) fn latest(&self) -> RoleSpan {
        *self.spans.last().expect("a lane is never empty")
    }

    /// Starts a new span if the node changed in this step.
    pub(super) fn update(&mut self, node: &Node, step: u64, now: Instant) {
        let last = self.latest();
        let next = current_span(node, step, now, last.term);
        if (next.role, next.term, next.paused) != (last.role, last.term, last.paused) {
            self.spans.push(next);
            trim_oldest(&mut self.spans, ITEMS_MAX);
        }
    }

    /// Drops the spans that start after `step`. One remains even if all earlier ones were trimmed.
    pub(super) fn truncate(&mut self, step: u64) {
        self.spans.truncate(self.spans.partition_point(|span| span.step <= step).max(1));
    }
}

/// The part of `spans`, which are in time order, that overlaps `from..=until`.
pub fn spans_between(spans: &[RoleSpan], from: Instant, until: Instant) -> &[RoleSpan] {
    let start = spans.partition_point(|span| span.from <= from).saturating_sub(1);
    let end = spans.partition_point(|span| span.from <= until);
    &spans[start.min(end)..end]
}

fn current_span(node: &Node, step: u64, from: Instant, last_term: Term) -> RoleSpan {
    let (role, term) = match node.replica() {
        Some(replica) => (Role::of(replica.raft()), replica.raft().term()),
        None => (Role::Down, last_term),
    };
    RoleSpan { step, from, role, term, paused: role.is_up() && node.is_paused() }
}
