//! Follows up on the writes that a follower has forwarded to its leader.
//!
//! A forwarded write or its response can be lost. Sending it again after a timeout would multiply
//! the load on a leader that is merely slow, so the follower *inquires* first. If the leader is not
//! working on the write, the attempt ends as unknown, and its
//! [call](raft_kv_protocol::client::Call) repeats it with the same session.

use crate::PeerBody;
use crate::message::INQUIRY_LEN_MAX;
use crate::requests::forwards::Forwards;
use crate::requests::records::{Records, RequestId};
use crate::state::State;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::time::Instant;
use std::collections::BTreeSet;
use std::time::Duration;

/// After this many heartbeat intervals without a response, a follower inquires.
const INQUIRY_HEARTBEATS: u32 = 3;

/// Such an inquiry names at most this many writes, so that it suits a slow link.
const INQUIRY_TICKETS_MAX: usize = 128;

/// When a follower has last inquired.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inquiries {
    sent_at: Instant,
}

impl Inquiries {
    /// When the next inquiry is due.
    pub(crate) fn deadline(&self, state: &State, forwards: &Forwards) -> Instant {
        let Some((_, oldest)) = forwards.unanswered().next() else { return Instant::MAX };
        oldest.sent_at.max(self.sent_at) + delay(state)
    }

    /// The inquiry after the writes whose response is late, or after all if the link to the
    /// leader `is_new`.
    pub(crate) fn inquire(
        &mut self,
        state: &State,
        forwards: &Forwards,
        is_new: bool,
    ) -> Option<PeerBody> {
        self.sent_at = state.now;
        let (sent_by, tickets_max) = if is_new {
            (state.now, INQUIRY_LEN_MAX)
        } else {
            (state.now - delay(state), INQUIRY_TICKETS_MAX)
        };
        let late = forwards.unanswered().take_while(|(_, forward)| forward.sent_at <= sent_by);
        let tickets = Vec::from_iter(late.take(tickets_max).map(|(ticket, _)| *ticket));
        (!tickets.is_empty()).then_some(PeerBody::Inquire { tickets })
    }
}

fn delay(state: &State) -> Duration {
    state.config.timing.heartbeat_interval * INQUIRY_HEARTBEATS
}

/// Those of the `tickets` of node `from` that this node is not working on.
pub(crate) fn lost(from: NodeId, tickets: Vec<Ticket>, records: &Records) -> BTreeSet<Ticket> {
    let is_lost = |ticket: &Ticket| records.get(RequestId::of_peer(from, *ticket)).is_none();
    tickets.into_iter().filter(is_lost).collect()
}
