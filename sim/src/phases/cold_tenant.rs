//! A tenant whose small requests cause much work: they compare, keep and sort large values, most of
//! which are cold. The other clients' values are too short to be charged as large ones.

use crate::checker::Check;
use crate::cluster::Cluster;
use crate::random::Random;
use crate::sometimes::Point;
use raft_kv_protocol::api::{
    Caller, Compare, KeyRange, Op, Put, Range, Read, Relation, SortBy, Target, Txn,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::SMALL_BYTES_MAX;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::Request;

const PREFIX: &str = "cold/";

/// The tenant has this many keys, and as many different values.
const KEYS: u64 = 4;

/// How many requests it sends at once.
const BURST: usize = 4;

/// Sends a few of the tenant's requests to `node`.
pub(crate) fn ask_for_cold_work(cluster: &mut Cluster, node: NodeId) -> Check {
    cluster.coverage.sometimes.hit(Point::ColdWorkRequested);
    for _ in 0..BURST {
        let request = random_request(&mut cluster.storage_random);
        cluster.call_directly(node, Caller::Node, request)?;
    }
    Ok(())
}

/// Stores a large value.
pub(super) fn put_large_value() -> Request {
    Txn::from(Op::Put(Put::new(key(0), value(0)))).into()
}

/// Reads that value.
pub(super) fn get_large_value() -> Request {
    Read::get(key(0)).into()
}

/// A write that no node can apply without that value.
pub(super) fn compare_large_value() -> Request {
    let compare = Compare {
        keys: KeyRange::Key(key(0)),
        relation: Relation::Equal,
        target: Target::Value(value(0)),
    };
    let success = vec![Op::Put(Put::new(key(1), Bytes::new()))];
    Txn { compare: vec![compare], success, failure: Vec::new() }.into()
}

fn key(number: u64) -> Bytes {
    format!("{PREFIX}{number}").into()
}

fn value(number: u64) -> Bytes {
    number.to_string().repeat(SMALL_BYTES_MAX + 1).into()
}

fn random_request(random: &mut Random) -> Request {
    let own_key = key(random.below(KEYS));
    let put = Put::new(own_key.clone(), value(random.below(KEYS)));
    match random.below(5) {
        0 | 1 => Txn::from(Op::Put(put)).into(),
        2 => Txn::from(Op::Put(Put { value: None, previous: true, ..put })).into(),
        3 => Read::Range(Range {
            sort_by: SortBy::Value,
            descending: random.chance(500_000),
            limit: random.pick(&[None, Some(1), Some(2)]),
            ..Range::new(KeyRange::Prefix(PREFIX.into()))
        })
        .into(),
        _ => {
            // Each nested transaction shows the result of one comparison.
            let mut success = Vec::from_iter((0..3).map(|_| random_comparison(&own_key, random)));
            success.push(Op::Put(Put::new(key(KEYS), Bytes::new())));
            Txn { compare: Vec::new(), success, failure: Vec::new() }.into()
        }
    }
}

fn random_comparison(key: &Bytes, random: &mut Random) -> Op {
    let compare = Compare {
        keys: KeyRange::Key(key.clone()),
        relation: random.pick(&[Relation::Equal, Relation::Greater, Relation::Less]),
        target: Target::Value(value(random.below(KEYS))),
    };
    Op::Txn(Txn { compare: vec![compare], success: Vec::new(), failure: Vec::new() })
}
