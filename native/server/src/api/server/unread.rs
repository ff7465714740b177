//! Reads the rest of a failed gRPC call's request, so that its error gets through proxies.
//!
//! h2 resets a stream whose request is dropped unread. That is legal, but nginx and HAProxy
//! then often forward the reset instead of the response. The client would never see an error such
//! as `invalid auth token`, on which it must act.

use axum::body::{Body, Bytes};
use http_body_util::{BodyExt as _, Limited};
use hyper::Request;
use hyper::body::{Frame, SizeHint};
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The most bytes to discard. It exceeds the limit on messages, whose error is early too.
const DISCARD_BYTES_MAX: usize = 16 << 20;

/// How long to wait for the end of a request. The stream is then reset after all.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// The methods whose clients keep the request open while they wait for a response.
const STREAMING_METHODS: [&str; 3] = ["/Watch", "/LeaseKeepAlive", "/ServerReflectionInfo"];

/// What a call's handler leaves of the request's body.
pub(super) struct Unread {
    discarding: oneshot::Receiver<JoinHandle<()>>,
    is_streaming: bool,
}

impl Unread {
    /// Makes the body discard its rest when it is dropped. That takes one of `permits`, because no
    /// other limit counts failed calls. Without a free one, the stream is reset.
    pub(super) fn of(request: &mut Request<Body>, permits: Arc<Semaphore>) -> Self {
        let (sender, discarding) = oneshot::channel();
        let body = request.body_mut();
        *body = Body::new(DiscardOnDrop { body: take(body), permits, owner: Some(sender) });
        let is_streaming = STREAMING_METHODS.iter().any(|it| request.uri().path().ends_with(it));
        Self { discarding, is_streaming }
    }

    /// Waits until a dropped body is discarded, unless the client is not going to end it.
    pub(super) async fn discarded(mut self) {
        if !self.is_streaming
            && let Ok(task) = self.discarding.try_recv()
        {
            let _ = task.await;
        }
    }
}

struct DiscardOnDrop {
    body: Body,
    permits: Arc<Semaphore>,
    /// `None` once the body has ended.
    owner: Option<oneshot::Sender<JoinHandle<()>>>,
}

impl Drop for DiscardOnDrop {
    fn drop(&mut self) {
        if let Some(owner) = self.owner.take()
            && let Ok(permit) = self.permits.clone().try_acquire_owned()
            && let Ok(runtime) = runtime::Handle::try_current()
        {
            let mut body = Limited::new(take(&mut self.body), DISCARD_BYTES_MAX);
            let _ = owner.send(runtime.spawn(async move {
                let discarding = async { while let Some(Ok(_)) = body.frame().await {} };
                let _ = timeout(DISCARD_TIMEOUT, discarding).await;
                drop(permit);
            }));
        }
    }
}

impl hyper::body::Body for DiscardOnDrop {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if matches!(frame, Poll::Ready(None | Some(Err(_)))) {
            self.owner = None;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
    use std::convert::Infallible;

    /// Starts a call whose handler drops the request.
    fn fail(
        path: &str,
        body: impl Stream<Item = Bytes> + Send + 'static,
        permits: &Arc<Semaphore>,
    ) -> Unread {
        let body = Body::from_stream(body.map(Ok::<_, Infallible>));
        Unread::of(&mut Request::post(path).body(body).unwrap(), permits.clone())
    }

    #[tokio::test]
    async fn unary_error_waits_for_a_bounded_part_of_the_request() {
        let (permits, chunk) = (Arc::new(Semaphore::new(1)), Bytes::from(vec![0; 1 << 20]));
        for (sent, expected) in [(3, 3), (100, 17)] {
            let (counter, read) = std::sync::mpsc::channel();
            let chunks = stream::repeat(chunk.clone()).take(sent);
            let chunks = chunks.inspect(move |_| counter.send(()).unwrap());
            fail("/KV/Put", chunks, &permits).discarded().await;
            assert_eq!(read.try_iter().count(), expected);
        }
    }

    #[tokio::test]
    async fn streaming_error_is_sent_at_once_and_the_request_stays_open_for_a_while() {
        let permits = Arc::new(Semaphore::new(1));
        let (mut client, request) = oneshot::channel();
        let watch = fail("/Watch/Watch", stream::once(request.map(Result::unwrap)), &permits);
        assert!(watch.discarded().now_or_never().is_some() && !client.is_closed());

        let without_permit = fail("/KV/Put", stream::pending(), &permits);
        assert!(without_permit.discarded().now_or_never().is_some());
        timeout(30 * DISCARD_TIMEOUT, client.closed()).await.unwrap();
    }
}
