//! Checks that involve a single node: monotonicity, durability before sending, and the rules for
//! membership changes.

use crate::explore::bounds::NODES_MAX;
use crate::explore::chain::ChainId;
use crate::explore::node::Node;
use crate::explore::violation::{Check, ensure};
use raft_kv_consensus::{AppendResult, Body, Configuration, Log, Message};
use raft_kv_protocol::id::{EntryId, Index, NodeId, Term};

/// Checks that the term, vote or entries that an outgoing message reports are on the sender's disk.
pub(crate) fn check_send(node: &Node, to: NodeId, Message { term, body, .. }: &Message) -> Check {
    let (id, durable) = (node.id(), node.disk.hard_state);
    ensure(*term <= durable.term, "Send preconditions", || {
        format!(
            "node {id} sends a message in term {term}, but its disk holds term {}",
            durable.term
        )
    })?;
    let has_voted = |election_term, candidate| {
        let voted = durable.term > election_term || durable.vote == Some(candidate);
        ensure(voted, "Send preconditions", || {
            format!(
                "node {id} votes for node {candidate} in term {election_term}, but its disk holds \
                 {durable:?}"
            )
        })
    };
    match body {
        Body::RequestVote { election_term, pre_vote: false, .. } => has_voted(*election_term, id),
        Body::RequestVoteReply { election_term, pre_vote: false, rejection: None, .. } => {
            has_voted(*election_term, to)
        }
        // Skip a reply that was delayed across a term change: it refers to a log that may be gone.
        Body::AppendEntriesReply {
            result: AppendResult::Matched { match_index } | AppendResult::Full { match_index },
            ..
        } if *term == node.raft.term() => {
            ensure(on_disk(node, *match_index), "Send preconditions", || {
                format!("node {id} acknowledges entry {match_index}, which is not on its disk")
            })
        }
        _ => Ok(()),
    }
}

/// Whether the node's disk matches its in-memory log up to `index`.
fn on_disk(node: &Node, index: Index) -> bool {
    index < node.raft.log().base().index
        || node.chain_at(index).is_some_and(|chain| node.disk.holds(index, chain))
}

/// A node's state before an input.
pub(crate) struct PriorState {
    term: Term,
    vote: Option<NodeId>,
    leads: bool,
    commit: (Index, Option<ChainId>),
    last: (Index, Option<ChainId>),
    snapshot: EntryId,
}

impl PriorState {
    pub(crate) fn of(node: &Node) -> Self {
        let raft = &node.raft;
        let (commit, last) = (raft.commit_index(), raft.log().last_index());
        Self {
            term: raft.term(),
            vote: raft.vote(),
            leads: node.leads(),
            commit: (commit, node.chain_at(commit)),
            last: (last, node.chain_at(last)),
            snapshot: raft.snapshot_last(),
        }
    }

    /// Checks the transition from this state to `node`.
    pub(crate) fn check(&self, node: &Node) -> Check {
        let (id, raft) = (node.id(), &node.raft);
        let (term, vote, commit) = (raft.term(), raft.vote(), raft.commit_index());
        let one_vote = term > self.term || self.vote.is_none() || vote == self.vote;
        ensure(term >= self.term && one_vote, "Monotonicity", || {
            format!(
                "node {id} goes from {:?} in term {} to {vote:?} in term {term}",
                self.vote, self.term
            )
        })?;
        let snapshot = raft.snapshot_last();
        let forward = commit >= self.commit.0 && snapshot >= self.snapshot;
        ensure(forward, "Monotonicity", || {
            let (before, snapshot_before) = (self.commit.0, self.snapshot);
            format!(
                "indexes of node {id} decrease: commit {before} to {commit}, snapshot \
                 {snapshot_before} to {snapshot}"
            )
        })?;
        let (base, last) = (raft.log().base().index, raft.log().last_index());
        let in_order = base <= snapshot.index && snapshot.index <= commit && commit <= last;
        ensure(in_order, "Monotonicity", || {
            format!(
                "indexes of node {id} are out of order: log base {base}, snapshot {snapshot}, \
                 commit {commit}, last {last}"
            )
        })?;
        // An entry is kept if it is unchanged or has been compacted.
        let kept = |(index, chain)| index < base || node.chain_at(index) == chain;
        ensure(kept(self.commit), "State Machine Safety", || {
            format!("node {id} removes entry {}, which it had committed", self.commit.0)
        })?;
        let still_leader = self.leads && node.leads() && term == self.term;
        ensure(!still_leader || kept(self.last), "Leader Append-Only", || {
            format!("leader {id} of term {term} changes its log before entry {}", self.last.0)
        })?;
        check_changes(node)?;
        let durable = raft.log().durable();
        ensure(on_disk(node, durable), "Durability", || {
            format!("node {id} considers entry {durable} durable, but it is not on its disk")
        })
    }

    /// Checks that a restarted node recovers the term and vote on its disk. [`check_send`] has
    /// already ensured that the disk holds everything that the node told others.
    pub(crate) fn check_restart(&self, node: &Node) -> Check {
        let (id, raft) = (node.id(), &node.raft);
        let same =
            (raft.term(), raft.vote()) == (node.disk.hard_state.term, node.disk.hard_state.vote);
        ensure(same && raft.term() <= self.term, "Durability", || {
            format!("node {id} restarts in term {} with vote {:?}", raft.term(), raft.vote())
        })
    }
}

/// Checks that membership changes happen one at a time and that consecutive quorums overlap (§6).
fn check_changes(node: &Node) -> Check {
    let (id, raft) = (node.id(), &node.raft);
    let (log, commit) = (raft.log(), raft.commit_index());
    let mut last: Option<&Configuration> = None;
    let mut pending = 0;
    for index in log.base().index.0 + 1..=log.last_index().0 {
        let Some(next) = log.configuration_at(Index(index)) else { continue };
        pending += u32::from(index > commit.0);
        if let Some(before) = last {
            // Look for a set that is a quorum of one configuration, while its complement is a
            // quorum of the other.
            let are_disjoint = (0u32..2 << NODES_MAX).any(|set| {
                let in_set = |voter: NodeId| set & 1 << voter.0 != 0;
                is_quorum(before, in_set) && is_quorum(next, |voter| !in_set(voter))
            });
            ensure(!are_disjoint, "Configurations", || {
                format!("in the log of node {id}, {before} and {next} have disjoint quorums")
            })?;
        }
        last = Some(next);
    }
    // A leader must commit in its own term first. Otherwise two leaders could each make a change
    // with disjoint quorums (erratum to thesis §4.1).
    let newest = last.filter(|_| pending > 0 && node.leads());
    let is_own = newest.is_some() && newest_change_of(log) == Some(raft.term());
    ensure(!is_own || log.term_at(commit) == Some(raft.term()), "Configurations", || {
        format!("leader {id} changes the membership before committing an entry of its term")
    })?;
    ensure(pending <= 1 || !node.leads(), "Configurations", || {
        format!("leader {id} has {pending} uncommitted membership changes")
    })
}

/// The term of the latest configuration entry.
fn newest_change_of(log: &Log) -> Option<Term> {
    let mut indexes = (log.base().index.0 + 1..=log.last_index().0).rev().map(Index);
    let newest = indexes.find(|index| log.configuration_at(*index).is_some())?;
    log.term_at(newest)
}

/// Whether the nodes that satisfy `has` are a majority of the voters and of any outgoing voters.
/// Reimplemented here because the core's own quorum code is under test.
pub(crate) fn is_quorum(configuration: &Configuration, has: impl Fn(NodeId) -> bool) -> bool {
    [&configuration.voters, &configuration.outgoing].into_iter().all(|voters| {
        voters.is_empty() || 2 * voters.iter().filter(|voter| has(**voter)).count() > voters.len()
    })
}
