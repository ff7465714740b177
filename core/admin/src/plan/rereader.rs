//! Reads the keys of a finished plan again, to find those that other clients have changed since.

use super::{Journal, Load, Step, is_same, read_revisions};
use raft_kv_protocol::api::{Item, OpResult, RangeResult, Read, TxnResult};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::{Request, Response, TxnLimits};
use std::collections::VecDeque;

/// The driver sends each [`Rereader::next_request`], and passes the response to
/// [`Rereader::on_response`].
#[derive(Clone, Debug)]
pub struct Rereader {
    limits: TxnLimits,
    journal: Journal,
    /// The index of the first step that is in no batch, and that step if it was supplied already.
    next_index: u64,
    held: Option<Step>,
    /// The steps whose revisions are read next.
    batch: Vec<Step>,
    /// The steps whose last revision is not the plan's. Their values are read one by one.
    touched: VecDeque<Step>,
    /// Whether the store has had no revision but the plan's since its first write.
    is_undisturbed: bool,
}

/// A key that is not as the plan has left it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// What the plan has written.
    pub step: Step,
    /// What the key is now, if it exists.
    pub current: Option<Item>,
}

impl Rereader {
    /// Reads the keys that the writers with this `journal` have not skipped.
    pub fn new(limits: TxnLimits, journal: Journal) -> Self {
        Self {
            limits,
            journal,
            next_index: 0,
            held: None,
            batch: Vec::new(),
            touched: VecDeque::new(),
            is_undisturbed: false,
        }
    }

    /// The request to send, or `None` once all keys are read. A failed request may be repeated.
    /// `step_at` is as for [`Writer::poll`](super::Writer::poll).
    pub fn next_request(&mut self, step_at: impl FnMut(u64) -> Option<Step>) -> Option<Request> {
        if let Some(step) = self.touched.front() {
            return Some(Read::get(step.key.clone()).into());
        }
        if self.batch.is_empty() && !self.is_undisturbed {
            self.fill_batch(step_at);
        }
        (!self.batch.is_empty()).then(|| read_revisions(self.batch.iter()))
    }

    /// Handles the response to that request. Returns a key whose value or lease differs.
    ///
    /// # Errors
    ///
    /// The request has failed.
    pub fn on_response(&mut self, response: Response) -> Result<Option<Difference>, Error> {
        if !self.touched.is_empty() {
            let current = RangeResult::try_from(response?)?.items.pop();
            let step = self.touched.pop_front().filter(|step| !is_same(&step.old, &current));
            return Ok(step.map(|step| Difference { step, current }));
        }
        let TxnResult { revision, results, .. } = response?.try_into()?;
        self.is_undisturbed = matches!(self.journal.revisions(), [(_, last)] if *last == revision);
        for (step, result) in self.batch.drain(..).zip(results) {
            let is_untouched = |found: &RangeResult| match found.items.first() {
                Some(item) => self.journal.has_made(item.mod_revision),
                None => step.old.is_none(),
            };
            if !matches!(&result, OpResult::Range(found) if is_untouched(found)) {
                self.touched.push_back(step);
            }
        }
        Ok(None)
    }

    fn fill_batch(&mut self, mut step_at: impl FnMut(u64) -> Option<Step>) {
        let mut load = Load::default();
        while let Some(step) = self.held.take().or_else(|| step_at(self.next_index)) {
            let step = self.journal.mark(self.next_index, step);
            if step.skip.is_none() {
                if !load.add(&step, self.limits) {
                    self.held = Some(step);
                    return;
                }
                self.batch.push(step);
            }
            self.next_index += 1;
        }
    }
}
