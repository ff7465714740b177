//! Evaluates and applies [transactions](Txn).
//!
//! Applying a transaction executes only its writes and yields a small [`TxnOutcome`]. The node that
//! holds the client's request then derives the [`TxnResult`] from that outcome and the history.
//! The other nodes never evaluate the reads, and sessions and peer messages carry no values.

use crate::store::Store;
use crate::store::budget::{BYTES_PER_UNIT, ReadError, WorkBudget};
use crate::store::comparison::{Comparisons, compared_value};
use crate::store::failure::Failure;
use crate::store::version::{Change, Position, Version};
use crate::values::{CorruptFile, ValueId};
use raft_kv_protocol::api::{
    Compare, Delete, Item, KeyRange, OVERLAP_MAX, Op, OpResult, Put, Range, Target, Txn,
    TxnOutcome, TxnResult,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClaimId, Index, LeaseId, Revision};
use std::borrow::Cow;

/// The ranges of one transaction may take the [work](WorkBudget) of [`OVERLAP_MAX`] scans of the
/// store, and this much more. That bounds how long a job keeps its thread and its clone of the
/// store.
const EXTRA_WORK_MAX: usize = 1 << 21;

/// The branches that a transaction takes, and the operations on them.
#[derive(Default)]
pub(super) struct Plan<'a> {
    /// See [`TxnOutcome::path`].
    path: u128,
    txns: u32,
    /// See [`Receipt::conflict`].
    conflict: Option<Revision>,
    /// Some of the cold values that the comparisons have read.
    loaded: Vec<(ValueId, Bytes)>,
    /// Only nested transactions need a copy.
    operations: Cow<'a, [Op]>,
}

/// Replays a [`TxnOutcome`] against the history.
struct OutcomeReader<'a> {
    /// `None` if it has yet to apply the transaction.
    store: Option<&'a Store>,
    /// The remaining bits of [`TxnOutcome::path`].
    path: u128,
    /// The transaction's next change.
    position: Position,
    /// Whether every branch so far has had exactly one operation.
    is_single: bool,
    /// No further range is read after this much work.
    work_max: usize,
    outcome: TxnOutcome,
}

impl Store {
    /// Checks that the chosen operations will succeed.
    #[inline(always)]
    fn check_plan(&self, plan: &Plan<'_>) -> Result<(), Failure> {
        // Puts are checked before ranges, which decides the error if both fail, as in etcd.
        for op in &*plan.operations {
            let Op::Put(put) = op else { continue };
            if (put.value.is_none() || put.keep_lease) && self.mvcc.get(&put.key).is_none() {
                return Err(Failure::NotFound);
            }
            if put.lease.is_some_and(|lease| self.leases.get(lease).is_none()) {
                return Err(Failure::LeaseNotFound);
            }
        }
        for op in &*plan.operations {
            if let Op::Range(Range { revision: Some(revision), .. }) = op {
                self.mvcc.check_readable(*revision)?;
            }
        }
        self.check_space_for(&plan.operations)?;
        self.check_quota_for(&plan.operations)
    }

    /// Evaluates the comparisons, and adds the operations that they select to `plan`.
    fn choose_branches<'a>(
        &self,
        txn: &'a Txn,
        plan: &mut Plan<'a>,
        comparisons: &mut Comparisons<'_>,
        budget: &mut WorkBudget,
    ) -> Result<(), ReadError> {
        let mut succeeded = true;
        for compare in &txn.compare {
            let mut is_empty = true;
            self.mvcc.scan_while(
                &compare.keys,
                self.mvcc.head(),
                false,
                budget,
                |version, budget| {
                    is_empty = false;
                    let is_decided = !succeeded && (plan.txns > 0 || plan.conflict.is_some());
                    if is_decided {
                        return Ok(false);
                    }
                    comparisons.count(compare, version, plan.txns > 0)?;
                    if !comparisons.holds(compare, self, Some(version), budget)? {
                        succeeded = false;
                        if plan.txns == 0 {
                            plan.conflict = Some(version.position.revision);
                        }
                    }
                    Ok(true)
                },
            )?;
            succeeded &= !is_empty || comparisons.holds(compare, self, None, budget)?;
        }
        plan.path |= u128::from(succeeded).unbounded_shl(plan.txns);
        plan.txns += 1;
        if plan.txns == 1 && !txn.has_nested() {
            plan.operations = Cow::Borrowed(txn.branch(succeeded));
            return Ok(());
        }
        for op in txn.branch(succeeded) {
            match op {
                Op::Txn(nested) => self.choose_branches(nested, plan, comparisons, budget)?,
                op => plan.operations.to_mut().push(op.clone()),
            }
        }
        Ok(())
    }

    /// Evaluates the comparisons of a transaction that is to be applied. Blocks if they need a cold
    /// value.
    #[inline]
    pub(super) fn plan<'a>(
        &self,
        txn: &'a Txn,
        plan: &mut Plan<'a>,
    ) -> Result<Result<(), Failure>, CorruptFile> {
        if txn.compare.is_empty() && !txn.has_nested() {
            (plan.path, plan.operations) = (1, Cow::Borrowed(txn.branch(true)));
            return Ok(Ok(()));
        }
        self.compare(txn, plan)
    }

    #[inline(never)]
    fn compare<'a>(
        &self,
        txn: &'a Txn,
        plan: &mut Plan<'a>,
    ) -> Result<Result<(), Failure>, CorruptFile> {
        let budget = &mut WorkBudget::new(usize::MAX);
        match self.choose_branches(txn, plan, &mut Comparisons::new(txn), budget) {
            Ok(()) => {
                plan.loaded = budget.take_loaded();
                Ok(Ok(()))
            }
            Err(ReadError::Failed(Error::TooManyOperations)) => {
                Ok(Err(Failure::TooManyComparisons))
            }
            Err(ReadError::CorruptValue(corruption)) => Err(corruption),
            Err(_) => unreachable!("the budget is unlimited"),
        }
    }

    /// Executes a transaction's writes. An error leaves the store unchanged.
    pub(super) fn apply_txn(
        &mut self,
        index: Index,
        txn: &Txn,
        plan: &mut Plan<'_>,
    ) -> Result<TxnOutcome, Failure> {
        if !plan.loaded.is_empty() {
            self.values.cache_compared(std::mem::take(&mut plan.loaded));
        }
        let mut replaced = 0;
        self.check_plan(plan)?;
        if let Some(key) = txn.key_to_create() {
            self.claims.remove(key);
        }
        for op in &*plan.operations {
            match op {
                Op::Claim { key, id } => {
                    if let Some(current) = self.mvcc.get(key) {
                        let id = if id.0 == 0 { ClaimId(index.0) } else { *id };
                        self.claims.insert(current.key.to_key(), id);
                    }
                }
                Op::Put(put) => {
                    let needs_current = put.value.is_none() || put.keep_lease;
                    let current = needs_current.then(|| self.mvcc.get(&put.key)).flatten();
                    let value =
                        put.value.clone().map(Into::into).or_else(|| current?.value.clone());
                    let lease = if put.keep_lease {
                        current.map(|version| version.lease)
                    } else {
                        put.lease
                    };
                    let lease = lease.unwrap_or(LeaseId::NONE);
                    let value = Some(value.unwrap_or_else(|| Bytes::new().into()));
                    replaced += u64::from(self.write_key(&put.key, value, lease));
                }
                Op::Delete(delete) => replaced += self.delete_keys(&delete.keys),
                Op::Range(_) | Op::Txn(_) => {}
            }
        }
        let changed = self.mvcc.commit();
        Ok(TxnOutcome {
            revision: self.revision(),
            changed,
            path: plan.path,
            replaced,
            conflict: plan.conflict,
        })
    }

    /// Deletes the keys in `range`, and returns their number.
    fn delete_keys(&mut self, range: &KeyRange) -> u64 {
        if let KeyRange::Key(key) = range {
            let exists = self.mvcc.get(key).is_some();
            return u64::from(exists && self.write_key(key, None, LeaseId::NONE));
        }
        // A clone keeps the keys readable meanwhile. A list of them all would take much more
        // memory.
        let before = self.mvcc.clone();
        let mut count = 0;
        let delete = |version: Version<'_>| {
            count += u64::from(self.write_key(&version.key, None, LeaseId::NONE));
        };
        before
            .scan(range, before.head(), &mut WorkBudget::new(usize::MAX), delete)
            .expect("the budget is unlimited");
        count
    }

    /// Charges `budget` for the most keys that applying `txn` can visit, and checks that it may
    /// read the values that are compared.
    pub(super) fn charge_txn(&self, txn: &Txn, budget: &mut WorkBudget) -> Result<(), ReadError> {
        let charge = |keys: &KeyRange, operand_bytes: usize, budget: &mut WorkBudget| {
            if let KeyRange::Key(key) = keys {
                return budget.spend(1 + (key.len() + operand_bytes) / BYTES_PER_UNIT);
            }
            let mut bytes = 0;
            self.mvcc.scan(keys, self.mvcc.head(), budget, |version| {
                bytes += version.size().min(operand_bytes);
            })?;
            budget.spend(1 + bytes / BYTES_PER_UNIT)
        };
        for compare @ Compare { keys, target, .. } in &txn.compare {
            charge(keys, if let Target::Value(value) = target { value.len() } else { 0 }, budget)?;
            if let Target::Value(_) = target {
                // The charge has bounded this scan.
                let mvcc = &self.mvcc;
                let unlimited = &mut WorkBudget::new(usize::MAX);
                mvcc.scan_while(keys, mvcc.head(), false, unlimited, |version, _| {
                    let value = compared_value(compare, version);
                    value
                        .map_or(Ok(()), |value| budget.check_readable(&self.values, value))
                        .map(|()| true)
                })?;
            }
        }
        txn.operations().try_for_each(|op| match op {
            Op::Range(_) => budget.spend(1),
            Op::Put(Put { key, .. }) | Op::Claim { key, .. } => {
                budget.spend(1 + key.len() / BYTES_PER_UNIT)
            }
            Op::Delete(delete) => charge(&delete.keys, 0, budget),
            Op::Txn(nested) => self.charge_txn(nested, budget),
        })
    }

    /// Evaluates a read-only transaction at the current revision.
    #[doc(hidden)]
    pub fn read_txn(&self, txn: &Txn, budget: &mut WorkBudget) -> Result<TxnResult, ReadError> {
        let mut plan = Plan::default();
        self.charge_txn(txn, budget)?;
        self.choose_branches(txn, &mut plan, &mut Comparisons::new(txn), budget)?;
        self.check_plan(&plan)?;
        let Plan { path, conflict, .. } = plan;
        let outcome =
            TxnOutcome { revision: self.revision(), changed: false, path, replaced: 0, conflict };
        self.txn_result(txn, outcome, budget)
    }

    /// Derives the result of `txn`, which was applied with the given outcome. The receipt is left
    /// to the caller.
    ///
    /// # Errors
    ///
    /// [`Error::OutcomeUnknown`] if the result needs history that this store has freed, or does not
    /// have yet. That can happen only to a retry, or on a node that has fallen behind.
    /// [`Error::ResultOmitted`] if its ranges scan the store many times over.
    pub fn txn_result(
        &self,
        txn: &Txn,
        outcome: TxnOutcome,
        budget: &mut WorkBudget,
    ) -> Result<TxnResult, ReadError> {
        let store = (outcome.revision <= self.revision()).then_some(self);
        let work_max = budget.spent() + EXTRA_WORK_MAX + OVERLAP_MAX * self.scan_work();
        OutcomeReader::new(store, outcome, work_max).replay(txn, budget)
    }

    /// Like [`Store::txn_result`] on a store that has yet to apply `txn`.
    ///
    /// # Errors
    ///
    /// [`Error::OutcomeUnknown`] if the result depends on more than the outcome.
    pub fn txn_result_without_history(txn: &Txn, outcome: TxnOutcome) -> Result<TxnResult, Error> {
        WorkBudget::unlimited(|budget| OutcomeReader::new(None, outcome, 0).replay(txn, budget))
    }

    /// The item that `change` has replaced, if there is one and the result keeps it.
    fn previous_item(
        &self,
        change: Option<Change<'_>>,
        budget: &mut WorkBudget,
    ) -> Result<Option<Item>, ReadError> {
        let bytes = |old: &Version<'_>| old.item_size() + Item::key_copy_bytes(&old.key);
        let replaced = change.and_then(Change::replaced).filter(|old| budget.keeps(bytes(old)));
        replaced.map(|old| budget.item(&self.values, old)).transpose()
    }
}

impl<'a> OutcomeReader<'a> {
    fn new(store: Option<&'a Store>, outcome: TxnOutcome, work_max: usize) -> Self {
        let TxnOutcome { revision, changed, path, .. } = outcome;
        let position = Position::start_of(if changed { revision } else { revision.next() });
        Self { store, path, position, is_single: true, work_max, outcome }
    }

    /// The store, if it has the transaction and the history from `revision` on.
    fn store_with(&self, revision: Revision) -> Result<&'a Store, Error> {
        self.store.filter(|store| revision >= store.mvcc.floor()).ok_or(Error::OutcomeUnknown)
    }

    fn replay(&mut self, txn: &Txn, budget: &mut WorkBudget) -> Result<TxnResult, ReadError> {
        let succeeded = self.path & 1 == 1;
        self.path >>= 1;
        self.is_single &= txn.branch(succeeded).len() == 1;
        let before = self.position.revision.prev();
        let mut results = Vec::with_capacity(txn.branch(succeeded).len());
        for op in txn.branch(succeeded) {
            budget.spend(1)?;
            results.push(match op {
                Op::Range(range) => {
                    let store = self.store_with(range.revision.unwrap_or(before))?;
                    if budget.spent() > self.work_max {
                        return Err(self.outcome.omitted().into());
                    }
                    OpResult::Range(store.mvcc.range(
                        range,
                        self.position,
                        &store.values,
                        budget,
                    )?)
                }
                Op::Put(put) => {
                    let mut previous = None;
                    if put.previous {
                        let store = self.store_with(before)?;
                        budget.spend_bytes(put.key.len())?;
                        let change = store.mvcc.history().get(self.position);
                        // A retry with a forged digest can differ from what was executed.
                        let change =
                            change.filter(|change| change.new.key.as_bytes() == &put.key[..]);
                        previous = store.previous_item(change, budget)?;
                    }
                    self.position = self.position.next();
                    OpResult::Put { revision: self.position.last_revision(), previous }
                }
                Op::Delete(Delete { previous: false, .. }) if self.is_single => {
                    let TxnOutcome { revision, replaced: deleted, .. } = self.outcome;
                    self.position = Position::after(revision);
                    OpResult::Delete { revision, deleted, previous: Vec::new() }
                }
                Op::Delete(delete) if self.outcome.changed => {
                    self.replay_delete(self.store_with(before)?, delete, budget)?
                }
                Op::Delete(_) => {
                    let revision = self.position.last_revision();
                    OpResult::Delete { revision, deleted: 0, previous: Vec::new() }
                }
                Op::Claim { .. } => OpResult::Claim,
                Op::Txn(nested) => OpResult::Txn(self.replay(nested, budget)?),
            });
        }
        Ok(TxnResult { revision: self.position.last_revision(), succeeded, results, receipt: None })
    }

    /// The next changes belong to this delete for as long as they are tombstones within its range:
    /// a later delete of the transaction finds no keys left there.
    fn replay_delete(
        &mut self,
        store: &Store,
        delete: &Delete,
        budget: &mut WorkBudget,
    ) -> Result<OpResult, ReadError> {
        let mut deleted = 0;
        let mut previous = Vec::new();
        for change in store.mvcc.history().iter_from(self.position) {
            let position = change.position();
            let is_own = position == self.position && !change.new.is_live();
            if !is_own || !delete.keys.contains(change.new.key.as_bytes()) {
                break;
            }
            budget.spend(change.new.work())?;
            self.position = position.next();
            deleted += 1;
            if delete.previous {
                previous.extend(store.previous_item(Some(change), budget)?);
            }
        }
        Ok(OpResult::Delete { revision: self.position.last_revision(), deleted, previous })
    }
}
