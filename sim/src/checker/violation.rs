//! The checked properties, and the report of a violation.

use raft_kv_protocol::time::Instant;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A checked property: the five of the Raft paper's Figure 3, then this implementation's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Property {
    /// At most one leader can be elected in a given term (§5.2).
    ElectionSafety,
    /// A leader never overwrites or deletes entries in its log (§5.3).
    LeaderAppendOnly,
    /// Logs with an entry of the same index and term are identical up to it (§5.3).
    LogMatching,
    /// An entry committed in a term is in the logs of the leaders of all later terms (§5.4).
    LeaderCompleteness,
    /// No two nodes apply different commands at the same index (§5.4.3).
    StateMachineSafety,
    /// A leader commits an entry only once it is durable on a quorum (§5.3).
    DurableQuorum,
    /// A message is sent only once the state it reports is durable, and a client response only once
    /// its entry is committed and applied.
    DurablePromises,
    /// Terms, commit indexes and applied indexes never decrease; a vote never changes in a term.
    Monotonicity,
    /// On every node, log base <= snapshot index <= applied index <= commit index <= last index.
    Order,
    /// A follower's disk holds every entry up to the leader's match index for it.
    HonestProgress,
    /// A node becomes leader only with the votes of a quorum (§5.2).
    VoteRule,
    /// A leader commits by counting replicas only for entries of its own term (§5.4.2).
    CommitRule,
    /// Membership changes happen one at a time, consecutive quorums overlap, and each node uses the
    /// latest configuration in its log (§6).
    Membership,
    /// A read sees every write that was acknowledged before the read began (thesis §6.4).
    FreshReads,
    /// Retries are idempotent: a retried write takes effect once (thesis §6.3).
    ExactlyOnce,
    /// No committed entry is lost.
    NoLoss,
    /// The history of client operations is linearizable (thesis §6.4).
    Linearizability,
    /// Synced data is recovered after a crash at any moment.
    Recovery,
    /// Once faults stop, the cluster elects a leader, converges and serves requests.
    Liveness,
    /// A leader that can reach a quorum is not deposed (thesis §4.2.3).
    Stability,
    /// A leader that gets no responses from a quorum steps down (thesis §6.2).
    CheckQuorum,
    /// Queues, messages, logs and sessions stay within their configured limits.
    Bounds,
    /// The same seed produces the same run.
    Determinism,
    /// A message is unchanged by encoding and decoding.
    Frames,
    /// Every response is that of a plain model of the store, at a legal position in the log.
    Model,
    /// After the same entry, all nodes have the same history, leases, sessions and settings.
    SameState,
    /// A store that has gone through a snapshot equals one that has not, derived indexes included.
    Restore,
    /// A watch delivers exactly the changes in its range, once and in order, or ends as compacted.
    Watch,
    /// A lease ends when its time has run out or a client revokes it, and not before.
    Lease,
    /// Whatever is done or shown is allowed by the permissions at that point of the log, and
    /// nothing allowed is refused.
    Access,
    /// A lock has one holder, whose key is deleted only by its release or the end of its lease.
    Lock,
    /// With a healthy quorum, a client that knows all nodes is served in bounded time, and a node
    /// that cannot apply entries does not keep its clients.
    Availability,
    /// A node's undo history has the changes of the model, and loses none without a fault. An
    /// undo or a revert plans what the model does, and writes only what its preview has shown.
    Undo,
    /// Value files keep every live value, give up the dead and the purged ones, and are repaired
    /// while another member has the values.
    ValueFiles,
    /// A replacement and its source do not both go on acknowledging writes once they can reach each
    /// other. The replacement goes on, at revisions that were never used.
    OneCluster,
    /// A cluster with an unbroken quorum is stopped only by a stated replacement, and no empty
    /// cluster is created while an initial member has data.
    StatedIntent,
}

impl Property {
    /// All properties, starting with those of Figure 3.
    pub const ALL: [Self; 36] = [
        Self::ElectionSafety,
        Self::LeaderAppendOnly,
        Self::LogMatching,
        Self::LeaderCompleteness,
        Self::StateMachineSafety,
        Self::DurableQuorum,
        Self::DurablePromises,
        Self::Monotonicity,
        Self::Order,
        Self::HonestProgress,
        Self::VoteRule,
        Self::CommitRule,
        Self::Membership,
        Self::FreshReads,
        Self::ExactlyOnce,
        Self::NoLoss,
        Self::Linearizability,
        Self::Recovery,
        Self::Liveness,
        Self::Stability,
        Self::CheckQuorum,
        Self::Bounds,
        Self::Determinism,
        Self::Frames,
        Self::Model,
        Self::SameState,
        Self::Restore,
        Self::Watch,
        Self::Lease,
        Self::Access,
        Self::Lock,
        Self::Availability,
        Self::Undo,
        Self::ValueFiles,
        Self::OneCluster,
        Self::StatedIntent,
    ];
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::ElectionSafety => "Election Safety",
            Self::LeaderAppendOnly => "Leader Append-Only",
            Self::LogMatching => "Log Matching",
            Self::LeaderCompleteness => "Leader Completeness",
            Self::StateMachineSafety => "State Machine Safety",
            Self::DurableQuorum => "Durable Quorum",
            Self::DurablePromises => "Durable Promises",
            Self::Monotonicity => "Monotonicity",
            Self::Order => "Order",
            Self::HonestProgress => "Honest Progress",
            Self::VoteRule => "Vote Rule",
            Self::CommitRule => "Commit Rule",
            Self::Membership => "Membership",
            Self::FreshReads => "Fresh Reads",
            Self::ExactlyOnce => "Exactly Once",
            Self::NoLoss => "No Loss",
            Self::Linearizability => "Linearizability",
            Self::Recovery => "Recovery",
            Self::Liveness => "Liveness",
            Self::Stability => "Stability",
            Self::CheckQuorum => "Check Quorum",
            Self::Bounds => "Bounds",
            Self::Determinism => "Determinism",
            Self::Frames => "Frames",
            Self::Model => "Model",
            Self::SameState => "Same State",
            Self::Restore => "Restore",
            Self::Watch => "Watch",
            Self::Lease => "Lease",
            Self::Access => "Access",
            Self::Lock => "Lock",
            Self::Undo => "Undo",
            Self::ValueFiles => "Value Files",
            Self::OneCluster => "One Cluster",
            Self::StatedIntent => "Stated Intent",
            Self::Availability => "Availability",
        })
    }
}

/// A violated property, with its position in the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Violation {
    /// The violated property.
    pub property: Property,
    /// The simulated time of the violation.
    pub at: Instant,
    /// The number of the event after which it was detected.
    pub event: u64,
    /// The seed of the run.
    pub seed: u64,
    /// The evidence, as a sentence.
    pub facts: String,
}

/// A failed check. The simulator turns it into a [`Violation`] by adding time, event and seed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckFailure {
    /// The violated property.
    pub property: Property,
    /// The evidence; see [`Violation::facts`].
    pub facts: String,
}

/// The result of a check.
pub type Check = Result<(), CheckFailure>;

/// Fails with `property` unless `holds`. Builds the evidence only on failure.
pub(crate) fn ensure(holds: bool, property: Property, facts: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { Err(CheckFailure { property, facts: facts() }) }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { property, at, event, seed, facts } = self;
        write!(f, "{property} is violated at {at} s, event {event} of seed {seed}: {facts}")
    }
}
