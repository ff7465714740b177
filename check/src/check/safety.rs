//! The properties of Figure 3 that compare nodes. Each holds between any two moments of a run, so
//! the order in which the nodes' lines were merged cannot cause a false alarm.

use super::{Change, Current, Verdict, broken};
use crate::log::{Command, EntryId};
use crate::rule::Rule;
use crate::trace::{NodeId, Role, Trace};
use std::collections::BTreeMap;

/// Each record ends with the step that first showed it.
#[derive(Default)]
pub(super) struct Safety {
    /// Each term's leader, and the last index of its log when it was first seen to lead.
    leaders: BTreeMap<u64, (NodeId, u64, usize)>,
    /// The term of each entry's predecessor, and the hash of its command.
    entries: BTreeMap<EntryId, (u64, Option<u64>, usize)>,
    /// The term of the committed entry at each index.
    committed: BTreeMap<u64, (u64, usize)>,
    /// The highest entry that a node in each term knew to be committed.
    committed_by_term: BTreeMap<u64, (EntryId, usize)>,
    /// How much of each node's log has been compared with `committed`.
    compared: BTreeMap<NodeId, u64>,
    /// The hash of the command that was applied at each index.
    applied: BTreeMap<u64, (u64, usize)>,
}

impl Safety {
    /// An index beyond which the leader of a term has no entry of an earlier term.
    pub(super) fn inherited(&self, term: u64) -> Option<u64> {
        self.leaders.get(&term).map(|(_, last, _)| *last)
    }

    pub(super) fn check_leader(&mut self, trace: &Trace, now: &Current, step: usize) -> Verdict {
        if now.role != Role::Leader {
            return Ok(());
        }
        let term = now.term;
        let first = (now.id, now.log.last().index, step);
        let (leader, _, cause) = *self.leaders.entry(term).or_insert(first);
        if leader != now.id {
            let what = format!("became leader of term {term}, which node {leader} has also led.");
            return broken(Rule::ElectionSafety, Some(cause), what);
        }
        match self.committed_by_term.range(..term).next_back() {
            Some((_, &(id, cause))) if !now.log.holds(id) => {
                let other = trace.steps[cause].node;
                let what =
                    format!("is leader of term {term} without {id}, which node {other} committed.");
                broken(Rule::LeaderCompleteness, Some(cause), what)
            }
            _ => Ok(()),
        }
    }

    /// By induction, it is enough that equal IDs have equal commands and equal predecessors.
    pub(super) fn check_entries(
        &mut self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
    ) -> Verdict {
        for index in change.kept + 1..=now.log.last().index {
            let (Some(entry), Some(prev)) = (now.log.entry(index), now.log.term_at(index - 1))
            else {
                continue;
            };
            let (id, hash) = (EntryId { term: entry.term, index }, entry.command.as_ref());
            if entry.term < prev {
                let what = format!("has {id} after an entry of the later term {prev}.");
                return broken(Rule::LogMatching, None, what);
            }
            let hash = hash.map(|command| command.hash);
            let first = *self.entries.entry(id).or_insert((prev, hash, change.step));
            let difference = match first {
                (other, ..) if other != prev => "after an entry of another term",
                (_, Some(other), _) if hash.is_some_and(|it| it != other) => "with another command",
                _ => continue,
            };
            let other = trace.steps[first.2].node;
            let what = format!("has {id}, which node {other} had {difference}.");
            return broken(Rule::LogMatching, Some(first.2), what);
        }
        Ok(())
    }

    pub(super) fn check_commits(
        &mut self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
    ) -> Verdict {
        let base = now.log.base().index;
        let commit = change.state.commit.clamp(base, now.log.last().index);
        let compared = self.compared.entry(now.id).or_default();
        let unchanged = change.kept.min(*compared);
        *compared = unchanged.max(commit);
        let snapshot = change.is_replaced.then_some(base);
        for index in snapshot.into_iter().chain(base.max(unchanged + 1)..=commit) {
            let id = EntryId { term: now.log.term_at(index).unwrap_or_default(), index };
            let (term, cause) = *self.committed.entry(index).or_insert((id.term, change.step));
            if term != id.term {
                let other = trace.steps[cause].node;
                let what = format!(
                    "committed {id}, but node {other} committed an entry of term \
                    {term} at that index."
                );
                return broken(Rule::StateMachineSafety, Some(cause), what);
            }
            if index == commit {
                let highest = self.committed_by_term.entry(now.term).or_insert((id, change.step));
                *highest = (id, change.step).max(*highest);
            }
        }
        Ok(())
    }

    pub(super) fn apply(
        &mut self,
        trace: &Trace,
        step: usize,
        index: u64,
        command: Option<&Command>,
    ) -> Verdict {
        let Some(Command { hash, label }) = command else { return Ok(()) };
        let (first, cause) = *self.applied.entry(index).or_insert((*hash, step));
        if first == *hash {
            return Ok(());
        }
        let other = trace.steps[cause].node;
        let what = format!(
            "applied {label} at index {index}, where node {other} applied another \
            command."
        );
        broken(Rule::StateMachineSafety, Some(cause), what)
    }
}
