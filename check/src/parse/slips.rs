//! Recognizes the usual mistakes in tracing, which the rules would blame on the traced Raft.

use super::fields::{Fields, Result};
use crate::log::{Entry, Log, LogChange};
use crate::trace::{Body, Message};
use std::mem;

/// The error for a field of Figure 2 that a message lacks. It applies only once a log has entries,
/// because a course's first lab has elections and heartbeats without these fields.
pub(super) fn missing_field(fields: Fields<'_>, message: &Message) -> Option<String> {
    let lacks = |name| fields.get(name).is_none();
    let number = "a whole number";
    match message.body {
        Body::RequestVote { last: None } => Some(fields.missing("lastLogIndex", number)),
        Body::AppendEntries { .. } if lacks("leaderCommit") => {
            Some(fields.missing("leaderCommit", number))
        }
        Body::AppendEntries { prev: Some(_), .. } if lacks("entries") => {
            Some(fields.missing("entries", "a list, which may be empty"))
        }
        Body::AppendEntries { prev: None, .. } if !lacks("prevLogTerm") => {
            Some(fields.missing("prevLogIndex", number))
        }
        _ => None,
    }
}

/// Detects a `log` whose elements are given the wrong indexes. There is one for each node.
#[derive(Default)]
pub(super) struct LogSlips {
    /// The term of the dummy entry at index 0 in the node's first state.
    dummy_term: u64,
    /// What the node has received since its latest log.
    has_append: bool,
    has_snapshot: bool,
}

impl LogSlips {
    pub(super) fn receive(&mut self, message: &Message) {
        self.has_append |= matches!(message.body, Body::AppendEntries { .. });
        self.has_snapshot |= matches!(message.body, Body::InstallSnapshot { .. });
    }

    pub(super) fn restart(&mut self) {
        self.has_append = false;
        self.has_snapshot = false;
    }

    /// Only a dummy entry can have index 0, and it never changes.
    pub(super) fn check_first_entry(
        &mut self,
        first_index: u64,
        entries: &[Entry],
        has_earlier_state: bool,
    ) -> Result<()> {
        let Some(entry) = entries.first().filter(|_| first_index == 0) else { return Ok(()) };
        if !has_earlier_state {
            self.dummy_term = entry.term;
        }
        if entry.term == self.dummy_term {
            return Ok(());
        }
        Err(format!(
            "expected a dummy entry at index 0 of `log`, not an entry of term {}; `firstIndex` \
             must be the index of the log's first element, which is 1 without a dummy entry and \
             grows with each snapshot",
            entry.term
        ))
    }

    /// A log that loses committed entries at its front has been compacted. If the state names no
    /// snapshot, the remaining entries would seem to have moved.
    pub(super) fn check_compaction(
        &mut self,
        old: &Log,
        change: &LogChange,
        old_commit: u64,
    ) -> Result<()> {
        let has_append = mem::take(&mut self.has_append);
        let has_snapshot = mem::take(&mut self.has_snapshot);
        let removed = old.last().index.saturating_sub(change.last_index());
        if change.base.index > 0 || removed == 0 {
            return Ok(());
        }
        let new_entry = |index| change.stored_entry(index).or(old.entry(index));
        let last = change.last_index();
        let is_suffix = (last.saturating_sub(16) + 1..=last)
            .all(|index| new_entry(index) == old.entry(index + removed));
        if !has_append && (has_snapshot || (is_suffix && removed <= old_commit)) {
            return Err("expected `lastIncludedIndex` and `lastIncludedTerm`, because `log` has \
                        lost its first entries as if to a snapshot; `firstIndex` must grow too"
                .to_owned());
        }
        Ok(())
    }
}
