//! Log entries and the messages that nodes exchange (§5, §7, Figures 2 and 13).

use crate::bytes::Bytes;
use crate::id::{EntryId, Incarnation, Index, NodeId, Round, StreamId, Term};
use crate::membership::Configuration;
use crate::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A log entry. Its index is implied by its position in the log or in a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The term of the leader that created it.
    pub term: Term,
    /// The cluster clock when the entry was created.
    pub time: ClusterTime,
    /// The entry's content.
    pub payload: Payload,
}

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Payload {
    /// A no-op. A new leader commits one to learn the commit index (§8).
    Noop,
    /// A command for the state machine, opaque to consensus.
    Command(Bytes),
    /// A new configuration (§6).
    Configuration(Box<Configuration>),
}

impl Payload {
    /// Whether this is a client command, as opposed to an entry that Raft itself creates.
    pub(crate) fn is_command(&self) -> bool {
        matches!(self, Self::Command(_))
    }
}

impl Entry {
    /// The entry's approximate size in bytes, for flow control and limits.
    #[inline]
    pub fn size(&self) -> usize {
        32 + match &self.payload {
            Payload::Noop => 0,
            Payload::Command(command) => command.len(),
            Payload::Configuration(configuration) => configuration_size(configuration),
        }
    }
}

#[cold]
fn configuration_size(configuration: &Configuration) -> usize {
    let profiles = configuration.profiles.values().map(|profile| profile.size());
    64 * configuration.members.len() + profiles.sum::<usize>()
}

/// A snapshot's metadata. The state machine's data is stored and sent separately.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The last entry the snapshot includes.
    pub last: EntryId,
    /// The cluster clock at that entry.
    pub time: ClusterTime,
    /// The configuration as of that entry.
    pub configuration: Configuration,
}

impl SnapshotMeta {
    /// Includes the next entry of the log.
    pub fn advance(&mut self, entry: &Entry) {
        (self.last, self.time) =
            (EntryId { term: entry.term, index: self.last.index.next() }, entry.time);
        if let Payload::Configuration(configuration) = &entry.payload {
            self.configuration.clone_from(configuration);
        }
    }
}

/// A message with its sender and recipient. This is what the caller's transport carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The sender.
    pub from: NodeId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The recipient.
    pub to: NodeId,
    /// The message.
    pub message: Message,
}

/// A message between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The sender's current term (§5.1).
    pub term: Term,
    /// The [`Configuration::cluster_incarnation`] in the sender's latest configuration.
    pub cluster_incarnation: Incarnation,
    /// The incarnation that the sender's committed configuration admits for the recipient, or
    /// [`Incarnation::UNKNOWN`]. It tells a wiped node that it has run before.
    pub recipient: Incarnation,
    /// The request or reply.
    pub body: Body,
}

/// The Raft RPCs and their replies. Add variants at the end: their order is the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// A candidate requests a vote (§5.2) or a pre-vote (thesis §9.6).
    RequestVote {
        /// The term being campaigned for: the sender's term, or the next one in a pre-vote.
        election_term: Term,
        /// Whether this is a pre-vote, which changes neither the voter's term nor its vote.
        pre_vote: bool,
        /// Whether the leader requested this election, which overrides leader stickiness (thesis
        /// §3.10).
        transfer: bool,
        /// The candidate's last log entry, for the election restriction (§5.4.1).
        last: EntryId,
    },
    /// The reply to RequestVote.
    RequestVoteReply {
        /// Copied from the request.
        election_term: Term,
        /// Copied from the request.
        pre_vote: bool,
        /// The candidate's incarnation, so that a later one does not count this vote.
        incarnation: Incarnation,
        /// Why the vote was rejected, or `None` if it was granted.
        rejection: Option<VoteRejection>,
    },
    /// The leader replicates entries. Without entries, this is a heartbeat or a probe (§5.3).
    AppendEntries {
        /// The replication stream to this follower.
        stream: StreamId,
        /// The leader's current round.
        round: Round,
        /// The entry that precedes `entries` (`prevLogIndex` and `prevLogTerm`).
        prev: EntryId,
        /// The leader's commit index.
        commit: Index,
        /// Members may still need the entries after this one; see
        /// [`Raft::needed_after`](crate::Raft::needed_after).
        needed_after: Index,
        /// The entries after `prev`.
        entries: Vec<Entry>,
    },
    /// The reply to one or more AppendEntries.
    AppendEntriesReply {
        /// The stream of the requests.
        stream: StreamId,
        /// The round being echoed.
        round: Round,
        /// The outcome.
        result: AppendResult,
        /// For how many milliseconds the sender will neither vote nor campaign, which limits
        /// the leader's read lease. Nodes may therefore have different settings.
        lease_promise_ms: u32,
    },
    /// A chunk of the leader's snapshot, for a follower that needs compacted entries (§7).
    InstallSnapshot {
        /// The replication stream to this follower.
        stream: StreamId,
        /// The leader's current round.
        round: Round,
        /// The snapshot's metadata. Boxed to keep this enum small.
        meta: Box<SnapshotMeta>,
        /// The byte offset of `data` in the snapshot.
        offset: u64,
        /// The chunk's bytes.
        data: Bytes,
        /// Whether this is the last chunk.
        done: bool,
    },
    /// The reply to InstallSnapshot. A complete snapshot is acknowledged with AppendEntriesReply.
    InstallSnapshotReply {
        /// Copied from the request.
        stream: StreamId,
        /// Copied from the request.
        round: Round,
        /// The snapshot's last entry, which identifies it.
        last: EntryId,
        /// The byte offset of the chunk that the follower expects next.
        next_offset: u64,
    },
    /// The leader tells a follower to campaign immediately (thesis §3.10).
    TimeoutNow,
    /// A follower requests the index it must apply before serving its pending reads (thesis §6.4).
    ReadIndex {
        /// A unique request number, chosen by the follower.
        number: u64,
    },
    /// The reply to ReadIndex, sent after the leader has confirmed its leadership.
    ReadIndexReply {
        /// Copied from the request.
        number: u64,
        /// The read index. It covers every write acknowledged before the request arrived.
        index: Index,
    },
}

impl Body {
    /// Whether only a leader sends this kind of message.
    pub fn is_from_leader(&self) -> bool {
        matches!(
            self,
            Self::AppendEntries { .. }
                | Self::InstallSnapshot { .. }
                | Self::TimeoutNow
                | Self::ReadIndexReply { .. }
        )
    }
}

/// Why a voter rejected a vote or pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VoteRejection {
    /// The voter is in a later term (§5.1).
    StaleTerm,
    /// The voter already voted for another candidate in this term (§5.2).
    AlreadyVoted {
        /// The candidate that got the vote.
        candidate: NodeId,
    },
    /// The voter's log is more up-to-date than the candidate's (§5.4.1).
    LogBehind {
        /// The voter's last entry.
        voter_last: EntryId,
    },
    /// The voter has recently heard from a leader (thesis §4.2.3).
    LeaderAlive {
        /// That leader.
        leader: NodeId,
    },
    /// The candidate was removed, or is not the admitted incarnation of its node.
    NotAdmitted {
        /// The index of the voter's configuration. A candidate with a newer one ignores this.
        configuration: Index,
    },
    /// A leader may still hold a read lease that relies on the voter (thesis §6.4.1).
    ReadLeaseActive,
    /// The voter itself is not admitted, so it has no vote.
    VoterNotAdmitted,
    /// The candidate's log lacks the voter's committed cluster incarnation, although it looks
    /// up-to-date: it belongs to another cluster.
    LacksCommitted,
    /// The voter grants its vote, but is [unconfirmed](crate::Config::is_unconfirmed). The vote
    /// counts only if all voters grant theirs.
    Unconfirmed,
}

/// The outcome of AppendEntries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendResult {
    /// The consistency check passed.
    Matched {
        /// The highest index that matches the leader's log and is durable on the follower.
        match_index: Index,
    },
    /// The consistency check failed: the follower's log does not contain `prev` (§5.3).
    Mismatch {
        /// The index of the rejected `prev`.
        rejected: Index,
        /// The follower's last entry that could still match.
        hint: EntryId,
    },
    /// The follower is in a later term (§5.1).
    StaleTerm,
    /// Like `Matched`, but the follower's disk is full. The leader sends it no commands until it
    /// replies with `Matched` again.
    Full {
        /// The highest index that matches the leader's log and is durable on the follower.
        match_index: Index,
    },
}

impl fmt::Display for VoteRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StaleTerm => write!(f, "the candidate's term is stale (§5.1)"),
            Self::AlreadyVoted { candidate } => {
                write!(f, "already voted for node {candidate} in this term (§5.2)")
            }
            Self::LogBehind { voter_last } => {
                write!(f, "the voter's log ends at {voter_last} and is more up-to-date (§5.4.1)")
            }
            Self::LeaderAlive { leader } => {
                write!(f, "leader {leader} is still active (thesis §4.2.3)")
            }
            Self::NotAdmitted { .. } => write!(f, "the candidate is not admitted to this cluster"),
            Self::ReadLeaseActive => write!(f, "a read lease may still be active (thesis §6.4.1)"),
            Self::VoterNotAdmitted => write!(f, "the voter is not admitted to this cluster"),
            Self::Unconfirmed => write!(f, "the voter is unconfirmed, so all voters must agree"),
            Self::LacksCommitted => {
                write!(f, "the candidate's log lacks committed entries (§5.4.3)")
            }
        }
    }
}

impl fmt::Display for Message {
    /// Formats the message as one line, for traces and the web page.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let term = self.term;
        match &self.body {
            Body::RequestVote { election_term, pre_vote, transfer, last } => {
                let name = if *pre_vote { "PreVote" } else { "RequestVote" };
                let suffix = if *transfer { " transfer" } else { "" };
                write!(f, "{name} t{election_term} last={last}{suffix}")
            }
            Body::RequestVoteReply { election_term, pre_vote, rejection, .. } => {
                let name = if *pre_vote { "PreVoteReply" } else { "RequestVoteReply" };
                match rejection {
                    None => write!(f, "{name} t{election_term} granted"),
                    Some(reason) => write!(f, "{name} t{election_term} rejected: {reason}"),
                }
            }
            Body::AppendEntries { prev, commit, entries, .. } => {
                write!(
                    f,
                    "AppendEntries t{term} prev={prev} commit={commit} entries={}",
                    entries.len()
                )
            }
            Body::AppendEntriesReply { result, .. } => match result {
                AppendResult::Matched { match_index } => {
                    write!(f, "AppendEntriesReply t{term} match={match_index}")
                }
                AppendResult::Mismatch { rejected, hint } => {
                    write!(f, "AppendEntriesReply t{term} mismatch at {rejected} hint={hint}")
                }
                AppendResult::StaleTerm => write!(f, "AppendEntriesReply t{term} stale term"),
                AppendResult::Full { match_index } => {
                    write!(f, "AppendEntriesReply t{term} match={match_index} disk full")
                }
            },
            Body::InstallSnapshot { meta, offset, data, done, .. } => write!(
                f,
                "InstallSnapshot t{term} last={} offset={offset} bytes={}{}",
                meta.last,
                data.len(),
                if *done { " done" } else { "" }
            ),
            Body::InstallSnapshotReply { last, next_offset, .. } => {
                write!(f, "InstallSnapshotReply t{term} last={last} next={next_offset}")
            }
            Body::TimeoutNow => write!(f, "TimeoutNow t{term}"),
            Body::ReadIndex { .. } => write!(f, "ReadIndex t{term}"),
            Body::ReadIndexReply { index, .. } => write!(f, "ReadIndexReply t{term} index={index}"),
        }
    }
}
