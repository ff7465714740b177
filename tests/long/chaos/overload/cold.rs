//! Short requests that make a node read many values from its files.
//!
//! Random requests hardly ever name many keys that exist, so these are built by hand.

use super::data::{Data, PREFIX, range_end};
use super::protobuf;
use crate::random::Random;
use prost::Message as _;
use raft_kv_etcd_api::etcdserverpb as pb;
use raft_kv_etcd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raft_kv_etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use raft_kv_etcd_api::etcdserverpb::request_op::Request;

/// The default limit on the length of a transaction.
const OPERATIONS_MAX: usize = 128;

/// A flood cycles through this many transactions, which together need more than a small cache.
const TRANSACTIONS: usize = 200;

/// What a transaction does with the stored values.
#[derive(Clone, Copy, Debug)]
pub(super) enum ColdWork {
    /// Compares the values of single keys, and then writes.
    Compare,
    /// Compares the values of a range, and then writes.
    CompareRange,
    /// Puts keys without changing their values, and asks for the previous ones.
    Keep,
    Get,
    Sort,
}

impl ColdWork {
    pub(super) const ALL: [Self; 5] =
        [Self::Compare, Self::CompareRange, Self::Keep, Self::Get, Self::Sort];

    /// The messages of a flood, for the method `Txn`.
    pub(super) fn messages(self, data: Data, random: &mut Random) -> Vec<Vec<u8>> {
        let count = random.pick(&[1, 10, 40, OPERATIONS_MAX]);
        // Keys that are far apart are in different blocks.
        let stride = random.pick(&[1, 61]);
        let message = |_| {
            let first = random.below(data.keys() as u64) as usize;
            let mut keys = Vec::from_iter((0..count).map(|step| data.key(first + step * stride)));
            keys.sort();
            keys.dedup();
            protobuf::framed(&self.transaction(keys).encode_to_vec())
        };
        (0..TRANSACTIONS).map(message).collect()
    }

    fn transaction(self, keys: Vec<String>) -> pb::TxnRequest {
        let marker = pb::PutRequest { key: format!("{PREFIX}cold").into(), ..Default::default() };
        let (compare, requests) = match self {
            Self::Compare => {
                let each = keys.into_iter().map(|key| is_not_empty(key, String::new()));
                (each.collect(), vec![Request::RequestPut(marker)])
            }
            Self::CompareRange => {
                let end = format!("{}\0", keys[keys.len() - 1]);
                (vec![is_not_empty(keys[0].clone(), end)], vec![Request::RequestPut(marker)])
            }
            Self::Keep => (Vec::new(), keys.into_iter().map(keep).collect()),
            Self::Get => (Vec::new(), keys.into_iter().map(get).collect()),
            Self::Sort => (Vec::new(), vec![sort(keys.len())]),
        };
        let success = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) });
        pb::TxnRequest { compare, success: success.collect(), failure: Vec::new() }
    }
}

fn is_not_empty(key: String, range_end: String) -> pb::Compare {
    pb::Compare {
        result: CompareResult::Greater.into(),
        target: CompareTarget::Value.into(),
        key: key.into(),
        range_end: range_end.into(),
        target_union: Some(TargetUnion::Value(Default::default())),
    }
}

fn keep(key: String) -> Request {
    let put = pb::PutRequest { key: key.into(), ..Default::default() };
    Request::RequestPut(pb::PutRequest { ignore_value: true, prev_kv: true, ..put })
}

fn get(key: String) -> Request {
    Request::RequestRange(pb::RangeRequest { key: key.into(), ..Default::default() })
}

fn sort(limit: usize) -> Request {
    Request::RequestRange(pb::RangeRequest {
        key: PREFIX.into(),
        range_end: range_end(PREFIX).into(),
        limit: limit as i64,
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Value.into(),
        ..Default::default()
    })
}
