//! The receiver of AppendEntries and InstallSnapshot (§5.3, §7).

use super::{Breach, Change, Current, Verdict, broken};
use crate::describe::entries;
use crate::log::EntryId;
use crate::rule::Rule;
use crate::trace::{Body, Message, NodeId, Role, Trace};
use std::collections::BTreeMap;

/// The most terms that a search considers, so that a hostile trace cannot make it quadratic.
const TERMS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Follower {
    /// What the leader of each term has said in requests that were not stale.
    leaders: BTreeMap<u64, Heard>,
    /// The entries that any request has named, by index and term.
    offers: BTreeMap<(u64, u64), Offer>,
    /// The snapshots that any request has had, by their last entries.
    snapshots: BTreeMap<EntryId, SentSnapshot>,
    unanswered: BTreeMap<NodeId, Unanswered>,
    /// The step that received the latest request.
    pub latest_request: Option<usize>,
    /// The highest index that the node is entitled to consider committed.
    pub commit_limit: u64,
}

struct Heard {
    leader: NodeId,
    /// The highest index at which the node's log is known to match the leader's.
    matched: u64,
    commit: u64,
}

struct Offer {
    /// The term of the preceding entry. `None` if this entry was only named as `prevLogIndex`.
    prev_term: Option<u64>,
    /// The highest term of a request that named it, and the step that received that request.
    term: u64,
    step: usize,
}

struct SentSnapshot {
    /// The latest step that received it.
    step: usize,
    /// Whether all requests that had it were stale.
    was_stale: bool,
}

/// The requests of one sender that have had no reply.
#[derive(Default)]
struct Unanswered {
    count: usize,
    /// The request, if it was alone ever since it arrived.
    only: Option<usize>,
    was_stale: bool,
}

impl Follower {
    pub(super) fn crash(&mut self) {
        self.unanswered.clear();
    }

    pub(super) fn leader_of(&self, term: u64) -> Option<NodeId> {
        self.leaders.get(&term).map(|heard| heard.leader)
    }

    pub(super) fn receive(&mut self, now: &Current, step: usize, message: &Message) {
        let (term, mut matched) = (message.term, 0);
        match &message.body {
            Body::AppendEntries { prev: None, .. } => {}
            Body::AppendEntries { prev: Some(prev), terms } => {
                let mut prev_term = None;
                for (index, &entry_term) in
                    (prev.index..).zip([&prev.term].into_iter().chain(terms))
                {
                    let new = Offer { prev_term, term, step };
                    let offer = self.offers.entry((index, entry_term)).or_insert(new);
                    offer.prev_term = prev_term.or(offer.prev_term);
                    (offer.term, offer.step) = (offer.term, offer.step).max((term, step));
                    if now.log.holds(EntryId { term: entry_term, index }) {
                        matched = index;
                    }
                    prev_term = Some(entry_term);
                }
            }
            Body::InstallSnapshot { last } => {
                let was_stale = now.finds_stale(message)
                    && self.snapshots.get(last).is_none_or(|earlier| earlier.was_stale);
                self.snapshots.insert(*last, SentSnapshot { step, was_stale });
                self.commit_limit = self.commit_limit.max(last.index);
            }
            // Some implementations also announce commits in other messages.
            _ => return self.commit_limit = self.commit_limit.max(message.commit),
        }
        self.latest_request = Some(step);
        let open = self.unanswered.entry(message.from).or_default();
        open.count += 1;
        (open.only, open.was_stale) = ((open.count == 1).then_some(step), now.finds_stale(message));
        if !open.was_stale {
            let new = Heard { leader: message.from, matched, commit: 0 };
            let heard = self.leaders.entry(term).or_insert(new);
            heard.matched = heard.matched.max(matched);
            heard.commit = heard.commit.max(message.commit);
            self.commit_limit = self.commit_limit.max(heard.commit.min(heard.matched));
        }
    }

    /// The step that received the request to which `message` replies, if that is certain. A reply
    /// that names an index but no request may be unsolicited, for example after a disk write.
    pub(super) fn answered_request(&mut self, message: &Message) -> Option<usize> {
        let is_call = match message.body {
            Body::AppendEntriesReply { match_index, .. } => {
                match_index.is_none() || message.request_term.is_some()
            }
            Body::InstallSnapshotReply => true,
            _ => return None,
        };
        let open = self.unanswered.get_mut(&message.to)?;
        open.count = open.count.saturating_sub(1);
        open.only.take().filter(|_| is_call)
    }

    /// Checks an acknowledgement, and returns the index up to which it promises to keep the log.
    pub(super) fn send(
        &self,
        trace: &Trace,
        now: &Current,
        message: &Message,
        request_step: Option<usize>,
    ) -> Result<u64, Breach> {
        let Body::AppendEntriesReply { success: true, match_index } = message.body else {
            return Ok(0);
        };
        let (term, leader) = (message.answered_term(), message.to);
        let request = request_step.and_then(|step| trace.message(step));
        let index = match_index.or(request.map(Message::last_index));
        // etcd tells a stale leader its term with a success that acknowledges nothing.
        if !trace.given.appends || (match_index == Some(0) && request.is_none()) {
            return Ok(0);
        }
        let cause = request_step.or(self.latest_request);
        let is_stale = self.unanswered.get(&leader).is_some_and(|open| open.was_stale)
            && request_step == self.latest_request;
        let heard = self.leaders.get(&term).filter(|_| !is_stale);
        // A follower cannot help it if its term has two leaders.
        if heard.is_some_and(|heard| heard.leader != leader) {
            return Ok(0);
        }
        let fail = |rule, what| broken(rule, cause, what).map(|()| 0);
        let Some(heard) = heard else {
            let what = format!(
                "is in term {}, and accepted a request of another term from node \
                {leader}.",
                now.term
            );
            return fail(Rule::RejectStale, what);
        };
        if term > now.term {
            let what =
                format!("accepted a request of term {term}, but stayed in term {}.", now.term);
            return fail(Rule::AdoptTerm, what);
        }
        if term == now.term && now.role == Role::Candidate {
            let what = format!("accepted node {leader} as its leader, but remained a candidate.");
            return fail(Rule::YieldToLeader, what);
        }
        let Some(index) = index.filter(|_| trace.given.log) else { return Ok(0) };
        if index <= heard.matched.max(self.commit_limit) {
            return Ok(if term == now.term { index.min(heard.matched) } else { 0 });
        }
        match cause.and_then(|step| trace.message(step)).map(|request| &request.body) {
            Some(&Body::AppendEntries { prev: Some(prev), .. }) if !now.log.holds(prev) => {
                let what = format!(
                    "replied with success, although its log does not have {prev}, \
                    which the request named in prevLogIndex and prevLogTerm."
                );
                fail(Rule::ConsistencyCheck, what)
            }
            _ => {
                let what = format!(
                    "acknowledged entry {index}, but its log matches the leader's \
                    only up to entry {}.",
                    heard.matched
                );
                fail(Rule::Append, what)
            }
        }
    }

    /// Whether a current leader has another entry in place of the first one that was removed.
    pub(super) fn has_conflict(&self, change: &Change<'_>) -> bool {
        let index = change.kept + 1;
        let mut offers = self.offers.range((index, 0)..=(index, u64::MAX)).rev().take(TERMS_MAX);
        offers.any(|(&(_, term), offer)| {
            offer.term >= change.old_term && change.removed_term.is_some_and(|old| old != term)
        })
    }

    /// Checks a new snapshot, and the entries that the node has kept after it.
    pub(super) fn check_snapshot(
        &self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
    ) -> Verdict {
        let base = now.log.base();
        if change.is_first || base == change.old_base {
            return Ok(());
        }
        if !change.is_replaced {
            let commit = self.commit_limit.max(now.commit).max(change.state.commit);
            if trace.given.commit && base.index > commit {
                let what =
                    format!("took a snapshot up to {base}, but its commitIndex is {commit}.");
                return broken(Rule::Snapshot, None, what);
            }
            return Ok(());
        }
        let sent = self.snapshots.get(&base);
        let cause = sent.map(|sent| sent.step);
        let is_appended = self.offers.contains_key(&(base.index, base.term));
        if sent.is_none() && !is_appended {
            // Some implementations send snapshots in messages that the trace does not show.
            if !trace.given.snapshots && base.index > change.old_last.index {
                return Ok(());
            }
            if trace.given.snapshots || base.index <= now.commit {
                let what = format!(
                    "has a snapshot up to {base}, which was neither in its log nor in any request."
                );
                return broken(Rule::Snapshot, None, what);
            }
        }
        if sent.is_some_and(|sent| sent.was_stale) && !is_appended {
            let what = format!("installed a snapshot up to {base} from a leader of a past term.");
            return broken(Rule::RejectStale, cause, what);
        }
        if change.kept > base.index {
            let kept = entries(base.index + 1, change.kept);
            let what = format!(
                "installed a snapshot up to {base} and kept {kept}, although its own entry {} had \
                 another term.",
                base.index
            );
            return broken(Rule::Snapshot, cause, what);
        }
        Ok(())
    }

    /// Checks a change of the log, except for the entries that a leader has created itself. The
    /// leader of the node's term has no older entries beyond `inherited`.
    pub(super) fn change(
        &mut self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
        inherited: Option<u64>,
    ) -> Verdict {
        let added = change.kept + 1..=now.log.last().index;
        let added = added.filter_map(|index| Some((index, now.log.term_at(index)?)));
        // One step can store an entry, apply it and replace it with a snapshot.
        let base = now.log.base();
        let mut stored =
            added.clone().rev().chain(change.is_replaced.then_some((base.index, base.term)));
        let newest = stored.find_map(|id| Some((id.0, self.offers.get(&id)?.term)));
        if let Some((index, offered_in)) = newest {
            // Leaders of several terms may have sent the entry, and only the latest is on record.
            let terms = change.old_term.min(now.term).min(offered_in)..=offered_in;
            for (_, heard) in self.leaders.range_mut(terms).take(TERMS_MAX) {
                heard.matched = heard.matched.max(index);
                self.commit_limit = self.commit_limit.max(heard.commit.min(heard.matched));
            }
        }
        if change.is_first {
            return Ok(());
        }
        let was_leader = change.old_role == Role::Leader;
        let is_shortened = change.kept < change.old_last.index && !change.is_replaced;
        let removed = || entries(change.kept + 1, change.old_last.index);
        if is_shortened && was_leader && now.leads(change.old_term) {
            let what = format!("removed {} from its log while it was leader.", removed());
            return broken(Rule::LeaderAppendOnly, None, what);
        }
        if !trace.given.appends {
            return Ok(());
        }
        for (index, term) in added {
            if !(now.leads(term) || (was_leader && term == change.old_term)) {
                self.check_entry(now, change, EntryId { term, index })?;
            }
        }
        // An old entry that the leader lacks is not committed (§5.4), so nobody relies on it.
        let is_dead =
            inherited.is_some_and(|last| change.kept >= last) && change.old_last.term < now.term;
        if is_shortened && !is_dead && !self.has_conflict(change) {
            let what = format!(
                "removed {} from its log, although no current leader had sent a \
                different entry for index {}.",
                removed(),
                change.kept + 1
            );
            return broken(Rule::Truncate, self.latest_request, what);
        }
        Ok(())
    }

    fn check_entry(&self, now: &Current, change: &Change<'_>, id: EntryId) -> Verdict {
        let verdict = self.check_offer(now, change, id);
        // The comparison of two states shows such an entry as new, but no request has brought it.
        if verdict.is_err() && change.leftover == Some(id.index) {
            let what = format!(
                "replaced entry {}, but kept {id}. The entries after a conflict must go too.",
                change.kept + 1
            );
            return broken(Rule::Truncate, self.latest_request, what);
        }
        verdict
    }

    fn check_offer(&self, now: &Current, change: &Change<'_>, id: EntryId) -> Verdict {
        let Some(&Offer { prev_term: Some(prev_term), term, step }) =
            self.offers.get(&(id.index, id.term))
        else {
            let what = format!("now has {id}, but no AppendEntries had that entry at that index.");
            return broken(Rule::Append, self.latest_request, what);
        };
        let prev = EntryId { term: prev_term, index: id.index - 1 };
        if term < change.old_term {
            let what = format!(
                "stored {id} from a request of term {term}, although it was in term \
                {}.",
                change.old_term
            );
            broken(Rule::RejectStale, Some(step), what)
        } else if !now.log.holds(prev) {
            let what = format!(
                "stored {id}, although its log does not have {prev}, which precedes \
                it in the leader's log."
            );
            broken(Rule::ConsistencyCheck, Some(step), what)
        } else {
            Ok(())
        }
    }
}
