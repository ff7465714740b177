//! Executes the steps of a plan, in as few transactions as the limits allow.
//!
//! A transaction fails as a whole if one of its keys has changed. The writer then finds those keys,
//! and repeats the transaction without them. A key that already has its old value counts as
//! written, because an interrupted attempt may have written it.

use super::{Load, Skip, Step, is_same};
use crate::api::{
    Compare, Delete, Item, KeyRange, Op, OpResult, Put, Range, RangeResult, Read, Relation, Target,
    Txn, TxnResult,
};
use crate::bytes::Bytes;
use crate::error::Error;
use crate::id::{LeaseId, Revision};
use crate::request::{Request, Response, TxnLimits};
use serde::Deserialize;
use std::collections::BTreeSet;

/// The driver sends each [`Writer::next_request`], and passes the response to
/// [`Writer::on_response`].
#[derive(Clone, Debug, Default)]
pub struct Writer {
    limits: TxnLimits,
    /// The steps of the current transaction, and the first of the next.
    batch: Vec<Step>,
    held: Option<Step>,
    load: Load,
    /// The number of steps that the driver has supplied.
    taken: u64,
    /// What is read before the transaction is repeated, the last first.
    checks: Vec<Check>,
    progress: Progress,
    revisions: Vec<(Revision, Revision)>,
}

#[derive(Clone, Debug)]
enum Check {
    /// The revisions of all keys. With the values, the reply could be too large.
    Revisions,
    Value(Bytes),
    Lease(LeaseId),
}

/// What a [`Writer`] has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// What precedes the current transaction. Another writer can start there.
    pub finished: Checkpoint,
    /// The number of keys that are back.
    pub keys: u64,
    /// The number of keys that the preview meant to write, and that were skipped.
    pub skipped: u64,
    /// The number of transactions.
    pub transactions: u64,
}

/// A position in a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Checkpoint {
    /// The number of steps before it.
    pub steps: u64,
    /// How many of them a writer has skipped.
    pub skipped: u64,
}

impl Checkpoint {
    /// The first line of a saved plan. It has a fixed length, so that it can be overwritten.
    pub fn line(self) -> String {
        format!("[{:20},{:20}]\n", self.steps, self.skipped)
    }
}

impl Writer {
    /// A writer for a node with these `limits`, which starts at `finished`.
    pub fn new(limits: TxnLimits, finished: Checkpoint) -> Self {
        let progress = Progress { finished, skipped: finished.skipped, ..Progress::default() };
        Self { limits, taken: finished.steps, progress, ..Self::default() }
    }

    /// The revisions that it is known to have made, as runs from a first to a last one. Those
    /// between the runs are other clients'.
    pub fn revisions(&self) -> &[(Revision, Revision)] {
        &self.revisions
    }

    /// What is done.
    pub fn progress(&self) -> Progress {
        self.progress
    }

    /// The request to send, or `None` if the plan is finished. `step` returns the step with a given
    /// index, if there is one. It is asked for each once, in order.
    pub fn next_request(&mut self, mut step: impl FnMut(u64) -> Option<Step>) -> Option<Request> {
        if self.batch.is_empty() {
            let steps = self.taken - u64::from(self.held.is_some());
            self.progress.finished = Checkpoint { steps, skipped: self.progress.skipped };
            self.batch.extend(self.held.take());
            while self.held.is_none()
                && let Some(step) = step(self.taken)
            {
                self.taken += 1;
                match step.skip {
                    Some(_) => {}
                    None if self.load.add(&step, self.limits) => self.batch.push(step),
                    None => self.held = Some(step),
                }
            }
        }
        let steps = self.batch.first().map(|_| self.batch.iter())?;
        Some(match self.checks.last() {
            None => {
                let (compare, success) = steps.map(|step| (condition(step), write(step))).unzip();
                Txn { compare, success, failure: Vec::new() }.into()
            }
            Some(Check::Revisions) => {
                let read = |step| Op::Range(Range { keys_only: true, ..Range::new(key_of(step)) });
                Txn { success: steps.map(read).collect(), ..Txn::default() }.into()
            }
            Some(Check::Value(key)) => Read::get(key.clone()).into(),
            Some(&Check::Lease(id)) => Read::Lease { id, keys: false }.into(),
        })
    }

    /// Handles the response to that request. Returns the steps that are skipped because of it.
    ///
    /// # Errors
    ///
    /// The request has failed, for example at the quota. The writer can go on later, even if the
    /// outcome is unknown.
    pub fn on_response(&mut self, response: Response) -> Result<Vec<Step>, Error> {
        let (mut skipped, mut reason) = (Vec::new(), Skip::Changed);
        match (self.checks.pop(), response) {
            (None, Err(Error::LeaseNotFound)) => {
                let leases = BTreeSet::from_iter(self.batch.iter().filter_map(Step::needed_lease));
                leases.first().ok_or(Error::LeaseNotFound)?;
                self.checks.extend(leases.into_iter().map(Check::Lease));
            }
            (None, Err(Error::ResultOmitted { revision, succeeded })) => {
                self.on_outcome(revision, succeeded);
            }
            (None, response) => {
                let TxnResult { revision, succeeded, .. } = response?.try_into()?;
                self.on_outcome(revision, succeeded);
            }
            (Some(Check::Revisions), response) => {
                for (step, result) in self.batch.iter().zip(TxnResult::try_from(response?)?.results)
                {
                    if !matches!(result, OpResult::Range(it) if is_seen(step, it.items.first())) {
                        self.checks.push(Check::Value(step.key.clone()));
                    }
                }
            }
            (Some(Check::Value(key)), response) => {
                let item = RangeResult::try_from(response?)?.items.pop();
                for step in self.batch.extract_if(.., |step| step.key == key) {
                    match is_same(&step.old, &item) {
                        true => self.progress.keys += 1,
                        false => skipped.push(step),
                    }
                }
            }
            (Some(Check::Lease(id)), Err(Error::LeaseNotFound)) => {
                reason = Skip::LeaseEnded;
                skipped.extend(self.batch.extract_if(.., |step| step.needed_lease() == Some(id)));
            }
            (Some(Check::Lease(_)), response) => drop(response?),
        }
        self.progress.skipped += skipped.len() as u64;
        Ok(skipped.into_iter().map(|step| Step { skip: Some(reason), ..step }).collect())
    }

    fn on_outcome(&mut self, revision: Revision, succeeded: bool) {
        if !succeeded {
            return self.checks.push(Check::Revisions);
        }
        let Progress { keys, transactions, .. } = &mut self.progress;
        *keys += std::mem::take(&mut self.batch).len() as u64;
        *transactions += 1;
        match self.revisions.last_mut() {
            Some((_, last)) if last.next() == revision => *last = revision,
            _ => self.revisions.push((revision, revision)),
        }
    }
}

fn key_of(step: &Step) -> KeyRange {
    KeyRange::Key(step.key.clone())
}

/// Whether `item` is the version that the planner saw.
fn is_seen(step: &Step, item: Option<&Item>) -> bool {
    revision_of(item) == revision_of(step.new.as_ref())
}

fn revision_of(item: Option<&Item>) -> i64 {
    item.map_or(0, |item| item.mod_revision.0.cast_signed())
}

fn condition(step: &Step) -> Compare {
    let target = Target::ModRevision(revision_of(step.new.as_ref()));
    Compare { keys: key_of(step), relation: Relation::Equal, target }
}

fn write(step: &Step) -> Op {
    match step.old.clone() {
        Some(Item { value, lease, .. }) => {
            Op::Put(Put { lease, ..Put::new(step.key.clone(), value.unwrap_or_default()) })
        }
        None => Op::Delete(Delete { keys: key_of(step), previous: false }),
    }
}
