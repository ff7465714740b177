//! Receives request bodies into charged memory.
//!
//! A body is always read as it arrives. Left unread, it would collect in the flow-control window of
//! HTTP/2, where nothing counts it.

use crate::api::auth::ANONYMOUS_BYTES_MAX;
use crate::api::etcd::{self, PREFIX_BYTES, framed_length};
use crate::budget::{Charge, REQUEST_COPIES};
use crate::inbox::CallContext;
use crate::metrics::requests::Rpc;
use axum::body::{Body, Bytes};
use futures_util::{FutureExt as _, stream};
use http_body_util::BodyExt as _;
use hyper::Uri;
use hyper::body::Body as _;
use raft_kv_net::websocket::invalid;
use raft_kv_protocol::error::Error;
use raft_kv_store::fair::Purpose;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// The charge of every call covers a body of this size.
const COVERED_BYTES: usize = 512;

/// An open stream always has room for this many such messages, so that it can renew its leases.
const COVERED_MESSAGES: usize = 4;

/// The most list elements in a message of a stream. The only such list has two possible values.
const STREAM_ELEMENTS_MAX: usize = 512;

/// The memory of queued messages apart from their bytes.
const QUEUED_BYTES: usize = 128;

/// How long a client may pause in the middle of a message.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The same while an unwanted body is discarded.
const DISCARD_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Whole gRPC messages, with their charge and a token that counts them.
type Messages = Result<(Bytes, Charge, Arc<()>), Error>;

/// A body, and what has been read of it.
#[derive(Default)]
pub(super) struct Upload {
    body: Body,
    buffer: Vec<u8>,
    /// What has arrived and is not in the buffer yet.
    rest: Bytes,
    rpc: Option<Arc<Rpc>>,
}

impl Upload {
    pub(super) fn new(body: Body) -> Self {
        Self { body, ..Self::default() }
    }

    /// Adds the bytes that arrive to the counters of a method.
    pub(super) fn counted_in(self, rpc: Option<Arc<Rpc>>) -> Self {
        Self { rpc, ..self }
    }

    pub(super) fn has_begun(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Waits for more data. Returns `false` at the end of the body. Cancel safe.
    async fn has_more(&mut self, pause_max: Duration) -> Result<bool, Error> {
        while self.rest.is_empty() {
            // An empty slice would keep the connection's buffer alive.
            self.rest = Bytes::new();
            let frame = match self.body.frame().now_or_never() {
                Some(frame) => frame,
                None => timeout(pause_max, self.body.frame()).await.map_err(|_| {
                    invalid("the request body stopped for 10 seconds; send all of it at once")
                })?,
            };
            let failed =
                |error| invalid(&format!("cannot read the request body ({error}); send it again"));
            let Some(frame) = frame.transpose().map_err(failed)? else {
                self.body = Body::empty();
                return Ok(false);
            };
            self.rest = frame.into_data().unwrap_or_default();
            if let Some(rpc) = &self.rpc {
                rpc.received_bytes.fetch_add(self.rest.len() as u64, Ordering::Relaxed);
            }
        }
        Ok(true)
    }

    /// Reads until the buffer has `length` bytes. Returns `false` if the body ends before that.
    /// Cancel safe.
    async fn fill(&mut self, length: usize) -> Result<bool, Error> {
        while self.buffer.len() < length && self.has_more(PAUSE_MAX).await? {
            let count = self.rest.len().min(length - self.buffer.len());
            // A declared length costs the client nothing, so the buffer grows only as data arrives.
            let (filled, capacity) = (self.buffer.len(), self.buffer.capacity());
            if filled + count > capacity {
                self.buffer.reserve_exact((2 * capacity).clamp(filled + count, length) - filled);
            }
            self.buffer.extend_from_slice(&self.rest.split_to(count));
        }
        Ok(self.buffer.len() >= length)
    }

    /// Buffers whatever arrives while the caller is being identified, and adds it to `charge`.
    /// Cancel safe.
    pub(super) async fn read_ahead(&mut self, charge: &mut Charge) -> Result<(), Error> {
        while self.has_more(Duration::MAX).await? {
            let (length, capacity) = (self.buffer.len() + self.rest.len(), self.buffer.capacity());
            if length > capacity {
                let wanted = length.max(capacity + capacity / 4);
                charge.grow(wanted - capacity)?;
                self.buffer.reserve_exact(wanted - self.buffer.len());
            }
            self.buffer.extend_from_slice(&std::mem::take(&mut self.rest));
        }
        Ok(())
    }

    /// Reads a body of at most `limit` bytes, and adds its memory to `charge`.
    pub(super) async fn read_all(
        &mut self,
        is_grpc: bool,
        limit: usize,
        charge: &mut Charge,
    ) -> Result<Bytes, Error> {
        let mut length = usize::try_from(self.body.size_hint().lower()).unwrap_or(usize::MAX);
        let mut whole = None;
        if is_grpc && self.buffer.is_empty() && self.has_more(PAUSE_MAX).await? {
            whole = self.take_whole_message()?;
        }
        if let Some(message) = &whole {
            length = message.len();
        } else if is_grpc && self.fill(PREFIX_BYTES).await? {
            length = framed_length(&self.buffer).unwrap_or(0);
        }
        let mut covered = COVERED_BYTES;
        loop {
            length = length.max(self.buffer.len());
            Error::check_size(limit, length)?;
            // Large requests must not take the room of renewals.
            if length > COVERED_BYTES && charge.purpose() == Purpose::Control {
                *charge = charge.account().charge(Purpose::Write, charge.bytes())?;
            }
            charge.grow(REQUEST_COPIES * length.saturating_sub(covered))?;
            covered = covered.max(length);
            if let Some(message) = whole {
                return Ok(message);
            }
            if !self.fill(length).await? || !self.has_more(PAUSE_MAX).await? {
                return Ok(std::mem::take(&mut self.buffer).into());
            }
            length = (2 * length).min(limit).max(length + self.rest.len());
        }
    }

    /// Takes what has arrived without copying it, if that is one gRPC message and the whole body.
    fn take_whole_message(&mut self) -> Result<Option<Bytes>, Error> {
        if framed_length(&self.rest) != Some(self.rest.len()) {
            return Ok(None);
        }
        let message = std::mem::take(&mut self.rest);
        if self.has_more(PAUSE_MAX).now_or_never().transpose()? == Some(false) {
            return Ok(Some(message));
        }
        // The message shares the connection's buffer, and must not keep that alive while it waits.
        self.buffer = message.to_vec();
        Ok(None)
    }

    /// Turns this into a body of whole gRPC messages. A task queues them as they arrive, and ends
    /// the stream if its client has no room for them, or if one exceeds `bytes_max`.
    pub(super) fn into_stream(
        mut self,
        uri: Uri,
        context: CallContext,
        login: Result<(), Error>,
        bytes_max: usize,
    ) -> Body {
        let (sender, receiver) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let path = uri.path();
            let result = tokio::select! {
                result = self.queue_messages(path, &context, login, bytes_max, &sender) => result,
                () = sender.closed() => Ok(()),
            };
            if let Err(error) = result {
                let _ = sender.send(Err(error));
            }
            drop(sender);
            let _ = timeout(DISCARD_PAUSE_MAX, self.discard()).await;
        });
        // tonic keeps its largest buffer for as long as the stream is open.
        let state = (receiver, None::<Charge>);
        Body::from_stream(stream::unfold(state, |(mut receiver, largest)| async move {
            Some(match receiver.recv().await? {
                Ok((messages, charge, _)) => {
                    let largest =
                        largest.filter(|it| it.bytes() >= charge.bytes()).or(Some(charge));
                    (Ok(messages), (receiver, largest))
                }
                Err(error) => (Err(etcd::refusal_status(error)), (receiver, largest)),
            })
        }))
    }

    async fn queue_messages(
        &mut self,
        path: &str,
        context: &CallContext,
        login: Result<(), Error>,
        bytes_max: usize,
        sender: &mpsc::UnboundedSender<Messages>,
    ) -> Result<(), Error> {
        self.rest = [&std::mem::take(&mut self.buffer)[..], &self.rest].concat().into();
        let (mut total, queued) = (0_usize, Arc::new(()));
        while self.has_more(Duration::MAX).await? {
            self.fill(PREFIX_BYTES).await?;
            let (mut length, mut count) = (framed_length(&self.buffer).unwrap_or(PREFIX_BYTES), 1);
            let first = length;
            // The messages that have arrived in full share one allocation.
            while let Some(rest) = self.rest.get(length - PREFIX_BYTES..)
                && let Some(next) = framed_length(rest).filter(|next| *next <= rest.len())
            {
                (length, count) = (length + next, count + 1);
            }
            total = total.saturating_add(length);
            if total > ANONYMOUS_BYTES_MAX {
                login.clone()?;
            }
            Error::check_size(bytes_max + PREFIX_BYTES, first)?;
            let account = context.account();
            account.consumer().count_received(count, length);
            let bytes = QUEUED_BYTES + REQUEST_COPIES * length;
            let charge = if length <= COVERED_BYTES
                && Arc::strong_count(&queued) <= COVERED_MESSAGES
            {
                account.force_charge(Purpose::Watch, 0)
            } else {
                account.charge(
                    if first > COVERED_BYTES { Purpose::Write } else { context.charge().purpose() },
                    bytes,
                )?
            };
            // tonic reports a message that is cut off.
            self.fill(length).await?;
            if length > STREAM_ELEMENTS_MAX
                && etcd::most_elements(path, &self.buffer)? > STREAM_ELEMENTS_MAX
            {
                return Err(Error::TooManyOperations);
            }
            let _ =
                sender.send(Ok((std::mem::take(&mut self.buffer).into(), charge, queued.clone())));
        }
        Ok(())
    }

    /// Reads and drops the rest. The caller limits the time.
    pub(super) async fn discard(mut self) {
        self.buffer = Vec::new();
        while self.has_more(DISCARD_PAUSE_MAX).await == Ok(true) {
            self.rest.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::tests::accounts;
    use crate::budget::{OVERLOADED, Tenant};
    use crate::inbox::Format;
    use futures_util::StreamExt as _;
    use raft_kv_protocol::api::Caller;

    fn upload(bytes: &[u8], chunk: usize) -> Upload {
        let chunks: Vec<_> = bytes.chunks(chunk).map(Bytes::copy_from_slice).collect();
        Upload::new(Body::from_stream(stream::iter(chunks).map(Ok::<_, Error>)))
    }

    #[tokio::test]
    async fn declared_and_undeclared_lengths_are_limited_and_charged() {
        let [account] = accounts(Tenant::Address);
        let read = async |bytes: &[u8], is_grpc, limit| {
            let mut charge = account.charge(Purpose::Write, 0)?;
            let body = upload(bytes, 7).read_all(is_grpc, limit, &mut charge).await?;
            Ok((body.len(), charge.bytes()))
        };
        assert_eq!(read(&[1; 1_000], false, 1_000).await, Ok((1_000, REQUEST_COPIES * 488)));
        assert!(matches!(read(&[1; 1_001], false, 1_000).await, Err(Error::TooLarge { .. })));
        let never_fits = read(&[0, 0, 16, 0, 0], true, 2 << 20).await;
        assert!(matches!(never_fits, Err(Error::TooLarge { limit: 800_000, .. })));
        let _others = account.charge(Purpose::Write, 800_000).unwrap();
        assert_eq!(read(&[0, 0, 2, 0, 0], true, 2 << 20).await, Err(OVERLOADED));
    }

    #[tokio::test]
    async fn body_of_an_unidentified_caller_is_read_to_its_end_or_refused() {
        let [account] = accounts(Tenant::NoLogin);
        for (length, result) in [(50_000, Ok(())), (500_000, Err(OVERLOADED))] {
            let (mut upload, mut charge) =
                (upload(&vec![1; length], 9), account.force_charge(Purpose::Read, 0));
            assert_eq!(upload.read_ahead(&mut charge).await, result);
            assert!(upload.buffer.len() >= 50_000 && upload.buffer.capacity() == charge.bytes());
        }
    }

    #[tokio::test]
    async fn declared_length_alone_allocates_nothing() {
        let mut upload = upload(&[1; 100], 7);
        assert_eq!(upload.fill(1 << 20).await, Ok(false));
        assert!(upload.buffer.capacity() < 200);
    }

    #[tokio::test]
    async fn stream_yields_whole_messages_wherever_the_input_is_split() {
        let [account] = accounts(Tenant::Address);
        let sent = [0, 0, 0, 0, 2, 9, 9].repeat(4);
        for chunk in 1..=sent.len() {
            let charge = account.charge(Purpose::Watch, 0).unwrap();
            let context = CallContext::new(Caller::Anonymous, Format::Protobuf, charge);
            let body = upload(&sent, chunk)
                .into_stream(Uri::default(), context, Ok(()), 2 << 20)
                .into_data_stream();
            let pieces: Vec<_> = body.map(Result::unwrap).collect().await;
            assert!(pieces.iter().all(|piece| piece.len() % 7 == 0) && pieces.concat() == sent);
        }
    }
}
