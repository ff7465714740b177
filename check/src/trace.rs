//! A trace in memory: the steps of all nodes, in an order that respects causality.

use crate::log::{Command, EntryId, LogChange};
use std::collections::BTreeSet;
use std::ops::Range;

/// A node's number, as in the trace.
pub type NodeId = u16;

/// The parsed trace of one test. Its indexes start at 1, even if those in the text start at 0.
#[derive(Debug, Default)]
pub struct Trace {
    /// The names of the files, without control characters.
    pub files: Vec<String>,
    /// For each file, the numbers of the lines that belong to this test.
    pub lines: Vec<Range<usize>>,
    /// What the output says about the test.
    pub test: Test,
    /// Every node that logs, sends or is sent anything, in ascending order.
    pub nodes: Vec<NodeId>,
    /// One step per event. Each node's steps keep their order, and a receive follows its send.
    pub steps: Vec<Step>,
    /// The distinct messages. Repetitions, such as heartbeats, share one element.
    pub messages: Vec<Message>,
    /// Sentences about lines that were ignored or reinterpreted.
    pub notes: Vec<String>,
    /// For each file that has any, the lines that look like events but could not be read.
    pub unread: Vec<Unread>,
    /// The distinct values of the field `at`.
    pub(crate) sources: Vec<String>,
    pub(crate) given: Given,
}

/// The lines of one file that look like events, but could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unread {
    /// The file's position in [`Trace::files`].
    pub file: usize,
    /// The number of the first such line, from 1.
    pub line: usize,
    /// What is wrong with that line, as a clause.
    pub reason: &'static str,
    /// How many such lines there are.
    pub count: usize,
}

/// What a test framework has printed about a test.
#[derive(Clone, Debug, Default)]
pub struct Test {
    /// Its name, without control characters.
    pub name: Option<String>,
    /// Whether the output says that it passed. If it has no `failure` either, the end is unknown.
    pub has_passed: bool,
    /// How it failed.
    pub failure: Option<Failure>,
}

/// The line in which a test reports its failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The file's position in [`Trace::files`].
    pub file: usize,
    /// The line number, from 1.
    pub line: usize,
    /// The test's own words, without control characters.
    pub message: String,
}

/// The optional parts of the format that a trace uses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Given {
    pub vote: bool,
    pub log: bool,
    pub commit: bool,
    pub commands: bool,
    pub match_index: bool,
    pub time: bool,
    pub crash: bool,
    pub restart: bool,
    pub sends: bool,
    pub apply_snapshot: bool,
    /// Whether any log begins with a snapshot.
    pub compaction: bool,
    /// Whether the steps of different nodes are in the order in which they happened. Otherwise
    /// their order is only a possible one.
    pub real_order: bool,
    pub timer: bool,
    pub apply: bool,
    pub propose: bool,
    pub snapshot_bytes: bool,
    pub membership: bool,
    // Whether any message of the type is received.
    pub vote_requests: bool,
    pub vote_replies: bool,
    pub appends: bool,
    pub append_replies: bool,
    pub snapshots: bool,
}

/// One event of a trace.
#[derive(Debug)]
pub struct Step {
    /// The node that logged it.
    pub node: NodeId,
    /// Its position in [`Trace::files`].
    pub file: usize,
    /// Its line number, from 1.
    pub line: usize,
    /// The field `time`, in milliseconds from any origin.
    pub time_ms: Option<f64>,
    /// What happened.
    pub event: Event,
    /// The position of the field `at` in the trace's list of them.
    pub(crate) source: Option<u32>,
}

/// What a node logs.
#[derive(Debug)]
pub enum Event {
    /// The node starts, or restarts from its disk.
    Start,
    /// The node stops, and loses its volatile state.
    Crash,
    /// The node's state after it has handled something.
    State(Box<State>),
    /// The node sends a message.
    Send {
        /// Its position in [`Trace::messages`].
        message: usize,
        /// The step that probably receives it. Equal messages cannot be told apart.
        received: Option<usize>,
    },
    /// The node begins to handle a message.
    Receive {
        /// Its position in [`Trace::messages`].
        message: usize,
        /// The step that probably sent it.
        sent: Option<usize>,
    },
    /// The node applies an entry to its state machine.
    Apply {
        /// The entry's index.
        index: u64,
        /// Its command, if the trace has it.
        command: Option<Command>,
    },
    /// The node's state machine loads a snapshot (§7).
    ApplySnapshot {
        /// The last index in the snapshot.
        index: u64,
    },
    /// The node tells its service which entry a new command has become.
    Propose {
        /// The index and the term that the service is told.
        id: EntryId,
        /// The command.
        command: Command,
    },
    /// One of the node's threads has held its lock for a long time.
    Blocked,
    /// The node resets its election timer.
    Timer,
    /// The set of voters changes (§6).
    Membership,
}

/// The state of Figure 2.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// `currentTerm`.
    pub term: u64,
    /// The role.
    pub role: Role,
    /// `votedFor`.
    pub vote: Option<NodeId>,
    /// `commitIndex`.
    pub commit: u64,
    /// How the log differs from that in the node's previous state. `None` if the line has no log.
    pub log: Option<LogChange>,
    /// A leader's `matchIndex` for each node, if the line has it.
    pub match_index: Vec<(NodeId, u64)>,
    /// A leader's `nextIndex` for each node, if the line has it.
    pub next_index: Vec<(NodeId, u64)>,
    /// The size of the snapshot on its disk, if the line has it.
    pub snapshot_bytes: Option<u64>,
    /// Where variables were written, as positions in the trace's list of places.
    pub(crate) written: Vec<(Variable, u32)>,
}

/// A part of a state that the program can write by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variable {
    Term,
    Role,
    Vote,
    Log,
    Commit,
    MatchIndex,
    NextIndex,
    SnapshotBytes,
}

impl Variable {
    /// Each variable, and its field in a `state`.
    pub(crate) const NAMES: [(Self, &str); 8] = [
        (Self::Term, "term"),
        (Self::Role, "role"),
        (Self::Vote, "votedFor"),
        (Self::Log, "log"),
        (Self::Commit, "commitIndex"),
        (Self::MatchIndex, "matchIndex"),
        (Self::NextIndex, "nextIndex"),
        (Self::SnapshotBytes, "snapshotBytes"),
    ];
}

/// A node's role (§5.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Answers requests.
    #[default]
    Follower,
    /// Requests pre-votes (thesis §9.6).
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Replicates its log.
    Leader,
}

/// A request or a reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Message {
    /// The sender.
    pub from: NodeId,
    /// The recipient.
    pub to: NodeId,
    /// The term in the message.
    pub term: u64,
    /// For a reply, the term in its request, if the trace has it.
    pub request_term: Option<u64>,
    /// `leaderCommit`, or 0.
    pub commit: u64,
    /// The type and its other fields.
    pub body: Body,
}

/// The types of messages, with the fields of Figures 2 and 13.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the paper describes the fields")]
pub enum Body {
    RequestVote { last: Option<EntryId> },
    RequestVoteReply { granted: bool },
    PreVote,
    PreVoteReply { granted: bool },
    AppendEntries { prev: Option<EntryId>, terms: Vec<u64> },
    AppendEntriesReply { success: bool, match_index: Option<u64> },
    InstallSnapshot { last: EntryId },
    InstallSnapshotReply,
    Other { name: Box<str> },
}

impl Message {
    /// The term in which a vote or an acknowledgement counts. Some implementations fill in a
    /// reply's term before they adopt the request's, which is safe if the caller knows its request.
    pub(crate) fn answered_term(&self) -> u64 {
        self.request_term.unwrap_or(self.term)
    }

    /// For a reply to RequestVote or AppendEntries, whether it says yes.
    pub(crate) fn agrees(&self) -> Option<bool> {
        match self.body {
            Body::RequestVoteReply { granted } => Some(granted),
            Body::AppendEntriesReply { success, .. } => Some(success),
            _ => None,
        }
    }

    /// Whether only a leader sends this type of message.
    pub(crate) fn is_from_leader(&self) -> bool {
        matches!(self.body, Body::AppendEntries { .. } | Body::InstallSnapshot { .. })
    }

    /// Whether this is an AppendEntries without entries.
    pub(crate) fn is_heartbeat(&self) -> bool {
        matches!(&self.body, Body::AppendEntries { terms, .. } if terms.is_empty())
    }

    /// The last index that a follower has if it accepts this request.
    pub(crate) fn last_index(&self) -> u64 {
        match &self.body {
            Body::AppendEntries { prev: Some(prev), terms } => prev.index + terms.len() as u64,
            Body::InstallSnapshot { last } => last.index,
            _ => 0,
        }
    }
}

impl Trace {
    /// The place in the program that logged a step, such as `raft.go:88`, if its line has `at`.
    pub fn source(&self, step: usize) -> Option<&str> {
        Some(&self.sources[self.steps.get(step)?.source? as usize])
    }

    /// The milliseconds from one step to another, if both have a time.
    pub fn elapsed_ms(&self, from: usize, to: usize) -> Option<f64> {
        Some(self.steps.get(to)?.time_ms? - self.steps.get(from)?.time_ms?)
    }

    /// For each step, whether all earlier lines of its node have certainly been read. An unread
    /// line may belong to any node that prints to its file.
    pub(crate) fn precedes_unread(&self) -> Vec<bool> {
        let has_unread = |step: &&Step| self.unread.iter().any(|unread| unread.file == step.file);
        let printing = self.steps.iter().filter(has_unread).map(|step| (step.file, step.node));
        let printing = BTreeSet::from_iter(printing);
        let precedes = |step: &Step, unread: &Unread| match unread.file == step.file {
            true => step.line < unread.line,
            false => !printing.contains(&(unread.file, step.node)),
        };
        let steps = self.steps.iter();
        steps.map(|step| self.unread.iter().all(|unread| precedes(step, unread))).collect()
    }

    /// The smallest number of nodes that is a majority.
    pub(crate) fn majority(&self) -> usize {
        self.nodes.len() / 2 + 1
    }

    /// The message that a step sends or receives.
    pub fn message(&self, step: usize) -> Option<&Message> {
        match self.steps.get(step)?.event {
            Event::Send { message, .. } | Event::Receive { message, .. } => {
                self.messages.get(message)
            }
            _ => None,
        }
    }
}
