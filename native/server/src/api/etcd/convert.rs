//! Translates between etcd's messages and the store's types.
//!
//! Requests are checked in the order in which etcd checks them, because the first fault decides
//! the error.

pub(super) use raft_kv_backup::etcd_messages::{copied, key_range, key_value, numbers, shared};

use super::errors::{self, invalid};
use raft_kv_etcd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raft_kv_etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use raft_kv_etcd_api::etcdserverpb::{self as pb, ResponseHeader, request_op, response_op};
use raft_kv_protocol::api::{
    Compare, Delete, Item, KeyRange, Op, OpResult, Put, Range, RangeResult, Relation,
    RevisionBounds, SortBy, Target, Txn, TxnResult,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{LeaseId, Revision};
use tonic::Status;

/// A revision, or `None` for 0 and below.
pub(super) fn revision(revision: i64) -> Option<Revision> {
    (revision > 0).then_some(Revision(revision.cast_unsigned()))
}

pub(super) fn lease_id(id: i64) -> LeaseId {
    LeaseId(id.cast_unsigned())
}

/// A lease, or `None` for 0.
pub(super) fn optional_lease(id: i64) -> Option<LeaseId> {
    (id != 0).then_some(lease_id(id))
}

pub(super) fn key(key: &[u8]) -> Result<Bytes, Status> {
    if key.is_empty() { Err(invalid("key is not provided")) } else { Ok(copied(key)) }
}

pub(super) fn keys(start: &[u8], range_end: &[u8]) -> Result<KeyRange, Status> {
    Ok(key_range(key(start)?, range_end))
}

pub(super) fn range(request: &pb::RangeRequest) -> Result<Range, Status> {
    let keys = keys(&request.key, &request.range_end)?;
    let (Ok(order), Ok(target)) =
        (SortOrder::try_from(request.sort_order), SortTarget::try_from(request.sort_target))
    else {
        return Err(invalid("invalid sort option"));
    };
    // A negative maximum admits nothing.
    let bounds = |min, max| RevisionBounds {
        min: revision(min).unwrap_or_default(),
        max: (max != 0).then(|| revision(max).unwrap_or_default()),
    };
    Ok(Range {
        keys,
        revision: revision(request.revision),
        limit: (request.limit > 0).then_some(request.limit.cast_unsigned()),
        sort_by: match target {
            SortTarget::Key => SortBy::Key,
            SortTarget::Version => SortBy::Version,
            SortTarget::Create => SortBy::CreateRevision,
            SortTarget::Mod => SortBy::ModRevision,
            SortTarget::Value => SortBy::Value,
        },
        descending: order == SortOrder::Descend,
        keys_only: request.keys_only,
        count_only: request.count_only,
        bytes_max: None,
        skip_count: false,
        mod_revision: bounds(request.min_mod_revision, request.max_mod_revision),
        create_revision: bounds(request.min_create_revision, request.max_create_revision),
    })
}

pub(super) fn put(request: &pb::PutRequest) -> Result<Put, Status> {
    let key = key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(invalid("value is provided"));
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(invalid("lease is provided"));
    }
    Ok(Put {
        key,
        value: (!request.ignore_value).then(|| copied(&request.value)),
        lease: optional_lease(request.lease),
        keep_lease: request.ignore_lease,
        previous: request.prev_kv,
    })
}

pub(super) fn delete(request: &pb::DeleteRangeRequest) -> Result<Delete, Status> {
    Ok(Delete { keys: keys(&request.key, &request.range_end)?, previous: request.prev_kv })
}

fn compare(compare: &pb::Compare) -> Result<Compare, Status> {
    let keys = keys(&compare.key, &compare.range_end)?;
    let (Ok(result), Ok(target)) =
        (CompareResult::try_from(compare.result), CompareTarget::try_from(compare.target))
    else {
        return Err(Status::invalid_argument(
            "a comparison has an unknown result or target; use one that etcd 3.5 defines",
        ));
    };
    let relation = match result {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    };
    let target = match (target, &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(it))) => Target::Version(*it),
        (CompareTarget::Version, _) => Target::Version(0),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(it))) => {
            Target::CreateRevision(*it)
        }
        (CompareTarget::Create, _) => Target::CreateRevision(0),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(it))) => Target::ModRevision(*it),
        (CompareTarget::Mod, _) => Target::ModRevision(0),
        (CompareTarget::Value, Some(TargetUnion::Value(it))) => Target::Value(copied(it)),
        (CompareTarget::Value, _) => Target::Value(Bytes::new()),
        (CompareTarget::Lease, Some(TargetUnion::Lease(it))) => Target::Lease(lease_id(*it)),
        (CompareTarget::Lease, _) => Target::Lease(LeaseId::NONE),
    };
    Ok(Compare { keys, relation, target })
}

/// Translates a transaction whose lists may have `limit` entries each. `is_compacted` says whether
/// the store has ever been compacted.
pub(super) fn txn(
    request: &pb::TxnRequest,
    limit: usize,
    is_compacted: bool,
) -> Result<Txn, Status> {
    let longest = request.compare.len().max(request.success.len()).max(request.failure.len());
    let left =
        limit.checked_sub(longest).ok_or_else(|| errors::status(Error::TooManyOperations))?;
    let operation = |operation: &pb::RequestOp| match &operation.request {
        // In a transaction, etcd compares a negative revision with the compacted one and fails.
        Some(request_op::Request::RequestRange(request))
            if request.revision < 0 && is_compacted =>
        {
            Ok(Op::Range(Range { revision: Some(Revision(0)), ..range(request)? }))
        }
        Some(request_op::Request::RequestRange(request)) => range(request).map(Op::Range),
        Some(request_op::Request::RequestPut(request)) => put(request).map(Op::Put),
        Some(request_op::Request::RequestDeleteRange(request)) => delete(request).map(Op::Delete),
        Some(request_op::Request::RequestTxn(request)) => {
            txn(request, left, is_compacted).map(Op::Txn)
        }
        None => Err(invalid("key not found")),
    };
    Ok(Txn {
        compare: request.compare.iter().map(compare).collect::<Result<_, _>>()?,
        success: request.success.iter().map(operation).collect::<Result<_, _>>()?,
        failure: request.failure.iter().map(operation).collect::<Result<_, _>>()?,
    })
}

pub(super) fn range_response(
    header: Option<ResponseHeader>,
    result: RangeResult,
) -> pb::RangeResponse {
    let kvs = result.items.into_iter().map(key_value).collect();
    pb::RangeResponse { header, kvs, more: result.more, count: result.count.cast_signed() }
}

pub(super) fn delete_response(
    header: Option<ResponseHeader>,
    deleted: u64,
    previous: Vec<Item>,
) -> pb::DeleteRangeResponse {
    let prev_kvs = previous.into_iter().map(key_value).collect();
    pb::DeleteRangeResponse { header, deleted: deleted.cast_signed(), prev_kvs }
}

pub(super) fn txn_response(header: Option<ResponseHeader>, result: TxnResult) -> pb::TxnResponse {
    let responses = result.results.into_iter().map(operation_response).collect();
    pb::TxnResponse { header, succeeded: result.succeeded, responses }
}

/// The header of an operation has only a revision, and that of a nested transaction is empty.
fn operation_response(result: OpResult) -> pb::ResponseOp {
    use response_op::Response::{ResponseDeleteRange, ResponsePut, ResponseRange, ResponseTxn};
    let header = |Revision(revision)| {
        Some(ResponseHeader { revision: revision.cast_signed(), ..ResponseHeader::default() })
    };
    let response = match result {
        OpResult::Range(result) => ResponseRange(range_response(header(result.revision), result)),
        OpResult::Put { revision, previous } => {
            let prev_kv = previous.map(key_value);
            ResponsePut(pb::PutResponse { header: header(revision), prev_kv })
        }
        OpResult::Delete { revision, deleted, previous } => {
            ResponseDeleteRange(delete_response(header(revision), deleted, previous))
        }
        // etcd's API has no such operation.
        OpResult::Claim => return pb::ResponseOp::default(),
        OpResult::Txn(result) => ResponseTxn(txn_response(header(Revision(0)), result)),
    };
    pb::ResponseOp { response: Some(response) }
}
