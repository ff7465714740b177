//! Bounds the memory of gRPC messages.
//!
//! tonic allocates for a message as soon as it sees the length, decodes any number of list
//! elements, and keeps its largest buffer for as long as a stream is open. Requests therefore pass
//! through [`check_request`] first, and response streams are encoded by [`encode_stream`].

use super::errors;
use crate::api::auth::{ANONYMOUS_BYTES_MAX, Remote};
use crate::inbox::Hold;
use crate::net::limits::{Charge, ConnectionLimits, Usage};
use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::response::Response;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use raft_core::error::Error;
use raft_core::store::txn::ELEMENTS_MAX;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tonic::Status;

/// The largest gRPC message that a client may send, as in etcd.
pub(super) const MESSAGE_BYTES_MAX: usize = 2 << 20;

/// The length of a message's prefix: a compression flag and a 32-bit length.
const PREFIX_BYTES: usize = 5;

/// A request is in memory three times: here, in tonic, and as a request to the store.
const COPIES: usize = 3;

/// Responses that are ready are sent together until they reach this size, in bytes.
const BATCH_BYTES: usize = 8 << 10;

/// A larger response is encoded off the HTTP threads.
const INLINE_BYTES_MAX: usize = 1 << 20;

/// How deeply protobuf messages may nest before prost rejects them.
const NESTING_MAX: usize = 100;

/// The charge for a call's largest request. Both the call and its request body hold it.
pub(super) type SharedCharge = Arc<Mutex<Charge>>;

/// Makes the request's body yield whole messages only, each of them charged and checked.
pub(super) fn check_request(request: Request) -> (Request, SharedCharge) {
    let (usage, is_txn) =
        (request.extensions().get().cloned(), request.uri().path().ends_with("/Txn"));
    let login_error = Remote::of(request.extensions()).login_error.clone();
    let charge = SharedCharge::default();
    let request = request.map(|body| {
        let (body, charge) = (body.into_data_stream(), charge.clone());
        let reader = Reader {
            body,
            unread: Bytes::new(),
            usage,
            charge,
            largest: 0,
            total: 0,
            login_error,
            is_txn,
        };
        Body::from_stream(stream::try_unfold(reader, |mut reader| async move {
            Ok::<_, Status>(reader.next_message().await?.map(|message| (message, reader)))
        }))
    });
    (request, charge)
}

struct Reader {
    body: BodyDataStream,
    unread: Bytes,
    /// `None` for a call of the gateway, which has charged for the whole request.
    usage: Option<Usage>,
    charge: SharedCharge,
    largest: usize,
    /// The bytes of all messages so far.
    total: usize,
    /// Set if the caller has not logged in.
    login_error: Option<Error>,
    is_txn: bool,
}

impl Reader {
    /// Returns the next message with its prefix. tonic reports one that is cut off or too large.
    async fn next_message(&mut self) -> Result<Option<Bytes>, Status> {
        self.fill(PREFIX_BYTES).await?;
        let length = match self.unread.first_chunk::<PREFIX_BYTES>() {
            Some([_, length @ ..]) => u32::from_be_bytes(*length) as usize,
            None => 0,
        };
        self.total = self.total.saturating_add(length).saturating_add(PREFIX_BYTES);
        if let Some(error) = self.login_error.as_ref().filter(|_| self.total > ANONYMOUS_BYTES_MAX)
        {
            return Err(errors::status(error.clone()));
        }
        let length = if length > MESSAGE_BYTES_MAX { 0 } else { length };
        if let Some(usage) = self.usage.as_ref().filter(|_| length > self.largest) {
            let overloaded = || errors::status(Error::Overloaded { retry_after_ms: 1_000 });
            let charge = usage.try_charge(COPIES * length).ok_or_else(overloaded)?;
            *self.charge.lock().unwrap_or_else(PoisonError::into_inner) = charge;
            self.largest = length;
        }
        self.fill(PREFIX_BYTES + length).await?;
        let message = self.unread.split_to(self.unread.len().min(PREFIX_BYTES + length));
        let content = message.get(PREFIX_BYTES..).unwrap_or_default();
        // An element takes at least two bytes.
        if self.is_txn && length > 2 * ELEMENTS_MAX && count_elements(content, 0) > ELEMENTS_MAX {
            return Err(errors::status(Error::TooManyOperations));
        }
        Ok(Some(message).filter(|message| !message.is_empty()))
    }

    /// Reads until `length` bytes are unread, or the body has ended.
    async fn fill(&mut self, length: usize) -> Result<(), Status> {
        let mut joined = Vec::new();
        while self.unread.len() + joined.len() < length
            && let Some(chunk) = self.body.next().await
        {
            let chunk = chunk.map_err(|error| Status::from_error(error.into_inner()))?;
            if self.unread.is_empty() && joined.is_empty() {
                self.unread = chunk;
                continue;
            }
            joined.reserve_exact(length - joined.len());
            joined.extend_from_slice(&std::mem::take(&mut self.unread));
            joined.extend_from_slice(&chunk);
        }
        if !joined.is_empty() {
            self.unread = joined.into();
        }
        Ok(())
    }
}

/// Counts the comparisons and operations of an encoded `TxnRequest`, without decoding it.
fn count_elements(txn: &[u8], depth: usize) -> usize {
    const COMPARE: u32 = 1;
    const NESTED_TXN: u32 = 4;
    let count = |(number, element): (u32, &[u8])| {
        let is_searched = number != COMPARE && depth < NESTING_MAX;
        let nested = fields(element).filter(|(number, _)| is_searched && *number == NESTED_TXN);
        1 + nested.map(|(_, txn)| count_elements(txn, depth + 1)).sum::<usize>()
    };
    fields(txn).map(count).sum()
}

/// The numbers and contents of a message's length-delimited fields, up to the first invalid field.
fn fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        loop {
            let (number, kind) = decode_key(&mut message).ok()?;
            if kind == WireType::LengthDelimited {
                let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                return Some((number, message.split_off(..length)?));
            }
            skip_field(kind, number, &mut message, DecodeContext::default()).ok()?;
        }
    })
}

/// Encodes a large unary response without waiting for the client.
pub(super) async fn encode_large(response: Response<tonic::body::Body>, hold: Hold) -> Response {
    let (head, body) = response.into_parts();
    let is_quick = hold.size.memory() <= INLINE_BYTES_MAX;
    let encode = move || {
        let _hold = hold;
        // The body has its only message already, so it is never pending.
        body.collect().now_or_never()
    };
    let encoded = if is_quick { Ok(encode()) } else { spawn_blocking(encode).await };
    match encoded {
        Ok(Some(Ok(encoded))) => Response::from_parts(head, Body::new(encoded)),
        Ok(Some(Err(status))) => status.into_http(),
        Ok(None) | Err(_) => errors::unexpected_reply().into_http(),
    }
}

/// A response extension with the body to send instead of tonic's.
#[derive(Clone)]
pub(super) struct EncodedStream(Arc<Mutex<Option<Body>>>);

impl EncodedStream {
    pub(super) fn take(&self) -> Option<Body> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Encodes `responses`, followed by their status. A large response waits until there is room.
pub(super) fn encode_stream<T: prost::Message + 'static>(
    responses: mpsc::Receiver<Result<T, Status>>,
    limits: Arc<ConnectionLimits>,
) -> EncodedStream {
    let frames = stream::unfold(Some((responses, limits, None)), |state| async move {
        let (mut responses, limits, mut next) = state?;
        if next.is_none() {
            next = responses.recv().await;
        }
        let mut batch = Vec::new();
        while let Some(Ok(response)) = &next
            && (batch.is_empty() || batch.len() + response.encoded_len() <= BATCH_BYTES)
        {
            let length = response.encoded_len();
            limits.wait_for_room(length).await;
            batch.reserve(PREFIX_BYTES + length);
            batch.push(0);
            batch.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
            response.encode(&mut batch).expect("a vector grows as needed");
            next = responses.try_recv().ok();
        }
        if !batch.is_empty() {
            return Some((Frame::data(Bytes::from(batch)), Some((responses, limits, next))));
        }
        let mut trailers = HeaderMap::new();
        let status = next.and_then(Result::err).unwrap_or_else(|| Status::ok(""));
        // This fails only for binary details, which these statuses do not have.
        let _ = status.add_header(&mut trailers);
        Some((Frame::trailers(trailers), None))
    });
    let body = Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>)));
    EncodedStream(Arc::new(Mutex::new(Some(body))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use raft_etcd_api::etcdserverpb::{Compare, RequestOp, TxnRequest, request_op};

    #[test]
    fn elements_of_nested_transactions_are_counted() {
        let txn = |success| TxnRequest {
            compare: vec![Compare::default(); 2],
            success,
            failure: vec![RequestOp::default()],
        };
        let nested = RequestOp { request: Some(request_op::Request::RequestTxn(txn(vec![]))) };
        let unknown_number = [0x78, 1];
        let encoded = [&unknown_number[..], &txn(vec![nested; 2]).encode_to_vec()].concat();
        assert_eq!(count_elements(&encoded, 0), 5 + 2 * 3);
    }
}
