//! Drives a [`WatchCursor`] over the shared connection.

use crate::client::Client;
use crate::error::ClientError;
use crate::link::Link;
use raft_kv_protocol::api::{KeyChange, Watch, WatchEvent};
use raft_kv_protocol::client::{Backoff, WatchCursor};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

/// How many bytes of changes may wait for the consumer. Beyond that, the watch pauses at the node.
const BUFFER_BYTES: u32 = 4 << 20;

type Batch = Result<(Vec<Arc<KeyChange>>, Option<OwnedSemaphorePermit>), ClientError>;

/// A running watch. It retries for as long as the cluster is unavailable, and a slow consumer
/// delays nothing else on the connection. Dropping it ends the watch.
#[derive(Debug)]
pub struct Watcher {
    batches: mpsc::UnboundedReceiver<Batch>,
    task: AbortHandle,
}

impl Client {
    /// Starts a watch. Without a `from_revision`, it reads the current revision and starts after
    /// it, so the watch sees every write that starts after this call returns.
    ///
    /// # Errors
    /// If that read fails, or the keys are too long.
    pub async fn watch(&self, mut watch: Watch) -> Result<Watcher, ClientError> {
        // An oversized frame would end the connection that others share.
        Error::check_size(Limits::default().request_bytes_max, watch.keys.size())?;
        if watch.from_revision.is_none() {
            watch.from_revision = Some(self.revision().await?.next());
        }
        let (sender, batches) = mpsc::unbounded_channel();
        let (cursor, buffer) =
            (WatchCursor::new(watch), Semaphore::new(BUFFER_BYTES as usize).into());
        let task =
            Task { client: self.clone(), cursor, sender, buffer, backoff: Backoff::default() };
        Ok(Watcher { batches, task: tokio::spawn(task.run()).abort_handle() })
    }
}

impl Watcher {
    /// Waits for the next changes: one or more whole revisions, in order. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the next changes are no longer retained; list the keys and watch
    /// again. Otherwise the reason why the nodes reject the watch. Any error ends the watch.
    pub async fn next(&mut self) -> Result<Vec<KeyChange>, ClientError> {
        let ended = || Error::Invalid { reason: "the watch has ended; start a new one".to_owned() };
        let (changes, _) = self.batches.recv().await.ok_or_else(ended)??;
        Ok(changes.into_iter().map(Arc::unwrap_or_clone).collect())
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The background task of a [`Watcher`].
struct Task {
    client: Client,
    cursor: WatchCursor,
    sender: mpsc::UnboundedSender<Batch>,
    buffer: Arc<Semaphore>,
    backoff: Backoff,
}

impl Task {
    async fn run(mut self) {
        let (endpoints, timeout) = (self.client.endpoints.clone(), self.client.timeout);
        let mut rejected_handshakes = 0;
        let error = loop {
            let (visit, link) = endpoints.link(Instant::now() + timeout, timeout).await;
            let is_rejected = link.as_ref().is_err_and(|error| !error.is_transient());
            rejected_handshakes = if is_rejected { rejected_handshakes + 1 } else { 0 };
            match link {
                Ok(link) => match self.follow(link).await {
                    Ok(()) => continue,
                    Err(Error::Overloaded { retry_after_ms }) => {
                        sleep(Duration::from_millis(retry_after_ms).min(timeout)).await;
                    }
                    Err(error) if error.is_retriable() => {}
                    Err(error) if error.needs_login() && endpoints.options.login.is_some() => {}
                    Err(error) => break error.into(),
                },
                Err(error) if is_rejected && rejected_handshakes >= endpoints.len() => break error,
                Err(_) => {}
            }
            endpoints.leave(visit, None);
            sleep(self.backoff.next_delay()).await;
        };
        let _ = self.sender.send(Err(error));
    }

    /// Delivers changes until the watch ends at this node, or has had to wait for its consumer.
    async fn follow(&mut self, link: Arc<Link>) -> Result<(), Error> {
        let mut subscription = link.subscribe(self.cursor.resume());
        loop {
            let response = subscription.responses.recv().await.ok_or(Error::Unavailable)?;
            if matches!(response.event, WatchEvent::Changes { .. }) {
                self.backoff = Backoff::default();
            }
            let changes = self.cursor.accept(response)?;
            if changes.is_empty() {
                continue;
            }
            let bytes = changes.iter().map(|change| change.size()).sum::<usize>();
            let bytes = bytes.min(BUFFER_BYTES as usize) as u32;
            let Ok(room) = self.buffer.clone().try_acquire_many_owned(bytes) else {
                drop(subscription);
                // Waiting for an empty buffer keeps the pauses rare.
                let all = self.buffer.clone().acquire_many_owned(BUFFER_BYTES).await;
                let room = all.ok().and_then(|mut all| all.split(bytes as usize));
                let _ = self.sender.send(Ok((changes, room)));
                return Ok(());
            };
            let _ = self.sender.send(Ok((changes, Some(room))));
        }
    }
}
