//! Steps as sentences.

use crate::log::EntryId;
use crate::trace::{Body, Event, Message, Role, Trace};
use std::fmt::Write as _;

impl Role {
    /// The role as the format spells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Follower => "follower",
            Self::PreCandidate => "pre-candidate",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        }
    }
}

/// "entry 4", or "entries 4 to 6".
pub(crate) fn entries(first: u64, last: u64) -> String {
    if first == last { format!("entry {first}") } else { format!("entries {first} to {last}") }
}

/// "1 election", or "3 elections".
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Formats milliseconds as "80 ms" or "2.4 s".
pub fn duration(milliseconds: f64) -> String {
    let rounded = milliseconds.round() as u64;
    if rounded < 1_000 {
        format!("{rounded} ms")
    } else {
        format!("{}.{} s", rounded / 1_000, rounded % 1_000 / 100)
    }
}

impl Message {
    /// The type, such as `AppendEntries`. An unknown one is text from the trace.
    pub fn name(&self) -> &str {
        match &self.body {
            Body::RequestVote { .. } => "RequestVote",
            Body::RequestVoteReply { .. } => "RequestVoteReply",
            Body::PreVote => "PreVote",
            Body::PreVoteReply { .. } => "PreVoteReply",
            Body::AppendEntries { .. } => "AppendEntries",
            Body::AppendEntriesReply { .. } => "AppendEntriesReply",
            Body::InstallSnapshot { .. } => "InstallSnapshot",
            Body::InstallSnapshotReply => "InstallSnapshotReply",
            Body::Other { name } => name,
        }
    }

    fn fields(&self) -> String {
        let pair = |name, id: &EntryId| format!("{name}Index {}, {name}Term {}", id.index, id.term);
        let mut fields = vec![format!("term {}", self.term)];
        let other_term = self.request_term.filter(|term| *term != self.term);
        fields.extend(other_term.map(|term| format!("requestTerm {term}")));
        match &self.body {
            Body::RequestVote { last } => fields.extend(last.map(|it| pair("lastLog", &it))),
            Body::RequestVoteReply { granted } | Body::PreVoteReply { granted } => {
                fields.push(if *granted { "granted" } else { "refused" }.to_owned());
            }
            Body::AppendEntries { prev, terms } => {
                fields.extend(prev.map(|it| pair("prevLog", &it)));
                fields.push(match prev.filter(|_| !terms.is_empty()) {
                    Some(prev) => entries(prev.index + 1, self.last_index()),
                    None => "no entries".to_owned(),
                });
                fields.push(format!("leaderCommit {}", self.commit));
            }
            Body::AppendEntriesReply { success, match_index } => {
                fields.push(if *success { "success" } else { "rejected" }.to_owned());
                fields.extend(match_index.map(|index| format!("matchIndex {index}")));
            }
            Body::InstallSnapshot { last } => fields.push(pair("lastIncluded", last)),
            Body::PreVote | Body::InstallSnapshotReply | Body::Other { .. } => {}
        }
        fields.join(", ")
    }
}

impl Trace {
    /// A step's file and line, as `run.jsonl:12`. Panics if there is no such step.
    pub fn place(&self, step: usize) -> String {
        format!("{}:{}", self.files[self.steps[step].file], self.steps[step].line)
    }

    /// A step's line for use in a sentence: "line 12", or its place if there are several files.
    /// Panics if there is no such step.
    pub fn line(&self, step: usize) -> String {
        if self.files.len() == 1 {
            format!("line {}", self.steps[step].line)
        } else {
            self.place(step)
        }
    }

    /// A step as a sentence without a full stop. Panics if there is no such step.
    pub fn describe(&self, step: usize) -> String {
        let action = match &self.steps[step].event {
            Event::Start => "starts".to_owned(),
            Event::Crash => "crashes".to_owned(),
            Event::Timer => "resets its election timer".to_owned(),
            Event::Membership => "changes the membership".to_owned(),
            Event::Apply { index, .. } => format!("applies entry {index}"),
            Event::ApplySnapshot { index } => format!("applies a snapshot up to entry {index}"),
            Event::Propose { id, command } => {
                format!("tells its service that the command {} is {id}", command.label)
            }
            Event::Blocked => "is blocked while it holds its lock".to_owned(),
            Event::Send { message, .. } => {
                let it = &self.messages[*message];
                format!("sends {} to node {}: {}", it.name(), it.to, it.fields())
            }
            Event::Receive { message, .. } => {
                let it = &self.messages[*message];
                format!("receives {} from node {}: {}", it.name(), it.from, it.fields())
            }
            Event::State(state) => {
                let mut text = format!("is {} in term {}", state.role.name(), state.term);
                if self.given.vote {
                    let vote = state.vote.map_or("none".to_owned(), |vote| vote.to_string());
                    _ = write!(text, ", votedFor {vote}");
                }
                if let Some(change) = &state.log {
                    if change.base.index > 0 {
                        _ = write!(text, ", snapshot up to {}", change.base.index);
                    }
                    _ = write!(text, ", last index {}", change.last_index());
                }
                if self.given.commit {
                    _ = write!(text, ", commitIndex {}", state.commit);
                }
                let lists = [("matchIndex", &state.match_index), ("nextIndex", &state.next_index)];
                for (name, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
                    let peers = list.iter().filter(|(peer, _)| *peer != self.steps[step].node);
                    let pairs = peers.map(|(peer, index)| format!("{peer}:{index}"));
                    _ = write!(text, ", {name} {{{}}}", Vec::from_iter(pairs).join(" "));
                }
                if let Some(bytes) = state.snapshot_bytes.filter(|_| self.given.compaction) {
                    _ = write!(text, ", saved snapshot {bytes} bytes");
                }
                text
            }
        };
        format!("Node {} {action}", self.steps[step].node)
    }
}
