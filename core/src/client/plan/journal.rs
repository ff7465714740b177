//! What the writers of a plan have done, in a form that outlives them.

use super::{Skip, Step};
use crate::id::Revision;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How far the writers of a plan have come. Another writer can start there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Checkpoint {
    /// The number of steps at the start of the plan that need no further request.
    pub finished: u64,
    /// The number of steps that may have been sent. The outcome of those after `finished` is
    /// unknown.
    pub sent: u64,
}

impl Checkpoint {
    /// The first line of a plan's file. It has a fixed length, so that it can be overwritten.
    pub fn line(self) -> String {
        format!("[{:20},{:20}]\n", self.finished, self.sent)
    }
}

/// The revisions that the writers of a plan have made, and the steps that they have skipped.
///
/// Both are sets, so it does no harm to add the same entry twice after an interruption.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Journal {
    revisions: Vec<(Revision, Revision)>,
    /// The reasons, by the index of the step.
    skipped: BTreeMap<u64, Skip>,
}

impl Journal {
    /// The revisions, as ascending runs from a first to a last one. Those between the runs are
    /// other clients'.
    pub fn revisions(&self) -> &[(Revision, Revision)] {
        &self.revisions
    }

    /// The number of revisions, which is that of the successful transactions.
    pub fn transactions(&self) -> u64 {
        let lengths = self.revisions.iter().map(|(first, last)| last.0.saturating_sub(first.0));
        lengths.fold(self.revisions.len() as u64, u64::saturating_add)
    }

    /// Whether a writer of the plan has made `revision`.
    pub fn has_made(&self, revision: Revision) -> bool {
        let index = self.revisions.partition_point(|(_, last)| *last < revision);
        self.revisions.get(index).is_some_and(|(first, _)| *first <= revision)
    }

    /// Returns the step with this `index`, marked as skipped if a writer has skipped it.
    pub fn mark(&self, index: u64, step: Step) -> Step {
        Step { skip: self.skipped.get(&index).copied().or(step.skip), ..step }
    }

    /// Adds the entries of `other`.
    pub fn merge(&mut self, other: &Self) {
        for &(first, last) in &other.revisions {
            self.add_run(first, last);
        }
        self.skipped.extend(&other.skipped);
    }

    pub(super) fn add_revision(&mut self, revision: Revision) {
        self.add_run(revision, revision);
    }

    pub(super) fn add_skip(&mut self, index: u64, reason: Skip) {
        self.skipped.insert(index, reason);
    }

    /// Inserts a run, and joins it with those that it touches.
    fn add_run(&mut self, mut first: Revision, mut last: Revision) {
        let start = self.revisions.partition_point(|run| run.1.0.saturating_add(1) < first.0);
        while let Some(&run) = self.revisions.get(start)
            && run.0.0 <= last.0.saturating_add(1)
        {
            first = first.min(run.0);
            last = last.max(run.1);
            self.revisions.remove(start);
        }
        self.revisions.insert(start, (first, last));
    }
}
