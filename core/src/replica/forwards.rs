//! Follows up on the writes that a follower has forwarded to its leader.
//!
//! A forwarded write or its response can be lost. Sending it again after a timeout would multiply
//! the load on a leader that is merely slow, so the follower *inquires* first. If the leader is not
//! working on the write, the attempt ends as unknown, and its [call](crate::client::Call) repeats
//! it with the same session.

use crate::error::Error;
use crate::id::{NodeId, Ticket};
use crate::link::Lane;
use crate::replica::pending::{Origin, PendingForward};
use crate::replica::{PeerBody, Replica};
use crate::time::Instant;
use std::collections::BTreeSet;
use std::time::Duration;

/// After this many heartbeat intervals without a response, a follower inquires.
const INQUIRY_HEARTBEATS: u32 = 3;

/// Such an inquiry names at most this many writes of a lane, so that it suits a slow link.
const INQUIRY_TICKETS_MAX: usize = 128;

impl Replica {
    /// Responds to the forwarded writes that this node has now applied itself.
    ///
    /// If it cannot apply them, it does not keep the clients waiting: a write whose response needs
    /// none of the missing history is reported as successful, and any other as unknown.
    pub(super) fn complete_forwards(&mut self) {
        let has_state = !self.raft.is_loading();
        let (is_blocked, now) = (has_state && self.is_apply_blocked(), self.now);
        while !self.is_out_of_work() {
            let is_applied = has_state && self.pending.has_confirmed_forward(self.applied.index);
            let is_due = |it: &PendingForward| is_applied || is_blocked || it.deadline <= now;
            let Some(confirmed) = self.pending.take_confirmed_forward(is_due) else { return };
            let PendingForward { ticket, flow, txn, .. } = confirmed.forward;
            if is_applied || is_blocked {
                self.complete_write(Origin::Client(ticket, flow), confirmed.applied, txn);
            } else {
                self.reply(ticket, Err(Error::OutcomeUnknown));
            }
        }
    }

    fn inquiry_delay(&self) -> Duration {
        self.config.timing.heartbeat_interval * INQUIRY_HEARTBEATS
    }

    pub(super) fn inquiry_deadline(&self) -> Instant {
        let Some((_, oldest)) = self.pending.forwards().next() else { return Instant::MAX };
        oldest.sent_at.max(self.pending.inquired_at) + self.inquiry_delay()
    }

    /// Inquires after the writes whose response is late.
    pub(super) fn inquire_if_due(&mut self) {
        if self.now >= self.inquiry_deadline() {
            self.inquire(self.now - self.inquiry_delay(), INQUIRY_TICKETS_MAX);
            // A leader that is working on the writes says nothing, and nor does one that is deaf.
            self.raft.probe_leader();
        }
    }

    /// Inquires after all writes, if the link to the leader has been replaced.
    pub(super) fn inquire_after_reset(&mut self, peer: NodeId) {
        if self.raft.leader() == Some(peer) {
            self.inquire(self.now, usize::MAX);
        }
    }

    fn inquire(&mut self, sent_by: Instant, tickets_max: usize) {
        self.pending.inquired_at = self.now;
        let Some(leader) = self.raft.leader() else { return };
        for lane in Lane::ALL {
            let late = self.pending.forwards().take_while(|(_, it)| it.sent_at <= sent_by);
            let late = late.filter(|(_, it)| it.lane == lane).take(tickets_max);
            let tickets: Vec<Ticket> = late.map(|(ticket, _)| *ticket).collect();
            if !tickets.is_empty() {
                self.send(leader, PeerBody::Inquire { lane, tickets });
            }
        }
    }

    pub(super) fn on_inquiry(&mut self, from: NodeId, tickets: Vec<Ticket>) {
        let mut lost = BTreeSet::from_iter(tickets);
        lost.retain(|ticket| !self.writes.contains_forward(from, *ticket));
        for origin in self.pending.write_origins() {
            if let Origin::Peer { node, ticket, .. } = origin
                && node == from
            {
                lost.remove(&ticket);
            }
        }
        for ticket in lost {
            self.send(from, PeerBody::Forwarded { ticket, response: Err(Error::OutcomeUnknown) });
        }
    }
}
