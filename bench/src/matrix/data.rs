//! The keys and values of all scenes, and the steps that several of them need.

use super::call::{Call, Command, Step, Tally};
use super::rpc::Rpc;
use crate::calls::{self, BATCH, below};
use bytes::Bytes;
use raft_kv_etcd_api::etcdserverpb::*;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::LazyLock;

/// The common start of all keys from [`key`].
pub(super) const ITEMS: &str = "items/";

/// A text that occurs once in each key, and in no value.
pub(super) const MARK: &str = "item-";

pub(super) const VALUE_BYTES: usize = 256;

/// Longer than any scene, so that no lease expires.
const TTL_SECONDS: i64 = 3_600;

/// The prefix that a key shares with nine others.
pub(super) fn folder(number: usize) -> String {
    format!("{ITEMS}folder-{:06}/", number / 10)
}

/// Keys sort by their number.
pub(super) fn key(number: usize) -> Bytes {
    format!("{}{MARK}{number:08}", folder(number)).into()
}

/// Random hexadecimal digits, up to 4 MiB. They are valid in every interface.
pub(super) fn value(seed: usize, bytes: usize) -> Bytes {
    static DIGITS: LazyLock<Bytes> = LazyLock::new(|| {
        String::from_iter((0..1 << 19).map(|i| format!("{:016x}", hash(i)))).into()
    });
    let start = hash(seed) as usize % (DIGITS.len() - bytes);
    DIGITS.slice(start..start + bytes)
}

fn hash(number: usize) -> u64 {
    let mut hasher = DefaultHasher::new();
    number.hash(&mut hasher);
    hasher.finish()
}

/// The `index`th of the numbers below `count`, in an order in which neighbours are far apart.
pub(super) fn scattered(index: usize, count: usize) -> usize {
    const PRIME: usize = 7_919;
    index * PRIME % count
}

/// A step for each number below `count`.
pub(super) fn each<S: Into<Step>>(count: usize, step: impl Fn(usize) -> S) -> Vec<Step> {
    (0..count).map(step).map(Into::into).collect()
}

pub(super) fn put(key: Bytes, value: Bytes) -> Step {
    Rpc::Put(PutRequest { key, value, ..Default::default() }).into()
}

pub(super) fn one(number: usize) -> RangeRequest {
    RangeRequest { key: key(number), ..Default::default() }
}

pub(super) fn get(number: usize) -> Step {
    read(one(number), 1)
}

pub(super) fn all() -> RangeRequest {
    below(ITEMS)
}

pub(super) fn read(range: RangeRequest, keys: usize) -> Step {
    Call::Rpc(Rpc::Range(range)).expecting(keys)
}

/// Checks the number of keys.
pub(super) fn count(keys: usize) -> Step {
    read(RangeRequest { count_only: true, ..all() }, keys)
}

pub(super) fn delete(range: RangeRequest, prev_kv: bool, keys: usize) -> Step {
    let request = DeleteRangeRequest { key: range.key, range_end: range.range_end, prev_kv };
    Call::Rpc(Rpc::DeleteRange(request)).expecting(keys)
}

/// A transaction whose operations each read or write one key.
pub(super) fn txn(compare: Vec<Compare>, success: Vec<RequestOp>) -> Step {
    let keys = success.len();
    Call::Rpc(Rpc::Txn(TxnRequest { compare, success, failure: Vec::new() })).expecting(keys)
}

/// Holds if all keys in the range exist.
pub(super) fn exists(range: RangeRequest) -> Compare {
    Compare {
        result: compare::CompareResult::Greater.into(),
        target: compare::CompareTarget::Version.into(),
        target_union: Some(compare::TargetUnion::Version(0)),
        key: range.key,
        range_end: range.range_end,
    }
}

/// Transactions of [`BATCH`] operations. Each one that writes takes one revision.
pub(super) fn batches(operations: impl Iterator<Item = RequestOp>) -> Vec<Step> {
    Vec::from_iter(operations).chunks(BATCH).map(|it| txn(Vec::new(), it.to_vec())).collect()
}

/// Writes the first `keys` keys in scattered order.
pub(super) fn fill(keys: usize, value_bytes: usize) -> Vec<Step> {
    batches((0..keys).map(|i| calls::put(key(scattered(i, keys)), value(i, value_bytes))))
}

pub(super) fn grant(id: usize) -> Step {
    Rpc::LeaseGrant(LeaseGrantRequest { ttl: TTL_SECONDS, id: id as i64 }).into()
}

/// A watch that starts with the next revision, if `start_revision` is 0.
pub(super) fn watch(range: RangeRequest, start_revision: i64) -> WatchCreateRequest {
    let RangeRequest { key, range_end, .. } = range;
    WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
}

/// Watches all keys from the first revision on.
pub(super) fn replay(events: usize) -> Step {
    Call::Watch(vec![watch(all(), 1)]).expecting(events)
}

/// A command for which etcd has no counterpart.
pub(super) fn ours(tally: Tally, line: impl Into<String>, expected: usize) -> Step {
    Call::Tool { ours: tally.of(line), etcd: None }.expecting(expected)
}

/// A command for each system.
pub(super) fn tools(ours: Command, etcd: Command, expected: usize) -> Step {
    Call::Tool { ours, etcd: Some(etcd) }.expecting(expected)
}
