//! Estimates the size of a reply before it is encoded.

use raft_core::request::Reply;
use raft_core::store::range::Item;
use raft_core::store::txn::{OpResult, TxnResult};

/// An upper bound on the encoded size of an operation's result, without its items.
const RESULT_BYTES: usize = 40;

/// The least memory that a part of a reply takes before it is encoded, in bytes.
const PART_BYTES_MIN: usize = 128;

/// Like [`total`], but allows for small items, which take more memory than their encoding.
pub(super) fn memory(reply: &Reply) -> usize {
    let mut total = 0;
    measure(reply, &mut |bytes| {
        total += bytes.max(PART_BYTES_MIN);
        true
    });
    total
}

/// The approximate size of the reply's keys, values and lists in bytes.
pub(super) fn total(reply: &Reply) -> usize {
    let mut total = 0;
    measure(reply, &mut |bytes| {
        total += bytes;
        true
    });
    total
}

/// Passes the size of each part of the reply to `add`, for as long as that returns `true`.
pub(super) fn measure(reply: &Reply, add: &mut impl FnMut(usize) -> bool) -> bool {
    match reply {
        Reply::Item(item) => add(item.size()),
        Reply::Page { items, .. } => items.iter().map(Item::size).all(add),
        Reply::History(history) => history.items.iter().map(Item::size).all(add),
        Reply::Range(range) => range.items.iter().map(Item::size).all(add),
        Reply::Txn(txn) => measure_txn(txn, add),
        Reply::Lease(lease) => lease.keys.iter().all(|key| add(key.len() + 4)),
        Reply::Leases(leases) => add(leases.ids.len() * 10),
        _ => true,
    }
}

fn measure_txn(txn: &TxnResult, add: &mut impl FnMut(usize) -> bool) -> bool {
    txn.results.iter().all(|result| {
        let items = match result {
            OpResult::Range(range) => &range.items[..],
            OpResult::Put { previous, .. } => previous.as_slice(),
            OpResult::Delete { previous, .. } => &previous[..],
            OpResult::Claim => &[],
            OpResult::Txn(nested) => return measure_txn(nested, add),
        };
        add(RESULT_BYTES) && items.iter().all(|item| add(item.size()))
    })
}
