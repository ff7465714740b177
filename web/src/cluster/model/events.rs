//! Merges the nodes' events into one sequence in which no effect precedes its cause.
//!
//! The steps of an election are closer together than clocks can be aligned. The merge therefore
//! keeps each node's own order, holds an event back while its cause is still queued on another
//! node, and only otherwise goes by time.

use super::format;
use super::node_history::{NodeHistories, ProcessHistory};
use raft_kv_consensus::{Event, StepDownReason};
use raft_kv_protocol::id::{NodeId, Term};
use raft_kv_protocol::telemetry::node_history::{NodeEvent, Record};
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// The largest error of a clock offset that the merge repairs.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(1);

/// How many queued events of each node are searched for a cause. An election has about ten.
const LOOKAHEAD: usize = 16;

/// An event on one node, with its repeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterEvent {
    /// The node that recorded it.
    pub node: NodeId,
    /// The first occurrence, by the observer's clock. Never earlier than the preceding event.
    pub at: Instant,
    /// The last occurrence.
    pub last_at: Instant,
    /// The number of occurrences.
    pub count: u64,
    /// What happened. In a trace, a `PeerLost` or `PeerBack` that names the node itself refers to
    /// the recorder's contact with it.
    pub event: NodeEvent,
}

impl ClusterEvent {
    /// The leader and term that this event proves.
    pub fn leadership(&self) -> Option<(NodeId, Term)> {
        match self.event {
            NodeEvent::Raft(Event::BecameLeader { term }) => Some((self.node, term)),
            NodeEvent::Raft(Event::LeaderKnown { leader, term, .. })
            | NodeEvent::LeaderLost { leader, term, .. } => Some((leader, term)),
            _ => None,
        }
    }

    /// The event as a sentence without a final period.
    pub fn text(&self) -> String {
        let phrase = match self.event {
            NodeEvent::PeerLost { node } if node == self.node => "stops reporting".to_owned(),
            NodeEvent::PeerBack { node } if node == self.node => "reports again".to_owned(),
            NodeEvent::Raft(Event::BecameLeader { term }) => {
                format!("is elected leader of term {term} (§5.2)")
            }
            NodeEvent::Raft(Event::LeaderKnown { leader, term, .. }) if leader == self.node => {
                format!("is the leader of term {term}")
            }
            _ => format::truncate(&self.event.to_string()),
        };
        format!("Node {} {phrase}", self.node)
    }
}

/// The records of one process that have not been merged yet. Never empty.
struct Queue<'a> {
    process: &'a ProcessHistory,
    records: &'a [Record],
}

impl Queue<'_> {
    fn next_at(&self) -> Instant {
        self.process.time(self.records[0].at)
    }

    /// Whether `other` holds a cause of this queue's next event.
    fn waits_for(&self, other: &Self) -> bool {
        let (sender, receiver) = (other.process.node, self.process.node);
        let horizon = self.next_at() + CLOCK_ERROR_MAX;
        let queued = other.records.iter().take(LOOKAHEAD);
        let mut near = queued.take_while(|record| other.process.time(record.at) <= horizon);
        sender != receiver
            && near.any(|record| causes(sender, &record.event, receiver, &self.records[0].event))
    }
}

/// All events in causal order.
pub fn merge(history: &NodeHistories) -> Vec<ClusterEvent> {
    let processes = history.processes().iter();
    let mut queues: Vec<Queue> =
        processes.map(|process| Queue { process, records: &process.records }).collect();
    let (mut events, mut at) = (Vec::new(), Instant(0));
    loop {
        queues.retain(|queue| !queue.records.is_empty());
        let Some(index) = next_queue(&queues) else { return events };
        let Queue { process, records } = &mut queues[index];
        let Record { at: recorded_at, last_at, count, event, .. } = records[0].clone();
        *records = &records[1..];
        at = at.max(process.time(recorded_at));
        let last_at = at.max(process.time(last_at));
        events.push(ClusterEvent { node: process.node, at, last_at, count, event });
    }
}

/// Follows the causes of the earliest event. If they form a cycle, which repeated pre-votes can
/// produce, time decides.
fn next_queue(queues: &[Queue]) -> Option<usize> {
    let earliest = (0..queues.len()).min_by_key(|index| queues[*index].next_at())?;
    let mut index = earliest;
    for _ in queues {
        match queues.iter().position(|other| queues[index].waits_for(other)) {
            Some(cause) => index = cause,
            None => return Some(index),
        }
    }
    Some(earliest)
}

/// Whether a message leads from `cause` on `sender` to `effect` on `receiver`.
fn causes(sender: NodeId, cause: &NodeEvent, receiver: NodeId, effect: &NodeEvent) -> bool {
    let (NodeEvent::Raft(cause), NodeEvent::Raft(effect)) = (cause, effect) else {
        return false;
    };
    let grant = |election_term, pre_vote| Event::VoteGranted {
        candidate: receiver,
        election_term,
        pre_vote,
    };
    match *effect {
        Event::VoteGranted { candidate, election_term, pre_vote }
        | Event::VoteRejected { candidate, election_term, pre_vote, .. } => {
            let request = if pre_vote {
                Event::PreVoteStarted { election_term }
            } else {
                Event::ElectionStarted { term: election_term }
            };
            candidate == sender && *cause == request
        }
        Event::ElectionStarted { term } => *cause == grant(term, true),
        Event::BecameLeader { term } => *cause == grant(term, false),
        Event::LeaderKnown { term, .. }
        | Event::BecameFollower { term, reason: StepDownReason::LeaderHeard { .. } } => {
            *cause == Event::BecameLeader { term }
        }
        Event::BecameFollower { term, reason: StepDownReason::LaterTerm { from } } => {
            from == sender && *cause == Event::ElectionStarted { term }
        }
        Event::TimeoutNowReceived { leader } => {
            leader == sender && *cause == Event::TransferStarted { to: receiver }
        }
        _ => false,
    }
}
