//! Checks that involve several nodes. They run after every step, on what the step can have changed.

use crate::explore::bounds::{Bounds, FaultBudget, Start};
use crate::explore::chain::ChainId;
use crate::explore::cluster::Cluster;
use crate::explore::node::Node;
use crate::explore::node::checks::is_quorum;
use crate::explore::space::{Commit, Move, NodeState, Space};
use crate::explore::violation::{Check, ensure};
use raft_kv_consensus::{Configuration, Role};
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Term};

impl Cluster {
    /// Checks the move of the node at `node_index` from state `before`, and records new leaders and
    /// commits.
    pub(crate) fn check_move(
        &mut self,
        before: NodeState,
        node_index: usize,
        outcome: &Move,
        space: &mut Space,
        bounds: &Bounds,
    ) -> Check {
        if outcome.to != before {
            self.check_leader(before, node_index, space)?;
            self.check_commits(before, node_index, space)?;
            for (index, other) in self.nodes.iter().enumerate().take(bounds.nodes.into()) {
                if index != node_index {
                    let (node, other) = (space.node(outcome.to), space.node(*other));
                    check_log_matching(node, other)?;
                    check_progress(node, other)?;
                    check_progress(other, node)?;
                }
            }
            let has_changes = bounds.limit(FaultBudget::Change) > 0 || bounds.start == Start::Joint;
            if !has_changes && bounds.limit(FaultBudget::Wipe) == 0 {
                self.check_nothing_is_lost(space, bounds)?;
            }
        }
        for (token, index) in &outcome.reads {
            let min_index = std::mem::take(&mut self.reads[usize::from(*token)]);
            ensure(min_index > 0 && *index + 1 >= min_index, "Linearizable reads", || {
                format!(
                    "node {} serves read {token} at entry {index}, but entry {} was committed \
                     before the read began",
                    node_index + 1,
                    min_index.saturating_sub(1)
                )
            })?;
        }
        Ok(())
    }

    /// Election Safety (§5.2) and Leader Completeness (§5.4).
    fn check_leader(&mut self, before: NodeState, node_index: usize, space: &Space) -> Check {
        let (before, node) = (space.node(before), space.node(self.nodes[node_index]));
        let (id, term) = (node.id(), node.raft.term());
        if !node.leads() || (before.leads() && before.raft.term() == term) {
            return Ok(());
        }
        let leader = &mut self.leaders[term.0 as usize];
        ensure([0, id.0 as u8].contains(leader), "Election Safety", || {
            format!("nodes {leader} and {id} both lead term {term}")
        })?;
        *leader = id.0 as u8;
        let mut commit = space.commits.get(self.last_commit);
        // By Log Matching, it is enough to check the last entry committed in an earlier term.
        while commit.index > 0 && u64::from(commit.in_term) >= term.0 {
            commit = space.commits.get(commit.before);
        }
        let index = Index(commit.index.into());
        let has =
            index < node.raft.log().base().index || node.chain_at(index) == Some(commit.chain);
        ensure(has, "Leader Completeness", || {
            format!(
                "leader {id} of term {term} lacks entry {index}, which was committed in term {}",
                commit.in_term
            )
        })
    }

    /// State Machine Safety (§5.4.3) and the commit rule: a leader commits only an entry of its own
    /// term that is durable on a quorum (§5.4.2).
    fn check_commits(&mut self, before: NodeState, node_index: usize, space: &mut Space) -> Check {
        let state = self.nodes[node_index];
        let led = space.node(before).leads();
        let node = space.node(state);
        let (id, term, commit) = (node.id(), node.raft.term(), node.raft.commit_index());
        // The prefix id at the log's base covers all compacted entries.
        let first = space.node(before).raft.commit_index().next().max(node.raft.log().base().index);
        for index in first.0.max(1)..=commit.0 {
            let index = Index(index);
            let node = space.node(state);
            let chain = node.chain_at(index).unwrap_or_default();
            if let Some(known) = self.committed(index, space) {
                ensure(known == chain, "State Machine Safety", || {
                    format!(
                        "node {id} commits an entry {index} that differs from the committed one"
                    )
                })?;
                continue;
            }
            let is_next = u64::from(space.commits.get(self.last_commit).index) + 1 == index.0;
            ensure(is_next && (led || node.leads()), "State Machine Safety", || {
                format!("node {id} commits entry {index} before any leader has")
            })?;
            if index == commit {
                let entry_term = node.raft.log().term_at(index).unwrap_or_default();
                ensure(entry_term == term, "Leader Completeness", || {
                    format!(
                        "leader {id} of term {term} commits entry {index} of term {entry_term} by \
                         counting replicas (§5.4.2)"
                    )
                })?;
                let has = |voter: NodeId| {
                    let state = self.nodes.get(voter.0 as usize - 1).copied();
                    let disk_was_lost = |node: &Node| node.incarnation() != Incarnation(1);
                    let had = |node: &Node| node.disk.holds(index, chain) || disk_was_lost(node);
                    // A disk that was wiped may have held the entry when the node acknowledged it.
                    state.is_some_and(|state| had(space.node(state)))
                };
                let configuration = commit_configuration(space.node(before), node);
                ensure(is_quorum(configuration, has), "Durable quorum", || {
                    format!("leader {id} commits entry {index}, which is not durable on a quorum")
                })?;
            }
            let last_commit = Commit {
                before: self.last_commit,
                index: index.0 as u8,
                chain,
                in_term: term.0 as u8,
            };
            self.last_commit = space.add_commit(last_commit);
        }
        Ok(())
    }

    /// The committed log prefix that ends at `index`, if that index is committed.
    fn committed(&self, index: Index, space: &Space) -> Option<ChainId> {
        let mut commit = space.commits.get(self.last_commit);
        while u64::from(commit.index) > index.0 {
            commit = space.commits.get(commit.before);
        }
        (u64::from(commit.index) == index.0).then_some(commit.chain)
    }

    /// Checks that a majority of disks holds the whole committed log.
    fn check_nothing_is_lost(&self, space: &Space, bounds: &Bounds) -> Check {
        let last_commit = space.commits.get(self.last_commit);
        let index = Index(last_commit.index.into());
        let nodes = &self.nodes[..usize::from(bounds.initial_members)];
        let have = nodes
            .iter()
            .filter(|node| space.node(**node).disk.holds(index, last_commit.chain))
            .count();
        ensure(have > nodes.len() / 2, "Durability", || {
            format!("entry {index} was committed, and is on {have} of {} disks", nodes.len())
        })
    }
}

/// The configuration under which a node committed: the latest in its log, except one that it
/// appended in this step as a result of the commit.
fn commit_configuration<'a>(before: &'a Node, node: &'a Node) -> &'a Configuration {
    let log = node.raft.log();
    let last = before.raft.log().last_index().max(node.raft.commit_index());
    let mut indexes = (log.base().index.0 + 1..=last.0).rev().map(Index);
    let newest = indexes.find_map(|index| log.configuration_at(index));
    newest.unwrap_or(before.raft.configuration())
}

/// Log Matching (§5.3): logs that agree on the term at an index are identical up to that index.
fn check_log_matching(node: &Node, other: &Node) -> Check {
    let (log, others) = (node.raft.log(), other.raft.log());
    let first = log.base().index.max(others.base().index);
    let last = log.last_index().min(others.last_index());
    for index in first.0..=last.0 {
        let index = Index(index);
        let same_term = log.term_at(index) == others.term_at(index);
        ensure(
            !same_term || node.chain_at(index) == other.chain_at(index),
            "Log Matching",
            || {
                format!(
                    "entry {index}, or one before it, differs on nodes {} and {}",
                    node.id(),
                    other.id()
                )
            },
        )?;
    }
    Ok(())
}

/// The entry at a follower's match index must be on its disk, unless the follower has moved on to a
/// later term or another incarnation.
fn check_progress(leader: &Node, follower: &Node) -> Check {
    let Role::Leader(role) = leader.raft.role() else { return Ok(()) };
    let term: Term = leader.raft.term();
    let Some(progress) = role.followers.get(&follower.id()) else { return Ok(()) };
    let index = progress.match_index;
    let is_current =
        progress.incarnation == follower.incarnation() && follower.disk.hard_state.term <= term;
    let Some(chain) = leader.chain_at(index).filter(|_| is_current) else { return Ok(()) };
    ensure(follower.disk.holds(index, chain), "Durability", || {
        format!(
            "leader {} of term {term} counts entry {index} as replicated on node {}, whose disk \
             lacks it",
            leader.id(),
            follower.id()
        )
    })
}
