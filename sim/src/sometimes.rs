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
    ElectedAlone 20: "the only voter elected itself",
    ElectedInEvenCluster 5: "a leader was elected by an even number of voters",
    ElectedByBareQuorum 10: "a leader was elected while only a bare quorum was running",
    ElectedAgain 3: "a leader was re-elected in a later term",
    ElectedAfterAnother 3: "leadership moved to another node",
    ElectedBesideOldLeader 5: "a leader was elected while a stale leader had not stepped down",
    ElectedWithShorterLog 50: "a shorter log won a vote because its last term was later",
    ElectedWithUncommitted 3: "a leader was elected with uncommitted entries",
    ElectedAfterAllCrashed 3: "a leader was elected after every node had been down",
    ElectedWhileNodesAreDown 5: "a leader was elected while other nodes were down",
    ElectedWhileLinksAreCut 5: "a leader was elected while links were cut",
    ElectedWithSlowestClock 5: "the node with the slowest clock was elected",
    ElectedWithFastestClock 5: "the node with the fastest clock was elected",
    VotesBeforeOwnDisk 20: "a candidate had a quorum of votes before its own vote was durable",
    SplitVote 10: "two candidates campaigned in the same term",
    CampaignedAgain 10: "a candidate campaigned again after an election without a winner",
    PreVoteRepeated 3: "a node repeated a pre-vote that had not reached a quorum",
    PreVoteRejectedForLog 3: "a pre-vote was rejected because the candidate's log was behind",
    PreVoteRejectedForLeader 3: "a pre-vote was rejected because a leader was alive",
    PreVoteRejectedForTerm 3: "a pre-vote was rejected because its term was stale",
    VoteRejectedForLog 10: "a vote was rejected because the candidate's log was behind",
    VoteRejectedForLeader 10: "a vote was rejected because a leader was alive",
    VoteRejectedForTerm 20: "a vote was rejected because its term was stale",
    VoteRejectedAlreadyVoted 10: "a vote was rejected because the node had already voted",
    VoteRepeated 20: "a vote was granted to the same candidate twice",
    LeaderHeardOfLaterTerm 5: "a leader stepped down because of a later term",
    LeaderLostQuorum 5: "a leader stepped down because no quorum responded",
    LeaderLostDisk 500: "a leader stepped down because its disk stalled",
    CandidateHeardOfLaterTerm 3: "a candidate stepped down because of a later term",
    CandidateHeardLeader 3: "a candidate stepped down because its term already had a leader",
    CrashedLeaderFollows 3: "a crashed leader restarted and followed a later one",
    PausedLeaderDeposed 10: "a leader was paused for so long that it was deposed",
    PausedLeaderSurvived 10: "a leader survived a pause of half an election timeout",

    // Log replication.
    CommittedIndirectly 3: "entries of an older term were committed indirectly (figure 8)",
    CommittedTwoOlderTerms 10: "entries of two older terms were committed at once",
    CommittedMany 200: "more than 30 entries were committed at once",
    CommittedByOwnDisk 5: "the leader's own fsync completed the quorum",
    CommittedBeforeOwnDisk 10: "an entry was committed before it was on its leader's disk",
    CommittedByOldLeader 200: "a stale leader committed after a later one was elected",
    CommittedWhileLinksAreCut 3: "entries were committed while links were cut",
    CommitHeldBack 3: "a follower's commit index was capped at its last verified entry",
    CaughtUp 3: "a lagging follower caught up",
    Truncated 5: "entries that conflict with the leader's log were truncated",
    TruncatedMany 50: "10 or more entries were truncated at once",
    TruncatedOwn 5: "a former leader truncated entries that it had created",
    HintForShortLog 3: "a conflict hint reported a log that was too short",
    HintSkippedEntries 20: "a conflict hint skipped several entries",
    HintSkippedTerms 50: "a conflict hint skipped more than one term",
    ProbedTwice 5: "a leader had to probe a follower's log twice",
    AppendOfOldTerm 10: "entries from a deposed leader were rejected",
    AppendOfKnown 5: "a late or duplicated message carried entries already in the log",
    AppendBehindSnapshot 10: "entries arrived that the snapshot already covered",
    AppendAfterRestart 10: "entries arrived that were sent before their recipient restarted",
    PipelinedAppends 5: "several AppendEntries messages were pipelined to one follower",
    WindowFull 3: "a follower's in-flight window was full",
    WritesFull 3: "a disk write waited because too many were in flight",

    // The log on disk.
    FollowerServedFromDisk 10: "a leader read entries from its disk for a follower",
    ArchiverServedFromDisk 100: "a node read entries from its disk for an archiver",
    RetiredSegmentRead 20: "entries were read from a retired segment",
    RetiredSegmentCorrupt 200: "a read found a retired segment corrupt",
    NeededSegmentEvicted 50: "a segment was recycled for lack of space, although it was needed",
    LogReadFailed 50: "a leader could not read the entries that a follower needed",
    DeposedDuringLogRead 100: "a leader was deposed while it read entries for a follower",

    // Snapshots.
    SnapshotTaken 3: "a snapshot was taken",
    TransferOutlived 10: "a transfer went on although a newer snapshot had been taken",
    SpoolLost 200: "the file of a snapshot was lost while it was being sent",
    SnapshotInstalled 5: "a leader's snapshot was installed",
    SnapshotOverConflict 100: "a snapshot replaced a log that extended beyond it",
    CrashWhileReplacingLog 500: "a node crashed before a snapshot over its longer log was durable",
    CrashAfterReplacingLog 200: "a node crashed once a snapshot over its longer log was durable",
    SnapshotInChunks 10: "a snapshot arrived in several chunks",
    SnapshotRedundant 10: "a snapshot arrived whose entries were already committed",
    SnapshotSuperseded 5: "a newer snapshot replaced one that was being sent",
    SnapshotInterrupted 20: "a leader change interrupted a snapshot transfer",
    SecondSnapshotInFlight 4_000: "a second snapshot was written before the first was durable",
    FellBehindLog 3: "a follower needed entries that had been compacted",
    StartedFromSnapshot 5: "a node started from a snapshot alone",
    StartedFromSnapshotAndLog 3: "a node started from a snapshot and later entries",
    VotedBeforeLoaded 10: "a node voted before it had loaded its snapshot",
    ElectedBeforeLoaded 10: "a leader was elected before it had loaded its snapshot",
    CommittedBeforeLoaded 10: "a node learned of new commits before it had loaded its snapshot",
    LoadedObsoleteSnapshot 20: "a node loaded its snapshot after installing a newer one",
    StateRebuilt 10: "a starting node applied a part of its log from the disk",
    FalseCrashReport 5: "nodes were told that a running leader had crashed",
    SnapshotResumed 50: "a new leader resumed its predecessor's snapshot transfer",
    SnapshotChangedMembers 5: "an installed snapshot changed the configuration",

    // Membership.
    LearnerAdded 10: "a learner was added",
    LearnerPromoted 5: "a learner was promoted to voter",
    VoterRemoved 10: "a voter was removed",
    LearnerRemoved 20: "a learner was removed",
    AddedAgain 10: "a removed node was added again",
    ShrankToOne 20: "a cluster shrank to a single voter",
    GrewFromOne 50: "a cluster grew from one voter to two",
    VotersOfFour 10: "a membership change resulted in four voters",
    JointEntered 10: "a joint configuration was entered",
    JointLeft 20: "a joint configuration was left",
    JointLeftByAnother 20: "a joint configuration was left by a later leader",
    ElectedInJoint 20: "a leader was elected in a joint configuration",
    CommittedInJoint 50: "entries were committed in a joint configuration",
    ElectedWithChange 10: "a leader was elected with an uncommitted configuration",
    MembersRolledBack 50: "a truncation rolled back an uncommitted configuration",
    RemovedLeaderSteppedDown 20: "a leader stepped down once its own removal was committed",
    RemovedNotAdmitted 10: "a node with log entries was told that it is not admitted",
    ChangeWhileCut 10: "the membership changed while links were cut",
    ChangeInProgress 10: "a change was rejected because another was in progress",
    ChangeTooEarly 10: "a change was rejected because the leader had not committed in its term",
    ChangeLosesQuorum 20: "a change was rejected because it would lose the quorum",
    ChangeLagging 20: "a promotion was rejected because the learner was behind",
    ChangeOfLastVoter 50: "the removal of the last voter was rejected",

    // Incarnations.
    InitialIncarnationsRecorded 3: "a leader recorded the incarnations of the initial members",
    MemberLost 5: "a leader detected that a member had lost its data",
    MemberReadmitted 10: "a member that had lost its data became a voter again",
    UninitializedNotAdmitted 60: "an uninitialized node was told that it is not admitted",
    VoteRejectedNotAdmitted 10: "an unadmitted node was asked for its vote",
    ElectedWithoutLost 10: "a leader was elected while a voter had lost its data",

    // Leadership transfer.
    TransferStarted 5: "a leader started a leadership transfer",
    TransferWaited 10: "a leader waited for the transferee to catch up",
    TransferTimedOut 20: "a leadership transfer timed out",
    TransfereeElected 5: "a transferee won its election",
    TransfereeLost 50: "a transferee lost its election",
    TransferredBesideOldLeader 50: "a transferee was elected before the old leader stepped down",
    WriteDuringTransfer 10: "a write was rejected during a leadership transfer",

    // Disks.
    TornTail 10: "a torn tail was repaired",
    CrashBeforeVoteWasDurable 10: "a node crashed with an unsynced term or vote",
    CrashBeforeSnapshotWasDurable 30: "a node crashed with an unsynced snapshot",
    CrashLostWrites 3: "a crash lost writes that were not synced",
    CrashKeptWrites 5: "a crash kept a write that was not synced",
    CrashKeptSome 50: "a crash kept one unsynced write and lost the next",
    CrashIdle 3: "a node crashed with no disk writes in flight",
    RestartedWithVote 3: "a node recovered its vote after a restart",
    RestartedEmpty 5: "a node restarted with no persistent state",
    DiskFilled 10: "a disk was full",
    DiskSpaceFreed 10: "a full disk had free space again",
    FullFollower 10: "a follower reported a full disk to its leader",
    FullLeaderTransferred 20: "a leader with a full disk started a leadership transfer",
    WriteRejectedDiskFull 50: "a write was rejected because disks were full",
    HistoryEvicted 20: "the capacity forced history out",
    LeasesRenewedAfterOutage 5: "a new leader renewed all leases after an outage",
    StoppedByAlarm 50: "a write was rejected because of an alarm",
    UndoRead 20: "a client got compacted changes from an undo history",
    UndoPaused 100: "a client's read paused in the undo history, and returned an empty page",
    UndoAudited 3: "a part of an undo history was compared with the model",
    UndoExpired 10: "undo history outlived the retention",
    UndoEvicted 10: "undo history was given up for lack of space",
    UndoCorrupt 30: "undo history was given up, because its file was corrupt",
    UndoGap 10: "undo history was given up, because changes after it were missing",
    UndoBackfilled 5: "a node got undo history from another member",
    UndoValuesRewritten 10: "a checkpoint rewrote a value file while undo needed old values",
    UndoFilesCorrupt 20: "several journal files of a node were corrupt at once",
    WrongClockOutvoted 10: "a leader with a wrong clock proposed a command with the right time",
    TimeUnknown 10: "a leader proposed a command without knowing the time",
    PlanSparedDeletedKey 2_000: "a plan skipped a key that had been created and deleted again",
    UndoPurged 10: "undo history was removed by a purge",
    UndoFileDeleted 10: "a node crashed after deleting a file that its checkpoint lists for undo",
    UndoValueLost 300: "a client was told that a value in the undo history is lost",
    JournalExtended 3: "a checkpoint wrote only what had changed",
    JournalBaseWritten 3: "a checkpoint wrote all keys",
    JournalRepaired 80: "a node found that a journal file which a restart needs was corrupt",
    PlanWritten 20: "an undo, a revert or an apply wrote a key",
    PlanInParts 30: "a plan was made in several parts",
    PlanConflict 100: "an undo left a key with a later change alone",
    PlanSparedLock 50: "a plan left the key of a lock alone",
    PlanSkippedKey 50: "a plan skipped a key that had changed since its preview",
    ApplyConflict 100: "an apply was refused because a key had changed since its preview",
    PlanAtQuota 200: "a plan was stopped by the quota",
    PlanResumed 50: "an interrupted plan was finished",
    PlanOutlivedHistory 50: "an interrupted plan was finished after its history was compacted",
    ColdRead 10: "a small query waited for a value from a file",
    ColdWatch 10: "a watch response waited for a value from a file",
    ValuesSpilled 20: "a node wrote value files while a snapshot was still arriving",
    ValueFileReplaced 5: "a checkpoint dropped or rewrote a value file",
    ValueFileUnreferenced 10: "recovery found a value file that the snapshot does not list",
    ValuesScrubbed 20: "a node verified a part of its value files",
    ValueCorrupt 20: "a read failed, because its value was corrupt",
    ValueCopied 10: "a node was asked for values that another had lost",
    ValueFileRepaired 10: "a corrupt value file was replaced",
    StartedWithoutValueFile 20: "a node started although it could not open a value file",
    RestartedForRepair 500: "a node started again, because its log compared a corrupt value",
    RepairDrillStarted 10: "a member of a recovered cluster lost a value file",
    RepairedBesideDeadMember 50: "a member repaired a value file while another one was down",
    ReadHung 30: "a job waited for a read that hung or failed",
    FoundSlow 50: "a node whose reads hung found that another was much faster",
    ColdWorkRequested 10: "a tenant compared, kept and sorted large values",
    JobStalled 20: "a slow disk held up a job for several election timeouts",
    UndersizedNodeRefused 200: "a node that had lost its data was refused as too small",
    CacheEmptied 20: "a node emptied its cache for lack of memory",
    CheckpointFailed 10: "a checkpoint failed for lack of space, and was repeated",
    FailedCheckpointReplaced 25: "a failed checkpoint was replaced by a newer one",
    ReserveLent 20: "a checkpoint took space from the reserve",
    SpaceDrillWithTwoDisks 50: "nodes with a disk for their log were filled up",
    DeletedFromExhaustedDisks 30: "deletes freed disks that another program had filled",
    DisksEnlarged 50: "writes resumed because full disks were enlarged",
    WaitedForSpace 5: "a put waited for exhausted disks",
    LogWaitedForClone 20: "a write of the log was held back for the holder of a clone",
    CloneBecameCostly 40: "a transfer or a backup was told to hurry",
    PurgeCompleted 10: "a node deleted the last file from before a purge",
    InstallDuringCheckpoint 30: "a node installed a leader's snapshot during a checkpoint",
    CrashDuringLogWrite 3: "a node crashed while it was appending to its log",
    CrashDuringNewSegment 10: "a node crashed while it was opening a log segment",
    CrashDuringReceivedChunk 30: "a node crashed while it was writing a leader's snapshot",
    CrashDuringValueFiles 20: "a node crashed between a checkpoint's value files and its snapshot",
    CrashAfterCheckpointFile 10: "a node crashed between a checkpoint's snapshot and its record",
    HistoryPurged 10: "a checkpoint left nothing that a purge had removed",
    WaitedForWindow 10: "a write waited for the window",
    WaitedForCongestion 20: "a write waited, because commits were slow",
    WaitedForPace 1000: "a put waited, because it would have replaced the history too soon",
    WaitedForCheckpoint 200: "a put waited, because too many values were dirty",
    MemoryLimitExceeded 20: "a write was rejected because of the limit on memory",
    DiskLimitExceeded 50: "a write was rejected because of the limit on the disks",
    QuotaExceeded 200: "a write was rejected because the store had reached its quota",
    SnapshotUnreferenced 10: "recovery found a snapshot that the log does not refer to",
    SegmentOpened 3: "a second log segment was opened",
    SegmentRecycled 5: "a log segment was recycled",
    SegmentRetired 5: "a log segment was retired",
    SegmentTooShort 20: "a record was longer than a segment",
    SyncMarkerWritten 3: "an idle disk appended a sync marker to its log",
    SyncFailed 10: "a failed fsync stopped a node",
    CorruptionDetected 20: "a node detected corruption and started a new incarnation",
    CorruptionHarmless 500: "a node started from a disk whose corruption was harmless",
    BootstrappedAgain 10: "a wiped initial member tried to bootstrap the cluster again",
    StaleBackupDetectedAtStart 50: "a stale backup was detected at startup",
    StaleBackupDetectedLater 200: "a stale backup was detected after startup",
    StaleBackupUndetected 20: "a node started from a stale backup undetected",
    CopyStartedUnconfirmed 50: "a node started unconfirmed from a copy of its directory",
    LastRecordCorrupt 500: "a node started unconfirmed, because its last record was corrupt",
    LossForbidden 5: "a fault was skipped because too few other nodes held the data",
    GroupCommit 10: "one sync made several writes durable",
    DiskStalled 20: "a sync took longer than an election timeout",

    // Client reads and writes.
    ReadByLeader 3: "a leader served a read",
    ReadIndexRequested 3: "a follower requested a read index from its leader",
    ReadByLease 5: "a leader served a read from its read lease",
    ReadDespiteLease 10: "a leader with read leases enabled needed a heartbeat round for a read",
    ReadByFollower 3: "a follower served a read",
    ReadByLearner 10: "a learner served a read",
    ReadIndexRetried 3: "a follower retried a read index request",
    FollowerReadLostLeader 3: "a follower's read failed because it lost its leader",
    VoteRejectedForReadLease 10: "a vote was rejected because a read lease might still be valid",
    ReadBeforeFirstCommit 10: "a read arrived before the leader had committed in its term",
    ReadConfirmedAfterPause 20: "a read was confirmed after its leader had been paused",
    ReadLostLeader 5: "a read failed because the leader stepped down",
    ReadsShareRound 20: "one heartbeat round confirmed several reads",
    WriteForwarded 3: "a write was forwarded to the leader",
    WriteLostLeader 5: "a write's outcome was unknown because the leader stepped down",
    UnknownHappened 5: "a write of unknown outcome took effect",
    UnknownNeverHappened 5: "a write of unknown outcome never took effect",
    RetryDeduplicated 3: "a write was in the log twice and took effect once",
    SequencePassed 20: "a late duplicate came after a newer write of its session",
    SessionExpired 10: "a write arrived after its session was evicted",
    ConditionFailed 3: "a condition did not hold",
    Overloaded 5: "a request was rejected because a node was overloaded",
    NoLeaderKnown 3: "a node knew no leader",
    GaveUp 5: "a client gave up",
    WriteRetried 3: "a client retried a write",
    ReplicatedOnAll 10: "a write was reported as durable on all voters",
    ReplicatedOnSome 20: "a write was reported as durable on only some voters",

    // The store: transactions, history, leases and watches.
    JobStarted 5: "a read or command was too large for the main loop",
    ReadJobOvertaken 10: "a write changed the answer to a read while its job was running",
    LocalReadStale 10: "a local read missed a committed write",
    RevisionCompacted 5: "a request named a compacted revision",
    TxnResultFromHistory 10: "a transaction's result was derived after later revisions",
    LeaseExpired 5: "a lease expired",
    LeaseExpiredAfterFailover 10: "a lease expired under a later leader than that of its renewal",
    RenewalsSharedEntry 25: "the renewals of several requests shared an entry",
    LeasesRenewedTogether 50: "one entry renewed leases that differed, or some that were missing",
    LeaseRenewedAfterFailover 10: "a lease was renewed under a later leader",
    LeaseOutlivedOutage 10: "a lease was renewed after an outage had outlasted its time to live",
    LeaseRevokedByOwner 50: "an administrator revoked the leases of a user",
    SnapshotWithLeases 10: "an installed snapshot contained leases",
    SnapshotUnderWatches 10: "a node with watches installed a snapshot",
    StateVerified 10: "a quorum confirmed the hash of a node's state",
    WatchFromCompactedRevision 5: "a watch started exactly at the compacted revision",
    WatchFromFuture 10: "a watch started at a revision that its node had not reached",
    WatchStartedTooEarly 5: "a watch ended at once because its first revision was compacted",
    WatchOvertakenByCompaction 20: "a running watch ended because compaction overtook it",
    WatchWindowFull 10: "a watch stream's window was full",
    WatchSplitRevision 10: "a revision was split over several watch responses",
    WatchProgress 5: "a watch reported its progress",

    // Invalid requests, each with only this flaw.
    RejectedEmptyKey 20: "a request named the empty key",
    RejectedDuplicatePut 10: "a transaction could put a key twice",
    RejectedPutAndDelete 10: "a transaction could put and delete the same key",
    RejectedLongList 20: "a transaction had too many comparisons or operations",
    RejectedDeepNesting 20: "transactions were nested too deeply",
    RejectedManyTxns 20: "a request had too many nested transactions",
    RejectedOverlap 20: "too many ranges of a transaction covered the same key",
    RejectedTooLarge 10: "a request, name or address was too long",
    RejectedWriteInRead 10: "a transaction with writes was sent as a read",
    RejectedLeaderOnly 10: "a client sent a command that only leaders propose",
    RejectedLongTtl 20: "a lease's time to live was too long",
    RejectedAddress 10: "a member's address had invalid characters",
    RejectedEmptyWatch 20: "a watch had an empty range",
    RejectedWatchId 10: "a watch had the ID of a running one",

    // Sizes and limits.
    ManyKeys 500: "the store grew to 1,000 keys, which take three levels of its tree",
    ManyKeysFreed 500: "a store was compacted after 1,000 or more keys had shrunk to a quarter",
    LongHistory 200: "a history of 1,000 or more changes was compacted",
    LargeRevision 500: "one revision changed 500 or more keys",
    LargeSnapshotInstalled 500: "an installed snapshot had 512 or more keys",
    ManyLeases 500: "the store had 64 leases",
    TickFull 1000: "a tick ended as many leases as it may",
    ManyWatches 500: "a stream had 64 watches",
    MemoryRefused 1000: "a reply or a watch waited for memory in vain",
    ReplyAwaitedMemory 20: "a reply waited for memory",
    ChangesAwaitedMemory 20: "a watch waited for memory",
    HistoryPaged 100: "the versions of a key did not fit into one page",
    ChangesPaged 50: "the changes to a range did not fit into one page",
    LogPaged 20: "a page of the log ended before the last applied entry",
    ResultOmitted 500: "the result of a transaction was omitted for its size, or for memory",
    ReplyTooLarge 50: "a read failed because its reply was too large",
    HashesCompared 100: "the hash of the same history was read twice",

    // Calls, resumed watches and locks.
    CallCanceled 5: "a client canceled a call that its node retries",
    CallSentAway 20: "an unavailable node sent a call away",
    RevisionUsedAtOnce 5: "a client took a new revision straight to the next node",
    LeaseUsedAtOnce 20: "a client took a new lease straight to the next node",
    UserUsedAtOnce 10: "a new or changed user went straight to the next node",
    WatchResumed 5: "a watch was resumed",
    WatchMovedMidRevision 20: "a watch lost its connection within a revision",
    WatchSentAway 10: "a node that could not serve sent a watch away",
    ProbeFailed 10: "a client moved its watches because a probe failed",
    LockAcquired 10: "a client was told that it holds the lock",
    LockLostWithLease 100: "a holder gave up its lock because it could not renew its lease",
    LockDuringUnlock 20: "a client locked again while its abandoned unlock was in flight",
    WithdrawalAfterRetry 50: "an abandoned call withdrew while its retry held the lock",
    Withdrawn 50: "an abandoned call without a retry left the queue",
    WaiterLostLease 20: "a lock call without a timeout failed after its lease was lost",
    LockCallOutlastedFaults 20: "a lock call without a timeout ended after the fault phase",
    Proclaimed 20: "an elected client published a value",
    LeaderObserved 20: "a watch told an observer of an elected client or its value",
    RangePaged 50: "the store changed while a range was read in pages",
    WaitedForTransfer 10: "a call postponed its timeout for a response that was on its way",
    LoggedInAgain 50: "a call was retried with a new token",
    LoginFailed 20: "a call could not get a new token",
    RecipeDiedWithNode 20: "a node crashed while it ran a lock call",
    ServedBesideSickNode 10: "clients were served while one node stayed sick",
    SickLeader 50: "the node that stayed sick was the leader",
    LeaderReadsHung 200: "the reads of the leader hung for good",
    AllReadsHung 200: "the reads of all nodes hung for a while",
    SickLearnerRemoved 1000: "a learner was removed while it had clients",

    // Users, roles and permissions.
    AuthDisabled 50: "authentication was turned off again",
    UserWrote 20: "a user other than root changed keys while authentication was on",
    WriteDenied 50: "a committed write was denied",
    DeniedBeforeLog 20: "a user's write was denied without a log entry",
    PermittedAfterCatchUp 100: "a write succeeded at a node that lacked its permission at first",
    WriteServedAsRead 10: "a read-only transaction was sent as a write, and served as a read",
    LeaseDenied 100: "the renewal or revocation of a lease was denied",
    ReadDenied 10: "a read was denied",
    TokenOutdated 200: "a write carried the token of an earlier password or a deleted user",
    RetryDenied 500: "a write was retried after its caller had lost the permission",
    AdministrationDenied 20: "a change of the members or the version was denied",
    WatchDenied 10: "a watch was rejected for lack of permission",
    WatchRevoked 20: "a running watch ended because its creator lost the permission",
    SnapshotWithAuth 20: "an installed snapshot had authentication on",

    // Batches.
    WritesSharedEntry 6: "several writes shared an entry",
    WriteFailedInBatch 30: "a write failed, and a later one of its entry succeeded",
    ReadsSharedView 15: "several reads were answered from one view",
    SharedReadDeferred 10: "a view could not answer a read, which returned to the replica",

    // Archives and upgrades.
    ReplayedToRevision 50: "the replay of an archive stopped at a revision",
    ReplayedToTime 50: "the replay of an archive stopped at a time",
    ReplayedIntoEntry 1000: "the replay of an archive stopped within an entry",
    ReplayedToAuthChange 200: "the replay of an archive stopped before a change to users",
    ReplayHashCompared 50: "the replay of an archive passed a confirmed hash",
    UpgradeFinalized 20: "an upgrade was finalized",
    FinalizeRefused 20: "an upgrade was not finalized because a member had the old build",
    OldBuildRefused 400: "a node was not added because it had the old build",

    // Faults right after an acknowledgement or a transition.
    FaultAfterWrite 10: "a fault followed an acknowledged write",
    FaultAfterRead 10: "a fault followed a served read",
    FaultAfterGrant 20: "a fault followed the grant of a lease",
    FaultAfterRenewal 20: "a fault followed an acknowledged renewal",
    FaultAfterRevoke 50: "a fault followed an acknowledged revocation",
    FaultAfterCompaction 50: "a fault followed an acknowledged compaction",
    FaultAfterLossOfAccess 50: "a fault followed the acknowledged loss of a role or a user",
    FaultAfterAuthChange 50: "a fault followed an acknowledged change to users or roles",
    FaultAfterAlarm 200: "a fault followed the start or end of an alarm",
    FaultAfterChange 50: "a fault followed an acknowledged membership change",
    FaultAfterTransfer 50: "a fault followed an acknowledged leadership transfer",
    FaultAfterFinalize 100: "a fault followed a finalized upgrade",
    FaultAfterWatchEvent 10: "a fault followed a watch's changes or progress",
    FaultAfterLock 50: "a fault followed an acquired lock",
    FaultAfterVote 10: "a fault followed a vote",
    FaultAfterElection 10: "a fault followed an election",
    FaultAfterTruncation 20: "a fault followed the truncation of a log",
    FaultAfterSnapshot 10: "a fault followed a new snapshot",
    FaultAfterInstall 20: "a fault followed an installed snapshot",
    FaultAfterConfiguration 10: "a fault followed a new configuration",
    FaultInJoint 20: "a fault followed a joint configuration",
    FaultInTransfer 20: "a fault followed the start of a leadership transfer",
    FollowedUpBeforeApply 5: "a client followed up at a new leader that was behind",

    // The network and paused nodes.
    HalfConnected 50: "a node was only partly connected during the stability phase",
    DeafNode 5: "a node could not hear its leader during the stability phase",
    ReplyAfterElection 5: "a reply arrived after a leader of a later term was elected",
    ReplyInNextLeadership 10: "a leader received a reply from one of its earlier terms as leader",
    VoteAfterElection 20: "a vote arrived after a leader of a later term was elected",
    ReadIndexAfterElection 10: "a read index arrived after a leader of a later term was elected",
    Duplicate 10: "a message arrived twice",
    Reordered 3: "two messages arrived out of order",
    SentBeforeCrash 3: "a message arrived that was sent before its sender crashed",
    CutInFlight 3: "a link was cut while a message was in flight",
    DownAtArrival 3: "a message arrived at a node that was down",
    OneWay 5: "a link was cut in one direction only",
    ResumedWithBacklog 100: "a node resumed with 100 or more queued inputs",
    PartialBatch 10: "a node processed only part of its queued inputs",

    // The store without a cluster.
    StandaloneReloaded 3: "a standalone store with leases was reloaded",
    StandaloneQuotaExceeded 50: "a standalone store rejected a write at its quota",
    StandaloneUndoRead 10: "a standalone client got compacted changes from the undo history",
    StandaloneCompacted 3: "a standalone store was asked for a compacted revision",
    StandaloneExpired 3: "a lease of a standalone store expired",
    StandaloneUserWrote 10: "a user other than root wrote to a standalone store",
    StandaloneWatched 3: "a standalone store split a revision for a watch",
    StandaloneReplayed 3: "a standalone store's archive was replayed to a revision",
    StandaloneManyKeys 200: "a standalone store grew to 1,000 keys",

    // Disasters.
    TwoClustersWrote 100: "an old and a new cluster both acknowledged writes, before they met",
    InitialMemberFenced 20: "an initial member was held because its cluster was replaced",
    LaterMemberFenced 30: "a member that had joined later was held because of a replacement",
    RestoredMemberFenced 100: "a member of a restored cluster was held because of a later restore",
    SuccessionLearned 60: "a member that joined a restored cluster learned what that had replaced",
    RestoredAgain 1000: "the same backup was restored twice, which gave two clusters the same ID",
    DrillIgnored 40: "a cluster met a copy of itself at another address, and both went on",
    DrillAtWrongAddress 60: "a backup was restored at a member's address, and the cluster went on",
    ReplacementRefused 100: "a replacement did not begin, because its source had a leader",
    EmptyMajorityWaited 100: "a majority of the initial members was empty, and created no cluster",
    EmptyNodeJoinedRestored 500: "an empty initial member joined a cluster that was restored",
    OldCopyWaited 100: "an old copy did not help a lagging member to win an election",
    WitnessStopped 100: "a member was held with committed writes that the majority had lost",

    // Links.
    ConnectionReset 20: "a connection lost frames and was reset at both ends",
    ConnectionHalfOpen 20: "a connection was reset at one end only",
    ConnectionVanished 20: "a connection stopped delivering, and neither end was told",
    LinkedOneWay 20: "a node got a link to a peer that it could not dial",
    OfferDeclined 20: "two nodes dialed each other at once, and one declined the other's offer",
    LinkReplaced 20: "a peer replaced a link that still looked alive",
    ProcessReplaced 20: "a new process of a peer replaced the link of its predecessor",
    MessageBesidePiece 20: "a message arrived together with a piece of an incomplete one",
    TransferCanceled 200: "a change of leader canceled an incomplete message",
    ForwardLostSilently 50: "a forwarded write or its response was lost on a healthy link",
    CommittedOverSlowLinks 50: "an entry was committed that took longer to send than any timeout",
    LeaderOutpaced 100: "a leader with a slow uplink yielded to a follower that had won a trial",
    TransferResumed 100: "a new link offered to continue an incomplete message",
    PacketCorrupt 50: "a bit of a packet was flipped",
    NonMemberIgnored 20: "a non-member linked, forwarded a write, and declared a directory stale",
    ForwardWithdrawn 20: "a leader was told that a forwarded write had been given up",
    AbandonedWriteExecuted 20: "a write took effect after its client had given it up",
    RenewalAnsweredSlowly 1000: "renewals were so slow that an answer deducted its delay",
    RenewalOvertaken 1000: "a stream held back an answer for a lease that it had reported as gone",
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

    /// Counts the hits of `other` too.
    pub(crate) fn add(&mut self, other: &Self) {
        self.hits.iter_mut().zip(other.hits).for_each(|(own, other)| *own += other);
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
