//! Transactions with etcd's semantics: compare, then execute one of two branches atomically.
//!
//! All comparisons, nested ones included, see the state before the transaction. Each operation sees
//! the operations before it. A transaction that changes keys adds exactly one revision.

use crate::api::range::{Item, KeyRange, Range, RangeResult};
use crate::bytes::Bytes;
use crate::config::{TXN_OPS_CEILING, TXN_OPS_DEFAULT};
use crate::error::Error;
use crate::id::{ClaimId, Index, LeaseId, Revision};
use crate::text;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;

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
    /// The revision since which a single key has been absent: that of its delete, or the compacted
    /// revision if that is later. For a key that exists, it is higher than any revision.
    AbsentSince(i64),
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
    pub fn omitted(&self) -> Error {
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
    /// Whether any comparison, including a nested one, has [`Target::AbsentSince`].
    pub(crate) fn compares_absence(&self) -> bool {
        self.compare.iter().any(|compare| matches!(compare.target, Target::AbsentSince(_)))
            || self.operations().any(|op| matches!(op, Op::Txn(txn) if txn.compares_absence()))
    }

    /// The operations of both branches.
    pub fn operations(&self) -> impl Iterator<Item = &Op> {
        self.success.iter().chain(&self.failure)
    }

    /// The operations that run if the comparisons have `succeeded`, or else if they have not.
    pub fn branch(&self, succeeded: bool) -> &[Op] {
        if succeeded { &self.success } else { &self.failure }
    }

    /// The key, if this begins as "if the key's `create_revision` is 0, then put it".
    pub fn key_to_create(&self) -> Option<&Bytes> {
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
    pub(crate) fn can_put(&self) -> bool {
        self.operations().any(|op| match op {
            Op::Put(_) => true,
            Op::Range(_) | Op::Delete(_) | Op::Claim { .. } => false,
            Op::Txn(nested) => nested.can_put(),
        })
    }

    /// Whether any branch puts a value of more than `bytes`.
    pub fn puts_more_than(&self, bytes: usize) -> bool {
        self.operations().any(|op| match op {
            Op::Put(put) => put.value.as_ref().is_some_and(|value| value.len() > bytes),
            Op::Range(_) | Op::Delete(_) | Op::Claim { .. } => false,
            Op::Txn(nested) => nested.puts_more_than(bytes),
        })
    }

    /// Counts the comparisons and operations, including nested ones.
    pub fn shape(&self) -> Shape {
        let mut shape = Shape::default();
        self.add_shape(&mut shape);
        shape
    }

    /// The [`Shape::elements`] alone.
    #[inline]
    pub fn elements(&self) -> usize {
        let own = self.compare.len() + self.success.len() + self.failure.len();
        if self.has_nested() { self.shape().elements } else { own }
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

    /// Whether any operation is itself a transaction.
    #[inline]
    pub fn has_nested(&self) -> bool {
        let is_nested = |op: &Op| matches!(op, Op::Txn(_));
        self.success.iter().any(is_nested) || self.failure.iter().any(is_nested)
    }
}

/// Whether `branch` is a single delete that returns only its count.
fn is_plain_delete(branch: &[Op]) -> bool {
    matches!(branch, [Op::Delete(Delete { previous: false, .. })])
}
