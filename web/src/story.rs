//! What happened, in sentences with reasons: the simulator's trace without the coming and going of
//! single messages, which stage and timeline show.

use crate::record::Spell;
use crate::scene::{Happening, Role, Turn};
use raft_core::id::{Index, NodeId, Term};
use raft_core::raft::event::{Event, WhyFollower};
use raft_core::raft::message::VoteRefusal;
use raft_sim::trace::Line;
use raft_sim::{Sim, Violation};

/// Why a leader refuses its vote. The core says of it what it says of a follower: that it hears from the leader.
pub(crate) const I_LEAD: &str = "I lead (thesis §4.2.3)";

/// What a line of the trace tells, if it is worth telling. `seen` is how a node was before.
pub(crate) fn happening(
    sim: &Sim,
    line: &Line,
    step: u64,
    seen: impl Fn(NodeId) -> Option<Spell>,
) -> Option<Happening> {
    // The command that makes a check fail has a line of its own in the same step.
    let violation = sim.violation().filter(|it| line.text.ends_with(&*it.facts));
    let told = match (line.node, &line.event) {
        (Some(node), Some(event)) => of_event(sim, line, node, event, seen)?,
        (Some(_), None) if line.text.starts_with("starts") => {
            Told::of(&line.text, "", Turn::Started)
        }
        // Without other clients, this is who changes members and hands over.
        (Some(_), None)
            if line.text.starts_with("misses from client 1:")
                && sim.options().workload.is_none() =>
        {
            let why = "nobody sends it again".to_owned();
            Told { why, ..Told::of("never gets what you asked of it as leader", "", Turn::Members) }
        }
        // Messages and syncs; and the command that makes a node crash stands in the line before.
        (Some(_), None) => return None,
        // `hears from node 3: Response #7 written at revision 5`.
        (None, _) if line.client.is_some() => {
            let answer = line.text.split_once("Response ")?.1.split_once(' ')?.1;
            let why = sim.refusal().filter(|_| answer == "refused").map(ToString::to_string);
            let why = why.unwrap_or_default();
            let lost = if line.text.starts_with("misses") { " lost on its way" } else { "" };
            let says = format!("answer{lost}: {}", answer.replace('_', " "));
            let asks_again = sim.asking().is_some_and(|it| it.sent > 1 || it.error.is_some());
            let ends = sim.options().workload.is_none() && (!asks_again || !why.is_empty());
            let turn = if ends { Turn::Answered } else { Turn::Detail };
            Told { says, why, by: "client", turn, ..Told::default() }
        }
        (None, _) if let Some(violation) = violation => Told {
            says: format!("{} does not hold any more", violation.property),
            why: gist(violation).to_owned(),
            by: "check",
            turn: Turn::CheckFailed,
            ..Told::default()
        },
        (None, _) if sim.options().faults.is_some() => Told::of(&line.text, "plan", Turn::Fault),
        (None, _) => {
            let node = line.text.strip_prefix("restart node ").and_then(|id| id.parse().ok());
            match sim.nodes().find(|it| Some(it.id().0) == node && !it.has_restarted()) {
                Some(new) if seen(new.id()).is_none_or(|was| was.role == Role::Down) => {
                    Told::of(&format!("start node {}", new.id()), "you", Turn::Fault)
                }
                _ => Told::of(&line.text, "you", Turn::Fault),
            }
        }
    };
    let term = line.node.and_then(|id| sim.nodes().find(|node| node.id() == id)?.replica());
    Some(Happening {
        id: line.number,
        step,
        at: line.at,
        node: line.node,
        by: told.by,
        term: term.map_or(Term(0), |replica| replica.raft().term()),
        says: in_words(&told.says),
        why: in_words(&told.why),
        turn: told.turn,
        reaches: told.reaches,
        discards: told.discards,
    })
}

/// Why a check has failed, without how every node stands: that is there to be seen.
pub(crate) fn gist(violation: &Violation) -> &str {
    violation.facts.split(": node ").next().unwrap_or_default()
}

/// What is told of something that happened.
#[derive(Default)]
pub(crate) struct Told {
    pub(crate) says: String,
    pub(crate) why: String,
    pub(crate) by: &'static str,
    pub(crate) turn: Turn,
    pub(crate) reaches: Option<Index>,
    pub(crate) discards: Option<[Index; 2]>,
}

impl Told {
    pub(crate) fn of(says: &str, by: &'static str, turn: Turn) -> Self {
        Self { says: says.to_owned(), by, turn, ..Self::default() }
    }
}

fn of_event(
    sim: &Sim,
    line: &Line,
    node: NodeId,
    event: &Event,
    seen: impl Fn(NodeId) -> Option<Spell>,
) -> Option<Told> {
    let (machine, before) = (sim.nodes().find(|other| other.id() == node)?, seen(node));
    // A leader that commits its own removal has stepped down by the end of the step.
    let led = |term| before.is_some_and(|was| (was.role, was.term) == (Role::Leader, term));
    if matches!(event, Event::Committed { to } if !machine.leads() && !led(to.term)) {
        return None;
    }
    let others = sim.nodes().map(raft_sim::Node::id).filter(|other| *other != node);
    let others = others.filter_map(|other| Some((other, seen(other)?)));
    let mut told = Told::of_event(&line.text, event, before, others);
    if told.turn == Turn::Voted && machine.slow_sync().is_some() {
        told.why.push_str("; it is not sent before it is on disk");
    }
    Some(told)
}

impl Told {
    /// What an event of a node tells. `before` is how the node was; `others` is how the others are. That
    /// followers learn of a commit shows in their logs: only a leader's is worth telling.
    pub(crate) fn of_event(
        text: &str,
        event: &Event,
        before: Option<Spell>,
        mut others: impl Iterator<Item = (NodeId, Spell)>,
    ) -> Self {
        let (says, why) = text.split_once(": ").unwrap_or((text, ""));
        let says = match (event, &before) {
            // There may be no leader whom it could follow.
            (Event::BecameFollower { .. }, Some(Spell { role: Role::Leader, .. })) => "steps down",
            _ => says,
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
                Event::VoteRefused { why: VoteRefusal::LeaderAlive { .. }, .. },
                Some(Spell { role: Role::Leader, .. }),
            ) => I_LEAD,
            _ if why.is_empty() => usual,
            _ => why,
        }
        .to_owned();
        let turn = match event {
            Event::Committed { .. } => Turn::Committed,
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
                    Turn::NoWinner
                } else {
                    Turn::Campaign
                }
            }
            Event::BecameLeader { .. } => {
                match others.find(|(_, spell)| spell.role == Role::Leader) {
                    Some((rival, Spell { term, .. })) => {
                        why = format!("node {rival} still believes that it leads term {term}");
                        Turn::SecondLeader
                    }
                    None => Turn::Elected,
                }
            }
            Event::BecameFollower {
                why: WhyFollower::NoQuorum | WhyFollower::DiskStalled, ..
            } => Turn::SteppedDown,
            Event::BecameFollower { .. } => match before {
                Some(Spell { role: Role::Leader, .. }) => Turn::SteppedDown,
                _ => Turn::Detail,
            },
            Event::Truncated { .. }
            | Event::SnapshotTaken { .. }
            | Event::SnapshotInstalled { .. }
            | Event::SnapshotRejected { .. }
            | Event::CaughtUp { .. } => Turn::Log,
            Event::ConfigurationAdopted { .. }
            | Event::TransferStarted { .. }
            | Event::TransferTimedOut { .. }
            | Event::NotAdmitted { .. }
            | Event::MemberLost { .. }
            | Event::QuorumLost { .. }
            | Event::DiskFull { .. }
            | Event::ForeignLeader { .. } => Turn::Members,
            Event::VoteGranted { pre_vote: false, .. } => Turn::Voted,
            Event::VoteGranted { .. }
            | Event::VoteRefused { .. }
            | Event::LeaderKnown { .. }
            | Event::ToldToStand { .. } => Turn::Detail,
        };
        let told = Self { why, ..Self::of(says, "", turn) };
        match *event {
            Event::Committed { to } => Self { reaches: Some(to.index), ..told },
            // Those of its entries that contradict the leader's are not counted.
            Event::LeaderKnown { behind: 1.., .. } => {
                Self { says: told.says + " at least", ..told }
            }
            Event::Truncated { from, last } => Self { discards: Some([from, last]), ..told },
            _ => told,
        }
    }
}

/// What a trace says, and what the page says for it; replaced in this order.
const OTHER_WORDS: &[(&str, &str)] = &[
    ("pause node", "freeze node"),
    ("double message", "duplicate message"),
    ("I am in a later term", "I am in a later term than you"),
    (" at revision ", " as entry "),
    (" of revision ", ", from entry "),
    ("000 us", " ms"),
    (" by 0 us", " no more"),
    (" 0 us", " 0 ms"),
    ("lose 0 in a million", "lose no more"),
    ("0000 in a million", " %"),
    ("0000 messages in a million", " % of all messages"),
];

/// Entry ids as `5@t2` are for traces; a sentence says entry 5 of term 2. So it is with small units, with
/// revisions, and with commands that have another name on their button. A trace's own words are in its hash, and so in every link.
pub(crate) fn in_words(text: &str) -> String {
    let word = |word: &str| match word.split_once("@t") {
        Some((index, term)) if index.parse::<u64>().is_ok() => {
            format!("entry {index} of term {term}")
        }
        _ => word.to_owned(),
    };
    let words = text.split(' ').map(word).collect::<Vec<String>>().join(" ");
    OTHER_WORDS.iter().fold(words, |words, (trace, page)| words.replace(trace, page))
}

/// Both directions of a link, cut or healed at once, in one sentence.
pub(crate) fn both_ways(last: &Happening, new: &Happening) -> Option<String> {
    let parts = |happening: &Happening| {
        let (verb, link) = happening.says.split_once(' ')?;
        let (from, to) = link.split_once("->")?;
        Some((verb.to_owned(), from.to_owned(), to.to_owned()))
    };
    let ((verb, from, to), (again, back_from, back_to)) = (parts(last)?, parts(new)?);
    let is_pair = last.at == new.at && verb == again && (&from, &to) == (&back_to, &back_from);
    let (one, other) = if from < to { (from, to) } else { (to, from) };
    is_pair.then(|| format!("{verb} the link between {one} and {other}"))
}
