//! Transactions with etcd's semantics: compare, then execute one of two branches atomically.
//!
//! All comparisons, nested ones included, see the state before the transaction. Each operation sees
//! the operations before it. A transaction that changes keys adds exactly one revision.
//!
//! Applying a transaction executes only its writes and yields a small [`TxnOutcome`]. The node that
//! holds the client's request then derives the [`TxnResult`] from that outcome and the history.
//! The other nodes never evaluate the reads, and sessions and peer messages carry no values.

use crate::bytes::Bytes;
use crate::config::{REQUEST_BYTES_CEILING, SMALL_BYTES_MAX, TXN_OPS_CEILING, TXN_OPS_DEFAULT};
use crate::error::{Error, Limit};
use crate::id::{ClaimId, Index, LeaseId, Revision};
use crate::store::Store;
use crate::store::budget::{BYTES_PER_UNIT, ReadError, WorkBudget};
use crate::store::capacity::counted;
use crate::store::failure::Failure;
use crate::store::key::Key;
use crate::store::mvcc::{Change, Position, VERSION_OVERHEAD_BYTES, Version, large_bytes};
use crate::store::range::{Item, KeyRange, Range, RangeResult};
use crate::store::value::Value;
use crate::store::values::CorruptFile;
use crate::text;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::borrow::Cow;
use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

/// The maximum number of transactions in one request: the outer one and all nested ones.
pub const TXNS_MAX: usize = u128::BITS as usize;

/// How many levels of transactions may be nested inside the outer one.
pub const DEPTH_MAX: usize = 30;

/// How many of a request's range comparisons and range deletes may cover the same key. Every node
/// scans these ranges before it applies the next entry, so this bounds how long one write can hold
/// up all others.
pub const OVERLAP_MAX: usize = 16;

/// The maximum number of comparisons and operations in one request, including the nested ones. A
/// command with more might not decode.
pub const ELEMENTS_MAX: usize = 3 * TXN_OPS_CEILING;

/// The ranges of one transaction may take the [work](WorkBudget) of [`OVERLAP_MAX`] scans of the
/// store, and this much more. That bounds how long a job keeps its thread and its clone of the
/// store.
const EXTRA_WORK_MAX: usize = 1 << 21;

/// The most bytes of large values that one transaction may compare, and the least that each counts
/// for. They may have to be read from files, and no node applies a later entry meanwhile.
const COMPARED_BYTES_MAX: usize = REQUEST_BYTES_CEILING;
const COMPARED_BYTES_MIN: usize = 4 << 10;

/// What a request's cost depends on, apart from its size. Both branches count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    /// The number of comparisons and operations.
    pub elements: usize,
    /// The comparisons and deletes of more than one key.
    pub scans: usize,
    /// The reads of more than one key or version.
    pub ranges: usize,
}

/// Executes `success` if all comparisons hold, and `failure` otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Txn {
    /// The conditions. An empty list holds.
    #[serde(deserialize_with = "deserialize_list")]
    pub compare: Vec<Compare>,
    /// The operations to execute if the conditions hold.
    #[serde(deserialize_with = "deserialize_list")]
    pub success: Vec<Op>,
    /// The operations to execute otherwise.
    #[serde(deserialize_with = "deserialize_list")]
    pub failure: Vec<Op>,
}

/// A condition that must hold for every key in a range.
///
/// An empty range counts as one missing key. A missing key has version, revisions and lease 0, and
/// fails every comparison of its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Compare {
    /// The keys to compare.
    pub keys: KeyRange,
    /// How the key's field must relate to the operand.
    #[serde(default)]
    pub relation: Relation,
    /// The field and the operand.
    pub target: Target,
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Relation {
    /// `field == operand`.
    #[default]
    Equal,
    /// `field != operand`.
    NotEqual,
    /// `field > operand`.
    Greater,
    /// `field < operand`.
    Less,
}

/// A field of a key, with the operand to compare it to. Numbers are signed, as in etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// [`Item::version`].
    Version(i64),
    /// [`Item::create_revision`].
    CreateRevision(i64),
    /// [`Item::mod_revision`].
    ModRevision(i64),
    /// [`Item::value`].
    Value(#[serde(with = "text")] Bytes),
    /// [`Item::lease`].
    Lease(LeaseId),
    /// The key's [claim](Op::Claim), or 0 if it has none. It is compared as an unsigned number.
    Claim(ClaimId),
}

/// An operation in a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Op {
    /// Reads keys.
    Range(Range),
    /// Writes a key.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// A nested transaction.
    Txn(#[serde(deserialize_with = "deserialize_nested")] Txn),
    /// Records which call is responsible for a key, if the key exists. [Locks](crate::client::lock)
    /// use it to tell a call from its retry. It adds no revision, so etcd's clients cannot see it.
    ///
    /// A claim lasts until the key is claimed again, put or deleted. It also ends with a
    /// transaction that begins "if the key's `create_revision` is 0, then put it", because that is
    /// how etcd's own lock recipe adopts a key.
    Claim {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
        /// The call. 0 stands for the index of the log entry that has this operation.
        id: ClaimId,
    },
}

/// Creates or overwrites a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Put {
    /// The key.
    #[serde(with = "text")]
    pub key: Bytes,
    /// The new value. `None` keeps the current value, and requires the key to exist.
    #[serde(with = "text::option")]
    pub value: Option<Bytes>,
    /// The lease to attach the key to. `None` detaches it from its current lease.
    #[serde(default)]
    pub lease: Option<LeaseId>,
    /// Keeps the current lease instead, and requires the key to exist.
    #[serde(default)]
    pub keep_lease: bool,
    /// Whether to return the previous item.
    #[serde(default)]
    pub previous: bool,
}

impl Put {
    /// Sets `key` to `value`, without a lease.
    pub fn new(key: Bytes, value: Bytes) -> Self {
        Self { key, value: Some(value), lease: None, keep_lease: false, previous: false }
    }
}

/// Deletes all keys in a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delete {
    /// The keys to delete.
    pub keys: KeyRange,
    /// Whether to return the deleted items.
    #[serde(default)]
    pub previous: bool,
}

/// What applying a transaction did. With the history, it determines the [`TxnResult`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TxnOutcome {
    /// The store's revision after the transaction.
    pub revision: Revision,
    /// Whether the transaction changed a key, and so created that revision.
    pub changed: bool,
    /// Bit `n` is set if the `n`-th transaction on the executed path took its `success` branch.
    pub path: u128,
    /// See [`Receipt::replaced`].
    pub replaced: u64,
    /// See [`Receipt::conflict`].
    pub conflict: Option<Revision>,
}

impl TxnOutcome {
    /// The error that stands for the transaction's result if that cannot be sent.
    pub(crate) fn omitted(&self) -> Error {
        Error::ResultOmitted { revision: self.revision, succeeded: self.path & 1 == 1 }
    }

    /// The receipt of a transaction that the entry at `index` has executed.
    pub fn receipt(&self, index: Index, replicas: Option<ReplicaCount>) -> Receipt {
        Receipt { index, replicas, replaced: self.replaced, conflict: self.conflict }
    }
}

/// What a client learns about every transaction in the log, whatever its operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The log entry that executed the transaction.
    pub index: Index,
    /// How many voters have that entry on disk, if the request set `count_replicas`.
    pub replicas: Option<ReplicaCount>,
    /// The number of existing keys that it overwrote or deleted.
    pub replaced: u64,
    /// The `mod_revision` of the first existing key that failed a comparison, if any did. Nested
    /// transactions do not count.
    pub conflict: Option<Revision>,
}

/// How widely a write is replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCount {
    /// The number of voters that have the write on disk.
    pub durable: u32,
    /// The total number of voters.
    pub voters: u32,
}

/// The result of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnResult {
    /// The store's revision after the transaction.
    pub revision: Revision,
    /// Whether the comparisons held.
    pub succeeded: bool,
    /// One result for each operation of the executed branch.
    pub results: Vec<OpResult>,
    /// `None` for a transaction that [cannot write](Txn::is_read_only), and for a nested one.
    pub receipt: Option<Receipt>,
}

/// The result of an [`Op`]. Its revision is the transaction's new one from the first change on, and
/// the old one before that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OpResult {
    /// The result of [`Op::Range`].
    Range(RangeResult),
    /// The result of [`Op::Put`].
    Put {
        /// The revision of the put.
        revision: Revision,
        /// The replaced item, if there was one and it was requested.
        previous: Option<Item>,
    },
    /// The result of [`Op::Delete`].
    Delete {
        /// The revision after the delete.
        revision: Revision,
        /// The number of keys deleted.
        deleted: u64,
        /// The deleted items in key order, if they were requested.
        previous: Vec<Item>,
    },
    /// The result of [`Op::Txn`].
    Txn(#[serde(deserialize_with = "deserialize_nested")] TxnResult),
    /// The result of [`Op::Claim`].
    Claim,
}

thread_local! {
    /// How many transactions enclose the one that is being decoded.
    static DEPTH: Cell<usize> = const { Cell::new(0) };
    /// How many elements of the outermost list, including nested ones, have been decoded.
    static ELEMENTS: Cell<usize> = const { Cell::new(0) };
}

/// Limits the number of elements while decoding. An empty operation takes a few bytes in a message
/// and over a hundred in memory.
fn deserialize_list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    struct List<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for List<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a sequence")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Vec<T>, A::Error> {
            let mut list =
                Vec::with_capacity(elements.size_hint().unwrap_or(0).min(TXN_OPS_DEFAULT));
            while let Some(element) = elements.next_element()? {
                if ELEMENTS.replace(ELEMENTS.get() + 1) >= ELEMENTS_MAX {
                    return Err(serde::de::Error::custom(
                        "the transaction has too many operations",
                    ));
                }
                list.push(element);
            }
            Ok(list)
        }
    }

    if DEPTH.get() == 0 {
        ELEMENTS.set(0);
    }
    deserializer.deserialize_seq(List(PhantomData))
}

/// Limits nesting while decoding. Postcard has no limit of its own, so a hostile message could
/// otherwise overflow the stack.
fn deserialize_nested<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let depth = DEPTH.get();
    if depth >= DEPTH_MAX {
        return Err(serde::de::Error::custom("transactions are nested too deeply"));
    }
    DEPTH.set(depth + 1);
    let nested = T::deserialize(deserializer);
    DEPTH.set(depth);
    nested
}

impl From<Op> for Txn {
    /// A transaction that executes one operation unconditionally.
    fn from(op: Op) -> Self {
        Self { success: vec![op], ..Self::default() }
    }
}

impl Txn {
    /// The operations of both branches.
    fn operations(&self) -> impl Iterator<Item = &Op> {
        self.success.iter().chain(&self.failure)
    }

    fn branch(&self, succeeded: bool) -> &[Op] {
        if succeeded { &self.success } else { &self.failure }
    }

    /// The key, if this begins as "if the key's `create_revision` is 0, then put it".
    fn key_to_create(&self) -> Option<&Bytes> {
        let (
            Compare { keys: KeyRange::Key(key), target: Target::CreateRevision(0), .. },
            Op::Put(put),
        ) = (self.compare.first()?, self.success.first()?)
        else {
            return None;
        };
        (put.key == *key).then_some(key)
    }

    /// Whether no branch can write.
    pub fn is_read_only(&self) -> bool {
        self.operations().all(|op| match op {
            Op::Range(_) => true,
            Op::Put(_) | Op::Delete(_) | Op::Claim { .. } => false,
            Op::Txn(nested) => nested.is_read_only(),
        })
    }

    /// Whether the result may depend on more than the [`TxnOutcome`]. It does not if each branch
    /// has only puts, a single delete or a single such transaction, and asks for no previous items.
    pub fn needs_history(&self) -> bool {
        let is_plain_put = |op: &Op| matches!(op, Op::Put(Put { previous: false, .. }));
        let is_plain = |branch: &[Op]| match branch {
            [Op::Txn(nested)] => !nested.needs_history(),
            _ => branch.iter().all(is_plain_put) || is_plain_delete(branch),
        };
        !is_plain(&self.success) || !is_plain(&self.failure)
    }

    /// Whether any branch has a put.
    pub(super) fn can_put(&self) -> bool {
        self.operations().any(|op| match op {
            Op::Put(_) => true,
            Op::Range(_) | Op::Delete(_) | Op::Claim { .. } => false,
            Op::Txn(nested) => nested.can_put(),
        })
    }

    /// Counts the comparisons and operations, including nested ones.
    pub fn shape(&self) -> Shape {
        let mut shape = Shape::default();
        self.add_shape(&mut shape);
        shape
    }

    fn add_shape(&self, shape: &mut Shape) {
        let is_many = |keys: &KeyRange| !matches!(keys, KeyRange::Key(_));
        shape.elements += self.compare.len() + self.success.len() + self.failure.len();
        shape.scans += self.compare.iter().filter(|compare| is_many(&compare.keys)).count();
        for op in self.operations() {
            match op {
                Op::Range(it) if is_many(&it.keys) || it.revision.is_some() => shape.ranges += 1,
                Op::Delete(delete) if is_many(&delete.keys) => shape.scans += 1,
                Op::Txn(nested) => nested.add_shape(shape),
                Op::Range(_) | Op::Put(_) | Op::Delete(_) | Op::Claim { .. } => {}
            }
        }
    }

    /// The total length of all keys and values in bytes.
    pub fn size(&self) -> usize {
        let compares = self.compare.iter().map(|compare| match &compare.target {
            Target::Value(value) => compare.keys.size() + value.len(),
            _ => compare.keys.size(),
        });
        let operations = self.operations().map(|op| match op {
            Op::Range(Range { keys, .. }) | Op::Delete(Delete { keys, .. }) => keys.size(),
            Op::Put(put) => put.key.len() + put.value.as_ref().map_or(0, |value| value.len()),
            Op::Txn(nested) => nested.size(),
            Op::Claim { key, .. } => key.len(),
        });
        compares.chain(operations).sum()
    }

    /// What etcd's limit on operations counts: the longest list of comparisons or operations, plus
    /// the length of the longest nested transaction.
    pub fn length(&self) -> usize {
        let nested = self.operations().map(|op| if let Op::Txn(it) = op { it.length() } else { 0 });
        let longest = self.compare.len().max(self.success.len()).max(self.failure.len());
        longest + nested.max().unwrap_or(0)
    }

    /// Checks the form of both branches, independently of any state and of any node's limits.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyOperations`], [`Error::Invalid`] for an empty key, and
    /// [`Error::DuplicateKey`] if an execution could put a key twice, or put and delete it.
    pub fn validate(&self) -> Result<(), Error> {
        self.check_shape(0, &mut 0, &mut 0)?;
        let mut scans = Vec::new();
        self.collect_scans(&mut scans);
        if scans.len() > OVERLAP_MAX && overlap(&scans) > OVERLAP_MAX {
            return Err(Error::TooManyOperations);
        }
        if self.success.len() > 1 || self.failure.len() > 1 || self.has_nested() {
            collect_writes(&self.success, &mut Writes::default())?;
            collect_writes(&self.failure, &mut Writes::default())?;
        }
        Ok(())
    }

    /// Adds the ranges of all comparisons and deletes that can cover more than one key.
    fn collect_scans<'a>(&'a self, scans: &mut Vec<&'a KeyRange>) {
        let is_scan = |keys: &KeyRange| !matches!(keys, KeyRange::Key(_)) && !keys.is_empty();
        scans.extend(self.compare.iter().map(|compare| &compare.keys).filter(|keys| is_scan(keys)));
        for op in self.operations() {
            match op {
                Op::Delete(delete) if is_scan(&delete.keys) => scans.push(&delete.keys),
                Op::Txn(nested) => nested.collect_scans(scans),
                Op::Range(_) | Op::Put(_) | Op::Delete(_) | Op::Claim { .. } => {}
            }
        }
    }

    fn has_nested(&self) -> bool {
        self.operations().any(|op| matches!(op, Op::Txn(_)))
    }

    fn check_shape(
        &self,
        depth: usize,
        txns: &mut usize,
        elements: &mut usize,
    ) -> Result<(), Error> {
        *elements += self.compare.len() + self.success.len() + self.failure.len();
        *txns += 1;
        if *elements > ELEMENTS_MAX || depth > DEPTH_MAX || *txns > TXNS_MAX {
            return Err(Error::TooManyOperations);
        }
        self.compare.iter().try_for_each(|compare| check_keys(&compare.keys))?;
        self.operations().try_for_each(|op| match op {
            Op::Range(Range { keys, .. }) | Op::Delete(Delete { keys, .. }) => check_keys(keys),
            Op::Put(Put { key, .. }) | Op::Claim { key, .. } => check_key(key),
            Op::Txn(nested) => nested.check_shape(depth + 1, txns, elements),
        })
    }
}

/// Whether `branch` is a single delete that returns only its count.
fn is_plain_delete(branch: &[Op]) -> bool {
    matches!(branch, [Op::Delete(Delete { previous: false, .. })])
}

/// The largest number of `ranges` that cover one key. None of them may be empty.
fn overlap(ranges: &[&KeyRange]) -> usize {
    let mut starts: Vec<&Bytes> = ranges.iter().map(|keys| keys.start()).collect();
    let mut ends: Vec<Bytes> = ranges.iter().filter_map(|keys| keys.end()).collect();
    starts.sort_unstable();
    ends.sort_unstable();
    let ended_before = |start: &Bytes| ends.partition_point(|end| end <= start);
    (1..).zip(starts).map(|(started, start)| started - ended_before(start)).max().unwrap_or(0)
}

/// Rejects the empty key.
pub(crate) fn check_key(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        return Err(Error::Invalid { reason: "the key is empty; use a non-empty key".to_owned() });
    }
    Ok(())
}

/// Rejects a range that is exactly the empty key.
pub(crate) fn check_keys(keys: &KeyRange) -> Result<(), Error> {
    if let KeyRange::Key(key) = keys { check_key(key) } else { Ok(()) }
}

/// The keys that some operations may write.
#[derive(Default)]
struct Writes<'a> {
    puts: Vec<&'a [u8]>,
    deletes: Vec<&'a KeyRange>,
}

/// Adds what `branch` may write to `all`, and fails if two of its operations conflict. The two
/// branches of one nested transaction never conflict, because only one is executed.
fn collect_writes<'a>(branch: &'a [Op], all: &mut Writes<'a>) -> Result<(), Error> {
    // Each put and delete, with the index of the operation in `branch` that contains it.
    let (mut puts, mut deletes) = (Vec::new(), Vec::new());
    for (owner, op) in branch.iter().enumerate() {
        match op {
            Op::Range(_) | Op::Claim { .. } => {}
            Op::Put(put) => puts.push((&put.key[..], owner)),
            Op::Delete(delete) => deletes.push((&delete.keys, owner)),
            Op::Txn(nested) => {
                let mut writes = Writes::default();
                collect_writes(&nested.success, &mut writes)?;
                collect_writes(&nested.failure, &mut writes)?;
                puts.extend(writes.puts.into_iter().map(|key| (key, owner)));
                deletes.extend(writes.deletes.into_iter().map(|keys| (keys, owner)));
            }
        }
    }
    // The stable sort only merges the puts of nested transactions, which are sorted already.
    puts.sort();
    puts.dedup();
    if puts.windows(2).any(|pair| pair[0].0 == pair[1].0) {
        return Err(Error::DuplicateKey);
    }
    // Runs of adjacent puts with one owner, so that a delete can skip its own puts in one step.
    let runs: Vec<_> = puts.chunk_by(|a, b| a.1 == b.1).collect();
    for (keys, owner) in &deletes {
        let start = &keys.start()[..];
        let first = runs.partition_point(|run| run[run.len() - 1].0 < start);
        let foreign_run = runs[first..].iter().find(|run| run[0].1 != *owner);
        let nearest = foreign_run.map(|run| run[run.partition_point(|put| put.0 < start)].0);
        if nearest.is_some_and(|key| keys.contains(key)) {
            return Err(Error::DuplicateKey);
        }
    }
    all.puts.extend(puts.into_iter().map(|(key, _)| key));
    all.deletes.extend(deletes.into_iter().map(|(keys, _)| keys));
    Ok(())
}

impl Compare {
    /// The value of `version`, if the result depends on its bytes.
    fn compared_value<'a>(&self, version: &'a Version) -> Option<&'a Value> {
        let Target::Value(operand) = &self.target else { return None };
        let needs_order = matches!(self.relation, Relation::Greater | Relation::Less);
        version.value.as_ref().filter(|value| needs_order || value.len() == operand.len())
    }

    fn holds_for(
        &self,
        store: &Store,
        version: Option<&Version>,
        budget: &mut WorkBudget,
    ) -> Result<bool, ReadError> {
        let number = |field: fn(&Version) -> u64, operand: i64| {
            version.map_or(0, field).cast_signed().cmp(&operand)
        };
        let order = match &self.target {
            Target::Version(operand) => number(|key| key.version, *operand),
            Target::CreateRevision(operand) => number(|key| key.create_revision.0, *operand),
            Target::ModRevision(operand) => number(|key| key.position.revision.0, *operand),
            Target::Lease(operand) => number(|key| key.lease.0, operand.0.cast_signed()),
            Target::Claim(operand) => {
                let claim = version.and_then(|version| store.claims.get(&version.key));
                claim.copied().unwrap_or_default().cmp(operand)
            }
            Target::Value(operand) => match version.map(|it| self.compared_value(it)) {
                Some(Some(value)) => budget.read(&store.mvcc.values, value)?.cmp(operand),
                Some(None) => return Ok(self.relation == Relation::NotEqual),
                None => return Ok(false),
            },
        };
        Ok(match self.relation {
            Relation::Equal => order == Ordering::Equal,
            Relation::NotEqual => order != Ordering::Equal,
            Relation::Greater => order == Ordering::Greater,
            Relation::Less => order == Ordering::Less,
        })
    }
}

/// The branches that a transaction takes, and the operations on them.
#[derive(Default)]
pub(super) struct Plan<'a> {
    /// See [`TxnOutcome::path`].
    path: u128,
    txns: u32,
    /// See [`Receipt::conflict`].
    conflict: Option<Revision>,
    /// What the comparisons so far count for against [`COMPARED_BYTES_MAX`].
    compared_bytes: usize,
    /// Only nested transactions need a copy.
    operations: Cow<'a, [Op]>,
}

/// Replays a [`TxnOutcome`] against the history.
struct OutcomeReader {
    /// The remaining bits of [`TxnOutcome::path`].
    path: u128,
    /// The transaction's next change.
    position: Position,
    changed: bool,
    /// Whether the store has yet to apply the transaction.
    is_ahead: bool,
    /// Whether every branch so far has had exactly one operation.
    is_single: bool,
    /// No further range is read after this much work.
    work_max: usize,
    outcome: TxnOutcome,
}

impl Store {
    /// Checks that the chosen operations will succeed.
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
                |it, budget| {
                    is_empty = false;
                    let is_decided = !succeeded && (plan.txns > 0 || plan.conflict.is_some());
                    Self::count_compared(compare.compared_value(it).filter(|_| !is_decided), plan)?;
                    if !is_decided && !compare.holds_for(self, Some(it), budget)? {
                        succeeded = false;
                        if plan.txns == 0 {
                            plan.conflict = Some(it.position.revision);
                        }
                    }
                    Ok(!is_decided)
                },
            )?;
            succeeded &= !is_empty || compare.holds_for(self, None, budget)?;
        }
        plan.path |= u128::from(succeeded).unbounded_shl(plan.txns);
        plan.txns += 1;
        if plan.txns == 1 && !txn.has_nested() {
            plan.operations = Cow::Borrowed(txn.branch(succeeded));
            return Ok(());
        }
        for op in txn.branch(succeeded) {
            match op {
                Op::Txn(nested) => self.choose_branches(nested, plan, budget)?,
                op => plan.operations.to_mut().push(op.clone()),
            }
        }
        Ok(())
    }

    /// Counts a value that a comparison is about to read, whether it is cold or not.
    fn count_compared(value: Option<&Value>, plan: &mut Plan<'_>) -> Result<(), Failure> {
        let large = value.map(Value::len).filter(|bytes| *bytes > SMALL_BYTES_MAX);
        plan.compared_bytes += large.map_or(0, |bytes| bytes.max(COMPARED_BYTES_MIN));
        if plan.compared_bytes > COMPARED_BYTES_MAX {
            Err(Failure::TooManyComparisons)
        } else {
            Ok(())
        }
    }

    /// Evaluates the comparisons of a transaction that is to be applied. Blocks if they need a cold
    /// value.
    pub(super) fn plan<'a>(&self, txn: &'a Txn) -> Result<Result<Plan<'a>, Failure>, CorruptFile> {
        let mut plan = Plan::default();
        match self.choose_branches(txn, &mut plan, &mut WorkBudget::new(usize::MAX)) {
            Ok(()) => Ok(Ok(plan)),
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
        plan: Plan<'_>,
    ) -> Result<TxnOutcome, Failure> {
        let (mut replaced, unlimited) = (0, &mut WorkBudget::new(usize::MAX));
        self.check_plan(&plan)?;
        if let Some(key) = txn.key_to_create() {
            self.claims.remove(&Key::new(key));
        }
        for op in &*plan.operations {
            match op {
                Op::Claim { key, id } => {
                    if let Some(current) = self.mvcc.get(key) {
                        let id = if id.0 == 0 { ClaimId(index.0) } else { *id };
                        self.claims.insert(current.key.clone(), id);
                    }
                }
                Op::Put(put) => {
                    let needs_current = put.value.is_none() || put.keep_lease;
                    let current = needs_current.then(|| self.mvcc.get(&put.key)).flatten();
                    let value =
                        put.value.clone().map(Into::into).or_else(|| current?.value.clone());
                    let lease = if put.keep_lease { current.map(|it| it.lease) } else { put.lease };
                    let lease = lease.unwrap_or(LeaseId::NONE);
                    let value = Some(value.unwrap_or_else(|| Bytes::new().into()));
                    replaced += u64::from(self.write_key(Key::new(&put.key), value, lease));
                }
                Op::Delete(delete) => {
                    let mut keys = Vec::new();
                    let (mvcc, visit) = (&self.mvcc, |it: &Arc<Version>| keys.push(it.key.clone()));
                    mvcc.scan(&delete.keys, mvcc.head(), unlimited, visit)
                        .expect("the budget is unlimited");
                    replaced += keys.len() as u64;
                    for key in keys {
                        self.write_key(key, None, LeaseId::NONE);
                    }
                }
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

    /// Charges `budget` for the most keys that applying `txn` can visit, and checks that it may
    /// read the values that are compared.
    pub(super) fn charge_txn(&self, txn: &Txn, budget: &mut WorkBudget) -> Result<(), ReadError> {
        let charge = |keys: &KeyRange, operand_bytes: usize, budget: &mut WorkBudget| {
            if let KeyRange::Key(key) = keys {
                return budget.spend(1 + (key.len() + operand_bytes) / BYTES_PER_UNIT);
            }
            let mut bytes = 0;
            self.mvcc
                .scan(keys, self.mvcc.head(), budget, |it| bytes += it.size().min(operand_bytes))?;
            budget.spend(1 + bytes / BYTES_PER_UNIT)
        };
        for compare @ Compare { keys, target, .. } in &txn.compare {
            charge(keys, if let Target::Value(value) = target { value.len() } else { 0 }, budget)?;
            if let Target::Value(_) = target {
                // The charge has bounded this scan.
                let (mvcc, unlimited) = (&self.mvcc, &mut WorkBudget::new(usize::MAX));
                mvcc.scan_while(keys, mvcc.head(), false, unlimited, |version, _| {
                    let value = compare.compared_value(version);
                    value
                        .map_or(Ok(()), |it| budget.check_readable(&mvcc.values, it))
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

    /// The most that the versions of `txn` can count for against `limit`, including the values that
    /// it keeps.
    pub(crate) fn put_bytes(&self, txn: &Txn, limit: Limit) -> u64 {
        let bytes = |op: &Op| match op {
            Op::Put(Put { key, value: Some(value), .. }) => {
                let bytes = (VERSION_OVERHEAD_BYTES + key.len() + value.len()) as u64;
                counted(limit, bytes, large_bytes(value.len()).min(value.len()) as u64)
            }
            Op::Put(put) => {
                let size = |it: &Version| counted(limit, it.size() as u64, it.large_bytes() as u64);
                self.mvcc.get(&put.key).map_or(0, size)
            }
            Op::Txn(nested) => self.put_bytes(nested, limit),
            Op::Range(_) | Op::Delete(_) | Op::Claim { .. } => 0,
        };
        txn.operations().map(bytes).sum()
    }

    /// Evaluates a read-only transaction at the current revision.
    pub(crate) fn read_txn(
        &self,
        txn: &Txn,
        budget: &mut WorkBudget,
    ) -> Result<TxnResult, ReadError> {
        let mut plan = Plan::default();
        self.charge_txn(txn, budget)?;
        self.choose_branches(txn, &mut plan, budget)?;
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
        let TxnOutcome { revision, changed, path, .. } = outcome;
        let is_ahead = revision > self.revision();
        let position = Position::start_of(if changed { revision } else { revision.next() });
        let work_max = budget.spent() + EXTRA_WORK_MAX + OVERLAP_MAX * self.scan_work();
        let mut replay =
            OutcomeReader { path, position, changed, is_ahead, is_single: true, work_max, outcome };
        self.replay(txn, &mut replay, budget)
    }

    fn replay(
        &self,
        txn: &Txn,
        replay: &mut OutcomeReader,
        budget: &mut WorkBudget,
    ) -> Result<TxnResult, ReadError> {
        let succeeded = replay.path & 1 == 1;
        replay.path >>= 1;
        replay.is_single &= txn.branch(succeeded).len() == 1;
        let (before, is_ahead) = (replay.position.revision.prev(), replay.is_ahead);
        let check_intact = |revision: Revision| {
            let is_missing = is_ahead || revision < self.mvcc.floor();
            if is_missing { Err(Error::OutcomeUnknown) } else { Ok(()) }
        };
        let mut results = Vec::with_capacity(txn.branch(succeeded).len());
        for op in txn.branch(succeeded) {
            budget.spend(1)?;
            results.push(match op {
                Op::Range(range) => {
                    check_intact(range.revision.unwrap_or(before))?;
                    if budget.spent() > replay.work_max {
                        return Err(replay.outcome.omitted().into());
                    }
                    OpResult::Range(self.mvcc.range(range, replay.position, budget)?)
                }
                Op::Put(put) => {
                    let mut previous = None;
                    if put.previous {
                        check_intact(before)?;
                        budget.spend_bytes(put.key.len())?;
                        let change = self.mvcc.history().get(&replay.position);
                        // A retry with a forged digest can differ from what was executed.
                        let change = change.filter(|it| it.new.key.as_bytes() == &put.key[..]);
                        previous = self.previous_item(change, budget)?;
                    }
                    replay.position = replay.position.next();
                    OpResult::Put { revision: replay.position.last_revision(), previous }
                }
                Op::Delete(Delete { previous: false, .. }) if replay.is_single => {
                    let TxnOutcome { revision, replaced: deleted, .. } = replay.outcome;
                    replay.position = Position::after(revision);
                    OpResult::Delete { revision, deleted, previous: Vec::new() }
                }
                Op::Delete(delete) => {
                    if replay.changed {
                        check_intact(before)?;
                    }
                    self.replay_delete(delete, replay, budget)?
                }
                Op::Claim { .. } => OpResult::Claim,
                Op::Txn(nested) => OpResult::Txn(self.replay(nested, replay, budget)?),
            });
        }
        Ok(TxnResult {
            revision: replay.position.last_revision(),
            succeeded,
            results,
            receipt: None,
        })
    }

    /// The item that `change` has replaced, if there is one and the result keeps it.
    fn previous_item(
        &self,
        change: Option<&Change>,
        budget: &mut WorkBudget,
    ) -> Result<Option<Item>, ReadError> {
        let replaced =
            change.and_then(Change::replaced).filter(|old| budget.keeps(old.item_size()));
        replaced.map(|old| budget.item(&self.mvcc.values, old)).transpose()
    }

    /// The next changes belong to this delete for as long as they are tombstones within its range:
    /// a later delete of the transaction finds no keys left there.
    fn replay_delete(
        &self,
        delete: &Delete,
        replay: &mut OutcomeReader,
        budget: &mut WorkBudget,
    ) -> Result<OpResult, ReadError> {
        let (mut deleted, mut previous) = (0, Vec::new());
        for (position, change) in self.mvcc.history().iter_from(&replay.position) {
            let is_own = replay.changed && *position == replay.position && !change.new.is_live();
            if !is_own || !delete.keys.contains(change.new.key.as_bytes()) {
                break;
            }
            budget.spend(change.new.work())?;
            replay.position = position.next();
            deleted += 1;
            if delete.previous {
                previous.extend(self.previous_item(Some(change), budget)?);
            }
        }
        Ok(OpResult::Delete { revision: replay.position.last_revision(), deleted, previous })
    }
}
