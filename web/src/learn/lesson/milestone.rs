//! Milestones: what can be so of a run since some moment in it. Written as in a lesson's file.

use crate::simulation::run::Run;
use crate::view::build;
use crate::view::scene::{EventKind, MessageKind, Role};
use raft_core::id::{Index, Term};
use raft_core::raft::Raft;
use raft_core::raft::message::{AppendResult, Body};
use raft_core::replica::{Envelope, PeerBody, Replica};
use raft_core::time::Instant;
use raft_sim::linearizability::{Call, Operation};
use raft_sim::{Command, Flight, Packet};

/// Something that can be so of a run. Those that name a happening are about what happened since
/// then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Milestone {
    /// `leader`: a node leads that a majority can follow.
    Leader,
    /// `no leader`: none leads.
    NoLeader,
    /// `leader lost`: one that led does not any more, or another was elected after it.
    LeaderLost,
    /// `minority`: the leader reaches no majority.
    Minority,
    /// `deaf`: a node does not hear the leader, which hears it.
    Deaf,
    /// `alone`: a node is cut off from all others.
    Alone,
    /// `pre-candidate`: a node asks whether it would win.
    PreCandidate,
    /// `slow leader`: the leader's disk is slow.
    SlowLeader,
    /// `leader snapshot`: the leader has a snapshot.
    LeaderSnapshot,
    /// `unaware`: a running node has never heard of a term.
    Unaware,
    /// `asked away`: the client has asked a node first that is cut off from the leader now.
    AskedAway,
    /// `asks leader`: the client is told to ask the node first that leads now.
    AsksLeader,
    /// `two leaders`: two nodes believe that they lead.
    TwoLeaders,
    /// `candidates 2`: so many nodes stand for election at once.
    Candidates(usize),
    /// `elected`: a node won an election. `elected 2` times.
    Elected(usize),
    /// `no winner`: an election ended without a winner.
    NoWinner,
    /// `stepped down`: a leader gave up.
    SteppedDown,
    /// `term 3`: some node is in this term or a later one.
    Term(u64),
    /// `committed`: something was. `committed 3`: so many entries.
    Committed(u64),
    /// `appended 1`: the newest log is so many entries longer.
    Appended(u64),
    /// `stored 2`: so many running nodes have the newest entry of all on disk.
    Stored(usize),
    /// `behind 2`: so many running nodes lack an entry that is committed.
    Behind(usize),
    /// `lacks 6`: a running node lacks so many entries that are committed.
    Lacks(u64),
    /// `written`: so many writes of clients were acknowledged.
    Written(usize),
    /// `written last`: a write was acknowledged after all that was done, and so under all faults.
    WrittenLast,
    /// `read`: a read was answered. `read 2`: so many.
    Read(usize),
    /// `waits 3000`: an operation of a client has waited so many milliseconds.
    Waits(u64),
    /// `down 1`: so many nodes are down, or more.
    Down(usize),
    /// `all up`: none is.
    AllUp,
    /// `restarted 2`: so many nodes were started again, since the run began.
    Restarted(usize),
    /// `cut`: some link carries nothing.
    Cut,
    /// `whole`: every link carries.
    Whole,
    /// `differ`: at one index two logs have different entries.
    Differ,
    /// `mismatch`: a follower's answer is on its way, that it lacks the entry which its leader
    /// would go on from.
    Mismatch,
    /// `chunk`: a piece of a snapshot is on its way.
    Chunk,
    /// `lost chunk`: one has just been lost.
    LostChunk,
    /// `same`: all logs of nodes that are up are the same, and committed to the end.
    Same,
    /// `voters 4`: so many nodes vote, as the leader has it, and no change is under way.
    Voters(usize),
    /// `learner`: the leader fills a node that does not vote yet.
    Learner,
    /// `joint`: two configurations are in force at once.
    Joint,
    /// `tells WORDS`: a happening says so.
    Tells(String),
    /// `fails`: a check does not hold. `fails Election Safety`: that one.
    Fails(String),
    /// `time 500`: so many milliseconds have passed.
    Time(u64),
    /// `not cut`: what follows is not so.
    Not(Box<Self>),
}

/// How a run was at the moment that milestones look back to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Since {
    steps: u64,
    /// How many commands had been given.
    commands: usize,
    at: Instant,
    commit: Index,
    last: Index,
    was_led: bool,
}

impl Since {
    /// The run as it is now.
    pub fn now(run: &Run) -> Self {
        Self {
            steps: run.steps(),
            commands: run.session().commands.len(),
            at: run.sim().now(),
            commit: commit(run),
            last: last(run),
            was_led: build::has_leader(run),
        }
    }

    /// When that was.
    pub fn at(&self) -> Instant {
        self.at
    }

    /// The step at that moment.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// Whether a run has only gone on since then, with nothing done to it.
    pub fn is_untouched(&self, run: &Run) -> bool {
        run.steps() >= self.steps && run.session().commands.len() == self.commands
    }
}

impl Milestone {
    /// The milestone that a text names.
    pub fn read(text: &str) -> Option<Self> {
        Some(match text {
            "leader" => Self::Leader,
            "no leader" => Self::NoLeader,
            "leader lost" => Self::LeaderLost,
            "minority" => Self::Minority,
            "deaf" => Self::Deaf,
            "alone" => Self::Alone,
            "pre-candidate" => Self::PreCandidate,
            "slow leader" => Self::SlowLeader,
            "leader snapshot" => Self::LeaderSnapshot,
            "unaware" => Self::Unaware,
            "asked away" => Self::AskedAway,
            "asks leader" => Self::AsksLeader,
            "two leaders" => Self::TwoLeaders,
            "elected" => Self::Elected(1),
            "no winner" => Self::NoWinner,
            "stepped down" => Self::SteppedDown,
            "committed" => Self::Committed(1),
            "written" => Self::Written(1),
            "written last" => Self::WrittenLast,
            "read" => Self::Read(1),
            "all up" => Self::AllUp,
            "cut" => Self::Cut,
            "whole" => Self::Whole,
            "differ" => Self::Differ,
            "mismatch" => Self::Mismatch,
            "chunk" => Self::Chunk,
            "lost chunk" => Self::LostChunk,
            "same" => Self::Same,
            "learner" => Self::Learner,
            "joint" => Self::Joint,
            "fails" => Self::Fails(String::new()),
            _ => match text.split_once(' ')? {
                ("tells", words) => Self::Tells(words.to_owned()),
                ("fails", name) => Self::Fails(name.to_owned()),
                ("not", other) => Self::Not(Box::new(Self::read(other)?)),
                (name, count) => Self::counted(name, count.parse().ok()?)?,
            },
        })
    }

    /// The one of this name that ends in a number.
    fn counted(name: &str, count: usize) -> Option<Self> {
        let number = count as u64;
        Some(match name {
            "candidates" => Self::Candidates(count),
            "elected" => Self::Elected(count),
            "term" => Self::Term(number),
            "committed" => Self::Committed(number),
            "appended" => Self::Appended(number),
            "stored" => Self::Stored(count),
            "behind" => Self::Behind(count),
            "lacks" => Self::Lacks(number),
            "written" => Self::Written(count),
            "read" => Self::Read(count),
            "waits" => Self::Waits(number),
            "down" => Self::Down(count),
            "restarted" => Self::Restarted(count),
            "voters" => Self::Voters(count),
            "time" => Self::Time(number),
            _ => return None,
        })
    }

    /// Whether it is so.
    pub fn is_met(&self, run: &Run, since: &Since) -> bool {
        let sim = run.sim();
        let nodes = || sim.nodes().filter_map(raft_sim::Node::replica);
        let has_role = |role| nodes().filter(move |node| Role::of(node.raft()) == role).count();
        let turns = |wanted: fn(EventKind) -> bool| {
            happened(run, since).filter(|happening| wanted(happening.kind)).count()
        };
        let answered = || {
            let is_new = |op: &&Operation| op.returned.is_some_and(|at| at > since.at.0);
            sim.history().iter().filter(is_new).filter(|op| op.result.is_some())
        };
        let is_down = |node: &&raft_sim::Node| node.has_started() && !node.is_up();
        let leader = || build::latest_leader(sim).map(Replica::raft);
        let configuration = || leader().map(Raft::configuration);
        let elected = || turns(|turn| matches!(turn, EventKind::Elected | EventKind::SecondLeader));
        match self {
            Self::Leader => leader().is_some(),
            Self::NoLeader => has_role(Role::Leader) == 0,
            Self::LeaderLost => {
                usize::from(since.was_led) + elected() > usize::from(leader().is_some())
            }
            Self::Minority => leader().is_some_and(|leader| {
                !leader.configuration().has_quorum(|id| !sim.is_cut(leader.id(), id))
            }),
            Self::Deaf => leader().is_some_and(|leader| {
                let is_deaf = |id| sim.is_cut(leader.id(), id) && !sim.is_cut(id, leader.id());
                leader.configuration().all_voters().any(is_deaf)
            }),
            Self::Alone => {
                let ids = || nodes().map(|node| node.raft().id());
                ids().any(|id| ids().all(|other| other == id || sim.is_cut(id, other)))
            }
            Self::PreCandidate => has_role(Role::PreCandidate) > 0,
            Self::SlowLeader => {
                sim.nodes().any(|node| node.is_leader() && node.slow_sync().is_some())
            }
            Self::LeaderSnapshot => leader().is_some_and(|it| it.snapshot_last().index > Index(0)),
            Self::Unaware => nodes().any(|node| node.raft().term() == Term(0)),
            Self::AskedAway => run.issued().iter().any(|(_, command)| match (command, leader()) {
                (Command::PreferNode(Some(id)), Some(leader)) => sim.is_cut(leader.id(), *id),
                _ => false,
            }),
            Self::AsksLeader => leader().is_some_and(|it| sim.preferred_node() == Some(it.id())),
            Self::TwoLeaders => has_role(Role::Leader) > 1,
            Self::Candidates(n) => has_role(Role::Candidate) >= *n,
            Self::Elected(n) => elected() >= *n,
            Self::NoWinner => turns(|turn| turn == EventKind::NoWinner) > 0,
            Self::SteppedDown => turns(|turn| turn == EventKind::SteppedDown) > 0,
            Self::Term(n) => nodes().any(|node| node.raft().term() >= Term(*n)),
            Self::Committed(n) => commit(run).0 >= since.commit.0 + n,
            Self::Appended(n) => last(run).0 >= since.last.0 + n,
            Self::Stored(n) => {
                newest(run).is_some_and(|raft| build::disks(run, raft, last(run)) >= *n)
            }
            Self::Behind(n) => {
                let commit = commit(run);
                nodes().filter(|node| node.raft().log().last_index() < commit).count() >= *n
            }
            Self::Lacks(n) => {
                nodes().any(|node| node.raft().log().last_index().0 + n <= commit(run).0)
            }
            Self::Written(n) => answered().filter(|op| op.call != Call::Get).count() >= *n,
            Self::WrittenLast => {
                let last = run.issued().last().map(|(at, _)| at.0);
                answered().any(|op| op.call != Call::Get && op.returned > last)
            }
            Self::Read(n) => answered().filter(|op| op.call == Call::Get).count() >= *n,
            Self::Waits(ms) => sim.history().iter().any(|op| {
                op.returned.is_none() && sim.now().0.saturating_sub(op.invoked) >= ms * 1_000
            }),
            Self::Down(n) => sim.nodes().filter(is_down).count() >= *n,
            Self::AllUp => !sim.nodes().any(|node| is_down(&node)),
            Self::Restarted(n) => sim.nodes().filter(|node| node.has_restarted()).count() >= *n,
            Self::Cut => is_cut(run),
            Self::Whole => !is_cut(run),
            Self::Differ => do_differ(run),
            Self::Mismatch | Self::Chunk => self.message(run).is_some(),
            Self::LostChunk => chunk(run, true).is_some(),
            Self::Same => are_same(run),
            Self::Voters(n) => {
                configuration().is_some_and(|c| !c.is_joint() && c.all_voters().count() == *n)
            }
            Self::Learner => configuration().is_some_and(|c| !c.learners.is_empty()),
            Self::Joint => configuration().is_some_and(|c| c.is_joint()),
            Self::Tells(words) => happened(run, since).any(|happening| {
                happening.text.contains(words) || happening.reason.contains(words)
            }),
            Self::Fails(name) => sim.violation().is_some_and(|violation| {
                name.is_empty() || violation.property.to_string() == *name
            }),
            Self::Time(ms) => sim.now().0 >= since.at.0 + ms * 1_000,
            Self::Not(other) => !other.is_met(run, since),
        }
    }

    /// The message on its way that makes it so, if it is about one.
    pub fn message<'a>(&self, run: &'a Run) -> Option<&'a Flight> {
        match self {
            Self::Mismatch => run.sim().flights().find(|flight| is_mismatch(flight)),
            Self::Chunk => chunk(run, false),
            _ => None,
        }
    }
}

fn happened<'a>(
    run: &'a Run,
    since: &Since,
) -> impl Iterator<Item = &'a crate::view::scene::RunEvent> {
    let steps = since.steps;
    let newest = run.record().events_until(run.steps()).iter().rev();
    newest.take_while(move |happening| happening.step > steps).map(|happening| &**happening)
}

/// The furthest commit index of a node that is up.
fn commit(run: &Run) -> Index {
    let nodes = run.sim().nodes().filter_map(raft_sim::Node::replica);
    nodes.map(|node| node.raft().commit_index()).max().unwrap_or_default()
}

/// The node that is up with the newest log: the leader, if there is one.
fn newest(run: &Run) -> Option<&Raft> {
    let nodes = run.sim().nodes().filter_map(raft_sim::Node::replica);
    nodes.map(Replica::raft).max_by_key(|raft| raft.log().last())
}

/// The last entry of the newest log.
fn last(run: &Run) -> Index {
    newest(run).map_or(Index(0), |raft| raft.log().last_index())
}

fn is_cut(run: &Run) -> bool {
    let started = || run.sim().nodes().filter(|node| node.has_started());
    let ids = || started().map(raft_sim::Node::id);
    ids().any(|from| ids().any(|to| from != to && run.sim().is_cut(from, to)))
}

fn do_differ(run: &Run) -> bool {
    let logs =
        || run.sim().nodes().filter_map(raft_sim::Node::replica).map(|node| node.raft().log());
    let mut indexes = logs().flat_map(|log| (log.base().index.0..=log.last_index().0).map(Index));
    let differ = |index| {
        let mut terms = logs().filter_map(|log| log.term_at(index));
        terms.next().is_some_and(|first| terms.any(|term| term != first))
    };
    indexes.any(differ)
}

fn is_mismatch(flight: &Flight) -> bool {
    let Packet::Peer(Envelope { body: PeerBody::Raft(message), .. }) = &flight.packet else {
        return false;
    };
    matches!(message.body, Body::AppendEntriesReply { result: AppendResult::Mismatch { .. }, .. })
}

/// A message with a piece of a snapshot: one that is `lost`, or one that is not.
fn chunk(run: &Run, lost: bool) -> Option<&Flight> {
    let sim = run.sim();
    let is_chunk = |flight| {
        matches!(
            crate::simulation::message::classify(sim, flight),
            (MessageKind::Snapshot, None, _)
        )
    };
    sim.flights().find(|flight| flight.lost == lost && is_chunk(flight))
}

fn are_same(run: &Run) -> bool {
    let Some(leader) = build::latest_leader(run.sim()) else { return false };
    let last = leader.raft().log().last();
    run.sim().nodes().filter_map(raft_sim::Node::replica).all(|node| {
        let raft = node.raft();
        raft.log().last() == last && raft.commit_index() == last.index
    })
}
