//! The mistakes that break no safety rule, but keep a cluster from making progress.

macro_rules! causes {
    ($($name:ident, $id:literal, $source:literal, $lesson:literal, $text:literal;)*) => {
        /// A likely cause of a stall. A cause comes before the ones that it can lead to.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Cause {
            $(#[doc = $text] $name,)*
        }

        impl Cause {
            /// All causes.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// A stable name for scripts, such as `vote-refused`.
            pub fn id(self) -> &'static str {
                match self { $(Self::$name => $id,)* }
            }

            /// Where the paper states the rule that the node does not follow.
            pub fn source(self) -> &'static str {
                match self { $(Self::$name => $source,)* }
            }

            /// The name of the page's lesson on it.
            pub fn lesson(self) -> &'static str {
                match self { $(Self::$name => $lesson,)* }
            }

            /// What the rule asks, and where the mistake usually is.
            pub fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
        }
    };
}

causes! {
    SilentNode, "silent-node", "Figure 2, Followers", "leader-failure",
    "A node answers every request, and starts an election when it hears from no leader. Look for a \
     lock that is held during an RPC or a send on a channel, or that is not released on some path.";

    NoTimeout, "no-timeout", "Figure 2, Followers", "leader-failure",
    "A follower whose election timeout elapses starts an election. Reset the timer only for the \
     current leader, a granted vote and your own election, and start it when you stop leading.";

    NoRetry, "no-retry", "Figure 2, Candidates", "split-vote",
    "A candidate whose election timeout elapses starts a new election. Keep the timer running in \
     that role too, and do not wait for replies before you look at it.";

    VoteRefused, "vote-refused", "Figure 2, RequestVote rule 2; §5.4.1", "election-restriction",
    "Grant the vote if votedFor is empty and the candidate's log is at least as up to date as \
     yours. An equal log is enough, and a later last term wins whatever the lengths are.";

    VotesNotCounted, "votes-not-counted", "Figure 2, Candidates", "elections",
    "Become leader as soon as a majority has voted for you. Count your own vote, and do not wait \
     for the other replies.";

    AppendRefused, "append-refused", "Figure 2, AppendEntries rules 1 and 2", "log-matching",
    "Refuse AppendEntries only if its term is below yours, or if your log has no entry at \
     prevLogIndex with prevLogTerm. Otherwise reply with success, also if nothing is new.";

    WaitsForPeer, "waits-for-peer", "Figure 2, Leaders; §5.1", "leader-failure",
    "Send to all peers in parallel, and never wait for one of them before you send to another or \
     begin the next round. A call to a peer that is down can take seconds.";

    NoHeartbeats, "no-heartbeats", "Figure 2, Leaders", "leader-failure",
    "Send AppendEntries to each peer right after the election, and repeat it during idle periods, \
     also without entries. The interval must be well below the election timeout.";

    MatchTooHigh, "match-too-high", "Figure 2, Leaders", "log-replication",
    "Set matchIndex from the request that succeeded. Your own log and snapshot may have moved \
     on during the call, and nextIndex then skips entries that the follower lacks.";

    NextIndexPastLog, "next-index", "Figure 2, State on leaders", "log-replication",
    "nextIndex is at most the leader's last index plus 1. Compute it from the request that \
     succeeded, as prevLogIndex plus its entries plus 1. Adding to it counts a repeated request \
     twice.";

    NextIndexStuck, "next-index-stuck", "Figure 2, Leaders", "log-matching",
    "Send the entries from nextIndex on. After a success, move nextIndex past them. After a \
     refusal, lower it, but not below 1, and send a snapshot if that entry is compacted.";

    NotCommitted, "not-committed", "Figure 2, Leaders, last rule", "log-replication",
    "Commit entry N of the current term once a majority, including the leader, has matchIndex ≥ N. \
     Do not wait for the other nodes.";

    CommitNotShared, "commit-not-shared", "Figure 2, AppendEntries rule 5", "log-replication",
    "Each AppendEntries carries the leader's commitIndex. A follower that accepts it raises its \
     own commitIndex, also if the request has no entries.";

    NotApplied, "not-applied", "Figure 2, All Servers", "log-replication",
    "While commitIndex is above lastApplied, apply the next entry. Wake the applier wherever \
     commitIndex changes. After a restart, lastApplied is 0, or the snapshot's last index.";

    NeedlessElection, "needless-election", "Figure 2, Followers", "leader-failure",
    "Start an election only after a whole timeout without AppendEntries from the current leader. \
     Reset the timer on each one, also if it is empty or fails the consistency check.";

    SplitVotes, "split-votes", "§5.2", "split-vote",
    "Choose a new random election timeout for each election, from a range that is much wider than \
     a round trip. Nodes that share a seed choose the same timeouts.";
}
