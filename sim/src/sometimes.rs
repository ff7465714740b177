//! "Sometimes" assertions: situations that the seeds must keep reaching. A passing batch says
//! little about code that it seldom exercised, so each point has a required rate.
//!
//! The number after a point's name is that rate, as one in so many seeds. Choose at most half of
//! what `raft-sim --points` measures. If a point needs more than 1,000, aim a fault at it instead.

mod rates;

pub use rates::Rates;

use std::fmt;

macro_rules! points {
    ($($name:ident $seeds:literal: $text:literal,)*) => {
        /// A coverage point: a situation that only some runs reach.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Point {
            $(#[doc = $text] $name,)*
        }

        impl Point {
            /// Every point.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// On average, at least one in this many seeds must reach the point.
            pub fn required_one_in(self) -> u64 {
                [$($seeds),*][self as usize]
            }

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
    ElectedAlone 1000: "the only voter elected itself",
    ElectedInEvenCluster 1000: "a leader was elected by an even number of voters",
    ElectedByBareQuorum 1000: "a leader was elected while only a bare quorum was running",
    ElectedAgain 1000: "a leader was re-elected in a later term",
    ElectedAfterAnother 1000: "leadership moved to another node",
    ElectedBesideOldLeader 1000: "a leader was elected while a stale leader had not stepped down",
    ElectedWithShorterLog 1000: "a shorter log won a vote because its last term was later",
    ElectedWithUncommitted 1000: "a leader was elected with uncommitted entries",
    ElectedAfterAllCrashed 1000: "a leader was elected after every node had been down",
    ElectedWhileNodesAreDown 1000: "a leader was elected while other nodes were down",
    ElectedWhileLinksAreCut 1000: "a leader was elected while links were cut",
    ElectedWithSlowestClock 1000: "the node with the slowest clock was elected",
    ElectedWithFastestClock 1000: "the node with the fastest clock was elected",
    VotesBeforeOwnDisk 1000: "a candidate had a quorum of votes before its own vote was durable",
    SplitVote 1000: "two candidates campaigned in the same term",
    CampaignedAgain 1000: "a candidate campaigned again after an election without a winner",
    PreVoteRepeated 1000: "a node repeated a pre-vote that had not reached a quorum",
    PreVoteRejectedForLog 1000: "a pre-vote was rejected because the candidate's log was behind",
    PreVoteRejectedForLeader 1000: "a pre-vote was rejected because a leader was alive",
    PreVoteRejectedForTerm 1000: "a pre-vote was rejected because its term was stale",
    VoteRejectedForLog 1000: "a vote was rejected because the candidate's log was behind",
    VoteRejectedForLeader 1000: "a vote was rejected because a leader was alive",
    VoteRejectedForTerm 1000: "a vote was rejected because its term was stale",
    VoteRejectedAlreadyVoted 1000: "a vote was rejected because the node had already voted",
    VoteRepeated 1000: "a vote was granted to the same candidate twice",
    LeaderHeardOfLaterTerm 1000: "a leader stepped down because of a later term",
    LeaderLostQuorum 1000: "a leader stepped down because no quorum responded",
    LeaderLostDisk 1000: "a leader stepped down because its disk stalled",
    CandidateHeardOfLaterTerm 1000: "a candidate stepped down because of a later term",
    CandidateHeardLeader 1000: "a candidate stepped down because its term already had a leader",
    CrashedLeaderFollows 1000: "a crashed leader restarted and followed a later one",
    PausedLeaderDeposed 1000: "a leader was paused for so long that it was deposed",
    PausedLeaderSurvived 1000: "a leader survived a pause of half an election timeout",

    // Log replication.
    CommittedIndirectly 1000: "entries of an older term were committed indirectly (figure 8)",
    CommittedTwoOlderTerms 1000: "entries of two older terms were committed at once",
    CommittedMany 1000: "more than 30 entries were committed at once",
    CommittedByOwnDisk 1000: "the leader's own fsync completed the quorum",
    CommittedBeforeOwnDisk 1000: "an entry was committed before it was on its leader's disk",
    CommittedByOldLeader 1000: "a stale leader committed after a later one was elected",
    CommittedWhileLinksAreCut 1000: "entries were committed while links were cut",
    CommitHeldBack 1000: "a follower's commit index was capped at its last verified entry",
    CaughtUp 1000: "a lagging follower caught up",
    Truncated 1000: "entries that conflict with the leader's log were truncated",
    TruncatedMany 1000: "10 or more entries were truncated at once",
    TruncatedOwn 1000: "a former leader truncated entries that it had created",
    HintForShortLog 1000: "a conflict hint reported a log that was too short",
    HintSkippedEntries 1000: "a conflict hint skipped several entries",
    HintSkippedTerms 1000: "a conflict hint skipped more than one term",
    ProbedTwice 1000: "a leader had to probe a follower's log twice",
    AppendOfOldTerm 1000: "entries from a deposed leader were rejected",
    AppendOfKnown 1000: "a late or duplicated message carried entries already in the log",
    AppendBehindSnapshot 1000: "entries arrived that the snapshot already covered",
    AppendAfterRestart 1000: "entries arrived that were sent before their recipient restarted",
    PipelinedAppends 1000: "several AppendEntries messages were pipelined to one follower",
    WindowFull 1000: "a follower's in-flight window was full",
    WritesFull 1000: "a disk write waited because too many were in flight",

    // Snapshots.
    SnapshotTaken 1000: "a snapshot was taken",
    SnapshotPostponed 1000: "a snapshot was postponed while another was being sent",
    SnapshotInstalled 1000: "a leader's snapshot was installed",
    SnapshotOverConflict 1000: "a snapshot replaced a log that extended beyond it",
    CrashWhileReplacingLog 1000: "a node crashed before a snapshot over its longer log was durable",
    CrashAfterReplacingLog 1000: "a node crashed once a snapshot over its longer log was durable",
    SnapshotInChunks 1000: "a snapshot arrived in several chunks",
    SnapshotRedundant 1000: "a snapshot arrived whose entries were already committed",
    SnapshotSuperseded 1000: "a newer snapshot replaced one that was being sent",
    SnapshotInterrupted 1000: "a leader change interrupted a snapshot transfer",
    SecondSnapshotInFlight 1000: "a second snapshot was written before the first was durable",
    FellBehindLog 1000: "a follower needed entries that had been compacted",
    StartedFromSnapshot 1000: "a node started from a snapshot alone",
    StartedFromSnapshotAndLog 1000: "a node started from a snapshot and later entries",
    VotedBeforeLoaded 1000: "a node voted before it had loaded its snapshot",
    ElectedBeforeLoaded 1000: "a leader was elected before it had loaded its snapshot",
    CommittedBeforeLoaded 1000: "a node learned of new commits before it had loaded its snapshot",
    LoadedObsoleteSnapshot 1000: "a node loaded its snapshot after installing a newer one",
    StateRebuilt 1000: "a starting node applied a part of its log from the disk",
    FalseCrashReport 1000: "nodes were told that a running leader had crashed",
    SnapshotResumed 1000: "a new leader resumed its predecessor's snapshot transfer",
    SnapshotChangedMembers 1000: "an installed snapshot changed the configuration",

    // Membership.
    LearnerAdded 1000: "a learner was added",
    LearnerPromoted 1000: "a learner was promoted to voter",
    VoterRemoved 1000: "a voter was removed",
    LearnerRemoved 1000: "a learner was removed",
    AddedAgain 1000: "a removed node was added again",
    ShrankToOne 1000: "a cluster shrank to a single voter",
    GrewFromOne 1000: "a cluster grew from one voter to two",
    VotersOfFour 1000: "a membership change resulted in four voters",
    JointEntered 1000: "a joint configuration was entered",
    JointLeft 1000: "a joint configuration was left",
    JointLeftByAnother 1000: "a joint configuration was left by a later leader",
    ElectedInJoint 1000: "a leader was elected in a joint configuration",
    CommittedInJoint 1000: "entries were committed in a joint configuration",
    ElectedWithChange 1000: "a leader was elected with an uncommitted configuration",
    MembersRolledBack 1000: "a truncation rolled back an uncommitted configuration",
    RemovedLeaderSteppedDown 1000: "a leader stepped down once its own removal was committed",
    RemovedNotAdmitted 1000: "a node with log entries was told that it is not admitted",
    ChangeWhileCut 1000: "the membership changed while links were cut",
    ChangeInProgress 1000: "a change was rejected because another was in progress",
    ChangeTooEarly 1000: "a change was rejected because the leader had not committed in its term",
    ChangeLosesQuorum 1000: "a change was rejected because it would lose the quorum",
    ChangeLagging 1000: "a promotion was rejected because the learner was behind",
    ChangeOfLastVoter 1000: "the removal of the last voter was rejected",

    // Incarnations.
    InitialIncarnationsRecorded 1000: "a leader recorded the incarnations of the initial members",
    MemberLost 1000: "a leader detected that a member had lost its data",
    MemberReadmitted 1000: "a member that had lost its data became a voter again",
    UninitializedNotAdmitted 1000: "an uninitialized node was told that it is not admitted",
    VoteRejectedNotAdmitted 1000: "an unadmitted node was asked for its vote",
    ElectedWithoutLost 1000: "a leader was elected while a voter had lost its data",

    // Leadership transfer.
    TransferStarted 1000: "a leader started a leadership transfer",
    TransferWaited 1000: "a leader waited for the transferee to catch up",
    TransferTimedOut 1000: "a leadership transfer timed out",
    TransfereeElected 1000: "a transferee won its election",
    TransfereeLost 1000: "a transferee lost its election",
    TransferredBesideOldLeader 1000: "a transferee was elected before the old leader stepped down",
    WriteDuringTransfer 1000: "a write was rejected during a leadership transfer",

    // Disks.
    TornTail 1000: "a torn tail was repaired",
    CrashBeforeVoteWasDurable 1000: "a node crashed with an unsynced term or vote",
    CrashBeforeSnapshotWasDurable 1000: "a node crashed with an unsynced snapshot",
    CrashLostWrites 1000: "a crash lost writes that were not synced",
    CrashKeptWrites 1000: "a crash kept a write that was not synced",
    CrashKeptSome 1000: "a crash kept one unsynced write and lost the next",
    CrashIdle 1000: "a node crashed with no disk writes in flight",
    RestartedWithVote 1000: "a node recovered its vote after a restart",
    RestartedEmpty 1000: "a node restarted with no persistent state",
    DiskFilled 1000: "a disk was full",
    DiskSpaceFreed 1000: "a full disk had free space again",
    FullFollower 1000: "a follower reported a full disk to its leader",
    FullLeaderTransferred 1000: "a leader with a full disk started a leadership transfer",
    WriteRejectedDiskFull 1000: "a write was rejected because disks were full",
    HistoryEvicted 1000: "the quota forced history out",
    LeasesRenewedAfterOutage 1000: "a new leader renewed all leases after an outage",
    StoppedByAlarm 1000: "a write was rejected because of an alarm",
    QuotaExceeded 1000: "a write was rejected because the store had reached its quota",
    SnapshotUnreferenced 1000: "recovery found a snapshot that the log does not refer to",
    SegmentOpened 1000: "a second log segment was opened",
    SegmentRecycled 1000: "a log segment was recycled",
    SegmentRetired 1000: "a log segment was retired",
    SegmentTooShort 1000: "a record was longer than a segment",
    SyncMarkerWritten 1000: "an idle disk appended a sync marker to its log",
    SyncFailed 1000: "a failed fsync stopped a node",
    CorruptionDetected 1000: "a node detected corruption and started a new incarnation",
    CorruptionHarmless 1000: "a node started from a disk whose corruption was harmless",
    BootstrappedAgain 1000: "a wiped initial member tried to bootstrap the cluster again",
    StaleBackupDetectedAtStart 1000: "a stale backup was detected at startup",
    StaleBackupDetectedLater 1000: "a stale backup was detected after startup",
    StaleBackupUndetected 1000: "a node started from a stale backup undetected",
    LossForbidden 1000: "a fault was skipped because too few other nodes held the data",
    GroupCommit 1000: "one sync made several writes durable",
    DiskStalled 1000: "a sync took longer than an election timeout",

    // Client reads and writes.
    ReadByLeader 1000: "a leader served a read",
    ReadIndexRequested 1000: "a follower requested a read index from its leader",
    ReadByLease 1000: "a leader served a read from its read lease",
    ReadDespiteLease 1000: "a leader with read leases enabled needed a heartbeat round for a read",
    ReadByFollower 1000: "a follower served a read",
    ReadByLearner 1000: "a learner served a read",
    ReadIndexRetried 1000: "a follower retried a read index request",
    FollowerReadLostLeader 1000: "a follower's read failed because it lost its leader",
    VoteRejectedForReadLease 1000: "a vote was rejected because a read lease might still be valid",
    ReadBeforeFirstCommit 1000: "a read arrived before the leader had committed in its term",
    ReadConfirmedAfterPause 1000: "a read was confirmed after its leader had been paused",
    ReadLostLeader 1000: "a read failed because the leader stepped down",
    ReadsShareRound 1000: "one heartbeat round confirmed several reads",
    WriteForwarded 1000: "a write was forwarded to the leader",
    WriteLostLeader 1000: "a write's outcome was unknown because the leader stepped down",
    UnknownHappened 1000: "a write of unknown outcome took effect",
    UnknownNeverHappened 1000: "a write of unknown outcome never took effect",
    RetryDeduplicated 1000: "a write was in the log twice and took effect once",
    SequencePassed 1000: "a late duplicate came after a newer write of its session",
    SessionExpired 1000: "a write arrived after its session was evicted",
    ConditionFailed 1000: "a condition did not hold",
    Overloaded 1000: "a request was rejected because a node was overloaded",
    NoLeaderKnown 1000: "a node knew no leader",
    GaveUp 1000: "a client gave up",
    WriteRetried 1000: "a client retried a write",
    ReplicatedOnAll 1000: "a write was reported as durable on all voters",
    ReplicatedOnSome 1000: "a write was reported as durable on only some voters",

    // The store: transactions, history, leases and watches.
    JobStarted 1000: "a read or command was too large for the main loop",
    ReadJobOvertaken 1000: "a write changed the answer to a read while its job was running",
    LocalReadStale 1000: "a local read missed a committed write",
    RevisionCompacted 1000: "a request named a compacted revision",
    TxnResultFromHistory 1000: "a transaction's result was derived after later revisions",
    LeaseExpired 1000: "a lease expired",
    LeaseExpiredAfterFailover 1000: "a lease expired under a later leader than that of its renewal",
    LeasesRenewedTogether 1000: "one entry renewed several leases",
    LeaseRenewedAfterFailover 1000: "a lease was renewed under a later leader",
    LeaseOutlivedOutage 1000: "a lease was renewed after an outage had outlasted its time to live",
    LeaseRevokedByOwner 1000: "an administrator revoked the leases of a user",
    SnapshotWithLeases 1000: "an installed snapshot contained leases",
    SnapshotUnderWatches 1000: "a node with watches installed a snapshot",
    StateVerified 1000: "a quorum confirmed the hash of a node's state",
    WatchFromCompactedRevision 1000: "a watch started exactly at the compacted revision",
    WatchFromFuture 1000: "a watch started at a revision that its node had not reached",
    WatchStartedTooEarly 1000: "a watch ended at once because its first revision was compacted",
    WatchOvertakenByCompaction 1000: "a running watch ended because compaction overtook it",
    WatchWindowFull 1000: "a watch stream's window was full",
    WatchSplitRevision 1000: "a revision was split over several watch responses",
    WatchProgress 1000: "a watch reported its progress",

    // Invalid requests, each with only this flaw.
    RejectedEmptyKey 1000: "a request named the empty key",
    RejectedDuplicatePut 1000: "a transaction could put a key twice",
    RejectedPutAndDelete 1000: "a transaction could put and delete the same key",
    RejectedLongList 1000: "a transaction had too many comparisons or operations",
    RejectedDeepNesting 1000: "transactions were nested too deeply",
    RejectedManyTxns 1000: "a request had too many nested transactions",
    RejectedOverlap 1000: "too many ranges of a transaction covered the same key",
    RejectedTooLarge 1000: "a request, name or address was too long",
    RejectedWriteInRead 1000: "a transaction with writes was sent as a read",
    RejectedLeaderOnly 1000: "a client sent a command that only leaders propose",
    RejectedLongTtl 1000: "a lease's time to live was too long",
    RejectedAddress 1000: "a member's address had invalid characters",
    RejectedEmptyWatch 1000: "a watch had an empty range",
    RejectedWatchId 1000: "a watch had the ID of a running one",

    // Sizes and limits.
    ManyKeys 1000: "the store grew to 1,000 keys, which take three levels of its tree",
    ManyKeysFreed 1000: "a store was compacted after 1,000 or more keys had shrunk to a quarter",
    LongHistory 1000: "a history of 1,000 or more changes was compacted",
    LargeRevision 1000: "one revision changed 500 or more keys",
    LargeSnapshotInstalled 1000: "an installed snapshot had 512 or more keys",
    ManyLeases 1000: "the store had 64 leases",
    TickFull 1000: "a tick ended as many leases as it may",
    ManyWatches 1000: "a stream had 64 watches",
    MemoryRefused 1000: "a reply or a watch waited for memory in vain",
    ReplyAwaitedMemory 1000: "a reply waited for memory",
    ChangesAwaitedMemory 1000: "a watch waited for memory",
    HistoryPaged 1000: "the versions of a key did not fit into one page",
    ChangesPaged 1000: "the changes to a range did not fit into one page",
    LogPaged 1000: "a page of the log ended before the last applied entry",
    ResultOmitted 1000: "the result of a transaction was omitted because of its size",
    ReplyTooLarge 1000: "a read failed because its reply was too large",
    HashesCompared 1000: "the hash of the same history was read twice",

    // Calls, resumed watches and locks.
    CallCanceled 1000: "a client canceled a call that its node retries",
    CallSentAway 1000: "an unavailable node sent a call away",
    RevisionUsedAtOnce 1000: "a client took a new revision straight to the next node",
    LeaseUsedAtOnce 1000: "a client took a new lease straight to the next node",
    UserUsedAtOnce 1000: "a new or changed user went straight to the next node",
    WatchResumed 1000: "a watch was resumed",
    WatchMovedMidRevision 1000: "a watch lost its connection within a revision",
    WatchSentAway 1000: "a node that could not serve sent a watch away",
    ProbeFailed 1000: "a client moved its watches because a probe failed",
    LockAcquired 1000: "a client was told that it holds the lock",
    LockLostWithLease 1000: "a holder gave up its lock because it could not renew its lease",
    LockDuringUnlock 1000: "a client locked again while its abandoned unlock was in flight",
    WithdrawalAfterRetry 1000: "an abandoned call withdrew while its retry held the lock",
    Withdrawn 1000: "an abandoned call without a retry left the queue",
    WaiterLostLease 1000: "a lock call without a timeout failed after its lease was lost",
    LockCallOutlastedFaults 1000: "a lock call without a timeout ended after the fault phase",
    Proclaimed 1000: "an elected client published a value",
    LeaderObserved 1000: "a watch told an observer of an elected client or its value",
    RangePaged 1000: "the store changed while a range was read in pages",
    WaitedForTransfer 1000: "a call postponed its timeout for a response that was on its way",
    LoggedInAgain 1000: "a call was retried with a new token",
    LoginFailed 1000: "a call could not get a new token",
    RecipeDiedWithNode 1000: "a node crashed while it ran a lock call",
    ServedBesideSickNode 1000: "clients were served while one node stayed sick",
    SickLeader 1000: "the node that stayed sick was the leader",
    SickLearnerRemoved 1000: "a learner was removed while it had clients",

    // Users, roles and permissions.
    AuthDisabled 1000: "authentication was turned off again",
    UserWrote 1000: "a user other than root changed keys while authentication was on",
    WriteDenied 1000: "a committed write was denied",
    DeniedBeforeLog 1000: "a user's write was denied without a log entry",
    PermittedAfterCatchUp 1000: "a write succeeded at a node that lacked its permission at first",
    WriteServedAsRead 1000: "a read-only transaction was sent as a write, and served as a read",
    LeaseDenied 1000: "the renewal or revocation of a lease was denied",
    ReadDenied 1000: "a read was denied",
    TokenOutdated 1000: "a write carried the token of an earlier password or a deleted user",
    RetryDenied 1000: "a write was retried after its caller had lost the permission",
    AdministrationDenied 1000: "a change of the members or the version was denied",
    WatchDenied 1000: "a watch was rejected for lack of permission",
    WatchRevoked 1000: "a running watch ended because its creator lost the permission",
    SnapshotWithAuth 1000: "an installed snapshot had authentication on",

    // Archives and upgrades.
    ReplayedToRevision 1000: "the replay of an archive stopped at a revision",
    ReplayedToTime 1000: "the replay of an archive stopped at a time",
    ReplayedToAuthChange 1000: "the replay of an archive stopped before a change to users",
    ReplayHashCompared 1000: "the replay of an archive passed a confirmed hash",
    UpgradeFinalized 1000: "an upgrade was finalized",
    FinalizeRefused 1000: "an upgrade was not finalized because a member had the old build",
    OldBuildRefused 1000: "a node was not added because it had the old build",
    WriteNeededUpgrade 1000: "a write was rejected because of the cluster version",

    // Faults right after an acknowledgement or a transition.
    FaultAfterWrite 1000: "a fault followed an acknowledged write",
    FaultAfterRead 1000: "a fault followed a served read",
    FaultAfterGrant 1000: "a fault followed the grant of a lease",
    FaultAfterRenewal 1000: "a fault followed an acknowledged renewal",
    FaultAfterRevoke 1000: "a fault followed an acknowledged revocation",
    FaultAfterCompaction 1000: "a fault followed an acknowledged compaction",
    FaultAfterLossOfAccess 1000: "a fault followed the acknowledged loss of a role or a user",
    FaultAfterAuthChange 1000: "a fault followed an acknowledged change to users or roles",
    FaultAfterAlarm 1000: "a fault followed the start or end of an alarm",
    FaultAfterChange 1000: "a fault followed an acknowledged membership change",
    FaultAfterTransfer 1000: "a fault followed an acknowledged leadership transfer",
    FaultAfterFinalize 1000: "a fault followed a finalized upgrade",
    FaultAfterWatchEvent 1000: "a fault followed a watch's changes or progress",
    FaultAfterLock 1000: "a fault followed an acquired lock",
    FaultAfterVote 1000: "a fault followed a vote",
    FaultAfterElection 1000: "a fault followed an election",
    FaultAfterTruncation 1000: "a fault followed the truncation of a log",
    FaultAfterSnapshot 1000: "a fault followed a new snapshot",
    FaultAfterInstall 1000: "a fault followed an installed snapshot",
    FaultAfterConfiguration 1000: "a fault followed a new configuration",
    FaultInJoint 1000: "a fault followed a joint configuration",
    FaultInTransfer 1000: "a fault followed the start of a leadership transfer",
    FollowedUpBeforeApply 1000: "a client followed up at a new leader that was behind",

    // The network and paused nodes.
    HalfConnected 1000: "a node was only partly connected during the stability phase",
    DeafNode 1000: "a node could not hear its leader during the stability phase",
    ReplyAfterElection 1000: "a reply arrived after a leader of a later term was elected",
    ReplyInNextLeadership 1000: "a leader received a reply from one of its earlier terms as leader",
    VoteAfterElection 1000: "a vote arrived after a leader of a later term was elected",
    ReadIndexAfterElection 1000: "a read index arrived after a leader of a later term was elected",
    Duplicate 1000: "a message arrived twice",
    Reordered 1000: "two messages arrived out of order",
    SentBeforeCrash 1000: "a message arrived that was sent before its sender crashed",
    CutInFlight 1000: "a link was cut while a message was in flight",
    DownAtArrival 1000: "a message arrived at a node that was down",
    OneWay 1000: "a link was cut in one direction only",
    ResumedWithBacklog 1000: "a node resumed with 100 or more queued inputs",
    PartialBatch 1000: "a node processed only part of its queued inputs",

    // The store without a cluster.
    StandaloneReloaded 1000: "a standalone store with leases was reloaded",
    StandaloneCompacted 1000: "a standalone store was asked for a compacted revision",
    StandaloneExpired 1000: "a lease of a standalone store expired",
    StandaloneUserWrote 1000: "a user other than root wrote to a standalone store",
    StandaloneWatched 1000: "a standalone store split a revision for a watch",
    StandaloneReplayed 1000: "a standalone store's archive was replayed to a revision",
    StandaloneManyKeys 1000: "a standalone store grew to 1,000 keys",

    // Links.
    ConnectionReset 1000: "a connection lost frames and was reset at both ends",
    ConnectionHalfOpen 1000: "a connection was reset at one end only",
    ConnectionVanished 1000: "a connection stopped delivering, and neither end was told",
    LinkedOneWay 1000: "a node got a link to a peer that it could not dial",
    OfferDeclined 1000: "two nodes dialed each other at once, and one declined the other's offer",
    LinkReplaced 1000: "a peer replaced a link that still looked alive",
    ProcessReplaced 1000: "a new process of a peer replaced the link of its predecessor",
    MessageBesidePiece 1000: "a message arrived together with a piece of an incomplete one",
    TransferCanceled 1000: "a change of leader canceled an incomplete message",
    ForwardLostSilently 1000: "a forwarded write or its response was lost on a healthy link",
    CommittedOverSlowLinks 1000: "an entry was committed that took longer to send than any timeout",
}

/// How often one run has reached each point.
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
