//! The rules that a trace can break, in our own words.

macro_rules! rules {
    ($($name:ident, $id:literal, $source:literal, $lesson:literal, $text:literal;)*) => {
        /// A rule of Figure 2, or a property of Figure 3.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Rule {
            $(#[doc = $text] $name,)*
        }

        impl Rule {
            /// All rules.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// A stable name for scripts, such as `one-vote`.
            pub fn id(self) -> &'static str {
                match self { $(Self::$name => $id,)* }
            }

            /// Where the paper states the rule.
            pub fn source(self) -> &'static str {
                match self { $(Self::$name => $source,)* }
            }

            /// The name of the page's lesson on it.
            pub fn lesson(self) -> &'static str {
                match self { $(Self::$name => $lesson,)* }
            }

            /// What the rule asks.
            pub fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
        }
    };
}

rules! {
    TermGrows, "term-grows", "Figure 2, State", "elections",
    "currentTerm never decreases.";

    Persist, "persist", "Figure 2, State", "quorums",
    "Save currentTerm, votedFor and the log before you reply, because others rely on the reply \
     even after you crash.";

    AdoptTerm, "adopt-term", "Figure 2, All Servers", "network-partition",
    "If a request or a reply has a higher term than yours, adopt it and become a follower.";

    RejectStale, "reject-stale", "Figure 2, receiver rule 1", "network-partition",
    "Reject a request whose term is below currentTerm, and change nothing.";

    OneVote, "one-vote", "Figure 2, RequestVote rule 2", "elections",
    "Vote for at most one candidate in a term. Clear votedFor only when the term increases.";

    VoteOnRequest, "vote-on-request", "Figure 2, State", "elections",
    "votedFor names a candidate that asked for the vote in currentTerm. A new term begins without \
     a vote.";

    UpToDate, "up-to-date", "Figure 2, RequestVote rule 2; §5.4.1", "election-restriction",
    "Vote only for a candidate whose log is at least as up to date as yours. Compare the terms of \
     the last entries first, and the lengths only if those are equal.";

    WinElection, "win-election", "Figure 2, Candidates", "elections",
    "Become leader only with the votes of a majority in the current term. Count each voter once, \
     and ignore replies from earlier terms.";

    YieldToLeader, "yield-to-leader", "Figure 2, Candidates", "elections",
    "A candidate that receives AppendEntries from the leader of its term becomes a follower.";

    ResetTimer, "reset-timer", "Figure 2, Followers", "election-restriction",
    "Reset the election timer only when you hear from the current leader, grant a vote or start an \
     election. Otherwise a node that cannot win keeps the others from trying.";

    ReadReply, "read-reply", "Figure 2, results", "log-replication",
    "Act on a reply as it was sent. Use a new reply struct for each call: Go's gob leaves out a \
     field that is false or 0, so a struct that is used again keeps its old value.";

    RequestFields, "request-fields", "Figure 2, arguments", "log-replication",
    "Build a request from one consistent state. Only the leader of a term sends AppendEntries in \
     that term, and the fields describe the sender's own log.";

    ConsistencyCheck, "consistency-check", "Figure 2, AppendEntries rule 2", "log-matching",
    "Reject AppendEntries unless your entry at prevLogIndex has prevLogTerm. This also holds for \
     heartbeats.";

    Truncate, "truncate", "Figure 2, AppendEntries rule 3", "log-matching",
    "Delete entries only from the first one that conflicts with the leader's: same index, \
     different term. A late request may be shorter than what you have already acknowledged.";

    Append, "append", "Figure 2, AppendEntries rule 4", "log-replication",
    "A follower stores the entries of a request at the indexes after prevLogIndex. Only a leader \
     creates entries, and they have its current term.";

    FollowerCommit, "follower-commit", "Figure 2, AppendEntries rule 5", "log-replication",
    "Raise commitIndex to leaderCommit, but not beyond the last entry of an accepted request. Your \
     later entries may differ from the leader's.";

    MatchIndex, "match-index", "Figure 2, Leaders", "log-replication",
    "matchIndex starts at 0 after an election. Set it to prevLogIndex plus the number of entries \
     in the request that succeeded, and ignore replies from earlier terms.";

    CommitMajority, "commit-majority", "Figure 2, Leaders", "log-replication",
    "Commit an entry only after a majority has acknowledged it in the current term.";

    CommitOwnTerm, "commit-own-term", "Figure 2, Leaders; §5.4.2", "figure-8",
    "Count replicas only for entries of the current term. An older entry can still be overwritten, \
     and is committed only together with a newer one.";

    Apply, "apply", "Figure 2, All Servers", "log-replication",
    "Apply each entry once, in order, and only after commitIndex has reached it. A snapshot stands \
     for all entries up to its last, and must not take the state machine back.";

    Snapshot, "snapshot", "Figure 13; §7", "snapshots",
    "A snapshot holds only committed entries. Keep the entries after it only if your log has its \
     last entry, with the same term. Otherwise discard the whole log.";

    KeepSnapshot, "keep-snapshot", "§7", "snapshots",
    "The snapshot is all that is left of the entries before the log. Pass it to every later save \
     too, also after a restart.";

    StartIndex, "start-index", "Figure 2, Leaders; §8", "log-replication",
    "Tell the service the index that its command has in the whole log, including the entries in \
     the snapshot. The service waits for that index to be applied.";

    ElectionSafety, "election-safety", "Figure 3, Election Safety", "quorums",
    "A term has at most one leader.";

    LeaderAppendOnly, "leader-append-only", "Figure 3, Leader Append-Only", "log-matching",
    "A leader never deletes or overwrites its own entries.";

    LogMatching, "log-matching", "Figure 3, Log Matching", "log-matching",
    "Two logs that have an entry with the same index and term are equal up to that entry.";

    LeaderCompleteness, "leader-completeness", "Figure 3, Leader Completeness",
    "election-restriction",
    "A leader has every entry that was committed in an earlier term.";

    StateMachineSafety, "state-machine-safety", "Figure 3, State Machine Safety", "figure-8",
    "No two nodes commit or apply different entries at the same index.";
}
