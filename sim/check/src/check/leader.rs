//! A leader's requests and its count of replicas, and every node's commit index (§5.3, §5.4.2).

use super::durability::Promises;
use super::follower::Follower;
use super::{Change, Current, Verdict, broken};
use crate::log::EntryId;
use crate::rule::Rule;
use crate::trace::{Body, Message, NodeId, Role, Trace};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Leader {
    /// The terms in which the node has been leader.
    terms: BTreeSet<u64>,
    /// By term and follower.
    progress: BTreeMap<(u64, NodeId), Progress>,
    latest_success: Option<usize>,
    latest_reply: Option<usize>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    sent: u64,
    acknowledged: u64,
}

/// The highest index that the node may take to be committed without counting replicas.
fn known_commit(now: &Current, follower: &Follower) -> u64 {
    // A snapshot holds only committed entries, but a trace may leave out how it arrived.
    follower.commit_limit.max(now.commit).max(now.log.base().index)
}

impl Leader {
    pub(super) fn send(&mut self, message: &Message) {
        if message.last_index() > 0 {
            let progress = self.progress.entry((message.term, message.to)).or_default();
            progress.sent = progress.sent.max(message.last_index());
        }
    }

    pub(super) fn receive(&mut self, step: usize, message: &Message) {
        if matches!(message.body, Body::AppendEntriesReply { .. } | Body::InstallSnapshotReply) {
            self.latest_reply = Some(step);
        }
        let Body::AppendEntriesReply { success: true, match_index } = message.body else { return };
        let progress = self.progress.entry((message.answered_term(), message.from)).or_default();
        // A reply without an index may answer any request so far.
        progress.acknowledged = progress.acknowledged.max(match_index.unwrap_or(progress.sent));
        self.latest_success = Some(step);
    }

    fn acknowledged(&self, term: u64, follower: NodeId) -> u64 {
        self.progress.get(&(term, follower)).map_or(0, |progress| progress.acknowledged)
    }

    pub(super) fn check_request(&self, trace: &Trace, now: &Current, message: &Message) -> Verdict {
        let (term, name) = (message.term, message.name());
        let fail = |what| broken(Rule::RequestFields, None, what);
        if !message.is_from_leader() {
            return Ok(());
        }
        if !self.terms.contains(&term) {
            return fail(format!("sent {name} in term {term}, but was never leader of that term."));
        }
        if trace.given.commit && message.commit > now.commit {
            let (sent, own) = (message.commit, now.commit);
            return fail(format!("sent leaderCommit {sent}, but its commitIndex is {own}."));
        }
        // A former leader's log may have changed since it built the request.
        if let Body::AppendEntries { prev: Some(prev), terms } = &message.body
            && trace.given.log
            && now.leads(term)
        {
            let named = (prev.index..).zip([&prev.term].into_iter().chain(terms));
            let mut named = named.map(|(index, &term)| EntryId { term, index });
            if let Some(id) = named.find(|id| !now.log.holds(*id)) {
                return fail(format!(
                    "sent AppendEntries that names {id}, which is not in its log."
                ));
            }
        }
        Ok(())
    }

    pub(super) fn change(
        &mut self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
        follower: &Follower,
        promises: &mut Promises,
    ) -> Verdict {
        if now.role == Role::Leader {
            self.terms.insert(now.term);
        }
        let known = known_commit(now, follower);
        let commit = change.state.commit;
        if change.is_first {
            return Ok(());
        }
        if commit <= known || !trace.given.log {
            Ok(())
        } else if now.role == Role::Leader {
            self.check_commit(trace, now, change, now.term, promises)
        } else if change.old_role == Role::Leader
            && self.check_commit(trace, now, change, change.old_term, promises).is_ok()
        {
            Ok(())
        } else if trace.given.appends {
            let what = format!(
                "raised its commitIndex to {commit}, but the requests that match its \
                log permit at most {known}."
            );
            broken(Rule::FollowerCommit, follower.latest_request, what)
        } else {
            Ok(())
        }
    }

    /// A value that is too high cannot commit anything as long as its entry is committed.
    pub(super) fn check_match_index(
        &self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
        follower: &Follower,
    ) -> Verdict {
        if change.is_first {
            return Ok(());
        }
        let known = known_commit(now, follower);
        for &(node, index) in &change.state.match_index {
            let (term, acknowledged) = (now.term, self.acknowledged(now.term, node));
            if node != now.id && index > acknowledged.max(known) && trace.given.append_replies {
                let what = format!(
                    "has matchIndex {index} for node {node}, which has acknowledged \
                    only index {acknowledged} in term {term}."
                );
                return broken(Rule::MatchIndex, self.latest_success, what);
            }
        }
        Ok(())
    }

    pub(super) fn check_next_index(
        &self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
    ) -> Verdict {
        let last = now.log.last().index;
        for &(node, index) in &change.state.next_index {
            if node != now.id && index > last + 1 && trace.given.log {
                let what =
                    format!("has nextIndex {index} for node {node}, but its log ends at {last}.");
                return broken(Rule::NextIndex, self.latest_reply, what);
            }
        }
        Ok(())
    }

    fn check_commit(
        &self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
        term: u64,
        promises: &mut Promises,
    ) -> Verdict {
        if trace.given.membership || !trace.given.append_replies {
            return Ok(());
        }
        let (commit, last, nodes) = (change.state.commit, now.log.last().index, trace.nodes.len());
        let stored =
            |&node| if node == now.id { last } else { self.acknowledged(term, node).min(last) };
        let mut stored = Vec::from_iter(trace.nodes.iter().map(stored));
        stored.sort();
        let (on_all, on_majority) = (stored[0], stored[(nodes - 1) / 2]);
        let replicas = stored.iter().filter(|index| **index >= commit).count();
        if commit > on_majority {
            let what = format!(
                "committed entry {commit}, which only {replicas} of {nodes} nodes are \
                known to store in term {term}, including itself."
            );
            return broken(Rule::CommitMajority, self.latest_success, what);
        }
        // An entry that every node stores can never be overwritten (§5.4.2).
        if now.log.term_at(on_majority) != Some(term) && commit > on_all {
            let old = now.log.term_at(commit).unwrap_or_default();
            let what = format!(
                "is leader of term {term}, and committed entry {commit} of term {old} \
                before a majority stored any entry of term {term}."
            );
            return broken(Rule::CommitOwnTerm, self.latest_success, what);
        }
        // Without its own copy, there would be no majority.
        if nodes > 1 && replicas == nodes / 2 + 1 {
            promises.keep_log(commit, change.step);
        }
        Ok(())
    }
}
