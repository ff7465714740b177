//! The order and the deadlines of the writes that a follower has forwarded to its leader.

use raft_kv_consensus::internal::Queue;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, NodeId, Revision, Term, Ticket};
use raft_kv_protocol::time::Instant;
use std::collections::VecDeque;

/// A write that was forwarded to the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Forward {
    /// The ticket of its client.
    pub(crate) client: Ticket,
    /// The leader that it was sent to, and that leader's term.
    pub(crate) leader: (NodeId, Term),
    pub(crate) sent_at: Instant,
    pub(crate) deadline: Instant,
    /// The compacted revision when the write was forwarded. The result may need any later one.
    pub(crate) compact_revision: Revision,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Forwards {
    /// Those that have had no response, by this node's own ticket, which is also deadline order.
    sent: Queue<Ticket, Forward>,
    /// None of them times out before this, because a large one is still being sent.
    transfer_until: Instant,
    /// Those that the leader has applied, with their indexes, in the order of its responses.
    confirmed: VecDeque<(Forward, Index)>,
    last_ticket: Ticket,
}

impl Forwards {
    /// Forwarded writes get tickets following `last_ticket`. It should be random, so that a late
    /// response to a previous process is not matched to a new request.
    pub(crate) fn new(last_ticket: Ticket) -> Self {
        Self { last_ticket, ..Self::default() }
    }

    pub(crate) fn deadline(&self) -> Instant {
        let sent = self.sent.front().map(|(_, forward)| forward.deadline.max(self.transfer_until));
        let confirmed = self.confirmed.front().map(|(forward, _)| forward.deadline);
        sent.into_iter().chain(confirmed).min().unwrap_or(Instant::MAX)
    }

    /// Registers a forwarded write and returns the ticket to send with it.
    pub(crate) fn add(&mut self, forward: Forward) -> Ticket {
        self.last_ticket = self.last_ticket.next();
        self.sent.push(self.last_ticket, forward);
        self.last_ticket
    }

    /// Removes the write that was sent with `ticket`, unless it has had a response.
    pub(crate) fn take(&mut self, ticket: Ticket) -> Option<Forward> {
        self.sent.take(ticket)
    }

    /// Postpones the timeouts while the write with `ticket` is being sent. Returns its client's
    /// ticket.
    pub(crate) fn wait_for_transfer(&mut self, ticket: Ticket, until: Instant) -> Option<Ticket> {
        let client = self.sent.get(ticket)?.client;
        self.transfer_until = until;
        Some(client)
    }

    /// The writes that have had no response, oldest first.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = &(Ticket, Forward)> {
        self.sent.iter()
    }

    /// Records that the leader has executed a write at `index`.
    pub(crate) fn confirm(&mut self, forward: Forward, index: Index) {
        let deadline = forward.deadline.max(self.transfer_until);
        self.confirmed.push_back((Forward { deadline, ..forward }, index));
    }

    /// Whether the oldest confirmed write is applied once `applied` is.
    pub(crate) fn has_confirmed(&self, applied: Index) -> bool {
        self.confirmed.front().is_some_and(|(_, index)| *index <= applied)
    }

    /// Removes the oldest confirmed write, if `should_take` accepts it.
    pub(crate) fn take_confirmed(
        &mut self,
        should_take: impl FnOnce(&Forward) -> bool,
    ) -> Option<Forward> {
        self.confirmed.pop_front_if(|(forward, _)| should_take(forward)).map(|(forward, _)| forward)
    }

    /// The oldest revision that the result of a forwarded write may need.
    pub(crate) fn pinned_revision(&self) -> Option<Revision> {
        let confirmed = self.confirmed.iter().map(|(forward, _)| forward);
        let oldest = self.sent.front().map(|(_, forward)| forward);
        confirmed.chain(oldest).map(|forward| forward.compact_revision).min()
    }

    /// The clients' tickets of the writes that have timed out, or were sent to another leader or in
    /// another term. These are the oldest ones.
    pub(crate) fn expired(&self, leader: Option<(NodeId, Term)>, now: Instant) -> Vec<Ticket> {
        let is_expired = |forward: &&Forward| {
            forward.deadline.max(self.transfer_until) <= now || Some(forward.leader) != leader
        };
        self.sent.values().take_while(is_expired).map(|forward| forward.client).collect()
    }
}

/// What the leader's `error` means for a forwarded write. If the network can duplicate messages, a
/// rejection settles nothing, because the leader may have accepted a duplicate.
pub(crate) fn failure(error: Error, no_duplicates: bool) -> Error {
    let is_rejection =
        error.is_retriable() || matches!(error, Error::DiskFull | Error::SessionExpired);
    if is_rejection && !no_duplicates { Error::OutcomeUnknown } else { error }
}
