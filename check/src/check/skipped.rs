//! Lists the rules for which a trace lacks the evidence.

use crate::report::Skipped;
use crate::rule::Rule::{self, *};
use crate::trace::{Body, Trace};

/// `has_unclear_resets` is whether a timer was reset after several messages, one of which was no
/// reason for it.
pub(super) fn skipped(trace: &Trace, has_unclear_resets: bool) -> Vec<Skipped> {
    let given = trace.given;
    let has = |body: Body| trace.messages.iter().any(|message| message.body == body);
    let lacks_last = has(Body::RequestVote { last: None });
    let lacks_index = has(Body::AppendEntriesReply { success: true, match_index: None });
    let gaps: [(bool, &str, &[Rule]); 21] = [
        (given.membership, "the membership changes", &[WinElection, CommitMajority, CommitOwnTerm]),
        (!given.vote, "no state has `votedFor`", &[OneVote, VoteOnRequest, Persist, ResetTimer]),
        (
            !given.log,
            "no state has `log`",
            &[
                UpToDate,
                ConsistencyCheck,
                Truncate,
                Append,
                FollowerCommit,
                CommitMajority,
                CommitOwnTerm,
                Persist,
                Snapshot,
                KeepSnapshot,
                StartIndex,
                LeaderAppendOnly,
                LogMatching,
                LeaderCompleteness,
                StateMachineSafety,
            ],
        ),
        (
            !given.commit,
            "no state has `commitIndex`",
            &[
                FollowerCommit,
                CommitMajority,
                CommitOwnTerm,
                Apply,
                Snapshot,
                LeaderCompleteness,
                StateMachineSafety,
            ],
        ),
        (
            given.log && !given.commands,
            "no entry has a `command`",
            &[LogMatching, Apply, StartIndex],
        ),
        (
            !given.sends,
            "there is no `send` event",
            &[ReadReply, RequestFields, ConsistencyCheck, Persist],
        ),
        (!given.vote_requests, "no RequestVote is received", &[VoteOnRequest, UpToDate]),
        (!given.vote_replies, "no RequestVoteReply is received", &[AdoptTerm, WinElection]),
        (
            !given.appends,
            "no AppendEntries is received",
            &[RejectStale, YieldToLeader, ConsistencyCheck, Truncate, Append, FollowerCommit],
        ),
        (
            !given.append_replies,
            "no AppendEntriesReply is received",
            &[AdoptTerm, MatchIndex, CommitMajority, CommitOwnTerm],
        ),
        (lacks_last, "a RequestVote has no `lastLogIndex`", &[UpToDate]),
        (lacks_index, "a successful reply has no `matchIndex`", &[MatchIndex, CommitMajority]),
        (!given.match_index, "no leader's state has `matchIndex`", &[MatchIndex]),
        (!given.timer, "there is no `timer` event", &[ResetTimer, RejectStale]),
        (
            has_unclear_resets,
            "a `timer` follows several messages without a `state` between them",
            &[ResetTimer, RejectStale],
        ),
        (!given.apply, "there is no `apply` event", &[Apply]),
        (
            given.apply && given.snapshots && !given.apply_snapshot,
            "there is no `apply-snapshot` event",
            &[Apply],
        ),
        (given.compaction && !given.snapshots, "no InstallSnapshot is received", &[Snapshot]),
        (
            given.compaction && !given.snapshot_bytes,
            "no state has `snapshotBytes`",
            &[KeepSnapshot],
        ),
        (!given.propose, "there is no `propose` event", &[StartIndex]),
        (!given.restart, "no node restarts", &[Persist]),
    ];
    let open = gaps.into_iter().filter(|(is_open, ..)| *is_open);
    open.map(|(_, reason, rules)| Skipped { rules, reason }).collect()
}
