//! A transaction as people write it in JSON, for `raft-cli txn` and the HTTP API.
//!
//! It differs from the wire format where a missing field would do harm. There, a put whose value is
//! null keeps the current value. Here that takes `keep_value`, because null is what a script gets
//! from a field that is missing.

use raft_kv_protocol::api::{Compare, Delete, Op, Put, Range, Txn};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::LeaseId;
use raft_kv_protocol::text;
use serde::Deserialize;

/// A transaction that has been read. It converts to a [`Txn`].
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TypedTxn {
    compare: Vec<Compare>,
    success: Vec<TypedOp>,
    failure: Vec<TypedOp>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum TypedOp {
    Range(Range),
    Put(TypedPut),
    Delete(Delete),
    Txn(TypedTxn),
}

#[derive(Debug, Deserialize)]
#[serde(try_from = "PutFields")]
struct TypedPut(Put);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutFields {
    #[serde(with = "text")]
    key: Bytes,
    #[serde(default, with = "text::option")]
    value: Option<Bytes>,
    #[serde(default)]
    keep_value: bool,
    #[serde(default)]
    lease: Option<LeaseId>,
    #[serde(default)]
    keep_lease: bool,
    #[serde(default)]
    previous: bool,
}

impl TryFrom<PutFields> for TypedPut {
    type Error = &'static str;

    fn try_from(fields: PutFields) -> Result<Self, Self::Error> {
        let PutFields { key, value, keep_value, lease, keep_lease, previous } = fields;
        match (&value, keep_value) {
            (None, false) => Err("a put has no `value`, or null, and no `keep_value`"),
            (Some(_), true) => Err("a put has both `value` and `keep_value`"),
            _ => Ok(Self(Put { key, value, lease, keep_lease, previous })),
        }
    }
}

impl TypedTxn {
    /// Whether any branch has a delete from the lowest possible key on, without an end.
    pub fn can_delete_all(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|op| match op {
            TypedOp::Delete(delete) => delete.keys.contains(&[0]) && delete.keys.end().is_none(),
            TypedOp::Txn(nested) => nested.can_delete_all(),
            TypedOp::Range(_) | TypedOp::Put(_) => false,
        })
    }
}

impl From<TypedTxn> for Txn {
    fn from(TypedTxn { compare, success, failure }: TypedTxn) -> Self {
        let convert = |ops: Vec<TypedOp>| ops.into_iter().map(Op::from).collect();
        Self { compare, success: convert(success), failure: convert(failure) }
    }
}

impl From<TypedOp> for Op {
    fn from(op: TypedOp) -> Self {
        match op {
            TypedOp::Range(range) => Self::Range(range),
            TypedOp::Put(TypedPut(put)) => Self::Put(put),
            TypedOp::Delete(delete) => Self::Delete(delete),
            TypedOp::Txn(nested) => Self::Txn(nested.into()),
        }
    }
}
