//! What the writers of a plan have done, in a form that outlives them.

use super::{Skip, Step};
use raft_kv_protocol::id::Revision;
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

/// The revisions that the writers of a plan have made, and the steps that they have skipped or
/// finished early.
///
/// All are sets, so it does no harm to add the same entry twice after an interruption.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Journal {
    revisions: Vec<(Revision, Revision)>,
    /// The reasons, by the index of the step.
    skipped: BTreeMap<u64, Skip>,
    /// The steps that were finished before an earlier one, so that the [`Checkpoint`] could not
    /// cover them, as ascending runs from a first to a last index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    finished_early: Vec<(u64, u64)>,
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
    pub(crate) fn has_made(&self, revision: Revision) -> bool {
        contains(&self.revisions, revision)
    }

    /// Whether the step with this `index` is finished, although the checkpoint may not say so. It
    /// must not be repeated: if someone has deleted its key since, that would create it again.
    pub fn has_finished_early(&self, index: u64) -> bool {
        contains(&self.finished_early, index)
    }

    /// Returns the step with this `index`, marked as skipped if a writer has skipped it.
    pub fn mark(&self, index: u64, step: Step) -> Step {
        Step { skip: self.skipped.get(&index).copied().or(step.skip), ..step }
    }

    /// Adds the entries of `other`.
    pub fn merge(&mut self, other: &Self) {
        for &run in &other.revisions {
            add_run(&mut self.revisions, run, |revision| revision.0);
        }
        for &(first, last) in &other.finished_early {
            self.add_finished_early(first, last);
        }
        self.skipped.extend(&other.skipped);
    }

    pub(crate) fn add_revision(&mut self, revision: Revision) {
        add_run(&mut self.revisions, (revision, revision), |revision| revision.0);
    }

    pub(super) fn add_finished_early(&mut self, first: u64, last: u64) {
        add_run(&mut self.finished_early, (first, last), |index| index);
    }

    pub(super) fn add_skip(&mut self, index: u64, reason: Skip) {
        self.skipped.insert(index, reason);
    }
}

fn contains<T: Copy + Ord>(runs: &[(T, T)], wanted: T) -> bool {
    let index = runs.partition_point(|(_, last)| *last < wanted);
    runs.get(index).is_some_and(|(first, _)| *first <= wanted)
}

/// Inserts a run, and joins it with those that it touches.
fn add_run<T: Copy + Ord>(runs: &mut Vec<(T, T)>, run: (T, T), number_of: impl Fn(T) -> u64) {
    let (mut first, mut last) = run;
    let start = runs.partition_point(|run| number_of(run.1).saturating_add(1) < number_of(first));
    while let Some(&run) = runs.get(start)
        && number_of(run.0) <= number_of(last).saturating_add(1)
    {
        first = first.min(run.0);
        last = last.max(run.1);
        runs.remove(start);
    }
    runs.insert(start, (first, last));
}
