//! What a node must still have after a restart.
//!
//! A trace does not show the disk, and a node may write to it in the background. A crash may
//! therefore lose anything, except what the node has confirmed to another node.

use super::{Change, Current, Verdict, broken};
use crate::describe::entries;
use crate::rule::Rule;
use crate::trace::{Body, Event, Message, NodeId, Trace};
use std::collections::BTreeMap;

/// For each message, whether it certainly reached its recipient before the sender's next crash. A
/// test harness may cut a node off from its disk and the network a moment before it stops it.
pub(super) fn deliveries(trace: &Trace) -> Vec<bool> {
    let mut starts = BTreeMap::<NodeId, usize>::new();
    let mut sent_in = vec![None; trace.messages.len()];
    let mut is_delivered = vec![false; trace.messages.len()];
    let mut is_ambiguous = is_delivered.clone();
    for step in &trace.steps {
        let starts = starts.entry(step.node).or_default();
        match step.event {
            Event::Start => *starts += 1,
            Event::Send { message, .. } => {
                is_ambiguous[message] |= *sent_in[message].get_or_insert(*starts) != *starts;
            }
            Event::Receive { message, .. } => is_delivered[message] |= !is_ambiguous[message],
            _ => {}
        }
    }
    is_delivered
}

/// What a node has confirmed, each with the step that did so.
#[derive(Default)]
pub(super) struct Promises {
    term: (u64, usize),
    vote: Option<(u64, NodeId, usize)>,
    log: (u64, usize),
}

impl Promises {
    pub(super) fn send(&mut self, now: &Current, step: usize, message: &Message, index: u64) {
        let vote = match message.body {
            Body::RequestVoteReply { granted } => granted.then_some(message.to),
            Body::AppendEntries { .. } => Some(now.id),
            Body::AppendEntriesReply { .. } | Body::InstallSnapshotReply => None,
            _ => return,
        };
        if message.term > self.term.0 {
            self.term = (message.term, step);
        }
        let term = message.answered_term();
        if let Some(vote) = vote.filter(|_| self.vote.is_none_or(|(earlier, ..)| earlier < term)) {
            self.vote = Some((term, vote, step));
        }
        self.keep_log(index.min(now.log.last().index), step);
    }

    /// The latest confirmed vote: its term, and then the candidate and the step.
    pub(super) fn vote(&self) -> Option<(u64, (NodeId, usize))> {
        self.vote.map(|(term, candidate, step)| (term, (candidate, step)))
    }

    pub(super) fn keep_log(&mut self, index: u64, step: usize) {
        if index > self.log.0 {
            self.log = (index, step);
        }
    }

    /// `has_conflict` is whether a leader has told the node to remove the entries that it removed.
    pub(super) fn change(
        &mut self,
        trace: &Trace,
        now: &Current,
        change: &Change<'_>,
        has_conflict: bool,
    ) -> Verdict {
        let (promised, cause) = self.log;
        self.log.0 = promised.min(change.kept);
        if !change.is_first {
            return Ok(());
        }
        if now.term < self.term.0 {
            let hint = match now.term {
                0 => " If a new test begins here, print the line `=== RUN name` before it.",
                _ => "",
            };
            let (term, sent) = (now.term, self.term.0);
            let what = format!("restarted in term {term}, after it had sent term {sent}.{hint}");
            return broken(Rule::Persist, Some(self.term.1), what);
        }
        if let Some((term, candidate, cause)) = self.vote
            && (trace.given.vote && term == now.term && now.vote.is_none())
        {
            let what = format!(
                "restarted without its vote for node {candidate} in term {term}, so \
                it could vote a second time."
            );
            return broken(Rule::Persist, Some(cause), what);
        }
        if change.kept < promised && !has_conflict && !change.is_replaced {
            let lost = entries(change.kept + 1, promised);
            let what =
                format!("restarted without {lost}, although it had been counted as a replica.");
            return broken(Rule::Persist, Some(cause), what);
        }
        Ok(())
    }
}
