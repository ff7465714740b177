//! Conditions on a run's typed events and state. Scripts wait for them, tests assert them, and
//! challenges have them as goals.

use super::messages::MessageFilter;
use crate::simulation::run::Run;
use raft_kv_consensus::{Event, HardState, Log, Raft, Role, RoleName};
use raft_kv_protocol::id::{Index, NodeId, Term};
use raft_kv_replica::Replica;
use raft_kv_sim::linearizability::Outcome;
use raft_kv_sim::lock_client::LockClientId;
use raft_kv_sim::trace::TraceEvent;
use raft_kv_sim::{Node, Sim};

/// The most clauses of a condition. A challenge's goal is evaluated after every step.
const CLAUSES_MAX: usize = 12;

/// A conjunction of clauses, such as `elected on 2 and not pending`.
#[derive(Debug)]
pub struct Condition {
    /// The source text, for error messages.
    pub text: &'static str,
    clauses: Vec<Clause>,
}

impl Condition {
    pub(crate) fn parse(text: &'static str) -> Option<Self> {
        let clauses: Vec<Clause> = text.split(" and ").map(Clause::parse).collect::<Option<_>>()?;
        (clauses.len() <= CLAUSES_MAX).then_some(Self { text, clauses })
    }

    /// Whether the condition holds now. Only events after `baseline` count.
    pub fn holds(&self, run: &Run, baseline: Baseline) -> bool {
        self.clauses.iter().all(|clause| clause.holds(run, baseline))
    }
}

/// The moment from which a condition counts events.
#[derive(Clone, Copy, Debug)]
pub struct Baseline {
    /// The number of simulation steps before that moment.
    pub steps: u64,
    writes: usize,
    reads: usize,
}

impl Baseline {
    pub(crate) fn of(run: &Run) -> Self {
        Self { steps: run.steps(), writes: write_count(run.sim()), reads: reads(run.sim()).count() }
    }
}

#[derive(Debug)]
enum Clause {
    Not(Box<Self>),
    /// At least `count` such events have happened on `nodes`, or anywhere if that is empty.
    Event {
        matches: fn(&TraceEvent) -> bool,
        count: usize,
        nodes: Vec<NodeId>,
    },
    /// All of `nodes` are in the state, or any node if that is empty.
    Node {
        state: NodeState,
        nodes: Vec<NodeId>,
    },
    Written(usize),
    Read(usize),
    Returned(Option<&'static str>),
    Pending,
    Converged,
    /// At least this many nodes act as leader.
    Leaders(usize),
    SplitVote,
    Sent(MessageFilter),
    TimeMs(u64),
    Watching(NodeId),
    /// The watcher has received exactly these revisions, in this order.
    Received(Vec<u64>),
    Token(LockClientId, u64),
    /// The lock client has finished its request, with this result.
    LockResult {
        client: LockClientId,
        succeeded: bool,
    },
    /// The named property is violated, or any property if the name is empty.
    Violated(&'static str),
    /// The client has observed the named kind of harm.
    Harm(&'static str),
}

impl Clause {
    fn parse(text: &'static str) -> Option<Self> {
        Some(match split_keyword(text) {
            ("not", clause) => Self::Not(Box::new(Self::parse(clause)?)),
            ("written", count) => Self::Written(parse_count(count)?),
            ("read", count) => Self::Read(parse_count(count)?),
            ("returned", value) => Self::Returned((value != "nothing").then_some(value)),
            ("pending", "") => Self::Pending,
            ("converged", "") => Self::Converged,
            ("leaders", count) => Self::Leaders(count.parse().ok()?),
            ("split-vote", "") => Self::SplitVote,
            ("sent", filter) => Self::Sent(MessageFilter::parse(filter)?),
            ("time", ms) => Self::TimeMs(ms.parse().ok()?),
            ("watching", node) => Self::Watching(NodeId(node.parse().ok()?)),
            ("received", revisions) => Self::Received(parse_numbers(revisions)?),
            ("token", arguments) => {
                let (client, token) = split_keyword(arguments);
                Self::Token(LockClientId::from_name(client)?, token.parse().ok()?)
            }
            (result @ ("accepted" | "rejected"), client) => Self::LockResult {
                client: LockClientId::from_name(client)?,
                succeeded: result == "accepted",
            },
            ("violated", property) => Self::Violated(property),
            ("harm", kind) => Self::Harm(kind),
            _ => return Self::parse_on_nodes(text),
        })
    }

    fn parse_on_nodes(text: &'static str) -> Option<Self> {
        let (text, nodes) = text.split_once(" on ").unwrap_or((text, ""));
        let (keyword, argument) = split_keyword(text);
        let mut nodes = parse_nodes(nodes)?;
        if let Some(matches) = event_predicate(keyword) {
            return Some(Self::Event { matches, count: parse_count(argument)?, nodes });
        }
        let state = NodeState::parse(keyword, argument)?;
        if matches!(state, NodeState::Role(_) | NodeState::Down) {
            nodes.extend(parse_nodes(argument)?);
        }
        Some(Self::Node { state, nodes })
    }

    fn holds(&self, run: &Run, baseline: Baseline) -> bool {
        let sim = run.sim();
        match self {
            Self::Not(clause) => !clause.holds(run, baseline),
            Self::Event { matches, count, nodes } => {
                let events = run.record().events_until(run.steps()).iter().rev();
                let matching = events
                    .take_while(|it| it.step > baseline.steps)
                    .filter(|it| nodes.is_empty() || it.node.is_some_and(|id| nodes.contains(&id)))
                    .filter(|it| it.source.as_ref().is_some_and(matches));
                matching.count() >= *count
            }
            Self::Node { state, nodes } if nodes.is_empty() => {
                sim.nodes().any(|node| state.holds(run, node))
            }
            Self::Node { state, nodes } => nodes
                .iter()
                .all(|id| sim.nodes().any(|node| node.id() == *id && state.holds(run, node))),
            Self::Written(count) => write_count(sim) >= baseline.writes.saturating_add(*count),
            Self::Read(count) => reads(sim).count() >= baseline.reads.saturating_add(*count),
            Self::Returned(value) => reads(sim).last() == Some(value.map(str::as_bytes)),
            Self::Pending => sim.history().iter().any(|operation| operation.returned.is_none()),
            Self::Converged => has_converged(sim),
            Self::Leaders(count) => sim.nodes().filter(|node| node.is_leader()).count() >= *count,
            Self::SplitVote => is_vote_split(run),
            Self::Sent(filter) => !filter.find(sim).is_empty(),
            Self::TimeMs(ms) => sim.now().0 / 1_000 >= *ms,
            Self::Watching(node) => sim.watcher().node() == Some(*node),
            Self::Received(revisions) => {
                sim.watcher().received.iter().map(|(_, item)| &item.mod_revision.0).eq(revisions)
            }
            Self::Token(client, token) => {
                sim.lock_client(*client).token().is_some_and(|held| held.0 == *token)
            }
            Self::LockResult { client, succeeded } => sim
                .lock_client(*client)
                .last_result()
                .is_some_and(|(_, result)| result == succeeded),
            Self::Harm(name) => sim.harm().is_some_and(|harm| format!("{:?}", harm.kind) == *name),
            Self::Violated(name) => sim.violation().is_some_and(|violation| {
                name.is_empty() || format!("{:?}", violation.property) == *name
            }),
        }
    }
}

fn event_predicate(name: &str) -> Option<fn(&TraceEvent) -> bool> {
    macro_rules! raft_event {
        ($variant:ident) => {
            |event| matches!(event, TraceEvent::Raft(Event::$variant { .. }))
        };
    }
    Some(match name {
        "pre-vote-started" => raft_event!(PreVoteStarted),
        "election-started" => raft_event!(ElectionStarted),
        "vote-granted" => raft_event!(VoteGranted),
        "vote-rejected" => raft_event!(VoteRejected),
        "elected" => raft_event!(BecameLeader),
        "stepped-down" => raft_event!(BecameFollower),
        "committed" => raft_event!(Committed),
        "truncated" => raft_event!(Truncated),
        "snapshot-taken" => raft_event!(SnapshotTaken),
        "snapshot-installed" => raft_event!(SnapshotInstalled),
        "transfer-started" => raft_event!(TransferStarted),
        "passed" => |event| matches!(event, TraceEvent::Passed),
        _ => return None,
    })
}

#[derive(Debug)]
enum NodeState {
    Role(RoleName),
    Down,
    Term(u64),
    Log(Vec<u64>),
    /// The log has an entry with this index and term.
    Entry(u64, u64),
    Last(u64),
    Stored(u64),
    Commit(u64),
    Value(&'static str, &'static str),
    Voters(Vec<NodeId>),
    Learner(NodeId),
    Joint,
}

impl NodeState {
    fn parse(keyword: &str, argument: &'static str) -> Option<Self> {
        let number = argument.parse().ok();
        Some(match keyword {
            "leader" => Self::Role(RoleName::Leader),
            "candidate" => Self::Role(RoleName::Candidate),
            "pre-candidate" => Self::Role(RoleName::PreCandidate),
            "follower" => Self::Role(RoleName::Follower),
            "down" => Self::Down,
            "term" => Self::Term(number?),
            "log" => Self::Log(parse_numbers(argument)?),
            "entry" => match *parse_numbers(argument)? {
                [index, term] => Self::Entry(index, term),
                _ => return None,
            },
            "last" => Self::Last(number?),
            "stored" => Self::Stored(number?),
            "commit" => Self::Commit(number?),
            "value" => argument.split_once(' ').map(|(key, value)| Self::Value(key, value))?,
            "voters" => Self::Voters(parse_nodes(argument)?),
            "learner" => Self::Learner(NodeId(number?)),
            "joint" if argument.is_empty() => Self::Joint,
            _ => return None,
        })
    }

    fn holds(&self, run: &Run, node: &Node) -> bool {
        let Some(replica) = node.replica() else {
            return node.has_started() && self.holds_while_down(run, node);
        };
        let raft = replica.raft();
        let configuration = raft.configuration();
        match self {
            Self::Role(role) => raft.role_name() == *role,
            Self::Down => false,
            Self::Term(term) => raft.term().0 == *term,
            Self::Log(terms) => log_terms(run, node) == *terms,
            Self::Entry(index, term) => raft.log().term_at(Index(*index)) == Some(Term(*term)),
            Self::Last(index) => raft.log().last_index().0 >= *index,
            Self::Stored(index) => raft.log().durable().0 >= *index,
            Self::Commit(index) => raft.commit_index().0 >= *index,
            Self::Value(key, value) => {
                let item = replica.store().get(key.as_bytes());
                item.is_some_and(|item| item.value.as_deref() == Some(value.as_bytes()))
            }
            Self::Voters(ids) => !configuration.is_joint() && configuration.voters.iter().eq(ids),
            Self::Learner(id) => configuration.learners.contains_key(id),
            Self::Joint => configuration.is_joint(),
        }
    }

    fn holds_while_down(&self, run: &Run, node: &Node) -> bool {
        match self {
            Self::Down => true,
            Self::Log(terms) => log_terms(run, node) == *terms,
            _ => false,
        }
    }
}

/// The term of each entry in a node's log. For a node that is down, this is the log on its disk.
pub fn log_terms(run: &Run, node: &Node) -> Vec<u64> {
    let Some(replica) = node.replica() else {
        let entries = run.on_disk(node.id()).map_or(&[][..], |disk| &disk.entries);
        return entries.iter().map(|entry| entry.term.0).collect();
    };
    let log = replica.raft().log();
    let indexes = log.base().index.0 + 1..=log.last_index().0;
    indexes.filter_map(|index| Some(log.term_at(Index(index))?.0)).collect()
}

fn has_converged(sim: &Sim) -> bool {
    let running = || sim.nodes().filter_map(Node::replica).map(Replica::raft);
    let leader = running().find(|raft| raft.role_name() == RoleName::Leader);
    leader.map(Raft::log).map(Log::last).is_some_and(|last| {
        running().all(|raft| raft.log().last() == last && raft.commit_index() == last.index)
    })
}

/// Whether all running nodes have voted in one term, nobody has a majority of those votes, and at
/// least two candidates have been refused a vote.
fn is_vote_split(run: &Run) -> bool {
    let running = || run.sim().nodes().filter_map(Node::replica).map(Replica::raft);
    let Some(term) = running().map(Raft::term).max() else { return false };
    let has_voted_for = |voter: NodeId, candidate: NodeId| {
        let state = match running().find(|raft| raft.id() == voter) {
            Some(raft) => Some(HardState { term: raft.term(), vote: raft.vote() }),
            None => run.on_disk(voter).map(|disk| disk.hard_state),
        };
        state == Some(HardState { term, vote: Some(candidate) })
    };
    let is_refused = |raft: &&Raft| match raft.role() {
        Role::Candidate(own) => !own.pre_vote && own.votes.values().any(|granted| !granted),
        Role::Follower(_) | Role::Leader(_) => false,
    };
    running().filter(is_refused).count() >= 2
        && running().all(|raft| {
            let wins = raft.configuration().has_quorum(|voter| has_voted_for(voter, raft.id()));
            raft.term() == term && raft.vote().is_some() && !wins
        })
}

/// The number of writes that clients have seen succeed.
fn write_count(sim: &Sim) -> usize {
    sim.history().iter().filter(|it| matches!(it.result, Some(Outcome::Written { .. }))).count()
}

/// The results of the completed reads. `None` means that the key did not exist.
fn reads(sim: &Sim) -> impl Iterator<Item = Option<&[u8]>> {
    sim.history().iter().filter_map(|operation| match &operation.result {
        Some(Outcome::Value { value, .. }) => Some(Some(&**value)),
        Some(Outcome::NotFound) => Some(None),
        _ => None,
    })
}

/// Splits a text into its first word and the rest, which may be empty.
pub(super) fn split_keyword(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

/// Parses a space-separated list of node IDs.
pub(crate) fn parse_nodes(text: &str) -> Option<Vec<NodeId>> {
    Some(parse_numbers(text)?.into_iter().map(NodeId).collect())
}

fn parse_numbers(text: &str) -> Option<Vec<u64>> {
    text.split_ascii_whitespace().map(|number| number.parse().ok()).collect()
}

fn parse_count(text: &str) -> Option<usize> {
    if text.is_empty() { Some(1) } else { text.parse().ok() }
}
