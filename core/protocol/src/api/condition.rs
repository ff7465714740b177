//! Conditional writes of one key, as transactions: how to build one, how to read its result, and
//! how to recognize one for display.

use crate::api::command::Write;
use crate::api::range::KeyRange;
use crate::api::txn::{Compare, Delete, Op, Put, Relation, Target, Txn, TxnResult};
use crate::bytes::Bytes;
use crate::error::Error;
use crate::id::Revision;
use crate::text;
use serde::{Deserialize, Serialize};

/// A `mod_revision` that no key has. A missing key compares as 0.
const IMPOSSIBLE_REVISION: i64 = -1;

/// A precondition on a write's key (compare-and-swap), checked when the write is applied. All but
/// `Any` need the permission to read the key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// Always holds.
    #[default]
    Any,
    /// The key does not exist.
    Absent,
    /// The key has this value.
    Value(#[serde(with = "text")] Bytes),
    /// The key exists, and was last modified at this revision.
    Revision(Revision),
}

/// The arguments of a [`Write::set`] or a [`Write::delete`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyWrite<'a> {
    /// The key.
    pub key: &'a Bytes,
    /// Its new value, or `None` for a delete.
    pub value: Option<&'a Bytes>,
    /// The precondition.
    pub condition: Condition,
}

/// The result of writing one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The store's revision after the write.
    pub revision: Revision,
    /// Whether the key existed before.
    pub existed: bool,
}

impl Condition {
    /// The comparison that checks the condition on `key`, or `None` if it always holds.
    pub fn compare(self, key: &Bytes) -> Option<Compare> {
        let target = match self {
            Self::Any => return None,
            Self::Absent => Target::ModRevision(0),
            Self::Value(value) => Target::Value(value),
            Self::Revision(Revision(0)) => Target::ModRevision(IMPOSSIBLE_REVISION),
            Self::Revision(Revision(revision)) => Target::ModRevision(revision.cast_signed()),
        };
        Some(Compare { keys: KeyRange::Key(key.clone()), relation: Relation::Equal, target })
    }

    /// A transaction that executes `put` if the condition holds. See [`TxnResult::written`].
    pub fn put(self, put: Put) -> Txn {
        let compare = self.compare(&put.key).map_or_else(Vec::new, |compare| vec![compare]);
        Txn { compare, ..Op::Put(put).into() }
    }

    /// A transaction that deletes `key` if the condition holds. See [`TxnResult::written`].
    pub fn delete(self, key: Bytes) -> Txn {
        let compare = self.compare(&key).map_or_else(Vec::new, |compare| vec![compare]);
        Txn { compare, ..Op::Delete(Delete { keys: KeyRange::Key(key), previous: false }).into() }
    }
}

impl Write {
    /// Creates or overwrites `key` if `condition` holds, and detaches it from its lease.
    pub fn set(key: Bytes, value: Bytes, condition: Condition) -> Self {
        Self::Txn(condition.put(Put::new(key, value)))
    }

    /// Removes `key` if `condition` holds.
    pub fn delete(key: Bytes, condition: Condition) -> Self {
        Self::Txn(condition.delete(key))
    }

    /// The inverse of [`Write::set`] and [`Write::delete`], or `None` for any other write.
    pub fn as_key_write(&self) -> Option<KeyWrite<'_>> {
        let Self::Txn(txn) = self else { return None };
        let (key, put, target) = single_key(txn).filter(|_| txn.failure.is_empty())?;
        let value = match put {
            None => None,
            Some(put) => Some(put.value.as_ref().filter(|_| put.lease.is_none())?),
        };
        let condition = match target {
            None => Condition::Any,
            Some(Target::Value(value)) => Condition::Value(value.clone()),
            Some(Target::ModRevision(0)) => Condition::Absent,
            Some(Target::ModRevision(IMPOSSIBLE_REVISION)) => Condition::Revision(Revision(0)),
            Some(Target::ModRevision(at)) => Condition::Revision(Revision(at.cast_unsigned())),
            Some(_) => return None,
        };
        Some(KeyWrite { key, value, condition })
    }
}

/// If `txn` tests at most one equality on a key, and then only puts or deletes that key: the key,
/// the put if it is one, and the operand of the test. Ignores the `failure` branch.
pub(crate) fn single_key(txn: &Txn) -> Option<(&Bytes, Option<&Put>, Option<&Target>)> {
    let (key, put) = match &txn.success[..] {
        [Op::Put(put @ Put { key, keep_lease: false, previous: false, .. })] => (key, Some(put)),
        [Op::Delete(Delete { keys: KeyRange::Key(key), previous: false })] => (key, None),
        _ => return None,
    };
    match &txn.compare[..] {
        [] => Some((key, put, None)),
        [Compare { keys: KeyRange::Key(tested), relation: Relation::Equal, target }] => {
            (tested == key).then_some((key, put, Some(target)))
        }
        _ => None,
    }
}

impl TxnResult {
    /// Interprets the result of a write that compares and changes one key.
    ///
    /// # Errors
    ///
    /// [`Error::ConditionFailed`] if a comparison did not hold.
    pub fn written(&self) -> Result<Written, Error> {
        let receipt = self.receipt.unwrap_or_default();
        if !self.succeeded {
            return Err(Error::ConditionFailed { revision: receipt.conflict });
        }
        Ok(Written { revision: self.revision, existed: receipt.replaced > 0 })
    }
}
