//! Accounts for the memory of request and response bodies.

use crate::net::limits::{Charge, InUse, UNCHARGED_BYTES_MAX, Usage};
use axum::body::{Body, Bytes};
use futures_util::{StreamExt as _, stream};
use hyper::body::{Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The largest request body that any route reads.
const REQUEST_BYTES_MAX: u64 = 4 << 20;

/// The memory for a request body of `length` bytes. It is copied twice while it is converted.
pub(super) fn memory_bytes(length: u64) -> usize {
    3 * length.min(REQUEST_BYTES_MAX) as usize
}

/// Charges for a request body of unknown length as it grows. Reading it fails if there is no room.
pub(super) fn charge_when_large(body: Body, usage: Usage) -> Body {
    let state = (body.into_data_stream(), usage, 0_u64, Charge::default());
    Body::from_stream(stream::try_unfold(state, |(mut body, usage, read, mut charge)| async move {
        let Some(chunk) = body.next().await.transpose()? else { return Ok(None) };
        let total = read + chunk.len() as u64;
        let needed = |length: u64| memory_bytes(length.next_power_of_two());
        if needed(total) > needed(read) {
            drop(charge);
            let is_short = || axum::Error::new("the node has no memory for it right now");
            charge = usage.try_charge(needed(total)).ok_or_else(is_short)?;
        }
        Ok::<_, axum::Error>(Some((chunk, (body, usage, total, charge))))
    }))
}

/// A response body that keeps its connection busy, and charges it for each large chunk.
pub(super) struct ChargedBody {
    pub(super) body: Body,
    pub(super) usage: Usage,
    pub(super) in_use: Arc<InUse>,
    /// The charge for a large reply that is encoded already. It passes to the reply's chunk.
    pub(super) unsent: Option<Charge>,
}

/// A chunk that hyper drops once it has written it, which may be long after it dropped the body.
struct Chunk {
    bytes: Bytes,
    _held: (Charge, Arc<InUse>),
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl hyper::body::Body for ChargedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        // The streams of an evicted connection may run before the task that closes it.
        if self.usage.is_evicted() {
            return Poll::Ready(Some(Err(axum::Error::new("the connection is evicted"))));
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let charged = |bytes: Bytes| {
            if bytes.len() <= UNCHARGED_BYTES_MAX {
                return bytes;
            }
            let charge = self.unsent.take().unwrap_or_else(|| self.usage.force_charge(bytes.len()));
            let _held = (charge, self.in_use.clone());
            Bytes::from_owner(Chunk { bytes, _held })
        };
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(charged))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
