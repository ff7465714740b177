//! Executes the steps of a plan, in as few transactions as the limits allow.
//!
//! A transaction fails as a whole if one of its keys has changed. The writer then finds those keys,
//! and repeats the transaction without them. A key that already has its old value counts as
//! written, because an interrupted attempt may have written it. A key that was absent has changed
//! too if someone has created and [deleted](super::deletes) it again.
//!
//! Several transactions can be in flight, and they may take effect in any order. Only the start of
//! a [layer](Step::pause_ms) waits for all earlier ones.

use super::deletes::Deletes;
use super::{Baseline, Checkpoint, Journal, Load, Skip, Step, is_same, read_revisions};
use raft_kv_protocol::api::{
    Compare, Delete, Item, KeyHistory, KeyRange, Op, OpResult, Put, RangeResult, Read, Relation,
    Target, Txn, TxnResult,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use raft_kv_protocol::request::{Request, Response, TxnLimits};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How many transactions may be unfinished. Together they are no larger than one may be, so that
/// they meet their timeouts on a slow link.
const BATCHES_MAX: usize = 8;

/// Stands for the search for deletes.
const SEARCH: BatchId = BatchId(u64::MAX);

/// The driver does what [`Writer::poll`] returns, and passes each response to
/// [`Writer::on_response`].
#[derive(Clone, Debug, Default)]
pub struct Writer {
    limits: TxnLimits,
    /// The batches that were started and are not finished.
    batches: BTreeMap<BatchId, Batch>,
    /// The batch that waits for its turn.
    upcoming: Option<(BatchId, Batch)>,
    /// The index of the first step that is in no batch, and that step if it was supplied already.
    next_index: u64,
    held: Option<Step>,
    /// See [`Checkpoint::sent`].
    sent: u64,
    keys: u64,
    journal: Journal,
    /// The part of the journal that the driver has not taken.
    new_entries: Journal,
    /// `None` if the plan has no baseline.
    deletes: Option<Deletes>,
}

/// What the driver of a [`Writer`] does next.
#[derive(Clone, Debug)]
pub enum Instruction {
    /// Send this request. The driver may poll again before the response has arrived.
    Send(BatchId, Request),
    /// Wait for a response.
    Receive,
    /// Let this much time pass. No request is in flight.
    Pause(Duration),
    /// All steps are written or skipped.
    Finish,
}

/// Connects a response with its request. It is the index of the batch's first step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchId(u64);

/// The steps of one transaction.
#[derive(Clone, Debug, Default)]
struct Batch {
    /// Each with its index in the plan.
    steps: Vec<(u64, Step)>,
    /// The index of its last step.
    last_index: u64,
    load: Load,
    pause_ms: Option<u32>,
    /// What is read before the transaction is repeated, the last first.
    checks: Vec<Check>,
    is_in_flight: bool,
    /// Whether an attempt has an unknown outcome.
    may_be_executed: bool,
    /// The revision since which its latest transaction needed the absent keys to be absent.
    absent_since: Option<Revision>,
}

#[derive(Clone, Debug)]
enum Check {
    /// The revisions of all keys. With the values, the reply could be too large.
    Revisions,
    Value(Bytes),
    /// The revision that has deleted this key.
    Deletion(Bytes),
    Lease(LeaseId),
}

/// What a response has settled.
#[derive(Default)]
struct Settled {
    keys: u64,
    revision: Option<Revision>,
    skipped: Vec<(u64, Step, Skip)>,
    /// Whether the batch's own transaction has made `revision`.
    is_own: bool,
    /// Whether that transaction has failed, although every key looks as in the preview.
    is_unexplained: bool,
}

impl Writer {
    /// A writer for a node with these `limits`. It continues from the `checkpoint` and the
    /// `journal` of an earlier writer, which are the defaults for a new plan.
    pub fn new(limits: TxnLimits, checkpoint: Checkpoint, journal: Journal) -> Self {
        let Checkpoint { finished, sent } = checkpoint;
        Self { limits, next_index: finished, sent, journal, ..Self::default() }
    }

    /// Makes the writer skip the keys that were created and deleted since `baseline`, if there is
    /// one. If the history since then is gone, it fails with [`Error::Compacted`], unless it
    /// `ignores_gaps`.
    pub fn since(self, baseline: Option<Baseline>, ignores_gaps: bool) -> Self {
        Self { deletes: baseline.map(|baseline| Deletes::new(baseline, ignores_gaps)), ..self }
    }

    /// What this writer and the earlier ones have done.
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// What the journal has gained since the last call, if anything. A driver that keeps the plan
    /// in a file stores this, and then the checkpoint, before it sends a request.
    pub fn take_new_entries(&mut self) -> Option<Journal> {
        Some(std::mem::take(&mut self.new_entries)).filter(|new| *new != Journal::default())
    }

    /// Where another writer can start.
    pub fn checkpoint(&self) -> Checkpoint {
        let first = self.batches.keys().next().or(self.upcoming.as_ref().map(|(id, _)| id));
        Checkpoint { finished: first.map_or(self.next_index, |id| id.0), sent: self.sent }
    }

    /// The number of keys that this writer has written, or has found written.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// Says what to do next. `step_at` returns the step with a given index, if there is one. It is
    /// asked for each step once, in order.
    pub fn poll(&mut self, step_at: impl FnMut(u64) -> Option<Step>) -> Instruction {
        if let Some(deletes) = self.deletes.as_mut().filter(|deletes| deletes.is_searching()) {
            let request = deletes.start_request();
            return request.map_or(Instruction::Receive, |it| Instruction::Send(SEARCH, it));
        }
        if let Some((id, batch)) = self.batches.iter_mut().find(|(_, batch)| !batch.is_in_flight) {
            return Instruction::Send(*id, batch.start_request(self.deletes.as_ref()));
        }
        let Some((id, mut batch)) = self.upcoming.take().or_else(|| self.fill_batch(step_at))
        else {
            let is_finished = self.batches.is_empty();
            return if is_finished { Instruction::Finish } else { Instruction::Receive };
        };
        let instruction = if self.must_wait(&batch) {
            Instruction::Receive
        } else if let Some(pause_ms @ 1..) = batch.pause_ms.take() {
            Instruction::Pause(Duration::from_millis(pause_ms.into()))
        } else {
            let request = batch.start_request(self.deletes.as_ref());
            self.batches.insert(id, batch);
            self.sent = self.sent.max(self.next_index);
            return Instruction::Send(id, request);
        };
        self.upcoming = Some((id, batch));
        instruction
    }

    /// Handles the response to the request of a batch. Returns the steps that are skipped because
    /// of it. A driver that abandons a request passes [`Error::OutcomeUnknown`].
    ///
    /// # Errors
    ///
    /// The request has failed, for example at the quota. The writer can go on later, even if the
    /// outcome is unknown.
    pub fn on_response(&mut self, id: BatchId, response: Response) -> Result<Vec<Step>, Error> {
        if let Some(deletes) = self.deletes.as_mut().filter(|_| id == SEARCH) {
            return deletes.on_response(response).map(|()| Vec::new());
        }
        let Some(batch) = self.batches.get_mut(&id) else { return Ok(Vec::new()) };
        let settled = batch.on_response(response)?;
        if let Some(deletes) = &mut self.deletes {
            if let Some(revision) = settled.revision.filter(|_| settled.is_own) {
                deletes.on_written(revision);
            }
            if settled.is_unexplained && batch.absent_since == Some(deletes.known_until()) {
                deletes.search();
            }
        }
        let mut finished_early = None;
        if batch.steps.is_empty() {
            let last_index = batch.last_index;
            self.batches.remove(&id);
            let has_earlier = self.batches.keys().next().is_some_and(|first| *first < id);
            finished_early = has_earlier.then_some(last_index);
        }
        self.keys += settled.keys;
        for journal in [&mut self.journal, &mut self.new_entries] {
            if let Some(revision) = settled.revision {
                journal.add_revision(revision);
            }
            if let Some(last_index) = finished_early {
                journal.add_finished_early(id.0, last_index);
            }
            for (index, _, reason) in &settled.skipped {
                journal.add_skip(*index, *reason);
            }
        }
        let skipped = settled.skipped.into_iter();
        Ok(skipped.map(|(_, step, reason)| Step { skip: Some(reason), ..step }).collect())
    }

    /// Takes the steps of the next transaction, if there are any.
    fn fill_batch(
        &mut self,
        mut step_at: impl FnMut(u64) -> Option<Step>,
    ) -> Option<(BatchId, Batch)> {
        let id = BatchId(self.next_index);
        let mut batch = Batch { may_be_executed: id.0 < self.sent, ..Batch::default() };
        while let Some(step) = self.held.take().or_else(|| step_at(self.next_index)) {
            let step = self.journal.mark(self.next_index, step);
            let mut load = batch.load;
            let is_open = step.skip.is_none() && !self.journal.has_finished_early(self.next_index);
            let fits = if is_open {
                load.add(&step, self.limits)
            } else {
                step.pause_ms.is_none() || batch.steps.is_empty()
            };
            if !fits {
                self.held = Some(step);
                break;
            }
            batch.load = load;
            batch.pause_ms = batch.pause_ms.max(step.pause_ms);
            if is_open {
                batch.last_index = self.next_index;
                batch.steps.push((self.next_index, step));
            }
            self.next_index += 1;
        }
        (!batch.steps.is_empty()).then_some((id, batch))
    }

    /// Whether `next` must wait for a started batch.
    fn must_wait(&self, next: &Batch) -> bool {
        let Some(last) = self.batches.values().next_back() else { return false };
        let bytes: u64 = self.batches.values().map(|batch| batch.load.bytes).sum();
        // Deletes make room for puts in a full store.
        let needs_room = last.steps.iter().any(|(_, step)| step.old.is_none())
            && next.steps.iter().any(|(_, step)| step.old.is_some());
        next.pause_ms.is_some()
            || needs_room
            || self.batches.len() >= BATCHES_MAX
            || bytes + next.load.bytes > self.limits.bytes_max
    }
}

impl Batch {
    fn start_request(&mut self, deletes: Option<&Deletes>) -> Request {
        self.is_in_flight = true;
        let steps = self.steps.iter().map(|(_, step)| step);
        let mut absent = steps.clone().filter(|step| step.new.is_none()).map(|step| &step.key);
        if let Some(deletes) = deletes.filter(|_| self.checks.is_empty()) {
            let deleted = absent.clone().filter(|key| deletes.contains(key));
            self.checks.extend(deleted.cloned().map(Check::Value));
            self.absent_since = absent.next().map(|_| deletes.known_until());
        }
        match self.checks.last() {
            None => {
                let both = |step| (condition(step, self.absent_since), write(step));
                let (compare, success) = steps.map(both).unzip();
                Txn { compare, success, failure: Vec::new() }.into()
            }
            Some(Check::Revisions) => read_revisions(steps),
            Some(Check::Value(key)) => Read::get(key.clone()).into(),
            Some(Check::Deletion(key)) => Read::History { key: key.clone(), before: None }.into(),
            Some(&Check::Lease(id)) => Read::Lease { id, keys: false }.into(),
        }
    }

    fn on_response(&mut self, response: Response) -> Result<Settled, Error> {
        self.is_in_flight = false;
        match (self.checks.pop(), response) {
            (None, Err(Error::LeaseNotFound)) => {
                let leases = self.steps.iter().filter_map(|(_, step)| step.needed_lease());
                let leases = BTreeSet::from_iter(leases);
                leases.first().ok_or(Error::LeaseNotFound)?;
                self.checks.extend(leases.into_iter().map(Check::Lease));
            }
            (None, Err(Error::ResultOmitted { revision, succeeded })) => {
                return Ok(self.on_outcome(revision, succeeded));
            }
            (None, Err(error)) => {
                self.may_be_executed = true;
                return Err(error);
            }
            (None, Ok(reply)) => {
                let TxnResult { revision, succeeded, .. } = reply.try_into()?;
                return Ok(self.on_outcome(revision, succeeded));
            }
            (Some(Check::Revisions), response) => {
                let results = TxnResult::try_from(response?)?.results;
                for ((_, step), result) in self.steps.iter().zip(results) {
                    let is_seen = |found: &RangeResult| {
                        revision_of(found.items.first()) == revision_of(step.new.as_ref())
                    };
                    if !matches!(&result, OpResult::Range(found) if is_seen(found)) {
                        self.checks.push(Check::Value(step.key.clone()));
                    }
                }
                return Ok(Settled {
                    is_unexplained: self.checks.is_empty(),
                    ..Settled::default()
                });
            }
            (Some(Check::Value(key)), response) => {
                return Ok(self.on_value(key, RangeResult::try_from(response?)?.items.pop()));
            }
            (Some(Check::Deletion(key)), Err(Error::NotFound | Error::Compacted { .. })) => {
                return Ok(self.found_written(&key, None));
            }
            (Some(Check::Deletion(key)), response) => {
                let versions = KeyHistory::try_from(response?)?.items;
                let deletion = versions.iter().find(|version| version.is_delete());
                return Ok(self.found_written(&key, deletion.map(|version| version.mod_revision)));
            }
            (Some(Check::Lease(id)), Err(Error::LeaseNotFound)) => {
                return Ok(self.skip(Skip::LeaseEnded, |step| step.needed_lease() == Some(id)));
            }
            (Some(Check::Lease(_)), response) => drop(response?),
        }
        Ok(Settled::default())
    }

    fn on_outcome(&mut self, revision: Revision, succeeded: bool) -> Settled {
        if !succeeded {
            self.checks.push(Check::Revisions);
            return Settled::default();
        }
        let keys = std::mem::take(&mut self.steps).len() as u64;
        Settled { keys, revision: Some(revision), is_own: true, ..Settled::default() }
    }

    /// Handles the `current` item of a key that has changed since the preview. If the change is the
    /// planned one, and an attempt may have been executed, its revision counts as the writer's.
    fn on_value(&mut self, key: Bytes, current: Option<Item>) -> Settled {
        let is_written =
            self.steps.iter().any(|(_, step)| step.key == key && is_same(&step.old, &current));
        match current {
            _ if !is_written => self.skip(Skip::Changed, |step| step.key == key),
            _ if !self.may_be_executed => self.found_written(&key, None),
            Some(item) => self.found_written(&key, Some(item.mod_revision)),
            None => {
                self.checks.push(Check::Deletion(key));
                Settled::default()
            }
        }
    }

    fn found_written(&mut self, key: &Bytes, revision: Option<Revision>) -> Settled {
        self.steps.retain(|(_, step)| step.key != *key);
        Settled { keys: 1, revision, ..Settled::default() }
    }

    fn skip(&mut self, reason: Skip, applies: impl Fn(&Step) -> bool) -> Settled {
        let steps = self.steps.extract_if(.., |(_, step)| applies(step));
        let skipped = steps.map(|(index, step)| (index, step, reason)).collect();
        Settled { skipped, ..Settled::default() }
    }
}

fn revision_of(item: Option<&Item>) -> i64 {
    item.map_or(0, |item| item.mod_revision.0.cast_signed())
}

fn condition(step: &Step, absent_since: Option<Revision>) -> Compare {
    let (relation, target) = match absent_since.filter(|_| step.new.is_none()) {
        Some(since) => (Relation::Less, Target::AbsentSince(since.next().0.cast_signed())),
        None => (Relation::Equal, Target::ModRevision(revision_of(step.new.as_ref()))),
    };
    Compare { keys: KeyRange::Key(step.key.clone()), relation, target }
}

fn write(step: &Step) -> Op {
    let key = step.key.clone();
    match &step.old {
        Some(old) => {
            let value = old.value.clone().unwrap_or_default();
            Op::Put(Put { lease: old.lease, ..Put::new(key, value) })
        }
        None => Op::Delete(Delete { keys: KeyRange::Key(key), previous: false }),
    }
}
