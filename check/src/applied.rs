//! Tells the entries that a state machine must see from those that it may never see.
//!
//! Many implementations keep no-op entries from the state machine, so a gap between two applied
//! indexes is a mistake only if the trace shows that the entry in it is a real command.

use crate::log::Log;
use crate::trace::{Event, Trace};
use std::collections::BTreeMap;
use std::ops::Range;

/// The most entries of a gap that are examined, so that a hostile trace cannot make it quadratic.
const SCAN_MAX: usize = 64;

/// The indexes that any node applies at any time.
pub(crate) struct Applied {
    /// For each, whether the applied command would also show in a log that has the same entry.
    indexes: BTreeMap<u64, bool>,
    /// Whether the log may hold configurations, which have a command but are not applied.
    has_configurations: bool,
}

impl Applied {
    pub(crate) fn of(trace: &Trace) -> Self {
        let indexes = trace.steps.iter().filter_map(|step| match &step.event {
            Event::Apply { index, command } => {
                Some((*index, trace.given.commands && command.is_some()))
            }
            _ => None,
        });
        Self { indexes: indexes.collect(), has_configurations: trace.given.membership }
    }

    /// The first of `indexes` that certainly belongs in the state machine: some node applies it, or
    /// it has a command and is not the first entry of its term, which is where no-ops are.
    pub(crate) fn first_command(&self, log: &Log, indexes: Range<u64>) -> Option<u64> {
        if indexes.is_empty() {
            return None;
        }
        let is_command = |index: &u64| {
            log.entry(*index).is_some_and(|entry| {
                entry.command.is_some() && log.term_at(index - 1) == Some(entry.term)
            })
        };
        let in_log = indexes.clone().take(SCAN_MAX).find(is_command);
        // A node that applies a command where this log has a no-op has another entry there. That
        // breaks State Machine Safety, and is no gap.
        let is_no_op = |index| {
            log.entry(index).is_some_and(|entry| {
                entry.command.is_none() && log.term_at(index - 1) != Some(entry.term)
            })
        };
        let mut elsewhere = self.indexes.range(indexes).take(SCAN_MAX);
        let elsewhere = elsewhere.find(|&(&index, &has_command)| !(has_command && is_no_op(index)));
        let elsewhere = elsewhere.map(|(index, _)| *index);
        in_log.filter(|_| !self.has_configurations).into_iter().chain(elsewhere).min()
    }
}
