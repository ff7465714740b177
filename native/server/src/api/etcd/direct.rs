//! Serves the most frequent gRPC calls without the router and without tonic's server.
//!
//! The gate has received the whole request already. The generated server would copy it into a
//! buffer of its own, and allocate another one for the response. Both ways lead to the
//! same methods of [`Backend`], and any request that is unusual still takes the long one, so tonic
//! alone decides what a malformed call is told.

use super::backend::{Answer, Backend};
use super::errors;
use super::framing::{EncodedBody, PREFIX_BYTES, framed_length};
use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Method, Request};
use axum::response::Response;
use futures_util::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message;
use raft_kv_etcd_api::etcdserverpb::kv_server::Kv as _;
use raft_kv_etcd_api::etcdserverpb::{PutRequest, RangeRequest, TxnRequest};
use std::convert::Infallible;
use tonic::Status;

/// The decoded request of a call that is served directly.
#[derive(Debug)]
pub(crate) enum DirectCall {
    Range(RangeRequest),
    Put(PutRequest),
    Txn(TxnRequest),
}

impl DirectCall {
    /// Decodes a call with this `body`. Returns `None` if it is of another method, or unusual.
    pub(crate) fn of<B>(request: &Request<B>, body: &Bytes) -> Option<Self> {
        let method = request.uri().path().strip_prefix("/etcdserverpb.KV/")?;
        let is_compressed = body.first() != Some(&0) || request.headers().contains_key(ENCODING);
        let is_one_message = framed_length(body) == Some(body.len());
        if request.method() != Method::POST || is_compressed || !is_one_message {
            return None;
        }
        let message = body.slice(PREFIX_BYTES..);
        match method {
            "Range" => Message::decode(message).ok().map(Self::Range),
            "Put" => Message::decode(message).ok().map(Self::Put),
            "Txn" => Message::decode(message).ok().map(Self::Txn),
            _ => None,
        }
    }

    /// Executes the call.
    pub(super) async fn serve(self, backend: &Backend) -> Response {
        match self {
            Self::Range(request) => encode(backend.range(tonic::Request::new(request)).await),
            Self::Put(request) => encode(backend.put(tonic::Request::new(request)).await),
            Self::Txn(request) => encode(backend.txn(tonic::Request::new(request)).await),
        }
    }
}

/// The header that names a request's compression.
const ENCODING: &str = "grpc-encoding";

fn encode(answer: Answer<impl Message>) -> Response {
    let answer = match answer {
        Ok(answer) => answer,
        Err(status) => return errors::from_transport(status).into_http(),
    };
    let encoded = answer.extensions().get().and_then(EncodedBody::take);
    let mut response = Response::new(encoded.unwrap_or_else(|| body_of(answer.get_ref())));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// A body with `message`, which is short, and the status OK.
fn body_of(message: &impl Message) -> Body {
    let length = message.encoded_len();
    let mut framed = Vec::with_capacity(PREFIX_BYTES + length);
    framed.push(0);
    framed.extend((length as u32).to_be_bytes());
    message.encode_raw(&mut framed);

    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from(framed)), Frame::trailers(trailers)];
    Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Infallible>))))
}
