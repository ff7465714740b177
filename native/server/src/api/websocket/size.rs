//! Keeps the node's frames within the size that clients accept.

use crate::api::reply_size::{measure, total};
use raft_core::config::Limits;
use raft_core::error::Error;
use raft_core::request::{Reply, Request, Response};
use raft_core::store::command::{Read, Write};
use raft_core::store::range::{Item, KeyRange};
use raft_core::store::txn::{Delete, Op, Txn, TxnResult};
use raft_core::store::watch::{KeyChange, WatchEvent, WatchResponse};
use raft_core::wire::CLIENT_FRAME_BYTES_MAX;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// The limit on the keys and values in a frame. The rest of the frame is for its other fields.
const CONTENT_BYTES_MAX: usize = CLIENT_FRAME_BYTES_MAX - (64 << 10);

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
        Op::Put(_) | Op::Claim { .. } => false,
        Op::Txn(nested) => returns_many_keys(nested),
    })
}

/// The approximate size of the response, or `None` if it does not fit into a frame. The work is
/// bounded however large the response is.
pub(super) fn within_frame(response: &Response) -> Option<usize> {
    let mut bytes = 0;
    let mut add = |more| {
        bytes += more;
        bytes <= CONTENT_BYTES_MAX
    };
    let fits = response.as_ref().ok().is_none_or(|reply| measure(reply, &mut add));
    fits.then_some(bytes)
}

/// The error that replaces a response that does not [fit](within_frame). Measuring and freeing a
/// million items would delay the replica, so another thread does that.
pub(super) async fn replace(response: Response, is_write: bool) -> Error {
    let replacement = spawn_blocking(move || match response {
        Ok(Reply::Txn(TxnResult { revision, succeeded, .. })) if is_write => {
            Error::ResultOmitted { revision, succeeded }
        }
        Ok(reply) => {
            Error::TooLarge { limit: CONTENT_BYTES_MAX as u64, actual: total(&reply) as u64 }
        }
        Err(error) => error,
    });
    replacement.await.unwrap_or(Error::OutcomeUnknown)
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
