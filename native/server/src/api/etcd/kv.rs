//! The KV service.

use super::backend::{Answer, Backend, respond};
use super::{convert, errors};
use crate::api::large_replies::Turn;
use raft_core::error::Error;
use raft_core::request::{Consistency, Reply};
use raft_core::store::command::{Condition, Read, Write};
use raft_core::store::range::KeyRange;
use raft_core::store::txn::{Delete, Op, OpResult, Put};
use raft_etcd_api::etcdserverpb::kv_server::Kv;
use raft_etcd_api::etcdserverpb::{self as pb, request_op};
use std::sync::atomic::Ordering;
use tonic::{Request, Response};

#[tonic::async_trait]
impl Kv for Backend {
    async fn range(&self, request: Request<pb::RangeRequest>) -> Answer<pb::RangeResponse> {
        let request = request.into_inner();
        let range = convert::range(&request)?;
        let read = self.try_read(Read::Range(range), consistency(request.serializable)).await;
        let (Reply::Range(result), turn) = read.map_err(|error| self.read_status(error))? else {
            return Err(errors::unexpected_reply());
        };
        Ok(respond(convert::range_response(self.header(result.revision), result), turn))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Answer<pb::PutResponse> {
        let put = convert::put(&request.into_inner())?;
        let lease = put.lease;
        let result = match (self.write_one(Op::Put(put)).await, lease) {
            // If key and lease are both missing, etcd reports the lease, unlike in a transaction.
            (Err(Error::NotFound), Some(id)) => {
                self.read(Read::Lease { id, keys: false }, Consistency::Linearizable).await?;
                Err(Error::NotFound)
            }
            (result, _) => result,
        };
        let (Some(OpResult::Put { revision, previous }), _) = result.map_err(errors::status)?
        else {
            return Err(errors::unexpected_reply());
        };
        let prev_kv = previous.map(convert::key_value);
        Ok(Response::new(pb::PutResponse { header: self.header(revision), prev_kv }))
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Answer<pb::DeleteRangeResponse> {
        let delete = convert::delete(&request.into_inner())?;
        let (result, turn) = self.write_one(Op::Delete(delete)).await.map_err(errors::status)?;
        let Some(OpResult::Delete { revision, deleted, previous }) = result else {
            return Err(errors::unexpected_reply());
        };
        Ok(respond(convert::delete_response(self.header(revision), deleted, previous), turn))
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Answer<pb::TxnResponse> {
        let request = request.into_inner();
        let is_compacted = self.api.node.compact_revision.load(Ordering::Relaxed) > 0;
        let txn = convert::txn(&request, is_compacted)?;
        let (result, turn) =
            self.execute_large(txn, consistency(is_serializable(&request))).await?;
        Ok(respond(convert::txn_response(self.header(result.revision), result), turn))
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Answer<pb::CompactionResponse> {
        let revision = convert::revision(request.get_ref().revision).unwrap_or_default();
        let Reply::Done { revision } = self.write(Write::Compact { revision }).await? else {
            return Err(errors::unexpected_reply());
        };
        Ok(Response::new(pb::CompactionResponse { header: self.header(revision) }))
    }
}

impl Backend {
    /// Executes one put or delete, in the store's compact form if it has one. Returns `None` for
    /// an unexpected reply.
    async fn write_one(&self, op: Op) -> Result<(Option<OpResult>, Option<Turn>), Error> {
        let (is_put, condition) = (matches!(op, Op::Put(_)), Condition::Any);
        let write = match op {
            Op::Put(Put {
                key,
                value: Some(value),
                lease: None,
                keep_lease: false,
                previous: false,
            }) => Write::Set { key, value, condition },
            Op::Delete(Delete { keys: KeyRange::Key(key), previous: false }) => {
                Write::Delete { key, condition }
            }
            op => Write::Txn(op.into()),
        };
        let (reply, turn) = self.try_write(write).await?;
        let result = match reply {
            Reply::Written { revision, .. } if is_put => {
                Some(OpResult::Put { revision, previous: None })
            }
            Reply::Written { revision, existed, .. } => {
                Some(OpResult::Delete { revision, deleted: existed.into(), previous: Vec::new() })
            }
            Reply::Txn(mut result) => result.results.pop(),
            _ => None,
        };
        Ok((result, turn))
    }
}

fn consistency(is_serializable: bool) -> Consistency {
    if is_serializable { Consistency::Local } else { Consistency::Linearizable }
}

/// Whether a transaction has operations, and all of them ask for a serializable read.
fn is_serializable(txn: &pb::TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure).peekable();
    operations.peek().is_some()
        && operations.all(|operation| match &operation.request {
            Some(request_op::Request::RequestRange(range)) => range.serializable,
            Some(request_op::Request::RequestTxn(nested)) => is_serializable(nested),
            _ => false,
        })
}
