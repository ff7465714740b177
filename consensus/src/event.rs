//! Typed events that describe what a node did and why. The core never logs; these events feed the
//! node's console, the golden scripts, the simulator's checks and the web page.

use crate::id::{EntryId, Index, NodeId, Term};
use crate::membership::Configuration;
use crate::message::VoteRejection;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A node's role, without the role's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RoleName {
    /// Follows a leader, or waits for one (§5.2).
    Follower,
    /// Campaigns in a pre-vote (thesis §9.6).
    PreCandidate,
    /// Campaigns in an election (§5.2).
    Candidate,
    /// Accepts proposals and replicates the log (§5.3).
    Leader,
}

/// An event on one node. `Display` gives a phrase that follows the node's name. Add variants at the
/// end: their order is the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Event {
    /// The election timeout expired and the node started a pre-vote (thesis §9.6).
    PreVoteStarted {
        /// The term it would campaign for.
        election_term: Term,
    },
    /// The node incremented its term and started an election (§5.2).
    ElectionStarted {
        /// The new term.
        term: Term,
    },
    /// The node granted a vote or pre-vote.
    VoteGranted {
        /// The candidate that requested it.
        candidate: NodeId,
        /// The term being campaigned for.
        election_term: Term,
        /// Whether it was a pre-vote.
        pre_vote: bool,
    },
    /// The node rejected a request for a vote or pre-vote.
    VoteRejected {
        /// The candidate that requested it.
        candidate: NodeId,
        /// The term being campaigned for.
        election_term: Term,
        /// Whether it was a pre-vote.
        pre_vote: bool,
        /// The rule that the request failed.
        reason: VoteRejection,
    },
    /// The node won an election.
    BecameLeader {
        /// The term it leads.
        term: Term,
    },
    /// A leader or candidate stepped down. Not emitted when a follower merely adopts a higher term.
    BecameFollower {
        /// The node's term afterwards.
        term: Term,
        /// Why it stepped down.
        reason: StepDownReason,
    },
    /// A follower learned the leader of its term.
    LeaderKnown {
        /// The leader.
        leader: NodeId,
        /// The current term.
        term: Term,
        /// A lower bound on the committed entries the follower lacks; some of its own may conflict.
        behind: u64,
    },
    /// A lagging follower reached the commit index that its leader had at first contact.
    CaughtUp {
        /// The leader.
        leader: NodeId,
    },
    /// The node deleted entries that conflicted with the leader's log (§5.3).
    Truncated {
        /// The first entry removed.
        from: Index,
        /// The last entry removed.
        last: Index,
    },
    /// The commit index advanced.
    Committed {
        /// The last committed entry.
        to: EntryId,
    },
    /// The node took a snapshot of its applied state (§7).
    SnapshotTaken {
        /// The last entry it includes.
        last: EntryId,
    },
    /// The leader's snapshot replaced the node's log and state (§7).
    SnapshotInstalled {
        /// The last entry it includes.
        last: EntryId,
    },
    /// The leader's snapshot could not be decoded and was discarded.
    SnapshotRejected {
        /// The last entry it includes.
        last: EntryId,
    },
    /// The active configuration changed, through a new entry, a snapshot or a log truncation (§6).
    ConfigurationAdopted {
        /// The configuration's log index.
        index: Index,
        /// The configuration that is now active.
        configuration: Box<Configuration>,
    },
    /// The leader started a leadership transfer (thesis §3.10).
    TransferStarted {
        /// The transferee.
        to: NodeId,
    },
    /// The leader aborted a transfer because the transferee was not elected in time.
    TransferTimedOut {
        /// The transferee.
        to: NodeId,
    },
    /// The node received TimeoutNow and campaigns immediately (thesis §3.10).
    TimeoutNowReceived {
        /// The leader.
        leader: NodeId,
    },
    /// The node learned that it was removed or is not the admitted incarnation. It neither votes
    /// nor campaigns until it is admitted.
    NotAdmitted {
        /// The node that reported it.
        by: NodeId,
    },
    /// The leader found that a member lost some or all of its data, and readmits it as a learner.
    MemberLost {
        /// The member.
        node: NodeId,
    },
    /// The voters that still have their data are not a quorum. The cluster cannot make progress
    /// without an operator.
    QuorumLost {
        /// The voters that came back with a new incarnation.
        lost: Vec<NodeId>,
    },
    /// The disk became full, or has free space again.
    DiskFull {
        /// Whether it is full.
        is_full: bool,
    },
    /// The node ignores the leader of another cluster that was bootstrapped with the same
    /// addresses.
    ForeignLeader {
        /// The foreign leader.
        node: NodeId,
    },
    /// No node emits this. It keeps the numbers of the others.
    #[doc(hidden)]
    Retired(NodeId),
    /// Another member's state machine differs from this node's. Raft never emits this; it is for a
    /// caller that compares them.
    StateDiffers {
        /// The member.
        node: NodeId,
        /// The last entry applied to both stores.
        index: Index,
    },
    /// The node has stopped, because its store differs from that of a quorum. The driver must not
    /// restart it on the same data.
    Diverged {
        /// The last entry applied to the compared stores.
        index: Index,
    },
    /// The node is no longer [unconfirmed](crate::Config::is_unconfirmed).
    Confirmed,
    /// The node has stopped after [`Hint::LostWrites`](crate::Hint::LostWrites).
    HoldsLostWrites {
        /// The leader that lacks the entries.
        leader: NodeId,
        /// This node's commit index.
        commit: Index,
    },
}

/// Why a leader or candidate became a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StepDownReason {
    /// It saw a higher term (§5.1).
    LaterTerm {
        /// The sender of the message with that term.
        from: NodeId,
    },
    /// The candidate heard from the leader of its term (§5.2).
    LeaderHeard {
        /// That leader.
        leader: NodeId,
    },
    /// The leader heard from no quorum for an election timeout (CheckQuorum, thesis §6.2).
    NoQuorum,
    /// A write to the leader's disk did not complete within an election timeout.
    DiskStalled,
    /// The leader is not a voter in the committed configuration (thesis §4.2.2).
    Removed,
    /// It learned that it is not admitted.
    NotAdmitted {
        /// The node that reported it.
        by: NodeId,
    },
    /// It is [held](crate::Hold), for example because its state differs from that of a quorum.
    Diverged,
    /// The leader could not send its entries, and a follower has a much faster network.
    Outpaced {
        /// That follower.
        by: NodeId,
    },
}

impl fmt::Display for RoleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Follower => "FOLLOWER",
            Self::PreCandidate => "PRE-CANDIDATE",
            Self::Candidate => "CANDIDATE",
            Self::Leader => "LEADER",
        })
    }
}

impl fmt::Display for StepDownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LaterTerm { from } => write!(f, "node {from} has a higher term (§5.1)"),
            Self::LeaderHeard { leader } => write!(f, "node {leader} leads this term (§5.2)"),
            Self::NoQuorum => {
                write!(f, "no quorum responded within an election timeout (thesis §6.2)")
            }
            Self::DiskStalled => write!(f, "its disk stalled for an election timeout"),
            Self::NotAdmitted { by } => write!(f, "node {by} reports that it is not admitted"),
            Self::Diverged => write!(f, "it is held"),
            Self::Outpaced { by } => write!(f, "its network is much slower than node {by}'s"),
            Self::Removed => write!(f, "it is no longer a voter (thesis §4.2.2)"),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = |pre_vote: &bool| if *pre_vote { "pre-vote" } else { "vote" };
        match self {
            Self::PreVoteStarted { election_term } => {
                write!(f, "requests pre-votes for term {election_term} (thesis §9.6)")
            }
            Self::ElectionStarted { term } => {
                write!(f, "starts an election for term {term} (§5.2)")
            }
            Self::VoteGranted { candidate, election_term, pre_vote } => {
                write!(f, "grants node {candidate} its {} for term {election_term}", kind(pre_vote))
            }
            Self::VoteRejected { candidate, election_term, pre_vote, reason } => {
                write!(
                    f,
                    "rejects node {candidate}'s {} request for term {election_term}: {reason}",
                    kind(pre_vote)
                )
            }
            Self::BecameLeader { term } => write!(f, "leads term {term} (§5.2)"),
            Self::BecameFollower { term, reason } => {
                write!(f, "becomes a follower in term {term}: {reason}")
            }
            Self::LeaderKnown { leader, term, behind: 0 } => {
                write!(f, "follows leader {leader} of term {term}")
            }
            Self::LeaderKnown { leader, term, behind: 1 } => {
                write!(f, "follows leader {leader} of term {term}, 1 entry behind")
            }
            Self::LeaderKnown { leader, term, behind } => {
                write!(f, "follows leader {leader} of term {term}, {behind} entries behind")
            }
            Self::CaughtUp { leader } => write!(f, "has caught up with leader {leader}"),
            Self::Truncated { from, last } if from == last => {
                write!(f, "removes entry {from}, which conflicts with the leader's log (§5.3)")
            }
            Self::Truncated { from, last } => {
                write!(
                    f,
                    "removes entries {from} to {last}, which conflict with the leader's log (§5.3)"
                )
            }
            Self::Committed { to } => write!(f, "commits up to {to}"),
            Self::SnapshotTaken { last } => write!(f, "takes a snapshot up to {last} (§7)"),
            Self::SnapshotInstalled { last } => write!(f, "installs a snapshot up to {last} (§7)"),
            Self::SnapshotRejected { last } => {
                write!(f, "discards an unreadable snapshot up to {last}")
            }
            Self::ConfigurationAdopted { index, configuration } => {
                write!(f, "adopts configuration {index}: {configuration} (§6)")
            }
            Self::TransferStarted { to } => {
                write!(f, "transfers leadership to node {to} (thesis §3.10)")
            }
            Self::TransferTimedOut { to } => {
                write!(f, "remains leader: the transfer to node {to} timed out (thesis §3.10)")
            }
            Self::TimeoutNowReceived { leader } => {
                write!(f, "receives TimeoutNow from leader {leader} (thesis §3.10)")
            }
            Self::NotAdmitted { by } => write!(f, "learns from node {by} that it is not admitted"),
            Self::MemberLost { node } => {
                write!(f, "detects that node {node} has lost its data")
            }
            Self::QuorumLost { lost } => {
                let lost: Vec<String> = lost.iter().map(ToString::to_string).collect();
                let lost = lost.join(", ");
                write!(f, "has no quorum: too many voters lost their data ({lost})")
            }
            Self::DiskFull { is_full: true } => write!(f, "has a full disk and takes no writes"),
            Self::DiskFull { is_full: false } => write!(f, "has free disk space again"),
            Self::StateDiffers { node, index } => {
                write!(f, "has another state than node {node} after entry {index}")
            }
            Self::Diverged { index } => {
                write!(f, "stops: its state after entry {index} differs from the majority's")
            }
            Self::Retired(_) => write!(f, "stops"),
            Self::Confirmed => write!(f, "is confirmed, so its vote counts again"),
            Self::HoldsLostWrites { leader, commit } => {
                write!(
                    f,
                    "stops: leader {leader} lacks some of its committed entries up to {commit}"
                )
            }
            Self::ForeignLeader { node } => {
                write!(
                    f,
                    "ignores node {node}, which leads another cluster with the same addresses"
                )
            }
        }
    }
}
