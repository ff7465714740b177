//! Bounds the memory of large replies by building them one at a time.
//!
//! A reply takes many times its encoded size until it is encoded, and its size is unknown until it
//! is built. A large reply is therefore built during the node's only [`Turn`], which lasts until
//! the reply is encoded and counts against the budget for buffers. A read first runs with a low
//! limit on its keys, so that it waits for the turn only if its reply really is large.

use crate::api::{Api, reply_size};
use raft_core::error::Error;
use raft_core::request::{Reply, Response};
use raft_core::store::command::{Read, Write};
use raft_core::store::range::{KeyRange, Range, RangeResult};
use raft_core::store::txn::{Delete, Op, OpResult, Txn, TxnResult};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

/// A reply is large if its ranges have more keys than this.
const SMALL_KEYS_MAX: u64 = 1_024;

/// A reply is also large above this size in bytes. One key with its value is smaller.
const SMALL_BYTES_MAX: usize = 2 << 20;

/// How long a request waits for the turn before it is refused.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);

const OVERLOADED: Error = Error::Overloaded { retry_after_ms: 1_000 };

/// The right to hold a large reply that is not charged. It ends when the last clone is dropped.
#[derive(Clone, Debug)]
pub(super) struct Turn {
    _permit: Arc<OwnedSemaphorePermit>,
}

/// A reply for which the budget has room, with the turn if the reply is large.
pub(super) type Admitted = (Reply, Option<Turn>);

/// Executes `read` through `call`, a second time if the reply is large or there is no room for it.
///
/// # Errors
/// The error of `call`, [`Error::TooLarge`] if the reply exceeds the whole budget, or
/// [`Error::Overloaded`] if the wait times out.
pub(super) async fn read<F: Future<Output = Response>>(
    api: &Api,
    read: Read,
    call: impl Fn(Read) -> F,
) -> Result<Admitted, Error> {
    if let Some((attempt, limit)) = first_attempt(&read) {
        let reply = call(attempt).await?;
        let bytes = reply_size::total(&reply);
        let is_complete = !limit.is_some_and(|limit| is_cut_off(&reply, limit));
        if is_complete && bytes <= SMALL_BYTES_MAX && api.limits.has_room(bytes) {
            return Ok((reply, None));
        }
    }
    let turn = take_turn(api).await?;
    let reply = call(read).await?;
    wait_for_room(api, &reply).await?;
    Ok((reply, Some(turn)))
}

/// Executes `write` through `call`. A write cannot be repeated, so it waits for the turn whenever
/// it may return many keys.
///
/// # Errors
/// The error of `call`, [`Error::Overloaded`] if the write was not executed, or
/// [`Error::ResultOmitted`] if it was, but there is no room for the reply.
pub(super) async fn write<F: Future<Output = Response>>(
    api: &Api,
    write: Write,
    call: impl FnOnce(Write) -> F,
) -> Result<Admitted, Error> {
    let mut turn = if write_may_be_large(&write) { Some(take_turn(api).await?) } else { None };
    let reply = call(write).await?;
    if let Reply::Txn(TxnResult { revision, succeeded, .. }) = reply {
        let omitted = |_| Error::ResultOmitted { revision, succeeded };
        if turn.is_none() && reply_size::total(&reply) > SMALL_BYTES_MAX {
            turn = Some(take_turn(api).await.map_err(omitted)?);
        }
        wait_for_room(api, &reply).await.map_err(omitted)?;
    }
    Ok((reply, turn))
}

/// Whether the reply to `read` can have many keys or leases.
pub(super) fn read_may_be_large(read: &Read) -> bool {
    match read {
        Read::Range(range) => range_keys_max(range) > SMALL_KEYS_MAX,
        Read::Txn(txn) => sum(txn, keys_max) > SMALL_KEYS_MAX,
        Read::Lease { keys: true, .. } | Read::Leases => true,
        _ => false,
    }
}

/// Whether the reply to `write` can have many keys.
pub(super) fn write_may_be_large(write: &Write) -> bool {
    matches!(write, Write::Txn(txn) if sum(txn, keys_max) > SMALL_KEYS_MAX)
}

async fn take_turn(api: &Api) -> Result<Turn, Error> {
    match timeout(TURN_TIMEOUT, api.large_reply.clone().acquire_owned()).await {
        Ok(Ok(permit)) => Ok(Turn { _permit: Arc::new(permit) }),
        _ => Err(OVERLOADED),
    }
}

async fn wait_for_room(api: &Api, reply: &Reply) -> Result<(), Error> {
    let (memory, limit) = (reply_size::memory(reply), api.limits.capacity().buffer_bytes_max);
    if memory > limit {
        return Err(Error::TooLarge { limit: limit as u64, actual: memory as u64 });
    }
    let room = api.limits.wait_for_room(reply_size::total(reply));
    timeout(api.node.inbox.timing().request_timeout, room).await.map_err(|_| OVERLOADED)
}

/// A form of `read` that returns few keys, and the limit that was put on its ranges, if any.
/// Returns `None` if `read` has no such form.
fn first_attempt(read: &Read) -> Option<(Read, Option<u64>)> {
    let mut attempt = read.clone();
    if !read_may_be_large(read) {
        return Some((attempt, None));
    }
    let limit = match &mut attempt {
        Read::Range(range) => *range.limit.insert(SMALL_KEYS_MAX),
        Read::Txn(txn) => {
            let ranges = sum(txn, |op| keys_max(op).min(1));
            let limit = SMALL_KEYS_MAX.div_ceil(ranges.max(1));
            limit_ranges(txn, limit);
            limit
        }
        _ => return None,
    };
    Some((attempt, Some(limit)))
}

fn limit_ranges(txn: &mut Txn, limit: u64) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match op {
            Op::Range(range) if range_keys_max(range) > limit => range.limit = Some(limit),
            Op::Txn(nested) => limit_ranges(nested, limit),
            _ => {}
        }
    }
}

/// Whether a range in `reply` has ended at `limit` keys although it has more.
fn is_cut_off(reply: &Reply, limit: u64) -> bool {
    fn any_range(txn: &TxnResult, test: &impl Fn(&RangeResult) -> bool) -> bool {
        txn.results.iter().any(|result| match result {
            OpResult::Range(range) => test(range),
            OpResult::Txn(nested) => any_range(nested, test),
            OpResult::Put { .. } | OpResult::Delete { .. } | OpResult::Claim => false,
        })
    }
    let test = |range: &RangeResult| range.more && range.items.len() as u64 == limit;
    match reply {
        Reply::Range(range) => test(range),
        Reply::Txn(txn) => any_range(txn, &test),
        _ => false,
    }
}

/// Adds up `count` over the operations in all branches of `txn`.
fn sum(txn: &Txn, count: fn(&Op) -> u64) -> u64 {
    let each = |op: &Op| if let Op::Txn(nested) = op { sum(nested, count) } else { count(op) };
    txn.success.iter().chain(&txn.failure).map(each).fold(0, u64::saturating_add)
}

/// The most keys that `op` can return. Single keys do not count, because the size of the request
/// bounds their number.
fn keys_max(op: &Op) -> u64 {
    match op {
        Op::Range(range) => range_keys_max(range),
        Op::Delete(Delete { keys, previous: true }) if !matches!(keys, KeyRange::Key(_)) => {
            u64::MAX
        }
        _ => 0,
    }
}

fn range_keys_max(range: &Range) -> u64 {
    let is_bounded = range.count_only || matches!(range.keys, KeyRange::Key(_));
    if is_bounded { 0 } else { range.limit.unwrap_or(u64::MAX) }
}
