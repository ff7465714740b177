//! Watches that resume at another node without losing or repeating a change.
//!
//! The client delivers only whole revisions, and resumes with the first revision that it has not
//! delivered. An idle watch looks the same as one whose node is paused or cut off from the leader,
//! so the client probes the node with linearizable reads, and moves on when one fails.

use super::keys::revision_probe;
use super::{BACKOFF_MAX, BACKOFF_MIN, Client, ClientError, Connection, no_addresses};
use futures_util::SinkExt;
use raft_core::error::Error;
use raft_core::id::Revision;
use raft_core::request::{Consistency, Request};
use raft_core::store::watch::{KeyChange, Watch, WatchEvent, WatchId, WatchRequest, WatchResponse};
use raft_core::wire::Frame;
use raft_net::websocket::{self, Encoding, next_frame};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The time between the response to one probe and the next probe.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Each connection carries one watch.
const ID: WatchId = 0;

type Batch = Result<Vec<KeyChange>, ClientError>;

/// A running watch with its own connection. It retries for as long as the cluster is unavailable.
/// Dropping it ends the watch.
#[derive(Debug)]
pub struct Watcher {
    batches: mpsc::Receiver<Batch>,
    task: AbortHandle,
}

impl Client {
    /// Starts a watch. Without a `from_revision`, it reads the current revision and starts after
    /// it, so the watch sees every write that starts after this call returns.
    ///
    /// # Errors
    /// If that read fails.
    pub async fn watch(&mut self, watch: Watch) -> Result<Watcher, ClientError> {
        if self.addresses.is_empty() {
            return Err(no_addresses().into());
        }
        let next = match watch.from_revision {
            Some(revision) => revision,
            None => self.revision().await?.next(),
        };
        let (sender, batches) = mpsc::channel(1);
        let cursor = Cursor { next, held: Vec::new() };
        let task = Task { client: self.fork(), watch, cursor, sender, backoff: BACKOFF_MIN };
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
        self.batches.recv().await.unwrap_or_else(|| {
            Err(Error::Invalid { reason: "the watch has ended; start a new one".to_owned() }.into())
        })
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Reassembles whole revisions from responses, and tracks where to resume.
#[derive(Debug)]
struct Cursor {
    /// The first revision that has not been delivered.
    next: Revision,
    /// The changes received so far of a revision that may continue.
    held: Vec<KeyChange>,
}

impl Cursor {
    /// Discards an incomplete revision, and returns the revision to resume with.
    fn resume(&mut self) -> Revision {
        self.held.clear();
        self.next
    }

    /// Returns the changes that `response` completes, or the error that ends this node's watch.
    fn accept(&mut self, response: WatchResponse) -> Result<Vec<KeyChange>, Error> {
        match response.event {
            WatchEvent::Changes { changes, partial, .. } => {
                self.held.extend(changes.into_iter().map(Arc::unwrap_or_clone));
                let revision = |change: &KeyChange| change.item.mod_revision;
                let complete = match self.held.last().map(revision) {
                    Some(last) if partial => self.held.partition_point(|it| revision(it) < last),
                    _ => self.held.len(),
                };
                let changes: Vec<_> = self.held.drain(..complete).collect();
                self.next = changes.last().map_or(self.next, |last| revision(last).next());
                return Ok(changes);
            }
            // Without this, an idle watch would resume at a revision that may be compacted by then.
            WatchEvent::Progress { .. } if self.held.is_empty() => {
                self.next = self.next.max(response.revision.next());
            }
            WatchEvent::Compacted { compact_revision, .. } => {
                return Err(Error::Compacted { compact_revision });
            }
            WatchEvent::Rejected { error, .. } | WatchEvent::Denied { error, .. } => {
                return Err(error);
            }
            WatchEvent::Created { .. }
            | WatchEvent::Progress { .. }
            | WatchEvent::Canceled { .. } => {}
        }
        Ok(Vec::new())
    }
}

/// The background task of a [`Watcher`].
struct Task {
    client: Client,
    watch: Watch,
    cursor: Cursor,
    sender: mpsc::Sender<Batch>,
    backoff: Duration,
}

impl Task {
    async fn run(mut self) {
        let mut rejected_handshakes = 0;
        let error = loop {
            match self.client.connect(Instant::now() + self.client.timeout).await {
                Ok(connection) => {
                    rejected_handshakes = 0;
                    self.client.cluster.get_or_insert(connection.welcome.cluster);
                    if let Some(error) = self.follow(connection).await {
                        break error.into();
                    }
                }
                Err(error) if error.is_transient() => rejected_handshakes = 0,
                Err(error) => {
                    rejected_handshakes += 1;
                    if rejected_handshakes >= self.client.addresses.len() {
                        break error;
                    }
                }
            }
            self.client.switch_node();
            sleep(self.backoff).await;
            self.backoff = BACKOFF_MAX.min(self.backoff * 2);
        };
        let _ = self.sender.send(Err(error)).await;
    }

    /// Delivers changes from one node. Returns the error that ends the watch, or `None` to resume
    /// at another node.
    async fn follow(&mut self, mut connection: Connection) -> Option<Error> {
        let attempt_timeout = self.client.attempt_timeout();
        let watch = Watch { from_revision: Some(self.cursor.resume()), ..self.watch.clone() };
        let create = Frame::Watch(WatchRequest::Create { id: ID, watch });
        send(&mut connection, [create], attempt_timeout).await?;
        let (mut is_probing, mut deadline) = (false, Instant::now());
        loop {
            if Instant::now() >= deadline {
                if is_probing {
                    return None;
                }
                send(&mut connection, probe(), attempt_timeout).await?;
                (is_probing, deadline) = (true, Instant::now() + attempt_timeout);
            }
            let Ok(frame) = timeout_at(deadline, next_frame(&mut connection.socket)).await else {
                continue;
            };
            match frame.ok()?.0 {
                Frame::Watched(response) => {
                    let has_changes = matches!(response.event, WatchEvent::Changes { .. });
                    match self.cursor.accept(response) {
                        Ok(changes) if changes.is_empty() => {}
                        Ok(changes) => self.sender.send(Ok(changes)).await.ok()?,
                        Err(error) if self.client.can_log_in_after(&error) => return None,
                        Err(error) => return Some(error).filter(|error| !error.is_retriable()),
                    }
                    // The probe's response may be queued behind a backlog or a slow consumer.
                    if has_changes && is_probing {
                        deadline = Instant::now() + attempt_timeout;
                    }
                }
                Frame::Response { response: Ok(_), .. } => {
                    (is_probing, deadline) = (false, Instant::now() + PROBE_INTERVAL);
                    self.backoff = BACKOFF_MIN;
                }
                _ => return None,
            }
        }
    }
}

/// A request for a progress report, and a read that succeeds only at a node that is up to date.
fn probe() -> [Frame; 2] {
    let (read, consistency) = (revision_probe(), Consistency::Linearizable);
    [
        Frame::Watch(WatchRequest::Progress { id: Some(ID) }),
        Frame::Request { id: 0, request: Request::Read { read, consistency } },
    ]
}

/// Sends `frames` with one flush. Returns `None` if the connection has failed.
async fn send<const N: usize>(
    connection: &mut Connection,
    frames: [Frame; N],
    attempt_timeout: Duration,
) -> Option<()> {
    let sending = async {
        for frame in frames {
            connection.socket.feed(websocket::encode(&frame, Encoding::Binary)).await?;
        }
        connection.socket.flush().await
    };
    timeout(attempt_timeout, sending).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_core::store::range::Item;

    /// Feeds changes at these revisions to `cursor`, and returns the revisions that it delivers.
    fn feed(cursor: &mut Cursor, revisions: &[u64], partial: bool) -> Vec<u64> {
        let change = |revision: &u64| {
            let (create_revision, mod_revision) = (Revision(0), Revision(*revision));
            let (key, value, lease) = ("key".into(), None, None);
            let item = Item { key, value, create_revision, mod_revision, version: 0, lease };
            Arc::new(KeyChange { item, previous: None })
        };
        let changes = revisions.iter().map(change).collect();
        let event = WatchEvent::Changes { id: ID, changes, partial };
        let delivered = cursor.accept(WatchResponse { revision: Revision(99), event }).unwrap();
        delivered.iter().map(|change| change.item.mod_revision.0).collect()
    }

    #[test]
    fn partial_revision_is_held_back_and_delivered_once_after_a_resume() {
        let mut cursor = Cursor { next: Revision(2), held: Vec::new() };
        assert_eq!(feed(&mut cursor, &[2, 3, 3], true), [2]);
        assert_eq!(feed(&mut cursor, &[3], true), [0; 0]);
        assert_eq!(cursor.resume(), Revision(3));
        assert_eq!(feed(&mut cursor, &[3, 3, 3, 3], true), [0; 0]);
        assert_eq!(feed(&mut cursor, &[], false), [3, 3, 3, 3]);
        assert_eq!(cursor.resume(), Revision(4));
    }

    #[test]
    fn progress_moves_the_resume_point_only_forwards() {
        let mut cursor = Cursor { next: Revision(5), held: Vec::new() };
        for (reported, next) in [(2, 5), (8, 9), (6, 9)] {
            let event = WatchEvent::Progress { id: Some(ID) };
            cursor.accept(WatchResponse { revision: Revision(reported), event }).unwrap();
            assert_eq!(cursor.resume(), Revision(next));
        }
    }
}
