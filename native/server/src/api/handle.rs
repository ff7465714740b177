//! The way from a stateless API (HTTP, gRPC, the JSON gateway) to the store.
//!
//! Clients of these APIs neither follow redirects nor repeat writes, so the node does that for
//! them. It gives each write a session, and retries it across elections until it has a definite
//! result. A write in flight when the leader dies is thus sent to the new leader and takes effect
//! once.

use crate::inbox::WatchStream;
use crate::transport::LocalNode;
use raft_core::error::Error;
use raft_core::id::{ClientId, Index, Sequence};
use raft_core::request::{Consistency, Request, Response};
use raft_core::store::auth::Caller;
use raft_core::store::command::{Read, Session, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The longest delay before a retry, unless the leader changes sooner or the error names another.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Executes reads and writes on behalf of clients without sessions.
#[derive(Debug)]
pub struct Handle {
    node: Arc<LocalNode>,
    /// How long a request is retried.
    timeout: Duration,
    /// The sessions that have no write in flight.
    idle_sessions: Mutex<Vec<Session>>,
    next_client: AtomicU64,
}

impl Handle {
    /// Creates a handle that retries for `timeout`. `first_client` must be random.
    pub fn new(node: Arc<LocalNode>, timeout: Duration, first_client: u64) -> Self {
        let next_client = AtomicU64::new(first_client);
        Self { node, timeout, idle_sessions: Mutex::default(), next_client }
    }

    /// Reads the store.
    ///
    /// # Errors
    /// The store's error, or the last retriable one if the timeout has passed.
    pub async fn read(&self, caller: &Caller, read: Read, consistency: Consistency) -> Response {
        self.retry(caller, |_| Request::Read { read: read.clone(), consistency }).await
    }

    /// Executes a write exactly once.
    ///
    /// # Errors
    /// The store's error. If the timeout has passed, [`Error::OutcomeUnknown`], or a retriable
    /// error if no attempt can have been executed.
    pub async fn write(&self, caller: &Caller, write: Write) -> Response {
        let mut session = self.take_session();
        let request = |may_be_executed: bool| {
            // Until an attempt may have been executed, the session can count as newly opened.
            if !may_be_executed {
                session.opened = Index(self.node.known_commit.load(Ordering::Relaxed));
            }
            Request::Write { session: Some(session), write: write.clone(), count_replicas: false }
        };
        let response = self.retry(caller, request).await;
        // A higher sequence number also fences any attempt that is still in flight.
        session.sequence = session.sequence.next();
        self.idle_sessions.lock().unwrap_or_else(PoisonError::into_inner).push(session);
        response
    }

    /// Opens a watch stream. Like a read, it waits for a node that is still loading or catching up.
    pub async fn watch(&self, caller: &Caller) -> WatchStream {
        // A node accepts watches as soon as it serves local reads. If the wait times out, the
        // stream's first watch is rejected with the reason.
        let _ = self.read(&Caller::Node, Read::Get { key: "\0".into() }, Consistency::Local).await;
        self.node.inbox.open_watch_stream(caller.clone()).await
    }

    fn take_session(&self) -> Session {
        let idle = self.idle_sessions.lock().unwrap_or_else(PoisonError::into_inner).pop();
        idle.unwrap_or_else(|| Session {
            client: ClientId(self.next_client.fetch_add(1, Ordering::Relaxed)),
            opened: Index(0),
            sequence: Sequence(1),
        })
    }

    /// Sends the request until it has a definite result. `request` is told whether an earlier
    /// attempt may have been executed.
    async fn retry(&self, caller: &Caller, mut request: impl FnMut(bool) -> Request) -> Response {
        let deadline = Instant::now() + self.timeout;
        let mut may_be_executed = false;
        loop {
            let leadership = *self.node.leadership.borrow();
            let request = request(may_be_executed);
            let is_write = matches!(request, Request::Write { .. });
            let call = self.node.inbox.call(caller.clone(), request);
            // The replica limits how long a read waits for a quorum, and a large one must finish.
            let response = if is_write {
                timeout_at(deadline, call).await.unwrap_or(Err(Error::OutcomeUnknown))
            } else {
                call.await
            };
            let error = match response {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            let delay = match error {
                Error::Overloaded { retry_after_ms } => Duration::from_millis(retry_after_ms),
                Error::NoQuorum | Error::NotLeader { .. } | Error::Incomplete => RETRY_DELAY,
                Error::OutcomeUnknown => RETRY_DELAY,
                Error::SessionExpired if !may_be_executed => RETRY_DELAY,
                Error::SessionExpired | Error::DiskFull | Error::Diverged if may_be_executed => {
                    return Err(Error::OutcomeUnknown);
                }
                // The driver refuses an unknown caller without asking the session's cache.
                Error::Auth { .. }
                    if may_be_executed
                        && self.node.auth.borrow().require_login(caller).is_err() =>
                {
                    return Err(Error::OutcomeUnknown);
                }
                error => return Err(error),
            };
            may_be_executed |= error == Error::OutcomeUnknown;
            // No leader will contact a removed node, so its clients must try another one.
            if Instant::now() + delay >= deadline || *self.node.is_removed.borrow() {
                return Err(if may_be_executed { Error::OutcomeUnknown } else { error });
            }
            let mut changes = self.node.leadership.subscribe();
            let _ = timeout(delay, changes.wait_for(|current| *current != leadership)).await;
        }
    }
}
