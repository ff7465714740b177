//! What happened, as the story tells it, and what one may stop at.

use raft_core::id::{Index, NodeId, Term};
use raft_core::raft::event::Event;
use raft_core::request::Response;
use raft_core::time::Instant;
use raft_sim::trace::TraceEvent;
use raft_sim::{Command, Packet};

/// Something that happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunEvent {
    /// Its number.
    pub id: u64,
    /// The step it came with.
    pub step: u64,
    /// When.
    pub at: Instant,
    /// To which node; none for what the visitor or a client did.
    pub node: Option<NodeId>,
    /// Who did it, if no node did.
    pub by: &'static str,
    /// The node's term.
    pub term: Term,
    /// In a sentence.
    pub says: String,
    /// Why, if there is a reason to give.
    pub why: String,
    /// The trace event that the sentence describes. `None` for a real cluster, which has no trace.
    pub event: Option<TraceEvent>,
    /// What it changes.
    pub turn: EventKind,
    /// The entry up to which it commits, if it does.
    pub reaches: Option<Index>,
    /// The first and the last entry that it removes from the node's log, if it does.
    pub discards: Option<[Index; 2]>,
}

impl RunEvent {
    /// The Raft event that this describes, if any.
    pub fn raft_event(&self) -> Option<&Event> {
        match &self.event {
            Some(TraceEvent::Raft(event)) => Some(event),
            _ => None,
        }
    }

    /// The command that this describes, if any.
    pub fn command(&self) -> Option<&Command> {
        match &self.event {
            Some(TraceEvent::Command(command)) => Some(command),
            _ => None,
        }
    }

    /// The response to a client that this describes, if any, whether it was delivered or lost.
    pub fn response(&self) -> Option<&Response> {
        match self.event.as_ref()? {
            TraceEvent::Delivered { packet: Packet::Response { response, .. }, .. }
            | TraceEvent::Lost { packet: Packet::Response { response, .. }, .. } => Some(response),
            _ => None,
        }
    }
}

/// What a happening changes, as far as one may look for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventKind {
    /// Nothing that one would look for.
    #[default]
    Detail,
    /// A node gave its vote.
    Voted,
    /// A node stands for election, or asks whether it would win.
    Campaign,
    /// The same, after an election that nobody won.
    NoWinner,
    /// A node leads.
    Elected,
    /// A node leads while another believes that it does.
    SecondLeader,
    /// A leader leads no more.
    SteppedDown,
    /// The leader commits.
    Committed,
    /// The answer to the visitor's client comes or is lost, and it is not one after which the
    /// client asks again.
    Answered,
    /// A log is shortened, replaced or caught up.
    Log,
    /// The members, or what one of them can do, change.
    Members,
    /// A node starts.
    Started,
    /// Something was done to the cluster, good or bad.
    Fault,
    /// Who watches a real cluster missed something of it.
    Gap,
    /// A check failed.
    CheckFailed,
}

impl EventKind {
    /// Whether it is worth a stop on the way through a run.
    pub fn is_of_interest(self) -> bool {
        !matches!(self, Self::Detail | Self::Voted)
    }

    /// Whether it stands out in the story, and has a flag on the timeline: commits and answers are
    /// too many.
    pub fn is_turning_point(self) -> bool {
        self.is_of_interest() && !matches!(self, Self::Committed | Self::Answered)
    }
}

/// What a run pauses at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseWhen {
    /// A node is elected.
    Elected,
    /// An entry is committed.
    Committed,
    /// An election ends without a winner.
    NoWinner,
    /// Two nodes believe that they lead.
    TwoLeaders,
    /// Something is broken, by a visitor or by a plan.
    Fault,
}

impl PauseWhen {
    /// Every one, with its name in the page and in words.
    pub const ALL: [(Self, &'static str, &'static str); 5] = [
        (Self::Elected, "elected", "at a new leader"),
        (Self::Committed, "committed", "at a commit"),
        (Self::NoWinner, "no-winner", "at a vote nobody wins"),
        (Self::TwoLeaders, "two-leaders", "at two leaders"),
        (Self::Fault, "fault", "at a fault"),
    ];

    /// Whether a turn is what one waits for.
    pub fn is_met(self) -> impl Fn(EventKind) -> bool {
        move |turn| match self {
            Self::Elected => matches!(turn, EventKind::Elected | EventKind::SecondLeader),
            Self::Committed => turn == EventKind::Committed,
            Self::NoWinner => turn == EventKind::NoWinner,
            Self::TwoLeaders => turn == EventKind::SecondLeader,
            Self::Fault => turn == EventKind::Fault,
        }
    }
}
