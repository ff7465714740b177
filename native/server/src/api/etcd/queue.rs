//! The queue behind a lock or an election.
//!
//! Each contender puts the key `<name>/<lease in hex>` under its lease, and the key with the lowest
//! `create_revision` is at the front. etcd's client libraries use the same keys, so they exclude
//! the callers of the Lock and Election services and vice versa.

use super::backend::Backend;
use super::{convert, errors};
use crate::inbox::WatchStream;
use raft_core::bytes::Bytes;
use raft_core::id::Revision;
use raft_core::request::Consistency;
use raft_core::store::range::{Item, KeyRange, Range, RevisionBounds, SortBy};
use raft_core::store::txn::{Compare, Delete, Op, OpResult, Put, Relation, Target, Txn, TxnResult};
use raft_core::store::watch::{KeyChange, Watch, WatchEvent, WatchRequest};
use std::sync::Arc;
use tokio::sync::oneshot;
use tonic::Status;

/// The time to live in seconds of the lease for a caller that names none, as in etcd.
const DEFAULT_TTL: u64 = 60;

/// A caller that wants to reach the front of a queue.
pub(super) struct Contender {
    pub(super) name: Bytes,
    /// The lease of its key, or 0 for a new lease.
    pub(super) lease: i64,
    /// The value of its key. `None` leaves an existing key as it is.
    pub(super) value: Option<Bytes>,
    /// Whether the call has the metadata `hasleader`.
    pub(super) requires_leader: bool,
}

/// A contender's place in a queue.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) key: Bytes,
    pub(super) lease: i64,
    pub(super) create_revision: Revision,
    /// The store's revision when the call joined the queue.
    pub(super) joined_at: Revision,
    /// Whether this call created the key, rather than an earlier call with the same lease.
    is_new: bool,
}

/// The keys of the queue `name`.
pub(super) fn keys(name: &[u8]) -> KeyRange {
    KeyRange::Prefix([name, b"/"].concat().into())
}

/// Reads the key at the front of the queue `name`.
pub(super) fn front(name: &[u8]) -> Range {
    Range { limit: Some(1), sort_by: SortBy::CreateRevision, ..Range::new(keys(name)) }
}

/// Executes `op` if `key` was created at `create_revision`. Revision 0 means that it is absent.
pub(super) fn if_created_at(key: Bytes, create_revision: i64, op: Op) -> Txn {
    let target = Target::CreateRevision(create_revision);
    let compare = Compare { keys: KeyRange::Key(key), relation: Relation::Equal, target };
    Txn { compare: vec![compare], ..op.into() }
}

/// Deletes `key` if it was created at `create_revision`.
pub(super) fn leave(key: Bytes, create_revision: i64) -> Txn {
    let delete = Delete { keys: KeyRange::Key(key.clone()), previous: false };
    if_created_at(key, create_revision, Op::Delete(delete))
}

/// Waits until `contender` is at the front, and returns its place and a revision at which it was.
///
/// If the wait fails or the caller goes away, a key that this call created is deleted, because it
/// would block the queue for as long as its lease is renewed.
pub(super) async fn acquire(
    backend: &Backend,
    contender: Contender,
) -> Result<(Place, Revision), Status> {
    let (mut sender, receiver) = oneshot::channel();
    let backend = backend.clone();
    // A task, because the server drops the future of a call whose client has gone.
    tokio::spawn(async move {
        let (place, has_front) = match join(&backend, &contender).await {
            Ok(joined) => joined,
            Err(status) => return drop(sender.send(Err(status))),
        };
        let waited = tokio::select! {
            biased;
            () = sender.closed() => Err(Status::cancelled("the client has gone")),
            () = async {}, if has_front => Ok(place.joined_at),
            waited = wait_for_front(&backend, &contender.name, &place) => waited,
            status = backend.interrupted(contender.requires_leader) => Err(status),
        };
        match waited {
            Ok(revision) => {
                if sender.send(Ok((place.clone(), revision))).is_err() {
                    abandon(&backend, place).await;
                }
            }
            Err(status) => {
                abandon(&backend, place).await;
                let _ = sender.send(Err(status));
            }
        }
    });
    receiver.await.map_err(|_| errors::stopped())?.map_err(errors::as_unknown)
}

/// Puts the contender's key, unless it exists. Also returns whether the key is at the front.
async fn join(backend: &Backend, contender: &Contender) -> Result<(Place, bool), Status> {
    let lease = match contender.lease {
        0 => backend.grant(0, DEFAULT_TTL).await?.id.0.cast_signed(),
        lease => lease,
    };
    let sign = if lease < 0 { "-" } else { "" };
    let suffix = format!("/{sign}{:x}", lease.unsigned_abs());
    let key = Bytes::from([&contender.name[..], suffix.as_bytes()].concat());
    let value = contender.value.clone().unwrap_or_default();
    let put = Put { lease: convert::optional_lease(lease), ..Put::new(key.clone(), value.clone()) };
    let mut enqueue = if_created_at(key.clone(), 0, Op::Put(put.clone()));
    if contender.value.is_some() {
        let (keys, target) = (KeyRange::Key(key.clone()), Target::Value(value));
        let compare = vec![Compare { keys, relation: Relation::NotEqual, target }];
        enqueue.failure.push(Op::Txn(Txn { compare, ..Op::Put(put).into() }));
    }
    let reads = [Range::new(KeyRange::Key(key.clone())), front(&contender.name)].map(Op::Range);
    enqueue.success.extend(reads.clone());
    enqueue.failure.extend(reads);
    let result = backend.execute(enqueue, Consistency::Linearizable).await?;
    let has_new_value = matches!(result.results.first(), Some(OpResult::Txn(it)) if it.succeeded);
    // etcd replaces the value in a later step, and reports the revision before that.
    let joined_at = if has_new_value { result.revision.prev() } else { result.revision };
    let is_new = result.succeeded;
    let [Some(own), Some(first)] = first_items(result)? else {
        return Err(errors::unexpected_reply());
    };
    let create_revision = own.create_revision;
    let has_front = first.create_revision == create_revision;
    Ok((Place { key, lease, create_revision, joined_at, is_new }, has_front))
}

/// Waits until no older key is left. Watching only the nearest one wakes one waiter per release.
async fn wait_for_front(backend: &Backend, name: &[u8], place: &Place) -> Result<Revision, Status> {
    let own = KeyRange::Key(place.key.clone());
    let older = RevisionBounds { min: Revision(0), max: Some(place.create_revision.prev()) };
    let nearest = Range { descending: true, create_revision: older, ..front(name) };
    let success = vec![Op::Range(Range::new(own.clone())), Op::Range(nearest)];
    let reads = Txn { success, ..Txn::default() };
    loop {
        let result = backend.execute(reads.clone(), Consistency::Linearizable).await?;
        let revision = result.revision;
        let [current, nearest] = first_items(result)?;
        if current.is_none_or(|item| item.create_revision != place.create_revision) {
            return Err(Status::unknown("mutex: session is expired"));
        }
        let Some(nearest) = nearest else { return Ok(revision) };
        let deletes = [own.clone(), KeyRange::Key(nearest.key)]
            .map(|keys| Watch { no_puts: true, ..watch_after(keys, revision) });
        next_changes(&mut open_watches(backend, deletes).await).await?;
    }
}

async fn abandon(backend: &Backend, place: Place) {
    if place.is_new {
        // If this fails, the key ends with its lease.
        let delete = leave(place.key, place.create_revision.0.cast_signed());
        let _ = backend.execute(delete, Consistency::Linearizable).await;
    }
}

/// The first item of each of a transaction's two ranges.
fn first_items(result: TxnResult) -> Result<[Option<Item>; 2], Status> {
    let items = result.results.into_iter().filter_map(|result| match result {
        OpResult::Range(range) => Some(range.items.into_iter().next()),
        _ => None,
    });
    items.collect::<Vec<_>>().try_into().map_err(|_| errors::unexpected_reply())
}

/// Watches the changes to `keys` that a read at `revision` has not seen.
pub(super) fn watch_after(keys: KeyRange, revision: Revision) -> Watch {
    Watch { from_revision: Some(revision.next()), ..Watch::new(keys) }
}

pub(super) async fn open_watches<const N: usize>(
    backend: &Backend,
    watches: [Watch; N],
) -> WatchStream {
    let stream = backend.open_watch_stream().await;
    for (id, watch) in (0..).zip(watches) {
        stream.send(WatchRequest::Create { id, watch }).await;
    }
    stream
}

/// The next changes on `stream`, or `None` if some were compacted and the caller must read again.
pub(super) async fn next_changes(
    stream: &mut WatchStream,
) -> Result<Option<Vec<Arc<KeyChange>>>, Status> {
    loop {
        match stream.receive().await.ok_or_else(errors::stopped)?.event {
            WatchEvent::Changes { changes, .. } => return Ok(Some(changes)),
            WatchEvent::Compacted { .. } => return Ok(None),
            WatchEvent::Rejected { error, .. } | WatchEvent::Denied { error, .. } => {
                return Err(errors::status(error));
            }
            _ => {}
        }
    }
}
