//! "Sometimes" assertions: situations that a long batch of runs must reach at least once. A passing
//! batch says nothing about code that it never exercised, so an unreached point fails the batch.

use std::fmt;

macro_rules! points {
    ($($name:ident: $text:literal,)*) => {
        /// A coverage point: a situation that only some runs reach.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Point {
            $(#[doc = $text] $name,)*
        }

        impl Point {
            /// Every point.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// A description of the point, as a clause in the past tense.
            pub fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

points! {
    // Elections.
    ElectedAlone: "the only voter elected itself",
    ElectedInEvenCluster: "a leader was elected by an even number of voters",
    ElectedByBareQuorum: "a leader was elected while only a bare quorum was running",
    ElectedAgain: "a leader was re-elected in a later term",
    ElectedAfterAnother: "leadership moved to another node",
    ElectedBesideOldLeader: "a leader was elected while a stale leader had not stepped down",
    ElectedWithShorterLog: "a shorter log won a vote because its last term was later",
    ElectedWithUncommitted: "a leader was elected with uncommitted entries",
    ElectedAfterAllCrashed: "a leader was elected after every node had been down",
    ElectedWhileNodesAreDown: "a leader was elected while other nodes were down",
    ElectedWhileLinksAreCut: "a leader was elected while links were cut",
    ElectedWithSlowestClock: "the node with the slowest clock was elected",
    ElectedWithFastestClock: "the node with the fastest clock was elected",
    VotesBeforeOwnDisk: "a candidate had a quorum of votes before its own vote was durable",
    SplitVote: "two candidates campaigned in the same term",
    CampaignedAgain: "a candidate campaigned again after an election without a winner",
    PreVoteRepeated: "a node repeated a pre-vote that had not reached a quorum",
    PreVoteRejectedForLog: "a pre-vote was rejected because the candidate's log was behind",
    PreVoteRejectedForLeader: "a pre-vote was rejected because a leader was alive",
    PreVoteRejectedForTerm: "a pre-vote was rejected because its term was stale",
    VoteRejectedForLog: "a vote was rejected because the candidate's log was behind",
    VoteRejectedForLeader: "a vote was rejected because a leader was alive",
    VoteRejectedForTerm: "a vote was rejected because its term was stale",
    VoteRejectedAlreadyVoted: "a vote was rejected because the node had already voted",
    VoteRepeated: "a vote was granted to the same candidate twice",
    LeaderHeardOfLaterTerm: "a leader stepped down because of a later term",
    LeaderLostQuorum: "a leader stepped down because no quorum responded",
    LeaderLostDisk: "a leader stepped down because its disk stalled",
    CandidateHeardOfLaterTerm: "a candidate stepped down because of a later term",
    CandidateHeardLeader: "a candidate stepped down because its term already had a leader",
    CrashedLeaderFollows: "a crashed leader restarted and followed a later one",
    PausedLeaderDeposed: "a leader was paused for so long that it was deposed",
    PausedLeaderSurvived: "a leader survived a pause of half an election timeout",

    // Log replication.
    CommittedIndirectly: "entries of an older term were committed indirectly (figure 8)",
    CommittedTwoOlderTerms: "entries of two older terms were committed at once",
    CommittedMany: "more than 30 entries were committed at once",
    CommittedByOwnDisk: "the leader's own fsync completed the quorum",
    CommittedBeforeOwnDisk: "an entry was committed before it was on its leader's disk",
    CommittedByOldLeader: "a stale leader committed after a later one was elected",
    CommittedWhileLinksAreCut: "entries were committed while links were cut",
    CommitHeldBack: "a follower's commit index was capped at its last verified entry",
    CaughtUp: "a lagging follower caught up",
    Truncated: "entries that conflict with the leader's log were truncated",
    TruncatedMany: "10 or more entries were truncated at once",
    TruncatedOwn: "a former leader truncated entries that it had created",
    HintForShortLog: "a conflict hint reported a log that was too short",
    HintSkippedEntries: "a conflict hint skipped several entries",
    HintSkippedTerms: "a conflict hint skipped more than one term",
    ProbedTwice: "a leader had to probe a follower's log twice",
    AppendOfOldTerm: "entries from a deposed leader were rejected",
    AppendOfKnown: "a late or duplicated message carried entries already in the log",
    AppendBehindSnapshot: "entries arrived that the snapshot already covered",
    AppendAfterRestart: "entries arrived that were sent before their recipient restarted",
    PipelinedAppends: "several AppendEntries messages were pipelined to one follower",
    WindowFull: "a follower's in-flight window was full",
    WritesFull: "a disk write waited because too many were in flight",

    // Snapshots.
    SnapshotTaken: "a snapshot was taken",
    SnapshotPostponed: "a snapshot was postponed while another was being sent",
    SnapshotInstalled: "a leader's snapshot was installed",
    SnapshotOverConflict: "a snapshot replaced a log that extended beyond it",
    CrashWhileReplacingLog: "a node crashed before a snapshot over its longer log was durable",
    CrashAfterReplacingLog: "a node crashed right after a snapshot over its longer log was durable",
    SnapshotInChunks: "a snapshot arrived in several chunks",
    SnapshotRedundant: "a snapshot arrived whose entries were already committed",
    SnapshotSuperseded: "a newer snapshot replaced one that was being sent",
    SnapshotInterrupted: "a leader change interrupted a snapshot transfer",
    SecondSnapshotInFlight: "a second snapshot was written before the first was durable",
    FellBehindLog: "a follower needed entries that had been compacted",
    StartedFromSnapshot: "a node started from a snapshot alone",
    StartedFromSnapshotAndLog: "a node started from a snapshot and later entries",
    VotedBeforeLoaded: "a node voted before it had loaded its snapshot",
    ElectedBeforeLoaded: "a leader was elected before it had loaded its snapshot",
    CommittedBeforeLoaded: "a node learned of new commits before it had loaded its snapshot",
    LoadedObsoleteSnapshot: "a node finished loading its snapshot after installing a newer one",
    StateRebuilt: "a starting node applied a part of its log from the disk",
    FalseCrashReport: "nodes were told that a running leader had crashed",
    SnapshotResumed: "a new leader resumed its predecessor's snapshot transfer",
    SnapshotChangedMembers: "an installed snapshot changed the configuration",

    // Membership.
    LearnerAdded: "a learner was added",
    LearnerPromoted: "a learner was promoted to voter",
    VoterRemoved: "a voter was removed",
    LearnerRemoved: "a learner was removed",
    AddedAgain: "a removed node was added again",
    ShrankToOne: "a cluster shrank to a single voter",
    GrewFromOne: "a cluster grew from one voter to two",
    VotersOfFour: "a membership change resulted in four voters",
    JointEntered: "a joint configuration was entered",
    JointLeft: "a joint configuration was left",
    JointLeftByAnother: "a joint configuration was left by a later leader",
    ElectedInJoint: "a leader was elected in a joint configuration",
    CommittedInJoint: "entries were committed in a joint configuration",
    ElectedWithChange: "a leader was elected with an uncommitted configuration",
    MembersRolledBack: "a truncation rolled back an uncommitted configuration",
    RemovedLeaderSteppedDown: "a leader stepped down once its own removal was committed",
    RemovedNotAdmitted: "a node with log entries was told that it is not admitted",
    ChangeWhileCut: "the membership changed while links were cut",
    ChangeInProgress: "a change was rejected because another was in progress",
    ChangeTooEarly: "a change was rejected because the leader had not committed in its term",
    ChangeLosesQuorum: "a change was rejected because it would lose the quorum",
    ChangeLagging: "a promotion was rejected because the learner was behind",
    ChangeOfLastVoter: "the removal of the last voter was rejected",

    // Incarnations.
    InitialIncarnationsRecorded: "a leader recorded the incarnations of the initial members",
    MemberLost: "a leader detected that a member had lost its data",
    MemberReadmitted: "a member that had lost its data became a voter again",
    UninitializedNotAdmitted: "an uninitialized node was told that it is not admitted",
    VoteRejectedNotAdmitted: "an unadmitted node was asked for its vote",
    ElectedWithoutLost: "a leader was elected while a voter had lost its data",

    // Leadership transfer.
    TransferStarted: "a leader started a leadership transfer",
    TransferWaited: "a leader waited for the transferee to catch up",
    TransferTimedOut: "a leadership transfer timed out",
    TransfereeElected: "a transferee won its election",
    TransfereeLost: "a transferee lost its election",
    TransferredBesideOldLeader: "a transferee was elected before the old leader stepped down",
    WriteDuringTransfer: "a write was rejected during a leadership transfer",

    // Disks.
    TornTail: "a torn tail was repaired",
    CrashBeforeVoteWasDurable: "a node crashed with an unsynced term or vote",
    CrashBeforeSnapshotWasDurable: "a node crashed with an unsynced snapshot",
    CrashLostWrites: "a crash lost writes that were not synced",
    CrashKeptWrites: "a crash kept a write that was not synced",
    CrashKeptSome: "a crash kept one unsynced write and lost the next",
    CrashIdle: "a node crashed with no disk writes in flight",
    RestartedWithVote: "a node recovered its vote after a restart",
    RestartedEmpty: "a node restarted with no persistent state",
    DiskFilled: "a disk was full",
    DiskSpaceFreed: "a full disk had free space again",
    FullFollower: "a follower reported a full disk to its leader",
    FullLeaderTransferred: "a leader with a full disk started a leadership transfer",
    WriteRejectedDiskFull: "a write was rejected because disks were full",
    HistoryEvicted: "the quota forced history out",
    LeasesRenewedAfterOutage: "a new leader renewed all leases after an outage",
    StoppedByAlarm: "a write was rejected because of an alarm",
    QuotaExceeded: "a write was rejected because the store had reached its quota",
    SnapshotUnreferenced: "recovery found a snapshot that the log does not refer to",
    SegmentOpened: "a second log segment was opened",
    SegmentRecycled: "a log segment was recycled",
    SegmentRetired: "a log segment was retired",
    SegmentTooShort: "a record was longer than a segment",
    SyncMarkerWritten: "an idle disk appended a sync marker to its log",
    SyncFailed: "a failed fsync stopped a node",
    CorruptionDetected: "a node detected corruption and started a new incarnation",
    CorruptionHarmless: "a node started from a disk whose corruption was harmless",
    BootstrappedAgain: "a wiped initial member tried to bootstrap the cluster again",
    StaleBackupDetectedAtStart: "a stale backup was detected at startup",
    StaleBackupDetectedLater: "a stale backup was detected after startup",
    StaleBackupUndetected: "a node started from a stale backup undetected",
    LossForbidden: "a fault was skipped because too few other nodes held the data",
    GroupCommit: "one sync made several writes durable",
    DiskStalled: "a sync took longer than an election timeout",

    // Client reads and writes.
    ReadByLeader: "a leader served a read",
    ReadIndexRequested: "a follower requested a read index from its leader",
    ReadByLease: "a leader served a read from its read lease",
    ReadDespiteLease: "a leader with read leases enabled needed a heartbeat round for a read",
    ReadByFollower: "a follower served a read",
    ReadByLearner: "a learner served a read",
    ReadIndexRetried: "a follower retried a read index request",
    FollowerReadLostLeader: "a follower's read failed because it lost its leader",
    VoteRejectedForReadLease: "a vote was rejected because a read lease might still be valid",
    ReadBeforeFirstCommit: "a read arrived before the leader had committed in its term",
    ReadConfirmedAfterPause: "a read was confirmed after its leader had been paused",
    ReadLostLeader: "a read failed because the leader stepped down",
    ReadsShareRound: "one heartbeat round confirmed several reads",
    WriteForwarded: "a write was forwarded to the leader",
    WriteLostLeader: "a write's outcome was unknown because the leader stepped down",
    UnknownHappened: "a write of unknown outcome took effect",
    UnknownNeverHappened: "a write of unknown outcome never took effect",
    RetryDeduplicated: "a write was in the log twice and took effect once",
    SequencePassed: "a late duplicate came after a newer write of its session",
    SessionExpired: "a write arrived after its session was evicted",
    ConditionFailed: "a condition did not hold",
    Overloaded: "a request was rejected because a node was overloaded",
    NoLeaderKnown: "a node knew no leader",
    GaveUp: "a client gave up",
    WriteRetried: "a client retried a write",
    ReplicatedOnAll: "a write was reported as durable on all voters",
    ReplicatedOnSome: "a write was reported as durable on only some voters",

    // The store: transactions, history, leases and watches.
    JobStarted: "a read or command was too large for the main loop",
    ReadJobOvertaken: "a write changed the answer to a read while its job was running",
    LocalReadStale: "a local read missed a committed write",
    RevisionCompacted: "a request named a compacted revision",
    TxnResultFromHistory: "a transaction's result was derived after later revisions",
    LeaseExpired: "a lease expired",
    LeaseExpiredAfterFailover: "a lease expired under a later leader than that of its renewal",
    LeasesRenewedTogether: "one entry renewed several leases",
    LeaseRenewedAfterFailover: "a lease was renewed under a later leader",
    LeaseOutlivedOutage: "a lease was renewed after an outage had outlasted its time to live",
    LeaseRevokedByOwner: "an administrator revoked the leases of a user",
    SnapshotWithLeases: "an installed snapshot contained leases",
    SnapshotUnderWatches: "a node with watches installed a snapshot",
    StateVerified: "a quorum confirmed the hash of a node's state",
    WatchFromCompactedRevision: "a watch started exactly at the compacted revision",
    WatchFromFuture: "a watch started at a revision that its node had not reached",
    WatchStartedTooEarly: "a watch ended at once because its first revision was compacted",
    WatchOvertakenByCompaction: "a running watch ended because compaction overtook it",
    WatchWindowFull: "a watch stream's window was full",
    WatchSplitRevision: "a revision was split over several watch responses",
    WatchProgress: "a watch reported its progress",

    // Invalid requests, each with only this flaw.
    RejectedEmptyKey: "a request named the empty key",
    RejectedDuplicatePut: "a transaction could put a key twice",
    RejectedPutAndDelete: "a transaction could put and delete the same key",
    RejectedLongList: "a transaction had too many comparisons or operations",
    RejectedDeepNesting: "transactions were nested too deeply",
    RejectedManyTxns: "a request had too many nested transactions",
    RejectedOverlap: "too many ranges of a transaction covered the same key",
    RejectedTooLarge: "a request, name or address was too long",
    RejectedWriteInRead: "a transaction with writes was sent as a read",
    RejectedLeaderOnly: "a client sent a command that only leaders propose",
    RejectedLongTtl: "a lease's time to live was too long",
    RejectedAddress: "a member's address had invalid characters",
    RejectedEmptyWatch: "a watch had an empty range",
    RejectedWatchId: "a watch had the ID of a running one",

    // Sizes and limits.
    ManyKeys: "the store grew to 1,000 keys, which take three levels of its tree",
    ManyKeysFreed: "a store was compacted after 1,000 or more keys had shrunk to a quarter",
    LongHistory: "a history of 1,000 or more changes was compacted",
    LargeRevision: "one revision changed 500 or more keys",
    LargeSnapshotInstalled: "an installed snapshot had 512 or more keys",
    ManyLeases: "the store had 64 leases",
    TickFull: "a tick ended as many leases as it may",
    ManyWatches: "a stream had 64 watches",
    MemoryRefused: "a reply or a watch waited for memory in vain",
    ReplyAwaitedMemory: "a reply waited for memory",
    ChangesAwaitedMemory: "a watch waited for memory",
    HistoryPaged: "the versions of a key did not fit into one page",
    ChangesPaged: "the changes to a range did not fit into one page",
    LogPaged: "a page of the log ended before the last applied entry",
    ResultOmitted: "the result of a transaction was omitted because of its size",
    ReplyTooLarge: "a read failed because its reply was too large",
    HashesCompared: "the hash of the same history was read twice",

    // Calls, resumed watches and locks.
    CallCanceled: "a client canceled a call that its node retries",
    CallSentAway: "an unavailable node sent a call away",
    RevisionUsedAtOnce: "a client took a new revision straight to the next node",
    LeaseUsedAtOnce: "a client took a new lease straight to the next node",
    UserUsedAtOnce: "a new or changed user went straight to the next node",
    WatchResumed: "a watch was resumed",
    WatchMovedMidRevision: "a watch lost its connection within a revision",
    WatchSentAway: "a node that could not serve sent a watch away",
    ProbeFailed: "a client moved its watches because a probe failed",
    LockAcquired: "a client was told that it holds the lock",
    LockLostWithLease: "a holder gave up its lock because it could not renew its lease",
    LockDuringUnlock: "a client locked again while a write of its abandoned unlock was in flight",
    WithdrawalAfterRetry: "an abandoned call withdrew while its retry held the lock",
    Withdrawn: "an abandoned call without a retry left the queue",
    WaiterLostLease: "a lock call without a timeout failed after its lease was lost",
    LockCallOutlastedFaults: "a lock call without a timeout ended after the fault phase",
    Proclaimed: "an elected client published a value",
    LeaderObserved: "a watch told an observer of an elected client or its value",
    RangePaged: "the store changed while a range was read in pages",
    WaitedForTransfer: "a call postponed its timeout for a response that was on its way",
    LoggedInAgain: "a call was retried with a new token",
    LoginFailed: "a call could not get a new token",
    RecipeDiedWithNode: "a node crashed while it ran a lock call",
    ServedBesideSickNode: "clients were served while one node stayed sick",
    SickLeader: "the node that stayed sick was the leader",
    SickLearnerRemoved: "a learner was removed while it had clients",

    // Users, roles and permissions.
    AuthDisabled: "authentication was turned off again",
    UserWrote: "a user other than root changed keys while authentication was on",
    WriteDenied: "a committed write was denied",
    DeniedBeforeLog: "a user's write was denied without a log entry",
    PermittedAfterCatchUp: "a write succeeded at a node that did not know its permission at first",
    WriteServedAsRead: "a transaction without writes was sent as a write, and served as a read",
    LeaseDenied: "the renewal or revocation of a lease was denied",
    ReadDenied: "a read was denied",
    TokenOutdated: "a write carried the token of an earlier password or a deleted user",
    RetryDenied: "a write was retried after its caller had lost the permission",
    AdministrationDenied: "a change of the members or the version was denied",
    WatchDenied: "a watch was rejected for lack of permission",
    WatchRevoked: "a running watch ended because its creator lost the permission",
    SnapshotWithAuth: "an installed snapshot had authentication on",

    // Archives and upgrades.
    ReplayedToRevision: "the replay of an archive stopped at a revision",
    ReplayedToTime: "the replay of an archive stopped at a time",
    ReplayedToAuthChange: "the replay of an archive stopped before a change to users",
    ReplayHashCompared: "the replay of an archive passed a confirmed hash",
    UpgradeFinalized: "an upgrade was finalized",
    FinalizeRefused: "an upgrade was not finalized because a member had the old build",
    OldBuildRefused: "a node was not added because it had the old build",
    WriteNeededUpgrade: "a write was rejected because of the cluster version",

    // Faults right after an acknowledgement or a transition.
    FaultAfterWrite: "a fault followed an acknowledged write",
    FaultAfterRead: "a fault followed a served read",
    FaultAfterGrant: "a fault followed the grant of a lease",
    FaultAfterRenewal: "a fault followed an acknowledged renewal",
    FaultAfterRevoke: "a fault followed an acknowledged revocation",
    FaultAfterCompaction: "a fault followed an acknowledged compaction",
    FaultAfterAuthChange: "a fault followed an acknowledged change to users or roles",
    FaultAfterAlarm: "a fault followed the start or end of an alarm",
    FaultAfterChange: "a fault followed an acknowledged membership change",
    FaultAfterTransfer: "a fault followed an acknowledged leadership transfer",
    FaultAfterFinalize: "a fault followed a finalized upgrade",
    FaultAfterWatchEvent: "a fault followed a watch's changes or progress",
    FaultAfterLock: "a fault followed an acquired lock",
    FaultAfterVote: "a fault followed a vote",
    FaultAfterElection: "a fault followed an election",
    FaultAfterTruncation: "a fault followed the truncation of a log",
    FaultAfterSnapshot: "a fault followed a new snapshot",
    FaultAfterInstall: "a fault followed an installed snapshot",
    FaultAfterConfiguration: "a fault followed a new configuration",
    FaultInJoint: "a fault followed a joint configuration",
    FaultInTransfer: "a fault followed the start of a leadership transfer",
    FollowedUpBeforeApply: "a client followed up at a new leader that was behind",

    // The network and paused nodes.
    HalfConnected: "a node was only partly connected during the stability phase",
    DeafNode: "a node could not hear its leader during the stability phase",
    ReplyAfterElection: "a reply arrived after a leader of a later term was elected",
    ReplyInNextLeadership: "a leader received a reply from one of its earlier terms as leader",
    VoteAfterElection: "a vote arrived after a leader of a later term was elected",
    ReadIndexAfterElection: "a read index arrived after a leader of a later term was elected",
    Duplicate: "a message arrived twice",
    Reordered: "two messages arrived out of order",
    SentBeforeCrash: "a message arrived that was sent before its sender crashed",
    CutInFlight: "a link was cut while a message was in flight",
    DownAtArrival: "a message arrived at a node that was down",
    OneWay: "a link was cut in one direction only",
    ResumedWithBacklog: "a node resumed with 100 or more queued inputs",
    PartialBatch: "a node processed only part of its queued inputs",

    // Links.
    ConnectionReset: "a connection lost frames and was reset at both ends",
    ConnectionHalfOpen: "a connection was reset at one end only",
    ConnectionVanished: "a connection stopped delivering, and neither end was told",
    LinkedOneWay: "a node got a link to a peer that it could not dial",
    OfferDeclined: "two nodes dialed each other at once, and one declined the other's offer",
    LinkReplaced: "a peer replaced a link that still looked alive",
    ProcessReplaced: "a new process of a peer replaced the link of its predecessor",
    MessageBesidePiece: "a message arrived together with a piece of an incomplete one",
    TransferCanceled: "a change of leader canceled an incomplete message",
    ForwardLostSilently: "a forwarded write or its response was lost on a healthy link",
    CommittedOverSlowLinks: "an entry was committed that took longer to send than any timeout",
}

/// How often each point was reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sometimes {
    hits: [u64; Point::ALL.len()],
}

impl Default for Sometimes {
    fn default() -> Self {
        Self { hits: [0; Point::ALL.len()] }
    }
}

impl Sometimes {
    /// The number of times that `point` was reached.
    pub fn hits(&self, point: Point) -> u64 {
        self.hits[point as usize]
    }

    /// The points never reached.
    pub fn unreached(&self) -> impl Iterator<Item = Point> + '_ {
        Point::ALL.iter().copied().filter(|point| self.hits(*point) == 0)
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (hits, more) in self.hits.iter_mut().zip(other.hits) {
            *hits += more;
        }
    }

    pub(crate) fn hit(&mut self, point: Point) {
        self.hit_if(true, point);
    }

    #[inline]
    pub(crate) fn hit_if(&mut self, condition: bool, point: Point) {
        self.hits[point as usize] += u64::from(condition);
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.text())
    }
}
