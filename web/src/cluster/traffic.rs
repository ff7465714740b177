//! A sample of the messages between real nodes, slowed down so that the stage can show them.

use crate::simulation::message::MessageKind;
use raft_kv_protocol::id::{NodeId, Term};
use raft_kv_protocol::telemetry::{self, StatusReport};

/// How long a message takes to cross the stage.
const FLIGHT_MS: f64 = 900.0;

/// The maximum number of messages shown: one per direction of each link among nine nodes.
const FLIGHTS_MAX: usize = 72;

/// A message on the stage.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Flight {
    /// The sender.
    pub from: NodeId,
    /// The recipient.
    pub to: NodeId,
    /// The RPC.
    pub kind: MessageKind,
    /// For a response, whether it is positive.
    pub reply: Option<bool>,
    /// The sender's term.
    pub term: Term,
    /// How far it has travelled, from 0 to 1.
    pub progress: f64,
}

/// The messages in flight, each with the time at which it was reported.
#[derive(Debug, Default)]
pub struct Traffic(Vec<(f64, Flight)>);

impl Traffic {
    /// Adds a report's messages to the links that are empty.
    pub fn add(&mut self, now_ms: f64, report: &StatusReport) {
        self.0.retain(|(sent_ms, _)| now_ms - sent_ms < FLIGHT_MS);
        let (from, term) = (report.status.node, report.status.term);
        for &telemetry::SentMessage { to, kind } in &report.sent {
            let is_busy = self.0.iter().any(|(_, it)| (it.from, it.to) == (from, to));
            if !is_busy && self.0.len() < FLIGHTS_MAX {
                let (kind, reply) = classify(kind);
                self.0.push((now_ms, Flight { from, to, kind, reply, term, progress: 0.0 }));
            }
        }
    }

    /// The messages in flight at `now_ms`.
    pub fn flights(&self, now_ms: f64) -> Vec<Flight> {
        let moved = |(sent_ms, it): &(f64, Flight)| Flight {
            progress: (now_ms - sent_ms) / FLIGHT_MS,
            ..*it
        };
        self.0.iter().map(moved).filter(|flight| flight.progress < 1.0).collect()
    }
}

fn classify(kind: telemetry::MessageKind) -> (MessageKind, Option<bool>) {
    use telemetry::MessageKind as Sent;
    match kind {
        Sent::PreVote => (MessageKind::PreVote, None),
        Sent::Vote => (MessageKind::Vote, None),
        Sent::VoteGranted => (MessageKind::Vote, Some(true)),
        Sent::VoteRejected => (MessageKind::Vote, Some(false)),
        Sent::TimeoutNow => (MessageKind::TimeoutNow, None),
        Sent::Heartbeat => (MessageKind::Heartbeat, None),
        Sent::Entries { count } => (MessageKind::Append(count as usize), None),
        // Reports do not tell the responses to heartbeats from those to entries.
        Sent::AppendAccepted => (MessageKind::Heartbeat, Some(true)),
        Sent::AppendRejected => (MessageKind::Append(1), Some(false)),
        Sent::Snapshot => (MessageKind::Snapshot, None),
        Sent::ReadIndex | Sent::Forwarded => (MessageKind::Forward, None),
    }
}
