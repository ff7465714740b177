//! Collects the [status reports](raft_kv_protocol::telemetry) of a replica.

use crate::Effects;
use crate::Envelope;
use crate::PeerBody;
use crate::Replica;
use raft_kv_consensus::{AppendResult, Body, Event, VoteRejection};
use raft_kv_protocol::telemetry::{EVENTS_MAX, MessageKind, SentMessage, StatusReport};
use raft_kv_protocol::time::Instant;

/// The maximum number of messages per report. A viewer could not follow more.
const MESSAGES_MAX: usize = 32;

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
        let mut sent = effects.send.iter().filter_map(sent_message);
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

/// Returns `None` for the messages of state checks and repairs, whose results the status has.
fn sent_message(envelope: &Envelope) -> Option<SentMessage> {
    let kind = match &envelope.body {
        PeerBody::Raft(message) => kind_of(&message.body),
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
    Some(SentMessage { to: envelope.to, kind })
}

fn kind_of(body: &Body) -> MessageKind {
    match body {
        Body::RequestVote { pre_vote: true, .. } => MessageKind::PreVote,
        Body::RequestVote { .. } => MessageKind::Vote,
        Body::RequestVoteReply { rejection: None | Some(VoteRejection::Unconfirmed), .. } => {
            MessageKind::VoteGranted
        }
        Body::RequestVoteReply { .. } => MessageKind::VoteRejected,
        Body::AppendEntries { entries, .. } if entries.is_empty() => MessageKind::Heartbeat,
        Body::AppendEntries { entries, .. } => MessageKind::Entries { count: entries.len() as u64 },
        Body::AppendEntriesReply { result: AppendResult::Matched { .. }, .. } => {
            MessageKind::AppendAccepted
        }
        Body::AppendEntriesReply { .. } => MessageKind::AppendRejected,
        Body::InstallSnapshot { .. } | Body::InstallSnapshotReply { .. } => MessageKind::Snapshot,
        Body::TimeoutNow => MessageKind::TimeoutNow,
        Body::ReadIndex { .. } | Body::ReadIndexReply { .. } => MessageKind::ReadIndex,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_consensus::Message;
    use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId, Term};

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
