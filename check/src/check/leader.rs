//! A leader's requests and its count of replicas, and every node's commit index (§5.3, §5.4.2).

use super::durability::Promises;
use super::follower::Follower;
use super::{Change, Current, Verdict, broken};
use crate::log::EntryId;
use crate::rule::Rule;
use crate::trace::{Body, Message, NodeId, Role, State, Trace};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Leader {
    /// The terms in which the node has been leader.
    terms: BTreeSet<u64>,
    /// By term and follower.
    progress: BTreeMap<(u64, NodeId), Progress>,
    latest_success: Option<usize>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    sent: u64,
    acknowledged: u64,
    /// How much of the leader's log the follower has really had in this term.
    stored: u64,
}

impl Progress {
    fn proven(self) -> u64 {
        self.acknowledged.max(self.stored)
    }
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
        let Body::AppendEntriesReply { success: true, match_index } = message.body else { return };
        let progress = self.progress.entry((message.answered_term(), message.from)).or_default();
        // A reply without an index may answer any request so far.
        progress.acknowledged = progress.acknowledged.max(match_index.unwrap_or(progress.sent));
        self.latest_success = Some(step);
    }

    pub(super) fn credit(&mut self, term: u64, follower: NodeId, index: u64) {
        let progress = self.progress.entry((term, follower)).or_default();
        progress.stored = progress.stored.max(index);
    }

    fn progress(&self, term: u64, follower: NodeId) -> Progress {
        self.progress.get(&(term, follower)).copied().unwrap_or_default()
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

    /// The values of `matchIndex` that are beyond what their followers have stored.
    pub(super) fn overrated(
        &self,
        now: &Current,
        state: &State,
    ) -> impl Iterator<Item = (NodeId, u64)> {
        let others = state.match_index.iter().copied().filter(|(node, _)| *node != now.id);
        others.filter(|(node, index)| *index > self.progress(now.term, *node).stored)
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
            let (term, progress) = (now.term, self.progress(now.term, node));
            if node != now.id && index > progress.proven().max(known) && trace.given.append_replies
            {
                let acknowledged = progress.acknowledged;
                let what = format!(
                    "has matchIndex {index} for node {node}, which has acknowledged \
                    only index {acknowledged} in term {term}."
                );
                return broken(Rule::MatchIndex, self.latest_success, what);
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
        let others = trace.nodes.iter().filter(|node| **node != now.id);
        let others = others.map(|node| self.progress(term, *node));
        let mut stored =
            Vec::from_iter(others.clone().map(|it| it.proven().min(last)).chain([last]));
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
        // Without its own copy, it would know of no majority.
        if nodes > 1 && others.filter(|it| it.acknowledged >= commit).count() == nodes / 2 {
            promises.keep_log(commit, change.step);
        }
        Ok(())
    }
}
