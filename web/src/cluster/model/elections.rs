//! Finds the elections in a cluster's events, each with its reason and its effect on writes.

use super::events::ClusterEvent;
use super::format;
use super::node_history::NodeHistories;
use raft_kv_consensus::{Event, StepDownReason};
use raft_kv_protocol::id::{NodeId, Term};
use raft_kv_protocol::telemetry::node_history::NodeEvent;
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// A leader that steps down within this time after a stall does so because of the stall.
const STEP_DOWN_DELAY: Duration = Duration::from_millis(100);

/// How far the times of two nodes' events may be off against each other.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(1);

/// An election that produced a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Election {
    /// The previous leader, unless the history begins with this election.
    pub old_leader: Option<NodeId>,
    /// The winner.
    pub leader: NodeId,
    /// The winner's term.
    pub term: Term,
    /// When the previous leader stopped working.
    pub started_at: Instant,
    /// When the winner was elected.
    pub at: Instant,
    /// When commits resumed, or else `at`.
    pub ended_at: Instant,
    /// Why there was an election, in sentences.
    pub reason: String,
    /// The time from the old leader's last sign of work to the new leader's first commit.
    pub pause: Option<Duration>,
}

impl Election {
    /// Who replaced whom.
    pub fn title(&self) -> String {
        let Self { leader, term, .. } = self;
        match self.old_leader {
            None => format!("Node {leader} was elected in term {term}"),
            Some(old) if old == *leader => format!("Node {leader} was re-elected in term {term}"),
            Some(old) => format!("Node {leader} took over from node {old} in term {term}"),
        }
    }
}

/// The elections in `events`, oldest first.
pub fn find(events: &[ClusterEvent], history: &NodeHistories) -> Vec<Election> {
    let terms = term_starts(events);
    let mut elections = Vec::new();
    for (position, &(index, leader, term)) in terms.iter().enumerate() {
        let previous = terms[..position].last();
        // A node that joins learns of a leader that may have been elected long ago.
        if previous.is_none() && !is_victory(&events[index]) {
            continue;
        }
        let before = &events[previous.map_or(0, |it| it.0)..index];
        let after = &events[index..terms.get(position + 1).map_or(events.len(), |it| it.0)];
        let (at, old_leader) = (events[index].at, previous.map(|it| it.1));
        let cause = old_leader.and_then(|old| cause(old, leader, before, after, history));
        let (cause_at, reason) = cause.unwrap_or_else(|| {
            let start = before.iter().rfind(|it| it.node == leader && is_start(it));
            match start {
                Some(start) => (start.at, format!("Node {leader} started and found no leader.")),
                None => (at, "The cause was not recorded.".to_owned()),
            }
        });
        let resumed = resumption(leader, term, after);
        let (ended_at, pause) = (resumed.map_or(at, |it| it.0), resumed.map(|it| it.1));
        let started_at = cause_at.min(ended_at - pause.unwrap_or_default());
        elections.push(Election {
            old_leader,
            leader,
            term,
            started_at,
            at,
            ended_at,
            reason,
            pause,
        });
    }
    elections
}

/// The index of the first event that names each leader, with that leader and its term.
fn term_starts(events: &[ClusterEvent]) -> Vec<(usize, NodeId, Term)> {
    let mut starts: Vec<(usize, NodeId, Term)> = Vec::new();
    for (index, event) in events.iter().enumerate() {
        let Some((leader, term)) = event.leadership() else { continue };
        // Terms start again when a cluster is restored from a backup.
        if starts.last().is_none_or(|&(_, last_leader, last_term)| {
            term > last_term || (is_victory(event) && (leader, term) != (last_leader, last_term))
        }) {
            starts.push((index, leader, term));
        }
    }
    starts
}

/// When and why `old` lost the leadership, given the events `before` and `after` the election.
fn cause(
    old: NodeId,
    new: NodeId,
    before: &[ClusterEvent],
    after: &[ClusterEvent],
    history: &NodeHistories,
) -> Option<(Instant, String)> {
    let suspended = |stall| {
        format!("Node {old} was suspended or short of CPU for {}.", format::duration(stall))
    };
    let stepped_down = before.iter().filter(|it| it.node == old).find_map(|it| match it.event {
        NodeEvent::Raft(Event::BecameFollower { reason, .. })
            if !matches!(reason, StepDownReason::LaterTerm { .. }) =>
        {
            Some(match history.stall_at(old, it.at - STEP_DOWN_DELAY) {
                Some(stall) => (it.at - stall, suspended(stall)),
                None => (it.at, format!("Node {old} stepped down: {reason}.")),
            })
        }
        _ => None,
    });
    let silence = |at| {
        let restart =
            before.iter().chain(after).find(|it| it.node == old && is_start(it) && it.at >= at);
        match (history.stall_at(old, at), restart) {
            (Some(stall), _) => suspended(stall),
            (None, Some(restart)) => format!(
                "Node {old} stopped sending heartbeats, and restarted {} later.",
                format::duration(restart.at - at)
            ),
            (None, None) => format!("Node {old} stopped sending heartbeats."),
        }
    };
    let transfer = |at| Some((at, format!("Node {old} transferred the leadership.")));
    stepped_down.or_else(|| {
        before.iter().rev().find_map(|it| match it.event {
            NodeEvent::Raft(Event::TimeoutNowReceived { .. }) if it.node == new => transfer(it.at),
            NodeEvent::Raft(Event::TransferStarted { to }) if to == new => transfer(it.at),
            NodeEvent::LeaderLost { leader, silent_ms, .. } if leader == old => {
                Some((it.at - Duration::from_millis(silent_ms), silence(it.at)))
            }
            NodeEvent::PeerLost { node } if node == old && it.node == old => {
                Some((it.at, format!("Node {old} stopped responding.")))
            }
            _ => None,
        })
    })
}

/// When commits resumed, and after how long. A follower's measurement includes any time for which
/// it was cut off, so the leader's is preferred, and then the shortest. One that began well after
/// the election is that of a node which has woken up to old messages.
fn resumption(leader: NodeId, term: Term, after: &[ClusterEvent]) -> Option<(Instant, Duration)> {
    let measurements = after.iter().filter_map(|it| match it.event {
        NodeEvent::CommitsResumed { term: resumed, paused_ms } if resumed == term => {
            let is_late = it.at - Duration::from_millis(paused_ms) > after[0].at + CLOCK_ERROR_MAX;
            (!is_late).then_some((it.node != leader, paused_ms, it.at))
        }
        _ => None,
    });
    measurements.min().map(|(_, paused_ms, at)| (at, Duration::from_millis(paused_ms)))
}

fn is_victory(event: &ClusterEvent) -> bool {
    matches!(event.event, NodeEvent::Raft(Event::BecameLeader { .. }))
}

fn is_start(event: &ClusterEvent) -> bool {
    matches!(event.event, NodeEvent::Started { .. })
}
