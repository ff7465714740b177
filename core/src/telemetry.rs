//! Status reports that a node streams to observers: its status, recent events and sent messages.
//!
//! Reports never contain keys or values. They are bounded in size and count what they omit. A node
//! without observers collects nothing. Every node keeps a [`node_history`], though, which a
//! [`bundle`] gathers into a file.

pub mod bundle;
mod clients;
pub mod mass_delete;
pub mod node_history;

pub use clients::ClientUsage;

use crate::id::NodeId;
use crate::raft::{AppendResult, Body, Event, VoteRejection};
use crate::replica::{Effects, Envelope, PeerBody, Replica};
use crate::request::Status;
use crate::time::Instant;
use serde::{Deserialize, Serialize};

/// The maximum number of events per report. A healthy node stays well below it.
pub const EVENTS_MAX: usize = 256;

/// The maximum number of messages per report. A viewer could not follow more.
const MESSAGES_MAX: usize = 32;

/// A node's status at one moment, and its activity since the previous report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReport {
    /// The time of the report, by the node's clock. In a trace file, by the recorder's clock.
    pub at: Instant,
    /// The node's status.
    pub status: Status,
    /// The events in order. Consecutive commit events are coalesced into the last one.
    pub events: Vec<Event>,
    /// The first messages sent since the previous report.
    pub sent: Vec<SentMessage>,
    /// The number of events and messages that did not fit into this report.
    pub omitted: u64,
    /// The number of preceding reports dropped because the observer was too slow.
    pub missed: u64,
}

/// A summary of a sent message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentMessage {
    /// The recipient.
    pub to: NodeId,
    /// The type of message.
    pub kind: MessageKind,
}

/// The type of a sent message. Variant order is part of the wire format: only append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MessageKind {
    /// A pre-vote request (thesis §9.6).
    PreVote,
    /// A vote request (§5.2).
    Vote,
    /// A granted vote or pre-vote.
    VoteGranted,
    /// A rejected vote or pre-vote.
    VoteRejected,
    /// An AppendEntries without entries.
    Heartbeat,
    /// An AppendEntries with entries.
    Entries {
        /// The number of entries.
        count: u64,
    },
    /// A successful AppendEntries response.
    AppendAccepted,
    /// An unsuccessful AppendEntries response.
    AppendRejected,
    /// An InstallSnapshot chunk or its response (§7).
    Snapshot,
    /// The leader's instruction to campaign immediately (thesis §3.10).
    TimeoutNow,
    /// A ReadIndex request or response (thesis §6.4).
    ReadIndex,
    /// A forwarded client request or its response.
    Forwarded,
}

/// Accumulates events and messages for the next [`StatusReport`].
#[derive(Clone, Debug, Default)]
pub struct Collector {
    events: Vec<Event>,
    sent: Vec<SentMessage>,
    omitted: u64,
}

impl Collector {
    /// Records the events and messages in `effects`.
    pub fn add(&mut self, effects: &Effects) {
        for event in &effects.events {
            if let (Event::Committed { .. }, Some(last @ Event::Committed { .. })) =
                (event, self.events.last_mut())
            {
                last.clone_from(event);
            } else if self.events.len() < EVENTS_MAX {
                self.events.push(event.clone());
            } else {
                self.omitted += 1;
            }
        }
        let capacity = MESSAGES_MAX - self.sent.len();
        let mut sent = effects.send.iter().filter_map(SentMessage::of);
        self.sent.extend(sent.by_ref().take(capacity));
        self.omitted += sent.count() as u64;
    }

    /// Whether there has been an event since the last report.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Builds a report of the replica's current state, and resets the collector.
    pub fn take(&mut self, at: Instant, replica: &Replica) -> StatusReport {
        let Self { events, sent, omitted } = std::mem::take(self);
        StatusReport { at, status: replica.status(), events, sent, omitted, missed: 0 }
    }
}

impl SentMessage {
    /// Returns `None` for the messages of state checks and repairs, whose results the status has.
    fn of(envelope: &Envelope) -> Option<Self> {
        let kind = match &envelope.body {
            PeerBody::Raft(message) => MessageKind::of(&message.body),
            PeerBody::Forward { .. }
            | PeerBody::Forwarded { .. }
            | PeerBody::Inquire { .. }
            | PeerBody::Withdraw { .. }
            | PeerBody::Subscribe
            | PeerBody::RequestTick
            | PeerBody::Profile(_)
            | PeerBody::Quota(_) => MessageKind::Forwarded,
            PeerBody::StateCheck(_)
            | PeerBody::Repair(_)
            | PeerBody::Clock(_)
            | PeerBody::Backfill(_)
            | PeerBody::Speed(_)
            | PeerBody::Testimony(_) => return None,
        };
        Some(Self { to: envelope.to, kind })
    }
}

impl MessageKind {
    fn of(body: &Body) -> Self {
        match body {
            Body::RequestVote { pre_vote: true, .. } => Self::PreVote,
            Body::RequestVote { .. } => Self::Vote,
            Body::RequestVoteReply {
                rejection: None | Some(VoteRejection::Unconfirmed), ..
            } => Self::VoteGranted,
            Body::RequestVoteReply { .. } => Self::VoteRejected,
            Body::AppendEntries { entries, .. } if entries.is_empty() => Self::Heartbeat,
            Body::AppendEntries { entries, .. } => Self::Entries { count: entries.len() as u64 },
            Body::AppendEntriesReply { result: AppendResult::Matched { .. }, .. } => {
                Self::AppendAccepted
            }
            Body::AppendEntriesReply { .. } => Self::AppendRejected,
            Body::InstallSnapshot { .. } | Body::InstallSnapshotReply { .. } => Self::Snapshot,
            Body::TimeoutNow => Self::TimeoutNow,
            Body::ReadIndex { .. } | Body::ReadIndexReply { .. } => Self::ReadIndex,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{EntryId, Incarnation, Index, Term};
    use crate::raft::Message;

    fn committed(index: u64) -> Event {
        Event::Committed { to: EntryId { term: Term(1), index: Index(index) } }
    }

    fn timeout_now() -> Envelope {
        let body = PeerBody::Raft(Message {
            term: Term(1),
            cluster_incarnation: Incarnation(1),
            recipient: Incarnation(2),
            body: Body::TimeoutNow,
        });
        Envelope { from: NodeId(1), incarnation: Incarnation(1), to: NodeId(2), body }
    }

    #[test]
    fn consecutive_commits_are_coalesced_and_overflow_is_counted() {
        let mut collector = Collector::default();
        let elected = Event::BecameLeader { term: Term(1) };
        for events in [vec![elected.clone(), committed(1)], vec![committed(7), elected.clone()]] {
            collector.add(&Effects { events, ..Effects::default() });
        }
        assert_eq!(collector.events, [elected.clone(), committed(7), elected.clone()]);
        let events = vec![elected; EVENTS_MAX];
        collector.add(&Effects { events, send: vec![timeout_now(); 30], ..Effects::default() });
        collector.add(&Effects { send: vec![timeout_now(); 30], ..Effects::default() });
        assert_eq!((collector.events.len(), collector.sent.len()), (EVENTS_MAX, MESSAGES_MAX));
        assert_eq!(collector.omitted, 3 + 60 - MESSAGES_MAX as u64);
        assert_eq!(collector.sent[0], SentMessage { to: NodeId(2), kind: MessageKind::TimeoutNow });
    }
}
