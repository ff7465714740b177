//! Keeps the node's frames within the size that clients accept.

use raft_core::config::Limits;
use raft_core::error::Error;
use raft_core::request::{Reply, Request, Response};
use raft_core::store::command::{Read, Write};
use raft_core::store::range::{Item, KeyRange};
use raft_core::store::txn::{Delete, Op, OpResult, Txn, TxnResult};
use raft_core::store::watch::{KeyChange, WatchEvent, WatchResponse};
use raft_core::wire::CLIENT_FRAME_BYTES_MAX;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// The limit on the keys and values in a frame. The rest of the frame is for its other fields.
const CONTENT_BYTES_MAX: usize = CLIENT_FRAME_BYTES_MAX - (64 << 10);

/// An upper bound on the encoded size of an operation's result, without its items.
const RESULT_BYTES: usize = 40;

/// The response size to reserve for a request. A small request can return many keys.
pub(super) fn reserved_bytes(request: &Request, limits: &Limits) -> usize {
    let is_large = match request {
        Request::Read { read: Read::Txn(txn), .. }
        | Request::Write { write: Write::Txn(txn), .. } => returns_many_keys(txn),
        Request::Read { read: Read::Range(range), .. } => !matches!(range.keys, KeyRange::Key(_)),
        Request::Read { read: Read::Get { .. } | Read::Lease { keys: false, .. }, .. } => false,
        Request::Read { .. } => true,
        _ => false,
    };
    if is_large { limits.list_bytes_max } else { 0 }
}

fn returns_many_keys(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        Op::Range(range) => !matches!(range.keys, KeyRange::Key(_)),
        Op::Delete(Delete { keys, previous }) => *previous && !matches!(keys, KeyRange::Key(_)),
        Op::Put(_) => false,
        Op::Txn(nested) => returns_many_keys(nested),
    })
}

/// Whether the response fits into a frame. The work is bounded however large the response is.
pub(super) fn fits(response: &Response) -> bool {
    let mut bytes = 0;
    let mut add = |more| {
        bytes += more;
        bytes <= CONTENT_BYTES_MAX
    };
    response.as_ref().ok().is_none_or(|reply| measure(reply, &mut add))
}

/// The error that replaces a response that does not [fit](fits). Measuring and freeing a million
/// items would delay the replica, so another thread does that.
pub(super) async fn replace(response: Response, is_write: bool) -> Error {
    let replacement = spawn_blocking(move || match response {
        Ok(Reply::Txn(TxnResult { revision, succeeded, .. })) if is_write => {
            Error::ResultOmitted { revision, succeeded }
        }
        Ok(reply) => {
            let mut actual = 0;
            measure(&reply, &mut |bytes| {
                actual += bytes as u64;
                true
            });
            Error::TooLarge { limit: CONTENT_BYTES_MAX as u64, actual }
        }
        Err(error) => error,
    });
    replacement.await.unwrap_or(Error::OutcomeUnknown)
}

/// Passes the size of each part of the reply to `add`, for as long as that returns `true`.
fn measure(reply: &Reply, add: &mut impl FnMut(usize) -> bool) -> bool {
    match reply {
        Reply::Range(range) => range.items.iter().map(Item::size).all(add),
        Reply::Txn(txn) => measure_txn(txn, add),
        Reply::Lease(lease) => lease.keys.iter().all(|key| add(key.len() + 4)),
        Reply::Leases(leases) => add(leases.ids.len() * 10),
        // The store bounds pages.
        _ => true,
    }
}

fn measure_txn(txn: &TxnResult, add: &mut impl FnMut(usize) -> bool) -> bool {
    txn.results.iter().all(|result| {
        let items = match result {
            OpResult::Range(range) => &range.items[..],
            OpResult::Put { previous, .. } => previous.as_slice(),
            OpResult::Delete { previous, .. } => &previous[..],
            OpResult::Txn(nested) => return measure_txn(nested, add),
        };
        add(RESULT_BYTES) && items.iter().all(|item| add(item.size()))
    })
}

/// Splits off the changes that do not fit into one frame with those before them.
pub(super) fn split_off(response: &mut WatchResponse) -> Option<WatchResponse> {
    let WatchEvent::Changes { id, changes, partial } = &mut response.event else { return None };
    let mut bytes = 0;
    let overflows = |change: &Arc<KeyChange>| {
        bytes += change.item.size() + change.previous.as_ref().map_or(0, Item::size);
        bytes > CONTENT_BYTES_MAX
    };
    let at = changes.iter().position(overflows).filter(|at| *at > 0)?;
    let splits_revision = changes[at - 1].item.mod_revision == changes[at].item.mod_revision;
    let (changes, partial) = (changes.split_off(at), std::mem::replace(partial, splits_revision));
    let event = WatchEvent::Changes { id: *id, changes, partial };
    Some(WatchResponse { revision: response.revision, event })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_core::id::Revision;

    #[test]
    fn split_response_is_partial_only_within_a_revision() {
        let change = |revision| {
            let item = Item {
                key: "k".into(),
                value: Some(vec![0; 1_500 << 10].into()),
                create_revision: Revision(1),
                mod_revision: Revision(revision),
                version: 1,
                lease: None,
            };
            Arc::new(KeyChange { previous: Some(item.clone()), item })
        };
        let event =
            WatchEvent::Changes { id: 0, changes: [2, 3, 3].map(change).into(), partial: false };
        let (mut next, mut frames) = (Some(WatchResponse { revision: Revision(3), event }), vec![]);
        while let Some(mut response) = next {
            next = split_off(&mut response);
            let WatchEvent::Changes { changes, partial, .. } = response.event else { panic!() };
            frames.push((changes.len(), partial));
        }
        assert_eq!(frames, [(1, false), (1, true), (1, false)]);
    }
}
