//! Recognizes locks and elections by their keys.
//!
//! As in etcd, each contender puts `NAME/LEASE` under its lease, with the lease's ID in hex. The
//! key with the lowest `create_revision` holds the lock or leads the election.

use super::client::Client;
use raft_kv_protocol::api::{KeyRange, Range, RangeResult, Read, SortBy};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::LeaseId;

/// How many contenders of a queue are read.
const CONTENDERS_MAX: u64 = 10;

/// The prefix `NAME/`, if `key` is that of a contender with this lease.
pub(super) fn queue_prefix(key: &Bytes, lease: LeaseId) -> Option<Bytes> {
    // etcd's clients print the ID as a signed number.
    let suffixes = [format!("/{:x}", lease.0), format!("/-{:x}", lease.0.wrapping_neg())];
    let name = suffixes.iter().find_map(|suffix| key.strip_suffix(suffix.as_bytes()))?;
    Some(key.slice(0..name.len() + 1))
}

/// Reads the holder and the first waiters in order, without their values.
pub(super) async fn read_queue(client: &Client, prefix: Bytes) -> Result<RangeResult, Error> {
    let range = Range {
        limit: Some(CONTENDERS_MAX),
        sort_by: SortBy::CreateRevision,
        keys_only: true,
        ..Range::new(KeyRange::Prefix(prefix))
    };
    client.read_range(Read::Range(range)).await
}
