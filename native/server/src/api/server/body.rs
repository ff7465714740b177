//! Hands a response to hyper in small, charged chunks.
//!
//! hyper drops a body as soon as it has queued the last chunk, however large, which may be long
//! before the client reads it. Chunks are therefore copied out one at a time, and a handler's body
//! is polled again only when it can release what it last yielded.

use crate::budget::Charge;
use crate::inbox::CallContext;
use crate::metrics::requests::{Timer, status_code};
use crate::net::limits::InUse;
use axum::body::{Body, Bytes};
use futures_util::task::AtomicWaker;
use hyper::body::{Body as _, Frame, SizeHint};
use raft_kv_store::fair::Purpose;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed, Ordering::SeqCst};
use std::task::{Context, Poll, ready};
use tonic::Code;

/// The largest chunk. It is also the largest HTTP/2 frame by default.
const CHUNK_BYTES_MAX: usize = 16 << 10;

/// A call's charge covers chunks of this size. A larger one takes over from that of its message.
const COVERED_BYTES: usize = 1 << 10;

/// How many chunks of one body may wait to be written.
const CHUNKS_MAX: usize = 3;

type Polled = Option<Result<Frame<Bytes>, axum::Error>>;

pub(super) struct ChargedBody {
    body: Body,
    /// What the body has yielded, and is not in a chunk yet.
    rest: Bytes,
    /// The trailers, the error or the end that follows the data.
    last: Option<Polled>,
    keeps_frames: bool,
    timer: Option<Timer>,
    call: Arc<Call>,
}

/// What a body and its chunks share.
struct Call {
    context: CallContext,
    _in_use: InUse,
    chunks: AtomicUsize,
    waker: AtomicWaker,
}

/// A chunk that hyper drops once it has written it.
struct Chunk {
    bytes: Bytes,
    _charge: Option<Charge>,
    call: Arc<Call>,
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.call.context.account().connection().record_progress();
        self.call.chunks.fetch_sub(1, SeqCst);
        self.call.waker.wake();
    }
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ChargedBody {
    pub(super) fn new(body: Body, context: CallContext, in_use: InUse) -> Self {
        let call = Call { context, _in_use: in_use, chunks: 0.into(), waker: AtomicWaker::new() };
        let call = Arc::new(call);
        Self { body, rest: Bytes::new(), last: None, keeps_frames: false, timer: None, call }
    }

    /// Reports the body's size and its final status to `timer`, which ends with the body.
    pub(super) fn counted_in(self, timer: Option<Timer>) -> Self {
        Self { timer, ..self }
    }

    /// Polls the handler's body.
    fn poll_inner(&mut self, context: &mut Context<'_>) -> Poll<Polled> {
        let polled = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(timer) = &mut self.timer {
            // Only the gateway's responses end without trailers.
            let ended = (polled.is_none() || self.body.is_end_stream()).then_some(Code::Ok);
            let trailers = polled.iter().flatten().find_map(Frame::trailers_ref);
            timer.set_code(trailers.and_then(status_code).or(ended));
        }
        Poll::Ready(polled)
    }

    /// Forwards each frame as it is, and waits until it is written. Some clients of the gateway
    /// expect exactly one message in each chunk of HTTP/1.1.
    pub(super) fn keeping_frames(self, keeps_frames: bool) -> Self {
        Self { keeps_frames, ..self }
    }

    fn chunk(&self, bytes: Bytes) -> Bytes {
        let account = self.call.context.account();
        account.consumer().count_sent(bytes.len());
        if let Some(rpc) = self.timer.as_ref().and_then(Timer::rpc) {
            rpc.sent_bytes.fetch_add(bytes.len() as u64, Relaxed);
        }
        self.call.chunks.fetch_add(1, SeqCst);
        let charge = || account.force_charge(Purpose::Reply, bytes.len());
        let _charge = (bytes.len() > COVERED_BYTES && !self.keeps_frames).then(charge);
        Bytes::from_owner(Chunk { bytes, _charge, call: self.call.clone() })
    }
}

impl hyper::body::Body for ChargedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Polled> {
        let is_full =
            || self.call.chunks.load(SeqCst) >= if self.keeps_frames { 1 } else { CHUNKS_MAX };
        if is_full() {
            self.call.waker.register(context.waker());
            if is_full() {
                return Poll::Pending;
            }
        }
        if self.keeps_frames {
            let polled = self.poll_inner(context);
            return polled.map_ok(|frame| frame.map_data(|bytes| self.chunk(bytes)));
        }
        let (mut pieces, mut length) = (Vec::new(), 0);
        loop {
            let count = self.rest.len().min(CHUNK_BYTES_MAX - length);
            pieces.push(self.rest.split_to(count));
            length += count;
            if !self.rest.is_empty() || self.last.is_some() {
                break;
            }
            // An empty slice could keep its buffer alive.
            self.rest = Bytes::new();
            match self.poll_inner(context) {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(frame))) if frame.is_data() => {
                    self.rest = frame.into_data().unwrap_or_default();
                }
                Poll::Ready(last) => self.last = Some(last),
            }
        }
        if length == 0 {
            return self.last.as_mut().map_or(Poll::Pending, |last| Poll::Ready(last.take()));
        }
        Poll::Ready(Some(Ok(Frame::data(self.chunk(pieces.concat().into())))))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Tenant;
    use crate::budget::tests::accounts;
    use crate::inbox::Format;
    use futures_util::FutureExt as _;
    use http_body_util::BodyExt as _;
    use raft_kv_protocol::api::Caller;

    #[test]
    fn few_chunks_wait_and_only_a_written_one_is_progress() {
        let [account] = accounts(Tenant::Address);
        let context = CallContext::new(
            Caller::Anonymous,
            Format::Binary,
            account.force_charge(Purpose::Read, 0),
        );
        let mut body =
            ChargedBody::new(vec![0; 1 << 20].into(), context, account.connection().start());
        let mut take = || std::iter::from_fn(|| body.frame().now_or_never()?).collect::<Vec<_>>();
        let mut chunks = take();
        assert_eq!((chunks.len(), account.connection().progress()), (CHUNKS_MAX, 0));
        chunks.pop();
        assert_eq!((account.connection().progress(), take().len()), (1, 1));
    }
}
