//! Fault injection for the protocol logic: bugs that other Raft implementations have shipped, which
//! can be switched on to prove that the simulator's checks catch them.
//!
//! A bug is active only in a build with `--cfg injected_bugs`, and only after `inject` has selected
//! it. The node binary cannot be built with that flag. In all other builds `injected` is a constant
//! `false`, so the buggy branches are compiled out.

#[cfg(injected_bugs)]
use std::sync::atomic::{AtomicU8, Ordering};

/// A bug that can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Bug {
    /// The leader commits entries from earlier terms by counting replicas. After such a commit, it
    /// answers retries from the session cache (§8), so that a client can observe the commit.
    CommitsOldTermsByCounting = 1,
    /// The quorum's match index is taken from an unsorted list.
    UnsortedMatchIndexes,
    /// Installing a snapshot keeps the configuration of the replaced log.
    SnapshotLeavesConfiguration,
    /// A new leader serves reads before it has committed an entry of its term.
    ReadsBeforeOwnCommit,
    /// A new leader does not append a no-op.
    NoNoop,
    /// The read lease stays valid during a leadership transfer.
    LeaseDuringTransfer,
    /// A leader changes the membership before it has committed an entry of its term.
    ChangesBeforeOwnCommit,
    /// The vote is lost on restart.
    ForgetsVote,
    /// A voter rejects any shorter log, even one that ends in a later term.
    ComparesLength,
    /// Half of an even number of voters counts as a majority.
    HalfIsMajority,
    /// A single voter commits an entry before it is durable.
    LoneVoterDoesNotWait,
    /// Followers acknowledge entries before they are durable.
    AcknowledgesBeforeDurable,
    /// Votes are sent before they are durable.
    VotesBeforeDurable,
    /// A delayed AppendEntries deletes the entries that follow its own.
    LateMessageTruncates,
    /// A follower installs a snapshot that is older than its state.
    InstallsOlderSnapshot,
    /// A follower matches a snapshot against its log by index, ignoring the term.
    SnapshotByIndexOnly,
    /// A retried write is applied a second time.
    AppliesTwice,
    /// A node that lost its data is treated as its admitted incarnation.
    TrustsAnyIncarnation,
    /// Installing a snapshot advances the applied index but keeps the old state.
    KeepsOldState,
    /// A follower appends entries again that it has already compacted.
    AppendsCompacted,
    /// A membership change starts while another is uncommitted.
    ConcurrentChanges,
    /// A new WAL segment omits the term and vote.
    SegmentWithoutVote,
    /// WAL replay keeps entries that a later record replaced.
    ReplayKeepsReplaced,
    /// A node that rejoins inherits its old replication stream and progress.
    SameStreamAfterRejoin,
    /// The leader counts its own replica of an entry before it is durable.
    LeaderDoesNotWait,
    /// Corruption in the middle of the WAL is truncated like a torn tail.
    CorruptionIsTornTail,
    /// A voter is replaced in one step, without joint consensus.
    OneStepExchange,
    /// Voters ignore a live leader, and granting a pre-vote restarts their election timer.
    NoStickiness,
    /// A candidate ignores the higher term in a pre-vote rejection.
    PreVoteRejectionIgnoresTerm,
    /// The leader sends nothing to a follower that needs compacted entries.
    NoSnapshotWhenCompacted,
    /// The leader does not move `next_index` back after a mismatch.
    HintDoesNotMove,
    /// A torn tail of the WAL is treated as corruption.
    TornTailIsCorruption,
    /// Recovery leaves a torn tail in the WAL.
    TornTailStays,
    /// The leader serves reads without confirming that it is still the leader.
    ReadsLocally,
    /// A learner is promoted before it has caught up.
    PromotesAtOnce,
}

/// A bug that was found in another implementation.
#[derive(Clone, Copy, Debug)]
pub struct KnownBug {
    /// The bug's number in the catalog, such as `B01`.
    pub number: &'static str,
    /// Where it was found: repositories with an issue number or commit.
    pub origin: &'static str,
    /// Whether it can be injected here.
    pub injection: Injection,
}

/// Whether a known bug can be injected into this implementation.
#[derive(Clone, Copy, Debug)]
pub enum Injection {
    /// The bug can be injected.
    Injected(Bug),
    /// The bug cannot be injected.
    NotInjected {
        /// What goes wrong.
        bug: &'static str,
        /// Why it is not injected.
        reason: &'static str,
    },
}

const fn injectable(number: &'static str, origin: &'static str, bug: Bug) -> KnownBug {
    KnownBug { number, origin, injection: Injection::Injected(bug) }
}

const fn not_injected(
    number: &'static str,
    origin: &'static str,
    bug: &'static str,
    reason: &'static str,
) -> KnownBug {
    KnownBug { number, origin, injection: Injection::NotInjected { bug, reason } }
}

const TOO_INVASIVE: &str = "it would put a second, wrong algorithm into production code";
const IS_AN_OPTION: &str = "it is Raft as in the paper, which `Extensions` selects";

/// All known bugs, in order of their numbers.
pub const CATALOG: &[KnownBug] = &[
    injectable("B01", "logcabin#44, PySyncObj#169", Bug::CommitsOldTermsByCounting),
    injectable("B02", "openraft#1802", Bug::UnsortedMatchIndexes),
    injectable("B03", "scylladb#9551, etcd#11510", Bug::SnapshotLeavesConfiguration),
    injectable("B04", "etcd#7331, tikv#9208", Bug::ReadsBeforeOwnCommit),
    injectable("B05", "redisraft#18, #19", Bug::NoNoop),
    injectable("B06", "openraft#1747", Bug::LeaseDuringTransfer),
    not_injected(
        "B07",
        "etcd#7280, #7625, #11284",
        "a configuration takes effect only when committed",
        TOO_INVASIVE,
    ),
    injectable("B08", "raft-dev 2015, erratum to thesis §4.1", Bug::ChangesBeforeOwnCommit),
    injectable("B09", "akka-raft#56, #47", Bug::ForgetsVote),
    injectable("B10", "hashicorp/raft#94", Bug::ComparesLength),
    injectable("B11", "hashicorp/raft 163a55f", Bug::HalfIsMajority),
    injectable("B12", "etcd#14370", Bug::LoneVoterDoesNotWait),
    injectable("B13", "openraft ee460f37", Bug::AcknowledgesBeforeDurable),
    injectable("B13", "openraft ee460f37", Bug::VotesBeforeDurable),
    injectable("B14", "openraft 9540c904", Bug::LateMessageTruncates),
    not_injected(
        "B15",
        "openraft 44381b0c, 71a290cd",
        "a compacted previous entry is treated as a conflict",
        TOO_INVASIVE,
    ),
    injectable("B16", "openraft eed681d5", Bug::InstallsOlderSnapshot),
    not_injected(
        "B17",
        "openraft 6c0ccaf3",
        "a joint quorum ignores the outgoing voters",
        TOO_INVASIVE,
    ),
    injectable("B18", "openraft#1892", Bug::SnapshotByIndexOnly),
    not_injected(
        "B19",
        "etcd#13766",
        "the applied index is durable before the state",
        "a snapshot stores the state and its index atomically",
    ),
    injectable("B20", "etcd#14685", Bug::AppliesTwice),
    not_injected(
        "B21",
        "etcd#18055",
        "two snapshots in quick succession interfere",
        "a snapshot is an immutable value that a newer one replaces",
    ),
    not_injected(
        "B22",
        "raft-rs#417",
        "a write completion does not cover earlier writes",
        TOO_INVASIVE,
    ),
    injectable("B23", "tikv#7353, #10078, dragonboat#256, #393", Bug::TrustsAnyIncarnation),
    injectable("B24", "dragonboat#369, #156", Bug::KeepsOldState),
    injectable("B25", "willemt/raft#118, redislabs/raft#49", Bug::AppendsCompacted),
    injectable("B26", "redisraft#17, #28", Bug::ConcurrentChanges),
    not_injected(
        "B27",
        "redisraft#43, #44",
        "a snapshot records an outdated configuration",
        TOO_INVASIVE,
    ),
    injectable("B28", "redisraft 46a6ad0", Bug::SegmentWithoutVote),
    injectable("B29", "redisraft#53", Bug::ReplayKeepsReplaced),
    injectable("B30", "rethinkdb#5289, raft-rejoin-bug", Bug::SameStreamAfterRejoin),
    injectable("B31", "nats-server#7567", Bug::LeaderDoesNotWait),
    injectable("B32", "nats-server#7556", Bug::CorruptionIsTornTail),
    injectable("B33", "nats-server#7545", Bug::OneStepExchange),
    injectable("B34", "hashicorp/raft#524, #605, #609", Bug::NoStickiness),
    injectable(
        "B35",
        "openraft#1796, canonical/raft#279, ra#439",
        Bug::PreVoteRejectionIgnoresTerm,
    ),
    injectable("B36", "openraft#1828", Bug::NoSnapshotWhenCompacted),
    injectable("B37", "openraft 6d53aa12", Bug::HintDoesNotMove),
    not_injected(
        "B38",
        "openraft#1960",
        "an older write completion discards newer writes in flight",
        TOO_INVASIVE,
    ),
    injectable("B39", "etcd#5230, #6515, #11488, #2736", Bug::TornTailIsCorruption),
    injectable("B40", "qdrant#1235, raft-engine#142, #288", Bug::TornTailStays),
    not_injected(
        "B41",
        "canonical/raft#386, #250, #323",
        "a snapshot records an uncommitted configuration",
        TOO_INVASIVE,
    ),
    not_injected(
        "B42",
        "hashicorp/raft#308, etcd-io/raft db54973, abb533c",
        "learners count towards the quorum",
        TOO_INVASIVE,
    ),
    injectable("B43", "etcd#741", Bug::ReadsLocally),
    not_injected("B44", "etcd#9333", "an election starts without a pre-vote", IS_AN_OPTION),
    not_injected("B45", "openraft#2080", "a leader without a quorum stays leader", IS_AN_OPTION),
    injectable("B46", "redisraft#125, etcd#8568", Bug::PromotesAtOnce),
];

/// Selects the active bug for all threads. `None` restores the correct behavior.
#[cfg(injected_bugs)]
pub fn inject(bug: Option<Bug>) {
    ACTIVE.store(bug.map_or(0, |bug| bug as u8), Ordering::Relaxed);
}

/// The discriminant of the active bug, or 0 for none.
#[cfg(injected_bugs)]
static ACTIVE: AtomicU8 = AtomicU8::new(0);

/// Whether `bug` is active.
#[cfg(injected_bugs)]
#[inline(always)]
pub fn injected(bug: Bug) -> bool {
    ACTIVE.load(Ordering::Relaxed) == bug as u8
}

/// Whether a bug is active: never, in this build.
#[cfg(not(injected_bugs))]
#[inline(always)]
pub const fn injected(_: Bug) -> bool {
    false
}
