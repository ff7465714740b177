//! The rules of Figure 2 of the paper, in our own words, and the additions that raft-kv applies.

/// A rule that a node can apply. [`Rule::text`] states it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "`Rule::text` describes each variant")]
pub enum Rule {
    AdoptTerm,
    Apply,
    FollowerTimeout,
    StartElection,
    WinElection,
    YieldToLeader,
    CandidateTimeout,
    SendHeartbeat,
    AppendCommand,
    SendEntries,
    RecordMatch,
    BackOff,
    Commit,
    RefuseStaleCandidate,
    RefuseSecondVote,
    RefuseOutdatedLog,
    GrantVote,
    RejectStaleLeader,
    RejectMismatch,
    Truncate,
    AppendEntries,
    FollowCommit,
    AppendNoop,
    Pipeline,
    Probe,
    Forward,
    RestoreCommit,
    PreVote,
    Stickiness,
    CheckQuorum,
}

/// All rules, under their headings.
pub const SECTIONS: [(&str, &[Rule]); 7] = {
    use Rule::*;
    [
        ("All nodes", &[AdoptTerm, Apply]),
        ("Followers", &[FollowerTimeout]),
        ("Candidates", &[StartElection, WinElection, YieldToLeader, CandidateTimeout]),
        ("Leaders", &[SendHeartbeat, AppendCommand, SendEntries, RecordMatch, BackOff, Commit]),
        ("On RequestVote", &[RefuseStaleCandidate, RefuseSecondVote, RefuseOutdatedLog, GrantVote]),
        (
            "On AppendEntries",
            &[RejectStaleLeader, RejectMismatch, Truncate, AppendEntries, FollowCommit],
        ),
        (
            "Beyond Figure 2",
            &[
                AppendNoop,
                Pipeline,
                Probe,
                Forward,
                RestoreCommit,
                PreVote,
                Stickiness,
                CheckQuorum,
            ],
        ),
    ]
};

impl Rule {
    /// The rule as a sentence that also makes sense without its heading.
    pub fn text(self) -> &'static str {
        match self {
            Self::AdoptTerm => "On seeing a higher term, adopt it and become a follower.",
            Self::Apply => "Apply entries in order, until lastApplied reaches commitIndex.",
            Self::FollowerTimeout => {
                "After an election timeout with no leader heard and no vote given, become a \
                 candidate."
            }
            Self::StartElection => {
                "Increment currentTerm, vote for yourself, restart the timer and send RequestVote."
            }
            Self::WinElection => "With the votes of a majority, become leader.",
            Self::YieldToLeader => "On hearing from the leader of this term, follow it.",
            Self::CandidateTimeout => "If the election times out, start another.",
            Self::SendHeartbeat => "Send empty AppendEntries as heartbeats, from the election on.",
            Self::AppendCommand => "Append a client’s command. Respond once it is applied.",
            Self::SendEntries => "Send each follower the entries from its nextIndex on.",
            Self::RecordMatch => {
                "If a follower accepts entries, raise its matchIndex and nextIndex."
            }
            Self::BackOff => "If a follower’s log does not match, lower its nextIndex and retry.",
            Self::Commit => {
                "Commit an entry of currentTerm, and all before it, once a majority stores it."
            }
            Self::RefuseStaleCandidate => "Refuse a candidate whose term is below currentTerm.",
            Self::RefuseSecondVote => "Refuse a candidate if votedFor names another.",
            Self::RefuseOutdatedLog => {
                "Refuse a candidate whose log is less up to date than yours."
            }
            Self::GrantVote => "Vote for any other candidate, and record it in votedFor.",
            Self::RejectStaleLeader => "Reject a leader whose term is below currentTerm.",
            Self::RejectMismatch => {
                "Reject the request unless your entry at prevLogIndex has prevLogTerm."
            }
            Self::Truncate => "Delete an entry that conflicts with a new one, and all after it.",
            Self::AppendEntries => "Append the entries that your log lacks.",
            Self::FollowCommit => {
                "Raise commitIndex to leaderCommit, but not beyond the request’s last entry."
            }
            Self::AppendNoop => "As a new leader, append a no-op (§8).",
            Self::Pipeline => {
                "Raise nextIndex on sending entries, before the reply arrives (thesis §10.2.2)."
            }
            Self::Probe => {
                "Send no entries until an empty AppendEntries has found where the logs match."
            }
            Self::Forward => {
                "Forward a write to the leader, instead of redirecting the client (thesis §6.2)."
            }
            Self::RestoreCommit => "Save commitIndex too, and resume from it after a restart.",
            Self::PreVote => "PreVote: before an election, ask if you could win (thesis §9.6).",
            Self::Stickiness => "While you hear from a leader, refuse candidates (thesis §4.2.3).",
            Self::CheckQuorum => "CheckQuorum: step down if no majority replies (thesis §6.2).",
        }
    }
}
