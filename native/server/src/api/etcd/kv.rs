//! The KV service.

use super::backend::{Answer, Backend, TONIC_BYTES_MAX};
use super::framing::EncodedBody;
use super::items::encode_range;
use super::{convert, errors};
use futures_util::stream;
use raft_kv_etcd_api::etcdserverpb::kv_server::Kv;
use raft_kv_etcd_api::etcdserverpb::{self as pb, request_op};
use raft_kv_protocol::api::{LeaseInfo, Op, OpResult, RangeResult, Read, Txn, TxnResult, Write};
use raft_kv_protocol::client::Pages;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Term;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Kv for Backend {
    async fn range(&self, request: Request<pb::RangeRequest>) -> Answer<pb::RangeResponse> {
        let is_serializable = request.get_ref().serializable;
        // The request shares the connection's buffer, so it must not outlive its translation.
        let range = convert::range(&request.into_inner())?;
        let (mut result, term): (RangeResult, _) =
            self.read(Read::Range(range), is_serializable).await?;
        let header = self.header_in(term, result.revision);
        if self.context.reply_bytes() <= TONIC_BYTES_MAX {
            return Ok(Response::new(convert::range_response(header, result)));
        }
        let (kvs, response) =
            (std::mem::take(&mut result.items), convert::range_response(header, result));
        let encoding = self.context.encode_reply(move || encode_range(&response, kvs, false));
        let encoded = Box::pin(encoding).await.map_err(errors::status)?;
        Ok(EncodedBody::response(Default::default(), stream::iter([Ok((encoded, None))])))
    }

    type RangeStreamStream = BoxStream<pb::RangeStreamResponse>;

    /// KEP-5966. A page is read only once the client has taken the previous one.
    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Answer<Self::RangeStreamStream> {
        let request = request.into_inner();
        let pages = Pages::new(convert::range(&request)?, self.api.inbox.limits());
        let pages = pages.ok_or_else(|| {
            Status::unimplemented("RangeStream supports only ascending key order; use Range")
        })?;
        let is_serializable = request.serializable;
        let next = move |(backend, mut pages, first_term): (Self, Pages, Option<Term>)| async move {
            let Some(range) = pages.next_read() else { return Ok(None) };
            // This node has the revision of the first page, so the others need no quorum.
            let is_local = is_serializable || first_term.is_some();
            let (page, term) = backend.read(Read::Range(range), is_local).await?;
            let (mut page, term) = (pages.on_page(page), first_term.unwrap_or(term));
            let kvs = std::mem::take(&mut page.items);
            let response = match pages.next_read() {
                Some(_) => pb::RangeResponse::default(),
                None => convert::range_response(backend.header_in(term, page.revision), page),
            };
            Ok(Some(((encode_range(&response, kvs, true), None), (backend, pages, Some(term)))))
        };
        let responses = stream::try_unfold((self.clone(), pages, None), next);
        Ok(EncodedBody::response(Box::pin(stream::empty()), responses))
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
        let is_serializable = is_serializable(request.get_ref());
        let is_compacted = self.api.view.is_compacted();
        let ops_max = self.api.settings.options.txn_ops_max;
        let txn = convert::txn(&request.into_inner(), ops_max, is_compacted)?;
        let (result, term): (TxnResult, _) = if txn.is_read_only() {
            self.read(Read::Txn(txn), is_serializable).await?
        } else {
            let answer = self.try_call(Write::Txn(txn)).await;
            let result = answer.map_err(|error| self.read_status(error))?;
            (result, self.api.view.freshness().answered_term)
        };
        let header = self.header_in(term, result.revision);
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
