//! What happened, in sentences with reasons: the simulator's trace without the coming and going of
//! single messages, which stage and timeline show.

use crate::simulation::record::RoleSpan;
use crate::simulation::text::{self, Worded};
use crate::view::scene::{EventKind, Role, RunEvent};
use raft_core::error::Error;
use raft_core::id::{Index, NodeId, Term};
use raft_core::raft::event::{Event, StepDownReason};
use raft_core::raft::message::VoteRejection;
use raft_core::request::Response;
use raft_sim::trace::{Line, TraceEvent};
use raft_sim::{Command, Endpoint, Packet, Sim};

/// Why a leader refuses its vote. The core says of it what it says of a follower: that it hears
/// from the leader.
pub(crate) const I_LEAD: &str = "I lead (thesis §4.2.3)";

/// What a line of the trace tells, if it is worth telling. `seen` is how a node was before.
pub(crate) fn happening(
    sim: &Sim,
    line: &Line,
    step: u64,
    seen: impl Fn(NodeId) -> Option<RoleSpan>,
) -> Option<RunEvent> {
    let told = match &line.event {
        TraceEvent::Raft(event) => of_event(sim, line.node?, event, seen)?,
        TraceEvent::Started { term, last } => {
            let says = format!("starts in term {term} with a log up to {}", Worded(last));
            Told::of(&says, "", EventKind::Started)
        }
        // Without a workload, client 1 is the operator, who changes members and transfers
        // leadership.
        TraceEvent::Lost { from: Endpoint::Client(1), .. } if sim.options().workload.is_none() => {
            let why = "nobody sends it again".to_owned();
            Told {
                why,
                ..Told::of("never gets what you asked of it as leader", "", EventKind::Members)
            }
        }
        TraceEvent::Delivered { packet: Packet::Response { response, .. }, .. } => {
            of_response(sim, response, false)
        }
        TraceEvent::Lost { packet: Packet::Response { response, .. }, .. } => {
            of_response(sim, response, true)
        }
        TraceEvent::Violation(violation) => Told {
            says: format!("{} does not hold any more", Worded(&violation.property)),
            why: text::summary(violation).to_owned(),
            by: "check",
            turn: EventKind::CheckFailed,
            ..Told::default()
        },
        TraceEvent::Command(command) => of_command(sim, command, seen),
        TraceEvent::Passed => Told::of("all is well", author(sim), EventKind::Fault),
        // The stage shows messages and syncs. The others follow from a command that is told.
        TraceEvent::Delivered { .. }
        | TraceEvent::Lost { .. }
        | TraceEvent::Synced(_)
        | TraceEvent::Crashed
        | TraceEvent::StartRefused { .. }
        | TraceEvent::NewIncarnation { .. } => return None,
    };
    let term = line.node.and_then(|id| sim.nodes().find(|node| node.id() == id)?.replica());
    Some(RunEvent {
        id: line.number,
        step,
        at: line.at,
        node: line.node,
        by: told.by,
        term: term.map_or(Term(0), |replica| replica.raft().term()),
        says: told.says,
        why: told.why,
        event: Some(line.event.clone()),
        turn: told.turn,
        reaches: told.reaches,
        discards: told.discards,
    })
}

/// Who gives the commands in this run.
fn author(sim: &Sim) -> &'static str {
    if sim.options().faults.is_some() { "plan" } else { "you" }
}

fn of_command(sim: &Sim, command: &Command, seen: impl Fn(NodeId) -> Option<RoleSpan>) -> Told {
    let is_first_start = |id: NodeId| {
        sim.nodes().any(|node| node.id() == id && !node.has_restarted())
            && seen(id).is_none_or(|was| was.role == Role::Down)
    };
    let says = match command {
        Command::Restart(id) if sim.options().faults.is_none() && is_first_start(*id) => {
            format!("start node {id}")
        }
        _ => Worded(command).to_string(),
    };
    Told::of(&says, author(sim), EventKind::Fault)
}

fn of_response(sim: &Sim, response: &Response, is_lost: bool) -> Told {
    let refusal = sim.last_rejection().filter(|_| matches!(response, Err(Error::Refused { .. })));
    let why = refusal.map(|refusal| Worded(refusal).to_string()).unwrap_or_default();
    let lost = if is_lost { " lost on its way" } else { "" };
    let says = format!("answer{lost}: {}", Worded(response));
    let will_retry = sim.pending_operation().is_some_and(|it| it.sent > 1 || it.error.is_some());
    let is_final = sim.options().workload.is_none() && (!will_retry || refusal.is_some());
    let turn = if is_final { EventKind::Answered } else { EventKind::Detail };
    Told { says, why, by: "client", turn, ..Told::default() }
}

/// What is told of something that happened.
#[derive(Default)]
pub(crate) struct Told {
    pub(crate) says: String,
    pub(crate) why: String,
    pub(crate) by: &'static str,
    pub(crate) turn: EventKind,
    pub(crate) reaches: Option<Index>,
    pub(crate) discards: Option<[Index; 2]>,
}

impl Told {
    pub(crate) fn of(says: &str, by: &'static str, turn: EventKind) -> Self {
        Self { says: says.to_owned(), by, turn, ..Self::default() }
    }
}

fn of_event(
    sim: &Sim,
    node: NodeId,
    event: &Event,
    seen: impl Fn(NodeId) -> Option<RoleSpan>,
) -> Option<Told> {
    let (machine, before) = (sim.nodes().find(|other| other.id() == node)?, seen(node));
    // A leader that commits its own removal has stepped down by the end of the step.
    let led = |term| before.is_some_and(|was| (was.role, was.term) == (Role::Leader, term));
    if matches!(event, Event::Committed { to } if !machine.is_leader() && !led(to.term)) {
        return None;
    }
    let others = sim.nodes().map(raft_sim::Node::id).filter(|other| *other != node);
    let others = others.filter_map(|other| Some((other, seen(other)?)));
    let mut told = Told::of_event(event, before, others);
    if told.turn == EventKind::Voted && machine.slow_sync().is_some() {
        told.why.push_str("; it is not sent before it is on disk");
    }
    Some(told)
}

impl Told {
    /// What an event of a node tells. `before` is how the node was; `others` is how the others are.
    /// That followers learn of a commit shows in their logs: only a leader's is worth telling.
    pub(crate) fn of_event(
        event: &Event,
        before: Option<RoleSpan>,
        mut others: impl Iterator<Item = (NodeId, RoleSpan)>,
    ) -> Self {
        let says = match (event, &before) {
            // There may be no leader whom it could follow.
            (Event::BecameFollower { .. }, Some(RoleSpan { role: Role::Leader, .. })) => {
                "steps down".to_owned()
            }
            _ => Worded(event).to_string(),
        };
        // What is usual has no reason in a trace; whoever learns wants one.
        let usual = match event {
            Event::VoteGranted { pre_vote: true, .. } => {
                "its log is up to date, and no leader is heard"
            }
            Event::VoteGranted { .. } => {
                "its log is up to date, and no other has this vote (§5.4.1)"
            }
            Event::Committed { .. } => "a majority has it on disk (§5.3)",
            _ => "",
        };
        let mut why = match (event, &before) {
            (
                Event::VoteRejected { reason: VoteRejection::LeaderAlive { .. }, .. },
                Some(RoleSpan { role: Role::Leader, .. }),
            ) => I_LEAD.to_owned(),
            _ => text::reason(event).unwrap_or_else(|| usual.to_owned()),
        };
        let turn = match event {
            Event::Committed { .. } => EventKind::Committed,
            Event::PreVoteStarted { .. } | Event::ElectionStarted { .. } => {
                let (role, term) = before.map_or((Role::Down, Term(0)), |was| (was.role, was.term));
                let (mut stands, mut leads) = (false, false);
                for (_, other) in others {
                    stands |= other.role == Role::Candidate && other.term == term;
                    leads |= other.role == Role::Leader && other.term >= term;
                }
                // A candidate loses its patience, or a voter does and begins the next term.
                let is_next = matches!(event, Event::ElectionStarted { .. });
                if (role == Role::Candidate || (stands && is_next)) && !leads {
                    why = format!("nobody won the election of term {term}");
                    EventKind::NoWinner
                } else {
                    EventKind::Campaign
                }
            }
            Event::BecameLeader { .. } => {
                match others.find(|(_, spell)| spell.role == Role::Leader) {
                    Some((rival, RoleSpan { term, .. })) => {
                        why = format!("node {rival} still believes that it leads term {term}");
                        EventKind::SecondLeader
                    }
                    None => EventKind::Elected,
                }
            }
            Event::BecameFollower {
                reason: StepDownReason::NoQuorum | StepDownReason::DiskStalled,
                ..
            } => EventKind::SteppedDown,
            Event::BecameFollower { .. } => match before {
                Some(RoleSpan { role: Role::Leader, .. }) => EventKind::SteppedDown,
                _ => EventKind::Detail,
            },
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
            | Event::Superseded { .. }
            | Event::StateDiffers { .. }
            | Event::Diverged { .. }
            | Event::ForeignLeader { .. } => EventKind::Members,
            Event::VoteGranted { pre_vote: false, .. } => EventKind::Voted,
            Event::VoteGranted { .. }
            | Event::VoteRejected { .. }
            | Event::LeaderKnown { .. }
            | Event::TimeoutNowReceived { .. } => EventKind::Detail,
        };
        let told = Self { says, why, turn, ..Self::default() };
        match *event {
            Event::Committed { to } => Self { reaches: Some(to.index), ..told },
            Event::Truncated { from, last } => Self { discards: Some([from, last]), ..told },
            _ => told,
        }
    }
}

/// Both directions of a link, cut or healed at once, in one sentence.
pub(crate) fn both_ways(last: &RunEvent, new: &RunEvent) -> Option<String> {
    let parts = |happening: &RunEvent| match happening.command()? {
        Command::Cut { from, to } => Some(("cut", *from, *to)),
        Command::Heal { from, to } => Some(("heal", *from, *to)),
        _ => None,
    };
    let (verb, from, to) = parts(last)?;
    let is_pair = last.at == new.at && parts(new)? == (verb, to, from);
    is_pair.then(|| format!("{verb} the link between {} and {}", from.min(to), from.max(to)))
}
