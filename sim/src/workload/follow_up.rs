//! The requests with which a client relies on an acknowledgement. They go to a leader that has just
//! been elected, and may not have applied the acknowledged entry yet.

use crate::checker::LOCK_NAME;
use crate::random::Random;
use crate::sometimes::Point;
use crate::workload::access;
use raft_kv_consensus::Change;
use raft_kv_protocol::api::{AuthChange, Caller, KeyRange, Name, Op, Put, Range, Read, Txn, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::lock::{Place, Tenure};
use raft_kv_protocol::id::{LeaseId, NodeId, Revision};
use raft_kv_protocol::request::{Reply, Request};
use raft_kv_store::auth::Auth;

/// The kind of a successful request, as the point that a fault right after it reaches.
pub(crate) fn kind_of(request: &Request) -> Option<Point> {
    Some(match request {
        Request::Write { write, .. } => match write {
            Write::Grant { .. } => Point::FaultAfterGrant,
            Write::KeepAlive { .. } | Write::KeepAliveBatch(_) => Point::FaultAfterRenewal,
            Write::Revoke { .. } | Write::RevokeOwned(_) => Point::FaultAfterRevoke,
            Write::Compact { .. } => Point::FaultAfterCompaction,
            Write::Auth(change) if loser(change).is_some() => Point::FaultAfterLossOfAccess,
            Write::Auth(_) => Point::FaultAfterAuthChange,
            Write::Raise(_) | Write::Disarm(_) => Point::FaultAfterAlarm,
            _ => Point::FaultAfterWrite,
        },
        Request::Read { .. } => Point::FaultAfterRead,
        Request::Change { dry_run: false, .. } => Point::FaultAfterChange,
        Request::Transfer { .. } => Point::FaultAfterTransfer,
        Request::Finalize { .. } => Point::FaultAfterFinalize,
        Request::Change { .. } | Request::Status | Request::LogExcerpt { .. } => return None,
    })
}

/// The requests whose results depend on `reply`, from a node that has these users.
pub(crate) fn after_reply(
    (caller, request): (&Caller, &Request),
    reply: &Reply,
    auth: &Auth,
    random: &mut Random,
) -> Vec<(Caller, Request)> {
    let mut requests = match (request, reply) {
        (Request::Write { write: Write::Auth(change), .. }, _) => {
            return as_users(loser(change), auth, random);
        }
        (Request::Read { read, .. }, _) => vec![read.clone().into()],
        (Request::Finalize { .. }, _) => vec![request.clone(), Read::LeaseUsage.into()],
        (Request::Write { write: Write::Compact { revision }, .. }, _) => {
            let again = Write::Compact { revision: *revision }.into();
            vec![read(Some(revision.prev())), read(Some(*revision)), again]
        }
        (Request::Write { write: Write::Revoke { id }, .. }, _) => with_lease(*id),
        (_, Reply::Lease(lease)) => with_lease(lease.id),
        (_, Reply::Txn(txn)) => {
            vec![
                read(None),
                read(Some(txn.revision)),
                Write::Compact { revision: txn.revision }.into(),
            ]
        }
        _ => vec![read(None), put("b", None).into()],
    };
    // The response may have been lost in the fault, so that the client retries.
    if let Request::Write { session: Some(_), .. } = request {
        requests.push(request.clone());
    }
    requests.into_iter().map(|request| (caller.clone(), request)).collect()
}

/// The requests of a client that has been told that it holds the lock.
pub(crate) fn after_lock(place: &Place) -> Vec<(Caller, Request)> {
    let fenced = Txn { compare: vec![place.guard()], ..put("b", None) };
    [fenced.into(), Tenure::read(LOCK_NAME)].map(|request| (Caller::Node, request)).into()
}

/// The requests of a client whose watch has delivered `revision`.
pub(crate) fn after_change(revision: Revision) -> Vec<(Caller, Request)> {
    [None, Some(revision)].map(|revision| (Caller::Node, read(revision))).into()
}

fn with_lease(id: LeaseId) -> Vec<Request> {
    let (info, renewal) = (Read::Lease { id, keys: true }, Write::KeepAlive { id });
    vec![info.into(), Read::Leases.into(), renewal.into(), put("b", Some(id)).into()]
}

/// The user who loses access by this change.
fn loser(change: &AuthChange) -> Option<&Name> {
    match change {
        AuthChange::DeleteUser { user } | AuthChange::RevokeRole { user, .. } => Some(user),
        _ => None,
    }
}

/// Requests that need each kind of permission, from `user` and from random callers.
fn as_users(user: Option<&Name>, auth: &Auth, random: &mut Random) -> Vec<(Caller, Request)> {
    let mut requests = Vec::new();
    let mut first = user.map(|name| Caller::User { name: name.clone(), password_revision: None });
    for _ in 0..5 {
        let caller = first.take().unwrap_or_else(|| access::caller(auth, random));
        let key = random.pick(&["a", "b", "c"]);
        let preview = Request::Change { change: Change::Remove(NodeId(1)), dry_run: true };
        let finalize = Request::Finalize { version: 0 };
        let all = [Read::get(key.into()).into(), put(key, None).into(), preview, finalize];
        requests.extend(all.map(|request| (caller.clone(), request)));
    }
    requests
}

fn read(revision: Option<Revision>) -> Request {
    let all = Range::new(KeyRange::Prefix(Bytes::new()));
    Read::Range(Range { revision, limit: Some(16), ..all }).into()
}

fn put(key: &'static str, lease: Option<LeaseId>) -> Txn {
    Op::Put(Put { lease, ..Put::new(key.into(), "again".into()) }).into()
}
