//! The entries of the events list, and the conditions on which playback pauses.

use raft_kv_consensus::Event;
use raft_kv_protocol::id::{Index, NodeId, Term};
use raft_kv_protocol::request::Response;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::trace::TraceEvent;
use raft_kv_sim::{Command, Packet};

/// An event of a run, described for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunEvent {
    /// A number that is unique within the run.
    pub id: u64,
    /// The step in which the event occurred.
    pub step: u64,
    /// The time of the event.
    pub at: Instant,
    /// The node on which it occurred, if any.
    pub node: Option<NodeId>,
    /// The subject of `text` if that is not a node: "you", "setup", "simulator", "client" or
    /// "check". Otherwise empty.
    pub actor: &'static str,
    /// The node's term, or 0 without a running node.
    pub term: Term,
    /// A sentence without its subject, such as "steps down".
    pub text: String,
    /// The explanation, usually with a section of the paper. May be empty.
    pub reason: String,
    /// The trace event that `text` describes. `None` for a real cluster, which has no trace.
    pub source: Option<TraceEvent>,
    /// The category.
    pub kind: EventKind,
    /// The new commit index, if the event is a commit.
    pub committed: Option<Index>,
    /// The first and last index removed from the node's log, if the event is a truncation.
    pub truncated: Option<[Index; 2]>,
}

impl RunEvent {
    /// The Raft event that this describes, if any.
    pub fn raft_event(&self) -> Option<&Event> {
        match &self.source {
            Some(TraceEvent::Raft(event)) => Some(event),
            _ => None,
        }
    }

    /// The command that this describes, if any.
    pub fn command(&self) -> Option<&Command> {
        match &self.source {
            Some(TraceEvent::Command(command)) => Some(command),
            _ => None,
        }
    }

    /// The response to a client that this describes, if any, whether it was delivered or lost.
    pub fn response(&self) -> Option<&Response> {
        match self.source.as_ref()? {
            TraceEvent::Delivered { packet: Packet::Response { response, .. }, .. }
            | TraceEvent::Lost { packet: Packet::Response { response, .. }, .. } => Some(response),
            _ => None,
        }
    }
}

/// The category of a [`RunEvent`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventKind {
    /// A routine event.
    #[default]
    Detail,
    /// A node granted its vote.
    Voted,
    /// A node requested votes or pre-votes.
    Campaign,
    /// The first campaign after an election without a winner.
    NoWinner,
    /// A node became leader.
    Elected,
    /// A node became leader before the previous leader stepped down.
    SecondLeader,
    /// A leader stepped down.
    SteppedDown,
    /// The leader advanced its commit index.
    Committed,
    /// A final response to the user's client was delivered or lost.
    Response,
    /// A log was truncated, compacted, replaced by a snapshot, or caught up.
    Log,
    /// The membership changed, or a member's ability to take part did.
    Members,
    /// A node started.
    Started,
    /// A command was issued: a fault, a repair or a client request.
    Fault,
    /// A safety or liveness check failed.
    CheckFailed,
}

impl EventKind {
    /// Whether "next key event" and "previous key event" stop here.
    pub fn is_key_event(self) -> bool {
        !matches!(self, Self::Detail | Self::Voted)
    }

    /// Whether the events list and the timeline highlight the event. Commits and responses are
    /// too frequent for that.
    pub fn is_major(self) -> bool {
        self.is_key_event() && !matches!(self, Self::Committed | Self::Response)
    }
}

/// A condition on which playback pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseWhen {
    /// A leader is elected.
    Elected,
    /// An entry is committed.
    Committed,
    /// An election ends without a winner.
    NoWinner,
    /// Two nodes act as leaders, in different terms.
    TwoLeaders,
    /// The user or the simulator injects a fault.
    Fault,
}

impl PauseWhen {
    /// Every condition, with its form value and a label that completes "Pause …".
    pub const ALL: [(Self, &'static str, &'static str); 5] = [
        (Self::Elected, "elected", "at a new leader"),
        (Self::Committed, "committed", "at a commit"),
        (Self::NoWinner, "no-winner", "at a failed election"),
        (Self::TwoLeaders, "two-leaders", "at two leaders"),
        (Self::Fault, "fault", "at a fault"),
    ];

    /// Whether an event of this kind meets the condition.
    pub fn matches(self, kind: EventKind) -> bool {
        match self {
            Self::Elected => matches!(kind, EventKind::Elected | EventKind::SecondLeader),
            Self::Committed => kind == EventKind::Committed,
            Self::NoWinner => kind == EventKind::NoWinner,
            Self::TwoLeaders => kind == EventKind::SecondLeader,
            Self::Fault => kind == EventKind::Fault,
        }
    }
}
