//! Translates etcd's messages into those of our own protocol.

use crate::matrix::rpc::Rpc;
use raft_kv_client::*;
use raft_kv_etcd_api::etcdserverpb::compare::{CompareResult, TargetUnion};
use raft_kv_etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use raft_kv_etcd_api::etcdserverpb::{self as etcd, request_op};

/// The request that does the same as `rpc`, if there is one.
pub(super) fn request(rpc: &Rpc) -> Option<Request> {
    let lease = |id: i64| LeaseId(id as u64);
    let change = |change| Write::Auth(change).into();
    let query = |query| Read::Auth(query).into();
    let name = |name: &str| Name::from(name);
    Some(match rpc {
        Rpc::Range(it) => Request::Read {
            read: Read::Range(range(it)),
            consistency: if it.serializable { Consistency::Local } else { Default::default() },
        },
        Rpc::Put(it) => Txn::from(put(it)).into(),
        Rpc::DeleteRange(it) => {
            let delete = Delete { keys: keys(&it.key, &it.range_end), previous: it.prev_kv };
            Txn::from(Op::Delete(delete)).into()
        }
        Rpc::Txn(it) => txn(it)?.into(),
        Rpc::Compact(it) => Write::Compact { revision: Revision(it.revision as u64) }.into(),
        Rpc::LeaseGrant(it) => {
            Write::Grant { id: (it.id != 0).then(|| lease(it.id)), ttl: it.ttl as u64 }.into()
        }
        Rpc::LeaseRevoke(it) => Write::Revoke { id: lease(it.id) }.into(),
        Rpc::LeaseKeepAlive(it) => Write::KeepAlive { id: lease(it.id) }.into(),
        Rpc::LeaseTimeToLive(it) => Read::Lease { id: lease(it.id), keys: it.keys }.into(),
        Rpc::LeaseLeases(_) => Read::Leases.into(),
        Rpc::Status(_) => Request::Status,
        Rpc::HashKV(it) => Read::Hash { revision: revision(it.revision) }.into(),
        Rpc::MoveLeader(it) => Request::Transfer { to: Some(NodeId(it.target_id)) },
        Rpc::AuthStatus(_) => query(AuthQuery::Status),
        Rpc::UserGet(it) => query(AuthQuery::User(name(&it.name))),
        Rpc::UserList(_) => query(AuthQuery::Users),
        Rpc::RoleGet(it) => query(AuthQuery::Role(name(&it.role))),
        Rpc::RoleList(_) => query(AuthQuery::Roles),
        // Our clients hash a password themselves, so the nodes' CPU time would not show its cost.
        Rpc::UserAdd(it) if it.password.is_empty() => {
            change(AuthChange::AddUser { user: name(&it.name), password_hash: None })
        }
        Rpc::UserDelete(it) => change(AuthChange::DeleteUser { user: name(&it.name) }),
        Rpc::UserGrantRole(it) => {
            change(AuthChange::GrantRole { user: name(&it.user), role: name(&it.role) })
        }
        Rpc::UserRevokeRole(it) => {
            change(AuthChange::RevokeRole { user: name(&it.name), role: name(&it.role) })
        }
        Rpc::RoleAdd(it) => change(AuthChange::AddRole { role: name(&it.name) }),
        Rpc::RoleDelete(it) => change(AuthChange::DeleteRole { role: name(&it.role) }),
        Rpc::RoleGrantPermission(it) => {
            let keys = it.perm.as_ref().map(|it| keys(&it.key, &it.range_end))?;
            let permission = Permission { access: Access::ReadWrite, keys };
            change(AuthChange::GrantPermission { role: name(&it.name), permission })
        }
        Rpc::RoleRevokePermission(it) => {
            let keys = keys(&it.key, &it.range_end);
            change(AuthChange::RevokePermission { role: name(&it.role), keys })
        }
        _ => return None,
    })
}

/// Counts a reply in the way that [`Rpc::count`] counts etcd's response.
pub(super) fn count(rpc: &Rpc, reply: Reply) -> usize {
    let keys = |result: &OpResult| match result {
        OpResult::Range(range) => range.items.len(),
        OpResult::Delete { deleted, .. } => *deleted as usize,
        _ => 1,
    };
    match (rpc, reply) {
        (Rpc::Range(it), Reply::Range(range)) if it.count_only => range.count as usize,
        (_, Reply::Range(range)) => range.items.len(),
        (_, Reply::Txn(txn)) => txn.results.iter().map(keys).sum(),
        (_, Reply::Lease(lease)) => lease.keys.len().max((lease.remaining > 0).into()),
        (_, Reply::Leases(leases)) => leases.ids.len(),
        (_, Reply::Status(status)) => status.leader.is_some().into(),
        (_, Reply::Auth(AuthInfo::Names(names))) => names.len(),
        (_, Reply::Auth(AuthInfo::Permissions(permissions))) => permissions.len(),
        _ => 1,
    }
}

pub(super) fn keys(key: &[u8], end: &[u8]) -> KeyRange {
    let start = Bytes::copy_from_slice(key);
    let prefix = KeyRange::Prefix(start.clone());
    match end {
        [] => KeyRange::Key(start),
        _ if prefix.end().as_deref() == Some(end) => prefix,
        _ => KeyRange::Between { start, end: Bytes::copy_from_slice(end) },
    }
}

pub(super) fn range(it: &etcd::RangeRequest) -> Range {
    let bounds = |min, max| RevisionBounds { min: Revision(min as u64), max: revision(max) };
    Range {
        revision: revision(it.revision),
        limit: (it.limit > 0).then_some(it.limit as u64),
        sort_by: match it.sort_target() {
            SortTarget::Key => SortBy::Key,
            SortTarget::Version => SortBy::Version,
            SortTarget::Create => SortBy::CreateRevision,
            SortTarget::Mod => SortBy::ModRevision,
            SortTarget::Value => SortBy::Value,
        },
        descending: it.sort_order() == SortOrder::Descend,
        keys_only: it.keys_only,
        count_only: it.count_only,
        mod_revision: bounds(it.min_mod_revision, it.max_mod_revision),
        create_revision: bounds(it.min_create_revision, it.max_create_revision),
        ..Range::new(keys(&it.key, &it.range_end))
    }
}

/// The range, if it has none of the options that the HTTP API and `raft-cli` lack.
pub(super) fn plain_range(it: &etcd::RangeRequest) -> Option<Range> {
    let range = range(it);
    let Range { revision, limit, keys_only, .. } = range;
    let plain = Range { revision, limit, keys_only, ..Range::new(range.keys.clone()) };
    (range == plain).then_some(range)
}

/// Translates a transaction with puts, ranges and comparisons of versions.
pub(super) fn txn(it: &etcd::TxnRequest) -> Option<Txn> {
    let compare = |it: &etcd::Compare| {
        let Some(TargetUnion::Version(version)) = it.target_union else { return None };
        let relation = match it.result() {
            CompareResult::Equal => Relation::Equal,
            CompareResult::NotEqual => Relation::NotEqual,
            CompareResult::Greater => Relation::Greater,
            CompareResult::Less => Relation::Less,
        };
        Some(Compare {
            keys: keys(&it.key, &it.range_end),
            relation,
            target: Target::Version(version),
        })
    };
    let operation = |it: &etcd::RequestOp| match it.request.as_ref()? {
        request_op::Request::RequestPut(it) => Some(put(it)),
        request_op::Request::RequestRange(it) => Some(Op::Range(range(it))),
        _ => None,
    };
    Some(Txn {
        compare: it.compare.iter().map(compare).collect::<Option<_>>()?,
        success: it.success.iter().map(operation).collect::<Option<_>>()?,
        failure: it.failure.iter().map(operation).collect::<Option<_>>()?,
    })
}

pub(super) fn watch(it: &etcd::WatchCreateRequest) -> Watch {
    let from_revision = revision(it.start_revision);
    Watch { from_revision, previous: it.prev_kv, ..Watch::new(keys(&it.key, &it.range_end)) }
}

/// A key or a value of the scenes, which are all text.
pub(super) fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).expect("the scenes use only text")
}

fn put(it: &etcd::PutRequest) -> Op {
    let put = Put::new(Bytes::copy_from_slice(&it.key), Bytes::copy_from_slice(&it.value));
    Op::Put(Put { lease: (it.lease != 0).then_some(LeaseId(it.lease as u64)), ..put })
}

fn revision(revision: i64) -> Option<Revision> {
    (revision > 0).then_some(Revision(revision as u64))
}
