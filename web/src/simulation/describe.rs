//! Turns the simulator's trace into sentences with reasons. Individual messages are left out,
//! because the stage and the timeline show them.

use crate::simulation::event::{EventKind, RunEvent};
use crate::simulation::role::{Role, RoleSpan};
use crate::simulation::text::{self, Readable};
use raft_kv_consensus::{Event, StepDownReason, VoteRejection};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, NodeId, Term};
use raft_kv_protocol::request::Response;
use raft_kv_sim::trace::{Line, TraceEvent};
use raft_kv_sim::{Command, Endpoint, Node, Packet, Sim};

/// Why a leader rejects a vote request. The core's reason is worded for a follower.
pub const VOTER_IS_LEADER: &str = "the voter is the active leader (thesis §4.2.3)";

/// The actor of commands that the user issued.
pub(super) const USER: &str = "you";

/// The actor of commands that prepared the recipe.
pub(super) const SETUP: &str = "setup";

/// The actor of commands from the fault plan of a test run.
pub(super) const SIMULATOR: &str = "simulator";

/// The fields of a [`RunEvent`] that do not depend on where and when it occurred.
#[derive(Debug, Default)]
pub struct Description {
    /// See [`RunEvent::text`].
    pub text: String,
    /// See [`RunEvent::reason`].
    pub reason: String,
    /// See [`RunEvent::actor`].
    pub actor: &'static str,
    /// See [`RunEvent::kind`].
    pub kind: EventKind,
    /// See [`RunEvent::committed`].
    pub committed: Option<Index>,
    /// See [`RunEvent::truncated`].
    pub truncated: Option<[Index; 2]>,
}

impl Description {
    /// Creates a description without a reason.
    pub fn new(text: &str, actor: &'static str, kind: EventKind) -> Self {
        Self { text: text.to_owned(), actor, kind, ..Self::default() }
    }

    fn with_reason(self, reason: &str) -> Self {
        Self { reason: reason.to_owned(), ..self }
    }

    /// Describes a Raft event, given the state of its node and of the other nodes before it.
    pub fn of_event(
        event: &Event,
        before: Option<RoleSpan>,
        mut others: impl Iterator<Item = (NodeId, RoleSpan)>,
    ) -> Self {
        let was_leader = before.is_some_and(|span| span.role == Role::Leader);
        let mut description = Self {
            text: event_text(event, was_leader),
            reason: event_reason(event, was_leader),
            kind: event_kind(event, was_leader),
            ..Self::default()
        };
        match *event {
            Event::Committed { to } => description.committed = Some(to.index),
            Event::Truncated { from, last } => description.truncated = Some([from, last]),
            Event::PreVoteStarted { .. } | Event::ElectionStarted { .. } => {
                if let Some(before) = before
                    && follows_failed_election(event, before, others)
                {
                    description.kind = EventKind::NoWinner;
                    description.reason = format!("no candidate has won term {}", before.term);
                }
            }
            Event::BecameLeader { .. } => {
                if let Some((node, span)) = others.find(|(_, span)| span.role == Role::Leader) {
                    description.kind = EventKind::SecondLeader;
                    description.reason =
                        format!("node {node} still acts as leader of term {}", span.term);
                }
            }
            _ => {}
        }
        description
    }
}

/// Whether a campaign shows that the election of `before.term` had no winner: one of its
/// candidates timed out, or a voter starts the next term while a candidate still waits.
fn follows_failed_election(
    campaign: &Event,
    before: RoleSpan,
    others: impl Iterator<Item = (NodeId, RoleSpan)>,
) -> bool {
    let (mut has_candidate, mut has_leader) = (false, false);
    for (_, other) in others {
        has_candidate |= other.role == Role::Candidate && other.term == before.term;
        has_leader |= other.role == Role::Leader && other.term >= before.term;
    }
    let starts_term = matches!(campaign, Event::ElectionStarted { .. });
    !has_leader && (before.role == Role::Candidate || (has_candidate && starts_term))
}

/// The event without its reason.
fn event_text(event: &Event, was_leader: bool) -> String {
    match event {
        Event::ElectionStarted { term } => format!("becomes a candidate in term {term} (§5.2)"),
        Event::VoteRejected { candidate, election_term, pre_vote, .. } => {
            let vote = if *pre_vote { "pre-vote" } else { "vote" };
            format!("denies node {candidate} its {vote} for term {election_term}")
        }
        Event::BecameLeader { term } => format!("becomes leader of term {term} (§5.2)"),
        Event::BecameFollower { .. } if was_leader => "steps down".to_owned(),
        Event::BecameFollower { term, .. } => format!("becomes a follower in term {term}"),
        // The lag is a lower bound, because the follower's own entries may conflict.
        Event::LeaderKnown { behind: 1.., .. } => format!("{event} at least"),
        Event::Committed { to } => format!("commits up to {}", Readable(to)),
        Event::SnapshotTaken { last } => format!("takes a snapshot up to {} (§7)", Readable(last)),
        Event::SnapshotInstalled { last } => {
            format!("installs a snapshot up to {} (§7)", Readable(last))
        }
        Event::SnapshotRejected { last } => {
            format!("discards an unreadable snapshot up to {}", Readable(last))
        }
        Event::ConfigurationAdopted { index, .. } => {
            format!("adopts the configuration in entry {index}")
        }
        _ => event.to_string(),
    }
}

/// The event's reason. The core gives none for the normal case, but a student needs one.
fn event_reason(event: &Event, was_leader: bool) -> String {
    match event {
        Event::VoteGranted { pre_vote: true, .. } => {
            "the candidate's log is up-to-date, and the voter hears no leader (thesis §9.6)"
                .to_owned()
        }
        Event::VoteGranted { .. } => {
            "the candidate's log is up-to-date, and no other candidate has this vote (§5.4.1)"
                .to_owned()
        }
        Event::VoteRejected { reason: VoteRejection::LeaderAlive { .. }, .. } if was_leader => {
            VOTER_IS_LEADER.to_owned()
        }
        Event::VoteRejected { reason, .. } => Readable(reason).to_string(),
        Event::BecameFollower { reason, .. } => reason.to_string(),
        Event::Committed { .. } => {
            "a majority has stored this entry of the leader's term (§5.4.2)".to_owned()
        }
        Event::ConfigurationAdopted { configuration, .. } => format!("{configuration} (§6)"),
        _ => String::new(),
    }
}

fn event_kind(event: &Event, was_leader: bool) -> EventKind {
    match event {
        Event::PreVoteStarted { .. } | Event::ElectionStarted { .. } => EventKind::Campaign,
        Event::VoteGranted { pre_vote: false, .. } => EventKind::Voted,
        Event::BecameLeader { .. } => EventKind::Elected,
        Event::BecameFollower {
            reason: StepDownReason::NoQuorum | StepDownReason::DiskStalled,
            ..
        } => EventKind::SteppedDown,
        Event::BecameFollower { .. } if was_leader => EventKind::SteppedDown,
        Event::Committed { .. } => EventKind::Committed,
        Event::Truncated { .. }
        | Event::SnapshotTaken { .. }
        | Event::SnapshotInstalled { .. }
        | Event::SnapshotRejected { .. }
        | Event::CaughtUp { .. } => EventKind::Log,
        Event::ConfigurationAdopted { .. }
        | Event::TransferStarted { .. }
        | Event::TransferTimedOut { .. }
        | Event::NotAdmitted { .. }
        | Event::MemberLost { .. }
        | Event::QuorumLost { .. }
        | Event::DiskFull { .. }
        | Event::Confirmed
        | Event::HoldsLostWrites { .. }
        | Event::StateDiffers { .. }
        | Event::Diverged { .. }
        | Event::ForeignLeader { .. } => EventKind::Members,
        _ => EventKind::Detail,
    }
}

/// Describes the trace lines of one step.
pub(super) struct StepContext<'a> {
    /// The cluster after the step.
    pub(super) sim: &'a Sim,
    pub(super) step: u64,
    /// The actor of any command in the step.
    pub(super) issuer: &'static str,
    /// Returns a node's state before the step.
    pub(super) before: &'a dyn Fn(NodeId) -> Option<RoleSpan>,
}

impl StepContext<'_> {
    /// The event for a trace line, or `None` if the events list omits the line.
    pub(super) fn event(&self, line: &Line) -> Option<RunEvent> {
        let Description { text, reason, actor, kind, committed, truncated } =
            self.describe(line)?;
        let replica = line.node.and_then(|id| self.node(id)?.replica());
        Some(RunEvent {
            id: line.number,
            step: self.step,
            at: line.at,
            node: line.node,
            actor,
            term: replica.map_or(Term(0), |replica| replica.raft().term()),
            text,
            reason,
            source: Some(line.event.clone()),
            kind,
            committed,
            truncated,
        })
    }

    fn describe(&self, line: &Line) -> Option<Description> {
        Some(match &line.event {
            TraceEvent::Raft(event) => self.describe_raft(line.node?, event)?,
            TraceEvent::Started { term, last } => {
                let text = if last.index == Index(0) {
                    format!("starts in term {term} with an empty log")
                } else {
                    format!("starts in term {term} with a log up to {}", Readable(last))
                };
                Description::new(&text, "", EventKind::Started)
            }
            // Without a workload, client 1 is the operator, who changes members and transfers
            // leadership.
            TraceEvent::Lost { from: Endpoint::Client(1), .. } if !self.has_workload() => {
                Description::new("never receives the operator's request", "", EventKind::Members)
                    .with_reason("the request was lost and is not retried")
            }
            TraceEvent::Delivered { packet: Packet::Response { response, .. }, .. } => {
                self.describe_response("receives", response)
            }
            TraceEvent::Lost { packet: Packet::Response { response, .. }, .. } => {
                self.describe_response("never receives", response)
            }
            TraceEvent::Violation(violation) => {
                let text = format!("{} violated", violation.property);
                Description::new(&text, "check", EventKind::CheckFailed)
                    .with_reason(text::summary(violation))
            }
            TraceEvent::Command(command) => self.describe_command(command),
            TraceEvent::Passed => {
                Description::new("ends the run: all checks passed", SIMULATOR, EventKind::Fault)
            }
            // The stage shows messages and fsyncs. The others result from a listed command.
            TraceEvent::Delivered { .. }
            | TraceEvent::Lost { .. }
            | TraceEvent::Synced(_)
            | TraceEvent::Crashed
            | TraceEvent::StartRefused { .. }
            | TraceEvent::NewIncarnation { .. } => return None,
        })
    }

    fn describe_raft(&self, id: NodeId, event: &Event) -> Option<Description> {
        let (node, before) = (self.node(id)?, (self.before)(id));
        // Only a leader's commits are listed. A leader that commits its own removal has already
        // stepped down by the end of the step.
        let led = |term| before.is_some_and(|span| (span.role, span.term) == (Role::Leader, term));
        if matches!(event, Event::Committed { to } if !node.is_leader() && !led(to.term)) {
            return None;
        }
        let others = self.sim.nodes().map(Node::id).filter(|other| *other != id);
        let others = others.filter_map(|other| Some((other, (self.before)(other)?)));
        let mut description = Description::of_event(event, before, others);
        // These reasons cite the rule that correct code applies, which a bug may have skipped.
        let cites_rule = matches!(event, Event::Committed { .. } | Event::VoteGranted { .. });
        if cites_rule && self.sim.violation().is_some() {
            description.reason.clear();
        } else if description.kind == EventKind::Voted && node.slow_sync().is_some() {
            description.reason.push_str("; the vote is sent once it is on disk");
        }
        Some(description)
    }

    fn describe_command(&self, command: &Command) -> Description {
        let text = match command {
            Command::Restart(id) if self.is_first_start(*id) => format!("start node {id}"),
            _ => Readable(command).to_string(),
        };
        Description::new(&text, self.issuer, EventKind::Fault)
    }

    fn describe_response(&self, verb: &str, response: &Response) -> Description {
        let is_rejected = matches!(response, Err(Error::Refused { .. }));
        let rejection = self.sim.last_rejection().filter(|_| is_rejected);
        let pending = self.sim.pending_operation();
        let will_retry = pending.is_some_and(|pending| pending.sent > 1 || pending.error.is_some());
        let is_final = !self.has_workload() && (!will_retry || rejection.is_some());
        Description {
            text: format!("{verb} the response: {}", Readable(response)),
            reason: rejection.map(ToString::to_string).unwrap_or_default(),
            actor: "client",
            kind: if is_final { EventKind::Response } else { EventKind::Detail },
            ..Description::default()
        }
    }

    /// Whether the step started a spare node of a playground for the first time.
    fn is_first_start(&self, id: NodeId) -> bool {
        self.sim.options().faults.is_none()
            && self.node(id).is_some_and(|node| !node.has_restarted())
            && (self.before)(id).is_none_or(|span| span.role == Role::Down)
    }

    fn has_workload(&self) -> bool {
        self.sim.options().workload.is_some()
    }

    fn node(&self, id: NodeId) -> Option<&Node> {
        self.sim.nodes().find(|node| node.id() == id)
    }
}

/// One sentence for two commands that cut, or heal, the two directions of the same link.
pub(super) fn both_directions(first: &Command, second: &Command) -> Option<String> {
    let parts = |command: &Command| match *command {
        Command::Cut { from, to } => Some(("cut", from, to)),
        Command::Heal { from, to } => Some(("heal", from, to)),
        _ => None,
    };
    let (verb, from, to) = parts(first)?;
    let is_reverse = parts(second)? == (verb, to, from);
    is_reverse.then(|| format!("{verb} the link between {} and {}", from.min(to), from.max(to)))
}
