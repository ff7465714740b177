//! The KV service.

use super::backend::{Answer, Backend};
use super::{convert, errors};
use raft_core::error::Error;
use raft_core::request::{self, Consistency};
use raft_core::store::command::{Read, Write};
use raft_core::store::lease::LeaseInfo;
use raft_core::store::range::RangeResult;
use raft_core::store::txn::{Op, OpResult, Txn, TxnResult};
use raft_etcd_api::etcdserverpb::kv_server::Kv;
use raft_etcd_api::etcdserverpb::{self as pb, request_op};
use std::sync::atomic::Ordering;
use tonic::{Request, Response};

#[tonic::async_trait]
impl Kv for Backend {
    async fn range(&self, request: Request<pb::RangeRequest>) -> Answer<pb::RangeResponse> {
        let request = request.into_inner();
        let range = convert::range(&request)?;
        let answer =
            self.try_call::<RangeResult>(read(Read::Range(range), request.serializable)).await;
        let result = answer.map_err(|error| self.read_status(error))?;
        let header = self.header(result.revision);
        self.respond(move || convert::range_response(header, result)).await
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Answer<pb::PutResponse> {
        let put = convert::put(&request.into_inner())?;
        let lease = put.lease;
        let answer = self.try_call::<TxnResult>(Txn::from(Op::Put(put))).await;
        // If key and lease are both missing, etcd reports the lease, unlike in a transaction.
        if let (Err(Error::NotFound), Some(id)) = (&answer, lease) {
            self.call::<LeaseInfo>(Read::Lease { id, keys: false }).await?;
        }
        let mut result = answer.map_err(errors::status)?;
        let Some(OpResult::Put { revision, previous }) = result.results.pop() else {
            return Err(errors::unexpected_reply());
        };
        let prev_kv = previous.map(convert::key_value);
        let header = self.header(revision);
        self.respond(move || pb::PutResponse { header, prev_kv }).await
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Answer<pb::DeleteRangeResponse> {
        let delete = convert::delete(&request.into_inner())?;
        let answer = self.try_call::<TxnResult>(Txn::from(Op::Delete(delete))).await;
        let mut result = answer.map_err(errors::status)?;
        let Some(OpResult::Delete { revision, deleted, previous }) = result.results.pop() else {
            return Err(errors::unexpected_reply());
        };
        let header = self.header(revision);
        self.respond(move || convert::delete_response(header, deleted, previous)).await
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Answer<pb::TxnResponse> {
        let request = request.into_inner();
        let is_compacted = self.api.node.compact_revision.load(Ordering::Relaxed) > 0;
        let txn = convert::txn(&request, is_compacted)?;
        let request = if txn.is_read_only() {
            read(Read::Txn(txn), is_serializable(&request))
        } else {
            Write::Txn(txn).into()
        };
        let answer = self.try_call::<TxnResult>(request).await;
        let result = answer.map_err(|error| self.read_status(error))?;
        let header = self.header(result.revision);
        self.respond(move || convert::txn_response(header, result)).await
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Answer<pb::CompactionResponse> {
        let revision = convert::revision(request.get_ref().revision).unwrap_or_default();
        let revision = self.call(Write::Compact { revision }).await?;
        Ok(Response::new(pb::CompactionResponse { header: self.header(revision) }))
    }
}

fn read(read: Read, is_serializable: bool) -> request::Request {
    let consistency = if is_serializable { Consistency::Local } else { Consistency::Linearizable };
    request::Request::Read { read, consistency }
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
