//! Hands a response to hyper in small, charged chunks.
//!
//! hyper drops a body as soon as it has queued the last chunk, however large, which may be long
//! before the client reads it. Chunks are therefore copied out one at a time, and a handler's body
//! is polled again only when it can release what it last yielded.

use crate::budget::Charge;
use crate::inbox::CallContext;
use crate::net::limits::InUse;
use axum::body::{Body, Bytes};
use hyper::body::{Frame, SizeHint};
use raft_core::fair::Purpose;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// The largest chunk. It is also the largest HTTP/2 frame by default.
const CHUNK_BYTES_MAX: usize = 16 << 10;

/// The memory of a queued chunk apart from its bytes. A call's charge covers one of twice this size.
const CHUNK_OVERHEAD_BYTES: usize = 512;

type Polled = Option<Result<Frame<Bytes>, axum::Error>>;

pub(super) struct ChargedBody {
    body: Body,
    /// What the body has yielded, and is not in a chunk yet.
    rest: Bytes,
    /// The trailers, the error or the end that follows the data.
    last: Option<Polled>,
    call: Arc<(CallContext, InUse)>,
}

/// A chunk that hyper drops once it has written it.
struct Chunk {
    bytes: Vec<u8>,
    _held: (Option<Charge>, Arc<(CallContext, InUse)>),
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ChargedBody {
    pub(super) fn new(body: Body, context: CallContext, in_use: InUse) -> Self {
        Self { body, rest: Bytes::new(), last: None, call: Arc::new((context, in_use)) }
    }

    fn chunk(&self, bytes: Vec<u8>) -> Bytes {
        let account = self.call.0.account();
        account.consumer().count_sent(bytes.len());
        let is_covered =
            bytes.len() <= 2 * CHUNK_OVERHEAD_BYTES && Arc::strong_count(&self.call) == 1;
        let charge =
            || account.force_charge(Purpose::Reply, CHUNK_OVERHEAD_BYTES + bytes.capacity());
        let _held = ((!is_covered).then(charge), self.call.clone());
        Bytes::from_owner(Chunk { bytes, _held })
    }
}

impl hyper::body::Body for ChargedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Polled> {
        let mut bytes = Vec::new();
        loop {
            let count = self.rest.len().min(CHUNK_BYTES_MAX - bytes.len());
            bytes.extend_from_slice(&self.rest.split_to(count));
            if !self.rest.is_empty() || self.last.is_some() {
                break;
            }
            // An empty slice could keep its buffer alive.
            self.rest = Bytes::new();
            match Pin::new(&mut self.body).poll_frame(context) {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(frame))) if frame.is_data() => {
                    self.rest = frame.into_data().unwrap_or_default();
                }
                Poll::Ready(last) => self.last = Some(last),
            }
        }
        if bytes.is_empty() {
            return self.last.as_mut().map_or(Poll::Pending, |last| Poll::Ready(last.take()));
        }
        Poll::Ready(Some(Ok(Frame::data(self.chunk(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        let is_over = self.last.as_ref().map_or_else(|| self.body.is_end_stream(), Option::is_none);
        self.rest.is_empty() && is_over
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map(|bytes| SizeHint::with_exact(bytes + self.rest.len() as u64)).unwrap_or_default()
    }
}
