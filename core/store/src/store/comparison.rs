//! Evaluates the comparisons of a transaction, and bounds what they may read.
//!
//! A comparison of a [large value](crate::values) can be far more work than its few bytes suggest.
//! Every node may have to read that value from a file, and applies no later entry meanwhile. Three
//! rules keep that wait short:
//!
//! - A transaction reads each cold value once, however often it compares it.
//! - It fails if it compares too many large values. That depends only on their lengths, so it fails
//!   on all nodes alike.
//! - Before it enters the log, it [pays](Store::compared_bytes) for the values that it may compare.

use crate::store::Store;
use crate::store::budget::{ReadError, WorkBudget};
use crate::store::failure::Failure;
use crate::store::version::Version;
use crate::values::{Value, ValueId};
use raft_kv_protocol::api::{Compare, KeyRange, Op, Relation, Target, Txn};
use raft_kv_protocol::config::{REQUEST_BYTES_CEILING, SMALL_BYTES_MAX};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The most bytes of large values that one transaction may compare.
pub const COMPARED_BYTES_MAX: usize = REQUEST_BYTES_CEILING;

/// The least that a large value counts for against that, if the outermost transaction names its
/// key. The limit on a transaction's length bounds the number of those.
const NAMED_BYTES_MIN: usize = 4 << 10;

/// The least that any other counts for. A short request could otherwise cause thousands of reads.
const FOUND_BYTES_MIN: usize = 256 << 10;

/// The least that a large value costs its transaction. A read of a few bytes takes about as long as
/// one of this many.
const READ_BYTES_MIN: usize = 64 << 10;

/// The value of `version`, if the result of `compare` depends on its bytes.
pub(super) fn compared_value<'a>(compare: &Compare, version: Version<'a>) -> Option<&'a Value> {
    let Target::Value(operand) = &compare.target else { return None };
    let needs_order = matches!(compare.relation, Relation::Greater | Relation::Less);
    version.data.value.as_ref().filter(|value| needs_order || value.len() == operand.len())
}

/// The length of that value, if it is large.
fn large_bytes(compare: &Compare, version: Version<'_>) -> Option<usize> {
    compared_value(compare, version).map(Value::len).filter(|bytes| *bytes > SMALL_BYTES_MAX)
}

/// The state of the comparisons of one transaction, including the nested ones.
pub(super) struct Comparisons<'a> {
    outermost: &'a Txn,
    /// What the comparisons so far count for against [`COMPARED_BYTES_MAX`].
    counted_bytes: usize,
    /// The distinct operands that values are compared with, in ascending order. They are collected
    /// when the first cold value is read.
    operands: Vec<&'a [u8]>,
    /// Where each cold value that has been read belongs among the operands. That decides any later
    /// comparison of it, and takes much less memory than the value.
    ranks: BTreeMap<ValueId, Result<usize, usize>>,
}

impl<'a> Comparisons<'a> {
    pub(super) fn new(outermost: &'a Txn) -> Self {
        Self { outermost, counted_bytes: 0, operands: Vec::new(), ranks: BTreeMap::new() }
    }

    /// Counts the value of `version` if `compare` is about to read it, whether it is cold or not.
    pub(super) fn count(
        &mut self,
        compare: &Compare,
        version: Version<'_>,
        is_nested: bool,
    ) -> Result<(), Failure> {
        let Some(bytes) = large_bytes(compare, version) else { return Ok(()) };
        let is_named = !is_nested && matches!(compare.keys, KeyRange::Key(_));
        self.counted_bytes += bytes.max(if is_named { NAMED_BYTES_MIN } else { FOUND_BYTES_MIN });
        if self.counted_bytes > COMPARED_BYTES_MAX {
            return Err(Failure::TooManyComparisons);
        }
        Ok(())
    }

    /// Whether `compare` holds for a key that has this `version`, or that does not exist.
    pub(super) fn holds(
        &mut self,
        compare: &Compare,
        store: &Store,
        version: Option<Version<'_>>,
        budget: &mut WorkBudget,
    ) -> Result<bool, ReadError> {
        let number = |field: fn(Version<'_>) -> u64, operand: i64| {
            version.map_or(0, field).cast_signed().cmp(&operand)
        };
        let order = match &compare.target {
            Target::Version(operand) => number(|key| key.version, *operand),
            Target::CreateRevision(operand) => number(|key| key.create_revision.0, *operand),
            Target::ModRevision(operand) => number(|key| key.position.revision.0, *operand),
            Target::Lease(operand) => number(|key| key.lease.0, operand.0.cast_signed()),
            Target::Claim(operand) => {
                let claim = version.and_then(|version| store.claims.get(&version.key));
                claim.copied().unwrap_or_default().cmp(operand)
            }
            Target::AbsentSince(_) if version.is_some() => Ordering::Greater,
            Target::AbsentSince(operand) => {
                // Whether a compacted tombstone is still there differs between nodes.
                let tombstone = store.mvcc.newest(compare.keys.start());
                let deleted_at = tombstone.map(|it| it.position.revision).unwrap_or_default();
                deleted_at.max(store.compact_revision()).0.cast_signed().cmp(operand)
            }
            Target::Value(operand) => {
                match version.map(|version| compared_value(compare, version)) {
                    Some(Some(value)) => self.order_of(value, operand, store, budget)?,
                    Some(None) => return Ok(compare.relation == Relation::NotEqual),
                    None => return Ok(false),
                }
            }
        };
        Ok(match compare.relation {
            Relation::Equal => order == Ordering::Equal,
            Relation::NotEqual => order != Ordering::Equal,
            Relation::Greater => order == Ordering::Greater,
            Relation::Less => order == Ordering::Less,
        })
    }

    /// Compares `value` with one of the transaction's operands.
    fn order_of(
        &mut self,
        value: &Value,
        operand: &[u8],
        store: &Store,
        budget: &mut WorkBudget,
    ) -> Result<Ordering, ReadError> {
        let id = match store.values.peek(value) {
            Ok(bytes) => return Ok(bytes[..].cmp(operand)),
            Err(handle) => handle.id,
        };
        if self.operands.is_empty() {
            collect_operands(self.outermost, &mut self.operands);
            self.operands.sort_unstable();
            self.operands.dedup();
        }
        if !self.ranks.contains_key(&id) {
            let bytes = budget.read(&store.values, value)?;
            self.ranks.insert(id, self.operands.binary_search(&&bytes[..]));
            budget.keep_compared(id, bytes);
        }
        let operand_rank = self.operands.partition_point(|other| *other < operand);
        Ok(match self.ranks[&id] {
            Ok(equal_operand) => equal_operand.cmp(&operand_rank),
            Err(next_operand) if next_operand <= operand_rank => Ordering::Less,
            Err(_) => Ordering::Greater,
        })
    }
}

fn collect_operands<'a>(txn: &'a Txn, operands: &mut Vec<&'a [u8]>) {
    for compare in &txn.compare {
        if let Target::Value(operand) = &compare.target {
            operands.push(operand);
        }
    }
    for op in txn.operations() {
        if let Op::Txn(nested) = op {
            collect_operands(nested, operands);
        }
    }
}

impl Store {
    /// About how many bytes a node may have to read for the comparisons of `txn`.
    ///
    /// This node's cache does not count, because the others have their own. A range is charged for
    /// the whole store, because finding its values would be too much work here.
    pub fn compared_bytes(&self, txn: &Txn) -> usize {
        let of_compare = |compare: &Compare| match (&compare.target, &compare.keys) {
            (Target::Value(_), KeyRange::Key(key)) => {
                let large = self.mvcc.get(key).and_then(|version| large_bytes(compare, version));
                large.map_or(0, |bytes| bytes.max(READ_BYTES_MIN))
            }
            (Target::Value(_), _) => {
                let values_max = self.mvcc.live_large_bytes() / SMALL_BYTES_MAX as u64;
                let bytes = values_max.saturating_mul(READ_BYTES_MIN as u64);
                bytes.min(COMPARED_BYTES_MAX as u64) as usize
            }
            _ => 0,
        };
        let nested = txn.operations().filter_map(|op| match op {
            Op::Txn(nested) => Some(self.compared_bytes(nested)),
            _ => None,
        });
        txn.compare.iter().map(of_compare).chain(nested).fold(0, usize::saturating_add)
    }
}
