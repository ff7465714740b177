//! Makes the keys under a prefix equal to a file of settings.
//!
//! A [`Plan`] compares the settings with a list of the prefix, and has one [`Step`] for each key
//! that differs. Unlike an undo, which goes on around a key that has changed, it is all or nothing:
//! its steps are one transaction, unless they exceed the size of a request.
//!
//! A condition for each key would double that size. A transaction instead compares whole ranges of
//! adjacent keys with the revision of the list, and the ranges end only at keys that are left
//! alone. That does not see a delete, so a put of an existing key also requires that it still
//! exists.

mod batch;

use crate::plan::{Journal, Preview, Skip, Step};
use batch::{Batch, Span};
use raft_kv_protocol::api::{Item, Txn, TxnResult};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Response, TxnLimits};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// What a prefix should have.
#[derive(Clone, Debug, Default)]
pub struct Desired {
    /// The whole keys, and their values.
    pub values: BTreeMap<Bytes, Bytes>,
    /// The keys that must not exist.
    pub deletes: BTreeSet<Bytes>,
    /// Whether the prefix's other keys are deleted.
    pub prunes: bool,
}

/// The writes that lead from one state of a prefix to the [`Desired`] one.
#[derive(Clone, Debug)]
pub struct Plan {
    /// In key order. [`Step::old`] is the item to write.
    steps: Vec<Step>,
    /// The transactions that are not written yet.
    batches: VecDeque<Batch>,
    /// The revision of the list.
    revision: Revision,
    journal: Journal,
}

/// A key whose write alone exceeds the size of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TooLarge(pub Bytes);

/// A key that is not as the preview has shown it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed(pub Bytes);

impl Plan {
    /// Plans for a prefix that has the items `current`, in key order, at `revision`.
    ///
    /// # Errors
    ///
    /// A key and its value do not fit into a request.
    pub fn new(
        desired: &Desired,
        current: Vec<Item>,
        revision: Revision,
        limits: TxnLimits,
    ) -> Result<Self, TooLarge> {
        let (mut steps, mut spans) = (Vec::new(), Vec::<Option<Span>>::new());
        // The first key of the next span, and the last write of the range that it would extend.
        let (mut first, mut open) = (None::<Bytes>, None::<usize>);
        for (key, value, item) in join(&desired.values, current) {
            let is_leased = item.as_ref().is_some_and(|item| item.lease.is_some());
            let is_named = value.is_some() || desired.deletes.contains(&key);
            let is_managed = !is_leased && (is_named || desired.prunes);
            let differs = value != item.as_ref().and_then(|item| item.value.as_ref());
            if !is_managed {
                (first, open) = (None, None);
                if is_named && differs {
                    steps.push(Step { skip: Some(Skip::Leased), ..step(key, value, item) });
                    spans.push(None);
                }
            } else if differs {
                let first = first.take().unwrap_or_else(|| key.clone());
                let is_joined = open.replace(spans.len()).is_some();
                spans.push(Some(Span { first, last: key.clone(), is_joined }));
                steps.push(step(key, value, item));
            } else if let Some(span) = open.and_then(|at| spans[at].as_mut()) {
                span.last = key;
            } else {
                first.get_or_insert(key);
            }
        }
        let mut batches = VecDeque::<Batch>::new();
        for (index, span) in spans.iter().enumerate() {
            let (step, Some(span)) = (&steps[index], span) else { continue };
            if batches.back_mut().is_some_and(|batch| batch.add(index, step, span)) {
                continue;
            }
            // A value of nearly the limit leaves no room for more than its own key.
            let alone = Span { first: step.key.clone(), last: step.key.clone(), is_joined: false };
            let mut batch = Batch::new(limits);
            if !(batch.add(index, step, span) || batch.add(index, step, &alone)) {
                return Err(TooLarge(step.key.clone()));
            }
            batches.push_back(batch);
        }
        Ok(Self { steps, batches, revision, journal: Journal::default() })
    }

    /// The keys that differ, in order. Those with a lease are skipped.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// The numbers of steps and transactions.
    pub fn preview(&self) -> Preview {
        let mut preview = Preview::default();
        self.steps.iter().for_each(|step| preview.add(step));
        preview.in_transactions(self.batches.len() as u64)
    }

    /// The number of keys that are not written yet.
    pub fn keys_left(&self) -> u64 {
        self.batches.iter().map(|batch| batch.steps().len() as u64).sum()
    }

    /// The revisions that the plan has made.
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// The next transaction, or `None` if all are written.
    pub fn next_txn(&self) -> Option<Txn> {
        self.batches.front().map(|batch| batch.txn(&self.steps, self.revision))
    }

    /// Handles the response to that transaction, and returns whether it was written. If not, a key
    /// in its ranges has changed, and [`Plan::refresh`] tells whether that matters.
    ///
    /// # Errors
    ///
    /// The request has failed.
    pub fn on_response(&mut self, response: Response) -> Result<bool, Error> {
        let (revision, succeeded) = match response.and_then(TxnResult::try_from) {
            Ok(TxnResult { revision, succeeded, .. })
            | Err(Error::ResultOmitted { revision, succeeded }) => (revision, succeeded),
            Err(Error::NotFound) => return Ok(false),
            Err(error) => return Err(error),
        };
        if succeeded {
            self.batches.pop_front();
            self.journal.add_revision(revision);
        }
        Ok(succeeded)
    }

    /// Goes on with a `later` plan for the same settings, if it writes just what this one has left.
    ///
    /// # Errors
    ///
    /// The first key for which the two differ.
    pub fn refresh(&mut self, later: Self) -> Result<(), Changed> {
        let (mut shown, mut found) = (self.writes_left(), later.writes_left());
        let difference = std::iter::repeat_with(|| [shown.next(), found.next()])
            .take_while(|pair| *pair != [None, None])
            .find(|[shown, found]| shown != found);
        if let Some(key) = difference.into_iter().flatten().flatten().map(|step| &step.key).min() {
            return Err(Changed(key.clone()));
        }
        drop((shown, found));
        *self = Self { journal: std::mem::take(&mut self.journal), ..later };
        Ok(())
    }

    fn writes_left(&self) -> impl Iterator<Item = &Step> {
        self.batches.iter().flat_map(Batch::steps).map(|index| &self.steps[*index])
    }
}

/// Each key that either side has, in order, with its desired value and its current item.
fn join(
    desired: &BTreeMap<Bytes, Bytes>,
    current: Vec<Item>,
) -> impl Iterator<Item = (Bytes, Option<&Bytes>, Option<Item>)> {
    let (mut desired, mut current) = (desired.iter().peekable(), current.into_iter().peekable());
    std::iter::from_fn(move || {
        let keys = desired.peek().map(|(key, _)| *key).into_iter();
        let key = keys.chain(current.peek().map(|item| &item.key)).min()?.clone();
        let value = desired.next_if(|(own, _)| **own == key).map(|(_, value)| value);
        let item = current.next_if(|item| item.key == key);
        Some((key, value, item))
    })
}

fn step(key: Bytes, value: Option<&Bytes>, current: Option<Item>) -> Step {
    let old = value.map(|value| Item {
        key: key.clone(),
        value: Some(value.clone()),
        create_revision: Revision(0),
        mod_revision: Revision(0),
        version: 1,
        lease: None,
    });
    let (last_change, skip, pause_ms) = (None, None, None);
    Step { key, old, new: current, last_change, is_conflict: false, skip, pause_ms }
}

#[cfg(test)]
mod tests;
